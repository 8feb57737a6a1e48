//! The table files of an inbox. They wait in a small database, which lists them durably and reads
//! them in order. It never compacts, so the state database can ingest the same files.
//!
//! An iterator does not show tombstones. So each deletion also has a note, in a separate table.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use rocksdb::{DB, IngestExternalFileOptions, Options, SstFileWriter};

use super::{UNSAVED_BYTES_MAX, remove_dir};
use crate::db::options::StateOptions;
use crate::db::store::{crash_point, sync_dir};
use crate::error::{SnapshotFault, StateError};
use crate::keys::{self, Bounds};

/// Options must outlive the writers that use them.
static FILE_OPTIONS: LazyLock<Options> = LazyLock::new(StateOptions::inbox);

pub(super) struct Tables {
    pub(super) db: Arc<DB>,
    rows: NewTable,
    notes: NewTable,
    pub(super) unsaved_bytes: u64,
    pub(super) unsaved_bytes_max: u64,
    pub(super) has_unsaved_parts: bool,
    /// Whether an earlier transfer may have received rows.
    pub(super) is_resumed: bool,
}

/// A table that is created with its first row.
struct NewTable {
    path: PathBuf,
    writer: Option<SstFileWriter<'static>>,
}

impl NewTable {
    fn writer(&mut self) -> Result<&mut SstFileWriter<'static>, StateError> {
        let writer = self.writer.take().map_or_else(|| self.create(), Ok)?;
        Ok(self.writer.insert(writer))
    }

    fn create(&self) -> Result<SstFileWriter<'static>, StateError> {
        // After a crash, this name can be a second link to an ingested table.
        if self.path.exists() {
            std::fs::remove_file(&self.path).map_err(StateError::io("remove", &self.path))?;
        }
        let writer = SstFileWriter::create(&FILE_OPTIONS);
        writer.open(&self.path).map_err(table_error)?;
        Ok(writer)
    }

    /// Completes and syncs the file, if there is one.
    fn finish(&mut self) -> Result<Option<PathBuf>, StateError> {
        let Some(mut writer) = self.writer.take() else { return Ok(None) };
        writer.finish().map_err(table_error)?;
        Ok(Some(self.path.clone()))
    }
}

impl Tables {
    pub(super) fn open(dir: &Path) -> Result<Self, StateError> {
        let is_resumed = dir.exists();
        let db = Arc::new(DB::open(&StateOptions::inbox(), dir).map_err(table_error)?);
        dir.parent().map_or(Ok(()), sync_dir)?;
        let [rows, notes] =
            ["new-rows", "new-notes"].map(|name| NewTable { path: dir.join(name), writer: None });
        Ok(Self {
            db,
            rows,
            notes,
            unsaved_bytes: 0,
            unsaved_bytes_max: UNSAVED_BYTES_MAX,
            has_unsaved_parts: false,
            is_resumed,
        })
    }

    pub(super) fn resumed(self) -> Self {
        Self { is_resumed: true, ..self }
    }

    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StateError> {
        self.rows.writer()?.put(key, value).map_err(table_error)
    }

    pub(super) fn delete(&mut self, key: &[u8], size: u64) -> Result<(), StateError> {
        let (rows, notes) = (self.rows.writer()?, self.notes.writer()?);
        rows.delete(key).map_err(table_error)?;
        notes.put(keys::inbox_note(key), size.to_be_bytes()).map_err(table_error)
    }

    /// Adds the new tables to the database, both or neither.
    pub(super) fn save(&mut self) -> Result<(), StateError> {
        let (rows, notes) = (self.rows.finish(), self.notes.finish());
        let files: Vec<_> = rows?.into_iter().chain(notes?).collect();
        if !files.is_empty() {
            let mut options = IngestExternalFileOptions::default();
            options.set_move_files(true);
            self.db.ingest_external_file_opts(&options, files).map_err(table_error)?;
            crash_point("state-snapshot-saved");
        }
        self.unsaved_bytes = 0;
        Ok(())
    }

    /// The saved tables with rows of a range. Of two tables with the same key, the newer is later.
    pub(super) fn files(&self, (_, end): &Bounds) -> Result<Vec<PathBuf>, StateError> {
        let mut files = self.db.live_files().map_err(table_error)?;
        files.retain(|file| file.start_key.as_ref().is_some_and(|first| first < end));
        // Only the tables of level 0 overlap each other. Their names are ascending numbers.
        files.sort_by_cached_key(|file| {
            let first = file.start_key.clone().filter(|_| file.level > 0);
            (Reverse(file.level), first, file.name.len(), file.name.clone())
        });
        let dir = self.db.path();
        Ok(files.iter().map(|file| dir.join(file.name.trim_start_matches('/'))).collect())
    }

    /// Writes a table that deletes a range, without adding it to the database.
    pub(super) fn range_deletion(&self, (start, end): Bounds) -> Result<PathBuf, StateError> {
        let mut table = NewTable { path: self.db.path().join("range-deletion"), writer: None };
        table.writer()?.delete_range(start, end).map_err(table_error)?;
        table.finish()?;
        Ok(table.path)
    }

    pub(super) fn remove(self) -> Result<(), StateError> {
        remove_dir(self.db.path())
    }
}

/// Wraps an error of these tables, which must not count as damage to the node's state.
pub(crate) fn table_error(error: rocksdb::Error) -> StateError {
    SnapshotFault::Tables { detail: error.into_string() }.into()
}
