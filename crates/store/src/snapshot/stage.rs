//! Writes the received rows of a group into a sorted file, verifies them, and moves the file into
//! the database in one step.
//!
//! The file begins with a tombstone over all keys of the group. When the file is ingested,
//! everything in it gets the same sequence number, which is newer than that of any row before. A
//! tombstone hides only what is older than itself, so it deletes the old rows and leaves those of
//! the file. One record in the manifest makes both changes.

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use ranch_proto::ids::GroupId;
use ranch_proto::schema::{SnapshotChunk, SnapshotEnd, SnapshotMeta};
use rocksdb::{IngestExternalFileOptions, Options, SstFileWriter, WriteBatch};

use crate::db::applied::decode_applied;
use crate::db::options::StateOptions;
use crate::db::store::{StateStore, crash_point, sync_dir};
use crate::error::{SnapshotFault, StateError};
use crate::keys;
use crate::snapshot::SnapshotHandle;
use crate::snapshot::row_hasher::RowHasher;

/// Options must outlive the writers that use them.
static FILE_OPTIONS: LazyLock<Options> = LazyLock::new(StateOptions::staging);

/// Makes file names unique, since transfers to one group can overlap.
static NEXT_FILE: AtomicU64 = AtomicU64::new(0);

/// A snapshot that is being received. If it is dropped before the end, all received data is
/// discarded. All methods block on the disk.
pub struct SnapshotStage {
    meta: SnapshotMeta,
    writer: SstFileWriter<'static>,
    file: StagedFile,
    hash: RowHasher,
    key: Vec<u8>,
    applied: Option<SnapshotMeta>,
}

/// A complete and verified snapshot in a file.
#[derive(Debug)]
pub(crate) struct StagedSnapshot {
    meta: SnapshotMeta,
    file: StagedFile,
}

/// Removes its file when it is dropped, unless the database has taken the file over.
#[derive(Debug)]
struct StagedFile {
    group: GroupId,
    path: PathBuf,
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        // If this fails, the next start of the node removes the file.
        let _ = fs::remove_file(&self.path);
    }
}

impl SnapshotStage {
    /// Begins to receive the rows of `group` as of `meta`.
    ///
    /// # Errors
    /// When the staging file cannot be created.
    pub fn begin(
        store: &Arc<StateStore>,
        group: GroupId,
        meta: SnapshotMeta,
    ) -> Result<Self, StateError> {
        let dir = store.staging_dir(group);
        fs::create_dir_all(&dir).map_err(StateError::io("create", &dir))?;
        let path = dir.join(format!("{}.sst", NEXT_FILE.fetch_add(1, Ordering::Relaxed)));
        let mut writer = SstFileWriter::create(&FILE_OPTIONS);
        writer.open(&path).map_err(StateError::engine("create a staging file"))?;
        let file = StagedFile { group, path };
        let (low, high) = keys::shard_bounds(group);
        writer.delete_range(low, high).map_err(StateError::engine("stage rows"))?;
        let (hash, key) = (RowHasher::default(), Vec::new());
        Ok(Self { meta, writer, file, hash, key, applied: None })
    }

    /// Writes the next chunk.
    ///
    /// # Errors
    /// [`StateError::Snapshot`] for invalid rows, or an error of the disk.
    pub fn push(&mut self, chunk: &SnapshotChunk) -> Result<(), StateError> {
        let (keys, values) = (chunk.keys.len(), chunk.values.len());
        if keys != values {
            return Err(SnapshotFault::Unpaired { keys, values }.into());
        }
        for (rest, value) in chunk.keys.iter().zip(&chunk.values) {
            self.push_row(rest, value)?;
        }
        crash_point("state-snapshot-chunk-in");
        Ok(())
    }

    fn push_row(&mut self, rest: &[u8], value: &[u8]) -> Result<(), StateError> {
        let group = self.file.group.0.to_be_bytes();
        let last = self.key.get(group.len()..).unwrap_or_default();
        if rest <= last {
            return Err(SnapshotFault::Order { at: self.hash.count() + 1 }.into());
        }
        self.key.clear();
        self.key.extend_from_slice(&group);
        self.key.extend_from_slice(rest);
        self.writer.put(&self.key, value).map_err(StateError::engine("stage rows"))?;
        self.hash.add(rest, value);
        if self.applied.is_none() && self.key == keys::applied(self.file.group) {
            // If the row does not decode, the comparison at the end fails.
            self.applied = decode_applied(value).ok();
        }
        Ok(())
    }

    /// Ends the transfer: verifies that all rows arrived as they were sent, and makes them durable.
    ///
    /// # Errors
    /// As [`SnapshotStage::push`].
    pub fn finish(self, end: &SnapshotEnd) -> Result<SnapshotHandle, StateError> {
        self.finish_staged(end).map(SnapshotHandle::staged)
    }

    pub(crate) fn finish_staged(mut self, end: &SnapshotEnd) -> Result<StagedSnapshot, StateError> {
        let found = self.hash.count();
        if end.pairs != found {
            return Err(SnapshotFault::Count { expected: end.pairs, found }.into());
        }
        if end.hash != self.hash.finish().as_slice() {
            return Err(SnapshotFault::Hash.into());
        }
        if self.applied.as_ref() != Some(&self.meta) {
            return Err(SnapshotFault::Meta.into());
        }
        self.writer.finish().map_err(StateError::engine("finish a staging file"))?;
        let path = &self.file.path;
        let synced = File::open(path).and_then(|file| file.sync_all());
        synced.map_err(StateError::io("sync", path))?;
        if let Some(dir) = path.parent() {
            sync_dir(dir)?;
        }
        crash_point("state-snapshot-staged");
        Ok(StagedSnapshot { meta: self.meta, file: self.file })
    }
}

impl std::fmt::Debug for SnapshotStage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotStage").field("meta", &self.meta).finish_non_exhaustive()
    }
}

impl StagedSnapshot {
    pub(crate) fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    pub(crate) fn group(&self) -> GroupId {
        self.file.group
    }

    /// Replaces all rows of the group by these, durably. Blocks.
    pub(crate) fn ingest(self, store: &StateStore) -> Result<(), StateError> {
        // Mark the range for erasure: the replica may have missed a purge, and the snapshot only
        // hides the purged rows.
        let range = keys::shard_bounds(self.group());
        let is_replacing = store.applied(self.group())?.is_some();
        let mark = || {
            let mut batch = WriteBatch::default();
            store.mark_for_erasure(&range, &mut batch);
            store.write(batch)
        };
        if is_replacing {
            mark().and_then(|()| store.flush())?;
        }
        crash_point("state-snapshot-before-ingest");
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        let files = vec![&self.file.path];
        let ingested =
            store.writer.change(|| store.db().ingest_external_file_opts(&options, files));
        ingested.map_err(StateError::engine("ingest a staging file"))?;
        crash_point("state-snapshot-after-ingest");
        // Marks the range again, because an erasure that began in between has not seen the
        // snapshot.
        if is_replacing { mark() } else { Ok(()) }
    }
}
