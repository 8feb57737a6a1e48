//! Folders of files, which import and export exchange with scrolls at paths: the file
//! `2026/todo.md` of a folder is the scroll `2026/todo.md` or, below the path `notes/`, the scroll
//! `notes/2026/todo.md`.
//!
//! Files and folders whose names begin with a dot are never touched: programs keep their own data
//! there.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use ranch_proto::coordinate::PATH_MARK;
use ranch_proto::{Coordinate, Pattern};
use ranch_sync::names::{is_document, normalized};
use ranch_sync::own_data;
use ranch_sync::walk::{Entry, walk};

use super::export_record::{Digests, RECORD_FILE};
use super::jsonl;

/// Folder in the root of a file system, which only the superuser can read.
const LOST_AND_FOUND: &str = "lost+found";

/// The scrolls that belong to a folder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// Beginning of their paths, which ends with `/` unless it is empty.
    below: String,
    /// Whether the folder stands for texts of any name, not only for documents and files.
    any_name: bool,
    /// Whether `below` was given with `./`, which excludes coordinates.
    is_marked: bool,
    /// Files that an export has written for scrolls at coordinates. All other files are paths.
    coordinates: BTreeSet<String>,
}

impl Scope {
    /// Scrolls below the path `below`, or all scrolls if it is empty.
    pub fn new(below: &str, any_name: bool) -> Self {
        let marked = below.strip_prefix(PATH_MARK);
        let below = normalized(marked.unwrap_or(below).trim_matches('/'));
        let slash = if below.is_empty() { "" } else { "/" };
        Self {
            below: format!("{below}{slash}"),
            any_name,
            is_marked: marked.is_some(),
            ..Self::default()
        }
    }

    /// Learns from the record of an export which files stand for coordinates.
    pub fn with_exported(self, digests: &Digests) -> Self {
        let is_coordinate = |file: &&String| {
            !self.is_marked && self.parse(file).is_some_and(|at| at.path().is_none())
        };
        Self { coordinates: digests.keys().filter(is_coordinate).cloned().collect(), ..self }
    }

    /// Beginning of the paths of the scrolls, which ends with `/` unless it is empty.
    pub fn below(&self) -> &str {
        &self.below
    }

    /// A pattern that matches at least the folder's scrolls.
    pub fn pattern(&self) -> Pattern {
        let mark = if self.is_marked { PATH_MARK } else { "" };
        let pattern = Pattern::parse(&format!("{mark}{}", self.below)).ok();
        let has_paths = |it: &Pattern| self.coordinate("x").is_ok_and(|at| it.matches(&at));
        pattern.filter(has_paths).unwrap_or(Pattern::ALL)
    }

    fn parse(&self, file: &str) -> Option<Coordinate> {
        Coordinate::parse(&format!("{}{file}", self.below)).ok()
    }

    /// Whether a text of this name counts as deleted if the folder lacks it. Other texts are often
    /// the data of programs, such as locks.
    pub fn covers_text(&self, name: &str) -> bool {
        self.any_name || is_document(name)
    }

    /// The coordinate of a file, by its path within the folder.
    pub fn coordinate(&self, file: &str) -> Result<Coordinate, String> {
        if let Some(at) = self.coordinates.get(file).and_then(|file| self.parse(file)) {
            return Ok(at);
        }
        let path = format!("{}{file}", self.below);
        Coordinate::of_path(&path).map_err(|error| format!("malformed path: {error}"))
    }

    /// The path within the folder of the file for a scroll; `None` if the scroll does not belong to
    /// the folder.
    pub fn file_of(&self, at: &Coordinate) -> Option<String> {
        let name = if self.is_marked { at.path()? } else { at.name() };
        name.strip_prefix(&self.below).map(str::to_owned)
    }

    /// Whether scrolls at numeric coordinates can belong to the folder.
    pub fn has_numeric(&self) -> bool {
        self.any_name && self.below.is_empty() && !self.is_marked
    }
}

/// Whether a name suggests contents other than a text, such as `photo.jpg`. For other names, bytes
/// that are not a text are probably a mistake, such as a wrong encoding.
pub fn is_named_like_file(name: &str) -> bool {
    let extension = Path::new(name).extension().and_then(|extension| extension.to_str());
    let is_word = |extension: &str| extension.contains(|it: char| it.is_ascii_alphabetic());
    extension.is_some_and(is_word) && !is_document(name) && !jsonl::is_phext(Path::new(name))
}

/// Whether a path has a component that begins with a dot.
pub fn is_hidden(path: &str) -> bool {
    path.split('/').any(|word| word.starts_with('.'))
}

/// A file or another entry of a folder.
pub struct FolderEntry {
    pub path: PathBuf,
    /// Its path within the folder, with `/`; `None` if that is not UTF-8.
    pub name: Option<String>,
    /// Whether it is a regular file. Folders are listed only if they are skipped: hidden ones,
    /// `lost+found`, Ranch's own, and links, which may form cycles.
    pub is_file: bool,
    /// What it is, if it is a folder with Ranch's own data.
    pub own_data: Option<&'static str>,
}

/// Lists a folder and all folders in it, in the order of the names.
pub fn list(folder: &Path) -> io::Result<Vec<FolderEntry>> {
    let mut entries = Vec::new();
    let unreadable = walk(folder, |&Entry { entry, path, is_utf8, is_folder }| {
        let name = entry.file_name();
        let own_data = is_folder.then(|| own_data::kind_of(&entry.path())).flatten();
        let enters = is_folder && !is_hidden(path) && name != LOST_AND_FOUND && own_data.is_none();
        if !enters && name != RECORD_FILE {
            let (name, path) = (is_utf8.then(|| path.to_owned()), entry.path());
            // The listing has the type of an entry, but not that of a link's target.
            let is_file = entry.file_type().is_ok_and(|it| it.is_file()) || path.is_file();
            entries.push(FolderEntry { path, name, is_file, own_data });
        }
        enters
    })?;
    if let Some((path, error)) = unreadable.into_iter().next() {
        return Err(io::Error::new(error.kind(), format!("{path}: {error}")));
    }
    entries.sort_by_cached_key(|entry| sort_key(&entry.path));
    Ok(entries)
}

/// Bytes that sort like the path. Comparing paths would split them into their names each time.
fn sort_key(path: &Path) -> Vec<u8> {
    let key = |&byte: &u8| if std::path::is_separator(byte.into()) { 0 } else { byte };
    path.as_os_str().as_encoded_bytes().iter().map(key).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn sort_keys_have_the_order_of_their_paths() {
        let paths = ["a", "a/b", "a/b/c", "a b", "a-b/c", "a.md", "a0", "B", "ä/b"].map(Path::new);
        for (one, other) in paths.iter().flat_map(|one| paths.map(|other| (one, other))) {
            assert_eq!(sort_key(one).cmp(&sort_key(other)), one.cmp(&other), "{one:?}, {other:?}");
        }
    }

    #[test]
    fn the_pattern_matches_the_scrolls_of_the_folder_and_no_neighbours() {
        let at = |text: &str| Coordinate::parse(text).unwrap();
        for (below, inside) in [
            ("notes", "notes/a/b.md"),
            ("will", "will/notes.x.1/1.1.1"),
            ("1.1.1", "1.1.1/1.1.1/1.1.2"),
            ("./2026", "./2026/1"),
            ("a*b/c d", "a*b/c d/e"),
        ] {
            let scope = Scope::new(below, true);
            let matches = [inside, "other/a"].map(|it| scope.pattern().matches(&at(it)));
            assert!(scope.file_of(&at(inside)).is_some() && matches == [true, false], "{below}");
        }
    }

    #[test]
    fn files_and_scrolls_correspond() {
        let at = |text: &str| Coordinate::parse(text).unwrap();
        let notes = Scope::new("notes/", false);
        assert_eq!(notes.coordinate("2026/todo.md").unwrap(), at("notes/2026/todo.md"));
        assert_eq!(notes.file_of(&at("notes/2026/todo.md")).unwrap(), "2026/todo.md");
        for other in ["other/todo.md", "notes.md", "1.1.1/1.1.1/1.1.1"] {
            assert_eq!(notes.file_of(&at(other)), None, "{other}");
        }
        let all = Scope::new("", true);
        for path in ["todo", "2026/a b.md", "1.1.1/1.1.1/1.1.2"] {
            assert_eq!(all.file_of(&all.coordinate(path).unwrap()).unwrap(), path);
        }
        assert_eq!(all.coordinate("5").unwrap(), at("./5"));
        let digests =
            ["1.1.1/1.1.1/1.1.1", "./2.2.2/2.2.2/2.2.2"].map(|file| (file.into(), String::new()));
        let all = all.with_exported(&digests.into());
        assert!(all.coordinate("1.1.1/1.1.1/1.1.1").unwrap().is_numeric());
        assert_eq!(all.coordinate("2.2.2/2.2.2/2.2.2").unwrap(), at("./2.2.2/2.2.2/2.2.2"));
        assert!(is_document("A.MD") && !is_document("keys.toml") && !is_document("md"));
    }

    #[test]
    fn lists_all_folders_but_hidden_ones() {
        let dir = tempfile::tempdir().unwrap();
        for file in ["b.md", "a/c.md", ".git/config", "a/.x"] {
            let path = dir.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "x").unwrap();
        }
        std::os::unix::fs::symlink(dir.path(), dir.path().join("circle")).unwrap();
        let found = list(dir.path()).unwrap();
        let found = found.iter().map(|entry| (entry.name.as_deref().unwrap(), entry.is_file));
        let expected =
            [(".git", false), ("a/.x", true), ("a/c.md", true), ("b.md", true), ("circle", false)];
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }
}
