//! An open directory on Linux and macOS. Names are resolved relative to its descriptor, so a link
//! that appears in its path later has no effect.

use std::fs::{File, Metadata, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use rustix::fs::{self, AtFlags, OFlags, RenameFlags};
use rustix::io::Errno;

use super::Mode;

const FLAGS: OFlags = OFlags::CLOEXEC.union(OFlags::NOFOLLOW);
/// The errors of file systems without the flags of `renameat2`, such as NFS.
const UNSUPPORTED: [Errno; 3] = [Errno::INVAL, Errno::NOSYS, Errno::NOTSUP];

pub struct Dir(OwnedFd);

impl Dir {
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(fs::open(path, FLAGS | OFlags::DIRECTORY, fs::Mode::empty())?))
    }

    pub fn try_clone(&self) -> io::Result<Self> {
        self.0.try_clone().map(Self)
    }

    pub fn child(&self, name: &str) -> io::Result<Self> {
        Ok(Self(fs::openat(&self.0, name, FLAGS | OFlags::DIRECTORY, fs::Mode::empty())?))
    }

    /// Opens a subdirectory, and creates it if it is missing.
    pub fn create_child(&self, name: &str, is_private: bool) -> io::Result<Self> {
        let mode = fs::Mode::from_raw_mode(if is_private { 0o700 } else { 0o777 });
        match fs::mkdirat(&self.0, name, mode) {
            Ok(()) | Err(Errno::EXIST) => self.child(name),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn open_file(&self, name: &str, mode: Mode) -> io::Result<File> {
        let flags = match mode {
            // Opening a named pipe would wait for a writer.
            Mode::Read => OFlags::RDONLY | OFlags::NONBLOCK,
            Mode::Update => OFlags::RDWR | OFlags::CREATE,
            Mode::Create => OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL,
        };
        Ok(fs::openat(&self.0, name, FLAGS | flags, fs::Mode::from_raw_mode(0o666))?.into())
    }

    /// The permissions of a file that only its owner may read.
    #[expect(clippy::unnecessary_wraps, reason = "Windows has none")]
    pub fn private_permissions() -> Option<Permissions> {
        Some(Permissions::from_mode(0o600))
    }

    /// The permissions of a file's replacement, which must not run with the rights of its owner.
    pub fn inherited_permissions(old: &Metadata) -> Permissions {
        Permissions::from_mode(old.permissions().mode() & 0o777)
    }

    pub fn has(&self, name: &str) -> bool {
        fs::statat(&self.0, name, AtFlags::SYMLINK_NOFOLLOW).is_ok()
    }

    /// Renames an entry unless the target exists.
    pub fn rename(&self, name: &str, target: &Self, new_name: &str) -> io::Result<()> {
        match fs::renameat_with(&self.0, name, &target.0, new_name, RenameFlags::NOREPLACE) {
            Err(error) if UNSUPPORTED.contains(&error) && target.has(new_name) => {
                Err(Errno::EXIST.into())
            }
            Err(error) if UNSUPPORTED.contains(&error) => self.rename_over(name, target, new_name),
            result => Ok(result?),
        }
    }

    pub fn rename_over(&self, name: &str, target: &Self, new_name: &str) -> io::Result<()> {
        Ok(fs::renameat(&self.0, name, &target.0, new_name)?)
    }

    /// Exchanges two entries atomically. Returns false if the file system cannot do that.
    pub fn exchange(&self, name: &str, other: &Self, other_name: &str) -> io::Result<bool> {
        match fs::renameat_with(&self.0, name, &other.0, other_name, RenameFlags::EXCHANGE) {
            Ok(()) => Ok(true),
            Err(error) if UNSUPPORTED.contains(&error) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    pub fn remove_file(&self, name: &str) -> io::Result<()> {
        Ok(fs::unlinkat(&self.0, name, AtFlags::empty())?)
    }

    /// Removes a subdirectory if it is empty.
    pub fn remove_dir(&self, name: &str) -> io::Result<()> {
        Ok(fs::unlinkat(&self.0, name, AtFlags::REMOVEDIR)?)
    }

    /// Makes the entries durable.
    pub fn sync(&self) -> io::Result<()> {
        match fs::fsync(&self.0) {
            Err(error) if UNSUPPORTED.contains(&error) => Ok(()),
            result => Ok(result?),
        }
    }

    /// Hands a file to the disk. On macOS, this is much quicker than [`File::sync_all`], which also
    /// flushes the cache of the disk; the next commit of the state does that for all files.
    pub fn sync_file(file: &File) -> io::Result<()> {
        Ok(fs::fsync(file)?)
    }

    /// Whether [`Dir::sync_everything`] has an effect.
    pub const CAN_SYNC_EVERYTHING: bool = cfg!(target_os = "linux");

    /// Makes the whole file system durable.
    pub fn sync_everything(&self) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        fs::syncfs(&self.0)?;
        Ok(())
    }
}
