//! What a receiving node remembers of its earlier attempts. Leaders repeat their offers every
//! second, and each attempt reads the shard on both nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use ranch_proto::GroupId;
use tokio::time::Instant;

use crate::storage::disk::{Disk, Level};

/// Minimum time for which a refusal stands, unless disk space is freed.
const REFUSAL_MIN: Duration = Duration::from_secs(10);
/// Minimum time after which a transfer continues with a newer snapshot. Until then, the sender
/// cannot free deleted rows or purge its log.
const RENEWAL_MIN: Duration = Duration::from_mins(30);
/// Work is repeated only after this multiple of its duration.
const REPEAT_FACTOR: u32 = 20;

#[derive(Default)]
pub(super) struct Attempts {
    refusals: Mutex<BTreeMap<GroupId, Refusal>>,
    /// Each group's last attempt that ran out of time: its first difference in bytes, and its time.
    renewals: Mutex<BTreeMap<GroupId, (u64, Duration)>>,
}

struct Refusal {
    needed_free_bytes: u64,
    until: Instant,
}

impl Attempts {
    /// The disk space that is known to be missing without another attempt, in bytes.
    pub(super) fn missing_bytes(&self, group: GroupId, disk: &Disk) -> u64 {
        let refusals = self.refusals.lock();
        let refusal = refusals.get(&group).filter(|refusal| Instant::now() < refusal.until);
        let (needed, free) = (refusal.map_or(0, |it| it.needed_free_bytes), disk.free_bytes());
        if disk.level() == Level::Exhausted {
            return needed.max(disk.reserve_bytes()).saturating_sub(free).max(1);
        }
        needed.saturating_sub(free)
    }

    /// Records that a snapshot did not fit, and how much time that has `wasted`.
    pub(super) fn refuse(&self, group: GroupId, needed_free_bytes: u64, wasted: Duration) {
        let needed_free_mb = needed_free_bytes.div_ceil(1 << 20);
        tracing::warn!(%group, needed_free_mb, "the disk lacks the space for a snapshot");
        let until = Instant::now() + REFUSAL_MIN.max(wasted * REPEAT_FACTOR);
        self.refusals.lock().insert(group, Refusal { needed_free_bytes, until });
    }

    /// How long an attempt may take, once it has `compared` the rows. The time doubles if a whole
    /// attempt has not shrunk the difference, because renewing might otherwise never end.
    pub(super) fn time_max(&self, group: GroupId, difference: u64, compared: Duration) -> Duration {
        let futile = self.renewals.lock().get(&group).copied().filter(|it| difference >= it.0);
        futile.map_or(RENEWAL_MIN, |(_, time)| time * 2).max(compared * REPEAT_FACTOR)
    }

    /// Records that an attempt which began with `difference` has used up its `time`.
    pub(super) fn renew(&self, group: GroupId, difference: u64, time: Duration) {
        self.renewals.lock().insert(group, (difference, time));
    }

    pub(super) fn forget(&self, group: GroupId) {
        self.refusals.lock().remove(&group);
        self.renewals.lock().remove(&group);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_attempt_without_gain_extends_the_next_one() {
        let (attempts, group, hour) = (Attempts::default(), GroupId(1), Duration::from_hours(1));
        assert_eq!(attempts.time_max(group, 900, Duration::ZERO), RENEWAL_MIN);
        assert_eq!(attempts.time_max(group, 800, hour), 20 * hour);
        assert_eq!(attempts.time_max(group, 900, Duration::ZERO), RENEWAL_MIN, "a broken link");
        attempts.renew(group, 800, hour);
        assert_eq!(attempts.time_max(group, 799, Duration::ZERO), RENEWAL_MIN);
        assert_eq!(attempts.time_max(group, 800, Duration::ZERO), 2 * hour);
        attempts.forget(group);
        assert_eq!(attempts.time_max(group, 900, Duration::ZERO), RENEWAL_MIN);
    }
}
