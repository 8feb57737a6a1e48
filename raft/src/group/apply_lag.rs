//! Detects that a replica applies entries long after they were committed, as after a restart under
//! full load. Its log is complete, so it could win an election, but it would answer nothing until
//! it has caught up.

use std::time::{Duration, Instant};

/// Maximum time from commit to apply for a replica that is ready to lead.
const LAG_MAX: Duration = Duration::from_secs(1);

/// Measures the time from commit to apply, for one sampled entry at a time.
#[derive(Debug, Default)]
pub(super) struct ApplyLag {
    /// An index that is not applied yet, and since when it is known to be committed.
    awaited: Option<(u64, Instant)>,
    /// While the replica lags: the commit time of the first entry that it applied late.
    lagging_since: Option<Instant>,
}

impl ApplyLag {
    /// Records the progress of the replica.
    pub(super) fn update(&mut self, committed: u64, applied: u64, now: Instant) {
        match self.awaited {
            _ if applied >= committed => *self = Self::default(),
            Some((index, since)) if applied < index => {
                if now - since > LAG_MAX {
                    self.lagging_since.get_or_insert(since);
                }
            }
            reached => {
                if reached.is_none_or(|(_, since)| now - since <= LAG_MAX) {
                    self.lagging_since = None;
                }
                self.awaited = Some((committed, now));
            }
        }
    }

    pub(super) fn is_lagging(&self) -> bool {
        self.lagging_since.is_some()
    }

    /// For how long the replica has been applying entries late.
    pub(super) fn late_for(&self, now: Instant) -> Duration {
        self.lagging_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_lags_until_it_applies_an_entry_in_time() {
        let (mut lag, start) = (ApplyLag::default(), Instant::now());
        let mut lags = |ms, committed, applied| {
            lag.update(committed, applied, start + Duration::from_millis(ms));
            lag.is_lagging()
        };
        assert!(!lags(0, 100, 10) && !lags(900, 110, 20));
        assert!(lags(1_100, 112, 22));
        assert!(lags(9_000, 190, 100) && lags(9_200, 192, 102), "it is as far behind as before");
        assert!(!lags(9_900, 200, 190));
        assert!(lags(11_000, 210, 191) && !lags(12_000, 210, 210));
    }

    #[test]
    fn lateness_counts_from_the_first_late_entry() {
        let (mut lag, start) = (ApplyLag::default(), Instant::now());
        let steps = [(0, 10, 0, 0), (2, 20, 5, 2), (4, 30, 10, 4), (6, 40, 20, 6), (7, 40, 40, 0)];
        for (second, committed, applied, late_s) in steps {
            let now = start + Duration::from_secs(second);
            lag.update(committed, applied, now);
            assert_eq!(lag.late_for(now).as_secs(), late_s, "at {second} s");
        }
    }
}
