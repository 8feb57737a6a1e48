//! Watches the free space on a node's disk, and keeps a reserve.
//!
//! When the disk is full, the log and the database wait for space, and their groups stall. So a
//! node rejects writes early, and keeps the reserve for work that must continue: votes, flushes,
//! and anything that frees space. A file occupies part of the reserve, to protect it from other
//! processes that write to the disk. The file is removed when the disk fills up anyway.
//!
//! The file grows with the databases, because flushes and compactions need at most as much space as
//! the databases occupy.
//!
//! If that space is lost too, the [ballast](super::ballast) lets the node start and free space.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use ranch_disk::DiskSpace;
use ranch_platform::host;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;
use tokio::sync::Notify;

use crate::error::NodeError;
use crate::storage::ballast::{Ballast, Need, OPEN_BYTES, hinders_start};
use crate::storage::identity::file_error;

/// Time between two measurements.
const INTERVAL: Duration = Duration::from_millis(50);
/// Time between two measurements while more than [`AMPLE_BYTES`] are free above the reserve.
const AMPLE_INTERVAL: Duration = Duration::from_millis(250);
const AMPLE_BYTES: u64 = 32 << 30;
/// When the free space is below this multiple of the reserve, the databases release unused space
/// without waiting for further writes.
const SCARCE: u64 = 3;
/// The file that occupies part of the reserve.
const FILE: &str = "reserve";
/// Minimum size of the file. Even a small database needs this on a full disk: the log keeps
/// files for reuse, and allocates 4 MiB for each.
const FILE_MIN: u64 = 24 << 20;
/// Minimum bytes of the ballast for work, unless the reserve is smaller. A stopped state database
/// resumes only when a whole write buffer fits.
const WORK_MIN: u64 = 24 << 20;
/// The file occupies at most `reserve / FILE_PART` bytes.
const FILE_PART: u64 = 2;
/// The file is removed when less than `reserve / REMOVE_PART` bytes are free.
const REMOVE_PART: u64 = 4;
/// Bytes that the databases may write between two measurements: some of their write buffers. The
/// file is removed while these still fit on the disk.
const BURST: u64 = 64 << 20;
/// Entries are rejected when the free space is less than the file's size divided by this number.
const EXHAUSTED_PART: u64 = 4;
/// Number of free-space measurements between two measurements of the databases' size.
const DATA_INTERVAL: u32 = 20;
/// Consecutive measurements above the reserve after which a disk is no longer full, even if the
/// free space is only slightly above the reserve.
const RECOVERED_AFTER: u32 = 100;
/// Number of measurements for which a disk that has become full counts as still filling.
const FILLING_FOR: u32 = 30;

/// The kinds of writes that the free space allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// Everything.
    Free,
    /// Only writes that free space, and the writes that these depend on. They use the reserve.
    Full,
    /// Only votes and flushes, and deletions that fit into the log's preallocated space.
    Exhausted,
}

/// The free space on a node's disk. A thread measures it and ends with the last handle.
#[derive(Default)]
pub(crate) struct Disk {
    level: AtomicU8,
    /// The state database has stopped for lack of space, and has not resumed yet.
    has_stopped_database: AtomicBool,
    is_filling: AtomicBool,
    is_open: AtomicBool,
    needs_space: AtomicBool,
    free: AtomicU64,
    used: AtomicU64,
    reserve: AtomicU64,
    changed: Notify,
}

impl Disk {
    /// Starts to watch the disk of `dir`, with a reserve of up to `reserve_max` bytes.
    pub(crate) fn watch(dir: &Path, reserve_max: u64) -> Result<Arc<Self>, NodeError> {
        let disk = Arc::new(Self { level: AtomicU8::new(Level::Free as u8), ..Self::default() });
        let failed = |action| file_error(action, dir);
        fs::create_dir_all(dir).map_err(failed("create"))?;
        let (dir_owned, file) = (dir.to_owned(), dir.join(FILE));
        let mut watcher = Watcher {
            dir: dir_owned,
            file,
            ballast: host::files_take_space().then(|| Ballast::in_dir(dir)),
            reserve_max,
            data: 0,
            measurements: 0,
            above_reserve: 0,
            while_full: 0,
            can_allocate: true,
        };
        watcher.update(&disk).map_err(failed("measure the disk of"))?;
        let weak = Arc::downgrade(&disk);
        let started = host::spawn_thread("disk".into(), move || watcher.run(&weak));
        started.map_err(failed("start to watch the disk of"))?;
        Ok(disk)
    }

    /// The kinds of writes that the free space allows.
    pub(crate) fn level(&self) -> Level {
        if self.has_stopped_database() { Level::Exhausted } else { self.measured_level() }
    }

    pub(crate) fn has_stopped_database(&self) -> bool {
        self.has_stopped_database.load(Relaxed)
    }

    pub(crate) fn set_stopped_database(&self, is_stopped: bool) {
        if self.has_stopped_database.swap(is_stopped, Relaxed) != is_stopped {
            if is_stopped {
                tracing::error!("the state database waits for free disk space: rejecting writes");
            } else {
                tracing::info!("the state database no longer waits for disk space");
            }
            self.changed.notify_waiters();
        }
    }

    /// The level according to the free space alone.
    pub(crate) fn measured_level(&self) -> Level {
        match self.level.load(Relaxed) {
            0 => Level::Free,
            1 => Level::Full,
            _ => Level::Exhausted,
        }
    }

    /// Whether only the reserve is left, or less.
    pub(crate) fn is_full(&self) -> bool {
        self.level() != Level::Free
    }

    /// Whether the disk has only just become full. Whatever has filled it may also take the space
    /// of the reserve file. A flush that loses this race stops the state database.
    pub(crate) fn is_filling(&self) -> bool {
        self.is_filling.load(Relaxed)
    }

    /// The free space, for databases that decide when to release unused space.
    pub(crate) fn space(&self) -> DiskSpace {
        let free_bytes = self.free_bytes();
        DiskSpace { free_bytes, scarce: free_bytes < self.reserve_bytes() * SCARCE }
    }

    /// Free bytes that optional work may use: those that leave the disk's space not scarce.
    pub(crate) fn spare_bytes(&self) -> u64 {
        self.free_bytes().saturating_sub(self.reserve_bytes() * SCARCE)
    }

    /// Says that work which frees space is waiting. It gets the ballast if most of the reserve is
    /// gone. The caller repeats this while the work waits.
    pub(crate) fn ask_for_space(&self) {
        self.needs_space.store(true, Relaxed);
    }

    /// Says that the databases are open, so that the ballast keeps space for the next start.
    pub(crate) fn set_open(&self) {
        self.is_open.store(true, Relaxed);
    }

    /// Free bytes, including those that the reserve file occupies.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.free.load(Relaxed)
    }

    /// Bytes that all programs together use.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.used.load(Relaxed)
    }

    /// Free bytes above the reserve.
    pub(crate) fn room_bytes(&self) -> u64 {
        self.free_bytes().saturating_sub(self.reserve_bytes())
    }

    /// Free bytes below which the disk counts as full.
    pub(crate) fn reserve_bytes(&self) -> u64 {
        self.reserve.load(Relaxed)
    }

    /// Waits until the level changes. May return early.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Waits as [`Self::changed`] does, but for a second at most.
    pub(crate) async fn changed_or_a_second(&self) {
        // The caller checks the disk in either case.
        let _ = tokio::time::timeout(Duration::from_secs(1), self.changed()).await;
    }

    /// Waits until databases can be opened, which writes to the disk.
    pub(crate) async fn wait_to_open(&self) {
        let mut logged = false;
        while self.free_bytes() < OPEN_BYTES {
            if !logged {
                tracing::error!(
                    free_mb = self.free_bytes() >> 20,
                    "the disk is full: this node opens its data when there is free space"
                );
                logged = true;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

/// The measuring thread.
struct Watcher {
    dir: PathBuf,
    file: PathBuf,
    ballast: Option<Ballast>,
    reserve_max: u64,
    /// Size of the databases, in bytes; not more than the reserve.
    data: u64,
    measurements: u32,
    /// Consecutive measurements at which the reserve was free.
    above_reserve: u32,
    /// Consecutive measurements at which the disk was full.
    while_full: u32,
    /// Whether the file system can allocate space for a file before it is written.
    can_allocate: bool,
}

impl Watcher {
    fn run(mut self, disk: &Weak<Disk>) {
        let mut failing = false;
        while let Some(disk) = disk.upgrade() {
            let updated = self.update(&disk);
            if let (Err(error), false) = (&updated, failing) {
                tracing::warn!(%error, "cannot measure the free disk space");
            }
            failing = updated.is_err();
            let is_ample = disk.free_bytes() > disk.reserve_bytes() + AMPLE_BYTES;
            drop(disk);
            host::sleep(if is_ample { AMPLE_INTERVAL } else { INTERVAL });
        }
    }

    fn update(&mut self, disk: &Disk) -> io::Result<()> {
        let before = disk.measured_level();
        let allocated = fs::metadata(&self.file).map_or(0, |file| file.blocks() * 512);
        let is_data_due = self.measurements.is_multiple_of(DATA_INTERVAL);
        self.measurements = self.measurements.wrapping_add(1);
        if is_data_due {
            let databases = [self.dir.join("log"), self.dir.join("state")];
            self.data =
                databases.iter().fold(0, |bytes, dir| add_size(dir, bytes, self.reserve_max));
        }
        let mut usage = self.measure(allocated)?;
        if is_data_due {
            self.adjust_ballast(disk, &usage);
            usage = self.measure(allocated)?;
        }
        let is_above = usage.free + usage.allocated >= usage.reserve;
        self.above_reserve = if is_above { self.above_reserve.saturating_add(1) } else { 0 };
        let (level, action) = usage.assess(before);
        self.while_full = if level == Level::Free { 0 } else { self.while_full.saturating_add(1) };
        disk.is_filling.store((1..=FILLING_FOR).contains(&self.while_full), Relaxed);
        disk.free.store(usage.free + usage.allocated, Relaxed);
        disk.used.store(usage.used, Relaxed);
        disk.reserve.store(usage.reserve, Relaxed);
        match action {
            FileAction::Remove => fs::remove_file(&self.file)?,
            // Allocate the file again before writes resume, because the disk may fill up again at
            // once.
            FileAction::Allocate if (is_data_due || level != before) && self.can_allocate => {
                match allocate(&self.file, usage.file_bytes) {
                    // Another process has taken the space first. A later measurement decides again.
                    Ok(()) | Err(Errno::NOSPC) => {}
                    Err(_) => {
                        tracing::info!("this file system cannot reserve disk space with a file");
                        self.can_allocate = false;
                    }
                }
            }
            FileAction::None | FileAction::Allocate => {}
        }
        if level != before {
            disk.level.store(level as u8, Relaxed);
            log_level(level, &usage);
            disk.changed.notify_waiters();
        }
        Ok(())
    }

    fn adjust_ballast(&mut self, disk: &Disk, usage: &DiskUsage) {
        let Some(ballast) = &self.ballast else { return };
        let total = usage.free + usage.allocated;
        let is_asked = disk.needs_space.swap(false, Relaxed);
        let is_short = is_asked && total < usage.reserve / 2 && !disk.is_filling();
        let need = match disk.is_open.load(Relaxed) {
            false if is_short || hinders_start(total) => Need::Start,
            true if is_short => Need::Work,
            _ => Need::Nothing,
        };
        // The ballast must not be what makes the disk refuse writes.
        let spare = total.saturating_sub(usage.reserve * 2).min(usage.free / 2);
        let work_bytes = (usage.file_bytes / 2).max(WORK_MIN.min(usage.reserve));
        let adjusted = ballast.adjust(need, work_bytes, usage.free, spare);
        // After other errors, a later measurement decides again.
        if adjusted.is_err_and(|error| error.kind() == io::ErrorKind::Unsupported) {
            self.ballast = None;
        }
    }

    /// Measures the fullest of the disks that hold the data directory, the log and the state.
    fn measure(&self, allocated: u64) -> io::Result<DiskUsage> {
        let mut fullest: Option<DiskUsage> = None;
        for dir in [self.dir.clone(), self.dir.join("log"), self.dir.join("state")] {
            let Some((size, free)) = disk_bytes(&dir) else { continue };
            let reserve = self.reserve_max.min(size / 10);
            let file_bytes = file_bytes(self.data, reserve);
            let has_recovered = self.above_reserve >= RECOVERED_AFTER;
            let used = size.saturating_sub(free);
            let usage = DiskUsage { free, used, allocated, reserve, file_bytes, has_recovered };
            if fullest.as_ref().is_none_or(|fullest| usage.free < fullest.free) {
                fullest = Some(usage);
            }
        }
        fullest.ok_or_else(|| io::Error::other("the file system reports no free space"))
    }
}

/// Size and free space of the disk that holds a directory, in bytes.
pub(crate) fn disk_bytes(dir: &Path) -> Option<(u64, u64)> {
    if let Some(simulator) = host::simulator() {
        return Some(simulator.disk_bytes());
    }
    let disk = statvfs(dir).ok()?;
    Some((disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize))
}

fn log_level(level: Level, usage: &DiskUsage) {
    let (free_mb, reserve_mb) = ((usage.free + usage.allocated) >> 20, usage.reserve >> 20);
    match level {
        Level::Free => tracing::info!(free_mb, "the disk has free space again: accepting writes"),
        Level::Full => tracing::warn!(
            free_mb,
            reserve_mb,
            "free disk space is below the reserve: rejecting writes, still serving reads"
        ),
        Level::Exhausted => tracing::error!(
            free_mb,
            "the disk is full and its reserve is used up: rejecting all but a few deletions"
        ),
    }
}

/// Adds the sizes of the files in a directory to `bytes`. Stops above `bytes_max`, so that a large
/// database costs no more than a small one.
fn add_size(dir: &Path, bytes: u64, bytes_max: u64) -> u64 {
    // Errors are ignored: databases remove files meanwhile, and do not exist before the first
    // start.
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let sum = entries.try_fold(bytes, |bytes, entry| {
        let sum = match entry.metadata() {
            Ok(found) if found.is_dir() => add_size(&entry.path(), bytes, bytes_max),
            Ok(found) => bytes + found.len(),
            Err(_) => bytes,
        };
        if sum < bytes_max { Ok(sum) } else { Err(sum) }
    });
    sum.unwrap_or_else(|above| above)
}

/// Size of the reserve file for databases of `data` bytes.
fn file_bytes(data: u64, reserve: u64) -> u64 {
    (FILE_MIN + data * 2).min(reserve / FILE_PART)
}

/// Creates or extends the reserve file, with all its space or not at all.
fn allocate(path: &Path, bytes: u64) -> Result<(), Errno> {
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(path);
    let file = file.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
    fallocate(&file, FallocateFlags::empty(), 0, bytes).inspect_err(|_| {
        // If this fails, a later measurement removes the file.
        let _ = fs::remove_file(path);
    })
}

/// One measurement, in bytes.
struct DiskUsage {
    free: u64,
    used: u64,
    /// Occupied by the reserve file, in addition to `free`.
    allocated: u64,
    reserve: u64,
    /// Target size of the reserve file.
    file_bytes: u64,
    /// The reserve has been free for some seconds.
    has_recovered: bool,
}

/// What to do with the reserve file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileAction {
    None,
    Allocate,
    Remove,
}

impl DiskUsage {
    /// Determines the level and what to do with the reserve file. A full disk returns to normal at
    /// once only when its free space exceeds the reserve by a quarter, so that the level does not
    /// flap with every write.
    fn assess(&self, before: Level) -> (Level, FileAction) {
        let Self { free, allocated, reserve, file_bytes, has_recovered, .. } = *self;
        let total = free + allocated;
        let is_plenty = total >= reserve + reserve / 4;
        let remove_below = (reserve / REMOVE_PART).max(BURST).min(file_bytes);
        let action = if allocated > 0 && free < remove_below {
            FileAction::Remove
        } else if is_plenty && allocated + allocated / 4 < file_bytes {
            FileAction::Allocate
        } else {
            FileAction::None
        };
        let level = if total < file_bytes / EXHAUSTED_PART {
            Level::Exhausted
        } else if total < reserve || (before != Level::Free && !is_plenty && !has_recovered) {
            Level::Full
        } else {
            Level::Free
        };
        (level, action)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(free_mb: u64, allocated_mb: u64, reserve_mb: u64, data_mb: u64) -> DiskUsage {
        let (free, allocated, reserve) = (free_mb << 20, allocated_mb << 20, reserve_mb << 20);
        let file_bytes = file_bytes(data_mb << 20, reserve);
        DiskUsage { free, used: 0, allocated, reserve, file_bytes, has_recovered: false }
    }

    /// With a reserve of 800 MiB and much data.
    fn assess(free_mb: u64, allocated_mb: u64, before: Level) -> (Level, FileAction) {
        usage(free_mb, allocated_mb, 800, 5_000).assess(before)
    }

    #[test]
    fn removes_the_file_of_a_small_disk_when_it_is_full() {
        let assess = |free_mb| usage(free_mb, 18, 36, 5_000).assess(Level::Free);
        assert_eq!(assess(19), (Level::Free, FileAction::None));
        assert_eq!(assess(17), (Level::Full, FileAction::Remove));
    }

    #[test]
    fn the_file_grows_with_the_data() {
        let megabytes = |data_mb: u64| file_bytes(data_mb << 20, 512 << 20) >> 20;
        assert_eq!([0, 9, 30, 100, 9_000].map(megabytes), [24, 42, 84, 224, 256]);
        let assess =
            |allocated_mb, data_mb| usage(9_000, allocated_mb, 512, data_mb).assess(Level::Free);
        assert_eq!(assess(48, 9), (Level::Free, FileAction::None));
        assert_eq!(assess(48, 30), (Level::Free, FileAction::Allocate));
        assert_eq!(assess(256, 9_000), (Level::Free, FileAction::None));
        assert_eq!(assess(256, 0), (Level::Free, FileAction::None), "a larger file stays");
    }

    #[test]
    fn a_small_file_is_enough_for_little_data() {
        let assess =
            |free_mb, allocated_mb| usage(free_mb, allocated_mb, 512, 1).assess(Level::Full);
        assert_eq!(assess(0, 48), (Level::Full, FileAction::Remove));
        assert_eq!(assess(48, 0), (Level::Full, FileAction::None), "scrolls can still be deleted");
        assert_eq!(assess(6, 0), (Level::Exhausted, FileAction::None));
    }

    #[test]
    fn the_level_follows_the_free_space() {
        use FileAction::{Allocate, None, Remove};
        use Level::{Exhausted, Free, Full};
        assert_eq!(assess(2_000, 0, Free), (Free, Allocate));
        assert_eq!(assess(1_600, 400, Free), (Free, None));
        assert_eq!(assess(399, 400, Free), (Full, None));
        assert_eq!(assess(199, 400, Full), (Full, Remove));
        assert_eq!(assess(599, 0, Full), (Full, None));
        assert_eq!(assess(99, 0, Full), (Exhausted, None));
        assert_eq!(assess(100, 0, Exhausted), (Full, None));
        assert_eq!(assess(999, 0, Full), (Full, None), "not enough to change back");
        assert_eq!(assess(1_000, 0, Full), (Free, Allocate));
    }

    #[test]
    fn a_disk_does_not_stay_full_just_above_the_reserve() {
        let later = |free_mb| DiskUsage { has_recovered: true, ..usage(free_mb, 0, 800, 5_000) };
        assert_eq!(later(801).assess(Level::Full).0, Level::Free);
        assert_eq!(later(799).assess(Level::Full).0, Level::Full);
    }

    #[test]
    fn the_file_protects_the_reserve_from_other_processes() {
        assert_eq!(assess(0, 400, Level::Free), (Level::Full, FileAction::Remove));
        assert_eq!(assess(400, 0, Level::Full), (Level::Full, FileAction::None));
    }

    #[test]
    fn the_file_occupies_its_space() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(FILE);
        let size = || {
            let disk = Disk::watch(dir.path(), 256 << 20).unwrap();
            assert_eq!(disk.level(), Level::Free);
            assert!(disk.free_bytes() > disk.reserve_bytes());
            let found = fs::metadata(&file).unwrap();
            assert!(found.blocks() * 512 >= found.len());
            found.len() >> 20
        };
        assert_eq!(size(), 24);
        fs::create_dir_all(dir.path().join("state/db")).unwrap();
        let table = fs::File::create(dir.path().join("state/db/1.sst")).unwrap();
        table.set_len(30 << 20).unwrap();
        assert_eq!(size(), 84);
    }
}
