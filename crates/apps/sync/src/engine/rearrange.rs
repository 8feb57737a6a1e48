//! The actions that delete and move files and scrolls.

use super::Engine;
use crate::batches::batches;
use crate::error::SyncError;
use crate::local::{Failure, Local};
use crate::names;
use crate::plan::folders::remote_moves;
use crate::plan::{Action, Origin};
use crate::remote::{Attributes, FolderMove, Remote, ScrollWrite};
use crate::report::{Event, Side};
use crate::state::Intent;
use crate::trees::{LocalFile, Row, Synced};

/// Bytes that a move takes in a request besides its paths.
const MOVE_JSON_BYTES: u64 = 32;

impl<L: Local, R: Remote> Engine<L, R> {
    pub(super) fn forget(&mut self, path: &str) {
        self.state.trees.update(path, |row| {
            if row.synced.take().is_some_and(|synced| synced.is_hidden) {
                row.remote = None;
            }
        });
    }

    pub(super) fn suspend(&mut self, paths: &[&str], is_suspended: bool) {
        for path in paths {
            self.state.trees.update(path, |row| {
                row.synced = row.synced.map(|synced| Synced { is_suspended, ..synced });
            });
        }
    }

    pub(super) fn move_synced(&mut self, from: &str, to: &str, revision: u64) {
        let Row { synced, is_exempt, has_arrived_private, .. } = self.state.trees.get(from);
        let synced = synced.map(|it| Synced { revision, ..it });
        self.state.trees.update(to, |row| {
            (row.synced, row.is_exempt) = (synced, is_exempt);
            row.has_arrived_private = has_arrived_private;
        });
        self.forget(from);
    }

    pub(super) fn remove_local(&mut self, paths: &[&str]) -> Result<(), SyncError> {
        for path in paths {
            self.keep_rules(path, b"");
        }
        self.begin_intents(paths.iter().map(|path| Intent::removal(path)).collect())?;
        for path in paths {
            self.remove_file(path);
        }
        self.end_intents();
        Ok(())
    }

    fn remove_file(&mut self, path: &str) {
        let row = self.state.trees.get(path);
        let Some(file) = row.local else { return };
        if !self.options.dry_run
            && let Err(failure) = self.local.remove(path, file.digest)
        {
            return self.fail(path, failure);
        }
        self.state.trees.update(path, |row| (row.local, row.synced) = (None, None));
        if row.synced.is_some_and(|synced| !synced.expires) && row.is_revert_own != Some(true) {
            self.count_deletion(Side::Local);
        }
        self.reporter.event(Event::Deleted { side: Side::Local, path });
    }

    /// Durably forgets synced versions. If a file leaves its path without this, its absence counts
    /// as a deletion or rename by the user after a crash.
    pub(super) fn disown(&mut self, paths: &[&str]) -> Result<(), SyncError> {
        for path in paths {
            self.keep_rules(path, b"");
            self.forget(path);
        }
        self.save()
    }

    pub(super) fn evict(&mut self, paths: &[&str]) -> Result<(), SyncError> {
        self.disown(paths)?;
        for path in paths {
            self.remove_file(path);
        }
        Ok(())
    }

    pub(super) fn set_aside(&mut self, paths: &[&str]) -> Result<(), SyncError> {
        if paths.is_empty() {
            return Ok(());
        }
        self.disown(paths)?;
        let today = self.local.today();
        for path in paths {
            let digest = self.state.trees.get(path).local.unwrap_or_default().digest;
            let mut names = names::conflict_names(path, &today, digest);
            let copy = names.find(|name| self.state.trees.get(name).is_empty()).unwrap_or_default();
            if self.rename_file(path, &copy, path) {
                self.reporter.event(Event::Conflict { path, copy: &copy });
            }
        }
        Ok(())
    }

    pub(super) fn move_local(&mut self, steps: &[(Action, String)]) -> Result<(), SyncError> {
        for from in steps.iter().filter_map(|(action, _)| action.source()) {
            self.keep_rules(from, b"");
        }
        let intents = steps.iter().map(|(action, to)| {
            let moved_from = action.source().map(str::to_owned);
            let file = self.state.trees.get(moved_from.as_deref().unwrap_or_default()).local;
            Intent { moved_from, written: file.map(|file| file.digest), ..Intent::new(to) }
        });
        self.begin_intents(intents.collect())?;
        for (action, to) in steps {
            if let Action::MoveLocal { from: Origin { path: from, revision } } = action
                && self.rename_file(from, to, to)
            {
                self.move_synced(from, to, *revision);
                self.reporter.event(Event::Moved { side: Side::Local, from, to });
            }
        }
        self.end_intents();
        Ok(())
    }

    pub(super) fn follow(&mut self, from: &str, to: &str) -> Result<(), SyncError> {
        // After a crash, the file must not follow the folder that was at its new place before.
        if !std::mem::take(&mut self.state.head.folder_moves).is_empty() {
            self.save()?;
        }
        if self.rename_file(from, to, to) {
            self.reporter.event(Event::Moved { side: Side::Local, from, to });
        }
        Ok(())
    }

    pub(super) fn remove_folder(&mut self, path: &str) {
        if !self.options.dry_run {
            self.local.remove_folder(path);
        }
    }

    /// Returns whether the file was renamed. A failure is recorded for the path `planned`.
    fn rename_file(&mut self, from: &str, to: &str, planned: &str) -> bool {
        if self.options.dry_run {
            return true;
        }
        self.stale.add(from);
        self.stale.add(to);
        if let Err(failure) = self.local.rename(from, to) {
            self.fail(planned, failure);
            return false;
        }
        let Row { local, file_id, .. } = self.state.trees.get(from);
        let file = local.map(|file| LocalFile { stamp: 0, ..file });
        self.state.trees.update(from, |row| row.local = None);
        self.state.trees.update(to, |row| (row.local, row.file_id) = (file, file_id));
        true
    }

    pub(super) async fn delete_remote(&mut self, paths: &[&str]) -> Result<(), SyncError> {
        for batch in batches(paths, |_| 0) {
            let deletions = batch.iter().map(|path| {
                let if_revision = self.state.trees.get(path).remote_revision();
                ScrollWrite { path, contents: None, if_revision, attributes: Attributes::default() }
            });
            let deletions: Vec<_> = deletions.collect();
            let intents = batch.iter().map(|path| Intent::new(path)).collect();
            let results = self.write_scrolls(&deletions, intents).await?;
            for (path, result) in batch.iter().zip(results) {
                if let Err(failure) = result {
                    self.fail(path, failure);
                    continue;
                }
                self.state.trees.update(path, |row| (row.remote, row.synced) = (None, None));
                self.count_deletion(Side::Remote);
                self.reporter.event(Event::Deleted { side: Side::Remote, path });
            }
        }
        Ok(())
    }

    /// Moves each renamed folder as a whole, unless it still has other scrolls: locks, ignored
    /// ones, or those that an earlier step has failed to remove or has moved in.
    pub(super) async fn move_remote(
        &mut self,
        folders: Option<&FolderMove>,
        steps: &[(Action, String)],
    ) -> Result<(), SyncError> {
        let moves = remote_moves(steps);
        let has_scroll =
            |row: &Row| row.remote.is_some() || row.synced.is_some_and(|it| it.revision == 0);
        let scrolls = |from| self.state.trees.below(from).filter(|it| has_scroll(it.1)).count();
        if folders.is_some_and(|it| scrolls(&it.from) == moves.len()) {
            return self.request_move(folders, &moves).await.map(drop);
        }
        let prefix_bytes = self.options.location.prefix.len();
        let size = |it: &(&str, &str)| (2 * prefix_bytes + it.0.len() + it.1.len()) as u64;
        for batch in batches(&moves, |it| size(it) + MOVE_JSON_BYTES) {
            // Single requests show which moves are refused, and work with a ranch of 0.8.0.
            if !self.request_move(None, batch).await? {
                for one in batch.chunks(1) {
                    self.request_move(None, one).await?;
                }
            }
        }
        Ok(())
    }

    /// Moves single scrolls, or all scrolls of a folder. A move has no condition: it takes along
    /// what others have written meanwhile, and the next round downloads that. Returns false if the
    /// ranch has refused a list of several moves.
    async fn request_move(
        &mut self,
        folders: Option<&FolderMove>,
        moves: &[(&str, &str)],
    ) -> Result<bool, SyncError> {
        let intent = |&(from, to): &(&str, &str)| Intent {
            moved_from: Some(from.to_owned()),
            ..Intent::new(to)
        };
        self.begin_intents(moves.iter().map(intent).collect())?;
        let result = match (folders, moves) {
            _ if self.options.dry_run => Some(Ok(())),
            (Some(FolderMove { from, to }), _) => {
                Some(self.remote.rename(&format!("{from}/"), &format!("{to}/")).await?)
            }
            (None, [(from, to)]) => Some(self.remote.rename(from, to).await?),
            (None, _) => self.remote.rename_each(moves).await?.then_some(Ok(())),
        };
        self.end_intents();
        let Some(result) = result else { return Ok(false) };
        for &(from, to) in moves {
            match result {
                Ok(()) => {
                    self.state.trees.update(from, |row| row.remote = None);
                    self.move_synced(from, to, 0);
                    self.reporter.event(Event::Moved { side: Side::Remote, from, to });
                }
                Err(Failure::Changed) => self.fail(to, Failure::Changed),
                // The next plan has an action for each path, and those report what is refused.
                Err(Failure::Problem(_)) => {
                    self.holds.refused_moves.insert(to.to_owned());
                }
            }
        }
        Ok(true)
    }
}
