//! A log of format 1, in `RocksDB`, which releases wrote below cluster version 3. It is only read,
//! to copy its rows to segments.
//!
//! Its write-ahead files were recycled. This requires point-in-time recovery, which stops at the
//! first record that is not intact. The watermark shows whether acknowledged writes follow that
//! record.

use std::path::Path;

use ranch_store::rocks;
use ranch_store::rocks::damage::is_read_failure;
use rocksdb::{DB, DBRecoveryMode, ErrorKind, IteratorMode, Options};

use super::error::EngineError;
use super::options::LogOptions;
use super::segments::Segments;

/// Number of write-ahead files that were kept for reuse.
const RECYCLED_FILES: usize = 2;
/// Bytes after which a copy writes a batch.
const BATCH_BYTES: usize = 1 << 20;

pub(super) struct OldDatabase(DB);

impl OldDatabase {
    /// Opens the database in `path`, and locks it against version 0.1.0, which has no other lock.
    pub(super) fn open(path: &Path) -> Result<Self, EngineError> {
        rocks::open(&database_options(), path).map(Self).map_err(classify)
    }

    /// Opens the database in `path` without changing any file.
    pub(super) fn open_read_only(path: &Path) -> Result<Self, EngineError> {
        DB::open_for_read_only(&database_options(), path, false).map(Self).map_err(classify)
    }

    /// Sequence number of the newest change; 0 if nothing was ever written.
    pub(super) fn sequence(&self) -> u64 {
        self.0.latest_sequence_number()
    }

    /// Copies all rows to segments in the empty directory `dir`. Their sequence numbers continue
    /// those of the database, because other nodes take a lower number for a rollback.
    pub(super) fn copy_to(&self, dir: &Path, options: &LogOptions) -> Result<(), EngineError> {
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
