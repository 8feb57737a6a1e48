//! openraft's network: sends its messages to other replicas as requests on the links.
//!
//! Invariants: appends to one replica are queued in the order in which openraft gives them, and
//! their results are returned in that order. Every result other than an error is the replica's
//! reply to that request, because openraft counts it as a confirmation of the leader. A broken
//! connection is always an error: it never counts as a reply, such as a granted pre-vote.

mod commit_delay;
mod followers;
mod voter_logs;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use futures_util::{Stream, StreamExt as _};
use openraft::alias::SnapshotOf;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use ranch_net::link::{Lane, Link, Links};
use ranch_platform::round_trip::is_distant;
use ranch_proto::schema::{self as wire, Reply, Request, append_reply, reply, request};
use ranch_proto::{GroupId, NodeId, ReplicaId, ShardError};
use ranch_raft::convert::{
    entry_to_wire, log_id_from_wire, log_id_to_wire, vote_from_wire, vote_to_wire,
};
use ranch_raft::group::Retention;
use ranch_raft::types::{LogId, TypeConfig, Vote};
use ranch_store::SnapshotHandle;

use crate::cluster::Cluster;
use crate::gossip::disk_admission::DiskAdmission;
use crate::gossip::lagging_nodes::LaggingNodes;
use crate::network::followers::FollowerState;
use crate::network::voter_logs::VoterLogs;
use crate::replication::snapshot::{SendError, SnapshotSender};

type BoxFuture<'s, T> = Pin<Box<dyn Future<Output = T> + Send + 's>>;
type BoxStream<'s, T> = Pin<Box<dyn Stream<Item = T> + Send + 's>>;
/// A replica's reply to an append, or why there is none.
type AppendOutcome = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Maximum wait for the reply to a vote request. A voter replies only when its vote is on disk, so
/// with the election timeout as the limit, no candidate could win on slow disks.
const VOTE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum appends in flight to one replica.
const IN_FLIGHT_MAX: usize = 64;
/// Time without any accepted append after which the others are sent again. Longer than a slow
/// fsync.
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a distant replica, whose link may take seconds for a large append.
const DISTANT_APPEND_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum wait of an append for a disconnected replica. Meanwhile nothing is read from the log,
/// and the replica gets its entries as soon as it is connected again.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);
/// Time between attempts to reach a disconnected replica. openraft's own back-off grows to a
/// second. That would delay commits after a restart of the only other follower.
const UNREACHABLE_RETRY: Duration = Duration::from_millis(50);
/// Time between attempts after a replica has refused entries because its disk is full, or refused a
/// snapshot. Each attempt costs as much as the first.
const REFUSED_RETRY: Duration = Duration::from_secs(1);
/// Time before the retry after the first refusal. It is long enough for gossip to show whether the
/// entries in flight may use the disk reserve, and short enough that their clients are still
/// waiting.
const FIRST_REFUSED_RETRY: Duration = Duration::from_millis(200);

/// The network of one replica.
#[derive(Clone)]
pub(crate) struct Network {
    links: Arc<Links>,
    snapshots: Arc<SnapshotSender>,
    admission: Arc<DiskAdmission>,
    lagging: Arc<LaggingNodes>,
    group: GroupId,
    from: ReplicaId,
    followers: Arc<FollowerState>,
    voter_logs: Arc<VoterLogs>,
    retention: Arc<Retention>,
}

impl Network {
    /// Sends the messages of the replica `from` of a group.
    pub(crate) fn new(
        cluster: &Cluster,
        snapshots: Arc<SnapshotSender>,
        admission: Arc<DiskAdmission>,
        lagging: Arc<LaggingNodes>,
        group: GroupId,
        from: ReplicaId,
    ) -> Self {
        let retention = snapshots.retention(group);
        let (followers, voter_logs) = (Arc::default(), Arc::default());
        let links = Arc::clone(&cluster.links);
        Self { links, snapshots, admission, lagging, group, from, followers, voter_logs, retention }
    }

    fn request(&self, target: ReplicaId, body: request::Body) -> Request {
        let (group, from) = (self.group.0, self.from.0);
        Request { group, target: target.0, from, body: Some(body), ..Request::default() }
    }
}

impl ranch_raft::group::Network<ranch_store::StateMachine> for Network {}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _node: &openraft::EmptyNode) -> Peer {
        let (network, refuses) = (self.clone(), Arc::default());
        let accepted = Arc::new(Mutex::new(Instant::now()));
        Peer { network, target: ReplicaId(target), appends: Lane::Data, refuses, accepted }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &openraft::EmptyNode) -> Peer {
        Peer { appends: Lane::Control, ..self.new_client(target, node).await }
    }
}

/// Sends messages to one other replica.
pub(crate) struct Peer {
    network: Network,
    target: ReplicaId,
    /// The lane for appends. Heartbeats must not wait behind entries.
    appends: Lane,
    /// Whether the replica's last reply refused entries or a snapshot.
    refuses: Arc<AtomicBool>,
    /// When the replica last accepted an append.
    accepted: Arc<Mutex<Instant>>,
}

impl Peer {
    fn request(&self, body: request::Body) -> Request {
        self.network.request(self.target, body)
    }

    fn append(&self, rpc: &AppendEntriesRequest<TypeConfig>) -> request::Body {
        self.network.followers.announce_commit(rpc.leader_commit.as_ref());
        let use_disk_reserve = !rpc.entries.is_empty()
            && self.network.admission.needs_full_replicas(self.network.group);
        let sleep_ms =
            self.network.followers.heartbeats.sleep().unwrap_or_default().as_millis() as u32;
        request::Body::Append(wire::AppendRequest {
            use_disk_reserve,
            sleep_ms,
            ..append_to_wire(rpc)
        })
    }

    fn link(&self, lane: Lane) -> Result<Arc<Link>, RPCError<TypeConfig>> {
        let link = self.network.links.get(self.target.node(), lane);
        link.ok_or_else(|| unreachable(&"the node's address is not known"))
    }

    /// Waits until the link for appends is connected. The error is delayed, because openraft
    /// retries at once.
    async fn connected_link(&self) -> Result<Arc<Link>, RPCError<TypeConfig>> {
        let end = tokio::time::Instant::now() + CONNECT_TIMEOUT;
        let link = self.link(self.appends);
        if let Ok(link) = &link
            && tokio::time::timeout_at(end, link.connected()).await.is_ok()
        {
            return Ok(Arc::clone(link));
        }
        self.network.followers.backlogs.record_absence(self.target);
        tokio::time::sleep_until(end).await;
        link.and(Err(unreachable(&"there is no connection to the node")))
    }

    async fn call(
        &self,
        body: request::Body,
        timeout: Duration,
    ) -> Result<Reply, RPCError<TypeConfig>> {
        let deadline = Instant::now() + self.network.links.timeout(self.target.node(), timeout);
        let request = self.request(body);
        self.link(Lane::Control)?.call(request, deadline).await.map_err(|e| rpc_error(&e))
    }

    async fn vote_call(
        &self,
        rpc: VoteRequest<TypeConfig>,
        pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let leadership_transfer = rpc.leadership_transfer_from.is_some();
        if !pre_vote && !leadership_transfer {
            let (group, term) = (self.network.group, rpc.vote.leader_id.term);
            tracing::info!(%group, term, voter = %self.target, "standing for election");
        }
        let message = wire::VoteRequest {
            vote: Some(vote_to_wire(&rpc.vote)),
            last: rpc.last_log_id.as_ref().map(log_id_to_wire),
            leadership_transfer,
            pre_vote,
        };
        match self.call(request::Body::Vote(message), VOTE_TIMEOUT).await?.body {
            Some(reply::Body::Vote(wire::VoteReply { vote: Some(vote), granted, last })) => {
                let last = last.as_ref().map(log_id_from_wire);
                let response = VoteResponse::new(vote_from_wire(&vote), last, granted);
                if !pre_vote {
                    self.network.voter_logs.record(self.target, &response);
                }
                Ok(response)
            }
            _ => Err(unexpected("a vote")),
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotHandle;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> AppendOutcome {
        let reply = self.call(self.append(&rpc), option.soft_ttl()).await?;
        append_from_wire(&reply, rpc.prev_log_id, rpc.last_log_id())
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendOutcome>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            if self.appends == Lane::Control && self.network.followers.heartbeats.is_muted() {
                return Err(unreachable(&"the leader has lost its majority"));
            }
            let link = self.connected_link().await?;
            let peer = &*self;
            // Commits of the meta group are not delayed, because every node needs changes of the
            // directory at once.
            let input = if peer.network.group == GroupId::META {
                input.left_stream()
            } else {
                commit_delay::coalesce(input.map(commit_delay::throttle())).right_stream()
            };
            let timeout = match peer.appends {
                // A heartbeat that waits for a slow disk must not delay the next one.
                Lane::Control => peer.network.links.timeout(peer.target.node(), option.hard_ttl()),
                Lane::Data => APPEND_TIMEOUT,
            };
            // `send_append` queues the request before it returns, which keeps openraft's order.
            let sent = input.map(move |rpc| peer.send_append(&link, &rpc, timeout));
            let results = sent.buffered(IN_FLIGHT_MAX);
            let until_error = results.scan(false, |ended, result| {
                let is_running = !*ended;
                *ended = !matches!(result, Ok(Ok(_)));
                std::future::ready(is_running.then_some(result))
            });
            Ok(Box::pin(until_error) as BoxStream<'s, _>)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.vote_call(rpc, false).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.vote_call(rpc, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotHandle>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        // Sends the current state and its log id, which may be newer than the snapshot that
        // openraft knows. openraft then sends the entries that follow its own snapshot.
        let (group, from) = (self.network.group, self.network.from);
        let last = snapshot.meta.last_log_id.map_or(0, |id| id.index);
        let transit = self.network.retention.begin_snapshot(self.target, last);
        let backlogs = &self.network.followers.backlogs;
        let sent = self.network.snapshots.send(group, from, self.target, vote, backlogs);
        tokio::select! {
            sent = sent => {
                self.refuses.store(matches!(sent, Err(SendError::Receiver { .. })), Relaxed);
                if sent.is_ok() {
                    transit.installed();
                }
                sent.map(SnapshotResponse::new)
                    .map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))
            }
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = wire::TransferRequest {
            from: Some(vote_to_wire(req.from_leader())),
            to: *req.to_node_id(),
            last: req.last_log_id().map(log_id_to_wire),
        };
        match self.call(request::Body::Transfer(message), option.soft_ttl()).await?.body {
            Some(reply::Body::Transfer(done)) if done.refused.is_empty() => Ok(Ok(())),
            Some(reply::Body::Transfer(done)) => Err(unreachable(&done.refused)),
            _ => Err(unexpected("a transfer of leadership")),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(backoff(Arc::clone(&self.refuses)))
    }
}

/// The endless sequence of waits between attempts.
fn backoff(refuses: Arc<AtomicBool>) -> Backoff {
    let mut next = FIRST_REFUSED_RETRY;
    let wait = move || {
        if refuses.load(Relaxed) {
            std::mem::replace(&mut next, REFUSED_RETRY)
        } else {
            UNREACHABLE_RETRY
        }
    };
    Backoff::new(std::iter::repeat_with(wait))
}

impl Peer {
    /// Queues an append at once. The future returns its result.
    fn send_append(
        &self,
        link: &Link,
        rpc: &AppendEntriesRequest<TypeConfig>,
        timeout: Duration,
    ) -> impl Future<Output = AppendOutcome> + use<> {
        let (leader, prev, last) = (rpc.vote.leader_id, rpc.prev_log_id, rpc.last_log_id());
        let (carries_entries, refuses) = (!rpc.entries.is_empty(), Arc::clone(&self.refuses));
        let backlogs = &self.network.followers.backlogs;
        let sent = if carries_entries && backlogs.is_full(self.target, Instant::now()) {
            Err(ShardError::unavailable("the replica has too many entries to apply"))
        } else {
            link.send(self.request(self.append(rpc)))
        };
        let retention = Arc::clone(&self.network.retention);
        let (followers, target) = (Arc::clone(&self.network.followers), self.target);
        let accepted = Arc::clone(&self.accepted);
        let voter_logs = Arc::clone(&self.network.voter_logs);
        let (links, lane) = (Arc::clone(&self.network.links), self.appends);
        async move {
            let mut sent = sent.map_err(|error| rpc_error(&error))?;
            let reply = loop {
                if let Ok(reply) = tokio::time::timeout(timeout, &mut sent).await {
                    break reply;
                }
                // On a slow link, this append may still wait behind earlier ones.
                let waited = accepted.lock().elapsed();
                if waited >= timeout && !may_be_on_its_way(&links, target.node(), lane, waited) {
                    return Err(network("an append was not answered in time"));
                }
            };
            refuses.store(matches!(reply, Err(ShardError::DiskFull { .. })), Relaxed);
            let reply = reply.map_err(|error| rpc_error(&error))?;
            followers.record_reply(target, &reply);
            let mut result = append_from_wire(&reply, prev, last)?;
            match &mut result {
                Ok(_) => *accepted.lock() = Instant::now(),
                Err(AppendError::Conflict { hint, .. }) => {
                    *hint = voter_logs.take_hint(target, leader);
                }
                Err(AppendError::HigherVote(_)) => {}
            }
            let matched = result.as_ref().map(|id| id.map_or(0, |id| id.index));
            if carries_entries && matched.is_ok_and(|matched| retention.needs_snapshot(matched)) {
                // openraft purges nothing while this stream runs, and sends a snapshot after it.
                return Err(network("the replica is too far behind: it is sent a snapshot"));
            }
            Ok(result)
        }
    }
}

/// Whether an append may still be crossing a slow link, after `waited` without any accepted one.
/// Its copy would queue behind it and time out too, so the replica would never count as caught up.
/// If the link stops carrying bytes, it breaks, which ends the append.
fn may_be_on_its_way(links: &Links, node: NodeId, lane: Lane, waited: Duration) -> bool {
    let round_trip = || links.response_time(node).max(links.get(node, lane)?.response_time());
    lane == Lane::Data
        && (links.is_stalled(node)
            || (waited < DISTANT_APPEND_TIMEOUT && round_trip().is_some_and(is_distant)))
}

fn append_to_wire(rpc: &AppendEntriesRequest<TypeConfig>) -> wire::AppendRequest {
    wire::AppendRequest {
        vote: Some(vote_to_wire(&rpc.vote)),
        prev: rpc.prev_log_id.as_ref().map(log_id_to_wire),
        entries: rpc.entries.iter().map(entry_to_wire).collect(),
        commit: rpc.leader_commit.as_ref().map(log_id_to_wire),
        ..wire::AppendRequest::default()
    }
}

/// Converts the reply to an append whose entries follow `prev` and end with `last`.
fn append_from_wire(reply: &Reply, prev: Option<LogId>, last: Option<LogId>) -> AppendOutcome {
    let Some(reply::Body::Append(append)) = &reply.body else {
        return Err(unexpected("an append"));
    };
    match &append.outcome {
        Some(append_reply::Outcome::Success(_)) => Ok(Ok(last)),
        Some(append_reply::Outcome::Partial(id)) => Ok(Ok(Some(log_id_from_wire(id)))),
        Some(append_reply::Outcome::Conflict(_)) => {
            // The first entry cannot conflict, because no entry precedes it.
            let log_id = prev.ok_or_else(|| unexpected("an append from the beginning"))?;
            Ok(Err(AppendError::Conflict { log_id, hint: None }))
        }
        Some(append_reply::Outcome::HigherVote(vote)) => {
            Ok(Err(AppendError::HigherVote(vote_from_wire(vote))))
        }
        None => Err(unexpected("an append")),
    }
}

/// Converts an error for openraft. It backs off if the replica is disconnected or its disk is full,
/// and retries at once after any other error.
fn rpc_error(error: &ShardError) -> RPCError<TypeConfig> {
    match error {
        ShardError::Unavailable { .. } | ShardError::NoReplica | ShardError::DiskFull { .. } => {
            unreachable(error)
        }
        error => network(&error.to_string()),
    }
}

fn unreachable(why: &impl ToString) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(why.to_string()))
}

fn network(why: &str) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::from_string(why))
}

fn unexpected(what: &str) -> RPCError<TypeConfig> {
    network(&format!("an answer that does not belong to {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_an_unreachable_replica_does_not_grow() {
        let refuses = Arc::<AtomicBool>::default();
        let mut waits = backoff(Arc::clone(&refuses));
        assert!(waits.by_ref().take(1_000).all(|wait| wait == UNREACHABLE_RETRY));
        refuses.store(true, Relaxed);
        assert_eq!(waits.next(), Some(FIRST_REFUSED_RETRY));
        assert_eq!(waits.next(), Some(REFUSED_RETRY), "a refusal is expensive");
        refuses.store(false, Relaxed);
        assert_eq!(waits.next(), Some(UNREACHABLE_RETRY));
    }
}
