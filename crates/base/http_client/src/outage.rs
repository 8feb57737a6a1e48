//! How long clients wait for a server that fails, and what they say meanwhile.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Backoff;

/// A shorter outage, such as an election, is not reported.
const NOTICE_AFTER: Duration = Duration::from_secs(1);
/// Minimum time between two notices.
const NOTICE_INTERVAL: Duration = Duration::from_secs(15);
/// Retries that a transfer gets whose connection breaks, however long each attempt takes.
const TRANSFER_RETRIES_MIN: u32 = 4;

/// Prints notices at a limited rate. The clones of a client share the limit, because their requests
/// fail together.
#[derive(Clone)]
pub(crate) struct Notices {
    print: fn(&str),
    last: Arc<Mutex<Option<Instant>>>,
}

impl Notices {
    pub fn new(print: fn(&str)) -> Self {
        Self { print, last: Arc::default() }
    }

    /// Prints a notice, unless another one is recent. Returns whether it was printed.
    pub fn offer(&self, text: &str) -> bool {
        let mut last = self.last.lock();
        let is_due = last.is_none_or(|last| last.elapsed() >= NOTICE_INTERVAL);
        if is_due {
            *last = Some(Instant::now());
            (self.print)(text);
        }
        is_due
    }
}

/// The failures in a row of one request. It begins with the first failure, not with the request,
/// because a transfer may have run for a long time until then.
pub struct Outage {
    /// The longest outage to wait for. [`Duration::MAX`] stands for no limit.
    pub patience: Duration,
    notices: Notices,
    backoff: Backoff,
    /// The length of the outage before the current attempt.
    lasted: Duration,
    /// When the current attempt began, unless it is the first.
    retried: Option<Instant>,
    is_reported: bool,
}

impl Outage {
    pub(crate) fn new(patience: Duration, notices: Notices) -> Self {
        let (backoff, lasted) = (Backoff::default(), Duration::ZERO);
        Self { patience, notices, backoff, lasted, retried: None, is_reported: false }
    }

    pub(crate) fn lasted(&self) -> Duration {
        self.lasted
    }

    /// Records that the connection of the current attempt broke. Bytes may have moved until then,
    /// so only a part of a long attempt counts.
    pub fn count_broken_transfer(&mut self) {
        self.count_attempt(self.patience / TRANSFER_RETRIES_MIN);
    }

    fn count_attempt(&mut self, at_most: Duration) {
        self.lasted += self.retried.take().map_or(Duration::ZERO, |at| at.elapsed().min(at_most));
    }

    /// Waits until the next attempt is due, and at least for the time that the server has
    /// `requested`. Returns `false` at once if the patience does not suffice.
    pub async fn wait(&mut self, cause: &str, requested: Duration) -> bool {
        self.count_attempt(Duration::MAX);
        let left = self.patience.saturating_sub(self.lasted);
        if left <= requested {
            return false;
        }
        let pause = self.backoff.next_pause().max(requested).min(left);
        self.lasted += pause;
        if !self.is_reported && self.lasted >= NOTICE_AFTER {
            let limit = match self.patience {
                Duration::MAX => String::new(),
                patience => format!(" for up to {} s", patience.as_secs()),
            };
            self.is_reported = self.notices.offer(&format!("{cause}; waiting and retrying{limit}"));
        }
        tokio::time::sleep(pause).await;
        self.retried = Some(Instant::now());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_mins(1);

    fn outage() -> Outage {
        Outage::new(MINUTE, Notices::new(|_| {}))
    }

    /// Pretends that the current attempt has run for two minutes.
    fn prolong(outage: &mut Outage) {
        outage.retried = Instant::now().checked_sub(2 * MINUTE);
        outage.backoff.reset();
    }

    #[tokio::test]
    async fn long_attempts_use_up_the_patience_unless_bytes_have_moved() {
        let mut silent = outage();
        assert!(silent.wait("", Duration::ZERO).await);
        prolong(&mut silent);
        assert!(!silent.wait("", Duration::ZERO).await);

        let (mut broken, mut retries) = (outage(), 0);
        while broken.wait("", Duration::ZERO).await {
            retries += 1;
            prolong(&mut broken);
            broken.count_broken_transfer();
        }
        assert_eq!(retries, TRANSFER_RETRIES_MIN);
        assert!(!outage().wait("", MINUTE).await);
    }

    #[test]
    fn concurrent_requests_print_one_notice() {
        let notices = Notices::new(|_| {});
        assert!(notices.offer("") && !notices.clone().offer(""));
        *notices.last.lock() = Instant::now().checked_sub(NOTICE_INTERVAL);
        assert!(notices.clone().offer(""));
    }
}
