//! Remembers the versions that files have had, so that the sync recognizes an old copy of a folder.

use std::collections::HashSet;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::trees::Digest;

/// Number of versions that are kept, in addition to one for each file.
const SPARE_VERSIONS: usize = 100_000;

/// Identifies one version of one path. It is stored, and other computers read it.
pub fn fingerprint(path: &str, digest: Digest) -> u64 {
    xxh3_64_with_seed(path.as_bytes(), xxh3_64(&digest.to_bytes()))
}

/// The fingerprints of the synced versions that later ones have replaced.
#[derive(Debug, Default)]
pub struct EarlierVersions {
    /// Oldest first.
    list: Vec<u64>,
    set: HashSet<u64>,
}

impl EarlierVersions {
    pub fn add(&mut self, fingerprint: u64) {
        if self.set.insert(fingerprint) {
            self.list.push(fingerprint);
        }
    }

    pub fn contains(&self, path: &str, digest: Digest) -> bool {
        self.set.contains(&fingerprint(path, digest))
    }

    pub fn as_slice(&self) -> &[u64] {
        &self.list
    }

    /// Forgets the oldest versions, if there are too many for this number of files.
    pub fn trim(&mut self, files: usize) {
        let excess = self.list.len().saturating_sub(files + SPARE_VERSIONS);
        for fingerprint in self.list.drain(..excess) {
            self.set.remove(&fingerprint);
        }
    }
}
