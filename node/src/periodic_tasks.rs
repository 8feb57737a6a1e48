//! The periodic tasks of a node: it sends heartbeats, flushes the state to disk, watches its
//! databases, and controls garbage collection.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ranch_config::StorageConfig;
use ranch_platform::host;
use ranch_proto::GroupId;
use ranch_raft::group::HeartbeatTick;
use ranch_store::DatabaseStatus;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::error::NodeError;
use crate::options::mib;
use crate::replicas::groups::Groups;
use crate::storage::Storage;
use crate::storage::disk::Level;
use crate::tasks::{Outcome, Task, TaskError};

/// Minimum bytes of log for which a nearly full disk causes an early flush.
const EARLY_FLUSH_BYTES: u64 = 4 << 20;
/// Bytes of the log's preallocated space below which it needs free space soon.
const LOG_SPACE_LOW: u64 = 3 << 20;

/// Sends the heartbeats of all groups that this node leads together, so that they share messages on
/// the links.
pub(crate) struct Heartbeats {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) interval: Duration,
    pub(crate) number: u64,
}

impl Task for Heartbeats {
    async fn run(&mut self) -> Outcome {
        let Self { cluster, groups, interval, number } = self;
        let connected = cluster.peers().into_iter().filter(|node| cluster.is_connected(*node));
        let ready: Vec<_> = connected.chain([cluster.node]).collect();
        let tick =
            HeartbeatTick { number: *number, interval: *interval, now: Instant::now().into_std() };
        *number += 1;
        for core in groups.led_cores() {
            core.send_heartbeat(tick, &ready).await;
        }
        Ok(())
    }
}

/// Ends the node when damage is recorded, since damaged data must not be served.
pub(crate) fn check_damage(storage: &Storage) -> Outcome {
    let Some(what) = storage.damage.recorded() else { return Ok(()) };
    Err(TaskError::Fatal(NodeError::Damaged { dir: storage.dir.clone(), what: what.to_owned() }))
}

/// Flushes the state store and then tells each group up to which index it is durable, so that its
/// log can be purged.
pub(crate) struct FlushState {
    groups: Arc<Groups>,
    storage: Arc<Storage>,
    /// Maximum time between two flushes.
    interval: Duration,
    /// Number of bytes written to the log after which the state is flushed again.
    log_bytes_max: u64,
    /// When the last flush began, and the bytes written to the log until then.
    last: (Instant, u64),
    published: HashMap<GroupId, u64>,
}

impl FlushState {
    pub(crate) fn new(groups: Arc<Groups>, storage: Arc<Storage>, config: &StorageConfig) -> Self {
        Self {
            interval: Duration::from_millis(config.flush_interval_ms),
            log_bytes_max: mib(config.flush_log_mb),
            last: (Instant::now(), storage.log.stats().batch_bytes_sum),
            published: HashMap::new(),
            groups,
            storage,
        }
    }
}

impl Task for FlushState {
    async fn run(&mut self) -> Outcome {
        let (storage, (last_flush, flushed_bytes)) = (&self.storage, self.last);
        let (began, log_bytes) = (Instant::now(), storage.log.stats().batch_bytes_sum);
        let disk = &storage.disk;
        // On a full disk, an early flush lets the log be purged, which frees space.
        let is_due = last_flush.elapsed() >= self.interval || disk.is_full();
        let written = log_bytes - flushed_bytes;
        // Until a flush, the log holds a second copy, which must not take the tenants' room.
        let written_max = self.log_bytes_max.min((disk.room_bytes() / 4).max(EARLY_FLUSH_BYTES));
        if written == 0 || disk.is_filling() || !(is_due || written >= written_max) {
            return Ok(());
        }
        if !flush_if_possible(storage).await {
            return Err(TaskError::Deferred("cannot flush the state; check the disk".to_owned()));
        }
        self.last = (began, log_bytes);
        publish_durable(&self.groups, storage, &mut self.published).await;
        Ok(())
    }
}

/// Flushes the state store if the disk has space for it. Returns whether all rows are durable.
pub(crate) async fn flush_if_possible(storage: &Storage) -> bool {
    let disk = &storage.disk;
    if disk.has_stopped_database() || disk.is_filling() {
        return false;
    }
    let store = Arc::clone(&storage.store);
    let flush = move || {
        let flush = || store.flush_and_publish().map_err(|error| (error, store.status()));
        store.has_space_to_flush().then(flush)
    };
    match host::spawn_blocking(flush).await {
        Ok(Some(Ok(()))) => return true,
        Ok(Some(Err((error, status)))) => {
            tracing::warn!("cannot flush the state: {error}");
            // At once, so that this node accepts no entries and leaderships that it cannot apply.
            disk.set_stopped_database(status == DatabaseStatus::AwaitsSpace);
        }
        Ok(None) => {}
        Err(error) => tracing::warn!("the flush did not finish: {error}"),
    }
    false
}

/// Watches the databases for failures. While the state database waits for disk space, writes are
/// rejected. After any other failure a database must be reopened, so the node stops once the disk
/// has free space. Damaged files are recorded.
pub(crate) struct WatchDatabases {
    pub(crate) storage: Arc<Storage>,
    /// When the state database was last running, or had no space to run.
    pub(crate) running_at: Instant,
}

impl Task for WatchDatabases {
    async fn run(&mut self) -> Outcome {
        /// Time with free space after which a database that has not resumed counts as failed.
        const RESUME_TIMEOUT: Duration = Duration::from_secs(30);

        let (storage, disk) = (&self.storage, &self.storage.disk);
        let (store, is_damaged) = (Arc::clone(&storage.store), storage.damage.recorded().is_some());
        let check = move || {
            let status = store.status();
            if status == DatabaseStatus::Failed && !is_damaged {
                // Records any damage that it finds.
                let _ = store.verify();
            }
            status
        };
        // Fails only if the process is ending.
        let Ok(status) = host::spawn_blocking(check).await else { return Ok(()) };
        disk.set_stopped_database(status == DatabaseStatus::AwaitsSpace);
        let has_space = disk.measured_level() == Level::Free;
        if status == DatabaseStatus::Running || !has_space {
            self.running_at = Instant::now();
        }
        let has_failed = status == DatabaseStatus::Failed || storage.log.background_errors() > 0;
        if has_space && (has_failed || self.running_at.elapsed() >= RESUME_TIMEOUT) {
            return Err(TaskError::Fatal(NodeError::DatabaseStopped));
        }
        Ok(())
    }
}

/// Triggers a snapshot of each group whose durable state has advanced. A snapshot only records that
/// index.
async fn publish_durable(
    groups: &Groups,
    storage: &Storage,
    published: &mut HashMap<GroupId, u64>,
) {
    for core in groups.cores() {
        let durable = storage.durable_index(core.group());
        let known = published.entry(core.group()).or_default();
        if durable > *known && core.raft().trigger().snapshot().await.is_ok() {
            *known = durable;
        }
    }
}

/// Frees the space of the state's deleted rows. It can take long, so it has its own task.
pub(crate) async fn reclaim_space(storage: Arc<Storage>) -> Outcome {
    // Compactions begin with a flush.
    while !storage.disk.is_filling() {
        let (store, disk) = (Arc::clone(&storage.store), &storage.disk);
        let (space, is_full) = (disk.space(), disk.is_full());
        match host::spawn_blocking(move || store.reclaim(space, is_full)).await {
            Ok(Ok(true)) => {}
            Ok(Err(error)) => return Err(TaskError::Failed(error.to_string())),
            // Joining fails only if the process is ending.
            Ok(Ok(false)) | Err(_) => break,
        }
    }
    Ok(())
}

/// Frees log segments and unused search indexes, and adapts compactions to the free space.
pub(crate) async fn collect_garbage(storage: Arc<Storage>) -> Outcome {
    let collecting = host::spawn_blocking(move || {
        let Storage { store, log, disk, .. } = &*storage;
        store.expire_search_indexes(disk.spare_bytes());
        if disk.is_filling() {
            // The rest writes to the disk.
            return Ok(());
        }
        let of_log = log.collect_garbage(disk.space()).map_err(|error| error.to_string());
        if disk.is_full() && needs_space(&storage) {
            disk.ask_for_space();
        }
        of_log.and(store.adjust_compactions(disk.space()).map_err(|error| error.to_string()))
    });
    // Joining fails only if the process is ending.
    collecting.await.unwrap_or(Ok(())).map_err(TaskError::Failed)
}

/// Gives the ballast to a state database that runs out of space while a start applies the log
/// again. The periodic tasks begin only afterwards.
pub(crate) async fn supply_start(storage: Arc<Storage>) {
    while storage.disk.is_full() {
        if storage.store.background_errors() > 0 {
            storage.disk.ask_for_space();
        }
        storage.disk.changed_or_a_second().await;
    }
}

/// Whether there is space to free, or deletions cannot continue without free space.
fn needs_space(Storage { store, log, disk, .. }: &Storage) -> bool {
    store.has_space_to_reclaim()
        || disk.has_stopped_database()
        || !store.has_room_in_memory()
        || log.allocated_bytes() < LOG_SPACE_LOW
}
