//! Divides the node's disk space and memory among the logs of its groups, and purges the rest.

use std::sync::Arc;

use ranch_config::StorageConfig;
use ranch_raft::GroupCore;
use ranch_raft::group::RetentionLimits;

use crate::options::mib;
use crate::replicas::Replicas;
use crate::tasks::{Outcome, Task};

/// Purges log entries that are no longer needed. When disk space is scarce, purges every entry that
/// all members have.
pub(crate) struct PurgeLogs {
    replicas: Arc<Replicas>,
    /// Entries kept for members that are disconnected.
    keep_entries: u64,
    /// Bytes kept of entries that all members have.
    keep_bytes: u64,
    tick: u32,
}

impl PurgeLogs {
    pub(crate) fn new(replicas: Arc<Replicas>, storage: &StorageConfig) -> Self {
        let (keep_entries, keep_bytes) = (storage.log_keep_entries, mib(storage.log_keep_mb));
        Self { replicas, keep_entries, keep_bytes, tick: 0 }
    }
}

impl Task for PurgeLogs {
    async fn run(&mut self) -> Outcome {
        /// Ticks between two purges of a sleeping group.
        const ASLEEP_TICKS: u32 = 4;
        /// Entries kept for members that are slightly behind, when disk space is scarce and the log
        /// has had no writes since the node started.
        const SCARCE_KEEP_ENTRIES: u64 = 64;

        let replicas = &self.replicas;
        let mut cores = replicas.cores();
        if self.tick != 0 {
            cores.retain(|core| !core.is_asleep());
        }
        let retention = |core: &GroupCore| replicas.context.snapshots.retention(core.group());
        let holding =
            cores.iter().filter(|core| retention(core).retained_for_members() > 0).count();
        let disk = replicas.admission.disk();
        let held_max = held_bytes_max(disk.free_bytes(), disk.reserve_bytes(), holding as u64);
        let is_scarce = disk.space().scarce;
        for core in cores {
            let log = &replicas.context.log;
            let purge_index =
                |bytes| log.purge_index_for_size(core.group(), self.keep_bytes.max(bytes));
            let unneeded = if is_scarce {
                let older = || core.status().last_index.checked_sub(SCARCE_KEEP_ENTRIES);
                log.purge_index_for_size(core.group(), 0).or_else(older)
            } else {
                purge_index(0)
            };
            let limits = RetentionLimits {
                entries: self.keep_entries,
                purge_replicated: unneeded,
                purge_lagging: purge_index(retention(&core).lag_bytes_max()),
                purge_always: purge_index(held_max),
            };
            core.purge(&retention(&core), &limits, |node| replicas.is_connected(node)).await;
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
