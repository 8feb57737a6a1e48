//! Lists the files of a folder with their timestamps.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use super::{Disk, is_synced, stamp};
use crate::ignore::Ignore;
use crate::local::{KnownFolder, KnownFolders, Scan};
use crate::report::Problem;
use crate::selection::Selection;
use crate::{names, own_data};

/// Maximum entries that a scan lists in one ignored folder, which may be huge.
const IGNORED_ENTRIES_MAX: usize = 20_000;

/// What the ignore file says about a folder.
#[derive(Clone, Copy, Default, PartialEq)]
enum Status {
    #[default]
    Included,
    Ignored,
    InsideIgnored,
}

/// A folder that the scan has yet to enter.
#[derive(Default)]
struct Folder<'a> {
    place: PathBuf,
    path: String,
    status: Status,
    /// Present if the folder is unchanged.
    known: Option<&'a KnownFolder>,
    /// Present if every later change of the folder's entries will change it.
    stamp: Option<u64>,
}

struct Scanner<'a> {
    disk: &'a mut Disk,
    selection: &'a Selection,
    ignore: &'a Ignore,
    known: &'a KnownFolders,
    device: u64,
    scan: Scan,
    unicode_paths: HashSet<String>,
    folders: Vec<Folder<'a>>,
    /// The entries that may still be listed in the present ignored folder.
    budget: usize,
}

impl Disk {
    pub(super) fn list(
        &mut self,
        selection: &Selection,
        ignore: &Ignore,
        known: &KnownFolders,
    ) -> io::Result<Scan> {
        self.checked_folders.clear();
        self.spellings.retain(|path, _| !selection.touches(path));
        let mut scanner = Scanner {
            device: stamp::identity(&self.path.metadata()?).0,
            folders: vec![Folder { place: self.path.clone(), ..Folder::default() }],
            disk: self,
            selection,
            ignore,
            known,
            scan: Scan::default(),
            unicode_paths: HashSet::new(),
            budget: 0,
        };
        while let Some(folder) = scanner.folders.pop() {
            if folder.status == Status::Ignored {
                scanner.budget = IGNORED_ENTRIES_MAX;
            }
            if let Some(known) = folder.known {
                for name in &known.names {
                    scanner.visit(&folder, name.as_ref(), || {
                        folder.place.join(name).symlink_metadata()
                    });
                }
                scanner.scan.unchanged.insert(folder.path);
                continue;
            }
            match scanner.list(&folder) {
                Err(error) if folder.path.is_empty() => return Err(error),
                Err(it)
                    if it.kind() != ErrorKind::NotFound && folder.status == Status::Included =>
                {
                    let problem = Problem::Disk { reason: it.to_string() };
                    scanner.scan.skipped.push((folder.path, problem));
                }
                _ => {}
            }
        }
        Ok(scanner.scan)
    }
}

impl<'a> Scanner<'a> {
    fn list(&mut self, folder: &Folder<'_>) -> io::Result<()> {
        let (mut names, mut is_plain) = (Vec::new(), true);
        for entry in fs::read_dir(&folder.place)? {
            if folder.status != Status::Included && self.budget == 0 {
                break;
            }
            let entry = entry?;
            let name = entry.file_name();
            is_plain &= self.visit(folder, &name, || entry.metadata());
            if entry.file_type()?.is_dir() {
                names.push(name.to_string_lossy().into_owned());
            }
        }
        if let Some(stamp) = folder.stamp.filter(|_| is_plain) {
            self.scan.listed.insert(folder.path.clone(), KnownFolder { stamp, names });
        }
        Ok(())
    }

    /// Returns false if the entry needs a closer look than the folder's stamp in later scans.
    fn visit(
        &mut self,
        folder: &Folder<'_>,
        on_disk: &OsStr,
        metadata: impl FnOnce() -> io::Result<Metadata>,
    ) -> bool {
        let spelling = on_disk.to_string_lossy();
        let name = names::normalized(&spelling);
        let slash = if folder.path.is_empty() { "" } else { "/" };
        let path = [folder.path.as_str(), slash, &name].concat();
        if !self.selection.touches(&path) || names::is_reserved(&name) {
            return false;
        }
        let metadata = metadata();
        let is_plain = *on_disk == *name && metadata.is_ok() && !own_data::is_sign(&name);
        let is_folder = metadata.as_ref().is_ok_and(Metadata::is_dir);
        let place = || folder.place.join(on_disk);
        let is_inside = folder.status != Status::Included;
        if is_inside || self.ignore.matches(&path, is_folder) {
            self.budget -= usize::from(is_inside && folder.known.is_none());
            match metadata {
                _ if self.ignore.is_temporary(&path, is_folder) => {}
                Ok(it) if it.is_file() && self.selection.contains(&path) => {
                    self.scan.files.push((path, stamp::stat(&it, false)));
                }
                Ok(it) if it.is_dir() && stamp::identity(&it).0 == self.device => {
                    let status = if is_inside { Status::InsideIgnored } else { Status::Ignored };
                    let inner = self.folder(place(), path, &it);
                    self.folders.push(Folder { status, ..inner });
                }
                _ => {}
            }
            return is_plain;
        }
        if name != spelling {
            self.disk.spellings.insert(path.clone(), spelling.to_string());
        }
        let problem = match metadata {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => Some(Problem::Disk { reason: error.to_string() }),
            Ok(_) if on_disk.to_str().is_none() => Some(Problem::NotUtf8),
            Ok(_) if !spelling.is_ascii() && !self.unicode_paths.insert(path.clone()) => {
                Some(Problem::TwoSpellings)
            }
            Ok(it) if it.is_dir() => self.add_folder(place(), &path, &it),
            Ok(it) if it.is_symlink() => Some(Problem::Link),
            Ok(it) if !it.is_file() => Some(Problem::Special),
            // A few characters, such as the Kelvin sign, become ASCII in the form NFC.
            Ok(_) if name != spelling && name.is_ascii() => Some(Problem::TwoSpellings),
            Ok(it) => {
                if self.selection.contains(&path) {
                    self.scan.files.push((path, stamp::stat(&it, self.disk.has_executable_bit)));
                }
                return is_plain;
            }
        };
        self.scan.skipped.extend(problem.map(|problem| (path, problem)));
        is_plain
    }

    /// Plans to enter a folder, or returns why it is skipped.
    fn add_folder(&mut self, place: PathBuf, path: &str, metadata: &Metadata) -> Option<Problem> {
        // Its files would all seem deleted when it is unmounted.
        if stamp::identity(metadata).0 != self.device {
            return Some(Problem::OtherFileSystem);
        }
        let folder = self.folder(place, path.to_owned(), metadata);
        if folder.known.is_none() {
            // Two syncs could copy the folder into itself without end.
            if is_synced(&folder.place) {
                return Some(Problem::SyncedSeparately);
            }
            if let Some(what) = own_data::kind_of(&folder.place) {
                return Some(Problem::OwnData { what });
            }
        }
        self.folders.push(folder);
        None
    }

    fn folder(&mut self, place: PathBuf, path: String, metadata: &Metadata) -> Folder<'a> {
        let stamp = stamp::stat(metadata, false).stamp;
        let known = self.known.get(&path);
        let known = known.filter(|it| it.stamp == stamp && !self.selection.reports(&path));
        // FAT and Windows do not reliably change the times of a folder.
        let counts =
            known.is_none() && self.disk.has_executable_bit && self.disk.is_settled(metadata);
        Folder { place, path, status: Status::Included, known, stamp: counts.then_some(stamp) }
    }
}
