//! Functions whose implementation depends on the operating system. Servers need Linux; the client
//! also runs on macOS and Windows.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// Reads at `offset` without relying on the file's position, which other readers may be using.
#[cfg(unix)]
pub(crate) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    std::os::unix::fs::FileExt::read_at(file, buffer, offset)
}

#[cfg(windows)]
pub(crate) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    std::os::windows::fs::FileExt::seek_read(file, buffer, offset)
}

/// Lowers the priority of this thread and of the threads that it starts. When they compete with
/// other processes for a processor, they get about a tenth of its time.
pub(crate) fn lower_priority() {
    // The work is done even if this fails.
    #[cfg(unix)]
    let _ = rustix::process::nice(10);
}

/// Whether another program has a file open, so that it cannot be replaced.
#[cfg(windows)]
pub(crate) fn is_open_elsewhere(file: &Path) -> bool {
    use std::os::windows::fs::OpenOptionsExt as _;

    let alone = File::options().read(true).share_mode(0).open(file);
    alone.is_err_and(|error| ranch_sync::local::is_in_use(&error))
}

#[cfg(unix)]
pub(crate) fn is_open_elsewhere(_: &Path) -> bool {
    false
}

/// Whether standard input is redirected from a file.
#[cfg(unix)]
pub(crate) fn is_input_a_file() -> bool {
    Path::new("/dev/stdin").is_file()
}

#[cfg(windows)]
pub(crate) fn is_input_a_file() -> bool {
    winapi_util::file::typ(winapi_util::HandleRef::stdin()).is_ok_and(|kind| kind.is_disk())
}

/// Standard input as a file, with its position.
#[cfg(unix)]
pub(crate) fn input_file() -> io::Result<File> {
    std::os::fd::AsFd::as_fd(&io::stdin()).try_clone_to_owned().map(File::from)
}

#[cfg(windows)]
pub(crate) fn input_file() -> io::Result<File> {
    std::os::windows::io::AsHandle::as_handle(&io::stdin()).try_clone_to_owned().map(File::from)
}

/// Lets the terminal on standard output interpret colours. Returns false if it cannot.
#[cfg(unix)]
pub(crate) fn enable_colours() -> bool {
    true
}

#[cfg(windows)]
pub(crate) fn enable_colours() -> bool {
    console::Term::stdout().features().colors_supported()
}

/// An absolute path without links, whose end need not exist. On Windows, it has the prefix `\\?\`,
/// which lifts the limit of 260 characters.
pub(crate) fn resolved(path: &Path) -> io::Result<PathBuf> {
    let absolute = std::path::absolute(path)?;
    let resolve = |existing: &Path| {
        Some(existing.canonicalize().ok()?.join(absolute.strip_prefix(existing).ok()?))
    };
    let found = absolute.ancestors().find_map(resolve);
    // This removes a separator at the end.
    Ok(found.as_ref().unwrap_or(&absolute).components().collect())
}

#[cfg(unix)]
pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(windows)]
pub(crate) fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_else(|_| "windows".to_owned())
}

/// A directory above `dir` that the owner of `model` cannot enter, whatever groups that user is in.
#[cfg(unix)]
pub(crate) fn closed_parent(dir: &Path, model: &Path) -> Option<PathBuf> {
    use std::os::unix::fs::MetadataExt as _;

    parent_closed_to(dir, model.metadata().ok()?.uid())
}

#[cfg(windows)]
pub(crate) fn closed_parent(_: &Path, _: &Path) -> Option<PathBuf> {
    None
}

#[cfg(unix)]
fn parent_closed_to(dir: &Path, user: u32) -> Option<PathBuf> {
    use std::os::unix::fs::MetadataExt as _;

    let dir = dir.canonicalize().or_else(|_| std::path::absolute(dir)).ok()?;
    let parent = dir.ancestors().skip(1).find_map(|it| it.canonicalize().ok())?;
    // The group's bits also limit what an access control list grants.
    let is_closed = |it: std::fs::Metadata| user != 0 && it.uid() != user && it.mode() & 0o011 == 0;
    parent.ancestors().find(|it| it.metadata().is_ok_and(is_closed)).map(Path::to_path_buf)
}

/// Gives a new or empty directory to the owner of `model`. Returns `false` if their owners still
/// differ. Errors are left to the code that uses the directory.
#[cfg(unix)]
pub(crate) fn hand_over(dir: &Path, model: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;

    let Ok(owner) = model.metadata() else { return true };
    // The new owner must be able to pass through the parents.
    let _ = dir.parent().map(std::fs::create_dir_all);
    let _ = ranch_platform::atomic_file::create_private_dir(dir);
    let is_empty = std::fs::read_dir(dir)
        .is_ok_and(|mut all| all.all(|it| it.is_ok_and(|it| it.file_name() == "lost+found")));
    if is_empty {
        let _ = std::os::unix::fs::chown(dir, Some(owner.uid()), Some(owner.gid()));
    }
    dir.metadata().is_ok_and(|it| it.uid() == owner.uid())
}

#[cfg(windows)]
pub(crate) fn hand_over(_: &Path, _: &Path) -> bool {
    true
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn a_private_parent_is_closed_except_to_its_owner_and_root() {
        let temporary = tempfile::tempdir().unwrap();
        let home = temporary.path().canonicalize().unwrap().join("home");
        ranch_platform::atomic_file::create_private_dir(&home).unwrap();
        let (dir, stranger) = (home.join("new/backups"), home.metadata().unwrap().uid() + 1);
        assert_eq!(closed_parent(&dir, &home), None);
        assert_eq!(parent_closed_to(&dir, 0), None);
        assert_ne!(parent_closed_to(&home, stranger).as_ref(), Some(&home));
        assert_eq!(parent_closed_to(&dir, stranger), Some(home));
    }
}
