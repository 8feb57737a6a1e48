//! Receives the rows of a group in pieces. A thread with lower priority than requests writes them.

use std::sync::Arc;

use ranch_platform::host;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{SnapshotChunk, SnapshotEnd, SnapshotMeta};
use tokio::sync::{mpsc, oneshot};

use crate::background;
use crate::db::store::StateStore;
use crate::error::StateError;
use crate::snapshot::{SnapshotHandle, SnapshotPiece, SnapshotStage};

/// Pieces accepted before the previous ones are written.
const QUEUED_PIECES_MAX: usize = 1;

const LOST: StateError = StateError::ThreadLost { action: "write a snapshot" };

type StageResult = Result<SnapshotHandle, StateError>;

/// Receives a snapshot. If it is dropped before the end, all received data is discarded.
#[derive(Debug)]
pub struct SnapshotSink {
    pieces: mpsc::Sender<SnapshotPiece>,
    staged: oneshot::Receiver<StageResult>,
}

impl SnapshotSink {
    /// Begins to receive the rows of `group` as of `meta`.
    ///
    /// # Errors
    /// When the thread cannot be started. Errors of the disk are returned with a later piece.
    pub fn open(
        store: &Arc<StateStore>,
        group: GroupId,
        meta: SnapshotMeta,
    ) -> Result<Self, StateError> {
        let (pieces, arriving) = mpsc::channel(QUEUED_PIECES_MAX);
        let (result, staged) = oneshot::channel();
        let store = Arc::clone(store);
        let started = background::spawn(format!("stage-{group}"), move || {
            let staged = stage(&store, group, meta, arriving);
            // Drops the store first, because the receiver of the result may close it.
            drop(store);
            if let Some(staged) = staged.transpose() {
                // Sending fails if the transfer was abandoned.
                let _ = result.send(staged);
            }
        });
        started.map_err(StateError::io("start a thread to write", "the state database"))?;
        Ok(Self { pieces, staged })
    }

    /// Accepts the next chunk. Waits until previous ones are written.
    ///
    /// # Errors
    /// As [`SnapshotStage::push`], for this chunk or an earlier one.
    pub async fn push(self, chunk: SnapshotChunk) -> Result<Self, StateError> {
        if self.pieces.send(SnapshotPiece::Chunk(chunk)).await.is_ok() {
            return Ok(self);
        }
        // Before the last piece, the thread ends only with an error.
        Err(self.staged.await.ok().and_then(Result::err).unwrap_or(LOST))
    }

    /// Ends the transfer. The snapshot is then verified and durable.
    ///
    /// # Errors
    /// As [`SnapshotStage::finish`].
    pub async fn finish(self, end: SnapshotEnd) -> Result<SnapshotHandle, StateError> {
        // Sending fails if the thread has ended, and then `staged` has the reason.
        let _ = self.pieces.send(SnapshotPiece::End(end)).await;
        self.staged.await.map_err(|_| LOST)?
    }
}

/// Writes all pieces; `None` if the sender is gone before the last one.
fn stage(
    store: &Arc<StateStore>,
    group: GroupId,
    meta: SnapshotMeta,
    mut arriving: mpsc::Receiver<SnapshotPiece>,
) -> Result<Option<SnapshotHandle>, StateError> {
    let mut stage = SnapshotStage::begin(store, group, meta)?;
    while let Some(piece) = host::block_on(arriving.recv()) {
        match piece {
            SnapshotPiece::Chunk(chunk) => stage.push(&chunk)?,
            SnapshotPiece::End(end) => return stage.finish(&end).map(Some),
        }
    }
    Ok(None)
}
