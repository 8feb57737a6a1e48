//! Compacts key ranges, so that no table keeps their deleted or replaced rows.
//!
//! A table is rewritten only if it has such rows, or newer tables overlap it. The work is done in
//! small steps, each of which frees its input before the next one begins.

use std::collections::HashSet;
use std::sync::atomic::Ordering::Relaxed;

use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile, Range};

use crate::db::store::StateStore;
use crate::error::StateError;
use crate::keys::Bounds;

/// Maximum input of an automatic compaction below level 0, in bytes. `RocksDB` also ends each table
/// before it overlaps more than this in the next level.
pub(in crate::db) const COMPACTION_BYTES: u64 = 48 << 20;
/// The same on a tight disk, and while ranges are compacted, so that a narrow range rewrites few
/// tables per level.
const STEP_BYTES: u64 = 6 << 20;
const LAST_LEVEL: i32 = 6;

impl StateStore {
    /// Drops the rows in `ranges` that were deleted or replaced up to the sequence number. Returns
    /// false if it must be repeated later. Both ends of a range are included.
    pub(super) fn compact_ranges(
        &self,
        ranges: &[Bounds],
        sequence: u64,
    ) -> Result<bool, StateError> {
        if ranges.is_empty() {
            return Ok(true);
        }
        let oldest_snapshot = self.property("rocksdb.oldest-snapshot-sequence");
        // A compaction begins with a flush.
        if (1..sequence).contains(&oldest_snapshot) || !self.can_flush() {
            return Ok(false);
        }
        // A compaction does not return its errors.
        let errors = self.background_errors();
        let compacted = self.limit_compactions(true).and_then(|()| {
            self.compact(ranges.to_vec(), BottommostLevelCompaction::Skip)?;
            self.compact(self.unmerged(ranges)?, BottommostLevelCompaction::ForceOptimized)
        });
        let restored = self.limit_compactions(self.is_disk_tight.load(Relaxed));
        compacted.and(restored).map_err(StateError::engine("compact"))?;
        Ok(self.background_errors() == errors && !self.writer.is_closing())
    }

    /// Sets the size of compactions below level 0.
    pub(super) fn limit_compactions(&self, are_small: bool) -> Result<(), rocksdb::Error> {
        let bytes = if are_small { STEP_BYTES } else { COMPACTION_BYTES };
        self.db().set_options(&[("max_compaction_bytes", &bytes.to_string())])
    }

    /// Compacts all tables, even while snapshots are open.
    #[cfg(feature = "failpoints")]
    pub fn compact_all(&self) {
        self.db().compact_range(None::<&[u8]>, None::<&[u8]>);
    }

    pub(in crate::db) fn can_flush(&self) -> bool {
        !self.writer.is_closing() && self.has_space_to_flush()
    }

    /// Approximate size of a range's rows in the tables, without the values in blob files.
    pub(in crate::db) fn table_bytes(&self, (low, high): &Bounds) -> u64 {
        self.db().get_approximate_sizes(&[Range::new(low, high)]).iter().sum()
    }

    /// Ranges without a whole table between them are compacted together, so that no table is
    /// rewritten for each of many small ranges.
    fn compact(
        &self,
        ranges: Vec<Bounds>,
        last_level: BottommostLevelCompaction,
    ) -> Result<(), rocksdb::Error> {
        let tables = self.db().live_files()?.into_iter();
        let tables: Vec<_> = tables.filter_map(|file| file.start_key.zip(file.end_key)).collect();
        let are_joined = |end: &[u8], next: &[u8]| {
            !tables.iter().any(|(first, last)| end < first.as_slice() && last.as_slice() < next)
        };
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(last_level);
        for (low, high) in join_ranges(ranges, are_joined) {
            self.db().compact_range_opt(Some(low), Some(high), &options);
        }
        Ok(())
    }

    /// The parts of `ranges` in which a last-level table may have several versions of a row: it was
    /// moved there unchanged, or written while a snapshot was open. In all other last-level tables,
    /// `RocksDB` has reset the sequence numbers to zero.
    fn unmerged(&self, ranges: &[Bounds]) -> Result<Vec<Bounds>, rocksdb::Error> {
        let mut tables = self.db().live_files()?;
        // A table's line begins with ` number:size[first sequence .. last sequence]`.
        let lines = self.db().property_value("rocksdb.sstables")?.unwrap_or_default();
        let merged = lines.lines().filter(|line| line.contains("[0 .. 0]"));
        let merged: HashSet<_> = merged
            .filter_map(|line| line.trim_start().split_once(':'))
            .map(|(number, _)| format!("/{number:0>6}.sst"))
            .collect();
        tables.retain(|table| table.level == LAST_LEVEL && !merged.contains(&table.name));
        let mut overlaps = Vec::new();
        for table in &tables {
            overlaps.extend(ranges.iter().filter_map(|range| overlap(table, range)));
        }
        Ok(overlaps)
    }
}

/// The part of a range that is between a table's first and last key.
pub(super) fn overlap(table: &LiveFile, (low, high): &Bounds) -> Option<Bounds> {
    let (low, high) = (low.max(table.start_key.as_ref()?), high.min(table.end_key.as_ref()?));
    (low <= high).then(|| (low.clone(), high.clone()))
}

/// Sorts ranges, and merges two neighbours if `are_joined` returns true for the end of the first
/// and the beginning of the second.
pub(crate) fn join_ranges(
    mut ranges: Vec<Bounds>,
    are_joined: impl Fn(&[u8], &[u8]) -> bool,
) -> Vec<Bounds> {
    ranges.sort_unstable();
    ranges.dedup_by(|next, last| {
        let is_joined = are_joined(&last.1, &next.0);
        if is_joined && next.1 > last.1 {
            last.1 = std::mem::take(&mut next.1);
        }
        is_joined
    });
    ranges
}
