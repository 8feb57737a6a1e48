//! Rules for the names of files. A scroll's path comes from other people, so it becomes a file only
//! if it stays inside the folder and does not reach the data of another program.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use chrono::NaiveDate;
pub use ranch_merge::{has_extension, is_document};
use ranch_proto::coordinate::WORD_BYTES_MAX;
pub use ranch_proto::coordinate::original_name;
use regex_automata::meta::Regex;
use unicode_normalization::{UnicodeNormalization as _, is_nfc};

use crate::name_table::{TABLE, compile};
use crate::report::Problem;
use crate::trees::Digest;

/// The folder in which a sync keeps its state and its trash. It also marks a synced folder.
pub const STATE_FOLDER: &str = ".ranch-sync";
/// The file in that folder that the running sync locks.
pub const LOCK_FILE: &str = "lock";
pub const STATE_FILE: &str = "state";
pub const IGNORE_FILE: &str = ".ranchignore";
pub const GITIGNORE_FILE: &str = ".gitignore";
/// Names that are never synced, at any depth. Version control systems run programs that their
/// folders name. The ignore file protects secrets, so nobody else may change it.
const RESERVED: [&str; 6] = [".git", ".hg", ".jj", ".svn", ".bzr", IGNORE_FILE];
/// Beginning of the names of Ranch's own files, which are reserved, too.
const OWN_PREFIX: &str = ".ranch-";
/// Files in which Obsidian and other editors record their open tabs, in a hidden folder.
const WINDOW_STATES: [&str; 4] =
    ["workspace", "workspace.json", "workspace-mobile.json", "workspace.xml"];
/// Folders that package managers and build tools fill and empty. People write nothing in them.
const GENERATED: &str = "
    node_modules bower_components vendor Pods site-packages venv .venv .tox __pycache__
    target build _build dist obj coverage _site .next .nuxt .svelte-kit .gradle .terraform .cache";
/// Maximum length of the extension in the name of a conflict copy, in bytes.
const EXTENSION_BYTES_MAX: usize = 16;

/// Which names a file system accepts and distinguishes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Naming {
    /// Whether `a.md` and `A.md` are the same file.
    pub ignores_case: bool,
    pub is_windows: bool,
}

impl Naming {
    /// Checks that a file can safely have this path.
    pub fn check(self, path: &str) -> Result<(), Problem> {
        if path.split('/').any(|word| matches!(word, "" | "." | "..")) {
            Err(Problem::OutsideOfFolder)
        } else if path.split('/').any(is_reserved) {
            Err(Problem::Reserved)
        } else if self.is_windows && path.split('/').any(is_forbidden_on_windows) {
            Err(Problem::ForbiddenOnWindows)
        } else {
            Ok(())
        }
    }
}

/// For a disk that ignores case: the spelling of each file and folder, by its [`folded`] name.
#[derive(Default)]
pub struct Spellings(HashMap<String, String>);

impl Spellings {
    /// Reserves a path and its folders. If one has another spelling, returns that instead.
    pub fn claim(&mut self, path: &str) -> Option<String> {
        prefixes_of(path).find_map(|prefix| {
            let spelling = self.0.entry(folded(prefix)).or_insert_with(|| prefix.to_owned());
            (spelling != prefix).then(|| spelling.clone())
        })
    }

    /// As [`Self::claim`], but reserves nothing.
    pub fn other(&self, path: &str) -> Option<String> {
        prefixes_of(path)
            .find_map(|it| self.0.get(&folded(it)).filter(|found| *found != it))
            .cloned()
    }
}

/// Whether a name is reserved in any spelling that some file system takes for the same name.
pub fn is_reserved(word: &str) -> bool {
    if !is_hidden(word) {
        return false;
    }
    let word = canonical(word);
    word.starts_with(OWN_PREFIX) || RESERVED.contains(&word.as_str())
}

/// A form in which names are equal if some file system takes them for the same name.
pub fn canonical(word: &str) -> String {
    // Windows ignores dots and spaces at the end.
    folded(word.replace(is_invisible, "").trim_end_matches(['.', ' ']))
}

/// Whether HFS+ ignores a character in names.
fn is_invisible(character: char) -> bool {
    matches!(u32::from(character), 0x200c..=0x200f | 0x202a..=0x202e | 0x206a..=0x206f | 0xfeff)
}

/// Whether a word of a path begins with a dot.
pub fn is_hidden(path: &str) -> bool {
    path.split('/').any(|word| word.trim_start_matches(is_invisible).starts_with('.'))
}

fn is_forbidden_on_windows(word: &str) -> bool {
    let stem = word.split('.').next().unwrap_or_default().trim_end().to_ascii_uppercase();
    let port = stem.strip_prefix("COM").or_else(|| stem.strip_prefix("LPT"));
    let is_device = matches!(stem.as_str(), "CON" | "PRN" | "AUX" | "NUL" | "CONIN$" | "CONOUT$")
        || port.is_some_and(|it| it.chars().count() == 1 && it.chars().all(char::is_numeric));
    // `GIT~1` is the short name of `.git`.
    let number = stem.rsplit_once('~').map(|(_, number)| number);
    let is_short_name = stem.len() <= 8 && number.is_some_and(|it| it.parse::<u32>().is_ok());
    is_device
        || is_short_name
        || word.ends_with(['.', ' '])
        // With `\` or `:`, a word could also lead out of the folder.
        || word.contains(['<', '>', ':', '"', '\\', '|', '?', '*'])
}

/// Converts accents to the Unicode form that the paths of scrolls use. macOS often uses another.
pub fn normalized(name: &str) -> Cow<'_, str> {
    if name.is_ascii() || is_nfc(name) {
        name.into()
    } else {
        name.nfc().collect::<String>().into()
    }
}

/// A form in which names are equal if they differ only in case.
pub fn folded(name: &str) -> String {
    name.to_uppercase().to_lowercase()
}

/// The folder to which a file applies, if the file is a `.gitignore` in any spelling. The result is
/// empty or ends with `/`.
pub fn gitignore_folder(path: &str) -> Option<&str> {
    let name = file_name(path);
    (is_hidden(name) && canonical(name) == GITIGNORE_FILE).then(|| &path[..path.len() - name.len()])
}

/// Whether a file only records the state of an editor's window.
pub fn is_window_state(path: &str) -> bool {
    let mut words = path.rsplit('/');
    words.next().is_some_and(|name| WINDOW_STATES.contains(&name))
        && words.next().is_some_and(is_hidden)
}

/// Whether a path is in a folder such as `.trash`, in which editors keep deleted files.
pub fn is_in_trash(path: &str) -> bool {
    folders_of(path).any(|folder| canonical(file_name(folder)).starts_with(".trash"))
}

/// Whether a folder has a name such as `node_modules`, so that its files come and go in bulk.
pub fn is_build_folder(folder: &str) -> bool {
    let name = file_name(folder);
    GENERATED.split_whitespace().any(|it| it == name)
}

/// The last word of a path.
pub fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// The folders that lead to a path, outermost first: `a` and `a/b` for `a/b/c`.
pub fn folders_of(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.match_indices('/').map(|(end, _)| &path[..end])
}

/// Whether a path is in a folder, at any depth.
pub fn is_inside(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/'))
}

/// [`folders_of`] a path, and then the path.
pub fn prefixes_of(path: &str) -> impl Iterator<Item = &str> {
    folders_of(path).chain([path])
}

/// Names for a version that cannot stay at its path: `plan (conflict 2026-01-31 1a2b3c).md`, then
/// the same with counters. The digest keeps apart the copies that different machines make.
pub fn conflict_names(path: &str, date: &str, digest: Digest) -> impl Iterator<Item = String> {
    let name = file_name(path);
    let folder = &path[..path.len() - name.len()];
    let dot = name.rfind('.').filter(|dot| *dot > 0 && name.len() - dot <= EXTENSION_BYTES_MAX);
    let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));
    (1..u32::MAX).map(move |number| {
        let counter = if number > 1 { format!(" {number}") } else { String::new() };
        let end = format!(" (conflict {date} {:.6}{counter}){extension}", digest.to_string());
        let stem = &stem[..stem.floor_char_boundary(WORD_BYTES_MAX - end.len())];
        format!("{folder}{stem}{end}")
    })
}

/// Whether a path has the form of [`conflict_names`], which people do not choose by accident.
pub fn is_conflict_copy(path: &str) -> bool {
    let Some((_, rest)) = file_name(path).rsplit_once(" (conflict ") else { return false };
    let mut words = rest.split([' ', ')']);
    words.next().is_some_and(|date| date.parse::<NaiveDate>().is_ok())
        && words.next().is_some_and(|it| it.len() == 6 && u32::from_str_radix(it, 16).is_ok())
}

/// The paths from which a file or one of its folders may have been copied, each with that entry.
pub fn copied_from(path: &str) -> impl Iterator<Item = (&str, String)> {
    prefixes_of(path).flat_map(move |entry| {
        let name = file_name(entry);
        let (folder, rest) = (&entry[..entry.len() - name.len()], &path[entry.len()..]);
        let names = originals(name).into_iter().filter(|name| !name.trim_matches('.').is_empty());
        names.map(move |name| (entry, format!("{folder}{name}{rest}")))
    })
}

/// The names from which tools may have made this one, nearest first. An original may itself be
/// named like a copy, so each reading counts: `a.bak.orig` may come from `a.bak`, `a.orig` or `a`.
fn originals(name: &str) -> Vec<String> {
    let mut found: Vec<_> = direct_originals(name).collect();
    let (mut known, mut next) = (found.iter().cloned().collect::<HashSet<_>>(), 0);
    while let Some(copy) = found.get(next).cloned() {
        found.extend(direct_originals(&copy).filter(|it| known.insert(it.clone())));
        next += 1;
    }
    found
}

/// A sync makes its own conflict copies only of synced files.
fn direct_originals(name: &str) -> impl Iterator<Item = String> {
    static PATTERNS: LazyLock<Vec<Regex>> =
        LazyLock::new(|| TABLE.copy_names.iter().map(|it| compile("i", it)).collect());
    let matching = PATTERNS.iter().filter(move |it| it.is_match(name) && !is_conflict_copy(name));
    matching.map(move |pattern| {
        let mut parts = pattern.create_captures();
        pattern.captures(name, &mut parts);
        parts.interpolate_string(name, "$1$2")
    })
}
