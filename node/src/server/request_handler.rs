//! Handles requests, whether they arrive on a link or from a router in this process.
//!
//! Received fields are never trusted: a message that lacks a field, or is for another replica or
//! for a tenant of another shard, is refused without any effect.

mod meta;
mod relay;
mod replicas;
mod tenants;

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_groups::{AccessCheck, Requester, ShardGroup};
use ranch_net::link::{LeaderLinks, expiry};
use ranch_proto::schema::{Reply, Request, reply, request};
use ranch_proto::tenant_load::TenantLoad;
use ranch_proto::{GroupId, NodeId, ReplicaId, ShardError};
use tokio::sync::watch;
use tracing::Instrument as _;

use super::request_trace::RequestTrace;
use super::revocation::{check_access, check_at_proposal, check_read};
use super::status::StatusReporter;
use crate::backup_reader::BackupReader;
use crate::calls::CallCounters;
use crate::cluster::Cluster;
use crate::disaster_recovery::fence::Fence;
use crate::disaster_recovery::gate::RecoveryGate;
use crate::disaster_recovery::set_aside::SetAside;
use crate::disaster_recovery::witness::Witness;
use crate::disaster_recovery::{Recovery, coordinator, reconcile, survey};
use crate::embeddings::Embeddings;
use crate::gossip::disk_admission::DiskAdmission;
use crate::gossip::exchange::Gossiper;
use crate::gossip::shortages::Shortages;
use crate::membership::routers::Routers;
use crate::placement::tenant_moves::{self, MoveReports};
use crate::replicas::groups::Groups;
use crate::replication::link_probes;
use crate::replication::transfer_leadership::Leaderships;
use crate::server::raft_requests;
use crate::storage::Storage;
use crate::verify::Verifier;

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

    /// A shard's replica on this node, unless it is quarantined.
    fn healthy_shard(&self, group: GroupId) -> Result<ShardGroup, ShardError> {
        let shard = self.groups.shard(group).ok_or(ShardError::NoReplica)?;
        self.verifier.check(group)?;
        Ok(shard)
    }
}

/// Adds a request's expiry to its requester, and the time for which its command may stay queued.
fn with_times_of<'a>(request: &Request, requester: Requester<'a>) -> Requester<'a> {
    let timed = Requester { deadline: expiry(request), ..requester };
    let attempt = Duration::from_millis(request.deadline_ms.into());
    if request.is_patient { timed.patient((!attempt.is_zero()).then_some(attempt)) } else { timed }
}
