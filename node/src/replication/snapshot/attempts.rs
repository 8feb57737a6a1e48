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
    /// The difference with which each group's last attempt began, in bytes.
    differences: Mutex<BTreeMap<GroupId, u64>>,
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
        if disk.level() == Level::Exhausted || free < disk.reserve_bytes() / 2 {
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

    /// How long an attempt may fetch rows, once it has `compared` them. If the last attempt has not
    /// shrunk the difference, there is no limit: renewing again might never end.
    pub(super) fn time_max(&self, group: GroupId, difference: u64, compared: Duration) -> Duration {
        match self.differences.lock().insert(group, difference) {
            Some(last) if difference >= last => Duration::MAX,
            _ => RENEWAL_MIN.max(compared * REPEAT_FACTOR),
        }
    }

    pub(super) fn forget(&self, group: GroupId) {
        self.refusals.lock().remove(&group);
        self.differences.lock().remove(&group);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_is_renewed_only_while_it_gains() {
        let (attempts, group, hour) = (Attempts::default(), GroupId(1), Duration::from_hours(1));
        assert_eq!(attempts.time_max(group, 900, Duration::ZERO), RENEWAL_MIN);
        assert_eq!(attempts.time_max(group, 800, hour), 20 * hour);
        assert_eq!(attempts.time_max(group, 800, Duration::ZERO), Duration::MAX);
        attempts.forget(group);
        assert_eq!(attempts.time_max(group, 900, Duration::ZERO), RENEWAL_MIN);
    }
}
