//! A directory on Windows, by its path. Each step checks that it does not enter a link or junction.
//! See `dir_unix.rs` for the meaning of the methods.

#![expect(clippy::unnecessary_wraps, clippy::unused_self, reason = "the signatures of Unix")]

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use super::Mode;
use crate::local::is_in_use;

/// Pauses between the attempts to rename a file that is open, in milliseconds. Virus scanners and
/// indexers open each new file for a moment.
const RENAME_PAUSES_MS: [u64; 5] = [5, 15, 50, 130, 300];

pub struct Dir(pub(super) PathBuf);

impl Dir {
    pub const CAN_SYNC_EVERYTHING: bool = false;

    pub fn open(path: &Path) -> io::Result<Self> {
        let is_dir = path.symlink_metadata()?.is_dir();
        is_dir.then(|| Self(path.to_owned())).ok_or_else(|| ErrorKind::NotADirectory.into())
    }

    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self(self.0.clone()))
    }

    pub fn child(&self, name: &str) -> io::Result<Self> {
        Self::open(&self.0.join(name))
    }

    pub fn create_child(&self, name: &str, _is_private: bool) -> io::Result<Self> {
        match fs::create_dir(self.0.join(name)) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
            _ => self.child(name),
        }
    }

    pub(super) fn open_file(&self, name: &str, mode: Mode) -> io::Result<File> {
        let path = self.0.join(name);
        if path.is_symlink() {
            return Err(io::Error::other("it is a link"));
        }
        let mut options = File::options();
        options.read(true).write(mode != Mode::Read);
        options.create(mode == Mode::Update).create_new(mode == Mode::Create).open(path)
    }

    pub fn private_permissions() -> Option<fs::Permissions> {
        None
    }

    pub fn inherited_permissions(old: &fs::Metadata) -> fs::Permissions {
        old.permissions()
    }

    pub fn has(&self, name: &str) -> bool {
        self.0.join(name).symlink_metadata().is_ok()
    }

    pub fn rename(&self, name: &str, target: &Self, new_name: &str) -> io::Result<()> {
        if target.has(new_name) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        self.rename_over(name, target, new_name)
    }

    pub fn rename_over(&self, name: &str, target: &Self, new_name: &str) -> io::Result<()> {
        let (from, to) = (self.0.join(name), target.0.join(new_name));
        // An open target causes another error than an open source.
        let may_pass = |error: &io::Error| {
            is_in_use(error) || (error.kind() == ErrorKind::PermissionDenied && to.is_file())
        };
        for pause_ms in RENAME_PAUSES_MS {
            match fs::rename(&from, &to) {
                Err(error) if may_pass(&error) => thread::sleep(Duration::from_millis(pause_ms)),
                renamed => return renamed,
            }
        }
        fs::rename(&from, &to)
    }

    pub fn exchange(&self, _name: &str, _other: &Self, _other_name: &str) -> io::Result<bool> {
        Ok(false)
    }

    pub fn remove_file(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name))
    }

    pub fn remove_dir(&self, name: &str) -> io::Result<()> {
        // `remove_dir` would also remove a junction.
        fs::remove_dir(self.child(name)?.0)
    }

    pub fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    pub fn sync_file(file: &File) -> io::Result<()> {
        file.sync_all()
    }

    pub fn sync_everything(&self) -> io::Result<()> {
        Ok(())
    }
}
