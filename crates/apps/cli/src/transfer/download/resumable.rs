//! Downloads of large files, which a later command continues.
//!
//! The bytes go to a hidden file, which stays after a failure. A download locks this file, and one
//! that finds it locked uses a temporary file instead. Once the file is complete, it gets a random
//! name, so that no other download writes to it.

use std::fs::{self, File, TryLockError};
use std::io::{self, Seek as _};
use std::path::Path;

use ranch_connection::ownership;
use ranch_http_client::api::{Download, Metadata, Source, Transfers};
use ranch_proto::{backup, hex};
use tempfile::{NamedTempFile, TempPath};

use crate::error::CliError;
use crate::transfer::payload::{Payload, transfer_error};

const PREFIX: &str = ".ranch-";
const SUFFIX: &str = ".download";

pub struct ResumableDownload<'a> {
    pub at: &'a str,
    pub version: Metadata,
    /// The folder for the hidden file.
    pub folder: &'a Path,
    /// A download continues an earlier one with the same key.
    pub key: &'a str,
    /// A file that may have most parts already.
    pub base: Option<&'a Path>,
}

impl ResumableDownload<'_> {
    /// Returns the contents, and the path of their file for [`store`](super::store).
    pub async fn run(
        self,
        transfers: &Transfers,
        progress: impl Fn(u64),
    ) -> Result<(Payload, TempPath), CliError> {
        let Self { at, version, folder, key, base } = self;
        let Metadata { revision, size, hash, media_type, attributes, .. } = version;
        let name = hex::encode(&backup::digest(key.as_bytes())[..8]);
        let path = folder.join(format!("{PREFIX}{name}{SUFFIX}"));
        let (file, temporary) = claim(&path).map_err(CliError::file("write", &path))?;
        let path = temporary.as_deref().map_or(path, Path::to_owned);
        let base = base.and_then(|base| File::open(base).and_then(Source::file).ok());
        let (hash, base) = (hash.as_deref(), base.as_ref());
        let download = Download { at, revision, size, hash, into: &file, base };
        let downloaded = Box::pin(transfers.download(download, progress)).await;
        downloaded.map_err(transfer_error(CliError::file("write", &path)))?;
        let (source, complete) = complete(file, &path).map_err(CliError::file("write", &path))?;
        Ok((Payload { source, media_type, attributes, ttl_s: None }, complete))
    }
}

/// Locks the hidden file. If another download has it, creates a temporary file instead.
fn claim(path: &Path) -> io::Result<(File, Option<TempPath>)> {
    let file = open(path)?;
    // On a file system without locks, the verification detects a second writer.
    let is_taken = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    // Another download may have completed and renamed the file since it was opened.
    if !is_taken && has_name(&file, path)? {
        return Ok((file, None));
    }
    let (file, path) = under_random_name(path, open)?.into_parts();
    Ok((file, Some(path)))
}

#[cfg(unix)]
fn has_name(file: &File, path: &Path) -> io::Result<bool> {
    use std::os::unix::fs::MetadataExt as _;

    let own = file.metadata()?;
    Ok(path.metadata().is_ok_and(|found| (found.dev(), found.ino()) == (own.dev(), own.ino())))
}

#[cfg(not(unix))]
fn has_name(_: &File, path: &Path) -> io::Result<bool> {
    path.try_exists()
}

/// Calls `make` with an unused name in the folder of `path`.
fn under_random_name<T>(
    path: &Path,
    make: impl FnMut(&Path) -> io::Result<T>,
) -> io::Result<NamedTempFile<T>> {
    let folder = ranch_platform::atomic_file::parent(path);
    tempfile::Builder::new().prefix(PREFIX).suffix(SUFFIX).make_in(folder, make)
}

/// Opens the hidden file. Its name is predictable, so a link or another user's file is refused.
fn open(path: &Path) -> io::Result<File> {
    let exists = ownership::is_own(path) && path.symlink_metadata()?.is_file();
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, ranch_platform::atomic_file::PRIVATE);
    options.read(true).write(true).create_new(!exists).open(path)
}

fn complete(mut file: File, path: &Path) -> io::Result<(Source, TempPath)> {
    file.sync_all()?;
    file.rewind()?;
    let renamed = under_random_name(path, |to| fs::rename(path, to))?;
    // On Windows, the lock would keep other programs from reading the file.
    let _ = file.unlock();
    Ok((Source::file(file)?, renamed.into_temp_path()))
}

/// Removes the hidden files of a folder, when no download is left to continue.
pub fn remove_unfinished(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = entry.file_name();
        if name.to_str().is_some_and(|name| name.starts_with(PREFIX) && name.ends_with(SUFFIX)) {
            // A file that stays takes only space.
            let _ = fs::remove_file(entry.path());
        }
    }
}
