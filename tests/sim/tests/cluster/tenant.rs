//! The tenants of the tests. Each has one scroll, to which the tests append.

use std::cell::Cell;

use ranch_placement::ShardRing;
use ranch_proto::schema::{
    GetScroll, Op, PutTenant, ReadRequest, Request, TenantRecord, TenantUsage, Usage,
    meta_command::Action, op, read_reply, read_request, reply, request::Body,
};
use ranch_proto::{Command, Coordinate, GroupId, NodeId, ShardError};

use crate::ranch::{BRIEFLY, NODES, Ranch, request};

const PHEXT: &str = "herd";

#[derive(Clone, Debug)]
pub struct Tenant {
    pub id: String,
    pub group: GroupId,
}

impl Tenant {
    /// A tenant whose id begins with `prefix`, and which belongs on one of the three shards.
    pub fn on(group: GroupId, prefix: &str) -> Self {
        let ring = ShardRing::new((1..=3).map(GroupId));
        let mut ids = (0..1_000).map(|number| format!("{prefix}-{number}"));
        Self { id: ids.find(|id| ring.shard_for_new_tenant(id) == group).unwrap(), group }
    }

    /// A request with a new id. A clone of it is a retry.
    pub fn append(&self, text: &str) -> Request {
        self.append_with_ttl(text, None)
    }

    pub fn append_with_ttl(&self, text: &str, ttl_ms: Option<u64>) -> Request {
        let op = Op {
            kind: op::Kind::Append.into(),
            phext: PHEXT.to_owned(),
            coordinate: Coordinate::ORIGIN.to_key().into(),
            text: text.as_bytes().to_vec().into(),
            ttl_ms,
            ..Op::default()
        };
        request(self.group, Body::Command(Command::atomic(&self.id, vec![op])))
    }

    pub fn query(&self, kind: read_request::Kind, stale: bool) -> Request {
        let (tenant, kind) = (self.id.clone(), Some(kind));
        request(self.group, Body::Read(ReadRequest { tenant, stale, kind, ..Default::default() }))
    }

    pub fn get(&self, stale: bool) -> Request {
        let (phext, coordinate) = (PHEXT.to_owned(), Coordinate::ORIGIN.to_key().into());
        self.query(read_request::Kind::Get(GetScroll { phext, coordinate }), stale)
    }

    pub fn usage(&self, stale: bool) -> Request {
        self.query(read_request::Kind::Usage(TenantUsage {}), stale)
    }
}

impl Ranch {
    pub async fn add_record(&self, id: &str, calls_per_day: Option<u64>) {
        let id = id.to_owned();
        let tenant = Some(TenantRecord { id, enabled: true, calls_per_day, ..Default::default() });
        self.propose(Action::AddTenant(PutTenant { tenant, ..PutTenant::default() })).await;
    }

    /// Adds a tenant whose id begins with `prefix` to a shard, and writes its first text.
    pub async fn add_tenant(&self, prefix: &str, group: GroupId, text: &str) -> Tenant {
        let tenant = Tenant::on(group, prefix);
        self.add_record(&tenant.id, None).await;
        self.call(tenant.append(text)).await;
        tenant
    }

    /// Adds a tenant with the text "first;". Returns it and the leader of its shard.
    pub async fn first_tenant(&self) -> (Tenant, NodeId) {
        let tenant = self.add_tenant("will", GroupId(1), "first;").await;
        self.wait_until_converged().await;
        (tenant, self.wait_for_leader(&NODES, GroupId(1)).await)
    }

    /// A linearizable read from whichever node leads.
    pub async fn read(&self, tenant: &Tenant) -> String {
        text_of(self.call(tenant.get(false)).await)
    }

    /// One attempt of a linearizable read.
    pub async fn read_at(&self, node: NodeId, tenant: &Tenant) -> Result<String, ShardError> {
        self.ask_within(node, tenant.get(false), 2 * BRIEFLY).await.map(text_of)
    }

    pub async fn stale_read(&self, node: NodeId, tenant: &Tenant) -> String {
        text_of(self.ask(node, tenant.get(true)).await.unwrap())
    }

    /// Waits until the ranch has converged, and returns the text, which all replicas must have.
    pub async fn converged_text(&self, tenant: &Tenant) -> String {
        self.wait_until_converged().await;
        let text = self.read(tenant).await;
        for node in self.running() {
            assert_eq!(self.stale_read(node, tenant).await, text, "on node {node}");
        }
        text
    }

    /// Appends numbers, one after the other, while `steps` run. Returns the appended text.
    pub async fn write_during(&self, tenant: &Tenant, steps: impl Future<Output = ()>) -> String {
        let (is_done, mut text) = (Cell::new(false), String::new());
        let write = async {
            while !is_done.get() {
                let token = format!("{};", text.len());
                self.call(tenant.append(&token)).await;
                text.push_str(&token);
            }
        };
        tokio::join!(write, async {
            steps.await;
            is_done.set(true);
        });
        text
    }
}

pub fn read_kind(reply: reply::Body) -> read_reply::Kind {
    let reply::Body::Read(read) = reply else { panic!("{reply:?}") };
    read.kind.unwrap()
}

pub fn usage_of(reply: reply::Body) -> Usage {
    let read_reply::Kind::Usage(usage) = read_kind(reply) else { panic!("not a usage") };
    usage
}

pub fn text_of(reply: reply::Body) -> String {
    let read_reply::Kind::Get(get) = read_kind(reply) else { panic!("not a scroll") };
    String::from_utf8(get.scroll.and_then(|scroll| scroll.text).unwrap_or_default().into()).unwrap()
}
