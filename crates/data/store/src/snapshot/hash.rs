//! The hash of all rows of a group as of one index. A replica whose hash differs from the others'
//! has diverged.
//!
//! All kinds of rows are compared, since only log entries create them: totals, request ids,
//! uploads, the clock and the membership as well as scrolls.
//!
//! Caches hide damaged files. So the hash begins a [`Flush`] at its index, and reads the rows from
//! the disk. If that fails, it reads a database snapshot, and a [`FileCheck`] reads the same rows
//! from the disk. The pass also [audits](super::audit) the counts of parts, which a bug would make
//! wrong on all replicas alike.
//!
//! The database keeps deleted rows while a hash reads its snapshot, so a large shard is hashed in
//! slices. Where a slice ends depends only on the rows, and must be the same in every release.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ranch_proto::ids::GroupId;
use ranch_proto::schema::RowSlice;
use xxhash_rust::xxh3::Xxh3Default;

use crate::db::disk::file_check::{FileCheck, Flush};
use crate::db::inbox::has_receipts;
use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::keys::{self, Kind};
use crate::snapshot::applied;
use crate::snapshot::audit::{Auditor, PROBLEMS_MAX, audit_tenant};
use crate::snapshot::row_hasher::RowHasher;

/// Bytes of rows read between two calls of the rate limiter.
const STEP_BYTES: usize = 256 << 10;
/// Bytes that each of a tenant's scrolls adds to the slice that audits the tenant.
const AUDIT_BYTES_PER_SCROLL: u64 = 1 << 10;
/// A tenant's audit is given up when it has read as much as this many slices.
const AUDIT_SLICES_MAX: u64 = 16;
/// Position of the kind in a key, after the group.
const KIND_AT: usize = 4;

/// The hash of a group's rows as of one index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateHash {
    /// The last entry applied to the rows.
    pub index: u64,
    /// XXH3-128 over the hashes of all kinds.
    pub hash: [u8; 16],
    /// The kinds that have rows, so that a difference can be attributed.
    pub kinds: Vec<KindHash>,
    /// The problems that the audit has found.
    pub miscounted: Vec<String>,
    /// Where the next slice begins; empty if no rows are left.
    pub next: Vec<u8>,
}

/// The hash of all rows of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KindHash {
    /// The byte of the kind in keys.
    pub kind: u8,
    /// Number of rows.
    pub rows: u64,
    /// XXH3-128 over keys and values in order.
    pub hash: [u8; 16],
}

/// Result of [`hash_at`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HashAt {
    /// The hash as of the requested index.
    Hash(StateHash),
    /// A later index is applied already.
    Past(u64),
    /// When the wait ended, only this index was applied.
    Behind(u64),
    /// The group has no open state machine here, or the rate limiter stopped the work.
    Stopped,
}

/// Hashes the rows of `group` as they are when exactly `index` is applied. Waits for that index for
/// at most `wait`. `limit_rate` is called before the first row, and then repeatedly with the bytes
/// read since the last call. It may block, and returns whether to continue. Blocks, possibly for a
/// long time.
///
/// # Errors
/// When rows cannot be read, or their files are damaged. The damage is recorded.
pub fn hash_at(
    store: &Arc<StateStore>,
    group: GroupId,
    index: u64,
    wait: Duration,
    limit_rate: impl FnMut(usize) -> bool,
) -> Result<HashAt, StateError> {
    hash_slice_at(store, group, index, None, wait, limit_rate)
}

/// As [`hash_at`], but only for the rows of `slice` if there is one.
pub fn hash_slice_at(
    store: &Arc<StateStore>,
    group: GroupId,
    index: u64,
    slice: Option<&RowSlice>,
    wait: Duration,
    limit_rate: impl FnMut(usize) -> bool,
) -> Result<HashAt, StateError> {
    let result = wait_and_hash(store, group, index, slice, wait, limit_rate);
    result.inspect_err(|error| store.record_damage(error))
}

fn wait_and_hash(
    store: &StateStore,
    group: GroupId,
    index: u64,
    slice: Option<&RowSlice>,
    wait: Duration,
    mut limit_rate: impl FnMut(usize) -> bool,
) -> Result<HashAt, StateError> {
    let Some(progress) = store.progress(group) else { return Ok(HashAt::Stopped) };
    let mut barrier = progress.barriers().register(index);
    let mut snapshot = View::snapshot(store);
    let mut applied_index = index_in(&snapshot, group)?;
    let mut pause = None;
    if applied_index < index {
        drop(snapshot);
        pause = barrier.wait(wait);
        snapshot = View::snapshot(store);
        applied_index = index_in(&snapshot, group)?;
    }
    let flush = if applied_index == index { Flush::begin(store) } else { None };
    drop(pause);
    // Closing the group waits until this handle is dropped.
    drop(barrier);
    drop(progress);
    match applied_index.cmp(&index) {
        std::cmp::Ordering::Less => Ok(HashAt::Behind(applied_index)),
        std::cmp::Ordering::Greater => Ok(HashAt::Past(applied_index)),
        // A half-received snapshot has added parts that no entry has.
        std::cmp::Ordering::Equal if has_receipts(&snapshot, group)? => Ok(HashAt::Stopped),
        std::cmp::Ordering::Equal => {
            let mut hash = |flushed: Option<&View<'_>>| {
                hash_rows(store, (&snapshot, flushed), group, slice, &mut limit_rate)
            };
            let from_files = |files: &View<'_>| {
                let is_same = index_in(files, group)? == index && !has_receipts(files, group)?;
                is_same.then(|| hash(Some(files))).transpose()
            };
            flush.and_then(|flush| flush.read(from_files)).map_or_else(|| hash(None), Ok)
        }
    }
}

fn index_in(snapshot: &View<'_>, group: GroupId) -> Result<u64, StateError> {
    Ok(applied(snapshot, group)?.last.map_or(0, |id| id.index))
}

/// Calls a rate limiter once for each [`STEP_BYTES`].
struct Pace<F> {
    limit_rate: F,
    uncharged_bytes: usize,
    continues: bool,
}

impl<F: FnMut(usize) -> bool> Pace<F> {
    fn charge(&mut self, bytes: usize) -> bool {
        self.uncharged_bytes += bytes;
        if self.continues && self.uncharged_bytes >= STEP_BYTES {
            self.continues = (self.limit_rate)(std::mem::take(&mut self.uncharged_bytes));
        }
        self.continues
    }
}

/// Reads the rows from the `flushed` files if there are any. They must equal those of `snapshot`.
fn hash_rows(
    store: &StateStore,
    (snapshot, flushed): (&View<'_>, Option<&View<'_>>),
    group: GroupId,
    slice: Option<&RowSlice>,
    mut limit_rate: impl FnMut(usize) -> bool,
) -> Result<HashAt, StateError> {
    let mut pace = Pace { continues: limit_rate(0), limit_rate, uncharged_bytes: 0 };
    let (from, size_max) = slice.map_or((&[][..], u64::MAX), |it| (&it.from[..], it.bytes));
    let mut bounds = (keys::moved_key(group, from), keys::shard_bounds(group).1);
    let mut files = FileCheck::new(store, bounds.clone());
    if flushed.is_some() {
        files.end_at(&bounds.0);
    }
    let mut auditor = Auditor::new(snapshot, group);
    let (mut hashers, mut miscounted) = (BTreeMap::<u8, RowHasher>::new(), Vec::new());
    let (mut bytes, mut audit_size, mut next) = (0, 0, Vec::new());
    flushed.unwrap_or(snapshot).for_each_uncached(bounds.clone(), |key, value| {
        let kind = *key.get(KIND_AT).ok_or(StateError::Row { what: "unknown" })?;
        hashers.entry(kind).or_default().add(key, value);
        if slice.is_none() || kind == Kind::Part as u8 {
            auditor.add(key, value);
        } else if let Some((Kind::Usage, tenant)) = keys::tenant_of(key) {
            let mut left = size_max.saturating_mul(AUDIT_SLICES_MAX);
            let goes_on = |bytes| {
                left = left.saturating_sub(bytes as u64);
                pace.charge(bytes) && left > 0
            };
            let tenant = String::from_utf8_lossy(tenant);
            miscounted.extend(audit_tenant(snapshot, group, &tenant, goes_on)?);
            if left == 0 {
                tracing::warn!(%group, %tenant, "too large to audit; raise verify_rate_mb_s");
            }
            let scrolls = UsageRow::decode(value).map_or(0, |usage| usage.scrolls);
            audit_size += scrolls.min(size_max) * AUDIT_BYTES_PER_SCROLL;
        }
        bytes += key.len() + value.len();
        if files.read_bytes() + STEP_BYTES <= bytes {
            files.step()?;
        }
        if bytes as u64 + audit_size >= size_max {
            bounds.1 = [key, &[0]].concat();
            next = keys::without_group(&bounds.1).to_vec();
        }
        Ok(pace.charge(key.len() + value.len()) && next.is_empty())
    })?;
    // The files may still have many rows whose deletion has not been flushed.
    files.end_at(&bounds.1);
    while pace.continues && files.step()? {
        pace.charge(files.read_bytes().saturating_sub(bytes));
        bytes = bytes.max(files.read_bytes());
    }
    if !pace.continues {
        return Ok(HashAt::Stopped);
    }
    miscounted.extend(match slice {
        Some(_) => auditor.finish_parts(bounds)?,
        None => auditor.finish().problems,
    });
    miscounted.truncate(PROBLEMS_MAX);
    let kinds: Vec<_> = hashers.into_iter().map(finish_kind).collect();
    let (index, hash) = (index_in(snapshot, group)?, combine(&kinds));
    Ok(HashAt::Hash(StateHash { index, hash, kinds, miscounted, next }))
}

fn finish_kind((kind, rows): (u8, RowHasher)) -> KindHash {
    KindHash { kind, rows: rows.count(), hash: rows.finish() }
}

fn combine(kinds: &[KindHash]) -> [u8; 16] {
    let mut hash = Xxh3Default::new();
    for kind in kinds {
        hash.update(&[kind.kind]);
        hash.update(&kind.rows.to_be_bytes());
        hash.update(&kind.hash);
    }
    hash.digest128().to_be_bytes()
}

impl KindHash {
    /// The name of a kind of rows, or its byte if this version does not know it.
    #[must_use]
    pub fn name(kind: u8) -> String {
        Kind::from_repr(kind).map_or_else(|| format!("{kind:#04x}"), |kind| format!("{kind:?}"))
    }
}
