//! What only the clusters and files of earlier releases need.

pub(crate) mod old_cluster;

use std::collections::BTreeMap;
use std::path::Path;

use ranch_config::Config;
use ranch_proto::Directory;
use ranch_proto::schema::KeyRecord;

use crate::membership::joined_config::JOINED_FILE;

/// The record with which a node may add its admin key.
///
/// The operator of an old cluster may need a key to remove a lost node. But such a cluster cannot
/// revoke the key of a node that it removes, so only the leader adds its key.
pub(crate) fn admin_key(
    directory: &Directory,
    is_leader: bool,
    key: KeyRecord,
) -> Option<KeyRecord> {
    if directory.has_revocations() {
        return Some(key);
    }
    is_leader.then(|| KeyRecord { nodes: Vec::new(), ..key })
}

/// Refuses to admit a machine by token to an old cluster. Version 1 would ignore the token, and
/// admit any machine with a certificate.
pub(crate) fn check_admission(directory: &Directory) -> Result<(), String> {
    if directory.awaits_upgrade() {
        return Err("the ranch is being upgraded: `ranch status` shows what it waits for".into());
    }
    Ok(())
}

/// The settings that a node reports. Releases up to 0.5.0 wrote the number of shards into
/// `joined.toml`, where it is not the operator's choice.
pub(crate) fn reported_settings(config: &Config, data_dir: &Path) -> BTreeMap<String, String> {
    let mut config = config.clone();
    config.cluster.shards.take_if(|_| data_dir.join(JOINED_FILE).exists());
    config.node_settings()
}
