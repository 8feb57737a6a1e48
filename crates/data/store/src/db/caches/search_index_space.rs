//! The memory and files of a node's search indexes.
//!
//! The files have no names. So the system frees them when they are closed, also after a crash.
//! Together they take at most half of the disk's spare space, so that they never make it scarce.

use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use ranch_search::Storage;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Bytes of disk space for each byte of memory that indexes may use.
const DISK_PER_MEMORY: usize = 16;
/// Size from which a segment is stored in a file, in bytes.
const FILE_BYTES_MIN: usize = 256 << 10;

/// The bytes of memory and disk space that are left.
#[derive(Debug)]
pub(crate) struct IndexSpace {
    dir: PathBuf,
    memory: Arc<Semaphore>,
    disk: Arc<Semaphore>,
    disk_bytes: usize,
    /// Bytes of files for which the disk has spare space.
    fitting_bytes: AtomicUsize,
    pub(super) memory_bytes: usize,
    /// Minimum bytes that are charged for a file, which limits the number of open files.
    file_cost_min: usize,
}

/// The space of one segment, until it is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    _memory: OwnedSemaphorePermit,
    _disk: OwnedSemaphorePermit,
}

#[derive(Debug)]
struct StoredSegment {
    medium: Medium,
    _reservation: Reservation,
}

#[derive(Debug)]
enum Medium {
    Memory(Vec<u8>),
    File(File),
}

impl IndexSpace {
    pub(crate) fn new(dir: PathBuf, memory_bytes: usize, files_max: usize) -> Self {
        let limit = |bytes: usize| Arc::new(Semaphore::new(bytes.min(Semaphore::MAX_PERMITS)));
        let disk_bytes = memory_bytes.saturating_mul(DISK_PER_MEMORY);
        // A semaphore grants no more at once.
        let file_cost_min = (disk_bytes / files_max.max(1)).min(u32::MAX as usize);
        let disk = limit(disk_bytes.min(file_cost_min.saturating_mul(files_max)));
        Self {
            dir,
            memory: limit(memory_bytes),
            disk_bytes: disk.available_permits(),
            disk,
            fitting_bytes: AtomicUsize::new(usize::MAX),
            memory_bytes,
            file_cost_min,
        }
    }

    fn file_bytes(&self) -> usize {
        self.disk_bytes - self.disk.available_permits()
    }

    /// Sets the disk space that optional work may use besides the existing files.
    pub(crate) fn set_spare_bytes(&self, bytes: u64) {
        let spare = usize::try_from(bytes).unwrap_or(usize::MAX);
        self.fitting_bytes.store(spare.midpoint(self.file_bytes()), Relaxed);
    }

    /// Whether the disk has spare space for a segment that stores `stored` bytes.
    pub(crate) fn fits_disk(&self, stored: usize) -> bool {
        stored < FILE_BYTES_MIN || self.file_bytes() + stored <= self.fitting_bytes.load(Relaxed)
    }

    pub(crate) fn is_half_free(&self) -> bool {
        let free = self.memory.available_permits();
        free.min(self.disk.available_permits() / DISK_PER_MEMORY) >= self.memory_bytes / 2
    }

    /// Reserves space for a segment that stores `stored` bytes and needs `memory` bytes besides.
    pub(crate) fn reserve(&self, stored: usize, memory: usize) -> Option<Reservation> {
        if !self.fits_disk(stored) {
            return None;
        }
        let (memory, disk) = if stored < FILE_BYTES_MIN {
            (memory + stored, 0)
        } else {
            (memory, stored.max(self.file_cost_min))
        };
        let take = |left: &Arc<Semaphore>, bytes: usize| {
            Arc::clone(left).try_acquire_many_owned(bytes.try_into().ok()?).ok()
        };
        Some(Reservation { _memory: take(&self.memory, memory)?, _disk: take(&self.disk, disk)? })
    }

    pub(crate) fn store(
        &self,
        mut bytes: Vec<u8>,
        reservation: Reservation,
    ) -> io::Result<Box<dyn Storage>> {
        let medium = if bytes.len() < FILE_BYTES_MIN {
            bytes.shrink_to_fit();
            Medium::Memory(bytes)
        } else {
            let mut file = tempfile::tempfile_in(&self.dir)?;
            file.write_all(&bytes)?;
            Medium::File(file)
        };
        Ok(Box::new(StoredSegment { medium, _reservation: reservation }))
    }
}

impl Storage for StoredSegment {
    fn read(&self, range: Range<usize>) -> io::Result<Vec<u8>> {
        match &self.medium {
            Medium::Memory(bytes) => bytes.read(range),
            Medium::File(file) => {
                let mut bytes = vec![0; range.len()];
                file.read_exact_at(&mut bytes, range.start as u64)?;
                Ok(bytes)
            }
        }
    }
}
