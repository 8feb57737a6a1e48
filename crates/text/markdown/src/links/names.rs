//! Resolves the path of a link to a scroll. `router/explorer/names.js` has the same rules, and both
//! are tested with `tests/notes/resolutions.json`.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, PoisonError};

use ranch_proto::Coordinate;
use unicode_normalization::UnicodeNormalization;

use super::vaults::Vaults;

/// Number of paths with one ending from which the shortest is remembered. Otherwise many links to
/// `index` in a phext with many `index.md` would take quadratic time.
const COMMON_ENDING_PATHS: usize = 64;

/// A [`key`] of an ending, and the vault in which it was looked up.
type Lookup = (Box<[u8]>, Option<Box<str>>);

/// The paths of a phext.
#[derive(Debug, Default)]
pub struct Names {
    /// Each path after its [`key`], so that paths with the same ending are neighbours.
    paths: BTreeSet<(Box<[u8]>, Box<str>)>,
    pub(super) vaults: Vaults,
    /// The results of [`Names::shortest`] for common endings.
    shortest: Mutex<HashMap<Lookup, Option<(String, Rule)>>>,
}

/// The scroll that a link means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resolved<'a> {
    pub path: &'a str,
    pub rule: Rule,
    /// Whether the link omits `.md`.
    pub is_shortened: bool,
}

/// How a link has found its scroll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// From the folder of the note.
    Beside,
    /// From the root of the vault or of the phext.
    Root,
    /// As the only path with this ending.
    Unique,
    /// As the nearest of several paths with this ending.
    Nearest,
}

impl<'a> Resolved<'a> {
    /// `ending` is what the link has omitted.
    fn new(ending: &str, (path, rule): (&'a str, Rule)) -> Self {
        Self { path, rule, is_shortened: !ending.is_empty() }
    }
}

impl Names {
    /// Returns whether the path is new.
    pub fn insert(&mut self, path: &str) -> bool {
        self.shortest = Mutex::default();
        let is_new = self.paths.insert((key(path), path.into()));
        if is_new {
            self.vaults.add(path);
        }
        is_new
    }

    /// Returns whether the path was known.
    pub fn remove(&mut self, path: &str) -> bool {
        self.shortest = Mutex::default();
        let was_known = self.paths.remove(&(key(path), path.into()));
        if was_known {
            self.vaults.remove(path);
        }
        was_known
    }

    /// The scroll that a link means in a note of `folder`, which is empty or ends with a slash.
    pub fn resolve(&self, link: &str, folder: &str) -> Option<Resolved<'_>> {
        let words = normalize(link);
        let from_root = format!("{}{words}", self.vaults.of(folder).unwrap_or_default());
        let (beside, first_rule) = if link.starts_with('/') {
            (from_root.clone(), Rule::Root)
        } else {
            (normalize(&format!("{folder}{link}")), Rule::Beside)
        };
        let exactly = |path: &str, rule| {
            let with = |ending: &str| {
                Some(Resolved::new(ending, (self.get(&format!("{path}{ending}"))?, rule)))
            };
            with("").or_else(|| with(".md"))
        };
        if link.ends_with('/') {
            return None;
        } else if is_relative(link) {
            return exactly(&beside, first_rule);
        }
        // A name without an extension more likely means a note than a lock or an agent's scroll.
        let endings = if name_of(&words).contains('.') { ["", ".md"] } else { [".md", ""] };
        let nearest = |ending: &str| {
            Some(Resolved::new(ending, self.nearest(&format!("/{words}{ending}"), folder)?))
        };
        exactly(&beside, first_rule)
            .or_else(|| exactly(&from_root, Rule::Root))
            .or_else(|| endings.into_iter().find_map(nearest))
            .or_else(|| exactly(&words, Rule::Root).filter(|_| words.contains('/')))
    }

    /// Whether only one path in the vault of a folder ends with these words.
    pub(super) fn is_unique(&self, words: &str, folder: &str) -> bool {
        let vault = self.vaults.of(folder);
        let is_at_root = vault.is_none_or(str::is_empty) && self.get(words).is_some();
        match self.shortest(&key(&format!("/{words}")), vault) {
            Some((_, rule)) => rule == Rule::Unique && !is_at_root,
            None => is_at_root,
        }
    }

    /// The path itself, or else one that differs only in case.
    pub(super) fn get(&self, path: &str) -> Option<&str> {
        let wanted = key(path);
        let own = self.paths.get(&(wanted.clone(), path.into()));
        let first = || self.paths.range((wanted.clone(), Box::default())..).next();
        own.or_else(first).filter(|(key, _)| *key == wanted).map(|(_, path)| &**path)
    }

    /// Prefers the folders above the note, from the innermost, and then short paths.
    fn nearest(&self, ending: &str, folder: &str) -> Option<(&str, Rule)> {
        let (name, ending, vault) = (name_of(ending), key(ending), self.vaults.of(folder));
        let (shortest, rule) = self.shortest(&ending, vault)?;
        if rule == Rule::Unique {
            return Some((shortest, rule));
        }
        let above = folder.rmatch_indices('/').find_map(|(at, _)| {
            let (folder, wanted) = (&folder[..=at], key(&format!("{}{name}", &folder[..=at])));
            let (found, path) = self.paths.range((wanted.clone(), folder.into())..).next()?;
            let is_match = *found == wanted && found.starts_with(&ending);
            (is_match && folder_of(path) == folder).then_some(&**path)
        });
        Some((above.filter(|path| self.vaults.includes(vault, path)).unwrap_or(shortest), rule))
    }

    /// The shortest path of a vault with an ending, and whether it is the only one.
    fn shortest(&self, ending: &[u8], vault: Option<&str>) -> Option<(&str, Rule)> {
        let mut known = self.shortest.lock().unwrap_or_else(PoisonError::into_inner);
        let lookup: Lookup = (ending.into(), vault.map(Box::from));
        if let Some(found) = known.get(&lookup) {
            return found.as_ref().and_then(|(path, rule)| Some((self.get(path)?, *rule)));
        }
        let all: Vec<_> = self.ending_with(ending).collect();
        let within = || all.iter().copied().filter(|path| self.vaults.includes(vault, path));
        let rule = if within().nth(1).is_some() { Rule::Nearest } else { Rule::Unique };
        let path = within().min_by_key(|it| (it.encode_utf16().count(), *it));
        if all.len() >= COMMON_ENDING_PATHS {
            known.insert(lookup, path.map(|path| (path.to_owned(), rule)));
        }
        path.map(|path| (path, rule))
    }

    fn ending_with<'a>(&'a self, ending: &[u8]) -> impl Iterator<Item = &'a str> {
        let rest = self.paths.range((Box::from(ending), Box::default())..);
        rest.take_while(move |(key, _)| key.starts_with(ending)).map(|(_, path)| &**path)
    }
}

/// The bytes of the folded path, from the last to the first.
fn key(path: &str) -> Box<[u8]> {
    fold(path).bytes().rev().collect()
}

/// The form in which names are compared.
pub(super) fn fold(text: &str) -> String {
    if text.is_ascii() {
        text.to_ascii_lowercase()
    } else {
        text.nfc().collect::<String>().to_lowercase()
    }
}

/// The folded last word of a path without `.md`, which a link and its scroll have in common.
pub(super) fn stem(path: &str) -> String {
    fold(name_of(&normalize(path))).trim_end_matches(".md").to_owned()
}

/// The entry of a scroll in [`Names`]. No link finds a coordinate by its last arm.
pub(super) fn listed(at: &Coordinate) -> String {
    if at.is_numeric() { at.name().replace('/', "#") } else { at.name().into_owned() }
}

/// A path without empty words, `.` and `..`.
pub(super) fn normalize(path: &str) -> String {
    let mut words = Vec::new();
    for word in path.split('/') {
        match word {
            ".." => words.truncate(words.len().saturating_sub(1)),
            "" | "." => {}
            _ => words.push(word),
        }
    }
    words.join("/")
}

/// Whether a link can only be resolved from the folder of its note.
pub(super) fn is_relative(link: &str) -> bool {
    link.starts_with("./") || link.starts_with("../")
}

/// The folder of a path, with its slash; empty at the root.
pub(super) fn folder_of(path: &str) -> &str {
    path.rfind('/').map_or("", |at| &path[..=at])
}

pub(super) fn name_of(path: &str) -> &str {
    &path[folder_of(path).len()..]
}
