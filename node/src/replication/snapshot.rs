//! Sends snapshots to replicas that are new or lag too far behind, and receives them. At most two
//! snapshots of each priority are sent at a time, all together at the [`SnapshotRate`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::alias::SnapshotOf;
use parking_lot::Mutex;
use ranch_net::link::Links;
use ranch_proto::schema::{
    SnapshotHead, SnapshotPart, SnapshotReply, SnapshotTransfer, snapshot_part::Content,
};
use ranch_proto::{GroupId, ReplicaId, ShardError};
use ranch_raft::convert::{
    log_id_from_wire, snapshot_meta_from_wire, snapshot_meta_to_wire, vote_from_wire, vote_to_wire,
};
use ranch_raft::group::{GroupCore, Retention};
use ranch_raft::types::{SnapshotMeta, TypeConfig, Vote};
use ranch_store::{SnapshotPiece, SnapshotSink, SnapshotSource, StateError, StateStore};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::replication::snapshot_rate::SnapshotRate;

/// Version of the snapshot stream.
const VERSION: u32 = 1;
/// If a replica needs another snapshot within this time, the last one was sent too slowly.
const REPEAT_MAX: Duration = Duration::from_mins(10);
/// Maximum concurrent snapshots of each priority.
const CONCURRENT_MAX: usize = 2;
/// Maximum time for one part of a snapshot.
const PART_TIMEOUT: Duration = Duration::from_secs(30);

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
    /// The receiver refused, or the stream broke.
    #[error("the receiver did not take the snapshot: {status}")]
    Receiver {
        /// The gRPC status.
        status: Box<Status>,
    },
}

/// Sends the snapshots of all groups of a node.
pub(crate) struct SnapshotSender {
    links: Arc<Links>,
    store: Arc<StateStore>,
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
}

/// Removes a transfer from the list when it has ended, successfully or not.
struct TransferGuard<'a> {
    sender: &'a SnapshotSender,
    receiver: Receiver,
}

impl Drop for TransferGuard<'_> {
    fn drop(&mut self) {
        self.sender.transfers.lock().remove(&self.receiver);
    }
}

impl SnapshotSender {
    /// Sends the states in `store` with at most `bytes_per_s` in total.
    pub(crate) fn new(links: Arc<Links>, store: Arc<StateStore>, bytes_per_s: u64) -> Self {
        Self {
            links,
            store,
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
        let of_group = transfers.iter().filter(|((other, _), _)| *other == group);
        let of_group = of_group.map(|((_, to), progress)| SnapshotTransfer {
            to: to.0,
            sent: progress.bytes,
            elapsed_ms: progress.started.elapsed().as_millis() as u64,
        });
        of_group.collect()
    }

    /// Sends the current state of a group to `target` and waits until that replica has it.
    /// Returns the receiver's vote.
    pub(crate) async fn send(
        &self,
        group: GroupId,
        from: ReplicaId,
        target: ReplicaId,
        vote: Vote,
    ) -> Result<Vote, SendError> {
        // Connects first, so that an unreachable replica does not hold a permit.
        let mut client = self.links.client(target.node()).await?;
        let receiver = (group, target);
        let is_low_priority = self.is_low_priority(receiver);
        let permits = if is_low_priority { &self.low_priority_permits } else { &self.permits };
        // The semaphores are never closed, so waiting cannot fail.
        let _permit = permits.acquire().await.ok();
        let progress = Progress { started: Instant::now(), bytes: 0 };
        self.transfers.lock().insert(receiver, progress);
        let _transfer = TransferGuard { sender: self, receiver };
        let source = SnapshotSource::open(&self.store, group).await?;
        let last = source.meta().last.as_ref().map(log_id_from_wire);
        if last.is_some_and(|id| id.leader_id > vote.leader_id) {
            return Err(SendError::Superseded);
        }
        tracing::info!(%group, %target, last = ?last.map(|id| id.index), "sending a snapshot");
        let head = SnapshotHead {
            cluster_id: self.links.options().cluster_id.read().clone(),
            group: group.0,
            from: from.0,
            target: target.0,
            vote: Some(vote_to_wire(&vote)),
            meta: Some(source.meta().clone()),
            version: VERSION,
        };
        let (parts, outgoing) = mpsc::channel(2);
        let sending = self.send_parts(head, source, parts, receiver, is_low_priority);
        let installing = client.install_snapshot(ReceiverStream::new(outgoing));
        let (sent, installed) = tokio::join!(sending, installing);
        let reply = installed
            .map_err(|status| SendError::Receiver { status: Box::new(status) })?
            .into_inner();
        sent?;
        let bytes = self.transfers.lock().get(&receiver).map_or(0, |progress| progress.bytes);
        self.retention(group).set_snapshot_bytes(bytes);
        self.record_installed(receiver);
        reply.vote.as_ref().map(vote_from_wire).ok_or_else(|| SendError::Receiver {
            status: Box::new(Status::internal("a reply without a vote")),
        })
    }

    fn is_low_priority(&self, receiver: Receiver) -> bool {
        let (group, target) = receiver;
        let is_voter = self.store.progress(group).is_some_and(|progress| progress.is_voter(target));
        let last_installed = self.installed.lock().get(&receiver).map(Instant::elapsed);
        is_low_priority(is_voter, last_installed)
    }

    fn record_installed(&self, receiver: Receiver) {
        let mut installed = self.installed.lock();
        installed.retain(|_, then| then.elapsed() < REPEAT_MAX);
        installed.insert(receiver, Instant::now());
    }

    /// Writes the parts to the stream. Stops without an error if the receiver has closed it: the
    /// reply says why.
    async fn send_parts(
        &self,
        head: SnapshotHead,
        mut source: SnapshotSource,
        parts: mpsc::Sender<SnapshotPart>,
        receiver: Receiver,
        is_low_priority: bool,
    ) -> Result<(), SendError> {
        let mut part = Content::Head(head);
        loop {
            let bytes = size(&part);
            let last = matches!(part, Content::End(_));
            let sent = parts.send_timeout(SnapshotPart { content: Some(part) }, PART_TIMEOUT).await;
            if last || sent.is_err() {
                return Ok(());
            }
            if let Some(progress) = self.transfers.lock().get_mut(&receiver) {
                progress.bytes += bytes;
            }
            self.limiter.acquire(bytes, is_low_priority).await;
            part = match source.next().await? {
                SnapshotPiece::Chunk(chunk) => Content::Chunk(chunk),
                SnapshotPiece::End(end) => Content::End(end),
            };
        }
    }
}

/// Whether a snapshot may be sent more slowly while requests need the processors: its replica does
/// not vote yet, and has not installed another snapshot shortly before.
fn is_low_priority(is_voter: bool, last_installed: Option<Duration>) -> bool {
    !is_voter && last_installed.is_none_or(|ago| ago >= REPEAT_MAX)
}

fn size(part: &Content) -> u64 {
    let Content::Chunk(chunk) = part else { return 0 };
    chunk.keys.iter().chain(&chunk.values).map(|bytes| bytes.len() as u64).sum()
}

/// An incoming snapshot whose head has been received and checked.
pub(crate) struct IncomingSnapshot {
    pub(crate) head: SnapshotHead,
    vote: Vote,
    meta: SnapshotMeta,
}

impl IncomingSnapshot {
    /// Receives the head.
    pub(crate) async fn begin(parts: &mut Streaming<SnapshotPart>) -> Result<Self, Status> {
        let Some(Content::Head(head)) = next(parts).await? else {
            return Err(Status::invalid_argument("a snapshot begins with its head"));
        };
        if head.version != VERSION {
            return Err(Status::failed_precondition(format!(
                "this node does not support snapshot version {}, only {VERSION}; upgrade this node",
                head.version
            )));
        }
        let vote = head.vote.as_ref().map(vote_from_wire);
        let vote = vote.ok_or_else(|| Status::invalid_argument("the snapshot has no vote"))?;
        let meta = head.meta.as_ref().map(snapshot_meta_from_wire);
        let meta = meta
            .ok_or_else(|| Status::invalid_argument("the snapshot has no log id"))?
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Self { head, vote, meta })
    }

    /// Receives and checks the remaining parts, and installs the snapshot if the replica needs it.
    pub(crate) async fn install(
        self,
        mut parts: Streaming<SnapshotPart>,
        store: &Arc<StateStore>,
        core: &GroupCore,
    ) -> Result<SnapshotReply, Status> {
        let group = core.group();
        let sink = SnapshotSink::open(store, group, snapshot_meta_to_wire(&self.meta));
        let mut sink = sink.map_err(|error| refuse(&error))?;
        let staged = loop {
            match next(&mut parts).await? {
                Some(Content::Chunk(chunk)) => {
                    sink = sink.push(chunk).await.map_err(|error| refuse(&error))?;
                }
                Some(Content::End(end)) => {
                    break sink.finish(end).await.map_err(|error| refuse(&error))?;
                }
                Some(Content::Head(_)) | None => {
                    return Err(Status::data_loss("the snapshot is incomplete"));
                }
            }
        };
        let last = self.meta.last_log_id.map(|id| id.index);
        tracing::info!(%group, ?last, "installing a snapshot");
        let snapshot = SnapshotOf::<TypeConfig, _> { meta: self.meta, snapshot: staged };
        let installed = core.raft().install_full_snapshot(self.vote, snapshot).await;
        let reply = installed.map_err(|fatal| Status::unavailable(fatal.to_string()))?;
        Ok(SnapshotReply { vote: Some(vote_to_wire(&reply.vote)) })
    }
}

async fn next(parts: &mut Streaming<SnapshotPart>) -> Result<Option<Content>, Status> {
    let part = tokio::time::timeout(PART_TIMEOUT, parts.message()).await;
    let part = part.map_err(|_| Status::deadline_exceeded("the sender stopped sending"))??;
    Ok(part.and_then(|part| part.content))
}

fn refuse(error: &StateError) -> Status {
    Status::data_loss(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_snapshot_of_a_learner_has_low_priority() {
        assert!(is_low_priority(false, None), "a new replica");
        assert!(!is_low_priority(true, None), "a voter must catch up");
        assert!(!is_low_priority(false, Some(Duration::ZERO)), "the last one was too slow");
        let almost = REPEAT_MAX.saturating_sub(Duration::from_millis(1));
        assert!(!is_low_priority(false, Some(almost)));
        assert!(is_low_priority(false, Some(REPEAT_MAX)), "the replica has returned");
    }
}
