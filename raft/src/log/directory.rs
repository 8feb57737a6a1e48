//! The files of a log, and their creation. A log of format 1 is [converted](super::compat).
//!
//! ```text
//! lock           locked by the process that uses the log
//! watermark      also has the format, so that versions refuse one that they do not know
//! segments/      the log
//! segments.new/  becomes segments/ when it is complete
//! db/            format 1; obsolete if segments/ exists
//! ```

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ranch_platform::atomic_file::sync_dir;
use tempfile::TempDir;

use super::compat::{self, DATABASE, OldDatabase};
use super::crash_point::crash_point;
use super::error::{EngineError, LogError};
use super::options::LogOptions;
use super::recovery::{FORMAT, FORMAT_KEY, engine_error};
use super::segments::Segments;
use super::segments::rows::Rows;
use super::watermark::{Watermark, WatermarkFault};

const LOCK: &str = "lock";
const WATERMARK: &str = "watermark";
const NEW_SEGMENTS: &str = "segments.new";
const SEGMENTS: &str = "segments";

/// The directory of a log, locked against other processes.
pub(super) struct LogDirectory {
    path: PathBuf,
    options: LogOptions,
    _lock: File,
}

impl LogDirectory {
    pub(super) fn lock(path: &Path, options: &LogOptions) -> Result<Self, EngineError> {
        let lock = File::create(path.join(LOCK))?;
        lock.try_lock().map_err(lock_error)?;
        Ok(Self { path: path.to_owned(), options: options.clone(), _lock: lock })
    }

    /// Opens the log and its watermark, after creating or converting it if necessary. Fails if the
    /// log ends before its watermark.
    pub(super) fn open(&self) -> Result<(Arc<Segments>, Watermark), LogError> {
        let failed = |source| engine_error(&self.path, "opening", source);
        // The watermark comes first, because an unknown format of segments would look like damage.
        let mut stored = Watermark::open(&self.path.join(WATERMARK))?;
        if !self.has(SEGMENTS).map_err(failed)? {
            stored = Some(self.create_segments(stored)?);
        }
        let (watermark, acknowledged) = stored.ok_or_else(|| self.missing_watermark())?;
        // The name of new segments must be durable before any write to them.
        sync_dir(&self.path).map_err(|error| failed(error.into()))?;
        let segments = Segments::open(&self.path.join(SEGMENTS), &self.options).map_err(failed)?;
        self.check_not_rolled_back(segments.rows.sequence(), acknowledged)?;
        Ok((segments, watermark))
    }

    /// Creates the segments, with the rows of the old database if there is one. A start after a
    /// crash begins again, because the database stays until the segments are in use.
    fn create_segments(
        &self,
        stored: Option<(Watermark, u64)>,
    ) -> Result<(Watermark, u64), LogError> {
        let failed = |source| engine_error(&self.path, "creating the segments of", source);
        let database = OldDatabase::open(&self.path).map_err(failed)?;
        let (mut watermark, acknowledged) = match stored {
            Some(stored) => stored,
            None if database.is_some() => return Err(self.missing_watermark()),
            None => (Watermark::create(&self.path.join(WATERMARK))?, 0),
        };
        // The copy adds sequence numbers, so a check after it could miss lost writes.
        let sequence = database.as_ref().map_or(0, OldDatabase::sequence);
        self.check_not_rolled_back(sequence, acknowledged)?;
        let mut create = || -> Result<(), EngineError> {
            self.write_new_segments(database.as_ref())?;
            // From now on, no release that only knows format 1 opens the database.
            watermark.publish_durably(acknowledged)?;
            crash_point("log_before_switch");
            fs::rename(self.path.join(NEW_SEGMENTS), self.path.join(SEGMENTS))?;
            crash_point("log_after_switch");
            Ok(())
        };
        create().map_err(failed)?;
        Ok((watermark, acknowledged))
    }

    fn write_new_segments(&self, database: Option<&OldDatabase>) -> Result<(), EngineError> {
        let dir = self.path.join(NEW_SEGMENTS);
        self.remove(NEW_SEGMENTS)?;
        fs::create_dir(&dir)?;
        if let Some(database) = database {
            return database.convert(&dir, &self.options);
        }
        // The directory of the log may be new, too.
        let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        sync_dir(parent.unwrap_or(Path::new(".")))?;
        let mut writer = Segments::create(&dir, &self.options, 0)?.writer();
        writer.put(FORMAT_KEY, &FORMAT.to_be_bytes());
        writer.commit().map(drop)
    }

    /// Removes the database of a converted log, if it is still there.
    pub(super) fn remove_database(&self) -> Result<(), EngineError> {
        crash_point("log_before_removing_database");
        Ok(self.remove(DATABASE)?)
    }

    fn check_not_rolled_back(&self, found: u64, expected: u64) -> Result<(), LogError> {
        if found < expected {
            return Err(LogError::RolledBack { path: self.path.clone(), found, expected });
        }
        Ok(())
    }

    fn missing_watermark(&self) -> LogError {
        LogError::Watermark { path: self.path.join(WATERMARK), fault: WatermarkFault::Missing }
    }

    fn has(&self, name: &str) -> Result<bool, EngineError> {
        Ok(self.path.join(name).try_exists()?)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_dir_all(self.path.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

/// The log of a stopped node, which cannot start while this value exists.
pub(super) struct ReadOnlyDirectory {
    pub(super) rows: Rows,
    /// The segments that a log of format 1 was copied to.
    _copy: Option<TempDir>,
    /// A log of version 0.1.0 has no lock.
    _lock: Option<File>,
}

impl ReadOnlyDirectory {
    /// Opens the log in `path` without changing any of its files.
    pub(super) fn open(path: &Path) -> Result<Self, EngineError> {
        let lock = match File::open(path.join(LOCK)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            opened => Some(opened?),
        };
        if let Some(lock) = &lock {
            lock.try_lock_shared().map_err(lock_error)?;
        }
        let segments = path.join(SEGMENTS);
        if segments.try_exists()? {
            return Ok(Self { rows: Rows::open_read_only(&segments)?, _copy: None, _lock: lock });
        }
        let copy = compat::temporary_segments(path)?;
        Ok(Self { rows: Rows::open_read_only(copy.path())?, _copy: Some(copy), _lock: lock })
    }
}

/// Lets a test read and change the rows of a closed log.
#[doc(hidden)]
pub fn edit_rows(
    path: &Path,
    edit: impl FnOnce(&mut BTreeMap<Vec<u8>, Vec<u8>>),
) -> Result<(), EngineError> {
    /// Sorts after all keys of a log.
    const KEYS_END: &[u8] = &[0xFF];

    let segments = Segments::open(&path.join(SEGMENTS), &LogOptions::default())?;
    let mut rows = BTreeMap::new();
    let mut add = |key: &[u8], value: &[u8]| rows.insert(key.to_vec(), value.to_vec()).is_none();
    segments.rows.scan(&[], KEYS_END, &mut add)?;
    edit(&mut rows);
    let mut writer = segments.writer();
    writer.delete_range(&[], KEYS_END);
    for (key, value) in &rows {
        writer.put(key, value);
    }
    writer.commit().map(drop)
}

fn lock_error(error: TryLockError) -> EngineError {
    match error {
        TryLockError::WouldBlock => EngineError::Locked { detail: error.to_string() },
        TryLockError::Error(error) => error.into(),
    }
}
