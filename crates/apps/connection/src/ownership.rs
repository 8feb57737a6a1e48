//! Decides whether this user can trust a file, and can keep files beside a directory.

use std::path::Path;

/// Whether a file or directory exists and belongs to this user. A link counts by its own owner.
#[cfg(unix)]
pub fn is_own(path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;

    path.symlink_metadata().is_ok_and(|it| it.uid() == rustix::process::geteuid().as_raw())
}

/// On Windows, the permissions of a user's folders keep other users from creating files there.
#[cfg(windows)]
pub fn is_own(path: &Path) -> bool {
    path.exists()
}

/// Whether a directory is like the volume of a container: it is a mount point, or its parent is not
/// writable. Files beside it cannot be created, or may be lost with the container.
#[cfg(unix)]
pub(crate) fn is_volume(dir: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;

    use rustix::fs::{Access, access};

    let parent = dir.join("..");
    let (Ok(inner), Ok(outer)) = (dir.metadata(), parent.metadata()) else { return false };
    inner.dev() != outer.dev() || access(&parent, Access::WRITE_OK).is_err()
}

#[cfg(windows)]
pub(crate) fn is_volume(_: &Path) -> bool {
    false
}
