//! The periodic tasks of a node: it sends heartbeats, flushes the state to disk, purges the logs up
//! to the flushed state, controls garbage collection, writes call counts, and closes idle exports.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ranch_net::link::Lane;
use ranch_proto::config::StorageConfig;
use ranch_proto::host;
use ranch_proto::versions::{Feature, SLEEPING_GROUPS_SINCE};
use ranch_proto::{GroupId, NodeId, ticker};
use ranch_raft::GroupCore;
use ranch_raft::group::{HeartbeatTick, RetentionLimits};
use ranch_store::DatabaseStatus;
use tokio::time::Instant;

use crate::backup_reader;
use crate::calls::flush;
use crate::error::NodeError;
use crate::options::mib;
use crate::replicas::Replicas;
use crate::server::request_handler::RequestHandler;
use crate::storage::disk::Level;

/// Sends the heartbeats of all groups that this node leads together, so that they share messages on
/// the links.
pub(crate) async fn send_heartbeats(replicas: Arc<Replicas>, interval: Duration) {
    let links = &replicas.context.links;
    let can_sleep = |node: &NodeId| {
        let link = links.get(*node, Lane::Control).filter(|link| link.is_connected());
        link.is_some_and(|link| link.protocol() >= Some(SLEEPING_GROUPS_SINCE))
    };
    let mut ticker = ticker(interval);
    for number in 0.. {
        ticker.tick().await;
        let peers = links.peers().into_iter().map(|(node, _)| node);
        let ready: Vec<_> = peers.filter(can_sleep).chain([replicas.context.node]).collect();
        let tick = HeartbeatTick { number, interval, now: Instant::now().into_std() };
        for core in replicas.led_cores() {
            core.send_heartbeat(tick, &ready).await;
        }
    }
}

/// Ends the node when damage is recorded, since damaged data must not be served.
pub(crate) async fn watch_damage(replicas: Arc<Replicas>, dir: PathBuf) {
    const INTERVAL: Duration = Duration::from_millis(100);

    let mut ticker = ticker(INTERVAL);
    loop {
        ticker.tick().await;
        if let Some(what) = replicas.context.damage.recorded() {
            let fault = NodeError::Damaged { dir, what: what.to_owned() };
            // If the queue is full, another fault is already stopping the node.
            let _ = replicas.context.faults.try_send(fault);
            return std::future::pending().await;
        }
    }
}

/// Writes the counted calls to the logs of their shards.
pub(crate) async fn flush_calls(handler: Arc<RequestHandler>) {
    let mut ticker = ticker(flush::INTERVAL);
    loop {
        ticker.tick().await;
        flush::flush(&handler.replicas, &handler.calls).await;
    }
}

/// Closes exports that no client reads any more.
pub(crate) async fn close_idle_exports(handler: Arc<RequestHandler>) {
    let mut ticker = ticker(backup_reader::IDLE_INTERVAL);
    loop {
        ticker.tick().await;
        handler.backups.close_idle();
    }
}

/// When the state is flushed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FlushOptions {
    /// Maximum time between two flushes.
    pub(crate) interval: Duration,
    /// Number of bytes written to the log after which the state is flushed again.
    pub(crate) log_bytes: u64,
}

impl FlushOptions {
    pub(crate) fn new(storage: &StorageConfig) -> Self {
        let interval = Duration::from_millis(storage.flush_interval_ms);
        Self { interval, log_bytes: mib(storage.flush_log_mb) }
    }
}

/// Flushes the state store and then tells each group up to which index it is durable, so that its
/// log can be purged.
pub(crate) async fn flush_state(replicas: Arc<Replicas>, options: FlushOptions) {
    const INTERVAL: Duration = Duration::from_millis(500);

    let mut published: HashMap<GroupId, u64> = HashMap::new();
    let mut ticker = ticker(INTERVAL);
    let mut last_flush = Instant::now();
    let mut flushed_bytes = replicas.context.log.stats().batch_bytes_sum;
    loop {
        ticker.tick().await;
        let log_bytes = replicas.context.log.stats().batch_bytes_sum;
        // On a full disk, an early flush lets the log be purged, which frees space.
        let is_due =
            last_flush.elapsed() >= options.interval || replicas.admission.disk().is_full();
        let written = log_bytes - flushed_bytes;
        if written == 0 || !(is_due || written >= options.log_bytes) {
            continue;
        }
        let began = Instant::now();
        if flush_if_possible(&replicas).await {
            (last_flush, flushed_bytes) = (began, log_bytes);
            publish_durable(&replicas, &mut published).await;
        }
    }
}

/// Flushes the state store if the disk has space for it. Returns whether all rows are durable.
pub(crate) async fn flush_if_possible(replicas: &Replicas) -> bool {
    if replicas.admission.disk().has_stopped_database() {
        return false;
    }
    let store = Arc::clone(&replicas.context.store);
    let flush = move || store.has_space_to_flush().then(|| store.flush_and_publish());
    match host::spawn_blocking(flush).await {
        Ok(Some(Ok(()))) => return true,
        Ok(Some(Err(error))) => tracing::warn!("cannot flush the state: {error}"),
        Ok(None) => {}
        Err(error) => tracing::warn!("the flush did not finish: {error}"),
    }
    false
}

/// Watches the databases for failures. While the state database waits for disk space, writes are
/// rejected. After any other failure a database must be reopened, so the node stops once the disk
/// has free space. Damaged files are recorded.
pub(crate) async fn watch_databases(replicas: Arc<Replicas>) {
    const INTERVAL: Duration = Duration::from_millis(500);
    /// Time with free space after which a database that has not resumed counts as failed.
    const RESUME_TIMEOUT: Duration = Duration::from_secs(30);

    let (context, disk) = (&replicas.context, replicas.admission.disk());
    let mut ticker = ticker(INTERVAL);
    let mut resume_by = Instant::now() + RESUME_TIMEOUT;
    loop {
        ticker.tick().await;
        let (store, is_damaged) = (Arc::clone(&context.store), context.damage.recorded().is_some());
        let check = move || {
            let status = store.status();
            if status == DatabaseStatus::Failed && !is_damaged {
                // Records any damage that it finds.
                let _ = store.verify();
            }
            status
        };
        // Fails only if the process is ending.
        let Ok(status) = host::spawn_blocking(check).await else { continue };
        disk.set_stopped_database(status == DatabaseStatus::AwaitsSpace);
        let has_space = disk.measured_level() == Level::Free;
        if status == DatabaseStatus::Running || !has_space {
            resume_by = Instant::now() + RESUME_TIMEOUT;
        }
        let has_failed = status == DatabaseStatus::Failed || context.log.background_errors() > 0;
        if has_space && (has_failed || Instant::now() >= resume_by) {
            // If the queue is full, another fault is already stopping the node.
            let _ = context.faults.try_send(NodeError::DatabaseStopped);
        }
    }
}

/// Triggers a snapshot of each group whose durable state has advanced. A snapshot only records that
/// index.
async fn publish_durable(replicas: &Replicas, published: &mut HashMap<GroupId, u64>) {
    for core in replicas.cores() {
        let durable = replicas.durable_index(core.group());
        let known = published.entry(core.group()).or_default();
        if durable > *known && core.raft().trigger().snapshot().await.is_ok() {
            *known = durable;
        }
    }
}

/// How much of a group's log is kept after its entries are durable in the state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogKeepOptions {
    /// Entries kept for members that are disconnected.
    pub(crate) entries: u64,
    /// Bytes kept of entries that all members have.
    pub(crate) bytes: u64,
}

impl LogKeepOptions {
    pub(crate) fn new(storage: &StorageConfig) -> Self {
        Self { entries: storage.log_keep_entries, bytes: mib(storage.log_keep_mb) }
    }
}

/// Purges log entries that are no longer needed. When disk space is scarce, purges every entry that
/// all members have.
pub(crate) async fn purge_logs(replicas: Arc<Replicas>, keep: LogKeepOptions) {
    const INTERVAL: Duration = Duration::from_millis(500);
    /// Ticks between two purges of a sleeping group.
    const ASLEEP_TICKS: u32 = 4;
    /// Entries kept for members that are slightly behind, when disk space is scarce and the log has
    /// had no writes since the node started.
    const SCARCE_KEEP_ENTRIES: u64 = 64;

    let mut ticker = ticker(INTERVAL);
    for tick in (0..ASLEEP_TICKS).cycle() {
        ticker.tick().await;
        let mut cores = replicas.cores();
        if tick != 0 {
            cores.retain(|core| !core.is_asleep());
        }
        let retention = |core: &GroupCore| replicas.context.snapshots.retention(core.group());
        let holding =
            cores.iter().filter(|core| retention(core).retained_for_members() > 0).count();
        let disk = replicas.admission.disk();
        let held_max = held_bytes_max(disk.free_bytes(), disk.reserve_bytes(), holding as u64);
        let is_scarce = disk.space().scarce;
        for core in cores {
            let log = &replicas.context.log;
            let purge_index = |bytes| log.purge_index_for_size(core.group(), keep.bytes.max(bytes));
            let unneeded = if is_scarce {
                let older = || core.status().last_index.checked_sub(SCARCE_KEEP_ENTRIES);
                log.purge_index_for_size(core.group(), 0).or_else(older)
            } else {
                purge_index(0)
            };
            let limits = RetentionLimits {
                entries: keep.entries,
                purge_replicated: unneeded,
                purge_lagging: purge_index(retention(&core).lag_bytes_max()),
                purge_always: purge_index(held_max),
            };
            core.purge(&retention(&core), &limits, |node| replicas.is_connected(node)).await;
        }
    }
}

/// Maximum bytes of log that each of `groups` may keep for members that catch up. Together they use
/// a quarter of the free space above the reserve, so they never fill the disk.
fn held_bytes_max(free: u64, reserve: u64, groups: u64) -> u64 {
    free.saturating_sub(reserve) / 4 / groups.max(1)
}

/// Converts the log to segment files as soon as the cluster version and the disk allow it.
pub(crate) async fn convert_log(replicas: Arc<Replicas>) {
    let mut ticker = ticker(Duration::from_millis(100));
    let version = replicas.context.feed.version();
    while !version.allows(Feature::LogSegments) || replicas.admission.disk().space().scarce {
        ticker.tick().await;
    }
    let log = replicas.context.log.clone();
    if let Ok(Err(error)) = host::spawn_blocking(move || log.allow_segments()).await {
        tracing::warn!("{error}");
    }
    std::future::pending::<()>().await;
}

/// Runs garbage collection in the log and the state while they have enough garbage, and frees the
/// space of deleted rows when disk space is scarce. Checks often, because collecting for longer
/// than necessary rewrites live values for nothing.
pub(crate) async fn collect_garbage(replicas: Arc<Replicas>) {
    const INTERVAL: Duration = Duration::from_secs(1);

    let mut ticker = ticker(INTERVAL);
    loop {
        ticker.tick().await;
        let (store, log) = (Arc::clone(&replicas.context.store), replicas.context.log.clone());
        let disk = replicas.admission.disk().space();
        let collecting = host::spawn_blocking(move || {
            store.expire_search_indexes(disk.scarce);
            // The log comes first: its space is freed at once, and compactions of the state need
            // free space.
            if let Err(error) = log.collect_garbage(disk) {
                tracing::warn!("{error}");
            }
            let regulated = store.adjust_blob_gc(disk).and(store.adjust_compactions(disk));
            if let Err(error) = regulated.and_then(|()| store.reclaim_removed_rows(disk.scarce)) {
                tracing::warn!("{error}");
            }
        });
        // Fails only if the process is ending.
        let _ = collecting.await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_for_other_members_use_only_space_above_the_reserve() {
        assert_eq!(held_bytes_max(1_000, 200, 0), 200);
        assert_eq!(held_bytes_max(1_000, 200, 4), 50);
        assert_eq!(held_bytes_max(200, 200, 1), 0);
        assert_eq!(held_bytes_max(100, 200, 1), 0);
    }
}
