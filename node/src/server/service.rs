//! The gRPC service of a node: links, the watch stream, snapshots, status, probes.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use parking_lot::RwLock;
use ranch_config::members::Members;
use ranch_groups::GroupCore;
use ranch_net::link::{
    Caller, Connection, Envelope, Flow, FrameSender, Inbound, Outgoing, REVOKED, start_framed,
};
use ranch_net::service::ranch_server::Ranch;
use ranch_platform::agreed_time;
use ranch_proto::schema::{
    Hello, JoinReply, JoinRequest, LocateReply, LocateRequest, NodeStatusReply, NodeStatusRequest,
    Padding, ProbeReply, ProbeRequest, RouterStatus, SnapshotPart, SnapshotRequest, WatchEvent,
    WatchRequest, frame,
};
use ranch_proto::versions::{SupportedVersions, VersionRange};
use ranch_proto::{GroupId, NodeId, ReplicaId};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::transport::server::Connected as _;
use tonic::{Request, Response, Status, Streaming};

use crate::calls::now_ms;
use crate::cluster::Cluster;
use crate::disaster_recovery::fence::Fence;
use crate::disaster_recovery::witness::Witness;
use crate::disaster_recovery::{Recovery, objection};
use crate::membership::join_server::JoinServer;
use crate::membership::locator::Locator;
use crate::membership::record::MembershipRecord;
use crate::membership::routers::{Registration, Routers};
use crate::replicas::groups::Groups;
use crate::replication::freshness::MetaFreshness;
use crate::replication::snapshot::{IncomingSnapshot, SnapshotSender};
use crate::server::caller_role::CallerRole;
use crate::server::link_budget::LinkBudget;
use crate::server::request_handler::RequestHandler;
use crate::server::revocation::{self, Peer};
use crate::server::watch_stream::{send_events, serves_routers};
use crate::server::{link_server, raft_requests};
use crate::storage::Storage;
use crate::storage::identity::Identity;

/// Maximum wait for the hello of a peer.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);

/// Admits callers, and serves the calls that do not travel on a link.
pub(super) struct Service {
    pub(super) handler: Arc<RequestHandler>,
    pub(super) cluster: Arc<Cluster>,
    pub(super) groups: Arc<Groups>,
    pub(super) storage: Arc<Storage>,
    pub(super) snapshots: Arc<SnapshotSender>,
    pub(super) freshness: Arc<MetaFreshness>,
    pub(super) routers: Arc<Routers>,
    pub(super) recovery: Arc<Recovery>,
    pub(super) fence: Arc<Fence>,
    pub(super) witness: Arc<Witness>,
    pub(super) locator: Arc<Locator>,
    pub(super) joins: Arc<JoinServer>,
    pub(super) identity: Arc<RwLock<Identity>>,
    pub(super) record: MembershipRecord,
    pub(super) cluster_name: String,
    pub(super) link_budget: Arc<LinkBudget>,
}

type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl Service {
    /// Refuses processes of another ranch. A new process, which has no cluster id yet, is accepted.
    fn check_cluster(&self, claimed: &[u8]) -> Result<(), Status> {
        let ours = self.identity.read().cluster_id.clone();
        if claimed.is_empty() || ours.is_empty() || claimed == ours {
            return Ok(());
        }
        Err(Status::failed_precondition(
            "this node belongs to another ranch: check the addresses in ranch.toml, or move the \
             data directory of an earlier ranch away",
        ))
    }

    fn hello(&self) -> Outgoing {
        let hello = self.cluster.links.options().hello();
        Outgoing::small(Flow::LINK, 0, frame::Body::Hello(hello))
    }

    /// The role of a caller. Refuses nodes that have been removed from the ranch.
    fn admit(&self, caller: &Caller) -> Result<CallerRole, Status> {
        let role = self.role(caller)?;
        if let CallerRole::Node(node) = role
            && self.was_removed_from_cluster(node)
        {
            let why = format!(
                "node {node} has left this ranch, and its certificate is not accepted any more: \
                 ids are not reused, so a new machine needs a certificate for another one"
            );
            return Err(Self::refuse(caller, why));
        }
        Ok(role)
    }

    /// False from the start of a node until it has read its cluster metadata. Without TLS, there is
    /// nothing to revoke.
    fn knows_revocations(&self, caller: &Caller) -> bool {
        let has_data = self.identity.read().incarnation != 0;
        caller.certificate.is_none() || !has_data || self.groups.meta().is_some()
    }

    /// As [`Self::admit`], for calls that can change something.
    fn admit_when_informed(&self, caller: &Caller) -> Result<CallerRole, Status> {
        if !self.knows_revocations(caller) {
            self.check_address_confirmed()?;
            return Err(Status::unavailable("this node is still starting"));
        }
        self.admit(caller)
    }

    fn check_address_confirmed(&self) -> Result<(), Status> {
        if self.locator.is_waiting() {
            return Err(Status::unavailable("this node has not confirmed its address"));
        }
        Ok(())
    }

    /// Receives the head of a snapshot, checks its sender, and finds its replica.
    async fn admit_snapshot(
        &self,
        request: Request<Streaming<SnapshotPart>>,
    ) -> Result<(IncomingSnapshot, GroupCore), Status> {
        let caller = caller(&request);
        let role = self.admit_when_informed(&caller)?;
        let snapshot = IncomingSnapshot::begin(request.into_inner()).await?;
        let head = &snapshot.head;
        let authorized = role.authorize_replica(head.from, head.vote.as_ref());
        authorized.map_err(|why| Self::refuse(&caller, why))?;
        self.check_cluster(&head.cluster_id)?;
        self.check_not_lost(ReplicaId(head.from).node())?;
        let core = self.groups.find(GroupId(head.group), ReplicaId(head.target));
        let core = core.map_err(|_| Status::not_found("this node has no such replica"))?;
        let is_current = raft_requests::check_era(&core, head.vote.as_ref());
        is_current.map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok((snapshot, core))
    }

    /// The role of a caller, even if it is a removed node. Refuses revoked certificates.
    fn role(&self, caller: &Caller) -> Result<CallerRole, Status> {
        let role = CallerRole::from_certificate(caller.identity.as_ref(), &self.cluster_name);
        let role = role.map_err(|why| Self::refuse(caller, why))?;
        let certificate = caller.certificate;
        if let Some(id) = certificate
            && revocation::is_revoked(&self.cluster.feed, Peer { role, certificate })
        {
            let mut refusal = Self::refuse(caller, revocation::explain(&self.cluster.feed, id));
            refusal.metadata_mut().insert(REVOKED, MetadataValue::from_static("true"));
            return Err(refusal);
        }
        Ok(role)
    }

    /// The answer to the probe of a removed node. It contains no more than the node needs.
    fn removed_reply(&self, lost: bool) -> ProbeReply {
        let identity = self.identity.read();
        ProbeReply {
            node: identity.node,
            has_data: identity.incarnation != 0,
            cluster_id: identity.cluster_id.clone(),
            cluster_name: self.cluster_name.clone(),
            removed: true,
            lost,
            ..ProbeReply::default()
        }
    }

    /// Only committed members, so that nothing spreads that this node has merely been told.
    fn members(&self) -> String {
        Members::of(&self.cluster.directory()).to_toml()
    }

    fn was_removed_from_cluster(&self, node: NodeId) -> bool {
        self.cluster.directory().removed_nodes.contains_key(&node)
    }

    fn is_removed_machine(&self, caller: &Caller, node: NodeId) -> bool {
        let key = caller.certificate.map_or_default(|id| id.to_string());
        let owner = self.cluster.directory().owner_of_machine_key(&key);
        owner == Some(node) && self.was_removed_from_cluster(node) && !self.fence.contains(node)
    }

    /// Refuses a node that a recovery has declared lost, with or without TLS.
    fn check_not_lost(&self, node: NodeId) -> Result<(), Status> {
        if self.fence.contains(node) {
            return Err(Status::permission_denied(format!("node {node} was declared lost")));
        }
        Ok(())
    }

    /// Refuses a caller and logs that.
    fn refuse(caller: &Caller, why: String) -> Status {
        let host = caller.addr.map_or_else(|| "?".to_owned(), |addr| addr.ip().to_string());
        tracing::warn!("a call from {host} is refused: {why}");
        Status::permission_denied(why)
    }

    /// Starts to serve a framed link. A refusal closes the connection: the caller gets the reason
    /// from its next attempt, which begins with gRPC.
    pub(crate) async fn open_framed_link(&self, connection: Connection) {
        let caller = connection.connect_info();
        let (out, replies) = self.link_budget.replies.frame_queue();
        let inbound = start_framed(connection, replies.with_clock());
        if let Err(status) = self.open_link(&caller, inbound, out).await {
            tracing::debug!("refused a framed link: {status}");
        }
    }

    /// Checks the caller, exchanges hellos, and starts to serve its link.
    async fn open_link(
        &self,
        caller: &Caller,
        mut inbound: Inbound,
        out: FrameSender,
    ) -> Result<(), Status> {
        let role = self.admit_when_informed(caller)?;
        let hello = self.receive_hello(&mut inbound).await?;
        role.authorize_id(hello.node).map_err(|why| Self::refuse(caller, why))?;
        self.check_not_lost(NodeId(hello.node))?;
        if hello.node != 0 {
            self.witness.set_has_data(hello.node, !hello.cluster_id.is_empty());
        }
        out.push(self.hello());
        let feed = Arc::clone(&self.cluster.feed);
        let budget = Arc::clone(&self.link_budget);
        let peer = Peer { role, certificate: caller.certificate };
        let served =
            link_server::serve(Arc::clone(&self.handler), peer, hello.node, inbound, out, budget);
        let fenced = self.fence.wait_for(NodeId(hello.node));
        let served = async move {
            tokio::select! {
                biased;
                () = fenced => {}
                () = served => {}
            }
        };
        tokio::spawn(revocation::limit_link(served, feed, peer));
        Ok(())
    }

    /// Lists the caller of a watch as a router, unless it is a node.
    fn register_router(&self, caller: &Caller, request: WatchRequest) -> Option<Registration> {
        let process = request.caller;
        if process.as_ref().is_some_and(|process| process.node != 0) {
            return None;
        }
        let host = caller.addr.map_or_default(|addr| addr.ip().to_canonical().to_string());
        let certificate = caller.certificate.map_or_default(|id| id.0.to_vec()).into();
        Some(self.routers.register(RouterStatus { host, process, certificate }))
    }

    /// Reads and checks the peer's hello.
    async fn receive_hello(&self, inbound: &mut Inbound) -> Result<Hello, Status> {
        let first = tokio::time::timeout(HELLO_TIMEOUT, inbound.next()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no hello came"))?.transpose()?;
        let Some(hello) = first.and_then(Envelope::hello) else {
            return Err(Status::invalid_argument("a link begins with a hello"));
        };
        let support = SupportedVersions::from_wire(hello.versions.as_ref());
        check_peer(support, &hello.version)?;
        let at = self.cluster.feed.version().get();
        // Routers write no formats, so one that is a release behind may stay.
        if hello.node != 0 && support.formats.max < at {
            return Err(Status::failed_precondition(format!(
                "this ranch is at cluster version {at}, but version {} on node {} supports {}: \
                 run the version of the other nodes",
                hello.version, hello.node, support.formats
            )));
        }
        self.check_cluster(&hello.cluster_id)?;
        self.check_address_confirmed()?;
        if self.cluster.links.options().is_superseded(&hello) {
            return Err(Status::failed_precondition("your node has moved to another machine"));
        }
        Ok(hello)
    }
}

/// Refuses a node or router whose release is too far from this one.
fn check_peer(support: SupportedVersions, version: &str) -> Result<(), Status> {
    let agreed = SupportedVersions::ours().check_peer(support, version);
    agreed.map_err(|error| Status::failed_precondition(error.to_string()))
}

/// The process that made the connection of a request.
fn caller<T>(request: &Request<T>) -> Caller {
    request.extensions().get::<Caller>().cloned().unwrap_or_default()
}

#[tonic::async_trait]
impl Ranch for Service {
    type LinkStream = BoxStream<Envelope>;
    type OfferSnapshotStream = BoxStream<SnapshotRequest>;
    type WatchStream = BoxStream<WatchEvent>;

    async fn link(
        &self,
        request: Request<Streaming<Envelope>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let caller = caller(&request);
        let (out, replies) = self.link_budget.replies.frame_queue();
        self.open_link(&caller, Box::pin(request.into_inner()), out).await?;
        Ok(Response::new(Box::pin(replies.with_clock().map(Ok))))
    }

    async fn watch(
        &self,
        request: Request<WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let caller = caller(&request);
        self.admit_when_informed(&caller)?;
        // Unlike its links, a removed node's watch ends immediately.
        let peer = Peer { role: CallerRole::Router, certificate: caller.certificate };
        let request = request.into_inner();
        self.check_cluster(&request.cluster_id)?;
        self.witness.note_router(&request);
        // A watch has no hello, and does not depend on the links' protocol.
        let process = request.caller.clone().unwrap_or_default();
        let formats = VersionRange { min: 1, max: process.format_max };
        check_peer(SupportedVersions { formats, ..SupportedVersions::ours() }, &process.version)?;
        let position = self.cluster.feed.position(&request);
        let registration = self.register_router(&caller, request);
        let feed = Arc::clone(&self.cluster.feed);
        let is_router = registration.is_some();
        if is_router && !serves_routers(&feed) {
            return Err(Status::unavailable("the directory of this node is not current yet"));
        }
        let (events, stream) = mpsc::channel(16);
        let (cluster, storage) = (Arc::clone(&self.cluster), Arc::clone(&self.storage));
        let freshness = Arc::clone(&self.freshness);
        tokio::spawn(send_events(cluster, storage, freshness, position, is_router, events));
        let end = async move {
            revocation::revoked(feed, peer).await;
            drop(registration);
        };
        Ok(Response::new(Box::pin(ReceiverStream::new(stream).take_until(end).map(Ok))))
    }

    async fn offer_snapshot(
        &self,
        request: Request<Streaming<SnapshotPart>>,
    ) -> Result<Response<Self::OfferSnapshotStream>, Status> {
        let (snapshot, core) = self.admit_snapshot(request).await?;
        let requests = snapshot.pull(Arc::clone(&self.storage), Arc::clone(&self.snapshots), core);
        Ok(Response::new(Box::pin(requests)))
    }

    async fn node_status(
        &self,
        request: Request<NodeStatusRequest>,
    ) -> Result<Response<NodeStatusReply>, Status> {
        self.admit(&caller(&request))?;
        Ok(Response::new(self.handler.status.full()))
    }

    async fn echo(&self, request: Request<Padding>) -> Result<Response<Padding>, Status> {
        self.admit(&caller(&request))?;
        Ok(Response::new(request.into_inner()))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        let caller = caller(&request);
        let role = self.admit_when_informed(&caller)?;
        let request = request.into_inner();
        let id = request.node.as_ref().map_or(0, |node| node.id);
        role.authorize_id(id).map_err(|why| Self::refuse(&caller, why))?;
        self.joins.admit(role, request).await.map(Response::new)
    }

    async fn locate(
        &self,
        request: Request<LocateRequest>,
    ) -> Result<Response<LocateReply>, Status> {
        let CallerRole::Node(node) = self.admit(&caller(&request))? else {
            return Err(Status::permission_denied("only nodes with TLS exchange addresses"));
        };
        self.check_not_lost(node)?;
        // A waiting node has not loaded the cluster metadata.
        if self.locator.members().all.iter().any(|it| it.id == node.0 && (it.removed || it.revoked))
        {
            return Err(Status::permission_denied(format!("node {node} was removed or revoked")));
        }
        let reply = self.locator.answer(node, request.into_inner());
        reply.map(Response::new).map_err(|error| Status::unavailable(error.to_string()))
    }

    async fn probe(&self, request: Request<ProbeRequest>) -> Result<Response<ProbeReply>, Status> {
        let caller = caller(&request);
        let request = request.into_inner();
        let node = NodeId(request.node);
        // Probes are answered from the start, because other starting nodes wait for them.
        let is_informed = self.knows_revocations(&caller);
        let role = match self.role(&caller) {
            // A replaced machine's key is revoked, but the machine must still learn of its removal.
            Err(_) if self.is_removed_machine(&caller, node) => {
                return Ok(Response::new(self.removed_reply(false)));
            }
            role => role?,
        };
        role.authorize_id(node.0).map_err(|why| Self::refuse(&caller, why))?;
        let (removed, cluster_version) = {
            let directory = self.cluster.directory();
            let version = directory.cluster.is_some().then(|| directory.version());
            (directory.removed_nodes.contains_key(&node), version)
        };
        let members = if request.wants_members { self.members() } else { String::new() };
        let lost = self.fence.contains(node);
        if lost && is_informed {
            self.witness.note_lost_node(request);
        }
        let age_ms = |at_ms: u64| now_ms().saturating_sub(at_ms);
        if lost || removed && role == CallerRole::Node(node) {
            let planned_ms_ago = self.fence.planned_ms(node.0).map(age_ms);
            return Ok(Response::new(ProbeReply { planned_ms_ago, ..self.removed_reply(lost) }));
        }
        let served_ms = objection::note_leaders(&self.recovery);
        let meta_leader = self.groups.meta().and_then(|meta| meta.core().leader().1);
        let identity = self.identity.read();
        Ok(Response::new(ProbeReply {
            node: identity.node,
            has_data: identity.incarnation != 0 || self.record.exists(),
            meta_leader: meta_leader.map_or(0, |node| node.0),
            cluster_id: identity.cluster_id.clone(),
            cluster_name: self.cluster_name.clone(),
            boot_nonce: identity.boot_nonce.clone(),
            removed,
            lost,
            versions: Some(SupportedVersions::ours().to_wire()),
            cluster_version: cluster_version.unwrap_or(0),
            clock_us: clock_us(),
            members,
            planned_ms_ago: None,
            served_ms_ago: (served_ms != 0).then(|| age_ms(served_ms)),
        }))
    }
}

/// The time of this machine's clock in microseconds since the Unix epoch, or 0 before that.
fn clock_us() -> u64 {
    agreed_time::machine_time().as_micros() as u64
}
