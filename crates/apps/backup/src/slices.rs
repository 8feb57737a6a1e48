//! Reads the contents of large scrolls, which a backup stores as slices.

use std::fs::File;
use std::io::{Seek as _, Write as _};

use bytes::Bytes;
use ranch_proto::schema::{BackupScroll, SliceRef};
use ranch_proto::{backup, hex};

use crate::error::BackupError;
use crate::manifest::ChunkRef;
use crate::repository::Repository;
use crate::transfer_rate::TransferRate;

impl From<&SliceRef> for ChunkRef {
    fn from(slice: &SliceRef) -> Self {
        Self { digest: hex::encode(&slice.digest), bytes: slice.chunk_bytes }
    }
}

/// The contents in a slice.
pub async fn read(repository: &Repository, slice: &SliceRef) -> Result<Bytes, BackupError> {
    let chunk = ChunkRef::from(slice);
    backup::decode_slice(repository.chunk(&chunk).await?)
        .map_err(|source| BackupError::Contents { path: repository.path_of(&chunk.digest), source })
}

/// A scroll with its contents in `text`.
pub async fn inlined(
    repository: &Repository,
    scroll: BackupScroll,
) -> Result<BackupScroll, BackupError> {
    if scroll.slices.is_empty() {
        return Ok(scroll);
    }
    let mut text = Vec::with_capacity(scroll.length() as usize);
    for slice in &scroll.slices {
        text.extend_from_slice(&read(repository, slice).await?);
    }
    Ok(BackupScroll { text: text.into(), slices: Vec::new(), ..scroll })
}

/// A temporary file with the slices of a scroll. The file has no name, and is at its beginning.
pub async fn in_file(
    repository: &Repository,
    scroll: &BackupScroll,
    limiter: &TransferRate,
) -> Result<File, BackupError> {
    let failed = || BackupError::file("write a temporary file in", &std::env::temp_dir());
    let mut file = tempfile::tempfile().map_err(failed())?;
    for slice in &scroll.slices {
        limiter.wait(slice.length).await;
        file.write_all(&read(repository, slice).await?).map_err(failed())?;
    }
    file.rewind().map_err(failed())?;
    Ok(file)
}
