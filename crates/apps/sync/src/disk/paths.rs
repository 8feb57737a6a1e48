//! Finds and creates the folders of a path, and makes their changes durable.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use super::{Dir, Disk};
use crate::local::Failure;
use crate::names;

/// Above this number of files or folders, it is quicker to sync the whole file system.
const SINGLE_SYNCS_MAX: usize = 32;
/// The name of a file between two renames. It is visible, so that after a crash the file counts as
/// renamed, not as deleted.
const INTERIM_NAME: &str = "renamed by ranch sync";

pub(super) fn syncs_everything(count: usize) -> bool {
    Dir::CAN_SYNC_EVERYTHING && count > SINGLE_SYNCS_MAX
}

impl Disk {
    /// The name on the disk of the last word of a path.
    fn spelling<'a>(&'a self, path: &'a str) -> &'a str {
        self.spellings.get(path).map_or_else(|| names::file_name(path), String::as_str)
    }

    fn open_parent(&self, path: &str) -> io::Result<Dir> {
        names::folders_of(path)
            .try_fold(self.root.try_clone()?, |dir, it| dir.child(self.spelling(it)))
    }

    /// The folder of an existing file, and the file's name in it.
    pub(super) fn locate(&self, path: &str) -> Result<(Dir, String), Failure> {
        self.naming.check(path).map_err(Failure::Problem)?;
        match self.open_parent(path) {
            // A file or link has taken the place of a folder.
            Err(error) if error.kind() == ErrorKind::NotADirectory => Err(Failure::Changed),
            dir => Ok((dir?, self.spelling(path).to_owned())),
        }
    }

    /// As [`Disk::locate`], for a new file. Creates its folders.
    pub(super) fn prepare(&mut self, path: &str) -> Result<(Dir, String), Failure> {
        self.naming.check(path).map_err(Failure::Problem)?;
        let mut dir = self.root.try_clone()?;
        for folder in names::folders_of(path) {
            if self.naming.ignores_case && self.checked_folders.insert(folder.to_owned()) {
                self.correct_case(&dir, folder)?;
            }
            dir = dir.create_child(self.spelling(folder), !self.is_shared)?;
        }
        self.mark_unflushed(path);
        let name = self.spelling(path).to_owned();
        if dir.child(&name).is_ok() {
            self.remove_empty_tree(&dir, path, &name)?;
        }
        Ok((dir, name))
    }

    /// Gives an existing folder the case of `folder`. Otherwise, the next scan would take the new
    /// files in it for renamed ones. The planner has checked that no synced file needs the old
    /// case.
    fn correct_case(&self, parent: &Dir, folder: &str) -> io::Result<()> {
        let wanted = names::file_name(folder);
        // Listing the parent for each of its new folders would take quadratic time.
        if wanted.is_ascii() && !parent.has(wanted) {
            return Ok(());
        }
        for entry in self.list_parent(folder)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            let found = names::normalized(&name);
            let differs = found != wanted && names::folded(&found) == names::folded(wanted);
            if differs && parent.child(&name).is_ok() {
                return self.change_case(parent, folder, &name, wanted);
            }
        }
        Ok(())
    }

    /// Renames the file or folder at `path`, which is in `parent`, to another case of its name.
    pub(super) fn change_case(
        &self,
        parent: &Dir,
        path: &str,
        old: &str,
        new: &str,
    ) -> io::Result<()> {
        if old == new {
            return Ok(());
        }
        parent.rename_over(old, parent, new)?;
        // Some file systems, such as FAT on Linux, ignore that rename. The next scan would undo it.
        if self.list_parent(path)?.flatten().any(|entry| entry.file_name() == old) {
            parent.rename(old, parent, INTERIM_NAME)?;
            parent.rename(INTERIM_NAME, parent, new)?;
        }
        Ok(())
    }

    pub(super) fn list_parent(&self, path: &str) -> io::Result<fs::ReadDir> {
        let parent: PathBuf = names::folders_of(path).map(|it| self.spelling(it)).collect();
        fs::read_dir(self.path.join(parent))
    }

    /// Whether the names on the disk have the case of a path.
    pub(super) fn has_case_of(&self, path: &str) -> bool {
        names::prefixes_of(path).all(|prefix| {
            let mut entries = self.list_parent(prefix).into_iter().flatten().flatten();
            entries.any(|entry| entry.file_name() == self.spelling(prefix))
        })
    }

    /// Removes a folder that has only empty folders in it.
    pub(super) fn remove_empty_tree(&self, parent: &Dir, path: &str, name: &str) -> io::Result<()> {
        let dir = parent.child(name)?;
        let on_disk: Vec<_> = names::prefixes_of(path).map(|it| self.spelling(it)).collect();
        for entry in fs::read_dir(self.path.join(on_disk.join("/")))? {
            let inner = entry?.file_name().to_string_lossy().into_owned();
            if dir.child(&inner).is_ok() {
                // If this folder stays, the removal of the outer one fails.
                let _ = self.remove_empty_tree(&dir, &format!("{path}/{inner}"), &inner);
            }
        }
        parent.remove_dir(name)
    }

    pub(super) fn mark_unflushed(&mut self, path: &str) {
        self.unflushed.extend(names::folders_of(path).chain([""]).map(str::to_owned));
    }

    /// Makes all renames durable. If the state named a file that a power failure has undone, the
    /// file would count as deleted.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        if syncs_everything(self.unflushed.len()) {
            self.root.sync_everything()?;
        } else {
            for folder in &self.unflushed {
                let inside = if folder.is_empty() { String::new() } else { format!("{folder}/") };
                match self.open_parent(&inside) {
                    Ok(dir) => dir.sync()?,
                    Err(it)
                        if matches!(it.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        self.unflushed.clear();
        Ok(())
    }
}
