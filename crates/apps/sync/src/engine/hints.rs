//! Recognizes contents that the folder has already, by the checksums in the changes. So a rename
//! transfers nothing.
//!
//! The checksums are not stored, because each row would grow. Without one, a scroll is downloaded.

use std::collections::{HashMap, HashSet};

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::Steps;
use super::folders::paths_of;
use super::locks::LOCK_BYTES_MAX;
use super::synced_folder::SyncedFolder;
use crate::contents::{Checksum, Contents};
use crate::damage::is_readable;
use crate::local::Local;
use crate::plan::{Action, Traces};
use crate::remote::{Change, ChangeCause};
use crate::trees::{RemoteFile, Synced};

#[derive(Clone, Copy)]
pub struct Hint {
    pub checksum: Checksum,
    pub is_executable: bool,
}

/// What the changes have said about scrolls.
#[derive(Default)]
pub struct Hints {
    /// By a hash of path and revision.
    versions: HashMap<u64, Hint>,
    /// Hashes of the paths to which scrolls were moved.
    targets: HashSet<u64>,
}

impl Hints {
    pub fn add(&mut self, change: &Change) {
        // A new scroll may be a lock, which shows only when it is read.
        let is_move = change.cause == Some(ChangeCause::Move);
        let scroll = change.scroll.filter(|it| is_move || it.size > LOCK_BYTES_MAX);
        self.targets.extend(scroll.filter(|_| is_move).map(|_| xxh3_64(change.path.as_bytes())));
        if let (Some(scroll), Some(checksum)) = (scroll, change.checksum) {
            let hint = Hint { checksum, is_executable: change.is_executable };
            self.versions.insert(key(&change.path, scroll), hint);
        }
    }

    pub fn clear(&mut self) {
        *self = Self::default();
    }

    pub fn is_target_of_move(&self, path: &str) -> bool {
        self.targets.contains(&xxh3_64(path.as_bytes()))
    }

    pub fn get(&self, path: &str, scroll: RemoteFile) -> Option<Hint> {
        self.versions.get(&key(path, scroll)).copied()
    }

    /// Records the scrolls among the downloads that equal their files. Returns whether there were
    /// any.
    pub fn confirm_files(&mut self, folder: &mut SyncedFolder<impl Local>, steps: &Steps) -> bool {
        self.confirm(folder, paths_of(steps, &Action::Download), |folder, path, size| {
            folder.row(path).local.filter(|file| file.size == size)?;
            Some(folder.read_scanned(path).ok()?.1)
        })
    }

    /// As [`Self::confirm_files`], for the scrolls that equal the merge bases of edited files.
    pub fn confirm_bases(
        &mut self,
        folder: &mut SyncedFolder<impl Local>,
        steps: &Steps,
        traces: &Traces,
    ) -> bool {
        let paths = paths_of(steps, &Action::Download).filter(|it| !traces.replaced.contains(*it));
        self.confirm(folder, paths, |folder, path, size| {
            let row = folder.row(path);
            let last = row.synced.filter(|it| row.has_local_change() && it.size == size)?;
            Some(bytes::Bytes::from(folder.base(last.digest)?).into())
        })
    }

    /// `read` gives the contents that the scroll at a path may equal, if they have its size.
    fn confirm<'a, L: Local>(
        &mut self,
        folder: &mut SyncedFolder<L>,
        paths: impl Iterator<Item = &'a str>,
        read: impl Fn(&mut SyncedFolder<L>, &str, u64) -> Option<Contents>,
    ) -> bool {
        let mut has_confirmed = false;
        for path in paths {
            if let Some(synced) = self.known_version(folder, path, &read) {
                folder.state.record_scroll(path, synced);
                has_confirmed = true;
            }
        }
        has_confirmed
    }

    /// The scroll as the next synced version, if it equals what `read` gives.
    fn known_version<L: Local>(
        &mut self,
        folder: &mut SyncedFolder<L>,
        path: &str,
        read: impl Fn(&mut SyncedFolder<L>, &str, u64) -> Option<Contents>,
    ) -> Option<Synced> {
        let row = folder.row(path);
        let (scroll, last) = (row.local.and(row.remote)?, row.synced.unwrap_or_default());
        let Hint { checksum, is_executable } = self.get(path, scroll)?;
        let contents = read(folder, path, scroll.size)?;
        // Each hint is used once, so that a file is not read again in each round.
        self.versions.remove(&key(path, scroll));
        if contents.checksum != checksum {
            return None;
        }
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
