//! Files that appear completely or not at all.
//!
//! The contents go to a temporary file in the same directory, which is synced and then renamed. The
//! temporary name is short, so that the final name can have the maximum length. It is also hidden,
//! so that an import ignores a temporary file that a killed process has left behind.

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
        let mut builder = tempfile::Builder::new();
        builder.prefix(".ranch-").suffix(".part");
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
    pub fn commit(self) -> io::Result<()> {
        synced(self.temporary)?.persist(&self.path)?;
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
    synced(file.temporary)?.persist_noclobber(path)?;
    sync_dir(parent(path))
}

/// The directory of a file, also if the path is only a name.
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Makes new, renamed and removed entries of a directory durable. Windows cannot do that.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    if cfg!(windows) { Ok(()) } else { File::open(dir)?.sync_all() }
}

fn synced(file: BufWriter<NamedTempFile>) -> io::Result<NamedTempFile> {
    let file = file.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.as_file().sync_all()?;
    Ok(file)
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
