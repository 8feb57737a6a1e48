//! Frees the disk space of rows that were deleted one by one.
//!
//! Only a compaction frees it, and only writes start compactions. So each batch reports where it
//! has deleted rows, and the node compacts these ranges once enough bytes are waiting and the
//! deletions pause. Only the sizes of parts are known; those of other rows are estimated.

use std::collections::BTreeMap;
use std::sync::Arc;

use ranch_platform::host;
use ranch_proto::schema::MetricFamily;

use crate::db::store::StateStore;
use crate::error::StateError;
use crate::keys::{self, Bounds, Kind};

/// A compaction must free the size of a blob file, divided by this number.
const FILE_DIVISOR: u64 = 8;
/// Each of its ranges must free that minimum, divided by this number.
const RANGE_DIVISOR: u64 = 8;
/// Maximum bytes of tables in a range for each byte that its compaction frees.
const REWRITTEN_MAX: u64 = 4;
/// Calls of [`StateStore::reclaim_deleted_rows`] without deletions of a kind, after which its rows
/// are compacted.
const QUIET_CALLS: u32 = 5;
/// Calls after which they are compacted although the deletions continue.
const CALLS_MAX: u32 = 300;
/// The call at which the parts are compacted once, because the previous process may have ended
/// before it freed theirs. Only their keys are rewritten.
const FIRST_COMPACTION_CALL: u64 = 15;

type GroupAndKind = (u32, u8);

/// Rows of one kind in one group.
#[derive(Debug)]
struct Span {
    first: Vec<u8>,
    last: Vec<u8>,
    bytes: u64,
    /// Calls since the first and since the last deletion.
    calls: u32,
    quiet_calls: u32,
}

/// Deleted rows that still take up disk space.
#[derive(Debug, Default)]
pub(crate) struct DeletedRows(BTreeMap<GroupAndKind, Span>);

impl DeletedRows {
    /// Notes a deleted row, if its size is given or can be estimated.
    pub(crate) fn add(&mut self, key: &[u8], bytes: Option<u64>) {
        let Ok((group, kind)) = keys::read_head(key) else { return };
        if let Some(bytes) = bytes.or(typical_bytes(kind)) {
            self.extend((group.0, kind as u8), key, key, bytes);
        }
    }

    fn extend(&mut self, kind: GroupAndKind, first: &[u8], last: &[u8], bytes: u64) {
        let span = self.0.entry(kind).or_insert_with(|| Span {
            first: first.to_vec(),
            last: last.to_vec(),
            bytes: 0,
            calls: 0,
            quiet_calls: 0,
        });
        if first < &span.first[..] {
            first.clone_into(&mut span.first);
        }
        if last > &span.last[..] {
            last.clone_into(&mut span.last);
        }
        (span.bytes, span.quiet_calls) = (span.bytes + bytes, 0);
    }

    /// Counts a call. Returns the spans with `bytes_min` that have waited long enough.
    fn due(&mut self, bytes_min: u64) -> Vec<(GroupAndKind, Bounds, u64)> {
        let mut due = Vec::new();
        for (kind, span) in &mut self.0 {
            span.calls = span.calls.saturating_add(1);
            span.quiet_calls = span.quiet_calls.saturating_add(1);
            let has_waited = span.quiet_calls >= QUIET_CALLS || span.calls >= CALLS_MAX;
            if has_waited && span.bytes >= bytes_min {
                due.push((*kind, (span.first.clone(), span.last.clone()), span.bytes));
            }
        }
        due
    }
}

/// The deleted rows of a database.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    rows: DeletedRows,
    /// No snapshot of the database from this sequence number on shows the rows.
    sequence: u64,
    calls: u64,
}

impl StateStore {
    /// Remembers the rows that a batch has deleted.
    pub(crate) fn record_deleted(&self, rows: DeletedRows) {
        if !rows.0.is_empty() {
            let mut backlog = self.deleted.lock();
            for (kind, span) in rows.0 {
                backlog.rows.extend(kind, &span.first, &span.last, span.bytes);
            }
            backlog.sequence = self.db().latest_sequence_number();
        }
    }

    /// Compacts the ranges of deleted rows that are due, on a separate thread. The caller repeats
    /// this every second. Blocks on the disk.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn reclaim_deleted_rows(self: &Arc<Self>) -> Result<(), StateError> {
        // The sizes of tables differ between runs of a simulation.
        if host::simulator().is_some() || self.is_reclaiming() || !self.has_space_to_flush() {
            return Ok(());
        }
        let bytes_min = self.collector.file_bytes() / FILE_DIVISOR;
        let oldest_snapshot = self.property("rocksdb.oldest-snapshot-sequence");
        let mut backlog = self.deleted.lock();
        backlog.calls += 1;
        let is_first = backlog.calls == FIRST_COMPACTION_CALL;
        let mut due = backlog.rows.due(bytes_min / RANGE_DIVISOR);
        if (1..backlog.sequence).contains(&oldest_snapshot) {
            due.clear();
        }
        // Batches must not wait while the tables are read.
        drop(backlog);
        due.retain(|(_, range, bytes)| self.table_bytes(range) <= bytes * REWRITTEN_MAX);
        let mut ranges = Vec::new();
        if due.iter().map(|(.., bytes)| bytes).sum::<u64>() >= bytes_min {
            let mut backlog = self.deleted.lock();
            let spans = due.iter().filter_map(|(kind, ..)| backlog.rows.0.remove(kind));
            ranges.extend(spans.map(|span| (span.first, span.last)));
        }
        if is_first {
            let groups = self.open_machines().into_iter().map(|machine| machine.group());
            let parts = groups.map(|group| keys::kind_bounds(group, Kind::Part));
            ranges.extend(parts.filter(|range| self.table_bytes(range) > 0));
        }
        if ranges.is_empty() { Ok(()) } else { self.compact_once(ranges) }
    }

    pub(crate) fn deleted_metric(&self) -> MetricFamily {
        let mut family = MetricFamily::gauge(
            "ranch_state_deleted_bytes",
            "Estimated bytes of deleted rows that wait for a compaction.",
        );
        let bytes: u64 = self.deleted.lock().rows.0.values().map(|span| span.bytes).sum();
        family.push(&[], (bytes + self.removed.lock().bytes) as f64);
        family
    }
}

/// The estimated size of a row, for the kinds other than parts that hold contents.
fn typical_bytes(kind: Kind) -> Option<u64> {
    match kind {
        Kind::BodyPart | Kind::Staged => Some(256 << 10),
        Kind::AppendedChunk | Kind::Journal => Some(16 << 10),
        Kind::Body | Kind::Vector => Some(1 << 10),
        _ => None,
    }
}
