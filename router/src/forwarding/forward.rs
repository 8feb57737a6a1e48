//! Sends requests to the leader of their group, and retries them under the same request id after
//! elections, broken connections and changes of leader.
//!
//! There is one attempt at a time. [`retries`] is a pure state machine that decides what comes
//! next, and [`attempts`] waits and sends. After a failure, another replica is asked immediately,
//! and further ones after short, growing, jittered waits, until the request's deadline. So a client
//! does not notice an election. If only the connection to the leader is broken, a node that can
//! reach the leader relays the request. If an attempt to write gets no answer and no later attempt
//! succeeds, the outcome is unknown. That is never reported before the deadline, because the
//! unanswered attempt can be proposed until then. A command stays queued at a busy leader
//! ([`slow_attempts`]). A request that a node rejects is sent again after growing pauses.

mod applied;
mod attempts;
mod directory;
mod error;
mod export;
mod nearby;
mod order;
mod probe;
mod relocate;
mod retries;
mod retry_policy;
mod scope;
mod slow_attempts;
mod staged;
mod stale_reads;
mod uploads;

pub use directory::DIRECTORY_TIMEOUT;
pub use error::ForwardError;
pub use nearby::ReadSeries;
pub use scope::{AGENT, Permissions, RequestKey};
pub use uploads::{UploadId, text_of_upload};

use std::ops::Deref;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::{Duration, Instant};

use prost::Message as _;
use ranch_platform::backoff::jittered;
use ranch_platform::node_ranking::NodeRanking;
use ranch_platform::round_trip::{is_distant, stretch};
use ranch_platform::window::Window;
use ranch_proto::limit::Limit;
use ranch_proto::schema::{
    CommandResult, ListUsages, MetaCommand, MetaResult, PendingCalls, RangeProgress, ReadReply,
    ReadRequest, RecordCall, RecoveryPlan, RecoveryRequest, Reply, Request, TenantCalls,
    TenantRecord, TenantUsage, TransferLeadership, TransferLeadershipReply, Usage, VerifyResult,
    VerifyRows, read_reply, read_request, reply, request,
};
use ranch_proto::stage::COMMAND_BYTES_MAX;
use ranch_proto::{Command, GroupId, NodeId, ShardError, Shards};

use crate::forwarding::request::context::RequestContext;
use crate::metrics::Metrics;
use applied::AppliedIndexes;
use order::Arrivals;
use retries::Retries;
use retry_policy::RetryPolicy;

/// Maximum duration of the first attempt. An election is over by then, so the next attempt finds
/// the successor of a leader that hangs or is cut off.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum duration of later attempts. It is longer, so that retries do not overload a slow shard.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(2_500);
/// Size from which a command counts as large, and its attempts get more time, in bytes.
const BULK_BYTES_MIN: usize = 16 << 10;

/// Maximum bytes that are added to a command after its size is checked: the applied index, the
/// order of attempts, the quota and the size limit.
const ADDED_BYTES_MAX: usize = 144;

/// Maximum time that a write waits for the applied index of its shard.
const INDEX_TIMEOUT: Duration = Duration::from_millis(250);

/// Time that a node may take to survey all other nodes before a recovery.
const RECOVERY_TIME: Duration = Duration::from_secs(4);
/// Timeout for recording a call that sends no other request to its shard.
const RECORD_CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Determines where a request may go, and what it means if no answer arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    /// Must reach the leader. Without an answer, the outcome is unknown.
    Write,
    /// Must reach the leader. Can be repeated.
    Read,
    /// Any replica may serve it.
    StaleRead,
}

/// The shard of a tenant, and the tenant's generation. Every request carries the generation, so
/// that it never reaches a later tenant with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TenantLocation {
    pub shard: GroupId,
    /// The generation in its record.
    pub generation: u64,
    /// The key whose scope applies; `None` for the router's own requests.
    pub key: Option<RequestKey>,
    /// Whether an agent uses its owner's login, and so writes as [`AGENT`].
    pub is_agent: bool,
}

impl TenantLocation {
    /// For a request to a group that concerns no tenant.
    pub fn of_group(shard: GroupId) -> Self {
        Self { shard, generation: 0, key: None, is_agent: false }
    }
}

impl From<&TenantRecord> for TenantLocation {
    fn from(tenant: &TenantRecord) -> Self {
        Self { generation: tenant.generation, ..Self::of_group(GroupId(tenant.shard)) }
    }
}

/// Sends requests to groups through elections and failures, for one client request or for the
/// router itself.
pub struct Forward<S> {
    shared: Arc<Shared<S>>,
    context: Arc<RequestContext>,
}

/// What all requests of a router share.
pub struct Shared<S> {
    shards: Arc<S>,
    deadline: Duration,
    /// Distributes first attempts and stale reads over the replicas.
    turn: AtomicUsize,
    ranking: NodeRanking,
    applied: AppliedIndexes,
    arrivals: Arrivals,
    metrics: Arc<Metrics>,
}

impl<S> Deref for Forward<S> {
    type Target = Shared<S>;

    fn deref(&self) -> &Shared<S> {
        &self.shared
    }
}

impl<S: Shards> Forward<S> {
    /// Sends requests over `shards`, each for at most `deadline`.
    pub fn new(shards: Arc<S>, deadline: Duration, metrics: Arc<Metrics>) -> Self {
        let (ranking, applied) = (NodeRanking::default(), AppliedIndexes::default());
        let (turn, arrivals) = (AtomicUsize::new(0), Arrivals::new());
        let shared = Shared { shards, deadline, turn, ranking, applied, arrivals, metrics };
        Self { shared: Arc::new(shared), context: Arc::default() }
    }

    pub(super) fn with_context(&self, context: Arc<RequestContext>) -> Self {
        Self { shared: Arc::clone(&self.shared), context }
    }

    /// Executes a tenant's command on its shard exactly once, however often it is sent.
    ///
    /// # Errors
    /// [`ForwardError::OutcomeUnknown`] if the command may or may not take effect. After any other
    /// error, the command had no effect.
    pub async fn command(
        &self,
        location: TenantLocation,
        mut command: Command,
    ) -> Result<CommandResult, ForwardError> {
        self.authorize(location, &mut command)?;
        self.context.note_write();
        command.tenure.generation = Some(location.generation);
        if command.ops().first().is_some_and(|op| op.uploaded.is_some()) {
            return Box::pin(self.adopt(location, command)).await;
        }
        let bytes = command.encoded_len() + ADDED_BYTES_MAX;
        if bytes > Limit::CommandBytes.of(COMMAND_BYTES_MAX) && !command.ops().is_empty() {
            // These paths are rare and their futures are large. With the boxes, the future of a
            // plain write stays small.
            if uploads::can_upload(&command) {
                return Box::pin(self.write_uploaded(location, command)).await;
            }
            return Box::pin(self.staged(location, command)).await;
        }
        if self.is_worth_staging(&command, bytes) {
            return Box::pin(self.staged_if_possible(location, command)).await;
        }
        command.retry.sent_after = Some(self.sent_after(location.shard).await);
        let body = request::Body::Command(command);
        match self.send(location, body, RequestKind::Write, self.deadline).await? {
            reply::Body::Command(result) => Ok(result),
            _ => Err(invalid_reply(location.shard)),
        }
    }

    /// A log index that the shard has applied before a command is first sent to it.
    async fn sent_after(&self, shard: GroupId) -> u64 {
        if let Some(index) = self.applied.get(shard) {
            return index;
        }
        let mut request = smallest_read(shard);
        // Without the index, a write that is sent twice may have an unknown outcome.
        let limit = self.timeout(shard, INDEX_TIMEOUT);
        let mut retries = Retries::new(RequestKind::StaleRead, Instant::now(), limit);
        let asked = Box::pin(self.send_to_group(&mut request, &mut retries)).await;
        if asked.is_ok() { self.applied.get(shard).unwrap_or(0) } else { 0 }
    }

    /// Reads from a shard: from its leader, or from any replica if the request allows stale data.
    ///
    /// # Errors
    /// Any but [`ForwardError::OutcomeUnknown`].
    pub async fn read(
        &self,
        location: TenantLocation,
        read: ReadRequest,
    ) -> Result<ReadReply, ForwardError> {
        let kind = if read.stale { RequestKind::StaleRead } else { RequestKind::Read };
        if location.scoped_key().is_some() {
            let send = |read| self.send_read(location, read, kind);
            return Box::pin(self.read_in_scope(location, read, send)).await;
        }
        pin!(self.send_read(location, read, kind)).await
    }

    /// Reads a tenant's storage and calls from the leader of its shard.
    pub async fn usage(
        &self,
        location: TenantLocation,
        tenant: &str,
    ) -> Result<Usage, ForwardError> {
        let kind = Some(read_request::Kind::Usage(TenantUsage {}));
        let read = ReadRequest { tenant: tenant.to_owned(), kind, ..ReadRequest::default() };
        match self.read(location, read).await?.kind {
            Some(read_reply::Kind::Usage(usage)) => Ok(usage),
            _ => Err(invalid_reply(location.shard)),
        }
    }

    async fn send_read(
        &self,
        location: TenantLocation,
        read: ReadRequest,
        kind: RequestKind,
    ) -> Result<ReadReply, ForwardError> {
        if read.stale {
            Box::pin(self.check_limits(location.shard, &read.tenant)).await?;
        }
        match pin!(self.send(location, request::Body::Read(read), kind, self.deadline)).await? {
            reply::Body::Read(reply) => Ok(reply),
            _ => Err(invalid_reply(location.shard)),
        }
    }

    /// Asks the leader to record this request's call immediately if its tenant has limits.
    ///
    /// # Errors
    /// [`ForwardError::RateLimited`] and [`ForwardError::CallsExhausted`].
    pub async fn check_limits(&self, shard: GroupId, tenant: &str) -> Result<(), ForwardError> {
        let Some(call) = self.context.token.take_if_limited() else { return Ok(()) };
        match self.record_call(shard, tenant, call).await {
            Err(error) if error.is_over_limit() => return Err(error),
            // Without a leader, a stale read is still possible.
            Err(_) => self.context.token.defer(),
            Ok(()) => {}
        }
        Ok(())
    }

    /// Executes a command of the meta group.
    pub async fn meta(&self, command: MetaCommand) -> Result<MetaResult, ForwardError> {
        self.context.note_write();
        let body = request::Body::Meta(Box::new(command));
        let meta = TenantLocation::of_group(GroupId::META);
        match self.send(meta, body, RequestKind::Write, self.deadline).await? {
            reply::Body::Meta(result) => Ok(*result),
            _ => Err(invalid_reply(GroupId::META)),
        }
    }

    /// Transfers the leadership of a group to `to`, or to any suitable node.
    ///
    /// # Errors
    /// Any but [`ForwardError::OutcomeUnknown`].
    pub async fn transfer_leadership(
        &self,
        group: GroupId,
        to: Option<NodeId>,
    ) -> Result<TransferLeadershipReply, ForwardError> {
        let asked = TransferLeadership { to: to.map_or(0, |node| node.0) };
        let request = request(group, request::Body::TransferLeadership(asked));
        match self.send_with_retries(request, RequestKind::Read, self.deadline).await? {
            reply::Body::TransferLeadership(reply) => Ok(reply),
            _ => Err(invalid_reply(group)),
        }
    }

    /// Asks the leader of a group to compare the rows of its replicas. `None` while the comparison
    /// runs; repeat the request with the same id.
    ///
    /// # Errors
    /// Any but [`ForwardError::OutcomeUnknown`].
    pub async fn verify(
        &self,
        group: GroupId,
        id: u64,
    ) -> Result<Option<VerifyResult>, ForwardError> {
        let request = request(group, request::Body::Verify(VerifyRows { id }));
        match self.send_with_retries(request, RequestKind::Read, self.deadline).await? {
            reply::Body::Verify(reply) => Ok(reply.verified),
            _ => Err(invalid_reply(group)),
        }
    }

    /// Asks the leader of the meta group to plan a recovery, and to begin it unless this is a dry
    /// run.
    pub async fn recover(&self, asked: RecoveryRequest) -> Result<RecoveryPlan, ForwardError> {
        let request = request(GroupId::META, request::Body::Recover(asked));
        let limit = self.deadline.max(2 * RECOVERY_TIME);
        match self.send_with_retries(request, RequestKind::Read, limit).await? {
            reply::Body::Recover(plan) => Ok(plan),
            _ => Err(invalid_reply(GroupId::META)),
        }
    }

    /// Asks the leader to record a call that sends it no other request.
    ///
    /// # Errors
    /// [`ForwardError::RateLimited`] and [`ForwardError::CallsExhausted`] if the tenant is over its
    /// limits, other errors if the call was not recorded.
    pub async fn record_call(
        &self,
        shard: GroupId,
        tenant: &str,
        call: RecordCall,
    ) -> Result<(), ForwardError> {
        let calls = TenantCalls { tenant: tenant.to_owned(), ..TenantCalls::default() };
        let body = request::Body::PendingCalls(PendingCalls { tenants: vec![calls] });
        let request = Request { record_call: Some(call), ..request(shard, body) };
        let limit = stretch(RECORD_CALL_TIMEOUT, self.farthest_replica(shard));
        self.send_with_retries(request, RequestKind::Read, self.deadline.min(limit)).await.map(drop)
    }

    /// Asks the leader to record calls that were served without it.
    ///
    /// # Errors
    /// [`ForwardError::OutcomeUnknown`] if they may have been recorded. After any other error, they
    /// were not.
    pub async fn record_calls(
        &self,
        shard: GroupId,
        tenants: Vec<TenantCalls>,
    ) -> Result<(), ForwardError> {
        let request = request(shard, request::Body::PendingCalls(PendingCalls { tenants }));
        let mut once = RetryPolicy::new(true);
        let asked = self.choose(shard, RequestKind::Write, &mut once);
        let node = asked.ok_or(ForwardError::Unavailable)?.node;
        let until = Instant::now() + RECORD_CALL_TIMEOUT;
        let request = Request { deadline_ms: RECORD_CALL_TIMEOUT.as_millis() as u32, ..request };
        match body_of(self.shards.call(node, request, until).await) {
            Ok(_) => Ok(()),
            Err(error) => {
                self.note(shard, node, &error);
                once.after(Some(node), &error);
                Err(once.timeout_error())
            }
        }
    }

    fn send(
        &self,
        TenantLocation { shard: group, generation, .. }: TenantLocation,
        body: request::Body,
        kind: RequestKind,
        limit: Duration,
    ) -> impl Future<Output = Result<reply::Body, ForwardError>> {
        let at_a_leader = group != GroupId::META && kind != RequestKind::StaleRead;
        let call = if at_a_leader { self.context.token.take() } else { None };
        self.send_with_retries(
            Request { record_call: call, generation, ..request(group, body) },
            kind,
            limit,
        )
    }

    /// The timeout for a request to a group, given the one for a LAN.
    pub fn timeout(&self, group: GroupId, on_lan: Duration) -> Duration {
        stretch(on_lan, self.farthest_replica(group))
    }

    /// As [`Window::new`], for a transfer to or from a shard. The uplink of a distant replica may
    /// carry only one request within a deadline, so the window then starts slowly.
    pub fn window(&self, shard: GroupId, usual: usize, max: usize) -> Window {
        let window = Window::new(usual, max);
        if is_distant(self.farthest_replica(shard)) { window.with_slow_start() } else { window }
    }

    /// The longest round-trip time that is known to a replica of a group.
    fn farthest_replica(&self, group: GroupId) -> Duration {
        let nodes = self.shards.directory().read().nodes_of(group);
        nodes.into_iter().filter_map(|node| self.shards.round_trip(node)).max().unwrap_or_default()
    }
}

fn request(group: GroupId, body: request::Body) -> Request {
    Request { group: group.0, body: Some(body), ..Request::default() }
}

/// A read that any replica answers without work.
fn smallest_read(shard: GroupId) -> Request {
    let kind = Some(read_request::Kind::Usages(ListUsages { limit: 1, ..Default::default() }));
    request(shard, request::Body::Read(ReadRequest { kind, stale: true, ..ReadRequest::default() }))
}

/// The body of a reply, or the error that it contains.
fn body_of(outcome: Result<Reply, ShardError>) -> Result<reply::Body, ShardError> {
    match outcome?.body {
        Some(reply::Body::Refusal(refusal)) => Err(refusal.into()),
        Some(body) => Ok(body),
        None => Err(ShardError::Unknown { detail: "an empty reply".to_owned() }),
    }
}

/// Whether a progress describes a waiting operation. One that began at cluster version 5 may
/// also lack its `operation`, but has counts.
pub fn waits_for_conflict(progress: &RangeProgress) -> bool {
    let has_counts = progress.planned.or(progress.done).is_some();
    progress.is_running() && progress.operation.is_none() && !has_counts
}

fn invalid_reply(group: GroupId) -> ForwardError {
    tracing::error!(%group, "a reply does not match its request");
    ForwardError::InvalidReply
}
