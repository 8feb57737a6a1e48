//! Recognizes Ranch's data directories and backup repositories on a disk, by their
//! [markers](Marker).

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use ranch_api::secrets::Marker;

/// Maximum bytes that are read of a marker.
const MARKER_BYTES_MAX: u64 = 4096;

/// A folder of Ranch from which the user has asked to upload.
#[derive(Debug, thiserror::Error)]
#[error("{} is {what}, and nothing in it is uploaded: name another folder", folder.display())]
pub struct OwnDataError {
    folder: PathBuf,
    what: &'static str,
}

/// What a folder is, if it is one of Ranch's own.
pub fn kind_of(folder: &Path) -> Option<&'static str> {
    let is_parent = |marker: &Marker| {
        marker.parent_file.as_ref().is_some_and(|file| folder.join(file).is_file())
            && fs::read_dir(folder)
                .is_ok_and(|inner| inner.flatten().any(|it| is_marked(&it.path(), marker)))
    };
    let marker = Marker::all().iter().find(|it| is_marked(folder, it) || is_parent(it))?;
    Some(&marker.what)
}

/// Checks that a file or folder, which need not exist, is not part of Ranch's own data.
pub fn check(path: &Path) -> Result<(), OwnDataError> {
    if let Some(what) = kind_of(path) {
        return Err(OwnDataError { folder: path.to_owned(), what });
    }
    // Only the markers count for outer folders, because `ranch up` may keep its data beside notes.
    let path = std::path::absolute(path).unwrap_or_default();
    let existing = path.ancestors().find_map(|it| dunce::canonicalize(it).ok());
    for folder in existing.unwrap_or_default().ancestors() {
        if let Some(marker) = Marker::all().iter().find(|it| is_marked(folder, it)) {
            return Err(OwnDataError { folder: folder.to_owned(), what: &marker.what });
        }
    }
    Ok(())
}

/// The marker that a file of this name may be.
pub(crate) fn marker_named(name: &str) -> Option<&'static Marker> {
    Marker::all().iter().find(|marker| marker.file.eq_ignore_ascii_case(name))
}

/// Whether a file of this name has a part in [`kind_of`] its folder.
pub(crate) fn is_sign(name: &str) -> bool {
    let mut names = Marker::all().iter().flat_map(|it| it.parent_file.iter().chain([&it.file]));
    names.any(|it| it.eq_ignore_ascii_case(name))
}

fn is_marked(folder: &Path, marker: &Marker) -> bool {
    let (path, mut contents) = (folder.join(&marker.file), Vec::new());
    // Opening a named pipe would wait for a writer.
    path.is_file()
        && File::open(path)
            .and_then(|it| it.take(MARKER_BYTES_MAX).read_to_end(&mut contents))
            .is_ok()
        && marker.matches(&contents)
}
