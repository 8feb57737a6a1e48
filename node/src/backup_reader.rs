//! Serves exports of shards for backups. An export is opened on an up-to-date replica, which may be
//! a follower. The client then requests it piece by piece through a router.
//!
//! An export keeps a snapshot of the database, so it is closed when it has been idle for a while.
//! Exports do not survive the process. A client that loses one opens another.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use ranch_proto::backup::{Chunk, GROUP_TENANTS, REPLY_BYTES_MAX};
use ranch_proto::schema::export_reply::Content;
use ranch_proto::schema::{
    ExportBatch, ExportReply, ExportRequest, ExportedChunk, ExportedTenants, TenantGroup,
    TenantGroups, UnchangedChunks,
};
use ranch_proto::{GroupId, ShardError};
use ranch_store::{ExportPiece, ShardExport, StateError, StateStore};

use crate::replicas::groups::Groups;

/// Maximum open exports of a node.
const OPEN_MAX: usize = 256;
/// Time after which an idle export is closed.
const IDLE_TIMEOUT: Duration = Duration::from_mins(10);
/// Time after which an idle export makes room for a new one. Failed backup runs leave their exports
/// open.
const DISPLACE_AFTER: Duration = Duration::from_secs(30);
/// Time between two checks for idle exports.
pub(crate) const IDLE_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum wait for this replica to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum tenants in one reply.
const PAGE_TENANTS: usize = 4_000;
/// Maximum groups of tenants in one reply.
const PAGE_GROUPS: usize = 500;
/// A batch ends at this number of pieces, at this size in bytes, or after this time.
const BATCH_PIECES: usize = 512;
const BATCH_BYTES: usize = 256 << 10;
const BATCH_TIME: Duration = Duration::from_millis(200);
/// Maximum size of a chunk that a batch includes, in bytes. The client may already have it.
const BATCHED_CHUNK_BYTES_MAX: usize = 32 << 10;

/// The open exports of a node.
pub(crate) struct BackupReader {
    groups: Arc<Groups>,
    store: Arc<StateStore>,
    exports: Mutex<HashMap<u64, Arc<OpenExport>>>,
}

struct OpenExport {
    group: GroupId,
    has_slices: bool,
    last_used: Mutex<Instant>,
    cursor: tokio::sync::Mutex<Cursor>,
}

/// The position in an export. Pieces are read in order, and the last batch can be read repeatedly.
struct Cursor {
    export: ShardExport,
    /// Number of the first of `pieces`.
    first: u64,
    pieces: Vec<ExportPiece>,
    /// Why no piece follows. The client first gets `pieces`, so that it knows which tenant fails.
    failure: Option<ShardError>,
}

impl Cursor {
    /// Returns at least the piece with this number, which must be a current or the next one.
    async fn read(&mut self, number: u64, is_batch: bool) -> Result<&[ExportPiece], ShardError> {
        let is_finished = matches!(self.pieces.last(), Some(ExportPiece::End));
        if number == self.first + self.pieces.len() as u64 && !is_finished {
            if let Some(failure) = self.failure.take() {
                return Err(failure);
            }
            let piece = self.export.next().await.map_err(|error| unreadable(&error))?;
            (self.first, self.pieces) = (number, vec![piece]);
            if is_batch {
                self.fill_batch().await;
            }
        }
        let rest = number.checked_sub(self.first).and_then(|at| self.pieces.get(at as usize..));
        rest.filter(|rest| !rest.is_empty()).ok_or_else(|| {
            ShardError::invalid("the piece is neither the current nor the next one of this export")
        })
    }

    async fn fill_batch(&mut self) {
        let (deadline, mut bytes) = (tokio::time::Instant::now() + BATCH_TIME, 0);
        while let Some(last) = self.pieces.last().and_then(batched_bytes) {
            bytes += last.len();
            if bytes >= BATCH_BYTES || self.pieces.len() >= BATCH_PIECES {
                return;
            }
            match tokio::time::timeout_at(deadline, self.export.next()).await {
                Ok(Ok(piece)) => self.pieces.push(piece),
                Ok(Err(error)) => return self.failure = Some(unreadable(&error)),
                Err(_) => return,
            }
        }
    }
}

impl BackupReader {
    pub(crate) fn new(groups: Arc<Groups>, store: Arc<StateStore>) -> Self {
        Self { groups, store, exports: Mutex::default() }
    }

    /// Opens or closes an export, or reads from it.
    pub(crate) async fn handle(
        &self,
        group: GroupId,
        request: ExportRequest,
    ) -> Result<ExportReply, ShardError> {
        let id = request.export;
        if id == 0 {
            return self.open(group, request.at_least, request.slices).await;
        }
        let export = self.find(group, id)?;
        if request.close {
            self.exports.lock().remove(&id);
            return Ok(ExportReply { export: id, ..ExportReply::default() });
        }
        let mut cursor = export.cursor.lock().await;
        let content = if let Some(from) = request.list_from {
            list(&cursor.export, from, request.list_limit, request.list_groups)
        } else if let Some(bits) = request.selection {
            selected(cursor.export.select(bits))?
        } else if let Some(base) = request.base {
            selected(cursor.export.add_base(base))?
        } else {
            let pieces = cursor.read(request.piece, request.batch).await.inspect_err(|error| {
                // The export cannot continue, so its client should open another one at once.
                if matches!(error, ShardError::Unavailable { .. }) {
                    tracing::warn!(%group, %error, "an export for a backup has failed");
                    self.exports.lock().remove(&id);
                }
            })?;
            match request.offset {
                Some(offset) => Content::Bytes(part(&pieces[0], offset, request.length)?),
                None if request.batch => describe_batch(pieces, export.has_slices),
                None => describe(&pieces[0], export.has_slices),
            }
        };
        Ok(ExportReply { export: id, content: Some(content), ..ExportReply::default() })
    }

    /// Closes the exports of a group.
    pub(crate) fn close_group(&self, group: GroupId) {
        self.exports.lock().retain(|_, export| export.group != group);
    }

    /// Closes all exports.
    pub(crate) fn close_all(&self) {
        self.exports.lock().clear();
    }

    /// Closes idle exports.
    pub(crate) fn close_idle(&self) {
        self.exports.lock().retain(|_, export| export.last_used.lock().elapsed() < IDLE_TIMEOUT);
    }

    async fn open(
        &self,
        group: GroupId,
        at_least: u64,
        slices: bool,
    ) -> Result<ExportReply, ShardError> {
        let shard = self.groups.shard(group).ok_or(ShardError::NoReplica)?;
        let mut applied = shard.reader().watch_applied();
        let caught_up = applied.wait_for(|applied| *applied >= at_least);
        if tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await.is_err() {
            return Err(ShardError::unavailable("this replica is behind"));
        }
        let export = ShardExport::open(&self.store, group).await;
        let export = export.map_err(|error| unreadable(&error))?.with_slices(slices);
        let (applied, stored_bytes) = (export.applied(), shard.reader().bytes());
        let id = self.add(group, export, slices)?;
        tracing::info!(%group, applied, "opened an export for a backup");
        Ok(ExportReply { export: id, applied, stored_bytes, slices, content: None })
    }

    fn add(
        &self,
        group: GroupId,
        export: ShardExport,
        has_slices: bool,
    ) -> Result<u64, ShardError> {
        let cursor =
            tokio::sync::Mutex::new(Cursor { export, first: 0, pieces: Vec::new(), failure: None });
        let export =
            OpenExport { group, has_slices, last_used: Mutex::new(Instant::now()), cursor };
        let mut exports = self.exports.lock();
        if exports.len() >= OPEN_MAX
            && let Some((used, id)) =
                exports.iter().map(|(id, open)| (*open.last_used.lock(), *id)).min()
            && used.elapsed() >= DISPLACE_AFTER
        {
            exports.remove(&id);
        }
        if exports.len() >= OPEN_MAX {
            return Err(ShardError::Overloaded {
                detail: format!("{OPEN_MAX} exports are open on this node"),
            });
        }
        let id = fastrand::u64(1..);
        exports.insert(id, Arc::new(export));
        Ok(id)
    }

    fn find(&self, group: GroupId, id: u64) -> Result<Arc<OpenExport>, ShardError> {
        let export = self.exports.lock().get(&id).filter(|export| export.group == group).cloned();
        let export =
            export.ok_or_else(|| ShardError::invalid("this export is not open on this node"))?;
        *export.last_used.lock() = Instant::now();
        Ok(export)
    }
}

/// A page of an export's tenants, or of their groups if there are several.
fn list(export: &ShardExport, from: u64, limit: u32, allows_groups: bool) -> Content {
    let from = usize::try_from(from).unwrap_or(usize::MAX);
    let rest = export.tenants().get(from..).unwrap_or_default();
    if allows_groups && export.tenants().len() > GROUP_TENANTS {
        let groups = rest.chunks(GROUP_TENANTS).take(PAGE_GROUPS).map(TenantGroup::of).collect();
        let more = rest.len() > PAGE_GROUPS * GROUP_TENANTS;
        return Content::Groups(TenantGroups { groups, more });
    }
    let limit = if limit == 0 { PAGE_TENANTS } else { PAGE_TENANTS.min(limit as usize) };
    let tenants = rest.iter().take(limit).cloned().collect();
    Content::Tenants(ExportedTenants { tenants, more: rest.len() > limit })
}

fn selected(is_in_time: bool) -> Result<Content, ShardError> {
    if is_in_time {
        Ok(Content::Selected(true))
    } else {
        Err(ShardError::invalid("a piece of this export was already requested"))
    }
}

fn describe_batch(pieces: &[ExportPiece], has_slices: bool) -> Content {
    let reply = |piece| {
        let mut content = describe(piece, has_slices);
        if let (Content::Chunk(chunk), Some(bytes)) = (&mut content, batched_bytes(piece)) {
            chunk.bytes = bytes;
        }
        ExportReply { content: Some(content), ..ExportReply::default() }
    };
    Content::Batch(ExportBatch { pieces: pieces.iter().map(reply).collect() })
}

/// The bytes that a batch has of a piece; `None` if the piece must end its batch.
fn batched_bytes(piece: &ExportPiece) -> Option<Bytes> {
    match piece {
        ExportPiece::Chunk(chunk) | ExportPiece::Slice(chunk) => {
            (chunk.bytes.len() <= BATCHED_CHUNK_BYTES_MAX).then(|| chunk.bytes.clone())
        }
        ExportPiece::Unchanged(_) | ExportPiece::Tenant(_) => Some(Bytes::new()),
        ExportPiece::End => None,
    }
}

fn describe(piece: &ExportPiece, has_slices: bool) -> Content {
    let describe_chunk = |chunk: &Chunk, is_slice| ExportedChunk {
        digest: Bytes::copy_from_slice(&chunk.digest),
        length: chunk.bytes.len() as u64,
        // Without an outline, no later export reuses a chunk whose large scrolls lack slices.
        outline: chunk.outline.clone().filter(|_| has_slices),
        is_slice,
        bytes: Bytes::new(),
    };
    match piece {
        ExportPiece::Chunk(chunk) => Content::Chunk(describe_chunk(chunk, false)),
        ExportPiece::Slice(chunk) => Content::Chunk(describe_chunk(chunk, true)),
        ExportPiece::Unchanged(positions) => {
            Content::Unchanged(UnchangedChunks { start: positions.start, end: positions.end })
        }
        ExportPiece::Tenant(tenant) => Content::Tenant(tenant.clone()),
        ExportPiece::End => Content::End(true),
    }
}

/// Returns `length` bytes of a chunk from `offset` on, or as many as fit in a reply if `length` is
/// 0.
fn part(piece: &ExportPiece, offset: u64, length: u64) -> Result<Bytes, ShardError> {
    let (ExportPiece::Chunk(chunk) | ExportPiece::Slice(chunk)) = piece else {
        return Err(ShardError::invalid("this piece has no bytes"));
    };
    let start = usize::try_from(offset).unwrap_or(usize::MAX).min(chunk.bytes.len());
    let length =
        usize::try_from(length).ok().filter(|length| *length > 0).unwrap_or(REPLY_BYTES_MAX);
    let end = (start + length.min(REPLY_BYTES_MAX)).min(chunk.bytes.len());
    Ok(chunk.bytes.slice(start..end))
}

fn unreadable(error: &StateError) -> ShardError {
    ShardError::Unavailable { detail: error.to_string() }
}
