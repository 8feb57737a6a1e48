//! Finds the texts of a folder, each of which is the scroll at its path.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use ranch_proto::Coordinate;
use ranch_proto::phext::{SCROLL_BYTES_MAX, is_delimiter};
use ranch_proto::text_file::{self, Utf16};

use super::super::error::CliError;
use super::super::text_folder::{self, FolderEntry, Scope};
use super::find::FoundFiles;
use super::source::{Input, Source, SourceFormat};

/// Bytes at the beginning of a skipped file that show whether it may be a text.
const SAMPLE_BYTES: u64 = 4 << 10;
/// Maximum size of a file whose text may fit into a scroll, assuming UTF-16 with a byte order mark.
const FILE_BYTES_MAX: u64 = 2 * SCROLL_BYTES_MAX as u64 + 2;
const TOO_LARGE: &str = "it is larger than 64 MiB";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextFolder {
    pub coverage: Coverage,
    /// The files, in the order of their names.
    pub files: Vec<(Coordinate, PathBuf)>,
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

    pub fn contains(&self, at: &Coordinate) -> bool {
        let Some(file) = self.scope.file_of(at) else { return false };
        let folders = file.match_indices('/').map(|(end, _)| &file[..end]);
        !text_folder::is_hidden(&file)
            && !folders.chain([file.as_str()]).any(|name| self.skipped.contains(name))
    }
}

/// Finds the texts of a folder. Other files are skipped and reported.
///
/// # Errors
/// When the folder cannot be read.
pub fn find(folder: &Path, phext: Option<&str>, scope: Scope) -> Result<FoundFiles, CliError> {
    let entries = text_folder::list(folder).map_err(CliError::file("read", folder))?;
    let (mut found, mut files) = (FoundFiles::default(), BTreeMap::new());
    let mut coverage = Coverage::new(scope.with_exported(&text_folder::read_digests(folder)));
    for entry in entries {
        let shown = entry.path.display().to_string();
        let checked = check(&entry, &coverage.scope);
        if checked.is_err() {
            coverage.skipped.extend(entry.name.as_deref().map(text_folder::normalized));
        }
        match checked {
            Ok(at) => {
                if let Some(other) = files.insert(at, entry.path) {
                    let other = other.display();
                    found.problems.push(format!("{other}: {shown} has the same path; rename one"));
                }
            }
            Err(Skip::Other(reason)) => found.skipped.push(format!("{shown}: {reason}")),
            Err(Skip::Problem(reason)) => found.problems.push(format!("{shown}: {reason}")),
        }
    }
    if !files.is_empty() {
        let form =
            SourceFormat::Folder(TextFolder { coverage, files: files.into_iter().collect() });
        let (name, phext) = (folder.display().to_string(), phext.map(str::to_owned));
        found.sources.push(Source::new(name, phext, form, Input::file(folder.to_owned())));
    }
    Ok(found)
}

/// Why a file is not imported.
enum Skip {
    /// It does not look like a text that should be imported.
    Other(String),
    /// It should be imported, but cannot be.
    Problem(String),
}

fn check(entry: &FolderEntry, scope: &Scope) -> Result<Coordinate, Skip> {
    let other = |reason: &str| Err(Skip::Other(reason.to_owned()));
    let Some(name) = &entry.name else { return other("its name is not UTF-8") };
    if text_folder::is_hidden(name) {
        return other("hidden");
    }
    if !entry.is_file {
        return other("not a regular file");
    }
    if !scope.has_file(name) {
        let hint = if may_be_text(&entry.path) { "; --texts includes it" } else { "" };
        return other(&format!("not named *.md, *.txt or like another document{hint}"));
    }
    let unreadable = |error: std::io::Error| Skip::Problem(error.to_string());
    let checked = if fs::metadata(&entry.path).map_err(unreadable)?.len() > FILE_BYTES_MAX {
        Err(TOO_LARGE.to_owned())
    } else {
        check_text(&fs::read(&entry.path).map_err(unreadable)?)
    };
    match checked {
        Ok(true) => {}
        Ok(false) => return other("empty"),
        Err(reason) if text_folder::is_document(name) => return Err(Skip::Problem(reason)),
        Err(reason) => return Err(Skip::Other(reason)),
    }
    scope.coordinate(name).map_err(Skip::Problem)
}

/// Whether a file begins like a text that a scroll can hold.
fn may_be_text(path: &Path) -> bool {
    let mut sample = Vec::new();
    let read = File::open(path).and_then(|file| file.take(SAMPLE_BYTES).read_to_end(&mut sample));
    // The sample may end within a character.
    let is_utf8 = str::from_utf8(&sample).err().is_none_or(|error| error.error_len().is_none());
    let is_plain = is_utf8 && !sample.iter().any(|&byte| is_delimiter(byte));
    read.is_ok_and(|length| length > 0) && (is_plain || Utf16::marked(&sample).is_some())
}

/// Checks whether a scroll can hold the contents of a file. Returns false if the file is empty.
fn check_text(contents: &[u8]) -> Result<bool, String> {
    let text = text_file::decode_marked(contents).map_err(|error| error.to_string())?;
    if text.len() > SCROLL_BYTES_MAX {
        return Err(TOO_LARGE.to_owned());
    }
    if text.bytes().any(is_delimiter) {
        return Err("it contains a phext delimiter; import it by itself as phext text".to_owned());
    }
    Ok(!text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_become_scrolls_at_their_paths() {
        let dir = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("todo.md", "\u{feff}hay"),
            ("2026/plan.txt", "grow"),
            ("keys.toml", "token = 1"),
            ("bad.md", "a\u{17}b"),
            ("empty.md", ""),
            (".obsidian/app.md", "x"),
        ] {
            let path = dir.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let scrolls = |any_name| {
            let found = find(dir.path(), None, Scope::new("notes", any_name)).unwrap();
            let scrolls = found.sources[0].scrolls().unwrap().map(Result::unwrap);
            let scrolls = scrolls.map(|scroll| (scroll.at.to_string(), scroll.text));
            (scrolls.collect::<Vec<_>>(), found)
        };
        let (texts, found) = scrolls(false);
        let expected = [("notes/2026/plan.txt", "grow"), ("notes/todo.md", "hay")];
        assert_eq!(texts, expected.map(|(at, text)| (at.to_owned(), text.to_owned())));
        assert!(found.problems.join("\n").contains("bad.md: it contains a phext delimiter"));
        assert!(found.skipped.join("\n").contains("keys.toml") && found.skipped.len() == 3);
        assert_eq!(scrolls(true).0.len(), 3);
    }

    #[test]
    fn all_skipped_files_are_named_and_only_texts_are_offered() {
        let dir = tempfile::tempdir().unwrap();
        for number in 0..25 {
            fs::write(dir.path().join(format!("{number}.png")), b"\x89PNG\r\n").unwrap();
        }
        fs::write(dir.path().join("keys.toml"), "token = 1").unwrap();
        let skipped = find(dir.path(), None, Scope::new("", false)).unwrap().skipped;
        assert_eq!(skipped.len(), 26);
        assert!(skipped.iter().all(|file| file.contains("--texts") == file.contains("keys.toml")));
    }
}
