//! Finds the files of a folder, each of which is the scroll at its path, byte for byte.
//!
//! All files are read to check them, unless an earlier import has [checked](super::hashes) them.
//! Small ones stay in memory, because opening them again would take longer than sending them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use ranch_http_client::api::{self, Attributes, Hasher};
use ranch_platform::plural::counted;
use ranch_proto::Coordinate;
use ranch_sync::Objection;
use ranch_sync::names::{normalized, prefixes_of};

use super::Totals;
use super::filter::Filter;
use super::find::{FoundFiles, Selection};
use super::hashes::{Checked, Hashes};
use super::source::{Input, Source, SourceFormat};
use crate::error::CliError;
use crate::transfer::export_record::Record;
use crate::transfer::parallel;
use crate::transfer::payload::{IN_MEMORY_BYTES_MAX, Payload};
use crate::transfer::text_folder::{self, FolderEntry, Scope};

/// Maximum bytes of a file that stays in memory, and of all such files.
const KEPT_FILE_BYTES_MAX: usize = 64 << 10;
const KEPT_BYTES_MAX: usize = 128 << 20;
/// Maximum files of a left-out folder that are reported one by one.
const NAMED_FILES_MAX: usize = 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextFolder {
    pub root: PathBuf,
    pub coverage: Coverage,
    /// The files, in the order of their names.
    pub files: Vec<FolderFile>,
    pub totals: Totals,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FolderFile {
    pub at: Coordinate,
    path: PathBuf,
    /// The contents, if they are in memory.
    kept: Option<Bytes>,
    /// The media type that an export has recorded.
    pub media_type: Option<String>,
    /// The hash and the attributes at the time of the check.
    pub hash: String,
    pub attributes: Attributes,
    /// See [`Hashes::key`].
    key: Option<u64>,
}

impl FolderFile {
    pub fn payload(&self) -> Result<Payload, CliError> {
        let (source, attributes) = match self.kept.clone() {
            Some(bytes) => (bytes.into(), self.attributes),
            None => read(&self.path).map_err(CliError::file("read", &self.path))?,
        };
        Ok(Payload { source, media_type: self.media_type.clone(), attributes, ttl_s: None })
    }
}

/// The range of scrolls that a folder covers. If the folder has no file for such a scroll, the file
/// counts as deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Coverage {
    pub scope: Scope,
    /// Entries that were not imported. Nothing is known about their scrolls and those below them.
    skipped: BTreeSet<String>,
}

impl Coverage {
    pub fn new(scope: Scope) -> Self {
        Self { scope, skipped: BTreeSet::new() }
    }

    pub fn contains(&self, at: &Coordinate, is_file: bool) -> bool {
        let Some(file) = self.scope.file_of(at) else { return false };
        (is_file || self.scope.covers_text(&file))
            && !text_folder::is_hidden(&file)
            && !prefixes_of(&file).any(|name| self.skipped.contains(name))
    }
}

/// Reads the files among the entries of a folder. Hidden, ignored and irregular ones, and those in
/// which `secrets` finds one, are skipped and reported.
pub fn find(
    folder: &Path,
    entries: &[FolderEntry],
    scope: Scope,
    Selection { phext, secrets, hashes, .. }: Selection<'_>,
) -> FoundFiles {
    let (mut found, mut files) = (FoundFiles::default(), BTreeMap::new());
    let record = Record::read(folder, phext, scope);
    let mut coverage = Coverage::new(record.scope.clone());
    let room = AtomicUsize::new(KEPT_BYTES_MAX);
    let filter = match Filter::new(folder, entries, secrets) {
        Ok(filter) => filter,
        Err(error) => return FoundFiles { problems: vec![error.to_string()], ..found },
    };
    let hashes = Hashes::read(hashes, folder);
    let checked = parallel::map(entries, |entry| check(entry, &record, &filter, &hashes, &room));
    let mut left_out = BTreeMap::<_, Vec<_>>::new();
    for (entry, checked) in entries.iter().zip(checked) {
        let shown = entry.path.display();
        if checked.is_err() {
            coverage
                .skipped
                .extend(entry.name.as_deref().map(|name| normalized(name).into_owned()));
        }
        match checked {
            Ok((file, totals)) => {
                // Keys have the order of their coordinates, and are much faster to compare.
                if let Some((other, _)) = files.insert(file.at.to_key(), (file, totals)) {
                    let other = other.path.display();
                    found.problems.push(format!("{other}: {shown} has the same path; rename one"));
                }
            }
            Err(Skip::LeftOut(Objection { entry, reason })) => {
                left_out.entry((entry, reason)).or_default().push(shown);
            }
            Err(Skip::Other(reason)) => found.skipped.push(format!("{shown}: {reason}")),
            Err(Skip::Problem(reason)) => found.problems.push(format!("{shown}: {reason}")),
        }
    }
    for ((entry, reason), files) in left_out {
        if files.len() > NAMED_FILES_MAX {
            let (shown, count) = (folder.join(&entry), counted(files.len(), "file"));
            found.skipped.push(format!("{}, with {count}: {reason}", shown.display()));
        } else {
            found.skipped.extend(files.iter().map(|shown| format!("{shown}: {reason}")));
        }
        coverage.skipped.insert(entry);
    }
    if !files.is_empty() {
        let totals = files.values().fold(Totals::default(), |sum, (_, one)| sum.plus(*one));
        let remembered = files.values().filter_map(|(file, totals)| {
            Some((file.key?, Checked(file.hash.clone(), totals.with_lost_text)))
        });
        hashes.replace(&remembered.collect::<HashMap<_, _>>(), totals);
        let files = files.into_values().map(|(file, _)| file).collect();
        let form =
            SourceFormat::Folder(TextFolder { root: folder.to_owned(), coverage, files, totals });
        let (name, phext) = (folder.display().to_string(), phext.map(str::to_owned));
        found.sources.push(Source::new(name, phext, form, Input::file(folder.to_owned())));
    }
    found
}

/// Why a file is not imported.
enum Skip {
    /// A rule keeps it private.
    LeftOut(Objection),
    /// It is not meant to be imported.
    Other(String),
    /// It should be imported, but cannot be.
    Problem(String),
}

/// Reads a file. `room` has the bytes that may still stay in memory.
fn check(
    entry: &FolderEntry,
    record: &Record,
    filter: &Filter<'_>,
    hashes: &Hashes,
    room: &AtomicUsize,
) -> Result<(FolderFile, Totals), Skip> {
    let other = |reason: &str| Err(Skip::Other(reason.to_owned()));
    let Some(name) = &entry.name else {
        return Err(Skip::Problem("its name is not UTF-8".to_owned()));
    };
    if text_folder::is_hidden(name) {
        return other("hidden");
    }
    if let Some(what) = entry.own_data {
        return other(what);
    }
    if !entry.is_file {
        return other("not a regular file");
    }
    let problem = |error: io::Error| Skip::Problem(error.to_string());
    let metadata = entry.path.metadata().map_err(problem)?;
    if let Some(objection) = filter.objection(name, &metadata) {
        return Err(Skip::LeftOut(objection));
    }
    let media_type = record.media_type(name).cloned();
    let key = hashes.key(name, &metadata, filter.secrets_for(name).as_ref());
    let file = |hash, attributes, kept| {
        let (at, path) =
            (record.scope.coordinate(name).map_err(Skip::Problem)?, entry.path.clone());
        Ok(FolderFile { at, path, kept, media_type: media_type.clone(), hash, attributes, key })
    };
    if let Some(Checked(hash, with_lost_text)) = key.and_then(|key| hashes.get(key)).cloned() {
        let totals =
            Totals { scrolls: 1, bytes: metadata.len(), with_lost_text, ..Totals::default() };
        return Ok((file(hash, Attributes::of_file(&metadata), None)?, totals));
    }
    let (source, attributes) = read(&entry.path).map_err(problem)?;
    if let Some(reason) = filter.finding(name, &source).map_err(problem)? {
        return other(&reason);
    }
    let mut hashing = Hasher::default();
    source.pieces().try_for_each(|piece| piece.map(|it| hashing.update(&it))).map_err(problem)?;
    let is_kept = |bytes: &&Bytes| {
        bytes.len() <= KEPT_FILE_BYTES_MAX
            && room.try_update(Relaxed, Relaxed, |room| room.checked_sub(bytes.len())).is_ok()
    };
    let file = file(hashing.finish(), attributes, source.in_memory().filter(is_kept).cloned())?;
    Ok((file, Totals::of(&Payload { source, media_type, attributes, ttl_s: None })))
}

/// Reads a small file into memory, and opens a large one.
fn read(path: &Path) -> io::Result<(api::Source, Attributes)> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    let attributes = Attributes::of_file(&metadata);
    if metadata.len() > IN_MEMORY_BYTES_MAX {
        return Ok((api::Source::file(file)?, attributes));
    }
    let mut bytes = Vec::with_capacity(metadata.len() as usize);
    // Without the adapter, the file would be asked for its size and position again.
    file.take(u64::MAX).read_to_end(&mut bytes)?;
    Ok((Bytes::from(bytes).into(), attributes))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use ranch_api::secrets::Secrets;
    use ranch_proto::api_key::Secret;

    use super::*;

    #[test]
    fn all_visible_files_become_scrolls_at_their_paths() {
        let dir = tempfile::tempdir().unwrap();
        let files: [(&str, &[u8]); 5] = [
            ("a/plan.canvas", b"{}"),
            ("empty.md", b""),
            ("marked.md", b"\xEF\xBB\xBFhay"),
            ("photo.png", b"\x89PNG\r\n\x1a"),
            ("zoo/.obsidian/app.md", b"x"),
        ];
        for (file, bytes) in files {
            let path = dir.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
        let entries = text_folder::list(dir.path()).unwrap();
        let found = find(dir.path(), &entries, Scope::new("notes", false), Selection::default());
        let scrolls = found.sources[0].scrolls().unwrap().map(Result::unwrap);
        let mut scrolls: Vec<_> =
            scrolls.map(|scroll| (scroll.at.to_string(), scroll.bytes().to_vec())).collect();
        scrolls.sort();
        let expected = files.map(|(file, bytes)| (format!("notes/{file}"), bytes.to_vec()));
        assert_eq!(scrolls, expected[..4]);
        assert!(found.problems.is_empty());
        assert!(matches!(&found.skipped[..], [only] if only.ends_with(".obsidian: hidden")));
    }

    #[test]
    fn a_file_is_read_again_only_if_it_or_the_search_for_secrets_has_changed() {
        let (dir, hashes) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let write = |name: &str, text: &str| {
            let file = File::create(dir.path().join(name)).unwrap();
            io::Write::write_all(&mut &file, text.as_bytes()).unwrap();
            file.set_modified(std::time::UNIX_EPOCH + Duration::from_millis(1_500)).unwrap();
        };
        let read_files = |secrets: &Secrets| {
            let (hashes, secrets) = (Some(hashes.path()), Some(secrets));
            let (selection, entries) =
                (Selection { hashes, secrets, ..<_>::default() }, text_folder::list(dir.path()));
            let found = find(dir.path(), &entries.unwrap(), Scope::default(), selection);
            let SourceFormat::Folder(folder) = &found.sources[0].form else { panic!() };
            (folder.files.iter().filter(|it| it.kept.is_some()).count(), found.skipped.len())
        };
        (0..300).for_each(|number| write(&format!("{number}.md"), &format!("{number:040}")));
        let none = Secrets::default();
        assert_eq!(read_files(&none), (300, 0));
        // A hash is remembered once the disk's clock has advanced.
        assert!((0..10_000).any(|_| read_files(&none) == (0, 0)));
        write("7.md", &"x".repeat(40));
        assert_eq!(read_files(&none), (1, 0));
        assert_eq!(read_files(&Secrets::knowing([Secret::new(format!("{:040}", 8))])), (299, 1));
    }
}
