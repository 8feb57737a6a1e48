//! What a person does with a folder, and a real folder in which to do it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use parking_lot::Mutex;
use ranch_sync::names::{self, STATE_FOLDER};
use ranch_sync::remote::Attributes;
use ranch_sync::walk::walk;
use tempfile::TempDir;

use super::git::git;

pub type Files = BTreeMap<String, Vec<u8>>;

pub trait Folder {
    fn files(&self) -> Files;
    /// Saves a file in place, or by renaming a new one. Returns false if the path is impossible.
    fn save(&self, path: &str, contents: &[u8], in_place: bool) -> bool;
    fn set_ignore_file(&self, text: &str);
    /// Opens a file for writing, and closes the previous one.
    fn keep_open(&self, path: Option<&str>);
    fn delete(&self, path: &str);
    /// Renames a file. Returns false if the target exists or is impossible.
    fn move_file(&self, from: &str, to: &str) -> bool;
    /// As [`Folder::move_file`], for a folder.
    fn move_folder(&self, from: &str, to: &str) -> bool;
    fn attributes(&self, path: &str) -> Attributes;
    fn set_attributes(&self, path: &str, attributes: Attributes);
    /// Replaces the folder by its copy, including the state.
    fn become_copy(&self);
    /// Removes a folder without files, if the file system has such folders.
    fn remove_if_empty(&self, _path: &str) {}
    /// From now on, real git does what [`Folder::check_out`] otherwise imitates.
    fn create_repository(&self) {}

    /// Makes a change as git does, which writes a new file for each one that is edited or renamed.
    fn check_out(&self, change: impl FnOnce()) {
        rewrite_changes(self, change);
    }
}

fn rewrite_changes(folder: &(impl Folder + ?Sized), change: impl FnOnce()) {
    let before = folder.files();
    change();
    for (path, contents) in folder.files().iter().filter(|it| before.get(it.0) != Some(it.1)) {
        assert!(folder.save(path, contents, false));
    }
}

/// The folder `vault` in a temporary folder.
pub struct DiskFolder {
    _parent: TempDir,
    path: PathBuf,
    open: Mutex<Option<File>>,
}

impl DiskFolder {
    pub fn new() -> Self {
        // In memory where possible, because these tests do not cut the power.
        let parent = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let path = parent.path().join("vault");
        fs::create_dir(&path).unwrap();
        Self { _parent: parent, path, open: Mutex::default() }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    fn make_room(&self, path: &str) -> bool {
        let path = self.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).is_ok() && !path.is_dir()
    }

    fn remove_empty_folders(&self, path: &str) {
        let mut folders = names::folders_of(path).rev();
        folders.find(|folder| fs::remove_dir(self.path().join(folder)).is_err());
    }
}

impl Folder for DiskFolder {
    fn files(&self) -> Files {
        let mut files = Files::new();
        let unreadable = walk(self.path(), |found| {
            if found.entry.file_type().unwrap().is_file() {
                files.insert(found.path.to_owned(), fs::read(found.entry.path()).unwrap());
            }
            found.path != STATE_FOLDER && found.path != ".git"
        });
        assert!(unreadable.unwrap().is_empty());
        files
    }

    fn save(&self, path: &str, contents: &[u8], in_place: bool) -> bool {
        let has_room = self.make_room(path);
        let (path, temporary) = (self.path().join(path), self.path().join("saving~"));
        if has_room && in_place {
            fs::write(path, contents).unwrap();
        } else if has_room {
            fs::write(&temporary, contents).and_then(|()| fs::rename(&temporary, path)).unwrap();
        }
        has_room
    }

    fn set_ignore_file(&self, text: &str) {
        fs::write(self.path().join(names::IGNORE_FILE), text).unwrap();
    }

    fn keep_open(&self, path: Option<&str>) {
        let open = |path: &str| File::options().append(true).open(self.path().join(path)).unwrap();
        *self.open.lock() = path.map(open);
    }

    fn delete(&self, path: &str) {
        fs::remove_file(self.path().join(path)).unwrap();
        self.remove_empty_folders(path);
    }

    fn move_file(&self, from: &str, to: &str) -> bool {
        let can_move = !self.path().join(to).exists() && self.make_room(to);
        if can_move {
            fs::rename(self.path().join(from), self.path().join(to)).unwrap();
            self.remove_empty_folders(from);
        }
        can_move
    }

    fn move_folder(&self, from: &str, to: &str) -> bool {
        self.path().join(from).is_dir() && self.move_file(from, to)
    }

    fn attributes(&self, path: &str) -> Attributes {
        Attributes::of_file(&self.path().join(path).metadata().unwrap())
    }

    fn set_attributes(&self, path: &str, attributes: Attributes) {
        let file = File::options().write(true).open(self.path().join(path)).unwrap();
        attributes.apply(&file).unwrap();
    }

    fn become_copy(&self) {
        let original = self.path().with_file_name("original");
        fs::rename(self.path(), &original).unwrap();
        assert!(
            Command::new("cp").arg("-a").args([&original, &self.path]).status().unwrap().success()
        );
        fs::remove_dir_all(original).unwrap();
    }

    fn remove_if_empty(&self, path: &str) {
        if !self.files().keys().any(|file| names::is_inside(file, path)) {
            let _ = fs::remove_dir_all(self.path().join(path));
        }
    }

    fn create_repository(&self) {
        assert!(git(self.path(), "init -b main"));
    }

    fn check_out(&self, change: impl FnOnce()) {
        const COMMIT: &str = "add -Af . :!.ranch-sync :!.ranchignore; commit --allow-empty -m all";
        if !self.path().join(".git").exists() {
            return rewrite_changes(self, change);
        }
        assert!(git(self.path(), COMMIT));
        change();
        assert!(git(self.path(), &format!("{COMMIT}; checkout HEAD~; checkout main")));
    }
}
