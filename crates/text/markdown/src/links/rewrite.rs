//! Rewrites the links of a note, so that each leads to the same scroll after a move as before.
//!
//! A link changes only if it must, and keeps its style where it can. The new text is parsed again,
//! so a name that a link cannot express is an error and never damages a note.
//!
//! A move edits no other vault. If it cannot keep a link intact, it names the link's file in a
//! warning, or is refused.

mod concerns;
mod vault_paths;

use std::collections::{BTreeSet, HashMap, HashSet};

use ranch_proto::Coordinate;
use ranch_proto::rename::Rename;
use ranch_proto::schema::Splice;

use super::find::Link;
use super::format::{Format, GROWTH_MEMORY_BYTES};
use super::names::{Names, Resolved, Rule, fold, folder_of, is_relative, listed, normalize, stem};
use super::spelling::Syntax;

/// Maximum size of all new paths in one note, in bytes.
const NEW_PATHS_BYTES_MAX: usize = 512 << 10;

/// The paths of a phext before and after a move. It needs only those that have one of its
/// [keys](Move::keys).
#[derive(Debug)]
pub struct Move {
    rename: Rename,
    before: Names,
    after: Names,
    /// The [`stem`]s of all sources and targets. In a note that stays, only links with one of them
    /// can change their meaning.
    moved_stems: HashSet<String>,
    /// A note at one of these paths is replaced, so its links do not matter.
    targets: BTreeSet<String>,
    /// One of the sources, which is in the moved folder if there is such a source.
    source: Option<Coordinate>,
}

/// The notes whose links a created or deleted scroll may affect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impact {
    None,
    MovedNotes,
    AllNotes,
}

/// What a move does to one text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rewrite<'a> {
    /// In order.
    pub changes: Vec<Replacement<'a>>,
    /// Whether the text may still name an old place after these changes.
    pub is_incomplete: bool,
}

/// The new path of one link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replacement<'a> {
    /// The offset of `old` in the text.
    pub start: usize,
    pub old: &'a str,
    pub new: String,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RewriteError {
    #[error("{note:?} has a link that cannot express the name {name:?}")]
    Unwritable { note: String, name: String },
    #[error("the new links of {note:?} are too long")]
    TooLong { note: String },
}

/// What a move does to one link.
enum NewPath {
    Same,
    Changed(String),
    /// No path from the root of the vault leads to the scroll any more.
    Unreachable,
}

/// The folders of a note before and after the move.
#[derive(Clone, Copy)]
struct Folders<'a> {
    old: &'a str,
    new: &'a str,
}

impl Move {
    /// A move within a phext that has no scrolls yet.
    pub fn new(rename: Rename) -> Self {
        let (before, after, moved_stems, targets) = Default::default();
        Self { rename, before, after, moved_stems, targets, source: None }
    }

    /// The new address of a scroll; `None` if it stays.
    pub fn target(&self, at: &Coordinate) -> Option<Coordinate> {
        self.rename.selects(at, false).then(|| self.rename.target(at))?
    }

    /// Records whether a scroll exists.
    pub fn set(&mut self, at: &Coordinate, exists: bool) -> Impact {
        let (name, target, vaults) = (listed(at), self.target(at), self.before.vaults.count());
        let change = if exists { Names::insert } else { Names::remove };
        if !change(&mut self.before, &name) {
            return Impact::None;
        }
        let new_name = listed(target.as_ref().unwrap_or(at));
        if target.is_some() && exists {
            self.moved_stems.extend([stem(&name), stem(&new_name)]);
            self.targets.insert(new_name.clone());
            if self.source.as_ref().is_none_or(|source| self.rename.names(source)) {
                self.source = Some(at.clone());
            }
        } else if target.is_some() {
            self.targets.remove(&new_name);
        }
        // A source may replace a scroll, so the name stays as long as one of the two exists.
        let is_kept = || {
            let stays = self.before.get(&new_name) == Some(new_name.as_str())
                && self.moved_path(&new_name).is_none();
            stays || self.targets.contains(&new_name)
        };
        if exists || !is_kept() {
            change(&mut self.after, &new_name);
        }
        if self.moved_stems.contains(&stem(&name)) || self.before.vaults.count() != vaults {
            Impact::AllNotes
        } else {
            Impact::MovedNotes
        }
    }

    /// The changes that the move requires in a note, a canvas or a base.
    pub fn rewrite<'a>(
        &self,
        note: &Coordinate,
        text: &'a str,
    ) -> Result<Rewrite<'a>, RewriteError> {
        let format = Format::of(note).filter(|_| !self.targets.contains(&listed(note)));
        let Some(format) = format else { return Ok(Rewrite::default()) };
        let unchanged = |is_incomplete| Rewrite { changes: Vec::new(), is_incomplete };
        match self.rewrite_links(note, format, text) {
            Ok(rewrite) if !self.is_in_other_vault(note) => Ok(rewrite),
            Ok(rewrite) => Ok(unchanged(!rewrite.changes.is_empty())),
            Err(error) if format == Format::Note && !self.is_in_other_vault(note) => Err(error),
            Err(_) => Ok(unchanged(true)),
        }
    }

    fn rewrite_links<'a>(
        &self,
        note: &Coordinate,
        format: Format,
        text: &'a str,
    ) -> Result<Rewrite<'a>, RewriteError> {
        let (old, new) = self.folders_of(note);
        let folders = Folders { old: &old, new: &new };
        let mut links = format.find(text);
        for link in &mut links {
            link.complete(text, &self.before, folders.old);
        }
        let mut known = HashMap::new();
        let (mut rewrite, mut paths, mut last_changed) = (Rewrite::default(), Vec::new(), None);
        let (too_long, mut new_bytes) = (|| RewriteError::TooLong { note: note.to_string() }, 0);
        for link in &links {
            let new_path = || match link.spelling.syntax {
                Syntax::Path | Syntax::Folder => self.new_vault_path(link, folders),
                _ => self.new_path(link, folders).map_or(NewPath::Same, NewPath::Changed),
            };
            let path = known.entry((&link.path, link.spelling.syntax)).or_insert_with(new_path);
            let NewPath::Changed(path) = path else {
                rewrite.is_incomplete |= matches!(path, NewPath::Unreachable);
                paths.push(link.path.clone());
                continue;
            };
            let (start, old) = (link.range.start, &text[link.range.clone()]);
            let new = link.spelling.write(path);
            new_bytes += new.len();
            if new_bytes > NEW_PATHS_BYTES_MAX {
                return Err(too_long());
            }
            rewrite.changes.push(Replacement { start, old, new });
            last_changed = Some(paths.len());
            paths.push(path.clone());
        }
        if format == Format::Base && self.is_visible_from(note) {
            let is_settled =
                |it: &(&Link, &String)| it.0.spelling.syntax == Syntax::Wiki || it.0.path != *it.1;
            let settled = links.iter().zip(&paths).filter(is_settled).map(|it| &it.0.range);
            rewrite.is_incomplete |= self.has_old_name(text, settled);
        }
        let Some(last_changed) = last_changed else { return Ok(rewrite) };
        let splices: Vec<_> = rewrite.changes.iter().map(Replacement::to_splice).collect();
        let new_text = Splice::apply_all(&splices, text.as_bytes()).unwrap_or_default();
        // The caller has reserved memory only for a text that is about as complex as the old one.
        let sizes = format.memory_bytes(text).zip(format.memory_bytes(&new_text));
        if sizes.is_none_or(|(old, new)| new > old + GROWTH_MEMORY_BYTES / 2) {
            return Err(too_long());
        }
        let mut found = format.find(&new_text);
        // Obsidian does not follow a name with `#`, so no other link may get one.
        for (link, _) in found.iter_mut().zip(&links).filter(|(_, it)| it.path.contains('#')) {
            link.complete(&new_text, &self.after, folders.new);
        }
        let is_wrong = |at: &usize| found.get(*at).map(|link| &link.path) != paths.get(*at);
        let Some(wrong) = (0..paths.len().max(found.len())).find(is_wrong) else {
            return Ok(rewrite);
        };
        let has_changed = |at: &usize| links[*at].path != paths[*at];
        let cause = (0..=wrong.min(last_changed)).rfind(has_changed).unwrap_or(last_changed);
        Err(RewriteError::Unwritable { note: note.to_string(), name: paths.swap_remove(cause) })
    }

    /// The folders of a scroll before and after the move.
    fn folders_of(&self, note: &Coordinate) -> (String, String) {
        let folder = |at: &Coordinate| {
            if at.is_numeric() { String::new() } else { folder_of(&at.name()).to_owned() }
        };
        (folder(note), folder(self.target(note).as_ref().unwrap_or(note)))
    }

    /// The new name of the scroll at a path; `None` if it stays.
    fn moved_path(&self, path: &str) -> Option<String> {
        Some(self.target(&Coordinate::of_path(path).ok()?)?.name().into_owned())
    }

    /// The new place of a folder; `None` if it stays. Both are empty or end with a slash.
    fn moved_folder(&self, folder: &str) -> Option<String> {
        if matches!(folder, "" | "/") {
            return None;
        }
        // A folder moves if any two scrolls in it would.
        self.moved_path(&format!("{folder}x"))?;
        Some(folder_of(&self.moved_path(&format!("{folder}y"))?).to_owned())
    }

    /// The path that a link needs after the move; `None` if it can stay.
    fn new_path(&self, link: &Link, folders: Folders<'_>) -> Option<String> {
        let path = &link.path;
        if let Some(at) = link.coordinate() {
            return self.target(&at).map(|target| target.name().into_owned());
        }
        // Other links may name a folder.
        let is_name = link.spelling.syntax == Syntax::Wiki && !path.ends_with('/');
        if folders.old == folders.new && is_name && !self.moved_stems.contains(&stem(path)) {
            return None;
        }
        let Some(old) = self.before.resolve(path, folders.old) else {
            return self.without_scroll(link, folders);
        };
        let source = Coordinate::of_path(old.path).or_else(|_| Coordinate::parse(old.path));
        let target = source.ok().and_then(|source| self.target(&source));
        if let Some(numeric) = target.as_ref().filter(|target| target.is_numeric()) {
            return Some(numeric.to_string());
        }
        let target = target.as_ref().map_or(old.path.into(), Coordinate::name);
        let new = self.after.resolve(path, folders.new).filter(|new| new.path == target);
        let is_stranded = leaves_root(path, folders.new) && !leaves_root(path, folders.old);
        if !is_stranded && new.is_some_and(|new| is_as_reliable(link, old, new)) {
            return None;
        }
        Some(self.spell(link, old, &target, folders.new)).filter(|new| new != path)
    }

    /// A path for a link to `target`, in the style of the old path if that leads there. A vault may
    /// be one folder of the phext, so a link begins at the root only if it did before.
    fn spell(&self, link: &Link, old: Resolved<'_>, target: &str, folder: &str) -> String {
        let path = &link.path;
        let is_wiki = link.spelling.syntax == Syntax::Wiki;
        let mut paths = Vec::new();
        if is_relative(path) || (!is_wiki && old.rule == Rule::Beside) {
            paths.push(relative(folder, target, path.starts_with("./") || is_wiki));
        } else {
            let words = normalize(path).split('/').count();
            let omitted = old.path.rmatch_indices('/').nth(words - 1).map_or(0, |(at, _)| at + 1);
            let rest = target.strip_prefix(&old.path[..omitted]).filter(|_| path.contains('/'));
            let slash = if path.starts_with('/') { "/" } else { "" };
            paths.extend(rest.map(|rest| format!("{slash}{rest}")));
            let shares_top = target.split_once('/').is_some_and(|(top, _)| {
                folder.strip_prefix(top).is_some_and(|rest| rest.starts_with('/'))
            });
            let root = self.after.vaults.of(folder).unwrap_or_default();
            let slashes = target.rmatch_indices('/').filter(|(at, _)| at + 1 >= root.len());
            let endings = slashes.map(|(at, _)| &target[at + 1..]);
            let mut endings = endings.chain((!shares_top).then_some(target));
            paths.extend(endings.find(|it| self.after.is_unique(it, folder)).map(str::to_owned));
        }
        let explicit = relative(folder, target, true);
        let leads_there = |path: &&str| {
            let is_coordinate = Coordinate::parse(path).is_ok_and(|at| at.is_numeric());
            let found = self.after.resolve(path, folder).filter(|it| it.rule != Rule::Nearest);
            !is_coordinate && found.is_some_and(|it| it.path == target)
        };
        let omits_ending =
            old.is_shortened || (is_wiki && fold(path).strip_suffix(".md").is_none());
        let mut forms = paths.iter().chain([&explicit]).flat_map(|path| {
            path.strip_suffix(".md").filter(|_| omits_ending).into_iter().chain([path.as_str()])
        });
        forms.find(leads_there).unwrap_or(&explicit).to_owned()
    }

    /// Keeps a relative link to a folder or a missing scroll pointing at the same place. The scroll
    /// may be created later, or be outside the scope of the key.
    fn without_scroll(&self, link: &Link, folders: Folders<'_>) -> Option<String> {
        let path = link.path.as_str();
        if path.starts_with('/') || leaves_root(path, folders.old) {
            return None;
        }
        let place = |folder: &str| normalize(&format!("{folder}{path}"));
        let (old, is_folder) = (place(folders.old), path.ends_with('/'));
        let target = self.moved_folder(&format!("{old}/"));
        let target = target.map(|folder| folder.trim_end_matches('/').to_owned());
        // Any other path may be the name of a note that is somewhere else.
        let follows = target.is_some() && link.spelling.syntax != Syntax::Wiki;
        let target = target.unwrap_or(old);
        let is_same = target == place(folders.new) && !leaves_root(path, folders.new);
        if !(is_relative(path) || is_folder || follows) || is_same {
            return None;
        }
        let target = if is_folder && !target.is_empty() { target + "/" } else { target };
        let has_dot = path.starts_with("./") || (!is_folder && is_relative(path));
        let new = relative(folders.new, &target, has_dot);
        Some(if new.is_empty() { "./".to_owned() } else { new })
    }
}

/// Whether a link in a folder goes up beyond the root. Other programs do not stop there.
fn leaves_root(path: &str, folder: &str) -> bool {
    path.split('/').filter(|word| *word == "..").count() > folder.matches('/').count()
}

/// Whether other programs, too, resolve a link after the move if they did before. GitHub knows only
/// relative paths and compares case, and Obsidian may prefer another note of the same name.
fn is_as_reliable(link: &Link, old: Resolved<'_>, new: Resolved<'_>) -> bool {
    let has_case = |found: Resolved<'_>| {
        let ending = if found.is_shortened { ".md" } else { "" };
        found.path.ends_with(&(normalize(&link.path) + ending))
    };
    let keeps_rule = match (link.spelling.syntax, old.rule) {
        (Syntax::Url { .. }, Rule::Beside) => new.rule == Rule::Beside,
        (Syntax::Url { .. }, Rule::Root) => matches!(new.rule, Rule::Beside | Rule::Root),
        _ => new.rule != Rule::Nearest || old.rule == Rule::Nearest,
    };
    keeps_rule && (has_case(new) || !has_case(old))
}

/// The path from a folder to a scroll. With `has_dot`, it begins with `./` or `../`.
fn relative(folder: &str, target: &str, has_dot: bool) -> String {
    let pairs = folder.split_inclusive('/').zip(folder_of(target).split_inclusive('/'));
    let shared: usize = pairs.take_while(|(one, other)| one == other).map(|it| it.0.len()).sum();
    let ups = "../".repeat(folder[shared..].matches('/').count());
    let dot = if has_dot && ups.is_empty() { "./" } else { "" };
    format!("{dot}{ups}{}", &target[shared..])
}

impl Replacement<'_> {
    /// The same change, without the end that both paths share.
    pub fn to_splice(&self) -> Splice {
        let pairs = self.old.chars().rev().zip(self.new.chars().rev());
        let same: usize = pairs.take_while(|(old, new)| old == new).map(|it| it.0.len_utf8()).sum();
        Splice {
            start: self.start as u32,
            length: (self.old.len() - same) as u32,
            text: self.new[..self.new.len() - same].to_owned(),
        }
    }
}
