//! Limits the rate of warnings and errors. A failure that is retried many times a second would
//! otherwise fill the disk with its log, and bury all other lines.

use std::collections::HashMap;
use std::fmt::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::callsite::Identifier;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// The period to which the limits apply.
const PERIOD: Duration = Duration::from_mins(1);
/// Maximum identical lines in a period.
const IDENTICAL_MAX: u32 = 3;
/// Maximum lines of one statement in a period. They may differ, for example by their tenant.
const STATEMENT_MAX: u32 = 1_000;

/// Drops the warnings and errors that exceed the limits, and counts them. Cheap to clone.
#[derive(Clone, Default)]
pub struct RepeatLimit(Arc<Mutex<HashMap<(Identifier, Level), Statement>>>);

/// The lines of one statement in the current period.
#[derive(Default)]
struct Statement {
    logged: u32,
    logged_by_line: HashMap<String, u32>,
    dropped: u64,
    last_dropped: String,
}

impl RepeatLimit {
    /// Ends one period after the other.
    pub async fn run(self) {
        loop {
            tokio::time::sleep(PERIOD).await;
            self.end_period();
        }
    }

    /// Logs how many lines were dropped, and admits new ones.
    pub fn end_period(&self) {
        let statements = std::mem::take(&mut *self.0.lock());
        for ((_, level), Statement { dropped, last_dropped, .. }) in statements {
            let message = format_args!("repeated lines were dropped; the last: {last_dropped}");
            match level {
                _ if dropped == 0 => {}
                Level::ERROR => tracing::error!(dropped, "{message}"),
                _ => tracing::warn!(dropped, "{message}"),
            }
        }
    }
}

impl Statement {
    fn admit(&mut self, line: String) -> bool {
        let identical = self.logged_by_line.get(&line).copied().unwrap_or(0);
        if identical >= IDENTICAL_MAX || self.logged >= STATEMENT_MAX {
            self.dropped += 1;
            self.last_dropped = line;
            return false;
        }
        self.logged += 1;
        self.logged_by_line.insert(line, identical + 1);
        true
    }
}

impl<S: Subscriber> Layer<S> for RepeatLimit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if !matches!(*metadata.level(), Level::WARN | Level::ERROR) {
            return true;
        }
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            // Writing to a String cannot fail.
            let _ = match field.name() {
                "message" => write!(line, "{value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
        });
        self.0.lock().entry((metadata.callsite(), *metadata.level())).or_default().admit(line)
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn repeated_lines_are_dropped_and_counted_until_the_period_ends() {
        let (limit, file) = (RepeatLimit::default(), tempfile::NamedTempFile::new().unwrap());
        let subscriber = tracing_subscriber::fmt().with_writer(file.reopen().unwrap()).finish();
        let fail = |node: u32| tracing::warn!(node, "unreachable");
        tracing::subscriber::with_default(subscriber.with(limit.clone()), || {
            for number in 0..2_000 {
                fail(1);
                tracing::info!("served");
                tracing::error!(number, "damaged");
            }
            fail(2);
            limit.end_period();
            fail(1);
        });
        let log = std::fs::read_to_string(file.path()).unwrap();
        let count = |text: &str| log.lines().filter(|line| line.ends_with(text)).count();
        assert_eq!(count("the last: unreachable node=1 dropped=1997"), 1);
        assert_eq!(count("the last: damaged number=1999 dropped=1000"), 1);
        assert_eq!((count("unreachable node=1"), count("unreachable node=2")), (3 + 1, 1));
        assert_eq!(log.matches("ERROR").count(), 1_000 + 1, "a count has the level of its lines");
        assert_eq!((count("served"), log.matches("damaged").count()), (2_000, 1_000 + 1));
    }
}
