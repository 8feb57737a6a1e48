//! A client of the test ranch: a minimal router. It connects to one node, follows the leaders from
//! there, and retries a request under one id until its deadline.

use std::sync::Weak;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ranch_node::LocalShards;
use ranch_proto::placement::ShardRing;
use ranch_proto::schema::{
    Command, GetScroll, MetaCommand, MetaResult, MetaStatus, MoveReason, MoveTenant, Op, OpStatus,
    PutTenant, ReadRequest, RecordCall, Request, TenantRecord, Vote, VoteRequest, meta_command, op,
    read_reply, read_request, record, reply, request,
};
use ranch_proto::{Coordinate, GroupId, NodeId, ReplicaId, RequestId, ShardError, Shards as _};
use tokio::runtime::Handle;

use crate::ranch::SOON;

/// Maximum time for one attempt.
const ATTEMPT: Duration = Duration::from_secs(1);
/// Time between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// The phext all tests write to.
const PHEXT: &str = "herd";

/// A tenant and the shard it lives on.
#[derive(Clone, Debug)]
pub struct Tenant {
    pub id: String,
    pub group: GroupId,
}

/// Cheap to clone. Does not keep its node alive.
#[derive(Clone)]
pub struct Client {
    runtime: Handle,
    shards: Weak<LocalShards>,
}

type CallResult = Result<reply::Body, ShardError>;

impl Client {
    pub fn new(runtime: Handle, shards: Weak<LocalShards>) -> Self {
        Self { runtime, shards }
    }

    /// Asks one node once.
    pub async fn ask(
        &self,
        node: NodeId,
        group: GroupId,
        body: request::Body,
        limit: Duration,
    ) -> CallResult {
        let body = Some(body);
        self.send(node, Request { group: group.0, body, ..Request::default() }, limit).await
    }

    /// Asks one node once, and makes it record a call of the tenant.
    pub async fn ask_and_record(
        &self,
        node: NodeId,
        group: GroupId,
        body: request::Body,
        record_call: Option<RecordCall>,
    ) -> CallResult {
        let body = Some(body);
        let request = Request { group: group.0, body, record_call, ..Request::default() };
        self.send(node, request, ATTEMPT).await
    }

    async fn send(&self, node: NodeId, request: Request, limit: Duration) -> CallResult {
        let shards = self.shards.upgrade().ok_or_else(gone)?;
        let request = Request { deadline_ms: limit.as_millis() as u32, ..request };
        let deadline = Instant::now() + limit;
        let call = self.runtime.spawn(async move { shards.call(node, request, deadline).await });
        let reply = call.await.unwrap_or_else(|_| {
            Err(ShardError::Unknown { detail: "the node was killed".to_owned() })
        })?;
        Ok(reply.body.expect("a reply has a body"))
    }

    /// Sends a request to the leader, and retries until `limit` has passed.
    pub async fn call(&self, group: GroupId, body: request::Body, limit: Duration) -> CallResult {
        let end = Instant::now() + limit;
        for turn in 0.. {
            let node = self.target(group, turn).ok_or_else(gone)?;
            let error = match self.ask(node, group, body.clone(), ATTEMPT).await {
                Err(error) => error,
                answer => return answer,
            };
            if Instant::now() >= end || matches!(error, ShardError::Invalid { .. }) {
                return Err(error);
            }
            self.learn(group, node, &error);
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        unreachable!("turns do not end")
    }

    fn target(&self, group: GroupId, turn: usize) -> Option<NodeId> {
        let shards = self.shards.upgrade()?;
        let nodes = shards.directory().read().nodes_of(group);
        let leader = shards.leaders().leader(group);
        leader.or_else(|| nodes.get(turn % nodes.len().max(1)).copied())
    }

    fn learn(&self, group: GroupId, node: NodeId, error: &ShardError) {
        let Some(shards) = self.shards.upgrade() else { return };
        shards.leaders().invalidate(group, node);
        if let ShardError::NotLeader { leader: Some(leader), term } = error {
            shards.leaders().learn(group, *term, Some(*leader));
        }
    }

    /// Adds a tenant and returns its shard.
    pub async fn add_tenant(&self, id: &str, limit: Duration) -> Tenant {
        let tenant = TenantRecord { id: id.to_owned(), enabled: true, ..TenantRecord::default() };
        self.add(tenant, limit).await
    }

    /// Adds tenants until one lives on the same shard as this one, and returns it.
    pub async fn add_neighbour(&self, of: &Tenant, limit: Duration) -> Tenant {
        for number in 0..100 {
            let tenant = self.add_tenant(&format!("neighbour-{number}"), limit).await;
            if tenant.group == of.group {
                return tenant;
            }
        }
        panic!("no further tenant is placed on shard {}", of.group)
    }

    /// Adds a tenant with a limit of calls per day.
    pub async fn add_limited_tenant(&self, id: &str, calls: u64, limit: Duration) -> Tenant {
        let (id, calls_per_day) = (id.to_owned(), Some(calls));
        let tenant = TenantRecord { id, enabled: true, calls_per_day, ..TenantRecord::default() };
        self.add(tenant, limit).await
    }

    /// Proposes a command to the meta group, which must accept it.
    pub async fn propose(&self, action: meta_command::Action, limit: Duration) -> MetaResult {
        let request_id = request_id(RequestId::random());
        let body = request::Body::Meta(Box::new(MetaCommand { request_id, action: Some(action) }));
        let answer = self.call(GroupId::META, body, limit).await.expect("the meta group replies");
        let reply::Body::Meta(result) = answer else { panic!("not a meta result: {answer:?}") };
        assert_eq!(result.status(), MetaStatus::MetaOk, "{}", result.reason);
        result
    }

    /// Adds a tenant whose id begins with `prefix`, on one of the three shards, and writes `text`.
    pub async fn add_tenant_on(&self, prefix: &str, group: GroupId, text: &str) -> Tenant {
        let ring = ShardRing::new((1..=3).map(GroupId));
        let mut ids = (0..1_000).map(|number| format!("{prefix}-{number}"));
        let id = ids.find(|id| ring.shard_for_new_tenant(id) == group).expect("some id fits");
        let tenant = self.add_tenant(&id, SOON).await;
        self.append(&tenant, RequestId::random(), text, SOON).await.expect("it can write");
        tenant
    }

    /// Begins to move a tenant, and returns it with its future shard.
    pub async fn begin_move(&self, tenant: &Tenant, to: GroupId) -> Tenant {
        let reason = MoveReason::Manual.into();
        let request = MoveTenant { tenant: tenant.id.clone(), to: to.0, reason };
        self.propose(meta_command::Action::MoveTenant(request), SOON).await;
        Tenant { id: tenant.id.clone(), group: to }
    }

    async fn add(&self, tenant: TenantRecord, limit: Duration) -> Tenant {
        let put = PutTenant { tenant: Some(tenant), keys: Vec::new(), ..PutTenant::default() };
        let result = self.propose(meta_command::Action::AddTenant(put), limit).await;
        let Some(record::Entity::Tenant(tenant)) = result.record.and_then(|record| record.entity)
        else {
            panic!("not a tenant's record");
        };
        Tenant { id: tenant.id, group: GroupId(tenant.shard) }
    }

    /// Appends to the tenant's scroll at the origin.
    pub async fn append(
        &self,
        tenant: &Tenant,
        id: RequestId,
        text: &str,
        limit: Duration,
    ) -> Result<(), ShardError> {
        applied(self.call(tenant.group, append(tenant, id, text), limit).await?);
        Ok(())
    }

    /// Appends with one attempt at this node.
    pub async fn append_at(
        &self,
        node: NodeId,
        tenant: &Tenant,
        id: RequestId,
        text: &str,
        limit: Duration,
    ) -> Result<(), ShardError> {
        applied(self.ask(node, tenant.group, append(tenant, id, text), limit).await?);
        Ok(())
    }

    /// As [`Client::append_at`], for a client that gives up after `expires`.
    pub async fn append_expiring(
        &self,
        node: NodeId,
        tenant: &Tenant,
        text: &str,
        expires: Duration,
    ) -> CallResult {
        let body = Some(append(tenant, RequestId::random(), text));
        let (group, expires_ms) = (tenant.group.0, expires.as_millis() as u32);
        self.send(node, Request { group, body, expires_ms, ..Request::default() }, expires).await
    }

    /// Asks a replica once whether it has voted for no later leader than `leader`.
    pub async fn still_follows(
        &self,
        at: ReplicaId,
        group: GroupId,
        leader: Vote,
    ) -> Result<bool, ShardError> {
        let from = leader.replica;
        let body = Some(request::Body::StillFollows(leader));
        let request = Request { group: group.0, from, target: at.0, body, ..Request::default() };
        match self.send(at.node(), request, ATTEMPT).await? {
            reply::Body::StillFollows(follows) => Ok(follows),
            other => panic!("unexpected reply: {other:?}"),
        }
    }

    /// Asks a replica once for its vote in the first term. Returns whether it grants it.
    pub async fn request_vote(&self, at: ReplicaId, group: GroupId, candidate: ReplicaId) -> bool {
        let vote = Some(Vote { term: 1, replica: candidate.0, committed: false });
        let body = Some(request::Body::Vote(VoteRequest { vote, ..VoteRequest::default() }));
        let from = candidate.0;
        let request = Request { group: group.0, from, target: at.0, body, ..Request::default() };
        let reply = self.send(at.node(), request, ATTEMPT).await;
        matches!(reply, Ok(reply::Body::Vote(reply)) if reply.granted)
    }

    /// Reads the tenant's scroll at the origin, linearizably.
    pub async fn read(&self, tenant: &Tenant, limit: Duration) -> Result<String, ShardError> {
        Ok(text_of(self.call(tenant.group, read(tenant, false), limit).await?))
    }

    /// Reads with one attempt at this node.
    pub async fn read_at(
        &self,
        node: NodeId,
        tenant: &Tenant,
        stale: bool,
        limit: Duration,
    ) -> Result<String, ShardError> {
        Ok(text_of(self.ask(node, tenant.group, read(tenant, stale), limit).await?))
    }
}

fn gone() -> ShardError {
    ShardError::Unavailable { detail: "the client's node is gone".to_owned() }
}

fn request_id(id: RequestId) -> Bytes {
    id.0.to_vec().into()
}

/// The command that appends to the tenant's scroll at the origin.
pub fn append(tenant: &Tenant, id: RequestId, text: &str) -> request::Body {
    let op = Op {
        kind: op::Kind::Append.into(),
        phext: PHEXT.to_owned(),
        coordinate: Coordinate::ORIGIN.to_key().into(),
        text: text.as_bytes().to_vec().into(),
        ..Op::default()
    };
    request::Body::Command(Command {
        request_id: request_id(id),
        tenant: tenant.id.clone(),
        ops: vec![op],
        ..Command::default()
    })
}

fn read(tenant: &Tenant, stale: bool) -> request::Body {
    let coordinate = Coordinate::ORIGIN.to_key().into();
    let get = GetScroll { phext: PHEXT.to_owned(), coordinate };
    let kind = Some(read_request::Kind::Get(get));
    request::Body::Read(ReadRequest {
        tenant: tenant.id.clone(),
        stale,
        kind,
        ..ReadRequest::default()
    })
}

fn applied(answer: reply::Body) {
    let reply::Body::Command(result) = answer else { panic!("not a result: {answer:?}") };
    let statuses: Vec<i32> = result.results.iter().map(|result| result.status).collect();
    assert_eq!(statuses, [i32::from(OpStatus::OpOk)]);
}

fn text_of(answer: reply::Body) -> String {
    let reply::Body::Read(read) = answer else { panic!("not a reading: {answer:?}") };
    let Some(read_reply::Kind::Get(get)) = read.kind else { panic!("not a scroll: {read:?}") };
    let text = get.scroll.and_then(|scroll| scroll.text).unwrap_or_default();
    String::from_utf8(text.to_vec()).expect("scrolls are UTF-8")
}
