//! Opens the data of a node: its identity, its log and its state, and checks that they belong
//! together.

use std::path::Path;
use std::sync::Arc;

use ranch_disk::DamageMarker;
use ranch_net::link::Links;
use ranch_platform::host;
use ranch_proto::{GroupId, NodeId};
use ranch_raft::convert::log_id_from_wire;
use ranch_raft::log::{LogOptions, LogStore};
use ranch_store::{StateOptions, StateStore};

use crate::error::NodeError;
use crate::options::{NodeOptions, mib};
use crate::storage::disk::Disk;
use crate::storage::identity::{Identity, file_error};
use crate::storage::recovery::{DataRecovery, check_marker};
use crate::storage::replica_manifest::ReplicaManifest;

/// The open data of a node.
pub(crate) struct NodeData {
    pub(crate) identity: Identity,
    pub(crate) log: LogStore,
    pub(crate) store: Arc<StateStore>,
    pub(crate) manifest: ReplicaManifest,
    pub(crate) damage: DamageMarker,
}

/// Opens a node's data as soon as the disk has space for that. Damaged data is set aside as soon as
/// the other nodes no longer need it.
pub(crate) async fn open_data(
    options: &NodeOptions,
    links: &Arc<Links>,
    disk: Arc<Disk>,
) -> Result<NodeData, NodeError> {
    let dir = &options.node.data_dir;
    let (node, addr) = (NodeId(options.node.id), options.node.addr.as_str());
    let recovery = DataRecovery { node, addr, dir, links, disk: &disk };
    recovery.free_space().map_err(file_error("remove what was set aside in", dir))?;
    let data = loop {
        let opened = match check_marker(dir) {
            Ok(()) => open_with_space(options, &recovery).await,
            Err(damaged) => Err(damaged),
        };
        match opened {
            Ok(data) => break data,
            Err(error) => recovery.recover(error).await?,
        }
    };
    disk.set_open();
    links.options().cluster_id.write().clone_from(&data.identity.cluster_id);
    Ok(data)
}

async fn open_with_space(
    options: &NodeOptions,
    recovery: &DataRecovery<'_>,
) -> Result<NodeData, NodeError> {
    loop {
        recovery.disk.wait_to_open().await;
        let (options, marker) = (options.clone(), recovery.marker());
        let opened = host::spawn_blocking(move || open(&options, marker)).await;
        let opened = opened.map_err(|error| NodeError::ReplicaStopped {
            group: GroupId::META,
            detail: error.to_string(),
        })?;
        match opened {
            // Opening a database writes to the disk, so it can fail for lack of space.
            Err(error) if error.data_loss().is_none() && recovery.disk.is_full() => {
                tracing::error!("{error}; the disk is full, so this node tries again");
                recovery.disk.ask_for_space();
                recovery.disk.changed_or_a_second().await;
            }
            opened => return opened,
        }
    }
}

fn open(options: &NodeOptions, damage: DamageMarker) -> Result<NodeData, NodeError> {
    let (dir, storage) = (&options.node.data_dir, &options.config.storage);
    let identity = Identity::open(dir, options.node.id)?;
    let compaction_bytes_per_s = mib(storage.compaction_rate_mb_s);
    let log_options = LogOptions { compaction_bytes_per_s, ..LogOptions::default() };
    let log = LogStore::open(&dir.join("log"), log_options)?;
    let memory = options.memory();
    let state_options = StateOptions {
        block_cache_bytes: memory.block_cache_bytes as usize / 2,
        row_cache_bytes: memory.block_cache_bytes as usize / 2,
        write_buffer_bytes: memory.write_buffer_bytes as usize,
        busy_write_buffer_bytes: memory.busy_write_buffer_bytes as usize,
        large_batches_max: memory.processors as usize * 2,
        search_index_bytes: memory.search_index_bytes as usize,
        search_index_files_max: options.files().index_files as usize,
        open_files_max: i32::try_from(options.files().tables).unwrap_or(i32::MAX),
        compaction_bytes_per_s,
        ..StateOptions::default()
    };
    let store = StateStore::open(dir.join("state"), state_options)?;
    let manifest = ReplicaManifest::open(dir)?;
    check(dir, &identity, &log, &store, &manifest)?;
    log.set_damage_marker(damage.clone());
    store.set_damage_marker(damage.clone());
    Ok(NodeData { identity, log, store, manifest, damage })
}

/// Checks that identity, log and state belong to one incarnation of the node.
fn check(
    dir: &Path,
    identity: &Identity,
    log: &LogStore,
    store: &StateStore,
    manifest: &ReplicaManifest,
) -> Result<(), NodeError> {
    let dir = || dir.to_owned();
    let has_logs = !log.groups_with_data().is_empty();
    if identity.settled && !has_logs {
        return Err(NodeError::LogLost { dir: dir() });
    }
    if identity.incarnation == 0 && has_logs {
        return Err(NodeError::IdentityLost { dir: dir() });
    }
    // A replica whose deletion was interrupted may be incomplete.
    let tombstoned = manifest.tombstoned();
    let is_kept = |group: &GroupId| !tombstoned.contains(group);
    for (group, purged) in log.purged_indexes().into_iter().filter(|(group, _)| is_kept(group)) {
        // The log is purged only up to what the state has on disk, so a state that is further
        // behind has lost data.
        if store.applied_index(group)? < purged {
            return Err(NodeError::StateLost { dir: dir(), group });
        }
    }
    for group in log.groups_with_data().into_iter().filter(is_kept) {
        if let Some(applied) = store.applied(group)?.as_ref().map(log_id_from_wire)
            && log.skip_to_applied(group, applied)?
        {
            tracing::warn!(%group, %applied, "the log was behind the state and continues after it");
        }
    }
    Ok(())
}
