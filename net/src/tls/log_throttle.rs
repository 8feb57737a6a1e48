//! Limits repeated warnings to one a minute. A process whose connection is refused retries many
//! times a second.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Minimum time between two identical warnings.
const INTERVAL: Duration = Duration::from_mins(1);
/// Maximum number of different warnings per interval. Further ones are not logged.
const MESSAGES_MAX: usize = 256;

/// Remembers recent warnings.
#[derive(Debug, Default)]
pub struct LogThrottle {
    recent: Mutex<HashMap<String, LoggedWarning>>,
}

#[derive(Debug)]
struct LoggedWarning {
    at: Instant,
    /// How often the warning was suppressed since it was last logged.
    suppressed: u64,
}

impl LogThrottle {
    /// Logs the warning "`subject`: `problem`", unless it was logged within the last minute.
    pub fn warn(&self, subject: &str, problem: &str) {
        match self.admit(&format!("{subject}: {problem}"), Instant::now()) {
            Some(0) => tracing::warn!("{subject}: {problem}"),
            Some(suppressed) => {
                tracing::warn!(
                    "{subject}: {problem} (repeated {suppressed} times since last logged)"
                );
            }
            None => {}
        }
    }

    /// If `message` may be logged now, returns how often it was suppressed since it was last
    /// logged.
    fn admit(&self, message: &str, now: Instant) -> Option<u64> {
        let mut recent = self.recent.lock();
        if let Some(last) = recent.get_mut(message) {
            if now.duration_since(last.at) < INTERVAL {
                last.suppressed += 1;
                return None;
            }
            last.at = now;
            return Some(std::mem::take(&mut last.suppressed));
        }
        if recent.len() >= MESSAGES_MAX {
            recent.retain(|_, last| now.duration_since(last.at) < INTERVAL);
        }
        if recent.len() >= MESSAGES_MAX {
            return None;
        }
        recent.insert(message.to_owned(), LoggedWarning { at: now, suppressed: 0 });
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_logged_once_a_minute_with_the_number_of_repetitions() {
        let throttle = LogThrottle::default();
        let start = Instant::now();
        assert_eq!(throttle.admit("a", start), Some(0));
        assert_eq!(throttle.admit("a", start + INTERVAL / 2), None);
        assert_eq!(throttle.admit("b", start), Some(0));
        assert_eq!(throttle.admit("a", start + INTERVAL), Some(1));
        assert_eq!(throttle.admit("a", start + INTERVAL * 2), Some(0));
    }

    #[test]
    fn the_number_of_different_warnings_is_limited() {
        let throttle = LogThrottle::default();
        let start = Instant::now();
        let logged = (0..1_000).filter(|n| throttle.admit(&n.to_string(), start).is_some());
        assert_eq!(logged.count(), MESSAGES_MAX);
        assert_eq!(throttle.admit("later", start + INTERVAL), Some(0));
    }
}
