//! What outlives a process: the clocks and the disk of its machine.

use std::fs::{self, OpenOptions};
use std::io;
use std::ops::{Range, RangeInclusive};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::cluster::Host;

/// Size of a disk that is not small, in bytes.
const DISK_BYTES: u64 = 1 << 40;
/// Bytes in which the used space is measured. The sizes of `RocksDB`'s files vary a little between
/// runs, which a node must rarely notice.
const MEASURED_BYTES: u64 = 64 << 10;
/// Bytes that a disk writes atomically.
const SECTOR_BYTES: usize = 512;
/// The files of a data directory that a process locks.
const LOCK_FILES: [&str; 2] = ["log/lock", "state/db/LOCK"];

pub(crate) struct Machine {
    host: Host,
    /// Number of processes that have used the data directory.
    starts: u32,
    pub(crate) boot_id: u64,
    pub(crate) booted_ms: u64,
    /// Error of the time of day.
    pub(crate) clock_offset_ms: i64,
    pub(crate) fsync_time: RangeInclusive<Duration>,
    /// No fsync returns before this time.
    pub(crate) stalled_until_ms: u64,
    pub(crate) apply_delay: Duration,
    /// The free space, whatever the files take. `None` if the disk is small or has ample space.
    pub(crate) free_bytes: Option<u64>,
    /// The size of a disk on which the data directory takes space.
    pub(crate) small_disk_bytes: Option<u64>,
    /// What other programs take of a small disk.
    pub(crate) foreign_bytes: u64,
    /// When the data directory was last measured, and its bytes.
    pub(crate) measured: Option<(u64, u64)>,
}

impl Machine {
    pub(super) fn new(host: Host, now_ms: u64) -> Self {
        Self {
            host,
            starts: 0,
            boot_id: fastrand::u64(1..),
            booted_ms: now_ms,
            clock_offset_ms: 0,
            fsync_time: Duration::ZERO..=Duration::from_millis(2),
            stalled_until_ms: 0,
            apply_delay: Duration::ZERO,
            free_bytes: None,
            small_disk_bytes: None,
            foreign_bytes: 0,
            measured: None,
        }
    }

    /// Size and free space of the disk.
    pub(crate) fn disk_bytes(&mut self, now_ms: u64) -> (u64, u64) {
        let Some(size) = self.small_disk_bytes else {
            return (DISK_BYTES, self.free_bytes.unwrap_or(DISK_BYTES));
        };
        let used = match self.measured {
            Some((at_ms, used)) if at_ms == now_ms => used,
            _ => allocated_bytes(&self.data_dir()).next_multiple_of(MEASURED_BYTES),
        };
        self.measured = Some((now_ms, used));
        (size, size.saturating_sub(used + self.foreign_bytes))
    }

    pub(super) fn reboot(&mut self, now_ms: u64) {
        (self.boot_id, self.booted_ms) = (fastrand::u64(1..), now_ms);
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        format!("{}-{}", self.host, self.starts).into()
    }

    /// The data directory for a new process. The previous process still has its databases open,
    /// because closing them would flush them. So the directory gets a new name and new lock files.
    pub(crate) fn next_data_dir(&mut self) -> io::Result<PathBuf> {
        let previous = self.data_dir();
        self.starts += 1;
        let dir = self.data_dir();
        ignore_missing(fs::rename(previous, &dir))?;
        for name in LOCK_FILES {
            ignore_missing(fs::remove_file(dir.join(name)))?;
        }
        Ok(dir)
    }

    /// Replaces the disk by an empty one.
    pub(crate) fn wipe(&mut self) {
        self.starts += 1;
    }
}

/// The bytes that the files below a directory occupy, as `du` counts them.
fn allocated_bytes(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => allocated_bytes(&entry.path()),
        Ok(found) => found.blocks() * 512,
        Err(_) => 0,
    });
    bytes.sum()
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Zeroes about half of the sectors in a range, as if they had not been written.
pub(super) fn tear(file: &Path, bytes: Range<u64>) -> io::Result<()> {
    // The file may have been renamed or deleted since the write.
    ignore_missing(OpenOptions::new().write(true).open(file).and_then(|file| {
        let mut lost = bytes.step_by(SECTOR_BYTES).filter(|_| fastrand::bool());
        lost.try_for_each(|offset| file.write_all_at(&[0; SECTOR_BYTES], offset))
    }))
}
