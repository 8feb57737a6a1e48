//! Writes many new files durably, with one flush of the disk instead of one for each file.
//!
//! A file gets its name only when it is complete and on the disk. So neither a power failure nor
//! the end of the process leaves a partial or temporary file. This needs `O_TMPFILE` of Linux, see
//! open(2). After any failure, the caller writes the file in the usual way, which reports errors.

use std::fs::File;
use std::path::Path;

use crate::transfer::payload::Payload;

/// Number of files from which a flush of the whole file system is worth its cost.
#[cfg(target_os = "linux")]
const FILES_MIN: usize = 16;

/// A file that is on the disk, and disappears unless it is linked.
pub struct UnnamedFile(#[cfg_attr(not(target_os = "linux"), expect(dead_code))] File);

#[cfg(target_os = "linux")]
impl UnnamedFile {
    /// Number of files that may be open at a time.
    pub fn count_max() -> usize {
        let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        (limit.unwrap_or(u64::MAX) / 2).clamp(1, 1_024) as usize
    }

    /// Writes a file for each path that does not exist yet, and creates its folder.
    pub fn write_all(files: &[(&Path, &Payload)]) -> Vec<Option<Self>> {
        use std::collections::BTreeMap;

        use crate::transfer::parallel;

        let none = || files.iter().map(|_| None).collect();
        if files.len() < FILES_MIN {
            return none();
        }
        let written = parallel::map(files, |(path, payload)| Self::write(path, payload).ok());
        // A flush reports the errors since its file was opened, so it uses the earliest file.
        let devices: BTreeMap<_, _> =
            written.iter().flatten().rev().map(|(device, file)| (device, &file.0)).collect();
        if devices.values().any(|file| rustix::fs::syncfs(file).is_err()) {
            return none();
        }
        written.into_iter().map(|written| written.map(|(_, file)| file)).collect()
    }

    /// Returns the file with its device.
    fn write(path: &Path, payload: &Payload) -> std::io::Result<(u64, Self)> {
        use std::io::{ErrorKind, Write as _};
        use std::os::unix::fs::MetadataExt as _;

        use ranch_platform::atomic_file;
        use rustix::fs::{Mode, OFlags};

        if !path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        let folder = atomic_file::parent(path);
        let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        let open = || rustix::fs::open(folder, flags, Mode::from_raw_mode(atomic_file::PRIVATE));
        let mut file = File::from(match open() {
            Err(rustix::io::Errno::NOENT) => {
                atomic_file::create_private_dir(folder)?;
                open()?
            }
            opened => opened?,
        });
        for piece in payload.source.pieces() {
            file.write_all(&piece?)?;
        }
        crate::transfer::download::set_attributes(&file, payload.attributes);
        Ok((file.metadata()?.dev(), Self(file)))
    }

    /// Gives the file its name. Returns false if that fails, for example because the name exists.
    pub fn link(self, path: &Path) -> bool {
        use std::os::fd::AsRawFd as _;

        use rustix::fs::{AtFlags, CWD, linkat};

        let file = format!("/proc/self/fd/{}", self.0.as_raw_fd());
        linkat(CWD, file, CWD, path, AtFlags::SYMLINK_FOLLOW).is_ok()
    }
}

#[cfg(not(target_os = "linux"))]
impl UnnamedFile {
    pub fn count_max() -> usize {
        usize::MAX
    }

    pub fn write_all(files: &[(&Path, &Payload)]) -> Vec<Option<Self>> {
        files.iter().map(|_| None).collect()
    }

    pub fn link(self, _: &Path) -> bool {
        false
    }
}
