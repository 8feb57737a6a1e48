//! Handles requests, whether they arrive on a link or from a router in this process.
//!
//! Received fields are never trusted: a message that lacks a field, or is for another replica or
//! for a tenant of another shard, is refused without any effect.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_groups::{AccessCheck, Requester, ShardGroup};
use ranch_net::link::{LeaderLinks, expiry};
use ranch_proto::command::{Policy, Sender, Tenure};
use ranch_proto::parts::FILE_BYTES_MAX;
use ranch_proto::schema::{
    DivergentRows, GroupStatus, HashRows, JoinNode, MembersReply, MetaCommand, PendingCalls,
    ReadRequest, RecordCall, Reply, Request, VerifyRows, meta_command, read_request, reply,
    request,
};
use ranch_proto::sizes::SCROLL_MAX;
use ranch_proto::tenant_load::TenantLoad;
use ranch_proto::timeline::Phase;
use ranch_proto::{Command, CommandKind, GroupId, NodeId, ReplicaId, ShardError};
use tokio::sync::watch;
use tracing::Instrument as _;

use super::request_trace::RequestTrace;
use super::revocation::{check_access, check_at_proposal, check_read};
use super::status::StatusReporter;
use crate::backup_reader::BackupReader;
use crate::calls::CallCounters;
use crate::cluster::Cluster;
use crate::compat;
use crate::disaster_recovery::fence::Fence;
use crate::disaster_recovery::gate::RecoveryGate;
use crate::disaster_recovery::set_aside::SetAside;
use crate::disaster_recovery::witness::Witness;
use crate::disaster_recovery::{Recovery, coordinator, reconcile, survey};
use crate::embeddings::Embeddings;
use crate::gossip::disk_admission::{DiskAdmission, frees_space, is_admitted_when_full};
use crate::gossip::exchange::Gossiper;
use crate::gossip::shortages::Shortages;
use crate::membership::routers::Routers;
use crate::membership::upgrade;
use crate::placement::dead_shards;
use crate::placement::tenant_moves::{self, MoveReports};
use crate::replicas::groups::Groups;
use crate::replication::link_probes;
use crate::replication::transfer_leadership::Leaderships;
use crate::server::raft_requests;
use crate::server::tenant_admission::{TenantAdmission, TenantRef, admit};
use crate::storage::Storage;
use crate::verify::Verifier;

/// Maximum wait for a request that is forwarded to a leader.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which a relay checks whether the leader that it waits for has a successor.
const TERM_CHECK_INTERVAL: Duration = Duration::from_millis(250);

type HandlerResult = Result<reply::Body, ShardError>;

/// Checks each request, and passes it to the handle that serves its kind. Tasks reach it only
/// through a [`super::client::NodeClient`].
pub(super) struct RequestHandler {
    // Reads and writes.
    pub(super) cluster: Arc<Cluster>,
    pub(super) groups: Arc<Groups>,
    pub(super) shortages: Arc<Shortages>,
    pub(super) admission: Arc<DiskAdmission>,
    pub(super) calls: Arc<CallCounters>,
    pub(super) embeddings: Arc<Embeddings>,
    pub(super) tenant_load: TenantLoad,
    pub(super) tenant_moves: Arc<MoveReports>,
    pub(super) verifier: Arc<Verifier>,
    pub(super) leader_links: LeaderLinks,
    /// Maximum size of a scroll after an operation.
    pub(super) scroll_max_bytes: u64,
    /// Maximum size of a file that is uploaded in parts.
    pub(super) file_max_bytes: u64,

    // Recoveries.
    pub(super) recovery: Arc<Recovery>,
    pub(super) gate: Arc<RecoveryGate>,
    pub(super) fence: Arc<Fence>,
    pub(super) witness: Arc<Witness>,
    pub(super) set_aside: Arc<SetAside>,

    // Other requests.
    pub(super) storage: Arc<Storage>,
    pub(super) backups: Arc<BackupReader>,
    pub(super) gossiper: Arc<Gossiper>,
    pub(super) leaderships: Arc<Leaderships>,
    pub(super) routers: Arc<Routers>,
    pub(super) status: StatusReporter,
    /// The last node that was allowed to discard its data. The lock orders all decisions that take
    /// a node out.
    pub(super) last_discard: tokio::sync::Mutex<Option<(NodeId, Instant)>>,
    /// The node is stopping, and its links must end.
    pub(super) closing: watch::Sender<bool>,
}

impl RequestHandler {
    /// Handles a request. A refusal is a reply, too.
    pub(super) fn handle(&self, request: Box<Request>) -> impl Future<Output = Reply> {
        self.handle_with(request, None)
    }

    /// As [`Self::handle`]. A task that acts for a key provides the `access` check itself.
    ///
    /// The request is boxed, because each of the nested futures would hold two copies of it.
    pub(super) async fn handle_with(
        &self,
        request: Box<Request>,
        access: Option<&AccessCheck>,
    ) -> Reply {
        let trace = RequestTrace::begin(&self.cluster, &request);
        let answer = {
            let timeline = trace.as_ref().map(|trace| &trace.timeline);
            let requester = Requester { access, timeline, ..Requester::BACKGROUND };
            let answer = pin!(async {
                if request.relay {
                    Box::pin(self.answer_or_forward(request, requester)).await
                } else {
                    pin!(self.answer(request, requester)).await
                }
            });
            match trace.as_ref().and_then(RequestTrace::span_for_debugging) {
                Some(span) => answer.instrument(span).await,
                None => answer.await,
            }
        };
        if let Some(trace) = trace {
            trace.finish(answer.as_ref().err());
        }
        let body = answer.unwrap_or_else(|error| self.refuse(error));
        Reply { body: Some(body) }
    }

    /// Counts a refusal and converts it to a reply.
    pub(super) fn refuse(&self, error: ShardError) -> reply::Body {
        self.status.refusals.count(&error);
        reply::Body::Refusal(error.into())
    }

    /// Sends a request to a node, which may be this one.
    pub(super) async fn call(
        &self,
        node: NodeId,
        request: Request,
        deadline: Instant,
    ) -> Result<reply::Body, ShardError> {
        let reply = if node == self.cluster.node {
            let handling = tokio::time::timeout_at(deadline.into(), self.handle(Box::new(request)));
            let timed_out =
                |_| ShardError::Unknown { detail: "no answer before the deadline".to_owned() };
            handling.await.map_err(timed_out)?
        } else {
            self.send(node, request, deadline).await?
        };
        match reply.body {
            Some(reply::Body::Refusal(refusal)) => Err(refusal.into()),
            Some(body) => Ok(body),
            None => Err(ShardError::Unknown { detail: "an empty reply".to_owned() }),
        }
    }

    /// Sends a request to another node. A linearizable read carries the vote that this node's
    /// replica has now, so that its leader need not ask for it.
    fn send(
        &self,
        node: NodeId,
        mut request: Request,
        deadline: Instant,
    ) -> impl Future<Output = Result<Reply, ShardError>> + Send {
        if let Some(request::Body::Read(read)) = &mut request.body
            && !read.stale
        {
            let group = GroupId(request.group);
            read.confirmation = raft_requests::own_confirmation(&self.groups, group);
        }
        self.leader_links.call(node, request, deadline)
    }

    /// Answers a request, or forwards it if another node leads. Fails at once if this node has no
    /// connection to the leader either.
    async fn answer_or_forward(
        &self,
        request: Box<Request>,
        requester: Requester<'_>,
    ) -> HandlerResult {
        let (leader, term) = match self.answer(request.clone(), requester).await {
            Err(ShardError::NotLeader { leader: Some(leader), term }) => (leader, term),
            answer => return answer,
        };
        if leader == self.cluster.node || !self.cluster.is_connected(leader) {
            return Err(ShardError::NotLeader { leader: Some(leader), term });
        }
        // A large command may need its whole deadline. A read waits longer while its reply arrives.
        let wait = match (request.deadline_ms, &request.body) {
            (0, _) => FORWARD_TIMEOUT,
            (ms, Some(request::Body::Command(_))) => Duration::from_millis(ms.into()),
            (ms, _) => FORWARD_TIMEOUT.min(Duration::from_millis(ms.into())),
        };
        let group = GroupId(request.group);
        let current_term = || self.groups.core(group).map(|core| core.leader().0);
        let deposed = async {
            let first_term = current_term();
            while current_term() == first_term {
                tokio::time::sleep(TERM_CHECK_INTERVAL).await;
            }
        };
        let request = Request { relay: false, ..*request };
        let is_watch = matches!(&request.body, Some(request::Body::Read(read)) if read.is_watch());
        requester.enter(if is_watch { Phase::Other } else { Phase::Forwarding });
        let reply = tokio::select! {
            biased;
            reply = self.send(leader, request, Instant::now() + wait) => reply?,
            () = deposed => {
                return Err(ShardError::Unknown { detail: "the leader has changed".to_owned() });
            }
        };
        reply.body.ok_or_else(|| ShardError::Unknown { detail: "an empty reply".to_owned() })
    }

    async fn answer(&self, request: Box<Request>, requester: Requester<'_>) -> HandlerResult {
        let (groups, cluster) = (&*self.groups, &*self.cluster);
        let sender = (&request.key_hash[..], &*request.acts_for, request.key_epoch);
        check_access(&cluster.feed, sender)?;
        let (group, target) = (GroupId(request.group), ReplicaId(request.target));
        let (call, arrived, generation) =
            (request.record_call, request.arrived, request.generation);
        let timed = with_times_of(&request, requester);
        // The futures of rare requests are boxed, so that those of all others stay small.
        match request.body.ok_or_else(|| ShardError::invalid("an empty request"))? {
            request::Body::Ping(_) => Ok(reply::Body::Pong(true)),
            request::Body::Status(true) => Ok(reply::Body::Status(Box::new(self.status.full()))),
            request::Body::Status(false) => Ok(reply::Body::Status(Box::new(self.status.brief()))),
            request::Body::ExpectStop(_) => {
                self.status.expect_stop();
                Ok(reply::Body::Pong(true))
            }
            request::Body::FindFastLinks(request) => {
                let fast = link_probes::find_fast_links(&cluster.links, &request);
                Ok(reply::Body::FastLinks(Box::pin(fast).await))
            }
            request::Body::TenantLoads(_) => {
                Ok(reply::Body::TenantLoads(self.tenant_load.snapshot()))
            }
            request::Body::Gossip(gossip) => {
                Ok(reply::Body::Gossip(Box::new(self.gossiper.receive(&gossip, timed.deadline))))
            }
            request::Body::Confirm(_) => {
                let core = self.groups.core(group).ok_or(ShardError::NoReplica)?;
                Box::pin(core.disk_barrier()).await.map(|()| reply::Body::Pong(true))
            }
            request::Body::StillFollows(leader) => {
                let follows = raft_requests::still_follows(groups, group, target, &leader);
                Ok(reply::Body::StillFollows(follows))
            }
            request::Body::Append(append) => {
                raft_requests::append(groups, &self.admission, group, target, append)
                    .await
                    .map(reply::Body::Append)
            }
            request::Body::Vote(vote) => {
                let reply = raft_requests::vote(groups, cluster, group, target, vote);
                Box::pin(reply).await.map(reply::Body::Vote)
            }
            request::Body::Transfer(transfer) => {
                let reply = raft_requests::transfer(groups, group, target, transfer);
                Box::pin(reply).await.map(reply::Body::Transfer)
            }
            request::Body::Command(mut command) => {
                command.tenure.arrived = arrived;
                let (key_hash, acts_for) = (request.key_hash, request.acts_for);
                let check = check_at_proposal(&cluster.feed, key_hash, acts_for, request.key_epoch);
                let requester = Requester { access: check.as_ref().or(timed.access), ..timed };
                pin!(self.command(group, command, call, requester)).await
            }
            request::Body::Read(read) => {
                let reply = pin!(self.read(group, (generation, arrived), &read, call, requester));
                check_read(&cluster.feed, sender, &read.tenant, reply.await?)
            }
            request::Body::MoveStep(step) => Box::pin(self.move_step(group, step, timed)).await,
            request::Body::HashTenantRows(range) => {
                let store = &self.storage.store;
                Box::pin(tenant_moves::hash_rows(groups, store, group, range)).await
            }
            request::Body::PendingCalls(pending) => self.pending_calls(group, &pending, call),
            request::Body::Meta(command) => Box::pin(self.meta_command(*command, timed)).await,
            request::Body::Members(true) => Box::pin(self.members(group)).await,
            request::Body::Members(false) => Box::pin(self.answer_probe(group)).await,
            request::Body::TransferLeadership(request) => {
                let reply = Box::pin(self.leaderships.handle(group, request)).await;
                reply.map(reply::Body::TransferLeadership)
            }
            request::Body::HashRows(request) => {
                Box::pin(self.hash_rows(group, target, request)).await
            }
            request::Body::Verify(request) => Box::pin(self.verify(group, &request)).await,
            request::Body::DivergentRows(rows) => self.quarantine(group, target, &rows),
            request::Body::MayDiscardData(node) => Box::pin(self.may_discard_data(NodeId(node)))
                .await
                .map(|()| reply::Body::Pong(true)),
            request::Body::Survey(request) => {
                Box::pin(survey::answer(&self.recovery, &request)).await.map(reply::Body::Survey)
            }
            request::Body::Inventory(after) => {
                let (feed, shard) = (&cluster.feed, self.healthy_shard(group)?);
                Box::pin(reconcile::inventory(feed, &self.tenant_moves, shard, &after)).await
            }
            request::Body::SetAside(tenant) => {
                self.verifier.check(group)?;
                let written = Box::pin(self.set_aside.write(&self.recovery, group, tenant)).await;
                written.map(|()| reply::Body::Pong(true))
            }
            request::Body::Recover(request) => {
                let plan = coordinator::recover(&self.recovery, &request, requester);
                Box::pin(plan).await.map(reply::Body::Recover)
            }
            request::Body::Export(request) => {
                Box::pin(self.backups.handle(group, request)).await.map(reply::Body::Export)
            }
        }
    }

    async fn command(
        &self,
        group: GroupId,
        mut command: Command,
        call: Option<RecordCall>,
        requester: Requester<'_>,
    ) -> HandlerResult {
        let shard = self.healthy_shard(group)?;
        if command.kind.rules().sender == Sender::Leader {
            return Err(ShardError::invalid("only the leader of a shard proposes this command"));
        }
        self.tenant_moves.clients.note_request();
        let delay = self.tenant_moves.throttles.admit(&command.tenant);
        let delay = delay.inspect_err(|_| self.tenant_load.reject(&command.tenant))?;
        if !delay.is_zero() {
            Box::pin(tokio::time::sleep(delay)).await;
        }
        self.shortages.admit(group, || frees_space(&command))?;
        let purge = matches!(command.kind, CommandKind::Purge);
        let tenant = TenantRef {
            group,
            tenant: &command.tenant,
            generation: command.tenure.generation.unwrap_or(0),
            arrived: command.tenure.arrived,
            purge,
        };
        let admission = self.admit(tenant)?;
        if purge {
            // The purged tenant's last calls must not count for the next tenant with this id.
            self.calls.shard(group).remove(&command.tenant);
        }
        let (configured, highest) = if command.has_uploaded_file() {
            (self.file_max_bytes, FILE_BYTES_MAX)
        } else {
            (self.scroll_max_bytes, SCROLL_MAX)
        };
        command.tenure = Tenure {
            generation: Some(admission.generation),
            arrived: Some(admission.arrived).filter(|arrived| *arrived > 0),
            superseded: admission.superseded,
        };
        command.policy = Policy {
            restoring: admission.restoring,
            // A backup is restored completely, even if the limits are lower now.
            quota_bytes: admission.quota_bytes.filter(|_| !admission.restoring),
            scroll_max_bytes: Some(if admission.restoring { highest } else { configured }),
            history_ms: admission.history_ms,
            ..Policy::default()
        };
        let permit = self.shortages.shares.admit(&shard, &mut command);
        let permit = permit.inspect_err(|_| self.tenant_load.reject(&command.tenant))?;
        let recorded = match call {
            Some(call) => self.calls.record(&shard, &command.tenant, call, admission.limits)?,
            None => None,
        };
        let id = command.tenant.clone();
        let is_expiry = command.is_expiry();
        let requester = requester.with_weight(admission.weight);
        let result = shard.propose(command, requester).await;
        let result = result.and_then(|it| permit.settle(&it).map(|()| reply::Body::Command(it)));
        if result.is_ok() && !is_expiry {
            self.witness.note_write();
        }
        self.count_rejection(&id, &result);
        self.calls.undo_if_redirected(recorded, &result);
        result
    }

    async fn read(
        &self,
        group: GroupId,
        (generation, arrived): (u64, Option<u64>),
        read: &ReadRequest,
        call: Option<RecordCall>,
        requester: Requester<'_>,
    ) -> HandlerResult {
        let shard = self.healthy_shard(group)?;
        if !read.tenant.is_empty() {
            self.tenant_moves.clients.note_request();
        }
        match &read.kind {
            Some(read_request::Kind::Usages(_)) if read.tenant.is_empty() => {
                return Box::pin(self.calls.read_usage(&shard, read, requester))
                    .await
                    .map(reply::Body::Read);
            }
            Some(read_request::Kind::Usage(_)) => {
                let (id, is_stale) = (read.tenant.as_str(), read.stale);
                let admission = self.admit(TenantRef::current(group, id))?;
                admission.check_fence(&shard, id, is_stale)?;
                let usage = Box::pin(self.calls.read_usage(&shard, read, requester)).await?;
                admission.check_fence(&shard, id, is_stale)?;
                return Ok(reply::Body::Read(usage));
            }
            _ => {}
        }
        let id = read.tenant.as_str();
        let tenant = TenantRef { generation, arrived, ..TenantRef::current(group, id) };
        let (admission, is_stale) = (self.admit(tenant)?, read.stale);
        let TenantAdmission { limits, generation, weight, .. } = admission;
        admission.check_fence(&shard, id, is_stale)?;
        if read.stale && (shard.reader().applied() == 0 || !shard.has_generation(id, generation)) {
            // This replica is still empty, or may have the rows of a purged tenant. Other replicas
            // have caught up and can answer.
            return Err(ShardError::unavailable(
                "this replica has not applied the creation of the tenant yet",
            ));
        }
        let recorded = match call {
            Some(call) => self.calls.record(&shard, id, call, limits)?,
            None => None,
        };
        let requester = requester.with_weight(weight);
        let result = if matches!(&read.kind, Some(read_request::Kind::Search(it)) if it.meaning) {
            Box::pin(self.embeddings.search(&self.cluster.feed, &shard, read.clone(), requester))
                .await
        } else {
            pin!(shard.read(read, requester)).await
        };
        let result = result.map(reply::Body::Read);
        self.count_rejection(id, &result);
        let result = admission.check_fence(&shard, id, is_stale).and(result);
        let is_directory_lost = self.fence.is_pending();
        let result = admission.check_generation(&shard, id, is_directory_lost).and(result);
        // If the id was reused meanwhile, the reply could contain the text of the new tenant.
        let is_same = self.admit(TenantRef { generation, ..tenant });
        let result = result.and_then(|body| is_same.map(|_| body));
        self.calls.undo_if_redirected(recorded, &result);
        result
    }

    /// A shard's replica on this node, unless it is quarantined.
    fn healthy_shard(&self, group: GroupId) -> Result<ShardGroup, ShardError> {
        let shard = self.groups.shard(group).ok_or(ShardError::NoReplica)?;
        self.verifier.check(group)?;
        Ok(shard)
    }

    fn count_rejection(&self, tenant: &str, result: &HandlerResult) {
        if matches!(result, Err(ShardError::Overloaded { .. })) {
            self.tenant_load.reject(tenant);
        }
    }

    fn admit(&self, tenant: TenantRef<'_>) -> Result<TenantAdmission, ShardError> {
        self.witness.check_no_rival()?;
        let admission = admit(&self.cluster.directory(), tenant)?;
        // A recovery can commit the creation of a tenant whose id the lost nodes gave to another.
        let has_own_rows =
            |shard: ShardGroup| shard.has_generation(tenant.tenant, admission.generation);
        if (admission.is_reconciling || self.fence.is_pending())
            && !self.groups.shard(tenant.group).is_none_or(has_own_rows)
        {
            return Err(ShardError::unavailable("the shard is completing a recovery"));
        }
        Ok(admission)
    }

    /// Adds calls that were answered without contacting this shard. If the request is itself a
    /// call, it is refused when its tenant is over its limits.
    fn pending_calls(
        &self,
        group: GroupId,
        pending: &PendingCalls,
        call: Option<RecordCall>,
    ) -> HandlerResult {
        let shard = self.groups.shard(group).ok_or(ShardError::NoReplica)?;
        if !shard.core().is_leader() {
            let (term, leader) = shard.core().leader();
            let leader = leader.filter(|leader| *leader != self.cluster.node);
            return Err(ShardError::NotLeader { leader, term });
        }
        if let Some(call) = call {
            let Some(calls) = pending.tenants.first() else {
                return Err(ShardError::invalid("a call without a tenant"));
            };
            let admission = self.admit(TenantRef::current(group, &calls.tenant))?;
            self.calls.record(&shard, &calls.tenant, call, admission.limits)?;
        }
        let counters = self.calls.shard(group);
        for calls in &pending.tenants {
            // Calls of deleted tenants are dropped. The next flush forwards the calls of moved
            // tenants.
            let admitted = self.admit(TenantRef::current(group, &calls.tenant));
            if matches!(admitted, Ok(_) | Err(ShardError::Moving { .. })) {
                counters.add(calls);
            }
        }
        Ok(reply::Body::Pong(true))
    }

    async fn meta_command(
        &self,
        mut command: MetaCommand,
        requester: Requester<'_>,
    ) -> HandlerResult {
        let meta = self.groups.meta().ok_or(ShardError::NoReplica)?;
        self.verifier.check(GroupId::META)?;
        if let Some(meta_command::Action::Join(join)) = &command.action {
            if !join.token.is_empty() {
                let directory = self.cluster.directory();
                compat::check_admission(&directory).map_err(ShardError::invalid)?;
            }
            self.check_id_is_free(join)?;
        }
        // Any node but the leader refuses these proposals because it does not lead.
        if let Some(meta_command::Action::RaiseVersion(raise)) = &command.action
            && meta.core().is_leader()
            && let Some(refused) = upgrade::check_raise(&self.cluster, &self.routers, *raise)
        {
            return Ok(reply::Body::Meta(Box::new(refused)));
        }
        if places_tenant(&command) && self.gate.is_recovering() {
            return Err(ShardError::unavailable("the cluster is completing a recovery"));
        }
        self.gate.check_epoch_may_rise()?;
        dead_shards::add_to(&mut command, &self.cluster);
        let is_admitted = || is_admitted_when_full(command.action.as_ref());
        self.shortages.admit(GroupId::META, is_admitted)?;
        self.propose_guarded(meta, command, requester).await.map(Box::new).map(reply::Body::Meta)
    }

    /// Refuses a machine that joins with the id of another node that is connected. A node that lost
    /// its data returns at its own address, or at one that the members have agreed to.
    fn check_id_is_free(&self, join: &JoinNode) -> Result<(), ShardError> {
        let Some(node) = &join.node else { return Ok(()) };
        let id = NodeId(node.id);
        let known = self.cluster.directory().nodes.get(&id).cloned();
        let Some(known) = known.filter(|known| known.boot_nonce != node.boot_nonce) else {
            return Ok(());
        };
        let links = &self.cluster.links;
        let has_moved = links.options().generations.read().contains_key(&node.id);
        let is_caller = has_moved && links.peers().contains(&(id, node.addr.clone()));
        if known.addr != node.addr && self.cluster.is_connected(id) && !is_caller {
            return Err(ShardError::invalid(format!(
                "the id {id} is taken by node {}, which runs at {}: give the new machine an id of \
                 its own",
                known.name, known.addr
            )));
        }
        Ok(())
    }

    async fn move_step(
        &self,
        group: GroupId,
        step: Command,
        requester: Requester<'_>,
    ) -> HandlerResult {
        let (moves, shard) = (&self.tenant_moves, self.healthy_shard(group)?);
        tenant_moves::propose_step(&self.shortages, moves, shard, step, requester).await
    }

    /// Tells a router whose command waits here that a majority still follows this leader.
    async fn answer_probe(&self, group: GroupId) -> HandlerResult {
        let core = self.groups.core(group).ok_or(ShardError::NoReplica)?;
        core.confirm_majority().await.map(|()| reply::Body::Pong(true))
    }

    /// The members of a group that this node leads.
    async fn members(&self, group: GroupId) -> HandlerResult {
        let core = self.groups.core(group).ok_or(ShardError::NoReplica)?;
        let current_epoch = || self.cluster.directory().epoch;
        let earlier_epoch = current_epoch();
        core.confirm_leadership().await?;
        // A shard's members must be at least as new as the epoch. The meta group's epoch must
        // include every acknowledged change, which a new leader may only just have applied.
        let epoch = if group == GroupId::META { current_epoch() } else { earlier_epoch };
        let GroupStatus { mut voters, learners, .. } = core.status();
        // The next leader may undo a removal that is not committed, so that voter still counts.
        for voter in core.metrics().committed_membership_config.voter_ids() {
            if !voters.contains(&voter) && !learners.contains(&voter) {
                voters.push(voter);
            }
        }
        Ok(reply::Body::Members(MembersReply { voters, learners, epoch }))
    }

    async fn hash_rows(&self, group: GroupId, target: ReplicaId, rows: HashRows) -> HandlerResult {
        self.groups.find(group, target)?;
        let version = self.cluster.binary_version();
        let hash = self.verifier.hash_rows(&self.storage, version, group, target, rows).await;
        Ok(reply::Body::RowsHash(hash))
    }

    /// The result of comparing the replicas of a group that this node leads.
    async fn verify(&self, group: GroupId, request: &VerifyRows) -> HandlerResult {
        let core = self.groups.core(group).ok_or(ShardError::NoReplica)?;
        if !core.is_leader() {
            let (term, leader) = core.leader();
            return Err(ShardError::NotLeader { leader, term });
        }
        self.verifier.wait_for_result(group, request.id).await.map(reply::Body::Verify)
    }

    fn quarantine(&self, group: GroupId, target: ReplicaId, rows: &DivergentRows) -> HandlerResult {
        self.groups.find(group, target)?;
        self.verifier.quarantine(group, target, rows)?;
        Ok(reply::Body::Pong(true))
    }
}

/// Adds a request's expiry to its requester, and the time for which its command may stay queued.
fn with_times_of<'a>(request: &Request, requester: Requester<'a>) -> Requester<'a> {
    let timed = Requester { deadline: expiry(request), ..requester };
    let attempt = Duration::from_millis(request.deadline_ms.into());
    if request.is_patient { timed.patient((!attempt.is_zero()).then_some(attempt)) } else { timed }
}

/// Whether a command creates a tenant, or begins to move one.
const fn places_tenant(command: &MetaCommand) -> bool {
    use meta_command::Action;

    matches!(
        command.action,
        Some(Action::AddTenant(_) | Action::RestoreTenant(_) | Action::MoveTenant(_))
    )
}
