//! Writes frames to the newest segment, and begins the next one when that is full.
//!
//! An fdatasync is fastest if the write has changed nothing but existing blocks. So the files of
//! retired segments are reused, and a new file is filled with zeros ahead of its frames. Writes
//! bypass the page cache where the file system allows it, since the log is rarely read.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{FallocateFlags, OFlags, fallocate, fcntl_setfl};

use super::file::{Position, SegmentId};
use super::frame::{BLOCK_BYTES, Frame};
use crate::log::crash_point::crash_point;
use crate::log::engine::sync_dir;

/// Minimum bytes by which a file grows.
const GROWTH_BYTES: usize = 256 << 10;
/// Maximum number of files that are kept for reuse.
const SPARES_MAX: usize = 32;
/// Maximum time that a file is kept for reuse. Logs are purged more often than that.
const SPARE_AGE_MAX: Duration = Duration::from_secs(20);

/// The end of the log.
pub(super) struct Appender {
    dir: PathBuf,
    segment_bytes: usize,
    file: File,
    file_bytes: usize,
    end: Position,
    /// Retired segments, and since when.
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
        let (file, file_bytes) = open(dir, end.segment, segment_bytes)?;
        let (dir, spares, buffer) = (dir.to_owned(), VecDeque::new(), Vec::new());
        Ok(Self { dir, segment_bytes, file, file_bytes, end, spares, buffer })
    }

    /// Writes and syncs a frame, and returns its position.
    pub(super) fn append(&mut self, frame: &Frame<'_>) -> io::Result<Position> {
        if self.end.offset >= self.segment_bytes {
            self.begin_segment()?;
        }
        let at = self.end;
        let mut length = frame.size();
        if at.offset + length > self.file_bytes {
            length = length.max(GROWTH_BYTES.min(self.segment_bytes - at.offset));
            self.file_bytes = at.offset + length;
        }
        let blocks = aligned(&mut self.buffer, length);
        let checksum = frame.encode(at.seed, blocks);
        frame.put_link(at.seed ^ at.segment.salt, blocks);
        write(&self.file, blocks, at.offset as u64)?;
        fail::fail_point!("log_fsync_fails", |_| {
            Err(io::Error::other("a failure injected by a test"))
        });
        self.file.sync_data()?;
        self.end = at.after(frame, checksum);
        Ok(at)
    }

    fn begin_segment(&mut self) -> io::Result<()> {
        let segment = SegmentId::new(self.end.segment.number + 1);
        if let Some((spare, _)) = self.spares.pop_back() {
            fs::rename(spare.path(&self.dir), segment.path(&self.dir))?;
        }
        (self.file, self.file_bytes) = open(&self.dir, segment, self.segment_bytes)?;
        self.end = Position::start_of(segment);
        crash_point("log_after_new_segment");
        Ok(())
    }

    /// Offers files for reuse that no durable log includes and nobody reads.
    pub(super) fn add_spares(&mut self, retired: Vec<SegmentId>) {
        self.spares.extend(retired.into_iter().map(|segment| (segment, Instant::now())));
    }

    /// Gives up the spare files that are not worth their disk space. One stays on a scarce disk, so
    /// that the log can continue when nothing is free.
    pub(super) fn take_surplus(&mut self, is_scarce: bool) -> Vec<SegmentId> {
        let recent = self.spares.iter().filter(|(_, since)| since.elapsed() < SPARE_AGE_MAX);
        let kept = if is_scarce { 1 } else { recent.count().min(SPARES_MAX) };
        let surplus = self.spares.len().saturating_sub(kept);
        self.spares.drain(..surplus).map(|(segment, _)| segment).collect()
    }
}

/// Opens or creates a segment, and makes its name durable. Returns the file and its length.
fn open(dir: &Path, segment: SegmentId, segment_bytes: usize) -> io::Result<(File, usize)> {
    let file =
        OpenOptions::new().write(true).create(true).truncate(false).open(segment.path(dir))?;
    // Keeps room for votes if the disk fills up. The log works without this and the next call,
    // which not every file system supports.
    let _ = fallocate(&file, FallocateFlags::KEEP_SIZE, 0, segment_bytes as u64);
    let _ = fcntl_setfl(&file, OFlags::DIRECT);
    sync_dir(dir)?;
    let length = file.metadata()?.len() as usize;
    Ok((file, length))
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
