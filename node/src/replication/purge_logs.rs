//! Divides the node's disk space and memory among the logs of its groups, and purges the rest.

use std::sync::Arc;

use ranch_config::StorageConfig;
use ranch_groups::GroupCore;
use ranch_net::link::Links;
use ranch_raft::group::RetentionLimits;

use super::snapshot::SnapshotSender;
use crate::options::mib;
use crate::replicas::groups::Groups;
use crate::storage::Storage;
use crate::tasks::{Outcome, Task};

/// Entries that a group keeps although no member is known to need them.
const KEEP_ENTRIES: u64 = 4_096;
/// Entries kept for members that are slightly behind, when disk space is scarce and the log is
/// shorter than the distance between two size samples.
const SCARCE_KEEP_ENTRIES: u64 = 64;
/// Bytes by which a follower may always lag: a disk that stalls for some seconds is no reason to
/// send a snapshot.
const LAG_BYTES: u64 = 32 << 20;
/// Bytes that all groups together keep for absent members. A restart reads the whole log, and an
/// erasure copies it.
const ABSENT_BYTES_MAX: u64 = 1 << 30;
/// The same limit in entries. Each takes about 100 bytes of memory.
const ABSENT_ENTRIES_MAX: u64 = 500_000;
/// Ticks between two purges of a sleeping group.
const ASLEEP_TICKS: u32 = 4;

/// Purges log entries that are no longer needed. When disk space is scarce, purges every entry that
/// all members have.
pub(crate) struct PurgeLogs {
    groups: Arc<Groups>,
    storage: Arc<Storage>,
    snapshots: Arc<SnapshotSender>,
    links: Arc<Links>,
    /// Entries kept for absent members, if the operator has fixed that number.
    keep_entries: Option<u64>,
    /// Minimum bytes kept for a member that lags. An eighth is kept even if no member lags.
    keep_bytes: u64,
    tick: u32,
}

impl PurgeLogs {
    pub(crate) fn new(
        groups: Arc<Groups>,
        storage: Arc<Storage>,
        snapshots: Arc<SnapshotSender>,
        links: Arc<Links>,
        config: &StorageConfig,
    ) -> Self {
        let (keep_entries, keep_bytes) = (config.log_keep_entries, mib(config.log_keep_mb));
        Self { groups, storage, snapshots, links, keep_entries, keep_bytes, tick: 0 }
    }

    /// The limits of one log, while `holding` groups keep entries for other members.
    fn limits(&self, core: &GroupCore, holding: u64) -> RetentionLimits {
        let (group, disk) = (core.group(), &self.storage.disk);
        let by_size = |bytes| self.storage.log.purge_index_for_size(group, bytes);
        let last = core.metrics().last_log_index.unwrap_or(0);
        let (purge_replicated, held_min) = if disk.space().scarce {
            // A member whose disk was full a moment earlier can still catch up from this much.
            let held_min = self.keep_bytes.min(disk.reserve_bytes() / 4 / holding);
            (by_size(0).or(last.checked_sub(SCARCE_KEEP_ENTRIES)), held_min)
        } else {
            // Files that are freed early are reused, whereas new ones are first filled with zeros.
            let part = if self.keep_entries.is_some() { 1 } else { 8 };
            (by_size(self.keep_bytes / part), self.keep_bytes)
        };
        // A member writes entries twice, to its log and to its state, and a snapshot only once.
        let lag_max = LAG_BYTES.max(self.groups.stored_bytes(group) / 2);
        let absent = by_size(lag_max.min(ABSENT_BYTES_MAX / holding).max(self.keep_bytes));
        let absent = absent.unwrap_or(0).max(last.saturating_sub(ABSENT_ENTRIES_MAX / holding));
        let held_max = held_bytes_max(disk.free_bytes(), disk.reserve_bytes(), holding);
        RetentionLimits {
            entries: self.keep_entries.unwrap_or(KEEP_ENTRIES),
            hold_after: self.keep_entries.is_none().then_some(absent),
            purge_replicated,
            purge_lagging: by_size(lag_max.max(self.keep_bytes)),
            purge_always: by_size(held_max.max(held_min)),
        }
    }
}

impl Task for PurgeLogs {
    async fn run(&mut self) -> Outcome {
        let cores = self.groups.cores();
        let retention = |core: &GroupCore| self.snapshots.retention(core.group());
        let holding =
            cores.iter().filter(|core| retention(core).retained_for_members() > 0).count();
        for core in cores {
            if self.tick == 0 || !core.is_asleep() {
                let limits = self.limits(&core, holding.max(1) as u64);
                core.purge(&retention(&core), &limits, |node| self.links.is_connected(node)).await;
            }
        }
        self.tick = (self.tick + 1) % ASLEEP_TICKS;
        Ok(())
    }
}

/// Maximum bytes of log that each of `groups` may keep for members that catch up. Together they use
/// a quarter of the free space above the reserve, so they never fill the disk.
fn held_bytes_max(free: u64, reserve: u64, groups: u64) -> u64 {
    free.saturating_sub(reserve) / 4 / groups.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_for_other_members_use_only_space_above_the_reserve() {
        assert_eq!(held_bytes_max(1_000, 200, 0), 200);
        assert_eq!(held_bytes_max(1_000, 200, 4), 50);
        assert_eq!(held_bytes_max(200, 200, 1), 0);
        assert_eq!(held_bytes_max(100, 200, 1), 0);
    }
}
