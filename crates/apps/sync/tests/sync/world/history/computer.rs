//! The files of one computer, and what its syncs have seen of them.
//!
//! Some actions leave no trace: a private file that is renamed and rewritten between two syncs is
//! a new file, and a note that replaces a deleted one is an edit. The manual promises nothing for
//! them, so [`Computer::accept`] refuses them. It says only which histories are fair. Whether a
//! text is private is decided when somebody writes it.

use std::collections::BTreeMap;
use std::fmt;

use super::oracle::{TRASH, folder_of, marks, note_of, notes, private_mark};
use crate::world::folder::{Files, Folder};
use crate::world::git::COPIES;

pub const IGNORE_FILE: &str = ".ranchignore";
pub const GITIGNORE: &str = ".gitignore";
/// This note moves only with its folder, so it shows where `Work/` has gone.
pub const WORK_INDEX: &str = "index.md";
pub const WORK_RULE: &str = "/Work/1on1*";
/// The same rule in the folder's own `.gitignore`.
pub const INNER_WORK_RULE: &str = "1on1*";
/// A folder whose name begins like this is `Diary/`, or a renamed `Diary/`.
pub const DIARY: &str = "Diary";
pub const DIARY_RULE: &str = "/Diary/";
pub const TRASH_RULE: &str = ".trash/";
/// The kind of private text that needs no rule.
pub const CREDENTIAL: &str = "credential";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tool {
    /// Keeps the inode of a file.
    Shell,
    /// Saves a file with a new inode.
    Editor,
    /// Also renames a file by writing a new one.
    Git,
}

pub enum Step {
    Save { path: String, text: Vec<u8>, in_place: bool },
    Delete { path: String },
    Move { from: String, to: String },
    MoveFolder { from: String, to: String },
}

impl Step {
    pub fn save(tool: Tool, path: &str, text: impl Into<Vec<u8>>) -> Self {
        Self::Save { path: path.to_owned(), text: text.into(), in_place: tool == Tool::Shell }
    }

    pub fn paths(&self) -> impl Iterator<Item = &str> {
        match self {
            Self::Save { path, .. } | Self::Delete { path } => vec![path.as_str()],
            Self::Move { from, to } | Self::MoveFolder { from, to } => vec![from.as_str(), to],
        }
        .into_iter()
    }

    pub fn carry_out(&self, folder: &impl Folder) {
        match self {
            Self::Save { path, text, .. } if path == IGNORE_FILE => {
                folder.set_ignore_file(str::from_utf8(text).unwrap());
            }
            Self::Save { path, text, in_place } => assert!(folder.save(path, text, *in_place)),
            Self::Delete { path } => folder.delete(path),
            Self::Move { from, to } => assert!(folder.move_file(from, to)),
            Self::MoveFolder { from, to } => {
                folder.remove_if_empty(to);
                assert!(folder.move_folder(from, to));
            }
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Save { path, text, .. } => write!(out, "save {path} with {}", summary(text)),
            Self::Delete { path } => write!(out, "delete {path}"),
            Self::Move { from, to } => write!(out, "move {from} to {to}"),
            Self::MoveFolder { from, to } => write!(out, "move the folder {from} to {to}"),
        }
    }
}

/// The marks of a text, or else the whole text.
pub fn summary(text: &[u8]) -> String {
    let marks: Vec<_> = marks(text).iter().map(ToString::to_string).collect();
    match private_mark(text) {
        Some(mark) => format!("{mark} and {} bytes", text.len()),
        None if marks.is_empty() => format!("\"{}\"", text.escape_ascii()),
        None => marks.join(" "),
    }
}

pub fn name_of(path: &str) -> &str {
    &path[folder_of(path).len()..]
}

pub fn is_in_diary(path: &str) -> bool {
    folder_of(path).contains(DIARY)
}

/// The names that tools give to copies of a file.
pub fn backup_names(path: &str) -> [String; COPIES.len()] {
    let (stem, extension) = path.split_at(path.rfind('.').unwrap_or(path.len()));
    COPIES.map(|pattern| pattern.replace('@', stem).replace('$', extension))
}

#[derive(Clone)]
struct File {
    text: Vec<u8>,
    inode: u64,
}

type Tree = BTreeMap<String, File>;

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct Computer {
    has_inodes: bool,
    tree: Tree,
    /// The files after the last complete sync, and after each failed one since then.
    sightings: Vec<Tree>,
    /// The texts that those failed syncs have written. The state may not know that they exist.
    pub unrecorded: Vec<Vec<u8>>,
    last_inode: u64,
    /// Whether the other computer has sent a rename of `Work/` file by file since the last sync.
    pub has_hidden_rename: bool,
    /// False once a rename has looked like the moves of some notes, or the rule was missing.
    knows_work: bool,
    /// Whether a folder was renamed since the last complete sync.
    has_renamed_folder: bool,
    /// The files at some earlier time.
    pub backup: Files,
    /// The number of syncs that it will miss.
    pub offline_for: u32,
}

impl Computer {
    pub fn new(has_inodes: bool) -> Self {
        Self { has_inodes, sightings: vec![Tree::new()], knows_work: true, ..Self::default() }
    }

    pub fn files(&self) -> Files {
        self.tree.iter().map(|(path, file)| (path.clone(), file.text.clone())).collect()
    }

    /// The files that have changed since the last complete sync.
    pub fn unsynced(&self) -> Files {
        let mut files = self.files();
        files.retain(|path, text| self.sightings[0].get(path).is_none_or(|old| old.text != *text));
        files
    }

    fn views<'a>(&'a self, now: &'a Tree) -> impl Iterator<Item = View<'a>> {
        let Self { has_inodes, knows_work, ref unrecorded, .. } = *self;
        let view = move |seen| View { seen, now, has_inodes, knows_work, unrecorded };
        self.sightings.iter().map(view)
    }

    /// Whether the last sync was complete.
    pub fn is_sure(&self) -> bool {
        self.sightings.len() == 1
    }

    pub fn note_sync(&mut self, files: Files, is_complete: bool) {
        let is_first = !self.tree.keys().any(|it| it.ends_with(WORK_INDEX));
        let shows_work = is_first || self.views(&self.tree).all(|view| view.shows_work());
        self.knows_work &=
            shows_work && (!self.has_hidden_rename || self.shows_whole_rename(&files));
        let is_written = |text: &&Vec<u8>| self.tree.values().all(|it| it.text != **text);
        self.unrecorded.extend(files.values().filter(is_written).cloned());
        self.set_files(files);
        if is_complete {
            self.unrecorded.clear();
            (self.has_hidden_rename, self.has_renamed_folder) = (false, false);
            self.sightings.clear();
        }
        self.sightings.push(self.tree.clone());
    }

    /// Whether all notes of `Work/` have moved to a new folder, and the old one has none.
    fn shows_whole_rename(&self, files: &Files) -> bool {
        let work = |files: &Files| {
            let indexes = files.keys().filter_map(|it| it.strip_suffix(WORK_INDEX));
            <[String; 1]>::try_from(indexes.map(str::to_owned).collect::<Vec<_>>()).ok()
        };
        let inside = |files: &Files, folder: &str| {
            let inner = notes(files)
                .filter_map(|(path, _, note)| Some((path.strip_prefix(folder)?.to_owned(), note)));
            inner.collect::<Vec<_>>()
        };
        let seen: Files =
            self.sightings[0].iter().map(|(path, it)| (path.clone(), it.text.clone())).collect();
        work(&seen).zip(work(files)).is_some_and(|([from], [to])| {
            inside(&seen, &from) == inside(files, &to)
                && inside(files, &from).is_empty()
                && !seen.keys().any(|it| it.starts_with(&to))
                && seen == self.files()
        })
    }

    /// Takes over what another program has done. A folder in memory does not list its ignore file.
    pub fn set_files(&mut self, files: Files) {
        let mut old = std::mem::take(&mut self.tree);
        self.tree.extend(old.remove_entry(IGNORE_FILE));
        for (path, text) in files {
            let kept = old.remove(&path).filter(|file| file.text == text);
            let file = kept.unwrap_or_else(|| File { text, inode: self.new_inode() });
            self.tree.insert(path, file);
        }
    }

    fn new_inode(&mut self) -> u64 {
        self.last_inode += 1;
        self.last_inode
    }

    /// Records the steps, unless they are impossible or unfair.
    pub fn accept(&mut self, tool: Tool, steps: &[Step]) -> bool {
        let mut tree = self.tree.clone();
        if steps.iter().any(|step| self.apply(&mut tree, step).is_none()) {
            return false;
        }
        for (path, file) in tree.iter_mut().filter(|_| tool == Tool::Git) {
            let kept = self.tree.get(path).filter(|old| old.text == file.text).map(|old| old.inode);
            file.inode = kept.unwrap_or_else(|| self.new_inode());
        }
        let has_renamed_folder =
            self.has_renamed_folder || steps.iter().any(|it| matches!(it, Step::MoveFolder { .. }));
        let is_fair = self.views(&tree).all(|view| {
            view.shows_private_files()
                && view.shows_replaced_notes(has_renamed_folder)
                && !view.feigns_rename()
                && !view.feigns_restore()
        });
        if is_fair {
            (self.tree, self.has_renamed_folder) = (tree, has_renamed_folder);
        }
        is_fair
    }

    fn apply(&mut self, tree: &mut Tree, step: &Step) -> Option<()> {
        match step {
            Step::Save { path, text, in_place } => {
                let kept = tree.get(path).filter(|_| *in_place).map(|file| file.inode);
                let inode = kept.unwrap_or_else(|| self.new_inode());
                tree.insert(path.clone(), File { text: text.clone(), inode });
            }
            Step::Delete { path } => drop(tree.remove(path)?),
            Step::Move { from, to } => {
                let file = tree.remove(from).filter(|_| from != to && !tree.contains_key(to))?;
                tree.insert(to.clone(), file);
            }
            Step::MoveFolder { from, to } => {
                let (from, to) = (format!("{from}/"), format!("{to}/"));
                let has = |folder: &str| tree.keys().any(|path| path.starts_with(folder));
                (has(&from) && !has(&to) && !to.starts_with(&from)).then_some(())?;
                let moved: Vec<_> = tree.extract_if(.., |it, _| it.starts_with(&from)).collect();
                tree.extend(moved.into_iter().map(|(it, file)| (it.replacen(&from, &to, 1), file)));
            }
        }
        Some(())
    }
}

/// The folder as one sync has seen it, and as the next one will.
struct View<'a> {
    seen: &'a Tree,
    now: &'a Tree,
    has_inodes: bool,
    knows_work: bool,
    unrecorded: &'a [Vec<u8>],
}

impl View<'_> {
    fn is_same_inode(&self, one: &File, other: &File) -> bool {
        self.has_inodes && one.inode == other.inode
    }

    fn shows_private_files(&self) -> bool {
        let is_shown = |path: &str| {
            let is_original = |it: &str| {
                let has_moved = |old| self.now.values().any(|it| self.is_same_inode(it, old));
                let stays = |old| self.now.contains_key(it) || !has_moved(old);
                self.is_listed(it) || self.seen.get(it).is_some_and(stays)
            };
            let mut originals = self.now.keys().chain(self.seen.keys());
            self.is_listed(path)
                || self.origin(path).is_some()
                || self.is_in_known_diary(path)
                || originals
                    .any(|it| backup_names(it).iter().any(|it| it == path) && is_original(it))
        };
        self.now.iter().all(|(path, file)| private_mark(&file.text).is_none() || is_shown(path))
    }

    fn text(&self, path: &str) -> &[u8] {
        self.now.get(path).map_or_default(|file| file.text.as_slice())
    }

    fn has_line(&self, path: &str, line: &str) -> bool {
        self.text(path).split(|byte| *byte == b'\n').any(|it| it == line.as_bytes())
    }

    fn has_rule(&self, rule: &str) -> bool {
        self.has_line(IGNORE_FILE, rule) || self.has_line(GITIGNORE, rule)
    }

    /// Whether `Work/` has its rule, and a rename differs from the moves of some of its notes.
    fn shows_work(&self) -> bool {
        let is_index = |(path, _): &(&String, &File)| path.ends_with(WORK_INDEX);
        let is_renamed = |path: &str, file: &File, old_path: &str, old: &File| {
            let mut left = self.seen.keys().filter(|it| it.starts_with(folder_of(old_path)));
            self.is_same_inode(old, file)
                || !(left.any(|it| self.now.contains_key(it))
                    || self.seen.keys().any(|it| it.starts_with(folder_of(path))))
        };
        let is_shown = |(path, file): (&String, &File)| {
            let mut earlier = self.seen.iter().filter(is_index);
            self.seen.is_empty()
                || earlier.any(|(at, old)| at == path || is_renamed(path, file, at, old))
        };
        self.knows_work
            && self.has_rule(WORK_RULE)
            && self.now.iter().filter(is_index).all(is_shown)
    }

    /// Whether a present rule means this private file.
    fn is_listed(&self, path: &str) -> bool {
        let folder = folder_of(path);
        let has_work_rule = || {
            self.has_line(&format!("{folder}{GITIGNORE}"), INNER_WORK_RULE)
                || (self.now.contains_key(&format!("{folder}{WORK_INDEX}")) && self.shows_work())
        };
        self.has_rule(&format!("/{path}"))
            || self.has_rule(&format!("/{folder}"))
            || (folder == TRASH && self.has_rule(TRASH_RULE))
            || (name_of(path).starts_with("1on1") && has_work_rule())
            || private_mark(self.text(path)).is_some_and(|mark| mark.contains(CREDENTIAL))
    }

    /// The path at which the sync has left out a file that it can recognize.
    fn origin(&self, path: &str) -> Option<&str> {
        let file = &self.now[path];
        let is_origin = |(old_path, old): &(&String, &File)| {
            let has_vanished = !self.now.contains_key(*old_path)
                && !self.now.values().any(|it| self.is_same_inode(it, old));
            let is_alike = name_of(old_path) == name_of(path)
                || path.starts_with(TRASH)
                || (old.text == file.text && !old_path.starts_with(TRASH));
            private_mark(&old.text) == private_mark(&file.text)
                && (*old_path == path
                    || self.is_same_inode(old, file)
                    || (has_vanished && is_alike))
        };
        self.seen.iter().find(is_origin).map(|(path, _)| path.as_str())
    }

    fn is_in_known_diary(&self, path: &str) -> bool {
        let is_known = |(path, file): (&String, &File)| {
            self.origin(path).filter(|it| is_in_diary(it)).is_some_and(|origin| {
                let old = &self.seen[origin];
                origin == path
                    || self.is_same_inode(old, file)
                    || (name_of(origin) == name_of(path) && old.text == file.text)
            })
        };
        let mut siblings = self.now.iter().filter(|(it, _)| folder_of(it) == folder_of(path));
        is_in_diary(path) && siblings.any(is_known)
    }

    /// Whether a file has left the trash, and a new note has its name.
    fn feigns_restore(&self) -> bool {
        let mut gone =
            self.seen.keys().filter(|it| it.starts_with(TRASH) && !self.now.contains_key(*it));
        gone.any(|old| {
            let mut new = self.now.iter().filter(|(it, _)| !self.seen.contains_key(*it));
            new.any(|(it, file)| name_of(it) == name_of(old) && note_of(&file.text).is_some())
        })
    }

    /// Whether the diary is gone, and one of its files is in a new folder, as after a rename.
    fn feigns_rename(&self) -> bool {
        let has = |tree: &Tree, path: &str| tree.keys().any(|it| it.starts_with(folder_of(path)));
        let mut gone = self.seen.keys().filter(|it| is_in_diary(it) && !has(self.now, it));
        gone.any(|old| {
            let mut alike = self.now.keys().filter(|it| name_of(it) == name_of(old));
            alike.any(|it| !is_in_diary(it) && !it.starts_with(TRASH) && !self.has_note_beside(it))
        })
    }

    fn has_note_beside(&self, path: &str) -> bool {
        let mut inside = self.seen.iter().filter(|(it, _)| it.starts_with(folder_of(path)));
        inside.any(|(_, file)| note_of(&file.text).is_some())
    }

    /// A note may lose its path to another one only if it is evident where it has gone. After a
    /// crash, the state may lack the inodes of the files that the sync has just written.
    fn shows_replaced_notes(&self, has_renamed_folder: bool) -> bool {
        self.seen.iter().all(|(path, old)| {
            let is_replaced = |new: &File| note_of(&new.text) != note_of(&old.text);
            let is_old = |(path, it): (&String, &File)| {
                let has_arrived = self.seen.get(path).is_none_or(|other| other.text != it.text);
                let has_inode = self.is_same_inode(it, old) && !self.unrecorded.contains(&old.text);
                !path.starts_with(TRASH) && ((it.text == old.text && has_arrived) || has_inode)
            };
            // In a renamed folder, its name is enough to take its place.
            let is_heir = |(at, it): (&String, &File)| {
                let is_new = has_renamed_folder && !self.seen.contains_key(at);
                (at == path || (is_new && name_of(at) == name_of(path))) && is_replaced(it)
            };
            let is_kept = self.now.get(path).is_some_and(|it| !is_replaced(it));
            is_kept || !self.now.iter().any(is_heir) || self.now.iter().any(is_old)
        })
    }
}
