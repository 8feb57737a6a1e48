//! Erases the bytes of purged tenants and removed replicas from the state and the log of a node.
//!
//! The state database has a mark for each removed range. One round of erasure covers all marks, and
//! removes them when it ends. So a node that starts with marks begins a round at once, and needs no
//! clock to keep the deadline across restarts.

use std::sync::Arc;
use std::time::Duration;

use ranch_platform::host;
use ranch_proto::GroupId;
use ranch_store::Erasure;
use tokio::time::Instant;

use super::Storage;
use crate::error::NodeError;
use crate::periodic_tasks::flush_if_possible;
use crate::replicas::groups::Groups;
use crate::replication::snapshot::SnapshotSender;
use crate::tasks::{Outcome, Task, TaskError};

/// Maximum time between two checks for marks. It is also the time that followers get to receive
/// the entries that are about to be purged.
const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Number of checks within the erasure deadline, if the deadline is short.
const CHECKS: u32 = 16;
/// Bytes of its log that a group without marks keeps during a round.
const SMALL_LOG_BYTES: u64 = 1 << 20;

/// Begins a round when a mark has waited for half of the deadline.
pub(crate) struct Erase {
    pub(crate) groups: Arc<Groups>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) snapshots: Arc<SnapshotSender>,
    /// The erasure deadline.
    pub(crate) within: Duration,
    /// Bytes of log that a round copies at most for absent members.
    pub(crate) copied_bytes: u64,
    /// The last time at which no mark was waiting for a round.
    pub(crate) clear_at: Option<Instant>,
}

impl Task for Erase {
    async fn run(&mut self) -> Outcome {
        let (storage, within, now) = (&self.storage, self.within, Instant::now());
        let pending = blocking(storage, |storage| {
            let store = &storage.store;
            store.mark_earlier_moves()?;
            // In this order, the moves include all that precede the erasure.
            Ok((store.pending_erasure()?, store.pending_moves()?))
        });
        let unknown = |error| TaskError::Failed(format!("cannot find out what to erase: {error}"));
        let (erasure, moves) = pending.await.map_err(unknown)?;
        let is_marked = erasure.is_some() || moves.is_some();
        if is_marked && self.clear_at.is_some_and(|since| now < since + within / 2) {
            return Ok(());
        }
        let due = self.clear_at.unwrap_or(now) + within;
        let Self { groups, snapshots, .. } = &*self;
        let round = Round { groups, storage, snapshots, interval: interval(within), due };
        if let Some(moves) = moves.map(Arc::new) {
            round.rewrite_tables(&moves).await;
            round.remove_marks(&moves).await;
        }
        if let Some(erasure) = erasure {
            round.run(Arc::new(erasure), self.copied_bytes).await;
        }
        self.clear_at = Some(now);
        Ok(())
    }
}

/// The time between two checks for marks.
pub(crate) fn interval(within: Duration) -> Duration {
    (within / CHECKS).min(INTERVAL_MAX)
}

struct Round<'a> {
    groups: &'a Groups,
    storage: &'a Arc<Storage>,
    snapshots: &'a SnapshotSender,
    interval: Duration,
    /// When the round should be complete.
    due: Instant,
}

impl Round<'_> {
    async fn run(&self, erasure: Arc<Erasure>, copied_bytes: u64) {
        let storage = self.storage;
        let applied = |group: &GroupId| Some((*group, storage.store.progress(*group)?.applied()));
        let mut last_entries: Vec<_> = erasure.groups.iter().filter_map(applied).collect();
        last_entries.extend(self.not_worth_copying(copied_bytes));
        tokio::time::sleep(self.interval).await;
        self.repeat("flush the state", || async { Ok(flush_if_possible(storage).await) }).await;
        for (group, index) in last_entries {
            self.repeat("purge a log", || self.purge_log(group, index)).await;
        }
        self.step("rewrite the log", &erasure, |storage, _| {
            storage.log.erase_deleted(storage.disk.space())?;
            Ok(true)
        })
        .await;
        self.rewrite_tables(&erasure).await;
        self.step("rewrite blob files", &erasure, |storage, erasure| {
            let disk = || storage.disk.space();
            Ok(storage.store.erase_from_blob_files(erasure, disk)?)
        })
        .await;
        self.remove_marks(&erasure).await;
        tracing::info!(groups = ?erasure.groups, "the bytes of deleted data are erased");
    }

    async fn rewrite_tables(&self, erasure: &Arc<Erasure>) {
        self.step("rewrite tables", erasure, |storage, erasure| {
            let is_filling = storage.disk.is_filling();
            Ok(!is_filling && storage.store.erase_from_tables(erasure)?)
        })
        .await;
    }

    async fn remove_marks(&self, erasure: &Arc<Erasure>) {
        self.step("remove the marks", erasure, |storage, erasure| {
            storage.store.finish_erasure(erasure)?;
            Ok(true)
        })
        .await;
    }

    /// Repeats blocking work until it returns true.
    async fn step(
        &self,
        what: &str,
        erasure: &Arc<Erasure>,
        work: fn(&Storage, &Erasure) -> Result<bool, NodeError>,
    ) {
        let attempt = || {
            let erasure = Arc::clone(erasure);
            blocking(self.storage, move |storage| work(storage, &erasure))
        };
        self.repeat(what, attempt).await;
    }

    /// Repeats an attempt until it returns true. A pause is at least as long as the attempt.
    async fn repeat<F>(&self, what: &str, attempt: impl Fn() -> F)
    where
        F: Future<Output = Result<bool, NodeError>>,
    {
        let mut has_warned = false;
        loop {
            let began = Instant::now();
            let reason = match attempt().await {
                Ok(true) => return,
                Ok(false) => "the disk is nearly full, or a reader still needs the data".to_owned(),
                Err(error) => error.to_string(),
            };
            self.storage.disk.ask_for_space();
            if Instant::now() >= self.due && !std::mem::replace(&mut has_warned, true) {
                tracing::warn!("deleted data is not erased in time: cannot {what}: {reason}");
            }
            tokio::time::sleep(self.interval.max(began.elapsed())).await;
        }
    }

    /// A round copies what remains of all logs. Returns the last entry that each large log drops
    /// first. Absent members that lack more than their share of `copied_bytes` get a snapshot
    /// instead.
    fn not_worth_copying(&self, copied_bytes: u64) -> Vec<(GroupId, u64)> {
        let storage = self.storage;
        let by_size = |group, bytes| storage.log.purge_index_for_size(group, bytes);
        let groups = self.groups.cores().into_iter().map(|core| core.group());
        let large: Vec<_> =
            groups.filter_map(|group| Some((group, by_size(group, SMALL_LOG_BYTES)?))).collect();
        let last_dropped = |&(group, excess): &(GroupId, u64)| {
            let retention = self.snapshots.retention(group);
            let given_up = by_size(group, copied_bytes / large.len() as u64).unwrap_or(0);
            let needed_after = retention.needed_after().unwrap_or(u64::MAX);
            let kept_after = needed_after.max(given_up.min(retention.served_after()));
            Some((group, excess.min(kept_after).min(storage.store.progress(group)?.applied())))
        };
        large.iter().filter_map(last_dropped).collect()
    }

    /// Purges a group's log up to an index. Returns whether the purge is complete.
    async fn purge_log(&self, group: GroupId, index: u64) -> Result<bool, NodeError> {
        // Nothing to purge for a removed replica: its removal has marked its rows again.
        let Some(core) = self.groups.core(group) else { return Ok(true) };
        if index == 0 {
            return Ok(true);
        }
        self.snapshots.retention(group).erase_up_to(index);
        // A snapshot only records the durable index. It fails if the replica has stopped.
        let _ = core.raft().trigger().snapshot().await;
        blocking(self.storage, move |storage| Ok(!storage.log.has_entry_up_to(group, index)?)).await
    }
}

async fn blocking<T: Send + 'static>(
    storage: &Arc<Storage>,
    work: impl FnOnce(&Storage) -> Result<T, NodeError> + Send + 'static,
) -> Result<T, NodeError> {
    let storage = Arc::clone(storage);
    match host::spawn_blocking(move || work(&storage)).await {
        Ok(result) => result,
        // The process is ending.
        Err(_) => std::future::pending().await,
    }
}
