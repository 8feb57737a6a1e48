//! The meta group in memory, and the directory with which it starts.

use ranch_meta::apply_to_directory;
use ranch_proto::api_key::KeyHash;
use ranch_proto::schema::{
    ClusterRecord, KeyRecord, MetaCommand, MetaResult, NodeRecord, Record, Role, ShardRecord,
    TenantPurged, meta_command::Action, record::Entity,
};
use ranch_proto::versions::FORMATS;
use ranch_proto::{Directory, NodeId, ReplicaId};

use crate::applied::note_applied;

const SALT: [u8; 32] = [7; 32];

pub fn key(secret: &str, tenant: &str, role: Role) -> KeyRecord {
    let hash = KeyHash::of(&SALT, secret);
    KeyRecord {
        hash: hash.0.to_vec().into(),
        key_id: format!("k-{}", &secret[secret.len() - 2..]),
        tenant: tenant.into(),
        role: role.into(),
        ..Default::default()
    }
}

pub fn put(directory: &mut Directory, entity: Entity) {
    directory.apply(Record { entity: Some(entity), removed: false });
    directory.epoch += 1;
}

/// Three nodes and two shards.
pub fn directory() -> Directory {
    let mut directory = Directory::default();
    let mut put = |entity| put(&mut directory, entity);
    let key_salt = SALT.to_vec().into();
    put(Entity::Cluster(ClusterRecord {
        name: "test".into(),
        key_salt,
        version: FORMATS.max,
        ..Default::default()
    }));
    for id in 1..=3 {
        let (name, addr) = (format!("node{id}"), format!("127.0.0.1:{}", 7100 + id));
        put(Entity::Node(NodeRecord { id, name, addr, incarnation: 1, ..Default::default() }));
    }
    for id in 1..=2 {
        let replicas = (1..=3).map(|node| ReplicaId::new(NodeId(node), 1).0).collect();
        let initialized = true;
        put(Entity::Shard(ShardRecord { id, replicas, initialized, ..Default::default() }));
    }
    directory
}

/// Carries out a command on the directory. A purged tenant disappears at once; tests with real
/// nodes cover the deletion of its rows.
pub fn apply_command(directory: &mut Directory, command: MetaCommand) -> MetaResult {
    note_applied("meta", command.action.as_ref().unwrap());
    // Grants, child keys and backups depend on the stamp. Other records get a fixed one, so that
    // responses do not vary.
    let is_timed = matches!(
        command.action,
        Some(
            Action::AddGrant(_)
                | Action::RenewGrant(_)
                | Action::AddChildKey(_)
                | Action::BackupResult(_)
        )
    );
    let stamp_ms = if is_timed { ranch_platform::host::unix_time().as_millis() as u64 } else { 0 };
    let mut result = apply_to_directory(directory, command.action.clone(), stamp_ms);
    if let Some(Action::PurgeTenant(id)) = command.action
        && let Some(tenant) = directory.tenants.get(&id)
    {
        let purged = TenantPurged { generation: tenant.generation, id };
        result.epoch = apply_to_directory(directory, Some(Action::TenantPurged(purged)), 0).epoch;
    }
    result
}
