//! Sends the scrolls of a chunk to a tenant that is being restored.
//!
//! Most scrolls travel with their contents, in chunks that every release accepts. The slices of a
//! large one are uploaded first, so that no process needs memory for all of them, and a retry skips
//! those that have arrived.

use futures_util::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use ranch_proto::backup::{self, SLICE_BYTES_MAX};
use ranch_proto::schema::BackupScroll;

use super::pace::Pace;
use crate::api::Api;
use crate::error::BackupError;
use crate::repository::Repository;
use crate::slices;
use crate::transfer_rate::TransferRate;

/// Maximum bytes of the scrolls in one request, unless it has a single scroll.
const REQUEST_BYTES_MAX: u64 = SLICE_BYTES_MAX as u64;
/// Size up to which a scroll travels with its contents even on a slow link, in bytes.
const INLINED_BYTES: u64 = 1 << 20;
/// Maximum slices of one scroll that are uploaded concurrently.
const SLICES_AT_ONCE: usize = 2;

#[derive(Clone, Copy)]
pub struct Sender<'a> {
    pub api: &'a Api,
    pub repository: &'a Repository,
    pub limiter: &'a TransferRate,
    pub pace: &'a Pace,
    pub bar: &'a ProgressBar,
    pub tenant: &'a str,
    /// As in the records of the backup.
    pub shared_paths: bool,
}

impl Sender<'_> {
    pub async fn send(&self, scrolls: Vec<BackupScroll>) -> Result<(), BackupError> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for scroll in scrolls {
            let length = scroll.length();
            let is_large = length > self.pace.request_bytes().max(INLINED_BYTES);
            if !scroll.slices.is_empty() && is_large {
                self.send_large(&scroll).await?;
                continue;
            }
            let size = prost::Message::encoded_len(&scroll) as u64 - scroll.text.len() as u64;
            if bytes + size + length > REQUEST_BYTES_MAX {
                self.send_batch(&std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
            bytes += size + length;
            batch.push(slices::inlined(self.repository, scroll).await?);
        }
        self.send_batch(&batch).await
    }

    /// Sends scrolls in as many requests as the pace demands. A retry may therefore be smaller.
    async fn send_batch(&self, mut scrolls: &[BackupScroll]) -> Result<(), BackupError> {
        let mut attempts = self.api.put_attempts(self.tenant);
        while !scrolls.is_empty() {
            let fitting = scrolls.iter().scan(self.pace.request_bytes(), |left, scroll| {
                *left = left.checked_sub(prost::Message::encoded_len(scroll) as u64)?;
                Some(())
            });
            let (sent, rest) = scrolls.split_at(fitting.count().max(1));
            let chunk = backup::encode(sent.to_vec()).bytes;
            let bytes = chunk.len() as u64;
            self.limiter.wait(bytes).await;
            let request = Box::pin(self.api.put(self.tenant, chunk, self.shared_paths));
            if let Err(error) = self.pace.send(bytes, request).await {
                attempts.retry(error).await?;
                continue;
            }
            // Slices are counted when they are uploaded.
            self.bar.inc(sent.iter().filter(|it| it.slices.is_empty()).map(backup::cost).sum());
            (scrolls, attempts) = (rest, self.api.put_attempts(self.tenant));
        }
        Ok(())
    }

    async fn send_large(&self, scroll: &BackupScroll) -> Result<(), BackupError> {
        match self.upload(scroll).await {
            // A request whose response was lost has ended the upload.
            Err(BackupError::Client(error)) if error.is_conflict() => self.upload(scroll).await,
            result => result,
        }
    }

    async fn upload(&self, scroll: &BackupScroll) -> Result<(), BackupError> {
        let (name, size) = (&backup::upload_name(scroll), scroll.length());
        let placed = scroll.slices.iter().scan(0, |end, slice| {
            *end += slice.length;
            Some((*end - slice.length, slice))
        });
        let sending = stream::iter(placed).map(|(offset, slice)| async move {
            let bytes = slices::read(self.repository, slice).await?;
            self.limiter.wait(slice.length).await;
            let request = Box::pin(self.api.put_slice(self.tenant, name, size, offset, bytes));
            self.pace.send(slice.length, request).await?;
            self.bar.inc(slice.length);
            Ok::<_, BackupError>(())
        });
        let at_once = self.limiter.concurrency(SLICES_AT_ONCE);
        sending.buffer_unordered(at_once).try_collect::<()>().await?;
        self.send_batch(std::slice::from_ref(scroll)).await
    }
}
