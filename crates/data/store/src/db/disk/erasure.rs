//! Erases the bytes of removed rows from the files of the database.
//!
//! A purge, a history erasure, the removal of a replica and a snapshot hide rows. Each marks its
//! ranges in the same write or before it, so that a crash loses no mark. Marks belong to the node,
//! not to a group. The node erases all marked ranges together; see docs/decisions/017.
//!
//! An erasure also marks [the sources of earlier moves](crate::scrolls::move_sources). Before
//! cluster version 8, no row records these, so each move marks its own source.

use std::collections::{BTreeSet, HashSet};
use std::sync::OnceLock;

use ranch_disk::DiskSpace;
use ranch_proto::ids::GroupId;
use rocksdb::WriteBatch;

use crate::db::disk::blob_files::{self, Record};
use crate::db::disk::range_compaction::join_ranges;
use crate::db::store::StateStore;
use crate::error::StateError;
use crate::keys::{self, Bounds, ContentsKeys, Kind};

/// The ranges that were marked at one moment.
#[derive(Debug, Default)]
pub struct Erasure {
    /// The groups to which the ranges belong. Their logs may still have the entries that wrote the
    /// rows.
    pub groups: BTreeSet<GroupId>,
    marks: Vec<Vec<u8>>,
    /// In order, without overlaps.
    ranges: Vec<Bounds>,
    /// No snapshot of the database from this sequence number on shows the removed rows.
    sequence: u64,
    /// The blob files to free. They are chosen once, so that later deletions add no work.
    files: OnceLock<HashSet<u64>>,
}

impl Erasure {
    /// Early releases stored long texts in body rows. Such a blob can stay at the source of a
    /// forgotten move, so it counts as one of its tenant's long texts.
    fn covers_blob(&self, key: &[u8]) -> bool {
        let is_body = matches!(keys::read_head(key), Ok((_, Kind::Body)));
        self.range_of(key).is_some()
            || (is_body && self.range_of(&keys::body_part(key, 0, 0)).is_some())
    }

    fn range_of(&self, key: &[u8]) -> Option<&Bounds> {
        let next = self.ranges.partition_point(|(_, high)| high.as_slice() <= key);
        self.ranges.get(next).filter(|(low, _)| low.as_slice() <= key)
    }
}

impl StateStore {
    /// Adds the mark of a removed range to a batch.
    pub(crate) fn mark_for_erasure(&self, (low, high): &Bounds, batch: &mut WriteBatch) {
        batch.put(keys::erasure(self.db().latest_sequence_number(), low), high);
    }

    pub(in crate::db) fn mark_moved(&self, (low, high): &Bounds, batch: &mut WriteBatch) {
        batch.put(keys::move_mark(self.db().latest_sequence_number(), low), high);
    }

    /// The ranges that are marked now; `None` if there is none. Blocks on the disk.
    ///
    /// # Errors
    /// When a mark cannot be read.
    pub fn pending_erasure(&self) -> Result<Option<Erasure>, StateError> {
        self.marked(keys::erasure_bounds())
    }

    /// The ranges from which scrolls have moved. They need only [`Self::erase_from_tables`].
    pub fn pending_moves(&self) -> Result<Option<Erasure>, StateError> {
        self.marked(keys::move_mark_bounds())
    }

    /// Marks all rows as moved, once, because releases up to 0.5.0 did not mark their moves.
    pub fn mark_earlier_moves(&self) -> Result<(), StateError> {
        let (done, mut batch) = (keys::move_mark_bounds().1, WriteBatch::default());
        if self.get(&done)?.is_some() {
            return Ok(());
        }
        if self.property("rocksdb.live-sst-files-size") > 0 {
            let all = (keys::shard_bounds(GroupId(1)).0, keys::erasure_bounds().0);
            self.mark_moved(&all, &mut batch);
        }
        batch.put(done, b"");
        self.write(batch)
    }

    fn marked(&self, marks: Bounds) -> Result<Option<Erasure>, StateError> {
        let mut erasure = Erasure::default();
        let mut ranges = Vec::new();
        self.for_each(marks, |mark, high| {
            let malformed = |source| StateError::Key { what: "erasure", source };
            let (group, low) = keys::read_erasure(mark).map_err(malformed)?;
            erasure.groups.insert(group);
            erasure.marks.push(mark.to_vec());
            ranges.push((low.to_vec(), high.to_vec()));
            Ok(true)
        })?;
        erasure.ranges = join_ranges(ranges, |end, next| next <= end);
        erasure.sequence = self.db().latest_sequence_number();
        Ok(Some(erasure).filter(|erasure| !erasure.marks.is_empty()))
    }

    /// Rewrites the tables that contain removed rows. Returns false if it must be repeated later.
    /// Blocks on the disk, possibly for a long time.
    pub fn erase_from_tables(&self, erasure: &Erasure) -> Result<bool, StateError> {
        let _collector = self.collector.lock();
        self.compact_ranges(&erasure.ranges, erasure.sequence)
    }

    /// After [`Self::erase_from_tables`], frees the blob files that contain removed values. Returns
    /// false if it must be repeated later. Blocks on the disk, possibly for a long time.
    pub fn erase_from_blob_files(
        &self,
        erasure: &Erasure,
        disk: impl Fn() -> DiskSpace,
    ) -> Result<bool, StateError> {
        let affected = if let Some(affected) = erasure.files.get() {
            affected
        } else {
            let Some(affected) = self.affected_blob_files(erasure)? else { return Ok(false) };
            erasure.files.get_or_init(|| affected)
        };
        let mut left = usize::MAX;
        loop {
            let mut files = blob_files::list(self.db())?;
            files.retain(|file| affected.contains(&file.number));
            if files.is_empty() {
                return Ok(true);
            }
            files.sort_by_key(|file| file.live_bytes());
            if files.len() == left || !self.collector.lock().free(self, &files, disk())? {
                return Ok(false);
            }
            left = files.len();
        }
    }

    /// The numbers of the blob files that contain removed values; `None` if the database closes.
    fn affected_blob_files(&self, erasure: &Erasure) -> Result<Option<HashSet<u64>>, StateError> {
        let mut affected = HashSet::new();
        let files = blob_files::list(self.db())?;
        for file in files.into_iter().filter(|file| file.garbage_bytes > 0) {
            if self.writer.is_closing() {
                return Ok(None);
            }
            file.for_each(self.db(), |record| {
                let is_removed = erasure.covers_blob(record.key) && !self.still_has(record)?;
                affected.extend(is_removed.then_some(file.number));
                Ok(!is_removed)
            })?;
        }
        Ok(Some(affected))
    }

    /// Whether the record's row still has all of its bytes.
    fn still_has(&self, record: &Record<'_>) -> Result<bool, StateError> {
        // A part is named by its hash, so its small reference count has the answer.
        if let Ok((_, Kind::Part)) = keys::read_head(record.key)
            && let Ok((tenant, _)) = ContentsKeys::split(record.key)
            && self.get(&tenant.part_count(&keys::part_name(record.key)))?.is_some()
        {
            return Ok(true);
        }
        Ok(self.get(record.key)?.is_some_and(|row| record.is_prefix_of(&row)))
    }

    /// Removes the marks of an erasure that is complete. Blocks on the disk.
    ///
    /// # Errors
    /// When the write fails.
    pub fn finish_erasure(&self, erasure: &Erasure) -> Result<(), StateError> {
        let mut batch = WriteBatch::default();
        erasure.marks.iter().for_each(|mark| batch.delete(mark));
        self.forget_removed(|(low, high)| erasure.range_of(low).is_some_and(|it| *high <= it.1));
        self.write(batch)?;
        // Marks contain paths. If a reader delays their removal, the next round completes it.
        let marks = (keys::erasure_bounds().0, keys::move_mark_bounds().1);
        let _collector = self.collector.lock();
        self.compact_ranges(&[marks], 0).map(drop)
    }
}
