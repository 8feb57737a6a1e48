//! Writes the live values of a blob file again, so that the whole file becomes garbage.
//!
//! Only keys are taken from the file. Each row is read and written back while all other changes
//! wait, so a rewrite changes no row. A crash cannot break this, because flushes keep the order of
//! writes.

use std::collections::HashMap;

use rocksdb::WriteBatch;
use xxhash_rust::xxh3::xxh3_64;

use crate::db::disk::blob_files::BlobFile;
use crate::db::store::StateStore;
use crate::error::StateError;

/// Bytes of values after which a batch is written. Apply waits for at most one such batch.
const BATCH_BYTES: usize = 256 << 10;
/// Keys in each generation of [`RewrittenKeys`], which then takes about 2 MiB.
const KEYS_MAX: usize = 100_000;

/// For the hash of each recently rewritten key, the newest blob file at that time.
///
/// `RocksDB` does not say which file has a row's current value, so a replaced value looks live.
/// Rewriting its row makes garbage in a second file, whose collection would make garbage in a third
/// one, and so on forever. Knowing that the row has left the second file ends this chain.
#[derive(Default)]
pub(super) struct RewrittenKeys {
    recent: HashMap<u64, u64>,
    older: HashMap<u64, u64>,
}

impl RewrittenKeys {
    fn insert(&mut self, key: &[u8], newest_file: u64) {
        if self.recent.len() == KEYS_MAX {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(xxh3_64(key), newest_file);
    }

    fn has_left(&self, key: &[u8], file: BlobFile) -> bool {
        let hash = xxh3_64(key);
        self.recent
            .get(&hash)
            .or(self.older.get(&hash))
            .is_some_and(|newest| file.number <= *newest)
    }
}

/// Returns false if the disk has filled up, or the database is closing.
pub(super) fn rewrite_file(
    store: &StateStore,
    file: BlobFile,
    newest_file: u64,
    rewritten: &mut RewrittenKeys,
) -> Result<bool, StateError> {
    let mut keys = Vec::new();
    file.for_each(store.db(), |record| {
        keys.extend((!rewritten.has_left(record.key, file)).then(|| record.key.to_vec()));
        Ok(true)
    })?;
    let mut rest = keys.as_slice();
    while !rest.is_empty() {
        if !store.can_flush() {
            return Ok(false);
        }
        // Waiting for each flush leaves the other write buffers to clients.
        if !store.has_room_in_memory() {
            store.flush()?;
        }
        let batch = rewrite_batch(store, &mut rest);
        for key in batch.inspect_err(|error| store.record_damage(error))? {
            rewritten.insert(key, newest_file);
        }
    }
    Ok(true)
}

/// Takes keys from `rest`, rewrites those that have a row, and returns them.
fn rewrite_batch<'a>(
    store: &StateStore,
    rest: &mut &'a [Vec<u8>],
) -> Result<Vec<&'a [u8]>, StateError> {
    // This first read fills the page cache, so that apply does not wait for the disk.
    let (mut live, mut bytes) = (Vec::new(), 0);
    while bytes < BATCH_BYTES
        && let Some(key) = rest.split_off_first()
    {
        if let Some(value) = store.get(key)? {
            bytes += value.len();
            live.push(key.as_slice());
        }
    }
    let mut batch = WriteBatch::with_capacity_bytes(bytes + BATCH_BYTES / 8);
    fail::fail_point!("state-before-rewrite");
    let exclusive = store.writer.exclusive();
    for key in &live {
        if let Some(value) = store.get(key)? {
            batch.put(key, &*value);
        }
    }
    exclusive.write(store.db(), batch).map_err(StateError::engine("rewrite rows"))?;
    Ok(live)
}
