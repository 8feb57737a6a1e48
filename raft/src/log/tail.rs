//! The in-memory view of one group's log: its range of indexes, its vote and its newest entries.
//!
//! Reads are limited by this view. The database follows it through the write queue. For a moment it
//! may still contain entries that were truncated or purged here, or lack entries that were appended
//! here. Readers see neither, because
//! - they read nothing outside of `first..end`, and
//! - an entry leaves the cache only after the append that added it is durable. So an entry that is
//!   not cached is in the database, which has the last entry appended at that index.

use std::collections::VecDeque;
use std::ops::Range;

use super::record::RecordHash;
use super::size_index::LogSizeIndex;
use crate::types::{Entry, LogId, Vote};

/// Maximum number of cached entries whose sizes are added up for one call.
const SUMMED_MAX: u64 = 1_024;

/// An entry in memory.
#[derive(Debug)]
pub(super) struct CachedEntry {
    /// The entry. Its payload shares memory with the record that is written.
    pub(super) entry: Entry,
    /// Length of its record.
    pub(super) bytes: usize,
    pub(super) hash: RecordHash,
    /// Number of the append that added it, within the group.
    pub(super) append: u64,
}

impl CachedEntry {
    fn memory_bytes(&self) -> usize {
        self.bytes + size_of::<Self>()
    }
}

/// The range of indexes and the newest entries of a group's log.
#[derive(Debug, Default)]
pub(super) struct Tail {
    pub(super) vote: Option<Vote>,
    /// Whether the group was removed. If so, nothing may be written any more.
    pub(super) is_removed: bool,
    last_purged: Option<LogId>,
    /// The log contains the indexes `first..end`.
    first: u64,
    end: u64,
    last_log_id: Option<LogId>,
    /// Hash of the last entry's record; `None` if there is no entry or its hash is unknown.
    last_hash: Option<RecordHash>,
    /// Incremented by each truncation and purge, so that a slow reader notices them.
    version: u64,
    /// Number of appends so far.
    appends: u64,
    /// The entries `end - cache.len()..end`.
    cache: VecDeque<CachedEntry>,
    cached_bytes: usize,
    sizes: LogSizeIndex,
}

/// Where to read a range of entries from.
#[derive(Debug)]
pub(super) struct ReadPlan {
    /// Version of the tail that the plan was made for.
    pub(super) version: u64,
    /// Indexes to read from the database. They precede those of `cached`.
    pub(super) disk: Range<u64>,
    /// Entries from memory.
    pub(super) cached: Vec<Entry>,
}

/// What the database contains of a group's log when the store is opened.
#[derive(Debug, Default)]
pub(super) struct RecoveredLog {
    pub(super) vote: Option<Vote>,
    pub(super) purged: Option<LogId>,
    pub(super) committed: Option<LogId>,
    /// Indexes of the entries.
    pub(super) entries: Range<u64>,
    /// Id of the last entry, or of the last purged one if there is none.
    pub(super) last: Option<LogId>,
    /// Hash of the last entry's record.
    pub(super) last_hash: Option<RecordHash>,
    pub(super) sizes: LogSizeIndex,
}

impl Tail {
    pub(super) fn new(recovered: &RecoveredLog) -> Self {
        Self {
            vote: recovered.vote,
            last_purged: recovered.purged,
            first: recovered.entries.start,
            end: recovered.entries.end,
            last_log_id: recovered.last,
            last_hash: recovered.last_hash,
            sizes: recovered.sizes.clone(),
            ..Self::default()
        }
    }

    /// Id of the last purged entry.
    pub(super) fn last_purged(&self) -> Option<LogId> {
        self.last_purged
    }

    /// Id of the last entry, or of the last purged one if the log is empty.
    pub(super) fn last_log_id(&self) -> Option<LogId> {
        self.last_log_id
    }

    /// Hash of the last entry's record; `None` if there is no entry or its hash is unknown.
    pub(super) fn last_hash(&self) -> Option<RecordHash> {
        self.last_hash
    }

    /// Sets the hash of the last entry's record.
    pub(super) fn set_last_hash(&mut self, hash: RecordHash) {
        self.last_hash = Some(hash);
    }

    /// Index of the last entry if the hash of its record is unknown.
    pub(super) fn last_index_without_hash(&self) -> Option<u64> {
        (self.last_hash.is_none() && self.first < self.end).then(|| self.end - 1)
    }

    /// Index after the last entry.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Bytes of this group in the cache.
    pub(super) fn cached_bytes(&self) -> usize {
        self.cached_bytes
    }

    /// Size of the entries after `index`. It is exact for the newest entries, and otherwise as in
    /// [`LogSizeIndex::bytes_after`].
    pub(super) fn bytes_after(&self, index: u64) -> u64 {
        let count = self.end.saturating_sub(index + 1);
        if count > SUMMED_MAX.min(self.cache.len() as u64) {
            return self.sizes.bytes_after(index);
        }
        self.cache.iter().rev().take(count as usize).map(|cached| cached.bytes as u64).sum()
    }

    /// See [`LogSizeIndex::purge_index_for_size`].
    pub(super) fn purge_index_for_size(&self, bytes: u64) -> Option<u64> {
        self.sizes.purge_index_for_size(bytes)
    }

    /// Whether the group has a vote or a log.
    pub(super) fn has_data(&self) -> bool {
        !self.is_removed && (self.vote.is_some() || self.last_log_id.is_some())
    }

    /// Index that the next entry must have; `None` for a new log, which may begin anywhere.
    pub(super) fn next_index(&self) -> Option<u64> {
        (self.last_log_id.is_some() || self.first < self.end).then_some(self.end)
    }

    /// Number of the next append.
    pub(super) fn next_append(&self) -> u64 {
        self.appends + 1
    }

    /// Adds entries, whose first index must be [`Self::next_index`]. Returns the number of bytes
    /// added to the cache.
    pub(super) fn append(&mut self, entries: &mut Vec<CachedEntry>) -> usize {
        self.appends += 1;
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return 0 };
        if self.first == self.end {
            self.first = first.entry.log_id.index;
        }
        self.end = last.entry.log_id.index + 1;
        self.last_log_id = Some(last.entry.log_id);
        self.last_hash = Some(last.hash);
        let added = entries.iter().map(CachedEntry::memory_bytes).sum();
        self.cached_bytes += added;
        for cached in &*entries {
            self.sizes.append(cached.entry.log_id.index, cached.bytes);
        }
        let append = self.appends;
        self.cache.extend(entries.drain(..).map(|cached| CachedEntry { append, ..cached }));
        added
    }

    /// Removes all entries after `after`. Returns their indexes and the bytes freed in the cache.
    pub(super) fn truncate(&mut self, after: Option<LogId>) -> (Range<u64>, usize) {
        let end = after.map_or(self.first, |id| id.index + 1).clamp(self.first, self.end);
        let removed = end..self.end;
        if removed.is_empty() {
            return (removed, 0);
        }
        let count = usize::try_from(self.end - end).unwrap_or(usize::MAX);
        let kept = self.cache.len().saturating_sub(count);
        let freed = self.cache.drain(kept..).map(|cached| cached.memory_bytes()).sum();
        self.cached_bytes -= freed;
        self.end = end;
        self.sizes.truncate(end);
        self.last_log_id = if end > self.first { after } else { self.last_purged };
        self.last_hash = self.cache.back().map(|cached| cached.hash);
        self.version += 1;
        (removed, freed)
    }

    /// Removes all entries up to and including `upto`. Returns their indexes and the bytes freed in
    /// the cache; `None` if they had been purged before.
    pub(super) fn purge(&mut self, upto: LogId) -> Option<(Range<u64>, usize)> {
        if self.last_purged.is_some_and(|purged| purged.index >= upto.index) {
            return None;
        }
        let first = upto.index + 1;
        let removed = self.first..first.clamp(self.first, self.end);
        let count = removed.end.saturating_sub(self.cache_start());
        let count = usize::try_from(count).unwrap_or(usize::MAX).min(self.cache.len());
        let freed = self.cache.drain(..count).map(|cached| cached.memory_bytes()).sum();
        self.cached_bytes -= freed;
        self.last_purged = Some(upto);
        self.sizes.purge(upto.index);
        self.first = first;
        if self.end <= first {
            self.end = first;
            self.last_log_id = Some(upto);
            self.last_hash = None;
        }
        self.version += 1;
        Some((removed, freed))
    }

    /// Removes everything, because the group is removed. Returns the bytes freed in the cache.
    pub(super) fn remove(&mut self) -> usize {
        let freed = self.cached_bytes;
        *self = Self { is_removed: true, version: self.version + 1, ..Self::default() };
        freed
    }

    /// Evicts the oldest entries from the cache until `bytes` are freed, but only entries of
    /// appends up to number `durable_append`. Returns the bytes freed.
    pub(super) fn evict(&mut self, bytes: usize, durable_append: u64) -> usize {
        let mut freed = 0;
        while freed < bytes
            && self.cache.front().is_some_and(|cached| cached.append <= durable_append)
        {
            freed += self.cache.pop_front().map_or(0, |cached| cached.memory_bytes());
        }
        self.cached_bytes -= freed;
        freed
    }

    /// Index of the first cached entry.
    fn cache_start(&self) -> u64 {
        self.end - self.cache.len() as u64
    }

    /// Plans a read of the existing entries in `range`. With `bytes_max`, the plan has as many
    /// entries from the start of the range as fit, but at least one. Then a read that begins in the
    /// database does not continue in the cache.
    pub(super) fn plan_read(&self, range: Range<u64>, bytes_max: Option<usize>) -> ReadPlan {
        let from = range.start.max(self.first);
        let to = range.end.min(self.end).max(from);
        let cache_start = self.cache_start();
        let disk = from..to.min(cache_start).max(from);
        let mut plan = ReadPlan { version: self.version, disk, cached: Vec::new() };
        let cached = from.max(cache_start)..to;
        if cached.is_empty() || (bytes_max.is_some() && !plan.disk.is_empty()) {
            return plan;
        }
        // The cast is safe: a position in the cache fits into usize, because its entries are in
        // memory.
        let skip = (cached.start - cache_start) as usize;
        let entries = self.cache.range(skip..(cached.end - cache_start) as usize);
        let count = bytes_max.map_or(entries.len(), |max| count_fitting(entries.clone(), max));
        plan.cached.reserve_exact(count);
        plan.cached.extend(entries.take(count).map(|cached| cached.entry.clone()));
        plan
    }

    /// Whether there was no truncation or purge since `plan` was made.
    pub(super) fn is_current(&self, plan: &ReadPlan) -> bool {
        self.version == plan.version
    }
}

/// Number of entries whose records fit into `bytes_max`, but at least one.
fn count_fitting<'a>(entries: impl Iterator<Item = &'a CachedEntry>, bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fits = |cached: &&CachedEntry| {
        bytes += cached.bytes;
        bytes <= bytes_max
    };
    entries.take_while(fits).count().max(1)
}

#[cfg(test)]
mod tests;
