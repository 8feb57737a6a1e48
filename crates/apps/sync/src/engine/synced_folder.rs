//! The folder, and all that a sync knows about it.
//!
//! Only this module and those below it change files or store the state, so the order of durable
//! writes shows here: an intent precedes its action, and the new synced version follows it.

mod downloads;
mod file_actions;
mod scan;

use std::fs::File;

use ranch_api::secrets::Secrets;

use super::Options;
use crate::compat;
use crate::contents::{Checksum, Contents};
use crate::error::SyncError;
use crate::holds::{Holds, Until, attempt};
use crate::local::{Failure, Local};
use crate::merge::TEXT_BYTES_MAX;
use crate::protection::Protection;
use crate::remote::{FolderMove, Identity, Source};
use crate::report::Explanation;
use crate::selection::Selection;
use crate::state::{Intent, State};
use crate::trees::{Digest, Row};
use crate::{merge, names};
pub use downloads::{Arrival, Downloads, held_for_merge};
pub use file_actions::FileActions;

pub struct SyncedFolder<L> {
    local: L,
    pub state: State,
    pub protection: Protection,
    pub holds: Holds,
    /// The part of the local tree that may be outdated.
    stale: Selection,
    secrets: Secrets,
    /// Size of the largest file that the tenant accepts.
    bytes_max: u64,
    is_dry_run: bool,
}

impl<L: Local> SyncedFolder<L> {
    pub fn new(mut local: L, mut state: State, options: &Options) -> Result<Self, SyncError> {
        let follows_git = compat::follows_gitignore(&mut state.head);
        let memory = std::mem::take(&mut state.memory);
        let mut protection = Protection::new(&mut local, memory, follows_git)?;
        compat::exempt_synced_files(&mut state, &mut protection.privacy, &local);
        Ok(Self {
            local,
            state,
            protection,
            holds: Holds::default(),
            stale: Selection::ALL,
            secrets: options.secrets.clone(),
            bytes_max: Identity::default().bytes_max(),
            is_dry_run: options.dry_run,
        })
    }

    pub fn set_options(&mut self, options: &Options) {
        (self.secrets, self.is_dry_run) = (options.secrets.clone(), options.dry_run);
    }

    pub fn set_bytes_max(&mut self, bytes_max: u64) {
        self.bytes_max = bytes_max;
    }

    pub fn is_dry_run(&self) -> bool {
        self.is_dry_run
    }

    pub fn local(&self) -> &L {
        &self.local
    }

    pub fn row(&self, path: &str) -> Row {
        self.state.trees.get(path)
    }

    pub async fn wait_for_editors(&mut self) {
        self.local.wait_for_editors().await;
    }

    /// Records that an action had no effect.
    pub fn fail(&mut self, path: &str, failure: Failure) {
        match failure {
            Failure::Changed => {
                self.stale.add(path);
                self.holds.raced.push(path.to_owned());
            }
            Failure::Problem(problem) => {
                let tried = attempt(&self.row(path));
                self.holds.add(path, Until::Change(tried), problem);
            }
        }
    }

    pub fn save(&mut self) -> Result<(), SyncError> {
        if self.is_dry_run {
            return Ok(());
        }
        self.state.save(&mut self.local, &mut self.protection.privacy.memory)
    }

    /// Stores intents durably. They stay until [`Self::end_intents`].
    pub fn begin_intents(&mut self, intents: Vec<Intent>) -> Result<(), SyncError> {
        self.state.head.intents = intents;
        // A watching sync continues after an error, and must then know that nothing was begun.
        self.save().inspect_err(|_| self.end_intents())
    }

    pub fn end_intents(&mut self) {
        self.state.head.intents.clear();
    }

    /// Durably forgets synced versions. If a file leaves its path without this, its absence counts
    /// as a deletion or rename by the user after a crash.
    pub fn disown(&mut self, paths: &[&str]) -> Result<(), SyncError> {
        for path in paths {
            self.keep_rules(path, b"");
            self.state.trees.forget(path);
        }
        self.save()
    }

    /// Call this before the ranch changes a file, and before the state is stored. A file that
    /// leaves its path gets empty contents.
    fn keep_rules(&mut self, path: &str, contents: &[u8]) {
        if let Some(folder) = names::gitignore_folder(path).filter(|_| !self.is_dry_run) {
            // The file may have changed since the scan has read its rules.
            self.load_rules(path);
            if self.protection.privacy.git.read(&self.local, folder) {
                self.apply_new_rules();
            }
            // A revert with the folder's key is a change by the owner, unless it displaces an edit.
            if !self.row(path).is_own_revert() || self.row(path).has_local_change() {
                self.protection.keep_rules(&self.state.trees, path, contents);
            }
            self.stale.add(path);
        }
    }

    /// Reads the git rules that a decision about this path needs.
    pub fn load_rules(&mut self, path: &str) {
        self.protection.privacy.git.load(&self.local, path);
    }

    /// Makes the rules for a folder's contents apply under its new name too.
    pub fn extend_rules(&mut self, FolderMove { from, to, .. }: &FolderMove) {
        self.protection.privacy.extend_rules(&self.local, from, to);
    }

    pub fn prepare_plan(&mut self) {
        self.protection.prepare(&self.local, &self.state.trees, &self.holds);
        self.compare_secrets();
    }

    pub fn explain(&mut self, path: &str) -> Explanation {
        self.load_rules(path);
        self.protection.privacy.remember_inner_rules(&self.local);
        if let Err(problem) = self.local.naming().check(path) {
            return Explanation::Held { problem, rule: None };
        }
        self.protection.explain(&self.state.trees, &self.holds, path)
    }

    pub fn keep_base(&mut self, contents: &Contents) {
        let text = contents.whole().filter(|whole| merge::as_text(whole).is_some());
        if let Some(text) = text.filter(|_| !self.is_dry_run) {
            self.local.keep_base(contents.digest, text);
        }
    }

    pub fn base(&mut self, digest: Digest) -> Option<Vec<u8>> {
        self.local.base(digest)
    }

    pub fn open_source(&mut self, path: &str) -> Result<Source, Failure> {
        self.local.open_source(path)
    }

    pub fn open_download(&mut self, name: Checksum) -> Result<File, Failure> {
        self.local.open_download(name)
    }

    /// Deletes old trash and merge bases, and the partial downloads unless a run `may_continue`.
    pub fn clean_up(&mut self, may_continue: bool) {
        if self.is_dry_run {
            return;
        }
        if !may_continue {
            self.local.discard_downloads();
        }
        let bases = || self.state.trees.iter().filter_map(|(_, row)| row.synced);
        let sizes = bases().map(|base| base.size).filter(|size| *size <= TEXT_BYTES_MAX as u64);
        self.local.clean_up(sizes.sum(), || bases().map(|base| base.digest).collect());
    }
}
