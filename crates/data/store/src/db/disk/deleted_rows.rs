//! Tracks where deleted rows still take up disk space.
//!
//! Only a compaction frees it, and only writes start compactions. So each batch reports where it
//! has deleted rows, and the [collector](super::reclaim) compacts these ranges once enough bytes
//! are waiting and the deletions pause. The sizes of rows are estimated.
//!
//! Every flushed table overlaps such a range, so its compaction also merges all recent writes. A
//! busy database therefore waits longer: it will soon compact those tables anyway.

use std::collections::BTreeMap;

use ranch_proto::schema::MetricFamily;
use ranch_proto::sizes::INLINE_MAX;

use crate::db::disk::range_compaction::overlap;
use crate::db::disk::reclaim::Urgency;
use crate::db::store::StateStore;
use crate::keys::{self, Bounds, Kind};

/// Each range of a compaction must free the compaction's minimum, divided by this number.
const RANGE_DIVISOR: u64 = 8;
/// Number of removed ranges that are compacted even if they held few bytes.
const RANGES_MAX: usize = 1_024;
/// The tick at which the deletions of the previous process are estimated. Its groups are open then.
const RECOVERY_TICK: u64 = 5;
/// The estimated size of a body row. Apply reports what exceeds it.
pub(crate) const BODY_BYTES: u64 = 512;
/// The estimated size of a row, for the kinds that can fill a disk.
const TYPICAL_BYTES: [(Kind, u64); 9] = [
    (Kind::Header, 128),
    (Kind::Body, BODY_BYTES),
    (Kind::BodyPart, 128 << 10),
    (Kind::Version, 32),
    (Kind::Journal, 16 << 10),
    (Kind::AppendedChunk, 16 << 10),
    (Kind::Vector, 1 << 10),
    (Kind::Staged, 256 << 10),
    (Kind::Part, 64 << 10),
];

type GroupAndKind = (u32, u8);

/// Rows of one kind in one group.
#[derive(Clone, Debug)]
struct Span {
    first: Vec<u8>,
    last: Vec<u8>,
    bytes: u64,
    /// Ticks since the last deletion.
    quiet_ticks: u32,
}

/// Deleted rows that still take up disk space.
#[derive(Debug, Default)]
pub(crate) struct DeletedRows(BTreeMap<GroupAndKind, Span>);

impl DeletedRows {
    /// Notes a deleted row, if its size is given or can be estimated.
    pub(crate) fn add(&mut self, key: &[u8], bytes: Option<u64>) {
        let Ok((group, kind)) = keys::read_head(key) else { return };
        let typical = TYPICAL_BYTES.iter().find(|(known, _)| *known == kind);
        if let Some(bytes) = bytes.or(typical.map(|(_, bytes)| *bytes)) {
            self.extend((group.0, kind as u8), key, key, bytes);
        }
    }

    /// The first and the last key of each kind in each group.
    pub(in crate::db) fn into_ranges(self) -> Vec<Bounds> {
        self.0.into_values().map(|span| (span.first, span.last)).collect()
    }

    fn extend(&mut self, kind: GroupAndKind, first: &[u8], last: &[u8], bytes: u64) {
        let span = self.0.entry(kind).or_insert_with(|| Span {
            first: first.to_vec(),
            last: last.to_vec(),
            bytes: 0,
            quiet_ticks: 0,
        });
        if first < &span.first[..] {
            first.clone_into(&mut span.first);
        }
        if last > &span.last[..] {
            last.clone_into(&mut span.last);
        }
        (span.bytes, span.quiet_ticks) = (span.bytes + bytes, 0);
    }

    /// Counts a tick, and returns the spans that have `bytes_min`.
    fn tick(&mut self, bytes_min: u64) -> Vec<(GroupAndKind, Span)> {
        for span in self.0.values_mut() {
            span.quiet_ticks = span.quiet_ticks.saturating_add(1);
        }
        let large = self.0.iter().filter(|(_, span)| span.bytes >= bytes_min);
        large.map(|(kind, span)| (*kind, span.clone())).collect()
    }
}

/// Ranges whose rows were all deleted.
#[derive(Debug, Default)]
pub(crate) struct RemovedRanges {
    pub(crate) ranges: Vec<Bounds>,
    /// Approximate bytes of the rows.
    pub(crate) bytes: u64,
}

/// The deleted rows of a database.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    rows: DeletedRows,
    removed: RemovedRanges,
    /// No snapshot of the database from this sequence number on shows the rows.
    sequence: u64,
    ticks: u64,
    /// Ticks for which a compaction has been worth its cost.
    waited_ticks: u32,
}

impl Backlog {
    /// Whether ranges were removed, or the deleted rows have `bytes_min`.
    pub(super) fn is_worth(&self, bytes_min: u64) -> bool {
        !self.removed.ranges.is_empty() || self.row_bytes() >= bytes_min
    }

    fn row_bytes(&self) -> u64 {
        self.rows.0.values().map(|span| span.bytes).sum()
    }

    /// Takes the `spans` that have waited long enough, if together they free `bytes_min`.
    fn take_due(
        &mut self,
        mut spans: Vec<(GroupAndKind, Span)>,
        urgency: Urgency,
        bytes_min: u64,
    ) -> Vec<Bounds> {
        let are_enough = |spans: &[(GroupAndKind, Span)]| {
            spans.iter().map(|(_, span)| span.bytes).sum::<u64>() >= bytes_min
        };
        // A few old deletions must not start the compaction in the middle of many new ones. A busy
        // database has a higher minimum, so a burst of writes only suspends the count.
        if are_enough(&spans) {
            self.waited_ticks += 1;
        } else if urgency != Urgency::Busy {
            self.waited_ticks = 0;
        }
        if self.waited_ticks >= urgency.wait_ticks_max() {
            self.waited_ticks = 0;
        } else {
            spans.retain(|(_, span)| span.quiet_ticks >= urgency.quiet_ticks_min());
        }
        if !are_enough(&spans) {
            return Vec::new();
        }
        let taken = spans.iter().filter_map(|(kind, _)| self.rows.0.remove(kind));
        taken.map(|span| (span.first, span.last)).collect()
    }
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

    /// Remembers the ranges that a batch has removed.
    pub(crate) fn record_removed(&self, removed: RemovedRanges) {
        if !removed.ranges.is_empty() {
            let mut backlog = self.deleted.lock();
            backlog.removed.ranges.extend(removed.ranges);
            backlog.removed.bytes += removed.bytes;
            backlog.sequence = self.db().latest_sequence_number();
        }
    }

    /// Forgets the removed ranges that have been compacted.
    pub(in crate::db) fn forget_removed(&self, is_compacted: impl Fn(&Bounds) -> bool) {
        let removed = &mut self.deleted.lock().removed;
        removed.ranges.retain(|range| !is_compacted(range));
        if removed.ranges.is_empty() {
            removed.bytes = 0;
        }
    }

    /// Counts a tick. Takes the ranges that are due if they free `bytes_min`, and returns them with
    /// the sequence number of the last deletion.
    pub(in crate::db) fn take_deleted(
        &self,
        urgency: Urgency,
        bytes_min: u64,
    ) -> (Vec<Bounds>, u64) {
        let mut backlog = self.deleted.lock();
        backlog.ticks += 1;
        let (tick, mut spans) = (backlog.ticks, backlog.rows.tick(bytes_min / RANGE_DIVISOR));
        // Batches must not wait while the tables are read.
        drop(backlog);
        if tick == RECOVERY_TICK {
            self.record_deleted(self.stored_deletions());
        }
        spans.retain(|(_, span)| {
            let cost = self.table_bytes(&(span.first.clone(), span.last.clone()));
            cost <= span.bytes * urgency.cost_max()
        });
        let mut backlog = self.deleted.lock();
        let mut ranges = backlog.take_due(spans, urgency, bytes_min);
        let RemovedRanges { ranges: removed, bytes } = &backlog.removed;
        if urgency >= Urgency::Scarce || *bytes >= bytes_min || removed.len() >= RANGES_MAX {
            ranges.extend(std::mem::take(&mut backlog.removed).ranges);
        }
        (ranges, backlog.sequence)
    }

    /// An upper estimate from the tombstones in the tables, whose kinds are unknown.
    fn stored_deletions(&self) -> DeletedRows {
        let mut tables = self.db().live_files().unwrap_or_default();
        tables.retain(|table| table.num_deletions > 0);
        let mut rows = DeletedRows::default();
        for group in self.open_machines().iter().map(|machine| machine.group()) {
            for (kind, bytes) in TYPICAL_BYTES {
                let range = keys::kind_bounds(group, kind);
                for table in &tables {
                    if let Some((first, last)) = overlap(table, &range) {
                        let bytes = if kind == Kind::Body { INLINE_MAX } else { bytes };
                        let bytes = bytes * table.num_deletions;
                        rows.extend((group.0, kind as u8), &first, &last, bytes);
                    }
                }
            }
        }
        rows
    }

    pub(crate) fn deleted_metric(&self) -> MetricFamily {
        let mut family = MetricFamily::gauge(
            "ranch_state_deleted_bytes",
            "Estimated bytes of deleted rows that wait for a compaction.",
        );
        let backlog = self.deleted.lock();
        family.push(&[], (backlog.row_bytes() + backlog.removed.bytes) as f64);
        family
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bursts_of_writes_do_not_restart_the_wait() {
        let mut backlog = Backlog::default();
        let compacted = (1..=300_u32).find(|tick| {
            let urgency = if tick.is_multiple_of(30) { Urgency::Busy } else { Urgency::Idle };
            let bytes_min = if urgency == Urgency::Busy { 1_000 } else { 1 };
            backlog.rows.extend((1, 0), b"a", b"z", 1);
            let spans = backlog.rows.tick(1);
            !backlog.take_due(spans, urgency, bytes_min).is_empty()
        });
        assert_eq!(compacted, Some(62), "after 60 idle ticks and two busy ones");
    }
}
