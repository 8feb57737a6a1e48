//! Sends snapshots to replicas that are new or lag too far behind, and receives them. At most two
//! snapshots of each priority are sent at a time, all together at the [`SnapshotRate`].

mod answer_queue;
mod attempts;
mod incoming;
mod pull;
mod serve;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use attempts::Attempts;
pub(crate) use incoming::IncomingSnapshot;
use parking_lot::Mutex;
use ranch_net::link::Links;
use ranch_net::service::ranch_client::RanchClient;
use ranch_proto::schema::{SnapshotHead, SnapshotMeta, SnapshotTransfer, snapshot_part::Content};
use ranch_proto::{GroupId, ReplicaId, ShardError};
use ranch_raft::convert::{log_id_from_wire, vote_from_wire, vote_to_wire};
use ranch_raft::group::{Backlogs, Retention};
use ranch_raft::types::Vote;
use ranch_store::{StateError, StateStore};
use tokio::sync::Semaphore;
use tonic::Status;
use tonic::transport::Channel;

use crate::replication::snapshot_rate::SnapshotRate;

/// Version of the snapshot stream.
const VERSION: u32 = 1;
/// If a replica needs another snapshot within this time, the last one was sent too slowly.
const REPEAT_MAX: Duration = Duration::from_mins(10);
/// Maximum concurrent snapshots of each priority.
const CONCURRENT_MAX: usize = 2;
/// Maximum time for one part of a snapshot.
const PART_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which a transfer that did not fit stays listed. The next attempt begins earlier.
const REFUSAL_LISTED: Duration = Duration::from_secs(5);

type Client = RanchClient<Channel>;

/// Why a snapshot could not be sent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    /// The state of this node cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// The receiver cannot be reached.
    #[error(transparent)]
    Shard(#[from] ShardError),
    /// Another leader has taken over. The state may contain its entries, which must not be sent
    /// under this node's vote.
    #[error("this node no longer leads the group")]
    Superseded,
    /// The snapshot pins deleted rows. The next one keeps what has been sent.
    #[error("the transfer continues with a newer snapshot, so that this node can free its disk")]
    BlocksReclaim,
    /// The receiver refused, or the stream broke.
    #[error("the receiver did not take the snapshot: {status}")]
    Receiver {
        /// The gRPC status.
        status: Box<Status>,
    },
}

impl From<Status> for SendError {
    fn from(status: Status) -> Self {
        Self::Receiver { status: Box::new(status) }
    }
}

/// Sends the snapshots of all groups of a node.
pub(crate) struct SnapshotSender {
    links: Arc<Links>,
    store: Arc<StateStore>,
    /// For the snapshots that this node receives.
    attempts: Attempts,
    /// Permits for replicas that must catch up.
    permits: Semaphore,
    /// Permits for snapshots of low priority. These are slow and must not block the others.
    low_priority_permits: Semaphore,
    limiter: SnapshotRate,
    transfers: Mutex<BTreeMap<Receiver, Progress>>,
    /// When replicas have last installed a snapshot.
    installed: Mutex<BTreeMap<Receiver, Instant>>,
    /// Which log entries the members of each group still need.
    retentions: Mutex<BTreeMap<GroupId, Arc<Retention>>>,
}

/// A replica that receives a snapshot.
type Receiver = (GroupId, ReplicaId);

/// How far a snapshot has been sent.
#[derive(Clone, Copy, Debug)]
struct Progress {
    started: Instant,
    bytes: u64,
    left_bytes: Option<u64>,
    /// Disk space that the receiver lacks.
    missing_bytes: u64,
    ended: Option<Instant>,
}

impl Progress {
    fn is_listed(&self) -> bool {
        self.ended.is_none_or(|at| self.missing_bytes > 0 && at.elapsed() < REFUSAL_LISTED)
    }
}

/// One attempt to send a snapshot.
struct Transfer<'a> {
    sender: &'a SnapshotSender,
    backlogs: &'a Backlogs,
    receiver: Receiver,
    from: ReplicaId,
    vote: Vote,
    is_low_priority: bool,
    /// Whether the last attempt did not fit on the receiver's disk.
    was_refused: bool,
}

impl Transfer<'_> {
    /// The first message for the rows as of `meta`.
    fn head(&self, meta: SnapshotMeta) -> Result<Content, SendError> {
        let (group, target) = self.receiver;
        let last = meta.last.as_ref().map(log_id_from_wire);
        if last.is_some_and(|id| id.leader_id > self.vote.leader_id) {
            return Err(SendError::Superseded);
        }
        if !self.was_refused {
            tracing::info!(%group, %target, last = ?last.map(|id| id.index), "sending a snapshot");
        }
        Ok(Content::Head(SnapshotHead {
            cluster_id: self.sender.links.options().cluster_id.read().clone(),
            group: group.0,
            from: self.from.0,
            target: target.0,
            vote: Some(vote_to_wire(&self.vote)),
            meta: Some(meta),
            version: VERSION,
        }))
    }

    fn update(&self, change: impl FnOnce(&mut Progress)) {
        if let Some(progress) = self.sender.transfers.lock().get_mut(&self.receiver) {
            change(progress);
        }
    }
}

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        self.update(|progress| progress.ended = Some(Instant::now()));
    }
}

impl SnapshotSender {
    /// Sends the states in `store` with at most `bytes_per_s` in total.
    pub(crate) fn new(links: Arc<Links>, store: Arc<StateStore>, bytes_per_s: u64) -> Self {
        Self {
            links,
            store,
            attempts: Attempts::default(),
            permits: Semaphore::new(CONCURRENT_MAX),
            low_priority_permits: Semaphore::new(CONCURRENT_MAX),
            limiter: SnapshotRate::new(bytes_per_s),
            transfers: Mutex::default(),
            installed: Mutex::default(),
            retentions: Mutex::default(),
        }
    }

    /// Waits until rows of a moving tenant may be sent. They share the rate of snapshots.
    pub(crate) async fn throttle(&self, bytes: u64) {
        self.limiter.acquire(bytes, true).await;
    }

    /// Which log entries the members of a group still need.
    pub(crate) fn retention(&self, group: GroupId) -> Arc<Retention> {
        Arc::clone(self.retentions.lock().entry(group).or_default())
    }

    /// The snapshots of a group that are being sent.
    pub(crate) fn transfers(&self, group: GroupId) -> Vec<SnapshotTransfer> {
        let transfers = self.transfers.lock();
        let of_group =
            transfers.iter().filter(|((other, _), it)| *other == group && it.is_listed());
        let of_group = of_group.map(|((_, to), progress)| SnapshotTransfer {
            to: to.0,
            sent: progress.bytes,
            elapsed_ms: progress.started.elapsed().as_millis() as u64,
            left_bytes: progress.left_bytes,
            missing_bytes: progress.missing_bytes,
        });
        of_group.collect()
    }

    /// Sends the current state of a group to `target` and waits until that replica has it.
    /// Reports the progress to `backlogs`. Returns the receiver's vote.
    pub(crate) async fn send(
        &self,
        group: GroupId,
        from: ReplicaId,
        target: ReplicaId,
        vote: Vote,
        backlogs: &Backlogs,
    ) -> Result<Vote, SendError> {
        // Connects first, so that an unreachable replica does not hold a permit.
        let client = self.links.client(target.node()).await?;
        let receiver = (group, target);
        let is_low_priority = self.is_low_priority(receiver, from);
        let permits = if is_low_priority { &self.low_priority_permits } else { &self.permits };
        // The semaphores are never closed, so waiting cannot fail.
        let _permit = permits.acquire().await.ok();
        let was_refused = self.list(receiver).missing_bytes > 0;
        let transfer =
            Transfer { sender: self, backlogs, receiver, from, vote, is_low_priority, was_refused };
        let reply = transfer.serve(client).await?;
        transfer.update(|progress| {
            progress.missing_bytes = 0;
            tracing::info!(%group, %target, bytes = progress.bytes, "sent a snapshot");
        });
        self.record_installed(receiver);
        let vote = reply.vote.ok_or_else(|| Status::internal("a reply without a vote"))?;
        Ok(vote_from_wire(&vote))
    }

    /// Lists a new attempt. The missing space stays until the receiver accepts the snapshot.
    fn list(&self, receiver: Receiver) -> Progress {
        let mut transfers = self.transfers.lock();
        transfers.retain(|_, progress| progress.is_listed());
        let missing_bytes = transfers.get(&receiver).map_or(0, |last| last.missing_bytes);
        let started = Instant::now();
        let progress = Progress { started, bytes: 0, left_bytes: None, missing_bytes, ended: None };
        transfers.insert(receiver, progress);
        progress
    }

    fn is_low_priority(&self, receiver: Receiver, from: ReplicaId) -> bool {
        let (group, target) = receiver;
        let voters = self.store.progress(group).map_or_default(|it| it.voters());
        // A voter on the target's node is the target itself, or a replica that has lost its data.
        let is_needed = voters.iter().any(|voter| {
            voter.node() == target.node()
                || (*voter != from && !self.links.is_connected(voter.node()))
        });
        let last_installed = self.installed.lock().get(&receiver).map(Instant::elapsed);
        is_low_priority(is_needed, last_installed)
    }

    fn record_installed(&self, receiver: Receiver) {
        let mut installed = self.installed.lock();
        installed.retain(|_, then| then.elapsed() < REPEAT_MAX);
        installed.insert(receiver, Instant::now());
    }
}

/// Whether a snapshot may be sent more slowly while requests need the processors: no voter is
/// missing, and its replica has not installed another snapshot shortly before.
fn is_low_priority(is_needed: bool, last_installed: Option<Duration>) -> bool {
    !is_needed && last_installed.is_none_or(|ago| ago >= REPEAT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_snapshot_of_a_learner_has_low_priority() {
        assert!(is_low_priority(false, None), "a new replica");
        assert!(!is_low_priority(true, None), "a voter, or its replacement");
        assert!(!is_low_priority(false, Some(Duration::ZERO)), "the last one was too slow");
        let almost = REPEAT_MAX.saturating_sub(Duration::from_millis(1));
        assert!(!is_low_priority(false, Some(almost)));
        assert!(is_low_priority(false, Some(REPEAT_MAX)), "the replica has returned");
    }
}
