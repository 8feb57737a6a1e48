//! Stores the chunks of a backup, several at once, while the next ones are being fetched.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use ranch_proto::backup::digest;
use ranch_proto::hex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::compression::pack;
use crate::error::BackupError;
use crate::index::unless_damaged;
use crate::manifest::ChunkRef;
use crate::repository::{CONCURRENT_OBJECTS, ChunkListing, ListedChunk, Repository};

/// Maximum bytes of the chunks that are being stored. A larger chunk is stored alone.
const BYTES_MAX: u32 = 16 << 20;

/// The flag says whether to compress the chunk.
type Upload = (ChunkRef, Bytes, bool, OwnedSemaphorePermit);
/// Each chunk with its stamp, or with the error by which the storage has refused its size.
type Uploaded = Result<Vec<(ChunkRef, Result<u64, BackupError>)>, BackupError>;

pub struct Uploads<'a> {
    repository: &'a Repository,
    listing: &'a ChunkListing,
    /// Digests of the chunks that are intact, or are being stored.
    intact: RefCell<HashSet<String>>,
    /// Stamps of the chunks of interrupted runs that were found intact, by digest.
    verified: RefCell<HashMap<String, u64>>,
    queue: mpsc::Sender<Upload>,
    budget: Arc<Semaphore>,
}

impl<'a> Uploads<'a> {
    /// The future stores the chunks, and ends after [`Uploads::finish`].
    pub fn start(
        repository: &'a Repository,
        listing: &'a ChunkListing,
        intact: HashSet<String>,
    ) -> (Self, impl Future<Output = Uploaded>) {
        let (queue, mut queued) = mpsc::channel::<Upload>(1);
        let storing = stream::poll_fn(move |context| queued.poll_recv(context)).map(
            move |(chunk, bytes, compress, permit)| async move {
                let bytes = if compress { pack(bytes).await } else { bytes };
                let stored = repository.store(&chunk, bytes).await;
                drop(permit);
                match stored {
                    Err(error) if !error.is_too_large() => Err(error),
                    stored => Ok((chunk, stored)),
                }
            },
        );
        let uploads = Self {
            repository,
            listing,
            intact: RefCell::new(intact),
            verified: RefCell::default(),
            queue,
            budget: Arc::new(Semaphore::new(BYTES_MAX as usize)),
        };
        (uploads, storing.buffer_unordered(CONCURRENT_OBJECTS).try_collect::<Vec<_>>())
    }

    /// Returns the stamps of the chunks that were reused from interrupted runs.
    pub fn finish(self) -> HashMap<String, u64> {
        self.verified.into_inner()
    }

    pub fn is_intact(&self, chunk: &ChunkRef) -> bool {
        self.intact.borrow().contains(&chunk.digest)
    }

    fn listed(&self, chunk: &ChunkRef) -> Option<&ListedChunk> {
        self.listing.entries.get(&self.repository.name_of(&chunk.digest))
    }

    /// Whether a chunk need not be fetched.
    pub async fn has(&self, chunk: &ChunkRef) -> Result<bool, BackupError> {
        if self.is_intact(chunk) {
            return Ok(true);
        }
        let Some(listed) = self.listed(chunk).filter(|it| (1..=chunk.bytes).contains(&it.bytes))
        else {
            return Ok(false);
        };
        // Check the stored chunk: no backup refers to it, so a crash may have left it damaged.
        if unless_damaged(self.repository.chunk(chunk).await)?.is_none() {
            return Ok(false);
        }
        self.intact.borrow_mut().insert(chunk.digest.clone());
        self.verified.borrow_mut().insert(chunk.digest.clone(), listed.stamp);
        Ok(true)
    }

    /// Verifies a fetched chunk, and queues it.
    pub async fn store(&self, chunk: &ChunkRef, bytes: Bytes) -> Result<(), BackupError> {
        self.enqueue(chunk, bytes, true).await
    }

    async fn enqueue(
        &self,
        chunk: &ChunkRef,
        bytes: Bytes,
        compress: bool,
    ) -> Result<(), BackupError> {
        if hex::encode(&digest(&bytes)) != chunk.digest {
            return Err(BackupError::Transfer);
        }
        // Tenants on two shards may have the same chunk.
        if !self.intact.borrow_mut().insert(chunk.digest.clone()) {
            return Ok(());
        }
        let share = chunk.bytes.min(BYTES_MAX.into()) as u32;
        let permit = Arc::clone(&self.budget).acquire_many_owned(share).await;
        // The semaphore and the channel are closed only after an upload has failed, which ends the
        // whole run.
        let permit = permit.map_err(|_| BackupError::Transfer)?;
        let upload = (chunk.clone(), bytes, compress, permit);
        self.queue.send(upload).await.map_err(|_| BackupError::Transfer)
    }

    /// Stores a piece of the tenants' records, and its second copy. They stay uncompressed, because
    /// they combine the key hashes of all tenants.
    pub async fn store_records(&self, chunk: &ChunkRef, bytes: Bytes) -> Result<(), BackupError> {
        if !self.is_intact(chunk) || !self.listed(chunk).is_some_and(|listed| listed.has_copy) {
            self.repository.store_copy(chunk, bytes.clone()).await?;
        }
        if self.has(chunk).await? { Ok(()) } else { self.enqueue(chunk, bytes, false).await }
    }
}
