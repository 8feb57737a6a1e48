//! The state database of a node, which holds all of its groups.
//!
//! This file owns the directory (`VERSION`, `db/`, `staging/`), opens it and makes it durable. Rows
//! become durable only when the database is flushed or a snapshot is installed.

use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use ranch_disk::DamageMarker;
use ranch_disk::rocks::metrics::{self, BACKGROUND_ERRORS};
use ranch_platform::atomic_file;
use ranch_platform::boot_clock::BootClocks;
use ranch_platform::host;
use ranch_platform::tenant_cache::TenantCache;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{LogId, MetricFamily};
use rocksdb::{DB, ErrorKind, FlushOptions, ReadOptions, WriteBatch};

use crate::db::apply::applied::decode_applied;
use crate::db::apply::apply_times::ApplyTimes;
use crate::db::apply::large_command_permit::LargeCommandLimiter;
use crate::db::apply::progress::Progress;
use crate::db::caches::block_sums::{self, BlockSums, Counts, Sum};
use crate::db::caches::row_cache::Lookup;
use crate::db::caches::search_index_cache::IndexCache;
use crate::db::disk::base_level::BaseLevel;
use crate::db::disk::deleted_rows::{Backlog, RemovedRanges};
use crate::db::disk::reclaim::Collector;
use crate::db::inbox::Inboxes;
use crate::db::options::StateOptions;
use crate::db::read::row::Row;
use crate::db::read::rows_read;
use crate::db::read::view::View;
use crate::db::write::changed_keys::KeyTrackers;
use crate::db::write::writer::{DatabaseStatus, Writer};
use crate::error::StateError;
use crate::keys;

/// Format of the whole directory.
const VERSION: u32 = 1;
const VERSION_FILE: &str = "VERSION";
const VERSION_LABEL: &str = "ranch-state ";
const DATABASE_DIR: &str = "db";
const INBOXES_DIR: &str = "staging";
/// The assumed size of a removed group, in bytes. It is always worth a compaction.
const GROUP_BYTES: u64 = 64 << 20;
/// Disk space that a flush needs in addition to the size of its rows, in bytes.
const FLUSH_OVERHEAD_BYTES: u64 = 1 << 20;

/// The state database of a node, shared by the state machines and readers of its groups.
pub struct StateStore {
    db: DB,
    pub(crate) inboxes: Inboxes,
    clocks: BootClocks,
    pub(crate) writer: Writer,
    pub(super) options: StateOptions,
    /// The current size of a write buffer.
    pub(super) write_buffer_bytes: AtomicU64,
    plain: ReadOptions,
    machines: Mutex<HashMap<GroupId, Weak<Progress>>>,
    large_commands: Arc<LargeCommandLimiter>,
    pub(crate) key_trackers: KeyTrackers,
    pub(crate) apply_times: ApplyTimes,
    /// Limits the memory of apply batches, however many groups have entries to apply.
    pub(crate) large_batches: Arc<tokio::sync::Semaphore>,
    pub(crate) search_indexes: IndexCache,
    pub(crate) block_sums: TenantCache<Arc<BlockSums<Sum>>>,
    pub(crate) block_counts: TenantCache<Arc<BlockSums<Counts>>>,
    damage: OnceLock<DamageMarker>,
    pub(super) collector: Mutex<Collector>,
    /// Database snapshots below this sequence number keep a full disk from being freed.
    pub(super) awaited_sequence: AtomicU64,
    pub(crate) compacts_rarely: AtomicBool,
    /// Compactions of the usual size would not fit on the disk.
    pub(super) is_disk_tight: AtomicBool,
    pub(super) base_level: Mutex<BaseLevel>,
    pub(super) deleted: Mutex<Backlog>,
}

impl std::fmt::Debug for StateStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StateStore").field("path", &self.db.path()).finish_non_exhaustive()
    }
}

impl StateStore {
    /// Opens the state in directory `path`, or creates it. Blocks on the disk.
    ///
    /// # Errors
    /// [`StateError::InUse`], [`StateError::Corrupt`], [`StateError::UnknownVersion`], or what the
    /// system or the database reports.
    pub fn open(path: impl AsRef<Path>, options: StateOptions) -> Result<Arc<Self>, StateError> {
        Self::open_with_clocks(path, options, BootClocks::of_this_machine())
    }

    /// As [`StateStore::open`], with the given clocks instead of this machine's.
    pub fn open_with_clocks(
        path: impl AsRef<Path>,
        options: StateOptions,
        clocks: BootClocks,
    ) -> Result<Arc<Self>, StateError> {
        let root = path.as_ref();
        fs::create_dir_all(root).map_err(StateError::io("create", root))?;
        let database = root.join(DATABASE_DIR);
        check_version(root, &database)?;
        let db = open_database(&options.database(), &database).map_err(|e| classify(root, e))?;
        let store = Self::with_database(db, root, options, clocks);
        store.remove_stale_inboxes()?;
        Ok(store)
    }

    /// Opens the state of a stopped node without changing any file. Writes fail. Blocks on the
    /// disk.
    pub fn open_read_only(root: &Path) -> Result<Arc<Self>, StateError> {
        let database = root.join(DATABASE_DIR);
        // Fails if there is no database. The version check would otherwise create the version file.
        fs::metadata(&database).map_err(StateError::io("read", &database))?;
        check_version(root, &database)?;
        let options = StateOptions::default();
        let db = DB::open_for_read_only(&options.database(), &database, false);
        let db = db.map_err(|error| classify(root, error))?;
        Ok(Self::with_database(db, root, options, BootClocks::of_this_machine()))
    }

    fn with_database(db: DB, root: &Path, options: StateOptions, clocks: BootClocks) -> Arc<Self> {
        Arc::new(Self {
            db,
            clocks,
            inboxes: Inboxes::new(root.join(INBOXES_DIR)),
            writer: Writer::new(options.row_cache_bytes),
            write_buffer_bytes: AtomicU64::new(options.write_buffer_bytes as u64),
            options,
            plain: ReadOptions::default(),
            machines: Mutex::default(),
            large_commands: Arc::default(),
            key_trackers: KeyTrackers::default(),
            apply_times: ApplyTimes::default(),
            large_batches: Arc::new(tokio::sync::Semaphore::new(options.large_batches_max)),
            search_indexes: IndexCache::new(
                root.to_owned(),
                options.search_index_bytes,
                options.search_index_files_max,
            ),
            block_sums: TenantCache::new(block_sums::CACHE_BYTES),
            block_counts: TenantCache::new(block_sums::CACHE_BYTES),
            damage: OnceLock::new(),
            collector: Mutex::new(Collector::new(options)),
            awaited_sequence: AtomicU64::new(0),
            compacts_rarely: AtomicBool::new(false),
            is_disk_tight: AtomicBool::new(false),
            base_level: Mutex::default(),
            deleted: Mutex::default(),
        })
    }

    /// The clocks by which readers and leaders judge deadlines. State machines never read them.
    pub fn clocks(&self) -> &BootClocks {
        &self.clocks
    }

    /// Makes all rows durable. Blocks on the disk.
    ///
    /// # Errors
    /// When the flush fails. The rows stay in memory, but the log must not be purged further.
    pub fn flush(&self) -> Result<(), StateError> {
        crash_point("state-before-flush");
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let flushed = self.db.flush_opt(&options).map_err(StateError::engine("flush"));
        flushed.inspect_err(|error| self.record_damage(error))?;
        crash_point("state-after-flush");
        Ok(())
    }

    /// Flushes, and then publishes to all open state machines that what they had applied before is
    /// durable. Blocks on the disk.
    ///
    /// # Errors
    /// As [`StateStore::flush`]; nothing is published then.
    pub fn flush_and_publish(&self) -> Result<(), StateError> {
        // Read before the flush, which may miss what is applied while it runs.
        let captured: Vec<_> =
            self.open_machines().into_iter().map(|m| (m.applied_meta(), m)).collect();
        self.flush()?;
        for (meta, machine) in captured {
            machine.set_durable(meta);
        }
        Ok(())
    }

    /// The progress of a group's state, if its state machine is open.
    pub fn progress(&self, group: GroupId) -> Option<Arc<Progress>> {
        self.machines.lock().get(&group).and_then(Weak::upgrade)
    }

    /// Removes all rows of a group, durably. [`StateStore::reclaim`] frees their disk space.
    /// The group's state machine must not be open. Blocks on the disk.
    ///
    /// # Errors
    /// When the write fails.
    pub fn remove_group(&self, group: GroupId) -> Result<(), StateError> {
        let range = keys::shard_bounds(group);
        let mut batch = WriteBatch::default();
        batch.delete_range(&range.0, &range.1);
        self.mark_for_erasure(&range, &mut batch);
        self.inboxes.slot(group).without_inbox(self, group, || self.write(batch))?;
        self.record_removed(RemovedRanges { ranges: vec![range], bytes: GROUP_BYTES });
        self.machines.lock().remove(&group);
        self.search_indexes.remove_group(group);
        // Clear the cached sums, because the rows of the group may have been wrong.
        self.block_sums.clear();
        self.block_counts.clear();
        self.flush()
    }

    /// Memory of write buffers, cached blocks and rows, and open tables, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let properties = [
            "rocksdb.cur-size-all-mem-tables",
            "rocksdb.block-cache-usage",
            "rocksdb.estimate-table-readers-mem",
        ];
        let read = |name: &&str| self.db.property_int_value(*name).ok().flatten();
        properties.iter().filter_map(read).sum::<u64>() + self.writer.rows.bytes()
    }

    /// Sets where damage is recorded.
    pub fn set_damage_marker(&self, marker: DamageMarker) {
        // Set once, when the node starts.
        let _ = self.damage.set(marker);
    }

    /// Records damage for the next start of the node, if `error` means that data is lost.
    pub(crate) fn record_damage(&self, error: &StateError) {
        if let (Some(loss), Some(marker)) = (error.loss(), self.damage.get()) {
            tracing::error!(%error, "the state of this node is damaged");
            marker.record(loss);
        }
    }

    /// Index of the last entry that is applied to the stored rows of a group; 0 if there is none.
    ///
    /// # Errors
    /// When the row cannot be read.
    pub fn applied_index(&self, group: GroupId) -> Result<u64, StateError> {
        Ok(self.applied(group)?.map_or(0, |id| id.index))
    }

    /// The last entry that is applied to the stored rows of a group.
    ///
    /// # Errors
    /// When the row cannot be read.
    pub fn applied(&self, group: GroupId) -> Result<Option<LogId>, StateError> {
        let Some(row) = self.get(&keys::applied(group))? else { return Ok(None) };
        Ok(decode_applied(&row)?.last)
    }

    /// Errors of flushes and compactions since the database was opened.
    pub fn background_errors(&self) -> u64 {
        self.property(BACKGROUND_ERRORS)
    }

    /// Whether the database accepts writes. May wait behind other writes.
    pub fn status(&self) -> DatabaseStatus {
        self.writer.status(&self.db)
    }

    /// Bytes that the next flush writes, approximately.
    pub fn unflushed_bytes(&self) -> u64 {
        self.property("rocksdb.cur-size-all-mem-tables")
    }

    /// Whether the disk has space for a flush. Without it, a flush stops the database. Blocks on
    /// the disk.
    pub fn has_space_to_flush(&self) -> bool {
        let needed = self.unflushed_bytes() + FLUSH_OVERHEAD_BYTES;
        if let Some(simulator) = host::simulator().filter(|it| it.has_small_disk()) {
            return simulator.disk_bytes().1 >= needed;
        }
        let disk = rustix::fs::statvfs(self.db.path()).ok();
        disk.is_none_or(|disk| disk.f_bavail * disk.f_frsize >= needed)
    }

    /// Whether further small writes fit into memory, without starting a flush.
    pub fn has_room_in_memory(&self) -> bool {
        let bytes_max = self.write_buffer_bytes.load(Relaxed) / 4 * 3;
        self.property("rocksdb.cur-size-active-mem-table") < bytes_max
    }

    pub(crate) fn property(&self, name: &str) -> u64 {
        self.db.property_int_value(name).ok().flatten().unwrap_or(0)
    }

    /// Reads all rows, and records damage. Blocks on the disk, possibly for a long time.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn verify(&self) -> Result<(), StateError> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        let read = View::latest(self).rows_with(options).for_each(|_, _| Ok(true));
        read.inspect_err(|error| self.record_damage(error))
    }

    /// Metrics of the database.
    pub fn metrics(&self) -> Vec<MetricFamily> {
        let own =
            vec![self.search_indexes.metric(), self.apply_times.metric(), self.deleted_metric()];
        [metrics::families("state", &self.db), own].concat()
    }

    pub(crate) fn register(&self, progress: &Arc<Progress>) {
        self.machines.lock().insert(progress.group(), Arc::downgrade(progress));
    }

    pub(super) fn open_machines(&self) -> Vec<Arc<Progress>> {
        self.machines.lock().values().filter_map(Weak::upgrade).collect()
    }

    pub(crate) fn db(&self) -> &DB {
        &self.db
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Row<'_>>, StateError> {
        let row = match self.writer.rows.get(key) {
            Lookup::Hit(row) => row.map(Row::Cached),
            Lookup::Miss(ticket) => {
                let row = self.db.get_pinned_opt(key, &self.plain);
                let row = row.map_err(StateError::engine("read a row"))?;
                if let Some(ticket) = ticket {
                    self.writer.rows.fill(ticket, key, row.as_deref());
                }
                row.map(Row::Stored)
            }
        };
        rows_read::count(key, row.as_deref());
        Ok(row)
    }

    pub(crate) fn write(&self, batch: WriteBatch) -> Result<(), StateError> {
        self.writer.write(&self.db, batch).map_err(StateError::engine("write"))
    }

    /// Options to iterate over the keys in `bounds`.
    pub(crate) fn range((low, high): keys::Bounds) -> ReadOptions {
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(low);
        options.set_iterate_upper_bound(high);
        options
    }

    /// Calls `visit` with each row of `bounds`, in order, until it returns false.
    pub(crate) fn for_each(
        &self,
        bounds: keys::Bounds,
        visit: impl FnMut(&[u8], &[u8]) -> Result<bool, StateError>,
    ) -> Result<(), StateError> {
        View::latest(self).for_each(bounds, visit)
    }

    /// Hands out the permit for large commands.
    pub(crate) fn large_commands(&self) -> &Arc<LargeCommandLimiter> {
        &self.large_commands
    }
}

/// Aborts the process if a test has set the failpoint `name` to `return`.
pub(crate) fn crash_point(name: &'static str) {
    // The macro uses `name` only when failpoints are compiled in.
    let _ = name;
    fail::fail_point!(name, |_| std::process::abort());
}

/// Makes the creation, renaming or removal of a file in `dir` durable.
pub(crate) fn sync_dir(dir: &Path) -> Result<(), StateError> {
    atomic_file::sync_dir(dir).map_err(StateError::io("sync", dir))
}

fn check_version(root: &Path, database: &Path) -> Result<(), StateError> {
    let file = root.join(VERSION_FILE);
    match fs::read_to_string(&file) {
        Ok(text) if text.trim_end() == format!("{VERSION_LABEL}{VERSION}") => Ok(()),
        Ok(text) => {
            let path = root.to_owned();
            let found = text.trim_end().strip_prefix(VERSION_LABEL);
            let found = found.filter(|found| found.parse::<u32>().is_ok());
            Err(match found.map(str::to_owned) {
                Some(found) => StateError::UnknownVersion { path, found, known: VERSION },
                None => StateError::Corrupt {
                    path,
                    detail: format!("its {VERSION_FILE} file is malformed"),
                },
            })
        }
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
            let detail = format!("its {VERSION_FILE} file is not UTF-8");
            Err(StateError::Corrupt { path: root.to_owned(), detail })
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            if database.exists() {
                let detail = format!("it has a database but no {VERSION_FILE} file");
                return Err(StateError::Corrupt { path: root.to_owned(), detail });
            }
            let text = format!("{VERSION_LABEL}{VERSION}\n");
            atomic_file::write(&file, text.as_bytes(), atomic_file::SHARED)
                .map_err(StateError::io("write", file))
        }
        Err(error) => Err(StateError::io("read", file)(error)),
    }
}

/// Opens the database in `path` and lowers the priority of its compactions.
pub(crate) fn open_database(options: &rocksdb::Options, path: &Path) -> Result<DB, rocksdb::Error> {
    if host::simulator().is_some() {
        // A simulation turns off automatic compactions, because it could not repeat their timing.
        let mut options = options.clone();
        options.set_disable_auto_compactions(true);
        return DB::open(&options, path);
    }
    let db = DB::open(options, path)?;
    crate::background::lower_compaction_priority();
    Ok(db)
}

/// Converts an error from opening the database into the [`StateError`] that names the right remedy.
fn classify(root: &Path, error: rocksdb::Error) -> StateError {
    let path = root.to_owned();
    let detail = error.to_string();
    let contains = |text: &str| detail.contains(text);
    match error.kind() {
        ErrorKind::IOError if contains("lock hold by") || contains("While lock file") => {
            StateError::InUse { path }
        }
        ErrorKind::IOError if contains("No such file") => StateError::Corrupt { path, detail },
        ErrorKind::Corruption | ErrorKind::InvalidArgument | ErrorKind::NotFound => {
            StateError::Corrupt { path, detail }
        }
        _ => StateError::Engine { action: "open", source: error },
    }
}
