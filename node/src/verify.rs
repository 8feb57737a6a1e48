//! Compares the replicas of a group while it serves. Apply is a function of entries and rows, so at
//! one index all replicas have the same rows, byte for byte. If not, there is a bug, a faulty
//! machine, or corruption that checksums do not detect.
//!
//! The leader of a group chooses an index (`rounds.rs`), every replica hashes its rows as of that
//! index (`row_hashes.rs`), and the leader compares the hashes (`compare.rs`). A replica that
//! differs from a majority is divergent: it is quarantined, which means that it serves nothing, and
//! its node discards its data and resyncs as soon as the others can do without it
//! (`quarantine.rs`). If no majority agrees, an operator must decide.
//!
//! A large shard is compared in slices, each at its own index (`pass.rs`). Every replica remembers
//! how far that has come, so a restart or an election loses little (`checkpoints.rs`).
//!
//! A shard that has not changed can only have damaged files, so it is compared once a day.

mod checkpoints;
pub(crate) mod compare;
mod pass;
pub(crate) mod quarantine;
mod quarantine_file;
pub(crate) mod rounds;
mod row_hashes;

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ranch_config::StorageConfig;
use ranch_proto::schema::{
    DivergentRows, HashRows, MetricFamily, RowsHash, VerifyResult, VerifyRowsReply,
    rows_hash::State, verify_result::Verdict,
};
use ranch_proto::{GroupId, ReplicaId, ShardError};
use tokio::sync::{Notify, watch};

use crate::options::mib;
use crate::replicas::groups::Groups;
use crate::storage::Storage;
use checkpoints::Checkpoints;
use quarantine_file::QuarantineFile;
use row_hashes::{RowHashes, RowsAt};

/// Maximum wait for a result before the client must ask again.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum requests that wait for one group, and results kept for them.
const REQUESTS_MAX: usize = 64;
/// A node reads rows for periodic comparisons during about `1 / READING_PART` of the time, at most.
const READING_PART: u64 = 10;
/// Minimum time between two scheduled comparisons of an unchanged shard.
const UNCHANGED_PERIOD: Duration = Duration::from_hours(24);

/// What a node knows about the comparisons of its groups.
pub(crate) struct Verifier {
    /// Minimum time between two comparisons of a group. If it is zero, they happen on request.
    interval: Duration,
    bytes_per_s: u64,
    pub(crate) checkpoints: Checkpoints,
    hashes: RowHashes,
    /// Replicas here that are known to be divergent.
    quarantine: QuarantineFile,
    requests: Mutex<BTreeMap<GroupId, Requests>>,
    results: Mutex<BTreeMap<GroupId, VerifyResult>>,
    mismatches: AtomicU64,
    /// Notified of each new request.
    requested: Notify,
    /// Notified when a replica here is quarantined.
    quarantined: Notify,
    /// Changes when a comparison has a result.
    finished: watch::Sender<u64>,
}

/// Requests to compare the replicas of one group, by their ids.
#[derive(Default)]
struct Requests {
    waiting: Vec<u64>,
    running: Vec<u64>,
    done: VecDeque<(u64, VerifyResult)>,
}

impl Verifier {
    /// Quarantined replicas and checkpoints are stored in `data_dir`.
    pub(crate) fn new(storage: &StorageConfig, data_dir: &Path) -> Self {
        let bytes_per_s = mib(storage.verify_rate_mb_s);
        Self {
            interval: Duration::from_secs(storage.verify_interval_s),
            bytes_per_s,
            checkpoints: Checkpoints::open(data_dir),
            hashes: RowHashes::new(bytes_per_s),
            quarantine: QuarantineFile::open(data_dir),
            requests: Mutex::default(),
            results: Mutex::default(),
            mismatches: AtomicU64::new(0),
            requested: Notify::new(),
            quarantined: Notify::new(),
            finished: watch::Sender::new(0),
        }
    }

    /// The result of the last comparison of a group that this node has led.
    pub(crate) fn result(&self, group: GroupId) -> Option<VerifyResult> {
        self.results.lock().get(&group).cloned()
    }

    /// Whether the replica of a group here is known to be divergent.
    pub(crate) fn is_quarantined(&self, group: GroupId) -> bool {
        self.quarantine.contains(group)
    }

    /// Refuses requests that would be answered from a divergent replica.
    pub(crate) fn check(&self, group: GroupId) -> Result<(), ShardError> {
        if self.is_quarantined(group) {
            let detail = "the replica here differs from most others and is being replaced";
            return Err(ShardError::unavailable(detail));
        }
        Ok(())
    }

    /// Quarantines a local replica after the group's leader has reported that it differs from a
    /// majority.
    pub(crate) fn quarantine(
        &self,
        group: GroupId,
        replica: ReplicaId,
        rows: &DivergentRows,
    ) -> Result<(), ShardError> {
        let own = self.hashes.get(RowsAt { group, replica, index: rows.index });
        if own.is_some_and(|own| own.hash == rows.hash) {
            return Err(ShardError::invalid("this replica matches the others"));
        }
        let is_new = self.quarantine.insert(group, replica);
        self.quarantined.notify_one();
        if is_new {
            tracing::error!(
                %group, index = rows.index,
                "this node's replica of shard {group} differs from most others: nothing is served \
                 from it, and it will be replaced"
            );
        }
        Ok(())
    }

    /// Hashes the rows of a local replica as of an index. If the hash is not ready in time, the
    /// reply says so, and the leader must ask again.
    pub(crate) async fn hash_rows(
        &self,
        storage: &Storage,
        version: &str,
        group: GroupId,
        replica: ReplicaId,
        HashRows { index, slice }: HashRows,
    ) -> RowsHash {
        let from = slice.as_ref().map_or_default(|slice| slice.from.clone());
        let hash =
            self.hashes.hash(storage, version, RowsAt { group, replica, index }, slice).await;
        match hash.state() {
            State::Done if hash.next.is_empty() => self.checkpoints.complete(group),
            // The leader has compared only the slices before this one.
            State::Done => self.checkpoints.advance(group, &from),
            _ => {}
        }
        hash
    }

    /// Time between two comparisons of a group, given the node's data; zero if they are disabled.
    pub(crate) fn period(&self, groups: &Groups) -> Duration {
        let shards = groups.shards().into_iter();
        let bytes: u64 = shards.map(|shard| groups.stored_bytes(shard.core().group())).sum();
        let by_size = Duration::from_secs(bytes * READING_PART / self.bytes_per_s);
        if self.interval.is_zero() { self.interval } else { self.interval.max(by_size) }
    }

    /// Waits for the result of a comparison that starts after the request. The reply is empty if
    /// the result is not ready in time, and then the client must ask again under the same id.
    pub(crate) async fn wait_for_result(
        &self,
        group: GroupId,
        id: u64,
    ) -> Result<VerifyRowsReply, ShardError> {
        let mut finished = self.finished.subscribe();
        let until = tokio::time::Instant::now() + POLL_TIMEOUT;
        loop {
            let verified = self.take_result(group, id)?;
            if verified.is_some() {
                return Ok(VerifyRowsReply { verified });
            }
            if tokio::time::timeout_at(until, finished.changed()).await.is_err() {
                return Ok(VerifyRowsReply::default());
            }
        }
    }

    /// The result for a request, if there is one. A new request is added to the waiting ones.
    fn take_result(&self, group: GroupId, id: u64) -> Result<Option<VerifyResult>, ShardError> {
        let mut requests = self.requests.lock();
        let requests = requests.entry(group).or_default();
        if let Some((_, result)) = requests.done.iter().find(|(request, _)| *request == id) {
            return Ok(Some(result.clone()));
        }
        if !requests.waiting.contains(&id) && !requests.running.contains(&id) {
            if requests.waiting.len() >= REQUESTS_MAX {
                let detail = "too many requests to compare the replicas of this shard".to_owned();
                return Err(ShardError::Overloaded { detail });
            }
            requests.waiting.push(id);
            self.requested.notify_one();
        }
        Ok(None)
    }

    /// The groups for which requests are waiting, and no earlier ones are being served.
    fn requested_groups(&self) -> Vec<GroupId> {
        let requests = self.requests.lock();
        let waiting =
            requests.iter().filter(|(_, it)| !it.waiting.is_empty() && it.running.is_empty());
        waiting.map(|(group, _)| *group).collect()
    }

    /// Starts a comparison for all waiting requests.
    fn start(&self, group: GroupId) {
        let mut requests = self.requests.lock();
        let requests = requests.entry(group).or_default();
        requests.running = std::mem::take(&mut requests.waiting);
    }

    /// Finishes a comparison. Without a result, the requests time out and must be made again. If
    /// they were repeated at once, they would fail in a busy loop during a leadership transfer.
    fn finish(&self, group: GroupId, result: Option<&VerifyResult>) {
        {
            let mut requests = self.requests.lock();
            let requests = requests.entry(group).or_default();
            let answered = std::mem::take(&mut requests.running);
            requests.done.extend(answered.into_iter().filter_map(|id| Some((id, result?.clone()))));
            let surplus = requests.done.len().saturating_sub(REQUESTS_MAX);
            requests.done.drain(..surplus);
        }
        if let Some(result) = result {
            let is_mismatch = result.verdict() == Verdict::Divergent;
            self.mismatches.fetch_add(u64::from(is_mismatch), Relaxed);
            let mut results = self.results.lock();
            // An inconclusive run does not clear an earlier mismatch.
            if result.verdict() != Verdict::Unknown || !results.contains_key(&group) {
                results.insert(group, result.clone());
            }
            self.finished.send_modify(|count| *count += 1);
        }
    }

    /// Drops the requests for groups that are now led elsewhere.
    fn retain_requests(&self, led: &[GroupId]) {
        self.requests.lock().retain(|group, _| led.contains(group));
    }

    /// Metrics of the comparisons.
    pub(crate) fn metrics(&self) -> Vec<MetricFamily> {
        let help = "Index at which a leader on this node last compared the replicas of a shard.";
        let mut index = MetricFamily::gauge("ranch_state_verified_index", help);
        let help = "When all reachable replicas of a shard were last found to be identical.";
        let mut time = MetricFamily::gauge("ranch_state_verified_timestamp_seconds", help);
        for (group, result) in self.results.lock().iter() {
            let shard = group.to_string();
            index.push(&[("shard", &shard)], result.index as f64);
            if matches!(result.verdict(), Verdict::Identical | Verdict::Incomplete) {
                time.push(&[("shard", &shard)], result.at_ms as f64 / 1e3);
            }
        }
        let help = "Comparisons that found different replicas of a shard.";
        let mismatches = MetricFamily::counter("ranch_state_mismatches_total", help);
        let mismatches = mismatches.with(&[], self.mismatches.load(Relaxed) as f64);
        vec![index, time, mismatches]
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_failed_comparison_is_not_requested_again_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let (verifier, group) = (Verifier::new(&StorageConfig::default(), dir.path()), GroupId(1));
        let mut waiting = std::pin::pin!(verifier.wait_for_result(group, 7));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert_eq!(verifier.requested_groups(), [group]);
        verifier.start(group);
        verifier.finish(group, None);
        drop(waiting.now_or_never());
        assert!(verifier.requested_groups().is_empty());
    }
}
