//! Reads the rows of a tenant for the shard to which it moves, while the tenant writes.
//!
//! A pass proceeds in steps. Each step takes the keys that have changed together with a database
//! snapshot, sends their rows, and then copies or hashes the next range in that snapshot. So after
//! the changed rows of a step, the target has all earlier ranges exactly as that snapshot has them.
//! No snapshot stays open for long.
//!
//! Hashed parts are the exception. Each is copied with the first list row that names it, so that a
//! file's parts share the target's blob files. In key order, they would be spread over all of them.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use ranch_platform::host;
use ranch_proto::ids::GroupId;
use ranch_proto::limit::Limit;
use ranch_proto::schema::{Handover, HashTenantRows, MovedRow, MovedRows};
use tokio::sync::mpsc;
use xxhash_rust::xxh3::xxh3_128;

use crate::background;
use crate::db::apply::applied::{decode_applied, last_index};
use crate::db::inbox::is_part;
use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::db::write::changed_keys::{KeyTracker, MoveBacklog};
use crate::error::StateError;
use crate::keys::{self, Kind, Transfer};
use crate::read::expiry::ShardExpiry;
use crate::read::reader::ShardReader;
use crate::scrolls::contents::rows::listed_part_key;
use crate::shard::{Clock, decode_fence, digest_after, first_text_number};
use crate::snapshot::row_hasher::RowHasher;

/// Maximum bytes of rows in one command. A longer value is split.
const COMMAND_BYTES: usize = 256 << 10;
/// Bytes that are charged for each row in addition to its size, which limits the time to apply a
/// command.
const ROW_COST: usize = 64;
/// Bytes of rows that one step copies or hashes.
const STEP_BYTES: usize = 4 << 20;
/// Maximum sent parts that a copy remembers, which then take about 4 MiB.
const SENT_PARTS_MAX: usize = 200_000;

const LOST: StateError = StateError::ThreadLost { action: "read a moving tenant" };

/// What a pass reads besides the changed rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MovePass {
    /// All rows.
    Copy,
    /// The hashes of all rows.
    Compare,
    /// Only the changed rows.
    CatchUp,
    /// The rows that are sent last. The tenant's fence must be in the hold state.
    Last,
}

/// What the target must receive next.
#[derive(Clone, Debug, PartialEq)]
pub enum MovePiece {
    /// Rows that have changed since they were copied, or the last rows of the tenant.
    Changed(MovedRows),
    /// Rows of [`MovePass::Copy`], which can be throttled.
    Copied(MovedRows),
    /// A range, and the hash that the target must have for it.
    Hash(HashTenantRows, [u8; 16]),
}

type Item = Result<Option<MovePiece>, StateError>;

/// The rows of one attempt of a move.
#[derive(Debug)]
pub struct TenantSource {
    shard: ShardExpiry,
    tracker: Arc<KeyTracker>,
    pieces: Option<mpsc::Receiver<Item>>,
    sequence: u64,
    digest: u64,
}

impl TenantSource {
    /// Begins to track the changes of a tenant. The shard must apply a `prepare` step before the
    /// first pass.
    pub fn open(reader: &ShardReader, tenant: &str) -> Self {
        let shard = reader.expiry();
        let tracker = shard.store.key_trackers.register(shard.group, tenant);
        Self { shard, tracker, pieces: None, sequence: 0, digest: 0 }
    }

    /// The changes that have not been read yet.
    pub fn backlog(&self) -> MoveBacklog {
        self.tracker.backlog.clone()
    }

    /// Starts a pass on a thread of its own. The previous pass must have been read to its end.
    pub fn begin(&mut self, pass: MovePass) -> Result<(), StateError> {
        let (out, pieces) = mpsc::channel(2);
        let (store, tracker) = (Arc::clone(&self.shard.store), Arc::clone(&self.tracker));
        let read = move || {
            let end = read_pass(&store, &tracker, pass, &out);
            if let Err(error) = &end {
                store.record_damage(error);
            }
            // Drops the store first, because the receiver of the last piece may close it.
            drop(store);
            // Fails if the move was given up.
            let _ = host::block_on(out.send(end.map(|()| None)));
        };
        let name = format!("move-{}", self.tracker.group);
        // The last two passes run at normal priority: requests wait for the last pass, and wait
        // longer if the catch-up before it was slow.
        let spawned = match pass {
            MovePass::CatchUp | MovePass::Last => background::spawn_urgent(name, read),
            MovePass::Copy | MovePass::Compare => background::spawn(name, read),
        };
        spawned.map_err(StateError::io("start a thread to read", "the state database"))?;
        self.pieces = Some(pieces);
        Ok(())
    }

    /// The next piece; `None` at the end of the pass.
    pub async fn next(&mut self) -> Result<Option<MovePiece>, StateError> {
        let mut piece = self.pieces.as_mut().ok_or(LOST)?.recv().await.ok_or(LOST)??;
        if let Some(MovePiece::Changed(moved) | MovePiece::Copied(moved)) = &mut piece {
            self.sequence += 1;
            self.digest = digest_after(self.digest, &moved.rows);
            (moved.sequence, moved.digest) = (self.sequence, self.digest);
            if let Some(handover) = &mut moved.last {
                handover.expiry_clock_ms = self.shard.tenant_ms(&self.tracker.tenant)?;
            }
        }
        Ok(piece)
    }
}

fn read_pass(
    store: &StateStore,
    tracker: &KeyTracker,
    pass: MovePass,
    out: &mpsc::Sender<Item>,
) -> Result<(), StateError> {
    let group = tracker.group;
    let mut range = HashTenantRows { tenant: tracker.tenant.clone(), ..HashTenantRows::default() };
    let mut parts = SentParts::default();
    loop {
        let (changed, view) = tracker.take(|| View::snapshot(store))?;
        let age_ms = view.get(&keys::clock(group))?.map_or(Ok(0), |row| Clock::age_in(&row))?;
        let mut sender =
            RowSender { out, age_ms, rows: Vec::new(), bytes: 0, piece: MovePiece::Changed };
        for key in changed.keys {
            let row = view.get(&key)?;
            if pass == MovePass::Copy && is_part(&key) {
                parts.insert(&key);
            } else if let Some(row) = &row
                && pass == MovePass::Copy
                && keys::without_group(&key) < &range.low[..]
            {
                // The copy has passed this row, which may now be the only one that lists its part.
                parts.send_listed(&view, &key, row, &mut sender)?;
            }
            sender.push(&key, row.as_deref())?;
            tracker.release(&key);
        }
        // An erasure follows all changed rows, because it removes only what they have replaced.
        if changed.erases {
            let rows = MovedRows { erases: true, ..sender.take() };
            sender.send(MovePiece::Changed(rows))?;
        }
        if pass == MovePass::Last {
            return send_last_rows(&view, group, &range, sender);
        }
        sender.flush()?;
        let next = match pass {
            MovePass::Copy => {
                sender.piece = MovePiece::Copied;
                let is_copied =
                    |kind: Kind| kind != Kind::Part && kind.transfer() != Transfer::Last;
                let copy = |key: &[u8], value: &[u8]| {
                    let part_bytes = parts.send_listed(&view, key, value, &mut sender)?;
                    sender.push(key, Some(value)).map(|()| part_bytes)
                };
                let next = for_each_row(&view, group, &range, is_copied, STEP_BYTES, copy)?;
                sender.flush()?;
                next
            }
            MovePass::Compare => {
                let (hash, next) = hash_range(&view, group, &range, STEP_BYTES)?;
                let high = next.clone().unwrap_or_default();
                sender.send(MovePiece::Hash(HashTenantRows { high, ..range.clone() }, hash))?;
                next
            }
            MovePass::CatchUp | MovePass::Last => None,
        };
        let Some(next) = next else { return Ok(()) };
        range.low = next;
    }
}

fn send_last_rows(
    view: &View<'_>,
    group: GroupId,
    all: &HashTenantRows,
    mut sender: RowSender<'_>,
) -> Result<(), StateError> {
    if sender.bytes > COMMAND_BYTES / 2 {
        sender.flush()?;
    }
    let is_last = |kind: Kind| kind.transfer() == Transfer::Last;
    for_each_row(view, group, all, is_last, usize::MAX, |key, value| {
        sender.add(key, Some(value), false);
        Ok(0)
    })?;
    let fence = view.get(&keys::fence(group, &all.tenant))?;
    let fence = decode_fence(fence.as_deref().unwrap_or_default())?;
    let applied = view.get(&keys::applied(group))?;
    let applied = decode_applied(applied.as_deref().unwrap_or_default())?;
    let next_upload =
        fence.upload_offset + first_text_number(last_index(&applied).unwrap_or(0) + 1);
    let last = Some(Handover { next_upload, ..Handover::default() });
    let rows = MovedRows { last, ..sender.take() };
    sender.send(MovePiece::Changed(rows))
}

/// The hashed keys of recently sent parts. Forgetting one only sends it again.
#[derive(Default)]
struct SentParts(HashSet<u128>);

impl SentParts {
    /// Returns whether the part is new.
    fn insert(&mut self, key: &[u8]) -> bool {
        if self.0.len() == SENT_PARTS_MAX {
            self.0.clear();
        }
        self.0.insert(xxh3_128(key))
    }

    /// Sends the part that a row lists, unless it was sent before. Returns the sent bytes.
    fn send_listed(
        &mut self,
        view: &View<'_>,
        key: &[u8],
        row: &[u8],
        sender: &mut RowSender<'_>,
    ) -> Result<usize, StateError> {
        let Some(part) = listed_part_key(key, row).filter(|part| self.insert(part)) else {
            return Ok(0);
        };
        let Some(bytes) = view.get(&part)? else { return Ok(0) };
        sender.push(&part, Some(&bytes)).map(|()| bytes.len())
    }
}

/// Packs rows into commands.
struct RowSender<'a> {
    out: &'a mpsc::Sender<Item>,
    age_ms: u64,
    rows: Vec<MovedRow>,
    bytes: usize,
    piece: fn(MovedRows) -> MovePiece,
}

impl RowSender<'_> {
    fn push(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), StateError> {
        let bytes_max = Limit::TransferBytes.of(COMMAND_BYTES);
        let mut parts = value.unwrap_or_default().chunks(bytes_max);
        let first = value.map(|_| parts.next().unwrap_or_default());
        let rest = parts.map(|part| (Some(part), true));
        for (part, continues) in std::iter::once((first, false)).chain(rest) {
            if self.bytes + key.len() + part.map_or(0, <[u8]>::len) > bytes_max {
                self.flush()?;
            }
            self.add(key, part, continues);
        }
        Ok(())
    }

    fn add(&mut self, key: &[u8], value: Option<&[u8]>, continues: bool) {
        self.bytes += ROW_COST + key.len() + value.map_or(0, <[u8]>::len);
        let key = Bytes::copy_from_slice(keys::without_group(key));
        self.rows.push(MovedRow { key, value: value.map(Bytes::copy_from_slice), continues });
    }

    fn take(&mut self) -> MovedRows {
        self.bytes = 0;
        let rows = std::mem::take(&mut self.rows);
        MovedRows { rows, source_age_ms: self.age_ms, ..MovedRows::default() }
    }

    fn flush(&mut self) -> Result<(), StateError> {
        if self.rows.is_empty() {
            return Ok(());
        }
        let rows = self.take();
        self.send((self.piece)(rows))
    }

    fn send(&self, piece: MovePiece) -> Result<(), StateError> {
        host::block_on(self.out.send(Ok(Some(piece)))).map_err(|_| LOST)
    }
}

/// The hash of a range of the rows that a move copies unchanged. Blocks on the disk.
pub fn hash_tenant_rows(
    store: &StateStore,
    group: GroupId,
    range: &HashTenantRows,
) -> Result<[u8; 16], StateError> {
    // The source asks for at most one step. If the range has more rows than that, the hashes differ
    // in any case.
    hash_range(&View::snapshot(store), group, range, 2 * STEP_BYTES).map(|(hash, _)| hash)
}

fn hash_range(
    view: &View<'_>,
    group: GroupId,
    range: &HashTenantRows,
    bytes_max: usize,
) -> Result<([u8; 16], Option<Bytes>), StateError> {
    let mut hasher = RowHasher::default();
    let is_verbatim = |kind: Kind| kind.transfer() == Transfer::Verbatim;
    let next = for_each_row(view, group, range, is_verbatim, bytes_max, |key, value| {
        hasher.add(keys::without_group(key), value);
        Ok(0)
    })?;
    Ok((hasher.finish(), next))
}

/// Visits the rows of a range in key order, up to about `bytes_max`. Returns the first key that it
/// has left out, without the group. `visit` returns the further bytes that it has read.
fn for_each_row(
    view: &View<'_>,
    group: GroupId,
    range: &HashTenantRows,
    includes: impl Fn(Kind) -> bool,
    bytes_max: usize,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<usize, StateError>,
) -> Result<Option<Bytes>, StateError> {
    let (mut bytes, mut next) = (0, None);
    for (kind, (low, mut high)) in keys::tenant_ranges(group, &range.tenant) {
        let low = low.max(keys::moved_key(group, &range.low));
        if !range.high.is_empty() {
            high = high.min(keys::moved_key(group, &range.high));
        }
        if next.is_some() || low >= high || !includes(kind) {
            continue;
        }
        view.for_each_uncached((low, high), |key, value| {
            if bytes >= bytes_max {
                next = Some(Bytes::copy_from_slice(keys::without_group(key)));
                return Ok(false);
            }
            bytes += ROW_COST + key.len() + value.len() + visit(key, value)?;
            Ok(true)
        })?;
    }
    Ok(next)
}
