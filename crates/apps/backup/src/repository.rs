//! A directory or a prefix in object storage that contains backups:
//!
//! ```text
//! ranch-backup            the version of this format, and the id of the encryption key
//! id                      a random id, by which a ranch recognizes the repository
//! chunks/ab/cdef…         chunks by the hex of their digest, or of its keyed hash if encrypted
//! chunks/ab/cdef….copy    second copy of a piece of the tenants' records or of a manifest
//! backups/NAME/manifest   one backup, see [`crate::manifest`]
//! backups/NAME/sequence   its position among the backups, see [`crate::catalog`]
//! restores/NAME/HOLDER    a pin, which keeps the backup for a restore, see [`crate::restores`]
//! index                   a cache, see [`crate::index`]
//! index.1, index.2, …     further pieces of a large index
//! ```
//!
//! A manifest is written when all its chunks are durable. An interrupted backup has no manifest;
//! the next run verifies its chunks and uses them. If the repository has a key, this module
//! encrypts every object in this list except the first two and the pins, which contain no data.
//!
//! A chunk that is stored with fewer bytes than its reference states is compressed. Names and
//! digests refer to the uncompressed bytes, so both forms are the same chunk.
//!
//! File systems and file managers add entries of their own. These are ignored and never removed.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use http::StatusCode;
use ranch_proto::backup::{Digest, digest};
use ranch_proto::hex;

use crate::catalog;
use crate::compat;
use crate::compression::unpack;
use crate::console::Console;
use crate::encryption::{EncryptionKey, OVERHEAD_BYTES};
use crate::error::BackupError;
use crate::manifest::{self, ChunkRef, Manifest, PIECE_BYTES, WHOLE_BYTES_MAX, is_digest};
use crate::storage::{Access, FORMAT_FILE, Location, Lock, Object, PART, Storage};

/// Maximum concurrent requests to the storage.
pub const CONCURRENT_OBJECTS: usize = 8;

const PLAIN_FORMAT: &str = "ranch-backup 1";
/// The format of an encrypted repository. The id of the key follows it.
const ENCRYPTED_FORMAT: &str = "ranch-backup 2 ";
const ID: &str = "id";
const CHUNKS: &str = "chunks";
const BACKUPS: &str = "backups";
const RESTORES: &str = "restores";
const MANIFEST: &str = "manifest";
const SEQUENCE: &str = "sequence";
const INDEX: &str = "index";
/// Suffix of second copies.
const COPY: &str = ".copy";
const NOT_AUTHENTIC: &str = "it was changed, or exchanged with another object";

/// How to reach a repository.
#[derive(Clone)]
pub struct RepositoryOptions {
    pub location: Location,
    pub key: Option<Arc<EncryptionKey>>,
    /// How long a request to object storage is retried.
    pub patience: Duration,
    /// How long a connection to object storage may be silent.
    pub idle_timeout: Duration,
    pub console: Console,
}

/// An open repository. It holds a lock until [`Repository::close`].
pub struct Repository {
    storage: Storage,
    key: Option<Arc<EncryptionKey>>,
    lock: Lock,
    /// Number of objects that the index had when it was last read or written.
    index_pieces: AtomicUsize,
    pub console: Console,
}

/// A backup that can be read.
pub struct StoredBackup {
    pub name: String,
    pub manifest: Manifest,
    /// Digest of the manifest, which identifies the backup.
    pub digest: Digest,
    /// The chunks that have the manifest, if it is large.
    pub pieces: Vec<ChunkRef>,
}

/// An object that keeps pruning from removing a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pin {
    pub backup: String,
    /// Identifies the restore, in hex digits.
    pub holder: String,
}

/// The objects of one folder.
#[derive(Default)]
pub struct Listing<T> {
    pub entries: T,
    /// Keys of objects that interrupted runs have left behind.
    pub leftovers: Vec<String>,
}

/// The objects of a chunk.
#[derive(Clone, Copy, Default)]
pub struct ListedChunk {
    /// Length of the chunk, perhaps compressed; 0 if only its second copy exists.
    pub bytes: u64,
    /// Changes when one of the objects does.
    pub stamp: u64,
    pub has_copy: bool,
}

/// The listed chunks by name, see [`Repository::name_of`].
pub type ChunkListing = Listing<HashMap<String, ListedChunk>>;
/// For each backup name, a stamp that changes when one of the backup's objects changes.
pub type BackupListing = Listing<BTreeMap<String, u64>>;

impl Repository {
    /// Opens the repository for writing, and creates it if it does not exist. Fails while another
    /// process writes to it.
    pub async fn open_or_create(options: &RepositoryOptions) -> Result<Self, BackupError> {
        Self::unlocked(options)?.into_writer().await
    }

    /// As [`Self::open_or_create`], with the connections and credentials of an unlocked repository.
    pub async fn into_writer(mut self) -> Result<Self, BackupError> {
        let exists = self.check_format().await?;
        if !exists {
            let names = self.storage.top_level().await?;
            // Another process may just have created the repository.
            if !names.is_empty() && !names.iter().any(|name| name == FORMAT_FILE) {
                return Err(BackupError::OtherDirectory { path: self.path() });
            }
        }
        self.lock = self.storage.lock(Access::Write).await?;
        if !exists && let Err(error) = self.create_format().await {
            self.close().await;
            return Err(error);
        }
        Ok(self)
    }

    /// Whether the storage has a repository, with any key.
    pub async fn exists(&self) -> Result<bool, BackupError> {
        Ok(self.storage.get(FORMAT_FILE).await?.is_some())
    }

    /// The id of an existing repository. It gets the `known` id, or a random one if it has none.
    pub async fn identify(&self, known: Option<String>) -> Result<Option<String>, BackupError> {
        let found = self.id().await?;
        match known {
            Some(id) if found.as_ref() != Some(&id) => {
                self.storage.put(ID, format!("{id}\n").into()).await?;
            }
            None if found.is_none() => {
                let id = format!("{:032x}\n", fastrand::u128(..));
                self.storage.create(ID, id.into()).await?;
            }
            _ => return Ok(found),
        }
        self.id().await
    }

    /// `None` if only manual backups of releases up to 0.8.0 have used the repository.
    pub async fn id(&self) -> Result<Option<String>, BackupError> {
        let id = self.storage.get(ID).await?;
        Ok(id.map(|id| String::from_utf8_lossy(&id).trim().to_owned()))
    }

    /// Opens an existing repository for writing. Fails while another process writes to it.
    pub async fn open_for_writing(options: &RepositoryOptions) -> Result<Self, BackupError> {
        Self::open(options, Access::Write).await
    }

    async fn open(options: &RepositoryOptions, access: Access) -> Result<Self, BackupError> {
        let mut repository = Self::unlocked(options)?;
        if !repository.check_format().await? {
            return Err(BackupError::NoDirectory { path: repository.path() });
        }
        repository.lock = repository.storage.lock(access).await?;
        Ok(repository)
    }

    /// Does `work` with the repository open for reading. Meanwhile no backup is removed.
    pub async fn read_with<T, E: From<BackupError>>(
        options: &RepositoryOptions,
        work: impl AsyncFnOnce(&Self) -> Result<T, E>,
    ) -> Result<T, E> {
        let repository = Self::open(options, Access::Read).await?;
        let result = work(&repository).await;
        repository.close().await;
        result
    }

    pub async fn close(self) {
        self.lock.release().await;
    }

    /// A handle for the checks that precede a lock. The repository need not exist.
    pub fn unlocked(options: &RepositoryOptions) -> Result<Self, BackupError> {
        let storage = Storage::new(options)?;
        Ok(Self {
            storage,
            key: options.key.clone(),
            lock: Lock::None,
            index_pieces: AtomicUsize::new(0),
            console: options.console,
        })
    }

    /// Checks that the repository has a known format, and the same key. Returns whether it exists.
    async fn check_format(&self) -> Result<bool, BackupError> {
        let Some(bytes) = self.storage.get(FORMAT_FILE).await? else {
            return Ok(false);
        };
        let (text, path) = (String::from_utf8_lossy(&bytes), self.path());
        let found = text.trim();
        match (found.strip_prefix(ENCRYPTED_FORMAT), &self.key) {
            (None, None) if found == PLAIN_FORMAT => Ok(true),
            (None, Some(_)) if found == PLAIN_FORMAT => Err(BackupError::NotEncrypted { path }),
            (Some(id), Some(key)) if id == key.id() => Ok(true),
            (Some(_), Some(key)) => {
                Err(BackupError::WrongKey { path, file: key.file().to_owned() })
            }
            (Some(_), None) => Err(BackupError::Encrypted { path }),
            (None, _) => Err(BackupError::Format {
                path: self.storage.path_of(FORMAT_FILE),
                found: found.chars().take(80).collect(),
            }),
        }
    }

    async fn create_format(&self) -> Result<(), BackupError> {
        // Check again, because another process may have created the repository before this one got
        // the lock.
        if self.check_format().await? {
            return Ok(());
        }
        let format = match &self.key {
            Some(key) => format!("{ENCRYPTED_FORMAT}{}\n", key.id()),
            None => format!("{PLAIN_FORMAT}\n"),
        };
        self.create(FORMAT_FILE, format.into()).await
    }

    async fn create(&self, key: &str, bytes: Bytes) -> Result<(), BackupError> {
        let is_new = self.lock.guard(self.storage.create(key, bytes)).await?;
        if is_new { Ok(()) } else { Err(BackupError::InUse { path: self.path() }) }
    }

    /// Path or URL of the repository.
    pub fn path(&self) -> PathBuf {
        self.storage.path_of("")
    }

    fn encrypt(&self, label: &str, plain: Bytes) -> Result<Bytes, BackupError> {
        match &self.key {
            Some(key) => Ok(key.encrypt(label, &plain)?.into()),
            None => Ok(plain),
        }
    }

    fn decrypt(&self, label: &str, object: Vec<u8>) -> Option<Vec<u8>> {
        match &self.key {
            Some(key) => key.decrypt(label, object),
            None => Some(object),
        }
    }

    /// Reads the index. A piece of exactly [`PIECE_BYTES`] may be followed by another one.
    pub async fn read_index(&self) -> Result<Option<Vec<u8>>, BackupError> {
        let (mut index, mut pieces) = (Vec::new(), 0);
        while index.len() == pieces * PIECE_BYTES {
            let key = index_key(pieces);
            let Some(object) = self.storage.get(&key).await? else { break };
            index.extend(self.decrypt(&key, object).ok_or_else(|| self.damaged_index())?);
            pieces += 1;
        }
        self.index_pieces.store(pieces, Relaxed);
        Ok((pieces > 0).then_some(index))
    }

    pub fn damaged_index(&self) -> BackupError {
        BackupError::DamagedIndex { path: self.storage.path_of(INDEX) }
    }

    pub async fn write_index(&self, bytes: Bytes) -> Result<(), BackupError> {
        // The last piece is shorter than the others, and may be empty.
        let pieces = bytes.len() / PIECE_BYTES + 1;
        for number in 0..pieces {
            let (key, start) = (index_key(number), number * PIECE_BYTES);
            let piece = bytes.slice(start..bytes.len().min(start + PIECE_BYTES));
            self.storage.put_unsynced(&key, self.encrypt(&key, piece)?).await?;
        }
        for number in pieces..self.index_pieces.swap(pieces, Relaxed) {
            // This process may lack the permission. Nothing reads the piece any more.
            let _ = self.storage.remove_unsynced(&index_key(number)).await;
        }
        Ok(())
    }

    /// Excludes readers, so that backups can be removed.
    pub async fn lock_for_pruning(&self) -> Result<Lock, BackupError> {
        self.storage.lock(Access::Prune).await
    }

    pub fn is_unencrypted(&self) -> bool {
        self.storage.is_unencrypted()
    }

    pub async fn check_versioning(&self) {
        self.storage.check_versioning().await;
    }

    pub async fn expire_removed(&self) {
        self.storage.expire_removed().await;
    }

    /// Removes the remains of an interrupted run.
    pub async fn remove_leftover(&self, key: &str) -> Result<(), BackupError> {
        self.lock.guard(self.storage.remove_unsynced(key)).await
    }
}

/// Backups.
impl Repository {
    pub async fn list_backups(&self) -> Result<BackupListing, BackupError> {
        let mut listing = BackupListing::default();
        let mut objects = self.storage.list(BACKUPS).await?;
        objects.sort_by(|one, other| one.key.cmp(&other.key));
        for Object { key, stamp, .. } in objects {
            let Some((name, file)) = split(&key) else { continue };
            let is_own_file = [MANIFEST, SEQUENCE].contains(&file);
            let is_leftover = (catalog::is_generated(name) && file.ends_with(PART))
                || (compat::is_unfinished_backup(name) && is_own_file);
            // An operator may have renamed a backup. The listing has its manifest before its
            // sequence file.
            let is_backup = catalog::is_generated(name)
                || !name.ends_with(PART)
                    && (file == MANIFEST || listing.entries.contains_key(name));
            if is_leftover {
                listing.leftovers.push(key);
            } else if is_backup && is_own_file {
                let sum = listing.entries.entry(name.to_owned()).or_default();
                *sum = sum.rotate_left(1) ^ stamp;
            }
        }
        Ok(listing)
    }

    pub fn path_of_backup(&self, name: &str) -> PathBuf {
        self.storage.path_of(&format!("{BACKUPS}/{name}"))
    }

    /// Reads a manifest.
    pub async fn read(&self, name: &str) -> Result<StoredBackup, BackupError> {
        let damaged =
            |fault: &str| BackupError::Manifest { name: name.into(), fault: fault.into() };
        let object = self.storage.get(&format!("{BACKUPS}/{name}/{MANIFEST}")).await?;
        let object = object.ok_or_else(|| damaged("it is missing"))?;
        let mut plain =
            self.decrypt_part(name, MANIFEST, object).ok_or_else(|| damaged(NOT_AUTHENTIC))?;
        let pieces = manifest::decode_pieces(&plain).map_err(|fault| damaged(&fault))?;
        if !pieces.is_empty() {
            plain.clear();
        }
        for batch in pieces.chunks(CONCURRENT_OBJECTS) {
            for bytes in try_join_all(batch.iter().map(|piece| self.records(piece))).await? {
                plain.extend_from_slice(&bytes);
            }
        }
        let (manifest, digest) = Manifest::decode(&plain).map_err(|fault| damaged(&fault))?;
        Ok(StoredBackup { name: name.to_owned(), manifest, digest, pieces })
    }

    /// Reads the sequence number of a backup; `None` if it has none.
    pub async fn sequence(&self, name: &str) -> Result<Option<u64>, BackupError> {
        let key = format!("{BACKUPS}/{name}/{SEQUENCE}");
        let Some(object) = self.storage.get(&key).await? else { return Ok(None) };
        let plain = self.decrypt_part(name, SEQUENCE, object);
        let number = plain.and_then(|text| str::from_utf8(&text).ok()?.trim().parse().ok());
        number.map(Some).ok_or_else(|| BackupError::Sequence { path: self.storage.path_of(&key) })
    }

    /// Makes all chunks durable, and then stores a backup. `is_stored` says which pieces of a large
    /// manifest are intact, and have a second copy. Returns the stamps of the stored pieces.
    pub async fn add_backup(
        &self,
        name: &str,
        sequence: u64,
        manifest: &Manifest,
        is_stored: impl Fn(&ChunkRef) -> bool,
    ) -> Result<HashMap<String, u64>, BackupError> {
        let key = format!("{BACKUPS}/{name}/{MANIFEST}");
        let failed = |error: serde_json::Error| {
            BackupError::file("write", &self.storage.path_of(&key))(error.into())
        };
        let mut encoded = manifest.encode().map_err(failed)?;
        let mut stamps = HashMap::new();
        if encoded.len() > WHOLE_BYTES_MAX {
            let cut: Vec<_> = ChunkRef::pieces(&Bytes::from(encoded)).collect();
            // A piece that occurs twice must not be written twice concurrently.
            let new: HashMap<_, _> = cut.iter().filter(|it| !is_stored(&it.0)).cloned().collect();
            for batch in Vec::from_iter(new).chunks(CONCURRENT_OBJECTS) {
                let storing = batch.iter().map(|(piece, bytes)| self.store_twice(piece, bytes));
                let digests = batch.iter().map(|(piece, _)| piece.digest.clone());
                stamps.extend(digests.zip(try_join_all(storing).await?));
            }
            let pieces: Vec<_> = cut.into_iter().map(|(piece, _)| piece).collect();
            encoded = manifest::encode_pieces(&pieces).map_err(failed)?;
        }
        self.storage.sync().await?;
        self.create(&key, self.encrypt_part(name, MANIFEST, encoded)?).await?;
        // A backup is complete even without its sequence number.
        let sequence = self.encrypt_part(name, SEQUENCE, format!("{sequence}\n").into_bytes())?;
        self.storage.put(&format!("{BACKUPS}/{name}/{SEQUENCE}"), sequence).await?;
        Ok(stamps)
    }

    /// Removes a backup durably, without its chunks.
    pub async fn remove_backup(&self, name: &str) -> Result<(), BackupError> {
        for file in [SEQUENCE, MANIFEST] {
            self.lock.guard(self.storage.remove(&format!("{BACKUPS}/{name}/{file}"))).await?;
        }
        Ok(())
    }

    /// Encrypts an object of a backup together with the backup's name. The name is not part of the
    /// label, because an operator may rename the backup.
    fn encrypt_part(&self, name: &str, file: &str, plain: Vec<u8>) -> Result<Bytes, BackupError> {
        match &self.key {
            Some(key) => Ok(key.encrypt(file, &[name.as_bytes(), b"\n", &plain].concat())?.into()),
            None => Ok(plain.into()),
        }
    }

    fn decrypt_part(&self, name: &str, file: &str, object: Vec<u8>) -> Option<Vec<u8>> {
        let Some(key) = &self.key else { return Some(object) };
        let mut plain = key.decrypt(file, object)?;
        let end = plain.iter().position(|&byte| byte == b'\n')?;
        let is_exchanged = catalog::is_generated(name) && plain[..end] != *name.as_bytes();
        (!is_exchanged).then(|| plain.split_off(end + 1))
    }
}

/// Pins.
impl Repository {
    pub async fn list_pins(&self) -> Result<Listing<Vec<Pin>>, BackupError> {
        let mut listing = Listing::<Vec<Pin>>::default();
        for Object { key, bytes, .. } in self.storage.list(RESTORES).await? {
            match split(&key).filter(|(_, holder)| is_digest(holder)) {
                Some(_) if bytes == 0 => listing.leftovers.push(key),
                Some((backup, holder)) => {
                    listing.entries.push(Pin { backup: backup.into(), holder: holder.into() });
                }
                None => {}
            }
        }
        Ok(listing)
    }

    /// Path or URL of the folder with the pins of a backup.
    pub fn path_of_pins(&self, backup: &str) -> PathBuf {
        self.storage.path_of(&format!("{RESTORES}/{backup}"))
    }

    /// Whether this process could not even store its lock.
    pub const fn is_read_only(&self) -> bool {
        matches!(self.lock, Lock::None)
    }

    pub async fn pin(&self, pin: &Pin) -> Result<(), BackupError> {
        let contents = Bytes::from_static(b"A restore needs this backup.\n");
        self.storage.put(&pin.key(), contents).await
    }

    /// A process that may not remove objects makes the pin empty instead.
    pub async fn unpin(&self, pin: &Pin) -> Result<(), BackupError> {
        match self.storage.remove(&pin.key()).await {
            Err(BackupError::S3 { status: Some(StatusCode::FORBIDDEN), .. }) => {
                self.storage.put(&pin.key(), Bytes::new()).await
            }
            removed => removed,
        }
    }
}

impl Pin {
    fn key(&self) -> String {
        format!("{RESTORES}/{}/{}", self.backup, self.holder)
    }
}

/// Chunks.
impl Repository {
    pub async fn list_chunks(&self) -> Result<ChunkListing, BackupError> {
        let overhead = if self.key.is_some() { OVERHEAD_BYTES } else { 0 };
        let mut listing = ChunkListing::default();
        for Object { key, bytes, stamp } in self.storage.list(CHUNKS).await? {
            let Some((first, file)) = split(&key) else { continue };
            let (rest, suffix) = file.split_at(file.find('.').unwrap_or(file.len()));
            let name = format!("{first}{rest}");
            if first.len() != 2 || !is_digest(&name) {
                continue;
            }
            if suffix.ends_with(PART) {
                listing.leftovers.push(key);
            } else if suffix.is_empty() {
                let chunk = listing.entries.entry(name).or_default();
                (chunk.bytes, chunk.stamp) = (bytes.saturating_sub(overhead), chunk.stamp ^ stamp);
            } else if suffix == COPY {
                let chunk = listing.entries.entry(name).or_default();
                (chunk.has_copy, chunk.stamp) = (true, chunk.stamp ^ stamp.rotate_left(1));
            }
        }
        Ok(listing)
    }

    /// The name under which the chunk with this digest is stored.
    pub fn name_of(&self, digest: &str) -> String {
        self.key.as_ref().map_or_else(|| digest.to_owned(), |key| key.name_of(digest))
    }

    /// Path or URL of a chunk, which need not exist.
    pub fn path_of(&self, digest: &str) -> PathBuf {
        self.storage.path_of(&chunk_key(&self.name_of(digest)))
    }

    /// Reads a chunk and verifies its digest.
    pub async fn chunk(&self, chunk: &ChunkRef) -> Result<Bytes, BackupError> {
        self.read_chunk(chunk, "").await
    }

    /// Reads the second copy of the tenants' records.
    pub async fn copy(&self, chunk: &ChunkRef) -> Result<Bytes, BackupError> {
        self.read_chunk(chunk, COPY).await
    }

    /// Reads a piece of records or of a manifest, from the second copy if the first is damaged.
    pub async fn records(&self, chunk: &ChunkRef) -> Result<Bytes, BackupError> {
        match self.chunk(chunk).await {
            Err(error) if error.is_damage() => self.copy(chunk).await.map_err(|_| error),
            result => result,
        }
    }

    /// Reads a chunk and verifies it. If it has a second copy, an intact copy replaces a damaged
    /// one.
    pub async fn check(&self, chunk: &ChunkRef, has_copy: bool) -> Result<(), BackupError> {
        let first = self.chunk(chunk).await;
        if !has_copy {
            return first.map(drop);
        }
        match (first, self.copy(chunk).await) {
            (Err(error), _) | (_, Err(error)) if !error.is_damage() => Err(error),
            (Ok(_), Ok(_)) => Ok(()),
            (Ok(bytes), Err(_)) => self.store_copy(chunk, bytes).await,
            (Err(_), Ok(bytes)) => self.store(chunk, bytes).await.map(drop),
            (Err(error), Err(_)) => Err(error),
        }
    }

    /// Stores a chunk, which becomes durable with the next backup. Returns its stamp.
    pub async fn store(&self, chunk: &ChunkRef, bytes: Bytes) -> Result<u64, BackupError> {
        let key = chunk_key(&self.name_of(&chunk.digest));
        self.storage.put_unsynced(&key, self.encrypt(&key, bytes)?).await
    }

    async fn store_twice(&self, chunk: &ChunkRef, bytes: &Bytes) -> Result<u64, BackupError> {
        let stamp = self.store(chunk, bytes.clone()).await?;
        self.store_copy(chunk, bytes.clone()).await.map(|()| stamp)
    }

    pub async fn store_copy(&self, chunk: &ChunkRef, bytes: Bytes) -> Result<(), BackupError> {
        let key = chunk_key(&self.name_of(&chunk.digest)) + COPY;
        self.storage.put_unsynced(&key, self.encrypt(&key, bytes)?).await.map(drop)
    }

    pub async fn remove_chunk(&self, name: &str, has_copy: bool) -> Result<(), BackupError> {
        let key = chunk_key(name);
        if has_copy {
            self.remove_leftover(&format!("{key}{COPY}")).await?;
        }
        self.remove_leftover(&key).await
    }

    async fn read_chunk(&self, chunk: &ChunkRef, suffix: &str) -> Result<Bytes, BackupError> {
        let key = chunk_key(&self.name_of(&chunk.digest)) + suffix;
        let path = || self.storage.path_of(&key);
        let object = self.storage.get(&key).await?;
        let object = object.ok_or_else(|| BackupError::MissingChunk { path: path() })?;
        let plain = self.decrypt(&key, object).and_then(|it| unpack(it, chunk.bytes as usize));
        let plain = plain.filter(|plain| {
            plain.len() as u64 == chunk.bytes && hex::encode(&digest(plain)) == chunk.digest
        });
        plain.map(Bytes::from).ok_or_else(|| BackupError::DamagedChunk { path: path() })
    }
}

fn index_key(piece: usize) -> String {
    if piece == 0 { INDEX.to_owned() } else { format!("{INDEX}.{piece}") }
}

fn chunk_key(name: &str) -> String {
    let (first, rest) = name.split_at_checked(2).unwrap_or(("", name));
    format!("{CHUNKS}/{first}/{rest}")
}

/// The last two parts of a key of the form `folder/*/*`.
fn split(key: &str) -> Option<(&str, &str)> {
    key.split_once('/')?.1.split_once('/').filter(|(_, file)| !file.contains('/'))
}

#[cfg(test)]
mod tests;
