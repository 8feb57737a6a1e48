//! Reads the database's files from the disk, past all caches, so that damage is found before a
//! client needs the data.
//!
//! `RocksDB` checks a block only when it loads it, and no read option bypasses its cache. So the
//! files are opened again as a read-only database with its own empty cache. Direct I/O bypasses the
//! page cache. Clients lose nothing from either cache.

use std::path::Path;
use std::time::Duration;

use ranch_platform::host;
use rocksdb::{DB, FlushOptions};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::db::options::StateOptions;
use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::error::StateError;
use crate::keys::Bounds;

/// Bytes of rows that one step reads.
const STEP_BYTES: usize = 1 << 20;
/// Time between two checks whether a flush has ended, and their maximum number.
const FLUSH_POLLS: (Duration, u32) = (Duration::from_millis(5), 2_000);

/// A flush of all rows that were written before it began.
pub(crate) struct Flush<'a>(&'a StateStore);

impl<'a> Flush<'a> {
    /// Does not wait for the disk. `None` if a flush would delay writes.
    pub(crate) fn begin(store: &'a StateStore) -> Option<Self> {
        if host::simulator().is_some() || !store.can_flush() || store.is_stall_near() {
            return None;
        }
        let mut options = FlushOptions::default();
        options.set_wait(false);
        store.db().flush_opt(&options).ok().map(|()| Self(store))
    }

    /// Waits for the flush, and lets `read` see the files. They may include later flushes. `None`
    /// after any error, which proves no damage: a compaction may have replaced a file.
    pub(crate) fn read<T>(
        self,
        read: impl FnOnce(&View<'_>) -> Result<Option<T>, StateError>,
    ) -> Option<T> {
        let (pause, mut polls) = FLUSH_POLLS;
        while self.0.property("rocksdb.num-immutable-mem-table") > 0 {
            polls = polls.checked_sub(1)?;
            host::sleep(pause);
        }
        let db = self.0.db();
        // An iterator keeps the current files from being deleted.
        let _pinned = db.raw_iterator();
        let options = StateOptions::file_check(supports_direct_io(db.path()));
        let files = DB::open_for_read_only(&options, db.path(), false).ok()?;
        read(&View::of_files(&files)).ok()?
    }
}

/// A pass over the flushed rows of a range.
pub(crate) struct FileCheck<'a> {
    store: &'a StateStore,
    files: Option<DB>,
    /// The keys that remain to be read.
    rest: Option<Bounds>,
    read_bytes: usize,
}

impl<'a> FileCheck<'a> {
    pub(crate) fn new(store: &'a StateStore, range: Bounds) -> Self {
        // A simulation damages no open file, and would spend much of its time opening databases.
        let rest = host::simulator().is_none().then_some(range);
        Self { store, files: None, rest, read_bytes: 0 }
    }

    /// The bytes of the rows that have been read so far.
    pub(crate) fn read_bytes(&self) -> usize {
        self.read_bytes
    }

    /// Ends the pass before `high`.
    pub(crate) fn end_at(&mut self, high: &[u8]) {
        let low = self.rest.take().map(|(low, _)| low).filter(|low| low.as_slice() < high);
        self.rest = low.map(|low| (low, high.to_vec()));
    }

    /// Reads the next rows. Returns false if none were left. Blocks on the disk.
    pub(crate) fn step(&mut self) -> Result<bool, StateError> {
        let Some(range) = self.rest.take() else { return Ok(false) };
        let read = self.files.as_ref().and_then(|files| read_rows(files, range.clone()).ok());
        let (bytes, rest) = match read {
            Some(read) => read,
            None => self.open_and_read(range).map_err(StateError::engine("check the files"))?,
        };
        self.read_bytes += bytes;
        self.rest = rest;
        Ok(true)
    }

    /// A compaction may have deleted files since they were opened. So an error counts only if it
    /// occurs with the current files, while none can be deleted.
    fn open_and_read(&mut self, range: Bounds) -> Result<(usize, Option<Bounds>), rocksdb::Error> {
        self.files = None;
        let db = self.store.db();
        let options = StateOptions::file_check(supports_direct_io(db.path()));
        db.disable_file_deletions()?;
        let read = DB::open_for_read_only(&options, db.path(), false)
            .and_then(|files| read_rows(self.files.insert(files), range));
        let enabled = db.enable_file_deletions();
        read.and_then(|read| enabled.map(|()| read))
    }
}

/// Reads the first rows of a range. Returns their size and the rest of the range.
fn read_rows(files: &DB, (low, high): Bounds) -> Result<(usize, Option<Bounds>), rocksdb::Error> {
    let mut rows = files.raw_iterator_opt(StateStore::range((low, high.clone())));
    let mut bytes = 0;
    rows.seek_to_first();
    while let Some((key, value)) = rows.item() {
        bytes += key.len() + value.len();
        if bytes >= STEP_BYTES {
            let next = [key, &[0]].concat();
            return Ok((bytes, (next < high).then_some((next, high))));
        }
        rows.next();
    }
    rows.status().map(|()| (bytes, None))
}

fn supports_direct_io(database: &Path) -> bool {
    let flags = OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC;
    rustix::fs::open(database.join("CURRENT"), flags, Mode::empty()).err() != Some(Errno::INVAL)
}
