//! Hashes rows in key order. Replicas compare the result, and so do the shards of a moving tenant.

use xxhash_rust::xxh3::Xxh3Default;

/// XXH3-128 over every key and value, each preceded by its length as u32 big-endian.
#[derive(Default)]
pub(crate) struct RowHasher {
    hash: Xxh3Default,
    count: u64,
}

impl RowHasher {
    pub(crate) fn add(&mut self, key: &[u8], value: &[u8]) {
        for part in [key, value] {
            // Rows are far below 4 GiB: the largest have a part of a text.
            self.hash.update(&(part.len() as u32).to_be_bytes());
            self.hash.update(part);
        }
        self.count += 1;
    }

    /// Rows added so far.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    pub(crate) fn finish(&self) -> [u8; 16] {
        self.hash.digest128().to_be_bytes()
    }
}
