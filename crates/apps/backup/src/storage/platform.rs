//! File operations that depend on the operating system.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

/// Lets only the owner access a new file. On Windows, it has the permissions of its directory.
pub fn owner_only(options: &mut OpenOptions) -> &mut OpenOptions {
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(options, 0o600);
    options
}

/// Gives a new entry the owner of its folder, so that a command of root does not lock out the user
/// who takes the backups. Has no effect for other users, or on Windows.
pub fn inherit_owner(path: &Path) {
    #[cfg(unix)]
    if let Some(folder) = path.parent().and_then(|folder| folder.metadata().ok()) {
        use std::os::unix::fs::MetadataExt as _;
        let _ = std::os::unix::fs::lchown(path, Some(folder.uid()), Some(folder.gid()));
    }
    #[cfg(not(unix))]
    let _ = path;
}

/// Starts to write a file back to the disk; [`finish_sync`] waits for it.
pub fn begin_sync(file: &File) -> io::Result<()> {
    if cfg!(target_os = "linux") {
        drop_cached(file);
        return Ok(());
    }
    // Only Linux can sync all files of a disk at once, so other systems sync each file here.
    file.sync_all()
}

/// Waits until the files that were passed to [`begin_sync`] are durable, if they are on the disk of
/// `dir`.
#[cfg(target_os = "linux")]
pub fn finish_sync(dir: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(dir)?)?)
}

#[cfg(not(target_os = "linux"))]
pub fn finish_sync(_: &Path) -> io::Result<()> {
    Ok(())
}

/// Makes the next read of a file read the disk, where the system supports this.
pub fn drop_cached(file: &File) {
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
    #[cfg(not(target_os = "linux"))]
    let _ = file;
}
