//! Sends a tar piece by piece. Each entry gets exactly the size that its header has announced.

use async_fn_stream::TryStreamEmitter;
use bytes::Bytes;
use ranch_proto::schema::TenantRecord;
use ranch_router::toolkit::ForwardError;

use super::tar;

/// Bytes that are collected before they are sent.
const PIECE_BYTES: usize = 64 << 10;

pub(super) struct Writer {
    pieces: TryStreamEmitter<Bytes, ForwardError>,
    folder: String,
    modified_s: u64,
    unsent: Vec<u8>,
    /// The size of the open entry, and the bytes that it still takes. Both are 0 if none is open.
    announced: u64,
    left: u64,
}

impl Writer {
    pub(super) fn new(
        pieces: TryStreamEmitter<Bytes, ForwardError>,
        tenant: &TenantRecord,
    ) -> Self {
        let (folder, modified_s) = (tenant.id.clone(), tenant.created_ms / 1000);
        Self { pieces, folder, modified_s, unsent: Vec::new(), announced: 0, left: 0 }
    }

    /// Opens an entry. The previous one must have ended.
    pub(super) fn begin(&mut self, name: &str, bytes: u64) -> Result<(), ForwardError> {
        let path = format!("{}/{name}", self.folder);
        let head = tar::head(&path, bytes, self.modified_s).map_err(|error| {
            tracing::error!(%error, "cannot write the header of an archived file");
            ForwardError::InvalidReply
        })?;
        self.unsent.extend(head);
        (self.announced, self.left) = (bytes, bytes);
        Ok(())
    }

    /// The bytes that the open entry still takes.
    pub(super) fn left(&self) -> u64 {
        self.left
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) -> Result<(), ForwardError> {
        self.left = self.left.checked_sub(bytes.len() as u64).ok_or(ForwardError::InvalidReply)?;
        self.unsent.extend_from_slice(bytes);
        if self.unsent.len() >= PIECE_BYTES {
            self.flush().await;
        }
        Ok(())
    }

    /// Fills the rest of the open entry with a byte that its readers skip, and ends it.
    pub(super) async fn fill(&mut self, filler: u8) -> Result<(), ForwardError> {
        while self.left > 0 {
            self.write(&vec![filler; self.left.min(PIECE_BYTES as u64) as usize]).await?;
        }
        self.end().await
    }

    /// Ends the open entry, if there is one. It must be complete.
    pub(super) async fn end(&mut self) -> Result<(), ForwardError> {
        if self.left > 0 {
            return Err(ForwardError::InvalidReply);
        }
        self.unsent.extend_from_slice(tar::padding(std::mem::take(&mut self.announced)));
        self.flush().await;
        Ok(())
    }

    /// Sends a whole entry.
    pub(super) async fn file(&mut self, name: &str, contents: &[u8]) -> Result<(), ForwardError> {
        self.begin(name, contents.len() as u64)?;
        self.write(contents).await?;
        self.end().await
    }

    /// Sends the mark by which readers know that the tar is complete.
    pub(super) async fn finish(self) {
        self.pieces.emit(Bytes::from_static(tar::END)).await;
    }

    async fn flush(&mut self) {
        if !self.unsent.is_empty() {
            let piece = Bytes::from(std::mem::take(&mut self.unsent));
            self.pieces.emit(piece).await;
        }
    }
}
