//! Downloads into a file. Local bytes are used only if they match the digest of a stored part, so
//! the file may hold anything at the start.

use std::collections::HashMap;
use std::fs::File;
use std::io::{Seek as _, SeekFrom, Write as _};
use std::ops::Range;

use super::check::Check;
use super::parts::{self, StoredParts};
use super::{SMALL_BYTES, Source, TransferError, Transfers};

/// Attempts of a download whose bytes turn out to be damaged. Each fetches only the damaged parts.
const ATTEMPTS: usize = 3;

/// A read of one version of a scroll.
#[derive(Clone, Copy)]
pub struct Download<'a> {
    pub at: &'a str,
    pub revision: u64,
    pub size: u64,
    /// As in [`Metadata`](super::Metadata).
    pub hash: Option<&'a str>,
    /// Receives the contents, and must be open for reading and writing. Keep it after a failure:
    /// the next download uses the parts that it has.
    pub into: &'a File,
    /// Contents that probably have most parts already, such as the file that is to be replaced.
    pub base: Option<&'a Source>,
}

impl Transfers {
    /// Fills a file and verifies it. Calls `progress` with the number of bytes that it has. The
    /// caller syncs the file.
    pub async fn download(
        &self,
        download: Download<'_>,
        progress: impl Fn(u64),
    ) -> Result<(), TransferError> {
        for _ in 0..ATTEMPTS {
            Box::pin(self.fill(download, &progress)).await?;
            if Box::pin(self.is_intact(download)).await? {
                return Ok(());
            }
        }
        Err(self.client.http.damaged(&format!("reading {}", download.at)).into())
    }

    async fn is_intact(&self, download: Download<'_>) -> Result<bool, TransferError> {
        let Download { at, revision, hash, mut into, .. } = download;
        let mut check = Check::of(&self.client, at, revision, hash).await?;
        into.rewind()?;
        let source = Source::file(into.try_clone()?)?;
        for piece in source.pieces() {
            check.update(&piece?);
            tokio::task::yield_now().await;
        }
        Ok(check.has_passed())
    }

    async fn fill(
        &self,
        download: Download<'_>,
        progress: &impl Fn(u64),
    ) -> Result<(), TransferError> {
        let Download { at, revision, size, mut into, base, .. } = download;
        let has_local = base.is_some() || into.metadata()?.len() > 0;
        let stored = if has_local && size > SMALL_BYTES {
            self.client.stored_parts(at, Some(revision)).await?
        } else {
            None
        };
        let missing = match stored {
            Some(stored) => use_local_parts(download, stored).await?,
            None => std::iter::once(0..size).collect(),
        };
        let missing_bytes: u64 = missing.iter().map(|range| range.end - range.start).sum();
        let mut done = size.saturating_sub(missing_bytes);
        progress(done);
        for range in missing {
            into.seek(SeekFrom::Start(range.start))?;
            let mut reader = self.client.reader(at, revision, range).of_size(size);
            while let Some(piece) = Box::pin(reader.piece()).await? {
                into.write_all(&piece)?;
                done += piece.len() as u64;
                progress(done);
            }
        }
        Ok(into.set_len(size)?)
    }
}

/// Copies parts from the base into the file, and returns the ranges that are still missing.
async fn use_local_parts(
    download: Download<'_>,
    stored: StoredParts,
) -> std::io::Result<Vec<Range<u64>>> {
    let Download { mut into, base, .. } = download;
    into.rewind()?;
    let earlier = Source::file(into.try_clone()?)?;
    let mut offsets = HashMap::new();
    if let Some(base) = base {
        let add = |offset, part: &[u8]| {
            offsets.insert(parts::digest(part), offset);
        };
        // If the base cannot be read, the ranch sends its parts.
        let _ = parts::cut(base, add).await;
    }
    let mut missing = Vec::<Range<u64>>::new();
    for (range, digest) in stored.parts {
        let read = |source: &Source, start: u64| {
            let end =
                Some(start + (range.end - range.start)).filter(|end| *end <= source.size())?;
            source.read(start..end).ok().filter(|part| parts::digest(part) == digest)
        };
        if read(&earlier, range.start).is_none() {
            if let Some(part) = base.and_then(|base| read(base, *offsets.get(&digest)?)) {
                into.seek(SeekFrom::Start(range.start))?;
                into.write_all(&part)?;
            } else if let Some(last) = missing.last_mut().filter(|last| last.end == range.start) {
                last.end = range.end;
            } else {
                missing.push(range);
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(missing)
}
