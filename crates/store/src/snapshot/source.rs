//! Reads the rows of a group for another node, all as of one moment.
//!
//! A thread holds a database snapshot and reads a few chunks ahead. It ends after the last row or
//! when the receiver is gone. It reads the applied log id from the same database snapshot, so rows
//! and log id match.

use std::sync::Arc;

use bytes::Bytes;
use ranch_platform::host;
use ranch_proto::ids::GroupId;
use ranch_proto::limit::Limit;
use ranch_proto::schema::{SnapshotChunk, SnapshotEnd, SnapshotMeta};
use tokio::sync::{mpsc, oneshot};

use crate::background;
use crate::db::applied::{decode_applied, nothing_applied};
use crate::db::store::StateStore;
use crate::db::view::View;
use crate::error::StateError;
use crate::keys;
use crate::snapshot::row_hasher::RowHasher;

/// Bytes of keys and values in a chunk. A single larger row has a chunk of its own.
const CHUNK_BYTES: usize = 256 << 10;
/// Chunks read before they are requested.
const READ_AHEAD: usize = 2;
/// Length of the group's prefix in a key. The prefix is not sent, because the receiver knows the
/// group.
const GROUP_BYTES: usize = 4;

/// A piece of a snapshot: any number of chunks, then one end.
#[derive(Clone, Debug, PartialEq)]
pub enum SnapshotPiece {
    /// Rows, in key order over the whole snapshot.
    Chunk(SnapshotChunk),
    /// Number and hash of all rows.
    End(SnapshotEnd),
}

/// The rows of a group as of [`SnapshotSource::meta`].
#[derive(Debug)]
pub struct SnapshotSource {
    meta: SnapshotMeta,
    pieces: mpsc::Receiver<Result<SnapshotPiece, StateError>>,
}

type MetaReceiver = oneshot::Receiver<Result<SnapshotMeta, StateError>>;
type Pieces = mpsc::Receiver<Result<SnapshotPiece, StateError>>;

const LOST: StateError = StateError::ThreadLost { action: "read a snapshot" };

impl SnapshotSource {
    /// Begins to read the rows of `group` as they are now.
    ///
    /// They may include entries of a later leader than the one that sends them. The sender must
    /// check this and give up.
    ///
    /// # Errors
    /// When the thread cannot be started or the database cannot be read.
    pub async fn open(store: &Arc<StateStore>, group: GroupId) -> Result<Self, StateError> {
        let (opening, pieces) = start(store, group)?;
        let meta = opening.await.map_err(|_| LOST)??;
        Ok(Self { meta, pieces })
    }

    /// As [`SnapshotSource::open`], for threads that may block.
    pub(crate) fn open_blocking(
        store: &Arc<StateStore>,
        group: GroupId,
    ) -> Result<Self, StateError> {
        let (opening, pieces) = start(store, group)?;
        let meta = host::block_on(opening).map_err(|_| LOST)??;
        Ok(Self { meta, pieces })
    }

    /// The last applied entry and membership of these rows.
    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    /// The next piece; none follows [`SnapshotPiece::End`].
    ///
    /// # Errors
    /// When the database cannot be read, or after the end.
    pub async fn next(&mut self) -> Result<SnapshotPiece, StateError> {
        self.pieces.recv().await.ok_or(LOST)?
    }

    pub(crate) fn next_blocking(&mut self) -> Result<SnapshotPiece, StateError> {
        host::block_on(self.pieces.recv()).ok_or(LOST)?
    }
}

fn start(store: &Arc<StateStore>, group: GroupId) -> Result<(MetaReceiver, Pieces), StateError> {
    let (opened, opening) = oneshot::channel();
    let (out, pieces) = mpsc::channel(READ_AHEAD);
    let store = Arc::clone(store);
    let spawned = background::spawn(format!("snapshot-{group}"), move || {
        let snapshot = match store.view_without_stage(group) {
            Ok(snapshot) => snapshot,
            Err(error) => return drop(opened.send(Err(error))),
        };
        let meta = applied(&snapshot, group);
        let usable = meta.is_ok();
        // Sending fails if the caller of `open` is gone.
        if opened.send(meta).is_err() || !usable {
            return;
        }
        let end = read(&snapshot, group, &out);
        if let Err(error) = &end {
            store.record_damage(error);
        }
        // Drops the snapshot first, because the receiver of the last piece may close the store.
        drop(snapshot);
        drop(store);
        let last = end.transpose().map(|end| end.map(SnapshotPiece::End));
        // Sending fails if the receiver was dropped, and then nobody needs the result.
        let _ = last.map(|last| host::block_on(out.send(last)));
    });
    spawned.map_err(StateError::io("start a thread to read", "the state database"))?;
    Ok((opening, pieces))
}

/// The last applied entry and membership in a database snapshot.
pub(crate) fn applied(snapshot: &View<'_>, group: GroupId) -> Result<SnapshotMeta, StateError> {
    let row = snapshot.get(&keys::applied(group))?;
    row.map_or_else(|| Ok(nothing_applied()), |row| decode_applied(&row))
}

/// Sends all chunks; `None` if the receiver is gone.
fn read(
    snapshot: &View<'_>,
    group: GroupId,
    out: &mpsc::Sender<Result<SnapshotPiece, StateError>>,
) -> Result<Option<SnapshotEnd>, StateError> {
    let mut rows = snapshot.rows(keys::shard_bounds(group));
    rows.seek_to_first();
    let mut hash = RowHasher::default();
    let mut chunk = SnapshotChunk::default();
    let mut bytes = 0;
    let send = |chunk| host::block_on(out.send(Ok(SnapshotPiece::Chunk(chunk)))).is_ok();
    while let Some((key, value)) = rows.item() {
        let key = &key[GROUP_BYTES..];
        if bytes > 0 && bytes + key.len() + value.len() > Limit::TransferBytes.of(CHUNK_BYTES) {
            bytes = 0;
            if !send(std::mem::take(&mut chunk)) {
                return Ok(None);
            }
        }
        hash.add(key, value);
        bytes += key.len() + value.len();
        chunk.keys.push(Bytes::copy_from_slice(key));
        chunk.values.push(Bytes::copy_from_slice(value));
        rows.next();
    }
    rows.status().map_err(StateError::engine("read rows"))?;
    if !chunk.keys.is_empty() && !send(chunk) {
        return Ok(None);
    }
    let hash_bytes = Bytes::copy_from_slice(&hash.finish());
    Ok(Some(SnapshotEnd { pairs: hash.count(), hash: hash_bytes }))
}
