//! A write batch: the rows that a run of log entries puts and deletes, written atomically together
//! with the applied log id.
//!
//! A batch is only written, never read. State machines keep in memory what they changed within it.

use std::collections::BTreeSet;
use std::sync::Arc;

use ranch_proto::ids::GroupId;
use ranch_proto::schema::SnapshotMeta;
use rocksdb::{ErrorKind, WriteBatch};

use crate::db::apply::applied::encode_applied;
use crate::db::apply::large_command_permit::{LargeCommandLimiter, LargeCommandPermit};
use crate::db::apply::run_blocking::run_blocking;
use crate::db::disk::deleted_rows::{DeletedRows, RemovedRanges};
use crate::db::disk::last_marks::Reason;
use crate::db::disk::range_compaction::join_ranges;
use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::db::write::changed_keys::BatchKeys;
use crate::error::StateError;
use crate::keys::{self, Bounds};

/// Maximum log entries in a batch.
const ENTRIES_MAX: usize = 256;
/// A batch is written once its entries and their rows hold this many bytes of memory.
const BYTES_MAX: usize = 4 << 20;
/// A batch is also written once its rows alone have this size, so that they rarely outgrow
/// [`RESERVED_BYTES`].
const ROW_BYTES_MAX: usize = 256 << 10;
/// Initial capacity of a batch, in bytes. A batch that grows row by row copies its bytes about
/// twice more. From 1 MiB, glibc would map new memory for each batch, and the page faults would
/// take a sixth of an upload's CPU time.
const RESERVED_BYTES: usize = 1_000 << 10;
/// Size of an entry or a batch that can have thousands of operations, in bytes.
pub(crate) const SLOW_BYTES: usize = 128 << 10;
/// Size of a batch from which writing it is worth a switch to another thread, in bytes. The batch
/// of a follower with a hundred small writes stays below it.
pub(crate) const SLOW_WRITE_BYTES: usize = 512 << 10;

/// Collects the rows of a run of entries.
#[derive(Default)]
pub(crate) struct ApplyBatch {
    rows: WriteBatch,
    entries: usize,
    held_bytes: usize,
    closed: bool,
    removed: RemovedRanges,
    deleted: DeletedRows,
    /// Ranges whose rows were deleted one by one. They need an erasure, but no compaction.
    emptied: Vec<Bounds>,
    moved: Vec<Bounds>,
    /// The tenants whose rows the current entry has marked. They are the same on all replicas.
    marked_tenants: BTreeSet<(Reason, Vec<u8>)>,
    tracked: BatchKeys,
    /// Present while the batch contains a large command.
    permit: Option<LargeCommandPermit>,
}

impl ApplyBatch {
    /// Counts an entry, and the bytes of memory that it holds until the batch is written.
    pub(crate) fn count_entry(&mut self, bytes: usize) {
        if self.entries == 0 && self.rows.is_empty() {
            self.rows = WriteBatch::with_capacity_bytes(RESERVED_BYTES);
        }
        self.entries += 1;
        self.held_bytes += bytes;
    }

    /// Counts further bytes of memory that are held until the batch is written.
    pub(crate) fn count_held_bytes(&mut self, bytes: usize) {
        self.held_bytes += bytes;
    }

    /// Bytes of memory that are held until the batch is written, with its rows.
    pub(crate) fn bytes(&self) -> usize {
        self.held_bytes + self.rows.size_in_bytes()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries == 0
    }

    /// Ends the batch after the current entry, because the next one must find its rows in the
    /// database.
    pub(crate) fn close(&mut self) {
        self.closed = true;
    }

    /// Waits for the permit for large commands, unless this batch has it. The batch ends after the
    /// current entry, which releases the permit soon.
    pub(crate) fn acquire_permit(&mut self, limiter: &Arc<LargeCommandLimiter>) {
        self.close();
        if self.permit.is_none() {
            self.permit = Some(run_blocking(|| limiter.acquire()));
        }
    }

    /// Whether writing the batch would delay other tasks noticeably.
    pub(crate) fn is_slow(&self) -> bool {
        self.permit.is_some() || self.bytes() >= SLOW_WRITE_BYTES
    }

    /// Whether the batch must be written now.
    pub(crate) fn is_full(&self) -> bool {
        self.closed
            || self.entries >= ENTRIES_MAX
            || self.bytes() >= BYTES_MAX
            || self.rows.size_in_bytes() >= ROW_BYTES_MAX
    }

    /// Collects the keys of the group's moving tenants from now on.
    pub(crate) fn track_keys(&mut self, store: &StateStore, group: GroupId) {
        self.tracked.begin(&store.key_trackers, group);
    }

    pub(crate) fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.tracked.note(key.as_ref());
        self.rows.put(key, value);
    }

    /// Appends to a row, or creates it, without reading it.
    pub(crate) fn append(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.tracked.note(key.as_ref());
        self.rows.merge(key, value);
    }

    pub(crate) fn delete(&mut self, key: impl AsRef<[u8]>) {
        self.tracked.note(key.as_ref());
        self.deleted.add(key.as_ref(), None);
        self.rows.delete(key);
    }

    /// As [`ApplyBatch::delete`], for a row whose size is not typical of its kind.
    pub(crate) fn delete_sized(&mut self, key: &[u8], bytes: u64) {
        self.tracked.note(key);
        self.deleted.add(key, Some(bytes));
        self.rows.delete(key);
    }

    /// Deletes all rows of a range: those in the database, and those put into this batch so far.
    /// The node later erases their bytes, which is expensive.
    pub(crate) fn delete_range(&mut self, (low, high): Bounds) {
        self.tracked.note_range(&low);
        self.note_mark(Reason::Erased, &low);
        self.rows.delete_range(&low, &high);
        self.removed.ranges.push((low, high));
    }

    /// As [`ApplyBatch::delete_range`], for a range that this batch has added nothing to. A small
    /// range is deleted row by row, because thousands of range tombstones slow down all reads.
    /// `had_rows` says that the files may contain deleted rows of the range.
    pub(crate) fn delete_stored(
        &mut self,
        store: &StateStore,
        bounds: Bounds,
        had_rows: bool,
    ) -> Result<(), StateError> {
        /// Bytes of rows from which a range tombstone is cheaper.
        const FEW_BYTES_MAX: usize = 64 << 10;
        /// The same for consecutive rows that are deleted, but not yet compacted away. Their number
        /// differs between replicas, but both ways of deleting leave the same rows.
        const SKIPPED_MAX: u64 = 4_096;

        // Only some replicas may mark the range, but all must record the same.
        self.note_mark(Reason::Erased, &bounds.0);
        let (mut found, mut bytes) = (Vec::new(), 0);
        let mut options = StateStore::range(bounds.clone());
        options.set_max_skippable_internal_keys(SKIPPED_MAX);
        let scanned = View::latest(store).rows_with(options).for_each(|key, value| {
            found.push(key.to_vec());
            bytes += key.len() + value.len();
            Ok(bytes <= FEW_BYTES_MAX)
        });
        let is_large = match scanned {
            Err(StateError::Engine { source, .. }) if source.kind() == ErrorKind::Incomplete => {
                true
            }
            scanned => scanned.map(|()| bytes > FEW_BYTES_MAX)?,
        };
        if is_large {
            self.delete_range(bounds);
        } else if had_rows || !found.is_empty() {
            for key in found {
                self.delete(key);
            }
            self.mark_for_erasure(bounds);
        }
        Ok(())
    }

    /// Marks a range, so that the node later erases the previous contents of its rows from the
    /// files.
    pub(crate) fn mark_for_erasure(&mut self, range: Bounds) {
        self.tracked.note_erasure(&range.0);
        self.note_mark(Reason::Erased, &range.0);
        self.emptied.push(range);
    }

    /// Marks the scrolls from one header key to another as the source of a move, for an entry
    /// without `Feature::MoveSources`.
    pub(crate) fn mark_moved(&mut self, first: &[u8], last: &[u8]) {
        // If the version rises during a tenant move, the handover marks nothing on the target.
        self.tracked.note_erasure(first);
        self.note_mark(Reason::Moved, first);
        self.moved.extend(keys::scroll_rows(first, last));
    }

    fn note_mark(&mut self, reason: Reason, key: &[u8]) {
        self.marked_tenants
            .extend(keys::tenant_of(key).map(|(_, tenant)| (reason, tenant.to_vec())));
    }

    pub(in crate::db) fn take_marked_tenants(&mut self) -> BTreeSet<(Reason, Vec<u8>)> {
        std::mem::take(&mut self.marked_tenants)
    }

    /// Counts further bytes that a compaction of this key would free.
    pub(crate) fn count_freed(&mut self, key: &[u8], bytes: u64) {
        self.deleted.add(key, Some(bytes));
    }

    /// Counts the bytes of rows in deleted ranges.
    pub(crate) fn count_removed_bytes(&mut self, bytes: u64) {
        self.removed.bytes += bytes;
    }

    /// Writes all rows and the applied log id atomically.
    pub(crate) fn write(
        mut self,
        store: &StateStore,
        group: GroupId,
        applied: &SnapshotMeta,
    ) -> Result<(), StateError> {
        self.rows.put(keys::applied(group), encode_applied(applied));
        // Marks with the same beginning have the same key, so they must be joined.
        self.emptied.extend_from_slice(&self.removed.ranges);
        for range in join_ranges(self.emptied, |end, next| next <= end) {
            store.mark_for_erasure(&range, &mut self.rows);
        }
        for range in join_ranges(self.moved, |end, next| next <= end) {
            store.mark_moved(&range, &mut self.rows);
        }
        self.tracked.publish(|| store.write(self.rows))?;
        store.record_removed(self.removed);
        store.record_deleted(self.deleted);
        Ok(())
    }
}
