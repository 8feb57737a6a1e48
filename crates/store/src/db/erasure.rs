//! Erases the bytes of removed rows from the files of the database.
//!
//! A purge, the removal of a replica and a snapshot hide whole ranges of rows. Each marks its
//! ranges in the same write or before it, so that a crash loses no mark. Marks belong to the node,
//! not to a group. The node erases all marked ranges together; see docs/decisions/034.

use std::collections::{BTreeSet, HashMap};
use std::io;

use ranch_proto::ids::GroupId;
use rocksdb::WriteBatch;

use crate::db::store::StateStore;
use crate::error::StateError;
use crate::keys::{self, Bounds};
use crate::rocks::blob_files::{self, BlobFile};
use crate::rocks::blob_gc::DiskSpace;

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
}

impl Erasure {
    fn contains(&self, key: &[u8]) -> bool {
        let next = self.ranges.partition_point(|(_, high)| high.as_slice() <= key);
        self.ranges.get(next).is_some_and(|(low, _)| low.as_slice() <= key)
    }
}

impl StateStore {
    /// Adds the mark of a removed range to a batch.
    pub(crate) fn mark_for_erasure(&self, (low, high): &Bounds, batch: &mut WriteBatch) {
        batch.put(keys::erasure(self.db().latest_sequence_number(), low), high);
    }

    /// The ranges that are marked now; `None` if there is none. Blocks on the disk.
    ///
    /// # Errors
    /// When a mark cannot be read.
    pub fn pending_erasure(&self) -> Result<Option<Erasure>, StateError> {
        let mut erasure = Erasure::default();
        let mut ranges = Vec::new();
        self.for_each(keys::erasure_bounds(), |mark, high| {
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
    pub fn erase_from_tables(&self, erasure: &Erasure) -> bool {
        let oldest_snapshot = self.property("rocksdb.oldest-snapshot-sequence");
        if (1..erasure.sequence).contains(&oldest_snapshot) || !self.has_space_to_flush() {
            return false;
        }
        // Check the counter of errors, because a compaction does not return its errors.
        let errors = self.background_errors();
        self.compact_ranges(erasure.ranges.clone());
        self.background_errors() == errors && !self.writer.is_closing()
    }

    /// After [`Self::erase_from_tables`], frees the blob files that contain removed values, by
    /// relocating their live values. Returns false if it must be repeated later. Blocks on the
    /// disk, possibly for a long time.
    ///
    /// # Errors
    /// When a file cannot be read, or the database rejects the options.
    pub fn erase_from_blob_files(
        &self,
        erasure: &Erasure,
        disk: impl Fn() -> DiskSpace,
    ) -> Result<bool, StateError> {
        let failed = |source| StateError::io("read the blob files of", self.db().path())(source);
        let affected = self.affected_blob_files(erasure).map_err(failed)?;
        let mut left_before = None;
        loop {
            let files = blob_files::list(self.db()).map_err(failed)?;
            let is_affected = |file: &BlobFile| affected.contains_key(&file.number);
            let Some(newest) = files.iter().rposition(is_affected) else { return Ok(true) };
            let fitting = fitting_files(&files[..=newest], disk());
            if fitting == 0 || left_before.replace(newest).is_some_and(|before| newest >= before) {
                return Ok(false);
            }
            // RocksDB relocates from the oldest file on. If the disk has no space for that, the
            // older files are freed first. Their keys may be in any range.
            let spans = if fitting > newest {
                files.iter().filter_map(|file| affected.get(&file.number).cloned()).collect()
            } else {
                vec![(Vec::new(), keys::erasure_bounds().0)]
            };
            let compact = || self.compact_ranges(spans);
            let relocated = self.collector.relocating(self.db(), (fitting, files.len()), compact);
            relocated.map_err(StateError::engine("change its garbage collection"))?;
        }
    }

    /// The first and the last key of each blob file that contains removed values, by file number.
    fn affected_blob_files(&self, erasure: &Erasure) -> io::Result<HashMap<u64, Bounds>> {
        let mut affected = HashMap::new();
        let files = blob_files::list(self.db())?;
        for file in files.into_iter().filter(|file| file.garbage_bytes > 0) {
            if self.writer.is_closing() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            let (mut span, mut is_affected) = (Bounds::default(), false);
            let read = file.for_each_key(self.db(), |key| {
                if span.0.is_empty() {
                    key.clone_into(&mut span.0);
                }
                key.clone_into(&mut span.1);
                is_affected |= erasure.contains(key);
            });
            match read {
                Ok(()) => affected.extend(is_affected.then_some((file.number, span))),
                // A compaction has deleted the file in the meantime.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(affected)
    }

    /// Removes the marks of an erasure that is complete. Blocks on the disk.
    ///
    /// # Errors
    /// When the write fails.
    pub fn finish_erasure(&self, erasure: &Erasure) -> Result<(), StateError> {
        let mut batch = WriteBatch::default();
        erasure.marks.iter().for_each(|mark| batch.delete(mark));
        self.removed.lock().forget(|(low, _)| erasure.contains(low));
        self.write(batch)
    }
}

/// Number of the oldest files whose live values fit into half of the free space.
fn fitting_files(files: &[BlobFile], disk: DiskSpace) -> usize {
    let mut bytes = 0;
    let fits = |file: &&BlobFile| {
        bytes += file.bytes - file.garbage_bytes;
        bytes <= disk.free_bytes / 2
    };
    files.iter().take_while(fits).count()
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
