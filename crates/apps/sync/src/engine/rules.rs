//! Follows the `.gitignore` files in the ranch, and explains what the rules mean for one path.

use std::collections::BTreeMap;

use super::Engine;
use crate::batches::batches;
use crate::error::SyncError;
use crate::local::{Failure, Local};
use crate::names;
use crate::privacy::rule_file::BYTES_MAX;
use crate::remote::Remote;
use crate::report::{Explanation, Problem};
use crate::selection::Selection;
use crate::trees::RemoteFile;

/// Maximum times that a round reads the rules again, because they have changed meanwhile.
const ATTEMPTS_MAX: usize = 5;

impl<L: Local, R: Remote> Engine<L, R> {
    /// Reads each `.gitignore` that waits for its download, so that it applies to this round's
    /// uploads. The download itself may fail, and a dry run has none.
    pub(super) async fn fetch_rules(&mut self) -> Result<(), SyncError> {
        for _ in 0..ATTEMPTS_MAX {
            if self.try_to_fetch_rules().await? {
                break;
            }
            self.pull().await?;
        }
        Ok(())
    }

    /// Returns false if a scroll has moved or disappeared since the last pull.
    async fn try_to_fetch_rules(&mut self) -> Result<bool, SyncError> {
        let (trees, protection) = (&self.state.trees, &mut self.protection);
        let changed = trees.iter().filter(|(_, row)| row.has_remote_change());
        let mut scrolls: Vec<(&str, RemoteFile)> = changed
            .filter(|(path, _)| names::gitignore_folder(path).is_some())
            .filter(|(path, _)| !protection.privacy.ignore.contains(path))
            .filter_map(|(path, row)| Some((path, row.remote?)))
            .collect();
        let revisions: BTreeMap<_, _> =
            scrolls.iter().map(|(path, scroll)| (folder_of(path), scroll.revision)).collect();
        if protection.privacy.git.retain_incoming(&revisions) {
            self.stale = Selection::ALL;
        }
        scrolls.retain(|(path, it)| {
            let folder = folder_of(path);
            revisions[folder] == it.revision && !protection.privacy.git.has_incoming(folder)
        });
        let (small, large): (Vec<_>, Vec<_>) =
            scrolls.into_iter().partition(|(_, scroll)| scroll.size <= BYTES_MAX);
        let mut found: Vec<_> = large.into_iter().map(|scroll| (scroll, None)).collect();
        let mut is_complete = true;
        for batch in batches(&small, |(_, scroll)| scroll.size) {
            for (scroll, read) in batch.iter().zip(self.remote.read(batch).await?) {
                match read {
                    Err(Failure::Changed) => is_complete = false,
                    read => found.push((*scroll, read.ok().map(|it| it.contents.to_vec()))),
                }
            }
        }
        for ((path, scroll), text) in found {
            let file = protection.parse_scroll(trees, folder_of(path), text);
            protection.privacy.git.add_incoming(folder_of(path), scroll.revision, file);
            self.stale = Selection::ALL;
        }
        Ok(is_complete)
    }

    /// Call this before the ranch changes a file, and before the state is stored. A file that
    /// leaves its path gets empty contents.
    pub(super) fn keep_rules(&mut self, path: &str, contents: &[u8]) {
        if let Some(folder) = names::gitignore_folder(path).filter(|_| !self.options.dry_run) {
            // The file may have changed since the scan has read its rules.
            self.protection.privacy.git.load(&self.local, path);
            if self.protection.privacy.git.read(&self.local, folder) {
                self.apply_new_rules();
            }
            // A revert with the folder's key is a change by the owner, unless it displaces an edit.
            if !self.is_own_revert(path) || self.state.trees.get(path).has_local_change() {
                self.protection.keep_rules(&self.state.trees, path, contents);
            }
            self.stale.add(path);
        }
    }

    /// The files that are synced although git ignores them, with the rules that list them.
    pub fn synced_despite_git(&self) -> BTreeMap<String, String> {
        self.protection.synced_despite_git(&self.state.trees)
    }

    /// Each file that stays behind unexpectedly. The [problems](Self::problems) may only have its
    /// folder.
    pub fn stopped_files(&self) -> BTreeMap<String, Problem> {
        let stopped = self.protection.stopped(&self.state.trees);
        stopped.map(|(path, verdict)| (path.clone(), verdict.problem(path))).collect()
    }

    /// Why a file is or is not synced, as of the last run. The file need not exist.
    pub fn explain(&mut self, path: &str) -> Explanation {
        self.protection.privacy.git.load(&self.local, path);
        self.protection.privacy.remember_inner_rules(&self.local);
        if let Err(problem) = self.local.naming().check(path) {
            return Explanation::Held { problem, rule: None };
        }
        self.protection.explain(&self.state.trees, &self.holds, path)
    }
}

fn folder_of(gitignore: &str) -> &str {
    names::gitignore_folder(gitignore).unwrap_or_default()
}
