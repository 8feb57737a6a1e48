//! Destination of a download: standard output, a regular file, or any other path.
//!
//! A regular file is replaced atomically when the download is complete. Pipes, devices and open
//! descriptors are written to and never replaced. A symlink stays, and the file that it refers to
//! is replaced.

mod resumable;

use std::fs::{self, File, OpenOptions};
use std::io::{BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};

use ranch_http_client::api::Attributes;
use ranch_platform::atomic_file::{self, AtomicFile};

use super::payload::{Payload, temporary_file_error};
use crate::error::{CliError, CommandError, USAGE};
use crate::output;
use crate::process::platform;
pub use resumable::{ResumableDownload, remove_unfinished};

/// Maximum symlinks that are followed, as in the kernel.
const SYMLINKS_MAX: usize = 40;

pub struct Destination {
    path: PathBuf,
    target: Target,
    bytes: u64,
}

enum Target {
    Output,
    /// A pipe, device or descriptor, which must not be replaced.
    Through(BufWriter<File>),
    Replace(AtomicFile),
}

#[derive(Debug, thiserror::Error)]
#[error("--json prints a summary, so the data cannot go to standard output, too: name a file")]
struct OutputTaken;

impl CommandError for OutputTaken {
    fn exit_status(&self) -> u8 {
        USAGE
    }
}

impl Destination {
    /// Opens the destination that `path` names; `-` is standard output. Waits for the reader of a
    /// named pipe.
    ///
    /// # Errors
    /// When `path` is a directory or cannot be written to.
    pub fn open(path: &Path) -> Result<Self, CliError> {
        let target = match path.to_str() {
            Some("-" | "/dev/stdout") if output::is_json() => return Err(OutputTaken.into()),
            Some("-") => Target::Output,
            _ => Target::at(path).map_err(CliError::file("write", path))?,
        };
        Ok(Self { path: path.to_owned(), target, bytes: 0 })
    }

    /// Whether this is a regular file, so that further files can be put beside it.
    pub fn is_file(&self) -> bool {
        matches!(self.target, Target::Replace(_))
    }

    /// Bytes written so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Appends bytes.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        self.bytes += bytes.len() as u64;
        let written = match &mut self.target {
            Target::Output => return output::raw(bytes),
            Target::Through(file) => file.write_all(bytes),
            Target::Replace(new) => new.write_all(bytes),
        };
        written.map_err(CliError::file("write", &self.path))
    }

    /// Ends a complete download. Without this call a regular file stays as it was.
    ///
    /// # Errors
    /// When the remaining bytes cannot be written, or the file cannot be replaced.
    pub fn finish(self) -> Result<(), CliError> {
        self.finish_with(Attributes::default())
    }

    /// As [`Destination::finish`], and gives a regular file these attributes.
    pub fn finish_with(self, attributes: Attributes) -> Result<(), CliError> {
        let finished = match self.target {
            Target::Output => return Ok(()),
            Target::Through(mut file) => file.flush(),
            Target::Replace(mut new) => new.sync().and_then(|()| {
                set_attributes(new.file(), attributes);
                new.rename()
            }),
        };
        finished.map_err(CliError::file("write", &self.path))
    }
}

/// Creates or replaces a file. `complete` is a file with the same contents, which is renamed
/// instead if possible.
pub fn store(path: &Path, payload: &Payload, complete: Option<&Path>) -> Result<(), CliError> {
    if complete.is_some_and(|complete| rename(complete, path, payload.attributes).is_ok()) {
        return Ok(());
    }
    let mut file = Destination::open(path)?;
    for piece in payload.source.pieces() {
        file.write(&piece.map_err(temporary_file_error)?)?;
    }
    file.finish_with(payload.attributes)
}

fn rename(from: &Path, to: &Path, attributes: Attributes) -> std::io::Result<()> {
    let file = File::options().write(true).open(from)?;
    match to.symlink_metadata() {
        Ok(replaced) if replaced.is_file() => file.set_permissions(replaced.permissions())?,
        Ok(_) => return Err(ErrorKind::AlreadyExists.into()),
        Err(_) => {}
    }
    set_attributes(&file, attributes);
    fs::rename(from, to)
}

/// Ignores a failure, because some file systems have no executable bit, or no such time.
pub fn set_attributes(file: &File, attributes: Attributes) {
    let _ = attributes.apply(file);
}

impl Target {
    fn at(path: &Path) -> std::io::Result<Self> {
        let permissions = match fs::metadata(path) {
            Ok(found) if found.is_file() => Some(found.permissions()),
            Ok(found) if found.is_dir() => return Err(ErrorKind::IsADirectory.into()),
            Ok(_) => return Self::through(OpenOptions::new().write(true), path),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let Some(path) = behind_symlinks(path)? else {
            // The file may have contents already, as in `ranch export /dev/stdout >> all.phext`.
            return Self::through(OpenOptions::new().append(true), path);
        };
        let new = AtomicFile::create(&path, atomic_file::PRIVATE)?;
        if let Some(permissions) = permissions {
            new.file().set_permissions(permissions)?;
        }
        Ok(Self::Replace(new))
    }

    fn through(options: &OpenOptions, path: &Path) -> std::io::Result<Self> {
        Ok(Self::Through(BufWriter::new(options.open(path)?)))
    }
}

/// Resolves symlinks; the file need not exist. Returns `None` for a descriptor of a process, such
/// as `/dev/stdout`: other processes have that file open, so it must not be replaced.
fn behind_symlinks(path: &Path) -> std::io::Result<Option<PathBuf>> {
    if cfg!(windows) {
        return platform::resolved(path).map(Some);
    }
    let mut path = path.to_owned();
    for _ in 0..SYMLINKS_MAX {
        let dir = fs::canonicalize(atomic_file::parent(&path))?;
        if dir.starts_with("/proc") {
            return Ok(None);
        }
        match fs::symlink_metadata(&path) {
            Ok(found) if found.is_symlink() => path = dir.join(fs::read_link(&path)?),
            _ => return Ok(Some(path)),
        }
    }
    Err(std::io::Error::other("too many symlinks"))
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::io::Read;
    use std::os::unix::fs::{FileTypeExt, PermissionsExt, symlink};

    use super::*;

    fn download(path: &Path, text: &str) {
        let mut destination = Destination::open(path).unwrap();
        destination.write(text.as_bytes()).unwrap();
        destination.finish().unwrap();
    }

    fn names(dir: &Path) -> Vec<String> {
        let entries = fs::read_dir(dir).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> = names.collect();
        names.sort();
        names
    }

    #[test]
    fn only_a_complete_download_replaces_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("p.phext");
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        let mut broken = Destination::open(&path).unwrap();
        assert!(broken.is_file());
        broken.write(b"ne").unwrap();
        drop(broken);
        assert_eq!(fs::read_to_string(&path).unwrap(), "old");
        download(&path, "new");
        assert_eq!(fs::read_to_string(&path).unwrap(), "new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(names(dir.path()), ["p.phext"], "nothing is left beside it");
        assert!(Destination::open(dir.path()).is_err(), "a directory is no destination");
    }

    #[test]
    fn a_symlink_stays_and_its_file_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let (far, near) = (dir.path().join("far"), dir.path().join("near"));
        fs::create_dir(&far).unwrap();
        for target in ["far/old", "far/missing"] {
            let link = dir.path().join(target.replace('/', "-"));
            symlink(target, &link).unwrap();
            download(&link, "text");
            assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
            assert_eq!(fs::read_to_string(dir.path().join(target)).unwrap(), "text");
        }
        symlink("near", &near).unwrap();
        assert!(Destination::open(&near).is_err(), "a circle ends nowhere");
    }

    #[test]
    fn a_pipe_is_written_to_also_behind_a_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        let made = std::process::Command::new("mkfifo").arg(&pipe).status().unwrap();
        assert!(made.success());
        let link = dir.path().join("link");
        symlink("pipe", &link).unwrap();
        for path in [&pipe, &link] {
            let pipe = pipe.clone();
            let reader = std::thread::spawn(move || {
                let mut text = String::new();
                File::open(pipe).unwrap().read_to_string(&mut text).unwrap();
                text
            });
            download(path, "through");
            assert_eq!(reader.join().unwrap(), "through");
        }
        assert!(fs::metadata(&pipe).unwrap().file_type().is_fifo());
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
    }

    #[test]
    fn an_open_descriptor_is_appended_to() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        fs::write(&path, "before ").unwrap();
        let open = OpenOptions::new().append(true).open(&path).unwrap();
        let descriptor = std::os::fd::AsRawFd::as_raw_fd(&open);
        download(Path::new(&format!("/proc/self/fd/{descriptor}")), "after");
        assert_eq!(fs::read_to_string(&path).unwrap(), "before after");
    }
}
