//! Files that appear completely or not at all.
//!
//! The contents go to a temporary file in the same directory, which is synced and then renamed. The
//! temporary name is short, so that the final name can have the maximum length. It is also hidden,
//! so that an import ignores a temporary file that a killed process has left behind.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// Mode of files that only their owner can read.
pub const PRIVATE: u32 = 0o600;
/// Mode of other files, which the umask restricts.
pub const SHARED: u32 = 0o666;

/// A temporary file that replaces its target on commit, and is discarded otherwise.
pub struct AtomicFile {
    temporary: BufWriter<NamedTempFile>,
    path: PathBuf,
}

impl AtomicFile {
    /// Creates the temporary file for `path`. Windows ignores `mode`.
    pub fn create(path: &Path, mode: u32) -> io::Result<Self> {
        Self::build(tempfile::Builder::new().prefix(".ranch-").suffix(".part"), path, mode)
    }

    /// As [`AtomicFile::create`], with a fixed name for the temporary file. Killed processes then
    /// leave at most one behind, but only one process may write at a time.
    pub fn create_named(path: &Path, temporary: &OsStr, mode: u32) -> io::Result<Self> {
        // If a leftover cannot be removed, the creation reports the error.
        let _ = std::fs::remove_file(parent(path).join(temporary));
        Self::build(tempfile::Builder::new().prefix(temporary).rand_bytes(0), path, mode)
    }

    fn build(builder: &mut tempfile::Builder<'_, '_>, path: &Path, mode: u32) -> io::Result<Self> {
        #[cfg(unix)]
        builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(mode));
        #[cfg(not(unix))]
        let _ = mode;
        let temporary = BufWriter::new(builder.tempfile_in(parent(path))?);
        Ok(Self { temporary, path: path.to_owned() })
    }

    /// The temporary file, to set its permissions.
    pub fn file(&self) -> &File {
        self.temporary.get_ref().as_file()
    }

    pub fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.temporary.write_all(bytes)
    }

    /// Replaces the file. After a power failure, it has either the old or the new contents.
    pub fn commit(mut self) -> io::Result<()> {
        self.sync()?;
        self.rename()
    }

    /// Writes the contents to the disk: the first half of [`AtomicFile::commit`].
    pub fn sync(&mut self) -> io::Result<()> {
        self.temporary.flush()?;
        self.file().sync_all()
    }

    /// Replaces the file. Without [`AtomicFile::sync`], a power failure can leave it incomplete.
    pub fn rename(mut self) -> io::Result<()> {
        self.temporary.flush()?;
        self.temporary.into_parts().0.persist(&self.path)?;
        Ok(())
    }
}

/// Creates or replaces a file durably.
pub fn write(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut file = AtomicFile::create(path, mode)?;
    file.write_all(bytes)?;
    file.commit()?;
    sync_dir(parent(path))
}

/// Creates a file durably. Fails with [`io::ErrorKind::AlreadyExists`] instead of replacing one.
pub fn write_new(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut file = AtomicFile::create(path, mode)?;
    file.write_all(bytes)?;
    file.sync()?;
    file.temporary.into_parts().0.persist_noclobber(path)?;
    sync_dir(parent(path))
}

/// The directory of a file, also if the path is only a name.
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Creates a directory that only its owner can access, because it contains texts or keys. The mode
/// of an existing directory is not changed. On Windows, it has the permissions of its parent.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    let mut builder = std::fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(dir)
}

/// Makes new, renamed and removed entries of a directory durable. Windows cannot do that.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    if cfg!(windows) { Ok(()) } else { File::open(dir)?.sync_all() }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_file_with_the_longest_name_is_created_once_and_then_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x".repeat(255));
        write_new(&path, b"first", PRIVATE).unwrap();
        let again = write_new(&path, b"second", PRIVATE).unwrap_err();
        assert_eq!(again.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path).unwrap(), b"first");
        write(&path, b"third", PRIVATE).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"third");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing is left beside it");
    }
}
