//! The actions that delete and move files, and change their modes. None needs a request.

use super::SyncedFolder;
use crate::engine::losses;
use crate::engine::reporter::Reporter;
use crate::error::SyncError;
use crate::local::Local;
use crate::names;
use crate::plan::{Action, Origin};
use crate::report::{Event, Side};
use crate::state::Intent;
use crate::trees::{LocalFile, Row};

pub struct FileActions<'a, L> {
    folder: &'a mut SyncedFolder<L>,
    reporter: &'a mut Reporter,
}

impl<'a, L: Local> FileActions<'a, L> {
    pub fn new(folder: &'a mut SyncedFolder<L>, reporter: &'a mut Reporter) -> Self {
        Self { folder, reporter }
    }

    pub fn remove(&mut self, paths: &[&str]) -> Result<(), SyncError> {
        for path in paths {
            self.folder.keep_rules(path, b"");
        }
        self.folder.begin_intents(paths.iter().map(|path| Intent::removal(path)).collect())?;
        for path in paths {
            self.remove_file(path);
        }
        self.folder.end_intents();
        Ok(())
    }

    fn remove_file(&mut self, path: &str) {
        let row = self.folder.row(path);
        let Some(file) = row.local else { return };
        if !self.folder.is_dry_run()
            && let Err(failure) = self.folder.local.remove(path, file.digest)
        {
            return self.folder.fail(path, failure);
        }
        self.folder.state.trees.update(path, |row| (row.local, row.synced) = (None, None));
        if row.synced.is_some_and(|synced| !synced.expires) && !row.is_own_revert() {
            losses::count_deletion(self.folder, Side::Local);
        }
        self.reporter.event(Event::Deleted { side: Side::Local, path });
    }

    pub fn evict(&mut self, paths: &[&str]) -> Result<(), SyncError> {
        self.folder.disown(paths)?;
        for path in paths {
            self.remove_file(path);
        }
        Ok(())
    }

    pub fn set_aside(&mut self, paths: &[&str]) -> Result<(), SyncError> {
        if paths.is_empty() {
            return Ok(());
        }
        self.folder.disown(paths)?;
        let today = self.folder.local.today();
        for path in paths {
            let digest = self.folder.row(path).local.unwrap_or_default().digest;
            let mut names = names::conflict_names(path, &today, digest);
            let copy = names.find(|name| self.folder.row(name).is_empty()).unwrap_or_default();
            if self.rename_file(path, &copy, path) {
                self.reporter.event(Event::Conflict { path, copy: &copy });
            }
        }
        Ok(())
    }

    pub fn move_files(&mut self, steps: &[(Action, String)]) -> Result<(), SyncError> {
        for from in steps.iter().filter_map(|(action, _)| action.source()) {
            self.folder.keep_rules(from, b"");
        }
        let intents = steps.iter().map(|(action, to)| {
            let moved_from = action.source().map(str::to_owned);
            let Row { local, file_id, .. } = self.folder.row(action.source().unwrap_or_default());
            Intent { moved_from, written: local.map(|it| it.digest), file_id, ..Intent::new(to) }
        });
        self.folder.begin_intents(intents.collect())?;
        for (action, to) in steps {
            if let Action::MoveLocal { from: origin @ Origin { path: from, .. } } = action
                && self.rename_file(from, to, to)
            {
                self.folder.state.trees.move_synced(origin, to);
                self.reporter.event(Event::Moved { side: Side::Local, from, to });
            }
        }
        self.folder.end_intents();
        Ok(())
    }

    pub fn follow(&mut self, from: &str, to: &str) -> Result<(), SyncError> {
        // After a crash, the file must not follow the folder that was at its new place before.
        if !std::mem::take(&mut self.folder.state.head.folder_moves).is_empty() {
            self.folder.save()?;
        }
        if self.rename_file(from, to, to) {
            self.reporter.event(Event::Moved { side: Side::Local, from, to });
        }
        Ok(())
    }

    pub fn remove_folders(&mut self, paths: &[&str]) {
        for path in paths.iter().filter(|_| !self.folder.is_dry_run) {
            self.folder.local.remove_folder(path);
        }
    }

    /// Returns whether the file was renamed. A failure is recorded for the path `planned`.
    fn rename_file(&mut self, from: &str, to: &str, planned: &str) -> bool {
        if self.folder.is_dry_run() {
            return true;
        }
        self.folder.stale.add(from);
        self.folder.stale.add(to);
        if let Err(failure) = self.folder.local.rename(from, to) {
            self.folder.fail(planned, failure);
            return false;
        }
        let Row { local, file_id, .. } = self.folder.row(from);
        let file = local.map(|file| LocalFile { stamp: 0, ..file });
        self.folder.state.trees.update(from, |row| row.local = None);
        self.folder.state.trees.update(to, |row| (row.local, row.file_id) = (file, file_id));
        true
    }

    pub fn set_executable(&mut self, path: &str, is_executable: bool) {
        if !self.folder.is_dry_run() {
            if let Err(failure) = self.folder.local.set_executable(path, is_executable) {
                return self.folder.fail(path, failure);
            }
            let is_executable = Some(is_executable);
            self.folder.state.trees.update(path, |row| {
                row.local = row.local.map(|file| LocalFile { is_executable, stamp: 0, ..file });
            });
        }
        self.reporter.event(Event::Downloaded { path });
    }
}
