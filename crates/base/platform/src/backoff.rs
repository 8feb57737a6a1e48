//! The pauses between attempts, for everything that is retried.

use std::time::Duration;

/// Upper bounds of a client's first and longest pause.
const FIRST: Duration = Duration::from_millis(100);
const LONGEST: Duration = Duration::from_secs(3);

/// `first`, doubled a number of `times`, but at most `longest`.
#[must_use]
pub fn doubled(first: Duration, times: u32, longest: Duration) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(times)).min(longest)
}

/// Shortens a pause at random by up to a half, so that requests that have failed together are not
/// retried together.
#[must_use]
pub fn jittered(pause: Duration) -> Duration {
    pause.mul_f64(0.5 + fastrand::f64() / 2.0)
}

/// The pauses of a client, which are [`doubled`] after each attempt, and [`jittered`].
#[derive(Debug, Default)]
pub struct Backoff {
    attempts: u32,
}

impl Backoff {
    /// The pause before the next attempt.
    pub fn next_pause(&mut self) -> Duration {
        let bound = doubled(FIRST, self.attempts, LONGEST);
        self.attempts = self.attempts.saturating_add(1);
        jittered(bound)
    }

    /// Waits until the next attempt is due.
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.next_pause()).await;
    }

    /// Begins again with the shortest pause, after an attempt has made progress.
    pub fn reset(&mut self) {
        self.attempts = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_limit() {
        let mut backoff = Backoff::default();
        for bound_ms in [100, 200, 400, 800, 1_600].into_iter().chain([3_000; 100]) {
            assert!((bound_ms / 2..=bound_ms).contains(&backoff.next_pause().as_millis()));
        }
        backoff.reset();
        assert!(backoff.next_pause() <= FIRST);
    }
}
