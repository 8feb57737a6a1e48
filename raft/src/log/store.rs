//! The log store of a node, which all its groups share.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use ranch_disk::{DamageMarker, DiskSpace};
use ranch_platform::host;
use ranch_proto::GroupId;
use ranch_proto::schema::MetricFamily;
use tokio::sync::oneshot;

use super::directory::LogDirectory;
use super::error::{EngineError, LogError};
use super::group_log::GroupLog;
use super::group_state::GroupState;
use super::keys;
use super::options::LogOptions;
use super::queue::{QueueClosed, Write, WriteQueue};
use super::recovery::{Recovery, engine_error};
use super::segments::Segments;
use super::stats::{Counters, LogStats};
use super::tail::RecoveredLog;
use super::watermark::Watermark;
use super::writer::Writer;
use crate::types::LogId;

/// The Raft logs and votes of all groups of a node. Cheap to clone. Dropping the last clone closes
/// the store.
#[derive(Clone)]
pub struct LogStore {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    writer: Mutex<Option<RunningWriter>>,
}

struct RunningWriter {
    thread: host::Thread,
    finished: oneshot::Receiver<()>,
}

/// State that the handles, the readers and the log writer share.
pub(super) struct Shared {
    pub(super) path: PathBuf,
    pub(super) options: LogOptions,
    pub(super) segments: Arc<Segments>,
    /// Declared after the segments, so that the directory stays locked until they are closed.
    _directory: LogDirectory,
    pub(super) queue: WriteQueue,
    pub(super) groups: Mutex<HashMap<GroupId, Arc<GroupState>>>,
    pub(super) cache: CacheSize,
    pub(super) counters: Counters,
    /// Sequence number up to which the log is durable.
    pub(super) durable_sequence: AtomicU64,
    pub(super) damage: OnceLock<DamageMarker>,
}

/// Bytes of the cached entries of all groups.
#[derive(Debug, Default)]
pub(super) struct CacheSize(AtomicUsize);

impl CacheSize {
    pub(super) fn grow(&self, bytes: usize) {
        self.0.fetch_add(bytes, Relaxed);
    }

    pub(super) fn shrink(&self, bytes: usize) {
        self.0.fetch_sub(bytes, Relaxed);
    }

    fn get(&self) -> usize {
        self.0.load(Relaxed)
    }
}

impl Shared {
    /// Records damage for the next start if the error means that data is lost.
    pub(super) fn record_damage(&self, error: &LogError) {
        if let (Some(loss), Some(marker)) = (error.loss(), self.damage.get()) {
            tracing::error!(%error, "the log is damaged");
            marker.record(loss);
        }
    }

    /// Converts an error of the engine, and records the damage that it shows.
    fn failure(&self, action: &'static str, source: EngineError) -> LogError {
        let error = engine_error(&self.path, action, source);
        self.record_damage(&error);
        error
    }

    /// Evicts cached entries if there are more than the limit, from the largest groups first. It
    /// evicts an eighth more than necessary, so that not every batch has to evict.
    pub(super) fn evict(&self) {
        let limit = self.options.cache_bytes_max;
        if self.cache.get() <= limit {
            return;
        }
        let target = limit - limit / 8;
        let mut groups: Vec<(usize, Arc<GroupState>)> = {
            let groups = self.groups.lock();
            let sized =
                |group: &Arc<GroupState>| (group.tail.lock().cached_bytes(), Arc::clone(group));
            groups.values().map(sized).collect()
        };
        groups.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        for (_, group) in groups {
            let excess = self.cache.get().saturating_sub(target);
            if excess == 0 {
                return;
            }
            let durable = group.durable_append();
            self.cache.shrink(group.tail.lock().evict(excess, durable));
        }
    }
}

impl LogStore {
    /// Opens the log in the directory `path`, and creates it if it does not exist. A log of an
    /// earlier format is converted. Blocks on the disk.
    ///
    /// # Errors
    /// When the directory is in use, has the format of another version, has lost acknowledged
    /// entries, or cannot be read.
    pub fn open(path: &Path, options: LogOptions) -> Result<Self, LogError> {
        std::fs::create_dir_all(path).map_err(|source| LogError::Io {
            path: path.to_owned(),
            action: "creating",
            source,
        })?;
        let failed = |source| engine_error(path, "opening", source);
        let directory = LogDirectory::lock(path, &options).map_err(failed)?;
        let (segments, mut watermark) = directory.open()?;
        let recovery = Recovery { path, rows: &segments.rows };
        recovery.check_format()?;
        let groups = recovery.groups()?;
        let sequence = acknowledge_recovered(path, &segments, &mut watermark)?;
        directory.remove_database().map_err(failed)?;
        let state = |(id, log): (GroupId, RecoveredLog)| (id, Arc::new(GroupState::new(id, &log)));
        let shared = Arc::new(Shared {
            path: path.to_owned(),
            queue: WriteQueue::new(options.queue_bytes_max),
            options,
            segments,
            _directory: directory,
            groups: Mutex::new(groups.into_iter().map(state).collect()),
            cache: CacheSize::default(),
            counters: Counters::default(),
            durable_sequence: AtomicU64::new(sequence),
            damage: OnceLock::new(),
        });
        let writer = spawn_writer(Writer::new(Arc::clone(&shared), watermark), path)?;
        Ok(Self { inner: Arc::new(Inner { shared, writer: Mutex::new(Some(writer)) }) })
    }

    /// The log of a group, which is new if the store has no data of it. Only one handle at a time
    /// may write.
    ///
    /// # Errors
    /// When the store has been closed.
    pub fn group(&self, group: GroupId) -> Result<GroupLog, LogError> {
        if self.inner.writer.lock().is_none() {
            return Err(LogError::Closed { group });
        }
        let mut groups = self.shared().groups.lock();
        let new = || Arc::new(GroupState::new(group, &RecoveredLog::default()));
        let state = Arc::clone(groups.entry(group).or_insert_with(new));
        Ok(GroupLog::new(self.clone(), state))
    }

    /// The groups that have a vote or a log, in order of their ids.
    #[must_use]
    pub fn groups_with_data(&self) -> Vec<GroupId> {
        let groups = self.shared().groups.lock();
        let with_data = groups.values().filter(|group| group.tail.lock().has_data());
        let mut ids: Vec<GroupId> = with_data.map(|group| group.id).collect();
        ids.sort_unstable();
        ids
    }

    /// Deletes the log and the vote of a group, and returns when that is durable. Existing handles
    /// of the group then fail. The replica's id must never vote again.
    ///
    /// # Errors
    /// When the store has been closed.
    pub async fn remove_group(&self, group: GroupId) -> Result<(), LogError> {
        let Some(state) = self.shared().groups.lock().remove(&group) else { return Ok(()) };
        let (done, removed) = oneshot::channel();
        {
            let mut tail = state.tail.lock();
            self.shared().cache.shrink(tail.remove());
            let write = Write::Remove { group: Arc::clone(&state), done };
            let queued = self.shared().queue.push(write);
            queued.map_err(|QueueClosed| LogError::Closed { group })?;
        }
        removed.await.map_err(|_| LogError::Closed { group })
    }

    /// The current values of the store's counters.
    #[must_use]
    pub fn stats(&self) -> LogStats {
        let shared = self.shared();
        shared.counters.snapshot(shared.queue.bytes(), shared.cache.get())
    }

    /// Sequence number up to which the log is durable. It grows with every write, and never
    /// decreases while the log exists.
    #[must_use]
    pub fn durable_sequence(&self) -> u64 {
        self.shared().durable_sequence.load(Relaxed)
    }

    /// Id of the last entry of a group, even if it is purged; `None` if the log is empty.
    #[must_use]
    pub fn last_log_id(&self, group: GroupId) -> Option<LogId> {
        let state = self.shared().groups.lock().get(&group).cloned()?;
        state.tail.lock().last_log_id()
    }

    /// Index of the last purged entry of each group that has been purged.
    #[must_use]
    pub fn purged_indexes(&self) -> Vec<(GroupId, u64)> {
        let groups = self.shared().groups.lock();
        let purged = groups.values().map(|group| (group.id, group.tail.lock().last_purged()));
        purged.filter_map(|(group, purged)| Some((group, purged?.index))).collect()
    }

    /// Restarts the log of a group after `applied`, the last entry in the durable state, if the log
    /// lacks that entry. Returns whether it was lacking. Call this before [`LogStore::group`].
    ///
    /// Entries are applied as soon as they are queued here. Therefore the state can be newer than
    /// the log after a crash, and the log may even end with entries that a later leader has
    /// replaced. This is safe: this replica never acknowledged the missing entries, and applied
    /// entries are committed, so that it needs no entry before them, as after a snapshot.
    ///
    /// # Errors
    /// When the entry cannot be read, or the store has been closed.
    pub fn skip_to_applied(&self, group: GroupId, applied: LogId) -> Result<bool, LogError> {
        let shared = self.shared();
        let Some(state) = shared.groups.lock().get(&group).cloned() else { return Ok(false) };
        let mut tail = state.tail.lock();
        let is_purged = tail.last_purged().is_some_and(|purged| purged.index >= applied.index);
        let recovery = Recovery { path: &shared.path, rows: &shared.segments.rows };
        if is_purged || recovery.log_id_at(group, applied.index)? == Some(applied) {
            return Ok(false);
        }
        let (removed, _) = tail.truncate(None);
        // The cache is still empty, so there is nothing to free.
        tail.purge(applied);
        let write = Write::Purge { group: Arc::clone(&state), removed, upto: applied };
        shared.queue.push(write).map_err(|QueueClosed| LogError::Closed { group })?;
        Ok(true)
    }

    /// Index of the last entry that must be purged so that about `bytes` of a group's log remain;
    /// `None` if the log is not larger.
    #[must_use]
    pub fn purge_index_for_size(&self, group: GroupId, bytes: u64) -> Option<u64> {
        let state = self.shared().groups.lock().get(&group).cloned()?;
        state.tail.lock().purge_index_for_size(bytes)
    }

    /// Approximate size of a group's entries after `index`.
    #[must_use]
    pub fn bytes_after(&self, group: GroupId, index: u64) -> u64 {
        let state = self.shared().groups.lock().get(&group).cloned();
        state.map_or(0, |state| state.tail.lock().bytes_after(index))
    }

    /// Sets the marker that records damage found while the store is open.
    pub fn set_damage_marker(&self, marker: DamageMarker) {
        // Fails only at a second call, and a node calls this once.
        let _ = self.shared().damage.set(marker);
    }

    /// Frees the space of purged entries, depending on their amount and the free disk space. Call
    /// this every second. Blocks on the disk.
    ///
    /// # Errors
    /// When files cannot be read or changed.
    pub fn collect_garbage(&self, disk: DiskSpace) -> Result<(), LogError> {
        let collected = self.shared().segments.collect_garbage(disk);
        collected.map_err(|source| self.shared().failure("freeing space in", source))
    }

    /// Whether the files still have an entry of a group at or before `index`, because its purge is
    /// not durable yet. Blocks on the disk.
    ///
    /// # Errors
    /// When files cannot be read.
    pub fn has_entry_up_to(&self, group: GroupId, index: u64) -> Result<bool, LogError> {
        let (from, to) = keys::entry_bounds(group, 0, index + 1);
        let last = self.shared().segments.rows.last(&from, &to);
        Ok(last.map_err(|source| self.shared().failure("reading", source))?.is_some())
    }

    /// Removes the bytes of purged and truncated entries from the files, by writing all other
    /// entries again. Blocks on the disk.
    ///
    /// # Errors
    /// When files cannot be read or changed, or the disk has too little space.
    pub fn erase_deleted(&self, disk: DiskSpace) -> Result<(), LogError> {
        let erased = self.shared().segments.erase_deleted(disk);
        erased.map_err(|source| self.shared().failure("erasing entries of", source))
    }

    /// Bytes that can be written although the disk has no free space.
    #[must_use]
    pub fn allocated_bytes(&self) -> u64 {
        self.shared().segments.allocated_bytes()
    }

    /// Number of failed writes in the background since the log was opened.
    #[must_use]
    pub fn background_errors(&self) -> u64 {
        self.shared().segments.background_errors()
    }

    /// Metrics of the segments.
    #[must_use]
    pub fn metrics(&self) -> Vec<MetricFamily> {
        self.shared().segments.metrics()
    }

    /// Writes everything that is queued and the committed log ids, then stops the log writer. Later
    /// writes fail. The directory can be reopened when all handles are dropped.
    pub async fn close(&self) {
        self.shared().queue.close();
        let writer = self.inner.writer.lock().take();
        if let Some(writer) = writer {
            // Fails only if the thread panics, which aborts the process.
            let _ = writer.finished.await;
        }
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.inner.shared
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shared.queue.close();
        if let Some(writer) = self.writer.get_mut().take() {
            writer.thread.join();
        }
    }
}

/// Makes the recovered log durable and moves the watermark to its end. From now on the replica
/// acknowledges all recovered entries, including those after the old watermark.
fn acknowledge_recovered(
    path: &Path,
    segments: &Arc<Segments>,
    watermark: &mut Watermark,
) -> Result<u64, LogError> {
    let committed = segments.writer().commit();
    let sequence = committed.map_err(|source| engine_error(path, "writing", source))?;
    watermark.publish_durably(sequence).map_err(|source| LogError::Io {
        path: watermark.path().to_owned(),
        action: "writing",
        source,
    })?;
    Ok(sequence)
}

fn spawn_writer(writer: Writer, path: &Path) -> Result<RunningWriter, LogError> {
    let (done, finished) = oneshot::channel();
    let thread = host::spawn_thread("log-writer".into(), move || writer.run(done));
    let thread = thread.map_err(|source| LogError::Io {
        path: path.to_owned(),
        action: "starting the log writer of",
        source,
    })?;
    Ok(RunningWriter { thread, finished })
}
