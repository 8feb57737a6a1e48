//! The old format of the log. Releases wrote format 1, a `RocksDB` database, below cluster
//! version 3. It is only read, to copy its rows to segments.
//!
//! Its write-ahead files were recycled. This requires point-in-time recovery, which stops at the
//! first record that is not intact. The watermark shows whether acknowledged writes follow that
//! record.

use std::path::Path;
use std::{fs, io};

use ranch_disk::rocks::{self, is_read_failure};
use rocksdb::{DB, DBRecoveryMode, ErrorKind, IteratorMode, Options};
use tempfile::TempDir;

use super::error::EngineError;
use super::options::LogOptions;
use super::segments::Segments;

/// The directory of the database, within the directory of the log.
pub(super) const DATABASE: &str = "db";
/// Number of write-ahead files that were kept for reuse.
const RECYCLED_FILES: usize = 2;
/// Bytes after which a copy writes a batch.
const BATCH_BYTES: usize = 1 << 20;

pub(super) struct OldDatabase(DB);

impl OldDatabase {
    /// Opens the database of the log in `log_dir`, and locks it against version 0.1.0, which has no
    /// other lock. `None` if there is no database, or nothing was ever written to it.
    pub(super) fn open(log_dir: &Path) -> Result<Option<Self>, EngineError> {
        let path = log_dir.join(DATABASE);
        if !path.try_exists()? {
            return Ok(None);
        }
        let database = DB::open(&database_options(), path).map(Self).map_err(classify)?;
        Ok(Some(database).filter(|database| database.sequence() > 0))
    }

    /// Sequence number of the newest change; 0 if nothing was ever written.
    pub(super) fn sequence(&self) -> u64 {
        self.0.latest_sequence_number()
    }

    /// As [`Self::copy_to`], unless the copy may not fit on the disk.
    pub(super) fn convert(&self, dir: &Path, options: &LogOptions) -> Result<(), EngineError> {
        let mut needed = 2 * options.segment_bytes;
        for file in fs::read_dir(self.0.path())? {
            // The database may delete an obsolete file meanwhile.
            needed += file?.metadata().map_or(0, |file| file.len());
        }
        let disk = rustix::fs::statvfs(dir).map_err(io::Error::from)?;
        if disk.f_bavail * disk.f_frsize < needed {
            let needed = needed.div_ceil(1 << 20);
            let detail = format!(
                "the conversion of this older log needs {needed} MiB of free space: free it, or \
                 start the previous release"
            );
            return Err(EngineError::Failed { detail });
        }
        tracing::info!("converting the log to segment files");
        self.copy_to(dir, options)
    }

    /// Copies all rows to segments in the empty directory `dir`. Their sequence numbers continue
    /// those of the database, because other nodes take a lower number for a rollback.
    fn copy_to(&self, dir: &Path, options: &LogOptions) -> Result<(), EngineError> {
        let mut writer = Segments::create(dir, options, self.sequence())?.writer();
        for row in self.0.iterator(IteratorMode::Start) {
            let (key, value) = row.map_err(classify)?;
            writer.put(&key, &value);
            if writer.size() >= BATCH_BYTES {
                writer.commit()?;
            }
        }
        writer.commit().map(drop)
    }
}

/// Copies the database of the log in `log_dir` to temporary segments, without changing its files.
pub(super) fn temporary_segments(log_dir: &Path) -> Result<TempDir, EngineError> {
    let database = DB::open_for_read_only(&database_options(), log_dir.join(DATABASE), false);
    let (database, copy) = (OldDatabase(database.map_err(classify)?), TempDir::new()?);
    database.copy_to(copy.path(), &LogOptions::default()).map_err(|error| {
        io::Error::other(format!("copying this older log to TMPDIR failed: {error}"))
    })?;
    Ok(copy)
}

fn database_options() -> Options {
    let mut options = rocks::options(rocks::WRITE_BYTES_PER_S);
    // An earlier release may have crashed while it created the database.
    options.create_if_missing(true);
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options.set_recycle_log_file_num(RECYCLED_FILES);
    options.set_disable_auto_compactions(true);
    options
}

#[allow(clippy::needless_pass_by_value)] // so that it can be passed to `map_err`
fn classify(error: rocksdb::Error) -> EngineError {
    let kind = error.kind();
    let is_read_failure = is_read_failure(&error);
    let detail = error.into_string();
    match kind {
        // RocksDB has no separate error kind for a locked database, but names the lock file.
        ErrorKind::IOError if detail.contains("/LOCK") && detail.contains("lock ") => {
            EngineError::Locked { detail }
        }
        _ if is_read_failure => EngineError::Corrupt { detail },
        _ => EngineError::Failed { detail },
    }
}
