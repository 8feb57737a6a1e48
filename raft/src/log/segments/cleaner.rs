//! Frees the oldest segments. Their remaining rows, such as votes and the entries of groups with
//! few writes, are first written again at the end of the log.

use std::sync::atomic::Ordering::Relaxed;

use parking_lot::MutexGuard;
use ranch_disk::DiskSpace;
use ranch_platform::atomic_file::sync_dir;

use super::Segments;
use super::appender::SPARES_MAX;
use super::file::{Location, SegmentId};
use super::frame::{Batch, Operation};
use super::index::Usage;
use super::replay::{Frames, lost};
use crate::log::crash_point::crash_point;
use crate::log::error::EngineError;

/// Bytes after which a batch of moved rows is written. The log writer waits for at most one such
/// batch.
const BATCH_BYTES: usize = 256 << 10;
/// Minimum bytes to free for each byte that is moved.
const GAIN_MIN: f64 = 3.0;
/// As [`GAIN_MIN`], while disk space is scarce.
const SCARCE_GAIN_MIN: f64 = 0.25;

/// A row, and where it was found.
type FoundRow<'a> = (&'a [u8], &'a [u8], Location);

pub(super) fn run(segments: &Segments, disk: DiskSpace) -> Result<(), EngineError> {
    let mut retired = segments.cleaning.lock();
    let mut appender = segments.appender.lock();
    appender.prepare_blank();
    segments.allocated_bytes.store(appender.allocated_bytes(), Relaxed);
    drop(appender);
    let spares_max = if disk.scarce { 1 } else { SPARES_MAX };
    let mut moved_bytes = 0;
    release(segments, &mut retired, spares_max)?;
    let full = segments.rows.index.read().full_segments();
    let gain_min = if disk.scarce { SCARCE_GAIN_MIN } else { GAIN_MIN };
    for (segment, usage) in worth_freeing(&full, gain_min) {
        let fits = usage.live + BATCH_BYTES as u64 <= disk.work_bytes();
        if !fits || moved_bytes >= segments.moved_bytes_max {
            break;
        }
        if usage.live > 0 {
            move_rows(segments, *segment, *usage)?;
            crash_point("log_after_moving_rows");
            release(segments, &mut retired, spares_max)?;
        }
        moved_bytes += usage.live;
    }
    Ok(())
}

/// Moves all rows to new files and removes the old ones. No file is reused, because a reused file
/// keeps old bytes beyond its frames.
pub(super) fn replace_all(segments: &Segments, disk: DiskSpace) -> Result<(), EngineError> {
    let mut retired = segments.cleaning.lock();
    release(segments, &mut retired, 0)?;
    let mut appender = segments.appender.lock();
    segments.write(&mut appender, &Batch::default())?;
    appender.end_segment();
    segments.write(&mut appender, &Batch::default())?;
    drop(appender);
    let full = segments.rows.index.read().full_segments();
    for (segment, usage) in full {
        if usage.live + BATCH_BYTES as u64 > disk.work_bytes() {
            let detail = "too little free disk space to move its entries".to_owned();
            return Err(EngineError::NoSpace { detail });
        }
        if usage.live > 0 {
            move_rows(segments, segment, usage)?;
        }
        release(segments, &mut retired, 0)?;
    }
    Ok(sync_dir(&segments.rows.dir)?)
}

/// The prefix of the oldest segments that gives the best balance of freed and moved bytes.
fn worth_freeing(full: &[(SegmentId, Usage)], gain_min: f64) -> &[(SegmentId, Usage)] {
    let (mut balance, mut best, mut count) = (0.0, 0.0, 0);
    for (position, (_, usage)) in full.iter().enumerate() {
        balance += usage.garbage() as f64 - usage.live as f64 * gain_min;
        if balance > best {
            (best, count) = (balance, position + 1);
        }
    }
    &full[..count]
}

/// Writes the live rows of a segment again, unless it has been retired.
fn move_rows(segments: &Segments, segment: SegmentId, usage: Usage) -> Result<(), EngineError> {
    if !segments.rows.index.read().contains(segment) {
        return Ok(());
    }
    let bytes = segment.read(&segments.rows.dir)?;
    let mut rows = Vec::new();
    let mut intact_bytes = 0;
    for (at, frame) in Frames::new(segment, &bytes) {
        intact_bytes += frame.size() as u64;
        let index = segments.rows.index.read();
        frame.for_each(|operation, end| {
            if let Operation::Put { key, value } = operation
                && index.get(key) == Some(at.locate(value, end))
            {
                rows.push((key, value, at.locate(value, end)));
            }
        });
    }
    if intact_bytes != usage.written {
        return Err(lost(segment.number));
    }
    let mut rest = rows.as_slice();
    while !rest.is_empty() {
        move_batch(segments, &mut rest)?;
    }
    Ok(())
}

/// Takes rows from `rest`, and writes those that the log writer has not changed meanwhile.
fn move_batch(segments: &Segments, rest: &mut &[FoundRow<'_>]) -> Result<(), EngineError> {
    let mut appender = segments.appender.lock();
    let mut batch = Batch::default();
    while batch.bytes().len() < BATCH_BYTES
        && let Some(&(key, value, location)) = rest.split_off_first()
    {
        if segments.rows.index.read().get(key) == Some(location) {
            batch.push(Operation::Put { key, value });
        }
    }
    segments.write(&mut appender, &batch)?;
    MutexGuard::unlock_fair(appender);
    Ok(())
}

/// Retires the oldest segments that have no live rows, and removes the files that are not reused.
fn release(
    segments: &Segments,
    retired: &mut Vec<SegmentId>,
    spares_max: usize,
) -> Result<(), EngineError> {
    retired.extend(segments.rows.index.write().retire());
    if !retired.is_empty() {
        segments.write(&mut segments.appender.lock(), &Batch::default())?;
        crash_point("log_after_retiring");
        // Waits for readers that have found a row before it was moved or deleted.
        drop(segments.rows.reading.write());
    }
    let mut appender = segments.appender.lock();
    appender.add_spares(std::mem::take(retired));
    let surplus = appender.take_surplus(spares_max);
    drop(appender);
    for segment in surplus {
        std::fs::remove_file(segment.path(&segments.rows.dir))?;
    }
    Ok(())
}
