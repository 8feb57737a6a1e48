//! A replica of the meta group in a directory of its own, and short constructors for its commands.

use std::sync::Arc;

use prost::Message;
use ranch_proto::directory::{Directory, SharedDirectory};
use ranch_proto::ids::{NodeId, ReplicaId, RequestId};
use ranch_proto::schema::entry::Payload;
use ranch_proto::schema::{
    Bootstrap, ClusterRecord, JoinNode, JoinToken, KeyRecord, MetaCommand, MetaEntry, MetaResult,
    MetaStatus, NodeRecord, PutTenant, RemoveKey, Role, ShardRecord, TenantPurged, TenantRecord,
    meta_command::Action, record::Entity as Is,
};
use ranch_proto::versions::FORMATS;
use ranch_raft::Entry;
use ranch_store::{ApplyResult, MetaFeed, StateMachine, StateStore};

use crate::support::{log_id, options, real_disk};

pub struct Meta {
    // Dropped before its directory, as in `support::Replica`.
    open: Option<(Arc<StateStore>, StateMachine)>,
    dir: tempfile::TempDir,
    pub feed: Arc<MetaFeed>,
    pub next: u64,
}

impl Meta {
    pub fn new() -> Self {
        let dir = real_disk();
        let feed = MetaFeed::new(SharedDirectory::default());
        let mut meta = Self { open: None, dir, feed, next: 0 };
        meta.reopen();
        meta
    }

    pub fn bootstrapped() -> Self {
        Self::at_version(1, bootstrap())
    }

    /// A new cluster that begins at this cluster version.
    pub fn at_version(version: u32, mut bootstrap: Bootstrap) -> Self {
        bootstrap.cluster.as_mut().unwrap().version = version;
        let mut meta = Self::new();
        meta.accepted(Action::Bootstrap(bootstrap));
        meta
    }

    /// Opens the store again with an empty feed.
    pub fn reopen(&mut self) {
        self.open = None;
        self.feed = MetaFeed::new(SharedDirectory::default());
        let store = StateStore::open(self.dir.path(), options()).unwrap();
        let machine = StateMachine::meta(&store, Arc::clone(&self.feed)).unwrap();
        self.open = Some((store, machine));
    }

    pub fn store(&self) -> &Arc<StateStore> {
        &self.open.as_ref().unwrap().0
    }

    pub fn machine(&mut self) -> &mut StateMachine {
        &mut self.open.as_mut().unwrap().1
    }

    /// Applies commands in one entry.
    pub fn apply(&mut self, stamp_ms: u64, commands: Vec<MetaCommand>) -> Vec<MetaResult> {
        let entry = MetaEntry { version: FORMATS.max, stamp_ms, commands };
        let payload = Payload::Normal(entry.encode_to_vec().into());
        let entry = Entry { log_id: log_id(self.next), payload };
        self.next += 1;
        match self.machine().replay([entry]).unwrap().remove(0) {
            ApplyResult::Meta(results) => results,
            other => panic!("not answers of the meta group: {other}"),
        }
    }

    pub fn send(&mut self, command: MetaCommand) -> MetaResult {
        self.apply(1_000 + self.next, vec![command]).remove(0).explained()
    }

    /// Runs a command that must succeed.
    pub fn accepted(&mut self, action: Action) {
        let result = self.run(action);
        assert_eq!(result.status(), MetaStatus::MetaOk, "{}", result.reason);
    }

    pub fn run(&mut self, action: Action) -> MetaResult {
        self.send(command(action))
    }

    pub fn directory(&self) -> Directory {
        self.feed.directory().read().clone()
    }

    /// Purges a tenant, and reports that its rows are gone.
    pub fn purge(&mut self, id: &str) {
        let generation = self.directory().tenants[id].generation;
        self.accepted(Action::PurgeTenant(id.into()));
        self.accepted(Action::TenantPurged(TenantPurged { id: id.into(), generation }));
    }

    /// Runs a command that must be refused and change nothing.
    pub fn refused(&mut self, action: Action) -> (MetaStatus, String) {
        let epoch = self.directory().epoch;
        let result = self.run(action);
        assert_ne!(result.status(), MetaStatus::MetaOk);
        assert_eq!(result.record, None);
        assert!(!result.reason.is_empty());
        assert_eq!(self.directory().epoch, epoch);
        (result.status(), result.reason)
    }
}

pub fn command(action: Action) -> MetaCommand {
    let request_id = RequestId::random().0.to_vec().into();
    MetaCommand { request_id, action: Some(action), ..<_>::default() }
}

pub fn node(id: u32, nonce: u8) -> NodeRecord {
    NodeRecord {
        id,
        name: format!("node{id}"),
        addr: format!("127.0.0.1:{id}"),
        incarnation: 1,
        boot_nonce: if nonce == 0 { Vec::new() } else { vec![nonce; 16] }.into(),
        ..NodeRecord::default()
    }
}

pub fn replica(node: u32, incarnation: u32) -> u64 {
    ReplicaId::new(NodeId(node), incarnation).0
}

pub fn bootstrap() -> Bootstrap {
    let cluster = ClusterRecord {
        cluster_id: vec![7; 16].into(),
        name: "ranch".into(),
        key_salt: vec![8; 32].into(),
        version: 1,
        ..ClusterRecord::default()
    };
    let shard = |id| ShardRecord {
        id,
        replicas: vec![replica(1, 1), replica(2, 1), replica(3, 1)],
        initialized: false,
        ..ShardRecord::default()
    };
    Bootstrap {
        cluster: Some(cluster),
        nodes: vec![node(1, 1), node(2, 0), node(3, 3)],
        shards: (1..=4).map(shard).collect(),
        keys: vec![KeyRecord { role: Role::Admin.into(), ..key(1, "", "admin") }],
    }
}

pub fn key(hash: u8, tenant: &str, name: &str) -> KeyRecord {
    KeyRecord {
        hash: vec![hash; 32].into(),
        key_id: name.into(),
        tenant: tenant.into(),
        role: Role::ReadWrite.into(),
        ..KeyRecord::default()
    }
}

pub fn tenant(id: &str) -> TenantRecord {
    TenantRecord { id: id.into(), enabled: true, ..TenantRecord::default() }
}

pub fn add(id: &str, keys: Vec<KeyRecord>) -> Action {
    Action::AddTenant(PutTenant { tenant: Some(tenant(id)), keys, ..PutTenant::default() })
}

pub fn join(node: NodeRecord) -> Action {
    Action::Join(JoinNode { node: Some(node), ..JoinNode::default() })
}

/// A join with the token whose hash consists of this byte.
pub fn join_with(token: u8, node: NodeRecord) -> Action {
    Action::Join(JoinNode { node: Some(node), token: vec![token; 32].into(), replaces: 0 })
}

pub fn remove(tenant: &str, name: &str, forget: bool) -> Action {
    Action::RemoveKey(RemoveKey { tenant: tenant.into(), key_id: name.into(), forget })
}

pub fn node_record_of(result: &MetaResult) -> &NodeRecord {
    match result.record.as_ref().and_then(|record| record.entity.as_ref()) {
        Some(Is::Node(node)) => node,
        other => panic!("not a node: {other:?}"),
    }
}

pub fn join_token(hash: u8, expires_ms: u64) -> JoinToken {
    JoinToken { hash: vec![hash; 32].into(), expires_ms, ..JoinToken::default() }
}
