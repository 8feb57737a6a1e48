//! Writes frames to the newest segment, and begins the next one when that is full.
//!
//! An fdatasync is fastest if the write has changed nothing but existing blocks. So the files of
//! retired segments are reused, and a new file is filled with zeros ahead of its frames. Writes
//! bypass the page cache where the file system allows it, since the log is rarely read.
//!
//! The space of the newest segment and of one blank file is allocated in advance. So votes and
//! deletions can be written after another process has filled the disk. A write that finds no space
//! can be repeated, because it writes its whole frame again. A failed fsync cannot be repeated.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ranch_platform::atomic_file::sync_dir;
use ranch_platform::host;
use rustix::fs::{FallocateFlags, OFlags, fallocate, fcntl_setfl};

use super::file::{Position, SegmentId};
use super::frame::{BLOCK_BYTES, Frame};
use crate::log::crash_point::crash_point;

/// Minimum bytes by which a file grows.
const GROWTH_BYTES: usize = 256 << 10;
/// Maximum number of files that are kept for reuse.
pub(super) const SPARES_MAX: usize = 32;
/// Maximum time that a file is kept for reuse. Logs are purged more often than that.
const SPARE_AGE_MAX: Duration = Duration::from_secs(20);
/// The file that becomes the next segment if there is no retired segment.
const BLANK: &str = "blank";

/// Writes frames at the end of the log.
pub(super) struct Appender {
    dir: PathBuf,
    segment_bytes: usize,
    file: File,
    file_bytes: usize,
    /// Whether the space of the whole segment is allocated.
    is_allocated: bool,
    /// Whether the space of the blank file is allocated.
    has_blank: bool,
    end: Position,
    /// The next segment. It is chosen in advance, so that a second attempt to begin it leaves no
    /// stray file.
    next_segment: SegmentId,
    /// Retired segments, each with the time of its retirement.
    spares: VecDeque<(SegmentId, Instant)>,
    buffer: Vec<u8>,
}

impl Appender {
    pub(super) fn create(dir: &Path, segment_bytes: u64) -> io::Result<Self> {
        Self::resume(dir, segment_bytes, Position::start_of(SegmentId::new(0)))
    }

    /// Continues after the last frame of a log.
    pub(super) fn resume(dir: &Path, segment_bytes: u64, end: Position) -> io::Result<Self> {
        let segment_bytes = (segment_bytes as usize).next_multiple_of(BLOCK_BYTES);
        let (file, file_bytes) = open(dir, end.segment)?;
        Ok(Self {
            dir: dir.to_owned(),
            segment_bytes,
            is_allocated: allocate(&file, segment_bytes),
            file,
            file_bytes,
            has_blank: false,
            end,
            next_segment: SegmentId::new(end.segment.number + 1),
            spares: VecDeque::new(),
            buffer: Vec::new(),
        })
    }

    /// Bytes that can be appended without free disk space.
    pub(super) fn allocated_bytes(&self) -> u64 {
        let rest = self.segment_bytes.saturating_sub(self.end.offset);
        let rest = if self.is_allocated { rest } else { 0 };
        (rest + usize::from(self.has_blank) * self.segment_bytes) as u64
    }

    /// Tries to allocate the blank file, unless it is already allocated.
    pub(super) fn prepare_blank(&mut self) {
        if !self.has_blank {
            let file = open_file(&self.dir.join(BLANK));
            self.has_blank = file.is_ok_and(|file| allocate(&file, self.segment_bytes));
        }
    }

    /// Writes and syncs a frame, and returns its position. The error of an fsync never has the kind
    /// `StorageFull`, so that callers do not retry it.
    pub(super) fn append(&mut self, frame: &Frame<'_>) -> io::Result<Position> {
        if self.end.offset >= self.segment_bytes {
            self.begin_segment()?;
        }
        let at = self.end;
        let mut length = frame.size();
        if at.offset + length > self.file_bytes {
            length = length.max(GROWTH_BYTES.min(self.segment_bytes - at.offset));
        }
        let blocks = aligned(&mut self.buffer, length);
        let checksum = frame.encode(at.seed, blocks);
        frame.put_link(at.seed ^ at.segment.salt, blocks);
        write(&self.file, blocks, at.offset as u64)?;
        self.file_bytes = self.file_bytes.max(at.offset + length);
        fail::fail_point!("log_fsync_fails", |_| {
            Err(io::Error::other("a failure injected by a test"))
        });
        if let Some(simulator) = host::simulator() {
            let bytes = at.offset as u64..(at.offset + frame.size()) as u64;
            simulator.log_written(&at.segment.path(&self.dir), bytes);
        }
        host::sync_log(&self.file).map_err(io::Error::other)?;
        self.end = at.after(frame, checksum);
        Ok(at)
    }

    /// Makes the next frame begin a new segment. The current one must not be empty.
    pub(super) fn end_segment(&mut self) {
        self.end.offset = self.end.offset.max(self.segment_bytes);
    }

    fn begin_segment(&mut self) -> io::Result<()> {
        let segment = self.next_segment;
        if let Some((spare, _)) = self.spares.back() {
            fs::rename(spare.path(&self.dir), segment.path(&self.dir))?;
            self.spares.pop_back();
        } else if self.has_blank {
            fs::rename(self.dir.join(BLANK), segment.path(&self.dir))?;
            self.has_blank = false;
        }
        (self.file, self.file_bytes) = open(&self.dir, segment)?;
        self.is_allocated = allocate(&self.file, self.segment_bytes);
        self.end = Position::start_of(segment);
        self.next_segment = SegmentId::new(segment.number + 1);
        crash_point("log_after_new_segment");
        Ok(())
    }

    /// Offers files for reuse. No durable log may include them, and no reader may use them.
    pub(super) fn add_spares(&mut self, retired: Vec<SegmentId>) {
        self.spares.extend(retired.into_iter().map(|segment| (segment, Instant::now())));
    }

    /// Removes from the list and returns the spare files that are not worth their disk space, and
    /// all beyond `kept_max`.
    pub(super) fn take_surplus(&mut self, kept_max: usize) -> Vec<SegmentId> {
        let recent = self.spares.iter().filter(|(_, since)| since.elapsed() < SPARE_AGE_MAX);
        let surplus = self.spares.len() - recent.count().min(kept_max);
        self.spares.drain(..surplus).map(|(segment, _)| segment).collect()
    }
}

/// Opens or creates a segment, and makes its name durable. Returns the file and its length.
fn open(dir: &Path, segment: SegmentId) -> io::Result<(File, usize)> {
    let file = open_file(&segment.path(dir))?;
    // Errors are ignored: not every file system supports direct I/O, and the log works without it.
    let _ = fcntl_setfl(&file, OFlags::DIRECT);
    sync_dir(dir).map_err(io::Error::other)?;
    let length = file.metadata()?.len() as usize;
    Ok((file, length))
}

fn open_file(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(false).open(path)
}

/// Returns whether the file now occupies this space. Not every file system supports preallocation.
fn allocate(file: &File, bytes: usize) -> bool {
    fallocate(file, FallocateFlags::KEEP_SIZE, 0, bytes as u64).is_ok()
        // A full XFS refuses even space that the file already has.
        || file.metadata().is_ok_and(|found| found.blocks() * 512 >= bytes as u64)
}

fn write(file: &File, blocks: &[u8], offset: u64) -> io::Result<()> {
    match file.write_all_at(blocks, offset) {
        // This file system needs larger blocks for direct writes.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            fcntl_setfl(file, OFlags::empty())?;
            file.write_all_at(blocks, offset)
        }
        written => written,
    }
}

/// A part of the buffer whose address suits direct writes.
fn aligned(buffer: &mut Vec<u8>, length: usize) -> &mut [u8] {
    if buffer.len() < length + BLOCK_BYTES {
        buffer.resize(length + BLOCK_BYTES, 0);
    }
    let start = buffer.as_ptr().align_offset(BLOCK_BYTES);
    &mut buffer[start..start + length]
}
