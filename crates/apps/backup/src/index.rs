//! The index: a summary of all manifests, so that a run need not read them, the results of
//! [`crate::scrub`], and the outlines of chunks.
//!
//! It is only a cache. Each use compares it with a listing of the backups, and reads the manifests
//! that are new or have changed. Without it, all manifests and chunks are read again.
//!
//! Backups get consecutive ids as they enter the index. Consecutive backups share most chunks, so
//! each chunk lists the backups that need it as ranges of ids. The stored object is the BLAKE3 hash
//! of the encoded [`Contents`], followed by the encoding itself.

use std::collections::{BTreeSet, HashMap, HashSet};

use futures_util::{StreamExt, stream};
use prost::Message;
use ranch_proto::backup::{DIGEST_BYTES, digest};
use ranch_proto::hex;
use ranch_proto::schema::ChunkOutline;

use crate::catalog::{self, CatalogEntry, Origin};
use crate::error::BackupError;
use crate::manifest::{Manifest, PIECE_BYTES};
use crate::repository::{Repository, StoredBackup};

const VERSION: u32 = 1;
/// Maximum manifests that are read concurrently.
const CONCURRENT_MANIFESTS: usize = 4;

#[derive(Clone, PartialEq, Message)]
pub struct Contents {
    #[prost(uint32, tag = "1")]
    version: u32,
    #[prost(uint64, tag = "2")]
    last_id: u64,
    /// Backups with a readable manifest, by name.
    #[prost(map = "string, message", tag = "3")]
    backups: HashMap<String, IndexedBackup>,
    /// The chunks of these backups, by digest.
    #[prost(map = "string, message", tag = "4")]
    pub chunks: HashMap<String, IndexedChunk>,
    /// Number of the last run of `ranch backup`, from 1.
    #[prost(uint64, tag = "5")]
    pub run: u64,
    /// When that run checked chunks, in seconds since the Unix epoch.
    #[prost(uint64, tag = "6")]
    pub at_s: u64,
}

#[derive(Clone, PartialEq, Message)]
struct IndexedBackup {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(fixed64, tag = "2")]
    stamp: u64,
    #[prost(uint64, optional, tag = "3")]
    sequence: Option<u64>,
    #[prost(message, optional, tag = "4")]
    origin: Option<Origin>,
    /// The digest of the manifest in hex; empty in an index of version 0.4.0 or older.
    #[prost(string, tag = "5")]
    digest: String,
    /// The number of the run that last read the manifest.
    #[prost(uint64, tag = "6")]
    read_in_run: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct IndexedChunk {
    #[prost(uint64, tag = "1")]
    pub bytes: u64,
    #[prost(message, repeated, tag = "2")]
    needed_by: Vec<IdRange>,
    #[prost(message, optional, tag = "3")]
    pub last_check: Option<LastCheck>,
    /// What an export has said about the chunk, if it has scrolls.
    #[prost(message, optional, tag = "4")]
    pub outline: Option<ChunkOutline>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct IdRange {
    #[prost(uint64, tag = "1")]
    first: u64,
    #[prost(uint64, tag = "2")]
    last: u64,
}

/// Result of the last read of a chunk.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct LastCheck {
    /// The number of the run that read the chunk.
    #[prost(uint64, tag = "1")]
    pub run: u64,
    /// In seconds since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub at_s: u64,
    /// The stamp of the chunk's objects at that time.
    #[prost(fixed64, tag = "3")]
    pub stamp: u64,
    #[prost(bool, tag = "4")]
    pub damaged: bool,
}

impl IndexedChunk {
    pub fn is_damaged(&self) -> bool {
        self.last_check.is_some_and(|check| check.damaged)
    }
}

#[derive(Default)]
pub struct Index {
    pub contents: Contents,
    /// Backups whose manifest cannot be read.
    unreadable: Vec<CatalogEntry>,
    /// Keys of objects that interrupted runs have left among the backups.
    pub leftovers: Vec<String>,
}

impl Index {
    /// Loads the index and brings it up to date.
    pub async fn open(repository: &Repository) -> Result<Self, BackupError> {
        let contents = unless_damaged(Self::load(repository).await)?.unwrap_or_default();
        let mut index = Self { contents, ..Self::default() };
        index.refresh(repository).await?;
        Ok(index)
    }

    /// Reads the stored index; empty if there is none of this version.
    pub async fn load(repository: &Repository) -> Result<Contents, BackupError> {
        let Some(stored) = repository.read_index().await? else { return Ok(Contents::default()) };
        let message = stored.split_at_checked(DIGEST_BYTES);
        let message = message.filter(|(written, message)| digest(message) == **written);
        if message.is_none() && stored.len() >= PIECE_BYTES {
            // The pieces belong to different runs, because a run is replacing them or was killed.
            return Ok(Contents::default());
        }
        let (_, message) = message.ok_or_else(|| repository.damaged_index())?;
        let contents = Contents::decode(message).ok();
        Ok(contents.filter(|contents| contents.version == VERSION).unwrap_or_default())
    }

    pub async fn save(&mut self, repository: &Repository) -> Result<(), BackupError> {
        self.contents.version = VERSION;
        let message = self.contents.encode_to_vec();
        repository.write_index([&digest(&message)[..], &message].concat().into()).await
    }

    /// Reads all manifests again.
    pub async fn check_manifests(&mut self, repository: &Repository) -> Result<(), BackupError> {
        self.contents.backups.clear();
        self.refresh(repository).await
    }

    /// Lists the backups, and reads those that are new or have changed.
    pub async fn refresh(&mut self, repository: &Repository) -> Result<(), BackupError> {
        let listing = repository.list_backups().await?;
        let backups = &mut self.contents.backups;
        backups.retain(|name, backup| {
            listing.entries.get(name) == Some(&backup.stamp) && !backup.digest.is_empty()
        });
        let unknown = listing.entries.into_iter().filter(|(name, _)| !backups.contains_key(name));
        let unknown: Vec<_> = unknown.collect();
        (self.unreadable, self.leftovers) = (Vec::new(), listing.leftovers);
        let reading = stream::iter(unknown).map(|(name, stamp)| async move {
            let read = (repository.sequence(&name).await, repository.read(&name).await);
            (name, stamp, read)
        });
        let mut reading = reading.buffered(CONCURRENT_MANIFESTS);
        while let Some((name, stamp, (sequence, stored))) = reading.next().await {
            let sequence = unless_damaged(sequence)?.flatten();
            match unless_damaged(stored)? {
                Some(stored) => self.add(name, stamp, sequence, &stored),
                None => self.unreadable.push(CatalogEntry { name, sequence, origin: None }),
            }
        }
        self.forget_unneeded_chunks();
        Ok(())
    }

    fn add(&mut self, name: String, stamp: u64, sequence: Option<u64>, stored: &StoredBackup) {
        let (manifest, digest) = (&stored.manifest, hex::encode(&stored.digest));
        let id = self.contents.last_id + 1;
        self.contents.last_id = id;
        for chunk in manifest.chunks().chain(&stored.pieces) {
            let indexed = self.contents.chunks.entry(chunk.digest.clone()).or_default();
            indexed.bytes = chunk.bytes;
            match indexed.needed_by.last_mut() {
                Some(range) if range.last + 1 >= id => range.last = id,
                _ => indexed.needed_by.push(IdRange { first: id, last: id }),
            }
        }
        let origin = Some(Origin::from(manifest));
        let read_in_run = self.contents.run;
        let backup = IndexedBackup { id, stamp, sequence, origin, digest, read_in_run };
        self.contents.backups.insert(name, backup);
    }

    /// Records the outlines of chunks, which are given by digest.
    pub fn add_outlines(&mut self, outlines: HashMap<String, ChunkOutline>) {
        for (digest, outline) in outlines {
            if let Some(chunk) = self.contents.chunks.get_mut(&digest) {
                chunk.outline = Some(outline);
            }
        }
    }

    /// Forgets backups, and the chunks that only they need.
    pub fn remove(&mut self, names: &[String]) {
        for name in names {
            self.contents.backups.remove(name);
        }
        self.forget_unneeded_chunks();
    }

    /// Reads an indexed backup's manifest. If it is damaged, the next refresh reads it again.
    pub async fn read_again(
        &mut self,
        repository: &Repository,
        name: &str,
    ) -> Result<Option<Manifest>, BackupError> {
        let stored = unless_damaged(repository.read(name).await)?;
        if stored.is_none() {
            self.contents.backups.remove(name);
        } else if let Some(backup) = self.contents.backups.get_mut(name) {
            backup.read_in_run = self.contents.run;
        }
        Ok(stored.map(|stored| stored.manifest))
    }

    /// Names of the backups that this run has not read, beginning with the longest unread.
    pub fn unread_backups(&self) -> Vec<String> {
        let mut unread: Vec<_> = self.contents.backups.iter().collect();
        unread.retain(|(_, backup)| backup.read_in_run < self.contents.run);
        unread.sort_unstable_by_key(|(_, backup)| (backup.read_in_run, backup.id));
        unread.into_iter().map(|(name, _)| name.clone()).collect()
    }

    fn forget_unneeded_chunks(&mut self) {
        let ids: BTreeSet<u64> = self.contents.backups.values().map(|backup| backup.id).collect();
        self.contents.chunks.retain(|_, chunk| {
            chunk.needed_by.retain(|range| ids.range(range.first..=range.last).next().is_some());
            !chunk.needed_by.is_empty()
        });
    }

    /// All backups, oldest first.
    pub fn catalog(&self) -> Vec<CatalogEntry> {
        let readable = self.contents.backups.iter().map(|(name, backup)| CatalogEntry {
            name: name.clone(),
            sequence: backup.sequence,
            origin: backup.origin.clone(),
        });
        catalog::sorted(readable.chain(self.unreadable.iter().cloned()).collect())
    }

    /// The name of a backup whose digest begins with these hex digits. Prefers the original to a
    /// copy under another name.
    pub fn find(&self, digits: &str) -> Option<&str> {
        let found = self.contents.backups.iter().filter(|(_, it)| it.digest.starts_with(digits));
        found
            .map(|(name, _)| name.as_str())
            .min_by_key(|name| (!catalog::is_generated(name), *name))
    }

    /// Digests of the chunks that were damaged when they were last read.
    pub fn damaged_chunks(&self) -> HashSet<String> {
        let damaged = self.contents.chunks.iter().filter(|(_, chunk)| chunk.is_damaged());
        damaged.map(|(digest, _)| digest.clone()).collect()
    }

    /// Names of the backups that need one of the [`Index::damaged_chunks`].
    pub fn damaged_backups(&self) -> HashSet<String> {
        let chunks = self.contents.chunks.values().filter(|chunk| chunk.is_damaged());
        let ranges: Vec<_> = chunks.flat_map(|chunk| &chunk.needed_by).collect();
        let is_damaged = |id| ranges.iter().any(|range| (range.first..=range.last).contains(&id));
        let damaged = self.contents.backups.iter().filter(|(_, backup)| is_damaged(backup.id));
        damaged.map(|(name, _)| name.clone()).collect()
    }

    /// Reads the backup with this name. Without a name, reads the newest backup, provided that all
    /// backups belong to one cluster. Clusters that have never had a tenant do not count.
    pub async fn choose(
        &self,
        repository: &Repository,
        name: Option<&str>,
    ) -> Result<StoredBackup, BackupError> {
        let (catalog, path) = (self.catalog(), repository.path());
        if let Some(name) = name {
            if !catalog.iter().any(|entry| entry.name == name) {
                return Err(BackupError::NoBackup { name: name.to_owned(), path });
            }
            return repository.read(name).await;
        }
        let catalog = catalog::without_unused_clusters(catalog);
        let choices = catalog::choices(&catalog);
        if choices.len() > 1 {
            return Err(BackupError::SeveralClusters { path, choices });
        }
        repository.read(&catalog.last().ok_or(BackupError::NoCompleteBackup { path })?.name).await
    }
}

/// `None` if an object is damaged. Other errors, such as an outage of the storage, remain errors.
pub fn unless_damaged<T>(result: Result<T, BackupError>) -> Result<Option<T>, BackupError> {
    match result {
        Err(error) if error.is_damage() => Ok(None),
        result => result.map(Some),
    }
}
