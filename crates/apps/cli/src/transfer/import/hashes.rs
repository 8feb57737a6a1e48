//! Remembers the hashes of an imported folder's files, so that the next import need not read them.
//!
//! A hash counts only while the file's size, inode and times are the same, including the time of
//! its last change, which no program can set. It only saves reading: the ranch's listing still
//! decides whether a scroll has these contents.

use std::collections::HashMap;
use std::fs::{self, Metadata};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::path::{Path, PathBuf};

use ranch_api::secrets::{RULES_JSON, Secrets};
use ranch_platform::atomic_file;
use serde::{Deserialize, Serialize};

use super::Totals;

/// A folder with fewer files and bytes is not worth a file of hashes.
const SCROLLS_MIN: u64 = 256;
const BYTES_MIN: u64 = 1 << 20;

/// A file in which an import has found no secret: its hash, and [`Totals::with_lost_text`].
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct Checked(pub String, pub u64);

pub struct Hashes {
    path: Option<PathBuf>,
    /// Identifies this release's rules for secrets.
    rules: u64,
    files: HashMap<u64, Checked>,
}

impl Hashes {
    /// Reads a folder's hashes from a directory. A missing or damaged file has none.
    pub fn read(directory: Option<&Path>, folder: &Path) -> Self {
        let name = folder.canonicalize().ok().map(|folder| format!("{:016x}.json", hash(folder)));
        let path = directory.zip(name).map(|(directory, name)| directory.join(name));
        let json = path.as_ref().and_then(|path| fs::read(path).ok()).unwrap_or_default();
        Self {
            path,
            rules: hash(RULES_JSON),
            files: serde_json::from_slice(&json).unwrap_or_default(),
        }
    }

    /// Identifies a version of a file, and the search for secrets in it. `None` if the file could
    /// still change without a sign.
    pub fn key(&self, name: &str, file: &Metadata, secrets: Option<&Secrets>) -> Option<u64> {
        Some(hash((self.rules, name, ranch_sync::settled_stamp(file)?, secrets)))
    }

    pub fn get(&self, key: u64) -> Option<&Checked> {
        self.files.get(&key)
    }

    pub fn replace(self, files: &HashMap<u64, Checked>, totals: Totals) {
        let is_large = totals.scrolls >= SCROLLS_MIN || totals.bytes >= BYTES_MIN;
        if let Some(path) = self.path.filter(|_| is_large && *files != self.files) {
            // After a failure, the next import reads all files.
            let _ = atomic_file::create_private_dir(atomic_file::parent(&path)).and_then(|()| {
                atomic_file::write(&path, &serde_json::to_vec(files)?, atomic_file::PRIVATE)
            });
        }
    }
}

/// Another release may get another number, and then reads the files again.
fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}
