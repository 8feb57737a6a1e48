//! Measures how long this process waits for a CPU, by how late a timer fires. See decision 059.

use std::time::Duration;

use tokio::time::{Instant, Interval};

/// CPU limits usually have a period of 100 ms, and this interval meets each part of it in turn.
const INTERVAL: Duration = Duration::from_millis(637);
/// Timers can be almost this late on an idle machine.
const LAG_MIN: Duration = Duration::from_millis(4);

/// A timer that reports only its delays.
#[derive(Debug)]
pub struct LagProbe {
    ticker: Interval,
    started: Instant,
}

impl LagProbe {
    #[must_use]
    pub fn start() -> Self {
        Self { ticker: ranch_platform::ticker(INTERVAL), started: Instant::now() }
    }

    /// Waits until the timer is late, and returns by how much. Can be cancelled.
    pub async fn late(&mut self) -> Duration {
        loop {
            let lag = self.ticker.tick().await.max(self.started).elapsed();
            if lag >= LAG_MIN {
                return lag;
            }
        }
    }
}
