//! Caches the body rows that reads and writes look up, including the absence of a row.
//!
//! **A hit returns what the database has at that moment.** Keys are hashed to *gates*. A change
//! closes the gates of its keys before it writes to the database, and opens them afterwards. While
//! a gate is closed, lookups of its keys ask the database. A lookup adds its row only if no change
//! has closed the gate in the meantime. The cache thus never shows an older row than an iterator
//! has shown, nor a newer one than the database has.
//!
//! A change replaces the rows that are cached, and adds none. So bulk writes, which find their rows
//! with iterators, leave the cache as it is. Database snapshots and iterators never use it.

use std::hash::{BuildHasher as _, RandomState};
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use indexmap::IndexMap;
use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxBuildHasher;

use crate::db::write::row_changes::RowChange;
use crate::keys::{self, Kind};

/// Number of parts with their own lock, and the gates of each.
const PARTS: usize = 16;
const GATES: usize = 256;
/// Maximum size of a cached row, in bytes. Only earlier releases have written larger body rows.
const ROW_BYTES_MAX: usize = 8 << 10;
/// Memory of a cached row besides its key and value, in bytes.
const OVERHEAD_BYTES: usize = 128;

/// The row cache of a node.
pub(crate) struct RowCache {
    /// Has a random key, because clients choose the keys of rows.
    hasher: RandomState,
    parts: Box<[Mutex<Part>]>,
    last_change: AtomicU64,
}

struct Part {
    /// By the hash of their keys.
    rows: IndexMap<u64, CachedRow, FxBuildHasher>,
    bytes: usize,
    bytes_max: usize,
    /// The position in `rows` that an eviction examines next.
    hand: usize,
    gates: [Gate; GATES],
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Gate {
    /// The number of the last change that has closed the gate.
    last_change: u64,
    /// How often running changes have closed it.
    closed: u32,
    /// Several changes have closed it together, so their order in the database is unknown.
    is_contended: bool,
}

/// A key, followed by its value.
#[derive(Clone)]
pub(crate) struct CachedRow {
    bytes: Arc<[u8]>,
    key_bytes: u32,
    exists: bool,
    /// Whether it was added or found since an eviction last examined it.
    is_used: bool,
}

/// The result of [`RowCache::get`].
pub(crate) enum Lookup {
    Hit(Option<CachedRow>),
    /// The database must be asked. With a ticket, its answer may be [added](RowCache::fill).
    Miss(Option<Ticket>),
}

/// The state of a key's open gate before the database was asked.
pub(crate) struct Ticket {
    hash: u64,
    gate: Gate,
}

impl RowCache {
    pub(crate) fn new(bytes: usize) -> Self {
        let part = || {
            let (rows, gates) = (IndexMap::default(), [Gate::default(); GATES]);
            Mutex::new(Part { rows, bytes: 0, bytes_max: bytes / PARTS, hand: 0, gates })
        };
        let parts = std::iter::repeat_with(part).take(PARTS).collect();
        Self { hasher: RandomState::new(), parts, last_change: AtomicU64::new(0) }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.lock().bytes as u64).sum()
    }

    pub(crate) fn get(&self, key: &[u8]) -> Lookup {
        let Some(hash) = self.hash(key) else { return Lookup::Miss(None) };
        let mut part = self.part(hash);
        let gate = *part.gate(hash);
        if gate.closed > 0 {
            return Lookup::Miss(None);
        }
        let Some(row) = part.rows.get_mut(&hash).filter(|row| row.key() == key) else {
            return Lookup::Miss(Some(Ticket { hash, gate }));
        };
        row.is_used = true;
        Lookup::Hit(row.exists.then(|| row.clone()))
    }

    /// Adds what the database has returned after a miss, unless that may have changed since.
    pub(crate) fn fill(&self, Ticket { hash, gate }: Ticket, key: &[u8], value: Option<&[u8]>) {
        let Some(row) = CachedRow::new(key, value) else { return };
        let mut part = self.part(hash);
        if *part.gate(hash) == gate {
            part.insert(hash, row);
        }
    }

    /// Closes the gates of these changes. The caller then writes them, and ends the result.
    pub(crate) fn begin_change<'k>(
        &self,
        changes: impl Iterator<Item = RowChange<'k>>,
    ) -> RunningChange<'_> {
        let number = self.last_change.fetch_add(1, Relaxed) + 1;
        let mut running = RunningChange { cache: self, hashes: Vec::new(), clears: false };
        for change in changes {
            let (key, new) = match change {
                RowChange::Put { key, value } => (key, Some(Some(value))),
                RowChange::Delete { key } => (key, Some(None)),
                RowChange::Merge { key } => (key, None),
                RowChange::DeleteRange { low, high } if !may_have_bodies(low, high) => continue,
                RowChange::DeleteRange { .. } | RowChange::Unknown => {
                    running.close_all(number);
                    break;
                }
            };
            let Some(hash) = self.hash(key) else { continue };
            let mut part = self.part(hash);
            part.gate(hash).close(number);
            running.hashes.push(hash);
            if part.rows.contains_key(&hash) {
                match new.and_then(|value| CachedRow::new(key, value)) {
                    Some(row) => part.insert(hash, row),
                    None => part.remove(hash),
                }
            }
        }
        running
    }

    /// `None` for a key whose row is never cached.
    fn hash(&self, key: &[u8]) -> Option<u64> {
        matches!(keys::read_head(key), Ok((_, Kind::Body))).then(|| self.hasher.hash_one(key))
    }

    fn part(&self, hash: u64) -> MutexGuard<'_, Part> {
        self.parts[hash as usize / GATES % PARTS].lock()
    }
}

/// Whether a range may contain body rows. It has none if both ends are in the same group, and have
/// the same kind of key, which is not a body.
fn may_have_bodies(low: &[u8], high: &[u8]) -> bool {
    !matches!(
        (keys::read_head(low), keys::read_head(high)),
        (Ok(low), Ok(high)) if low == high && low.1 != Kind::Body
    )
}

/// A change whose gates are closed. Without [`RunningChange::end`], they stay closed.
#[must_use]
pub(crate) struct RunningChange<'a> {
    cache: &'a RowCache,
    hashes: Vec<u64>,
    /// It has closed all gates, and empties the cache.
    clears: bool,
}

impl RunningChange<'_> {
    fn close_all(&mut self, number: u64) {
        self.clears = true;
        for part in &self.cache.parts {
            part.lock().gates.iter_mut().for_each(|gate| gate.close(number));
        }
    }

    /// Opens the gates, after the database has all of the change or has failed.
    pub(crate) fn end(self, is_written: bool) {
        for hash in self.hashes {
            let mut part = self.cache.part(hash);
            if part.gate(hash).is_contended || !is_written {
                part.remove(hash);
            }
            part.gate(hash).open();
        }
        for part in self.cache.parts.iter().filter(|_| self.clears) {
            let mut part = part.lock();
            (part.rows, part.bytes) = (IndexMap::default(), 0);
            part.gates.iter_mut().for_each(Gate::open);
        }
    }
}

impl Part {
    fn gate(&mut self, hash: u64) -> &mut Gate {
        &mut self.gates[hash as usize % GATES]
    }

    /// Adds or replaces a row. Then evicts rows in turn, but spares each used one once.
    fn insert(&mut self, hash: u64, row: CachedRow) {
        self.bytes += row.memory_bytes();
        self.bytes -= self.rows.insert(hash, row).map_or(0, |old| old.memory_bytes());
        while self.bytes > self.bytes_max {
            self.hand = (self.hand + 1) % self.rows.len();
            if let Some((&hash, row)) = self.rows.get_index_mut(self.hand)
                && !std::mem::take(&mut row.is_used)
            {
                self.remove(hash);
            }
        }
        // Large rows may have displaced many small ones, whose slots nothing counts any more.
        if self.rows.len() < self.rows.capacity() / 4 {
            self.rows.shrink_to(2 * self.rows.len());
        }
    }

    fn remove(&mut self, hash: u64) {
        self.bytes -= self.rows.swap_remove(&hash).map_or(0, |old| old.memory_bytes());
    }
}

impl Gate {
    fn close(&mut self, change: u64) {
        self.is_contended |= self.closed > 0 && self.last_change != change;
        self.last_change = change;
        self.closed += 1;
    }

    fn open(&mut self) {
        self.closed -= 1;
        self.is_contended &= self.closed > 0;
    }
}

impl CachedRow {
    /// `None` if the row is too large.
    fn new(key: &[u8], value: Option<&[u8]>) -> Option<Self> {
        let (exists, value) = (value.is_some(), value.unwrap_or_default());
        (key.len() + value.len() <= ROW_BYTES_MAX).then(|| {
            let bytes = [key, value].concat().into();
            Self { bytes, key_bytes: key.len() as u32, exists, is_used: true }
        })
    }

    fn memory_bytes(&self) -> usize {
        // The allocator rounds sizes up by an eighth on average.
        self.bytes.len() + self.bytes.len() / 8 + OVERHEAD_BYTES
    }

    fn key(&self) -> &[u8] {
        &self.bytes[..self.key_bytes as usize]
    }
}

impl Deref for CachedRow {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[self.key_bytes as usize..]
    }
}

#[cfg(test)]
mod tests;
