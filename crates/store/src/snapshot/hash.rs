//! The hash of all rows of a group as of one index. A replica whose hash differs from the others'
//! has diverged.
//!
//! All kinds of rows are compared, since only log entries create them: totals, request ids,
//! uploads, the clock and the membership as well as scrolls. A kind that may differ between
//! replicas would have to be excluded in [`is_compared`], and nowhere else.
//!
//! The hash covers what clients would get, which may come from a cache. So a [`FileCheck`] reads
//! the same rows from the disk, at the same pace. The pass also [audits](super::audit) the counts
//! of parts, which a bug would make wrong on all replicas alike.

use std::sync::Arc;
use std::time::Duration;

use ranch_proto::ids::GroupId;
use xxhash_rust::xxh3::Xxh3Default;

use crate::db::file_check::FileCheck;
use crate::db::store::StateStore;
use crate::db::view::View;
use crate::error::StateError;
use crate::keys::{self, Kind};
use crate::snapshot::applied;
use crate::snapshot::audit::Auditor;
use crate::snapshot::row_hasher::RowHasher;

/// Bytes of rows read between two calls of the rate limiter.
const STEP_BYTES: usize = 256 << 10;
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

/// Whether replicas must have the same rows of a kind.
const fn is_compared(_kind: u8) -> bool {
    true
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
    let result = wait_and_hash(store, group, index, wait, limit_rate);
    result.inspect_err(|error| store.record_damage(error))
}

fn wait_and_hash(
    store: &StateStore,
    group: GroupId,
    index: u64,
    wait: Duration,
    limit_rate: impl FnMut(usize) -> bool,
) -> Result<HashAt, StateError> {
    let Some(progress) = store.progress(group) else { return Ok(HashAt::Stopped) };
    let mut barrier = progress.barriers().register(index);
    let mut snapshot = View::snapshot(store);
    let mut applied_index = index_in(&snapshot, group)?;
    if applied_index < index {
        drop(snapshot);
        let pause = barrier.wait(wait);
        snapshot = View::snapshot(store);
        drop(pause);
        applied_index = index_in(&snapshot, group)?;
    }
    // Closing the group waits until this handle is dropped.
    drop(barrier);
    drop(progress);
    match applied_index.cmp(&index) {
        std::cmp::Ordering::Less => Ok(HashAt::Behind(applied_index)),
        std::cmp::Ordering::Greater => Ok(HashAt::Past(applied_index)),
        std::cmp::Ordering::Equal => {
            let mut auditor = Auditor::new(&snapshot, group);
            let files = FileCheck::new(store, keys::shard_bounds(group));
            let Some(kinds) = hash_rows(&snapshot, group, &mut auditor, files, limit_rate)? else {
                return Ok(HashAt::Stopped);
            };
            let (hash, miscounted) = (combine(&kinds), auditor.finish().problems);
            Ok(HashAt::Hash(StateHash { index, hash, kinds, miscounted }))
        }
    }
}

fn index_in(snapshot: &View<'_>, group: GroupId) -> Result<u64, StateError> {
    Ok(applied(snapshot, group)?.last.map_or(0, |id| id.index))
}

/// The hashes of all kinds; `None` if the rate limiter stopped the work.
fn hash_rows(
    snapshot: &View<'_>,
    group: GroupId,
    auditor: &mut Auditor<'_>,
    mut files: FileCheck<'_>,
    mut limit_rate: impl FnMut(usize) -> bool,
) -> Result<Option<Vec<KindHash>>, StateError> {
    let mut options = StateStore::range(keys::shard_bounds(group));
    options.fill_cache(false);
    options.set_verify_checksums(true);
    let mut kinds = Vec::new();
    let mut current: Option<(u8, RowHasher)> = None;
    let (mut bytes, mut charged_bytes) = (0, 0);
    let mut continues = limit_rate(0);
    snapshot.rows_with(options).for_each(|key, value| {
        if !continues {
            return Ok(false);
        }
        let kind = *key.get(KIND_AT).ok_or(StateError::Row { what: "unknown" })?;
        if current.as_ref().is_some_and(|(of, _)| *of != kind) {
            kinds.extend(current.take().map(finish_kind));
        }
        if is_compared(kind) {
            current.get_or_insert_with(|| (kind, RowHasher::default())).1.add(key, value);
        }
        auditor.add(key, value);
        bytes += key.len() + value.len();
        if bytes >= STEP_BYTES {
            charged_bytes += bytes;
            continues = limit_rate(std::mem::take(&mut bytes));
            if files.read_bytes() < charged_bytes {
                files.step()?;
            }
        }
        Ok(true)
    })?;
    // The files may still have many rows whose deletion has not been flushed.
    while continues && files.step()? {
        continues = limit_rate(files.read_bytes().saturating_sub(charged_bytes));
        charged_bytes = charged_bytes.max(files.read_bytes());
    }
    kinds.extend(current.map(finish_kind));
    Ok(continues.then_some(kinds))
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
        Kind::from_byte(kind).map_or_else(|| format!("{kind:#04x}"), |kind| format!("{kind:?}"))
    }
}
