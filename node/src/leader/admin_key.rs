//! Adds the admin key of this node's configuration to the directory. So anyone who can restart a
//! node can get access again after all keys were lost.

use std::sync::Once;

use ranch_proto::api_key::Secret;
use ranch_proto::directory::Directory;
use ranch_proto::schema::{KeyRecord, Role, meta_command::Action};
use ranch_proto::{NodeId, hex};

use crate::cluster::Cluster;
use crate::compat;

/// The command that adds the key, or records that this node has it. `None` if nothing is missing.
pub(super) fn next_command(cluster: &Cluster, is_leader: bool, key: &Secret) -> Option<Action> {
    let directory = cluster.directory();
    let record = missing_record(&directory, cluster.node, key)?;
    compat::admin_key(&directory, is_leader, record).map(Action::AddKey)
}

fn missing_record(directory: &Directory, node: NodeId, key: &Secret) -> Option<KeyRecord> {
    static WARNED: Once = Once::new();

    let name = &directory.nodes.get(&node).filter(|record| !record.leaving)?.name;
    let hash = directory.hash_key(key.expose())?;
    if let Some(known) = directory.key_by_hash(&hash) {
        if known.revoked {
            let id = &known.key_id;
            WARNED.call_once(|| {
                tracing::warn!("this machine's admin key ({id}) is revoked: replace admin.key");
            });
        }
        if known.revoked || known.nodes.is_empty() || known.nodes.contains(&node.0) {
            return None;
        }
    }
    let record = admin_key_record(hash.0.to_vec().into(), hex::encode(&hash.0[..4]));
    Some(KeyRecord { label: format!("from {name}"), nodes: vec![node.0], ..record })
}

pub(crate) fn admin_key_record(hash: bytes::Bytes, key_id: String) -> KeyRecord {
    KeyRecord { hash, key_id, role: Role::Admin.into(), ..KeyRecord::default() }
}
