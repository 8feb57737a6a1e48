//! Lists the files of a folder with their timestamps.

use std::collections::HashSet;
use std::io::{self, ErrorKind};

use super::{Disk, is_synced, stamp};
use crate::ignore::Ignore;
use crate::local::Scan;
use crate::report::Problem;
use crate::selection::Selection;
use crate::walk::{Entry, walk};
use crate::{names, own_data};

/// Maximum entries that a scan examines in one ignored folder, which may be huge.
const IGNORED_ENTRIES_MAX: usize = 20_000;

impl Disk {
    pub(super) fn list(&mut self, selection: &Selection, ignore: &Ignore) -> io::Result<Scan> {
        let (device, _) = stamp::identity(&self.path.metadata()?);
        let (mut scan, mut unicode_paths) = (Scan::default(), HashSet::new());
        self.checked_folders.clear();
        self.spellings.retain(|path, _| !selection.touches(path));
        let unreadable = walk(&self.path, |found| {
            let Entry { entry, is_utf8, is_folder, .. } = *found;
            let path = names::normalized(found.path);
            let (name, spelling) = (names::file_name(&path), names::file_name(found.path));
            if !selection.touches(&path) || names::is_reserved(name) {
                return false;
            }
            // An unreadable folder inside an ignored one is no problem, so that gets its own walk.
            if ignore.matches(&path, is_folder) {
                let mut budget = 0..=IGNORED_ENTRIES_MAX;
                let mut visit = |found: &Entry<'_>, path: &str| {
                    let is_wanted = selection.touches(path)
                        && budget.next().is_some()
                        && !names::is_reserved(names::file_name(path))
                        && !ignore.is_temporary(path, found.is_folder);
                    let Some(Ok(it)) = is_wanted.then(|| found.entry.metadata()) else {
                        return false;
                    };
                    if it.is_file() && selection.contains(path) {
                        scan.files.push((path.to_owned(), stamp::stat(&it, false)));
                    }
                    it.is_dir() && stamp::identity(&it).0 == device
                };
                if visit(found, &path) {
                    let inner = |it: &Entry<'_>| format!("{path}/{}", names::normalized(it.path));
                    let _ = walk(&entry.path(), |it| visit(it, &inner(it)));
                }
                return false;
            }
            if name != spelling {
                self.spellings.insert(path.to_string(), spelling.to_owned());
            }
            let problem = match entry.metadata() {
                Err(error) if error.kind() == ErrorKind::NotFound => return false,
                Err(error) => Problem::Disk { reason: error.to_string() },
                Ok(_) if !is_utf8 => Problem::NotUtf8,
                Ok(_) if !spelling.is_ascii() && !unicode_paths.insert(path.to_string()) => {
                    Problem::TwoSpellings
                }
                // Its files would all seem deleted when it is unmounted.
                Ok(it) if it.is_dir() && stamp::identity(&it).0 != device => {
                    Problem::OtherFileSystem
                }
                // Two syncs could copy the folder into itself without end.
                Ok(it) if it.is_dir() && is_synced(&entry.path()) => Problem::SyncedSeparately,
                Ok(it) if it.is_dir() => match own_data::kind_of(&entry.path()) {
                    Some(what) => Problem::OwnData { what },
                    None => return true,
                },
                Ok(it) if it.is_symlink() => Problem::Link,
                Ok(it) if !it.is_file() => Problem::Special,
                // A few characters, such as the Kelvin sign, become ASCII in the form NFC.
                Ok(_) if name != spelling && name.is_ascii() => Problem::TwoSpellings,
                Ok(it) => {
                    if selection.contains(&path) {
                        scan.files
                            .push((path.into_owned(), stamp::stat(&it, self.has_executable_bit)));
                    }
                    return false;
                }
            };
            scan.skipped.push((path.into_owned(), problem));
            false
        })?;
        for (path, error) in unreadable {
            if error.kind() != ErrorKind::NotFound {
                let problem = Problem::Disk { reason: error.to_string() };
                scan.skipped.push((names::normalized(&path).into_owned(), problem));
            }
        }
        Ok(scan)
    }
}
