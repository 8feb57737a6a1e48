//! Recognizes contents that the folder has already, by the checksums in the changes. So a rename
//! transfers nothing.
//!
//! The checksums are not stored, because each row would grow. Without one, a scroll is downloaded.

use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Steps;
use super::locks::LOCK_BYTES_MAX;
use super::synced_folder::SyncedFolder;
use crate::contents::{Checksum, Contents};
use crate::damage::is_readable;
use crate::local::Local;
use crate::plan::Action;
use crate::remote::Change;
use crate::trees::{RemoteFile, Synced};

#[derive(Clone, Copy)]
pub struct Hint {
    pub checksum: Checksum,
    pub is_executable: bool,
}

/// What the changes have said about versions of scrolls, by a hash of path and revision.
#[derive(Default)]
pub struct Hints(HashMap<u64, Hint>);

impl Hints {
    pub fn add(&mut self, change: &Change) {
        // A new scroll may be a lock, which shows only when it is read.
        let scroll = change.scroll.filter(|it| change.is_move || it.size > LOCK_BYTES_MAX);
        if let (Some(scroll), Some(checksum)) = (scroll, change.checksum) {
            let hint = Hint { checksum, is_executable: change.is_executable };
            self.0.insert(key(&change.path, scroll), hint);
        }
    }

    pub fn clear(&mut self) {
        self.0 = HashMap::new();
    }

    pub fn get(&self, path: &str, scroll: RemoteFile) -> Option<Hint> {
        self.0.get(&key(path, scroll)).copied()
    }

    /// Records the scrolls among the downloads that bring nothing new. Returns whether there were
    /// any.
    pub fn confirm_known(&mut self, folder: &mut SyncedFolder<impl Local>, steps: &Steps) -> bool {
        let mut has_confirmed = false;
        for (_, path) in steps.iter().filter(|(action, _)| *action == Action::Download) {
            if let Some(synced) = self.known_version(folder, path) {
                folder.state.record_scroll(path, synced);
                has_confirmed = true;
            }
        }
        has_confirmed
    }

    /// The scroll as the next synced version, if it equals the file or the synced version.
    fn known_version(
        &mut self,
        folder: &mut SyncedFolder<impl Local>,
        path: &str,
    ) -> Option<Synced> {
        let row = folder.row(path);
        let (file, scroll, last) = (row.local?, row.remote?, row.synced.unwrap_or_default());
        // Each hint is used once, so that a file is not read again in each round.
        let Hint { checksum, is_executable } = self.0.remove(&key(path, scroll))?;
        let matches = |contents: &Contents| contents.checksum == checksum;
        let in_file = (file.size == scroll.size).then(|| folder.read_scanned(path).ok()).flatten();
        let contents = in_file.map(|(_, contents)| contents).filter(matches).or_else(|| {
            let may_be_base = row.has_local_change() && last.size == scroll.size;
            let base = may_be_base.then(|| folder.base(last.digest))??;
            Some(Contents::from(bytes::Bytes::from(base))).filter(matches)
        })?;
        folder.keep_base(&contents);
        Some(Synced {
            digest: contents.digest,
            size: contents.size,
            revision: scroll.revision,
            is_readable: is_readable(&contents.held),
            is_executable,
            is_hidden: false,
            ..last
        })
    }
}

fn key(path: &str, scroll: RemoteFile) -> u64 {
    xxh3_64_with_seed(path.as_bytes(), scroll.revision)
}
