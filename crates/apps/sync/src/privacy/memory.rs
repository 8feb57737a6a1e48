//! What a folder remembers about privacy between its runs: the files and folders that it has left
//! out, and the ignore rules that it has had. A stored field must keep its number.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use prost::{Enumeration, Message};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::known_folders::{self, KnownFolders, Marks, Pack};
use crate::local::{Local, Stat};
use crate::names;
use crate::selection::Selection;

/// Seconds for which the mark of a missing file is kept.
const KEPT_S: u64 = 365 * 86_400;
/// The same, if the mark of its folder still covers its path. Build output comes and goes in bulk.
const KEPT_IN_FOLDER_S: u64 = 86_400;
/// Bytes at the start of a file that identify its contents, together with its size.
const SAMPLE_BYTES: usize = 4_096;
/// Bytes of a text that identify it after an edit.
const EXCERPT_BYTES: usize = 32;

/// Why a file was left out. If several marks fit a file, the latest variant wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Enumeration)]
#[repr(i32)]
pub enum Kind {
    /// It was synced until it moved to an editor's trash, so it may return.
    Shared = 0,
    /// Git ignored it.
    Ignored = 1,
    /// An ignore file listed it, or it may hold secrets. An import leaves it out too.
    Private = 2,
    /// It was left out despite a `!` rule, so only a rule with its name releases it.
    Strict = 3,
}

/// A file or folder that was left out. Release 0.7.0 has used field 6.
#[derive(Clone, PartialEq, Message)]
pub struct Mark {
    #[prost(enumeration = "Kind", tag = "1")]
    kind: i32,
    /// See [`Stat::id`].
    #[prost(fixed64, tag = "2")]
    pub id: u64,
    #[prost(uint64, tag = "3")]
    size: u64,
    #[prost(int64, tag = "4")]
    modified_ms: i64,
    /// Since when the file is missing, in seconds since the Unix epoch.
    #[prost(uint64, optional, tag = "5")]
    missing_since_s: Option<u64>,
    /// See [`sample`].
    #[prost(fixed64, tag = "7")]
    sample: u64,
    /// See [`excerpt`].
    #[prost(fixed64, tag = "8")]
    excerpt: u64,
    /// Whether the file may have been edited since the sample, because it was packed.
    #[prost(bool, tag = "9")]
    may_be_edited: bool,
}

/// A change of a `.gitignore` that came from the ranch, and after which it may list less.
#[derive(Clone, PartialEq, Message)]
pub struct Withdrawal {
    #[prost(string, tag = "1")]
    pub folder: String,
    #[prost(string, tag = "2")]
    pub before: String,
    #[prost(string, tag = "3")]
    pub after: String,
    /// The file that had the rules, if they have followed a renamed folder.
    #[prost(string, optional, tag = "4")]
    pub origin: Option<String>,
}

/// The part of a commit that changes the [`Memory`].
#[derive(Message)]
pub struct Changes {
    #[prost(message, repeated, tag = "1")]
    marks: Vec<MarkChange>,
    #[prost(message, repeated, tag = "2")]
    withdrawals: Vec<Withdrawal>,
    #[prost(bool, tag = "3")]
    has_foreign_catch_all: bool,
    #[prost(string, repeated, tag = "4")]
    rules: Vec<String>,
    #[prost(btree_map = "string, message", tag = "5")]
    packs: BTreeMap<String, Pack>,
}

impl Changes {
    pub fn count(&self) -> usize {
        self.marks.len() + self.packs.len()
    }

    pub fn has_packs(&self) -> bool {
        !self.packs.is_empty()
    }
}

#[derive(Message)]
pub struct MarkChange {
    #[prost(string, tag = "1")]
    path: String,
    #[prost(message, optional, tag = "2")]
    mark: Option<Mark>,
}

#[derive(Debug, Default)]
pub struct Memory {
    /// The path of a folder ends with `/`.
    marks: BTreeMap<String, Mark>,
    /// These have the other marks.
    pub folders: KnownFolders,
    /// The path at which each file was last left out.
    paths_by_id: HashMap<u64, String>,
    pub withdrawals: Vec<Withdrawal>,
    /// All rules without `!` that the ignore files have had.
    pub rules: Vec<String>,
    /// Whether a catch-all rule from the ranch ignores notes that the ranch has. Such a rule is
    /// probably a mistake, so nothing remembers it.
    pub has_foreign_catch_all: bool,
    /// The files that the last scan was the first to miss under every name.
    vanished: HashSet<String>,
    unsaved: BTreeSet<String>,
    /// Whether an unsaved mark has changed by more than an edit of its file.
    has_urgent_mark: bool,
    /// The number of withdrawals and of rules, and the flag, as the journal has them.
    stored: (usize, usize, bool),
}

/// The missing files, which a new file may be although it has another id. Git renames a file by
/// writing a new one, and many editors do that whenever they save.
#[derive(Default)]
pub struct Missing<'a> {
    samples: HashMap<u64, Kind>,
    /// The notes and private files that have just vanished, and whether each is a plain note.
    excerpts: HashMap<u64, (Kind, bool)>,
    /// The excerpts of these and of all packed files, with the names of their files.
    named_excerpts: HashMap<(u64, &'a str), Kind>,
    /// The same files, because an edit may leave no excerpt, and all missing secrets.
    names: HashMap<&'a str, Kind>,
    /// The extensions of the files that have just vanished with unknown contents. Any new file with
    /// one of them may be a copy.
    extensions: HashMap<String, Kind>,
}

impl Memory {
    pub fn kind_at(&self, path: &str) -> Option<Kind> {
        self.marks.get(path).map(Mark::kind).or_else(|| self.folders.kind_at(path))
    }

    /// The stronger one of the marks of a file's path and id.
    pub fn kind_of(&self, path: &str, id: u64, is_synced: bool) -> Option<Kind> {
        let may_be_saved = is_synced || names::is_document(path);
        let earlier = self.path_of(id).filter(|it| !(may_be_saved && is_temporary_file(it, path)));
        earlier.and_then(|it| self.kind_at(it)).max(self.kind_at(path))
    }

    /// The innermost folder of a path that was left out.
    pub fn folder_around<'a>(&self, path: &'a str) -> Option<(&'a str, Kind)> {
        names::folders_of(path).rev().find_map(|it| Some((it, self.kind_at(&path[..=it.len()])?)))
    }

    pub fn has_file(&self, id: u64) -> bool {
        self.paths_by_id.contains_key(&id)
    }

    /// The path at which a file was last left out.
    pub fn path_of(&self, id: u64) -> Option<&str> {
        self.paths_by_id.get(&id).map(String::as_str)
    }

    /// The paths of the private files that have just vanished, by their names and sizes.
    pub fn vanished(&self) -> HashMap<(&str, u64), &str> {
        let marks = self.vanished.iter().filter_map(|path| self.marks.get_key_value(path));
        let private = marks.filter(|(_, mark)| mark.kind() >= Kind::Private && mark.size > 0);
        private.map(|(path, mark)| ((names::file_name(path), mark.size), path.as_str())).collect()
    }

    pub fn missing(&self, local: &impl Local, is_secret: impl Fn(&str) -> bool) -> Missing<'_> {
        let mut missing = Missing::default();
        for (path, mark) in self.marks.iter().filter(|(_, it)| it.missing_since_s.is_some()) {
            let (kind, name) = (mark.kind(), names::file_name(path));
            if kind == Kind::Shared {
                continue;
            }
            let (is_private, is_note) = (kind >= Kind::Private, names::is_document(name));
            // A backup such as `diary.md.orig` has a note's text.
            let is_backup =
                name.match_indices(['.', '~']).any(|it| names::is_document(&name[..it.0]));
            if mark.sample != 0 && (mark.id == 0 || self.path_of(mark.id) == Some(path.as_str())) {
                missing.samples.insert(mark.sample, kind);
            }
            let is_gone = self.vanished.contains(path);
            // Nobody has seen the last contents of a packed file. Only a tool's are of no concern.
            let is_unsure = is_gone && mark.may_be_edited && !names::is_generated(path);
            // A scan also misses the files of a huge folder that exceed its budget.
            if is_unsure && local.read_start(path, 1).is_empty() {
                let strongest = missing.extensions.entry(extension(path)).or_insert(kind);
                *strongest = kind.max(*strongest);
            }
            let has_vanished = is_gone && (is_private || is_note || is_backup || is_unsure);
            if has_vanished && mark.excerpt != 0 {
                let is_plain_note = is_note && !is_secret(path);
                missing.excerpts.insert(mark.excerpt, (kind, is_plain_note));
            }
            if (has_vanished || (is_gone && mark.may_be_edited)) && mark.excerpt != 0 {
                missing.named_excerpts.insert((mark.excerpt, name), kind);
            }
            // The trash and git-ignored folders are emptied in bulk, and have common names.
            let is_bulk =
                names::is_in_trash(path) || (!is_private && self.folder_around(path).is_some());
            if (has_vanished && !is_bulk) || (is_private && !is_note && is_secret(path)) {
                missing.names.insert(name, kind);
            }
        }
        missing
    }

    /// Dates the marks whose files a scan has not found, and drops the old ones.
    pub fn note_missing(&mut self, scanned: &Selection, files: &[(String, Stat)], now_s: u64) {
        self.vanished.clear();
        if self.marks.is_empty() {
            return;
        }
        let found: HashSet<_> = files.iter().map(|(path, _)| path.as_str()).collect();
        let ids = LazyCell::new(|| files.iter().map(|(_, it)| it.id).collect::<HashSet<_>>());
        let mut changes = Vec::new();
        let is_scanned_file = |path: &str| !path.ends_with('/') && scanned.contains(path);
        for (path, mark) in self.marks.iter().filter(|(path, _)| is_scanned_file(path)) {
            let next = match mark.missing_since_s {
                _ if found.contains(path.as_str()) => continue,
                None => {
                    if mark.id == 0 || !ids.contains(&mark.id) {
                        self.vanished.insert(path.clone());
                    }
                    Some(Mark { missing_since_s: Some(now_s), ..mark.clone() })
                }
                Some(since_s) if now_s.saturating_sub(since_s) > self.kept_s(path) => None,
                Some(_) => continue,
            };
            changes.push((path.clone(), next));
        }
        for (path, mark) in changes {
            self.set(&path, mark);
        }
    }

    fn kept_s(&self, path: &str) -> u64 {
        if self.folder_around(path).is_some() { KEPT_IN_FOLDER_S } else { KEPT_S }
    }

    pub fn mark(&mut self, local: &impl Local, path: &str, kind: Kind, file: &Stat) {
        let Stat { id, size, modified_ms, .. } = *file;
        let known = self.marks.get(path).filter(|old| {
            (old.id, old.size, old.modified_ms) == (id, size, modified_ms) && old.sample != 0
        });
        let read = || {
            let start = local.read_start(path, SAMPLE_BYTES);
            (sample(&start, size), excerpt(&start))
        };
        let (sample, excerpt) = known.map_or_else(read, |old| (old.sample, old.excerpt));
        let kind = kind.into();
        let mark = Mark { kind, id, size, modified_ms, sample, excerpt, ..Mark::default() };
        self.set(path, Some(mark));
    }

    /// Moves the marks of some files into their folder's pack.
    pub fn pack(&mut self, folder: &str, pack: Pack, files: &[&str]) {
        let mut by_name = BTreeMap::new();
        for path in files {
            let mark = self.marks.get(*path).cloned();
            by_name.extend(mark.map(|mark| (names::file_name(path).to_owned(), mark)));
            self.set(path, None);
        }
        let (files, marks) = (files.len() as u32, Marks { by_name }.encode_to_vec().into());
        self.set_pack(folder, Some(Pack { files, marks, ..pack }));
    }

    /// Takes the marks out of some packs, so that the next scan lists their folders.
    pub fn unpack(&mut self, mut is_outdated: impl FnMut(&str, &Pack) -> bool) {
        let outdated = self.folders.iter().filter(|(folder, pack)| is_outdated(folder, pack));
        for folder in outdated.map(|(folder, _)| folder.to_owned()).collect::<Vec<_>>() {
            self.set_pack(&folder, None);
        }
    }

    fn set_pack(&mut self, folder: &str, pack: Option<Pack>) {
        for (name, mark) in self.folders.set(folder.to_owned(), pack).unwrap_or_default().marks() {
            let path = format!("{folder}/{name}");
            // Release 0.8.0 may have marked the file again.
            if !self.marks.contains_key(&path) {
                self.set(&path, Some(Mark { may_be_edited: true, ..mark }));
            }
        }
    }

    /// Unpacks the files with these ids. They have a further link, or have moved during the scan.
    pub fn unpack_files(&mut self, ids: impl Iterator<Item = u64>) {
        let unknown = ids.filter(|id| !self.has_file(*id));
        let holders: HashSet<_> = unknown.filter_map(|id| self.folders.holder_of(id)).collect();
        if !holders.is_empty() {
            self.unpack(|folder, _| holders.contains(&known_folders::hash(folder)));
        }
    }

    pub fn mark_folder(&mut self, folder: &str, kind: Kind) {
        let path = format!("{folder}/");
        if self.kind_at(&path) < Some(kind) {
            self.set(&path, Some(Mark { kind: kind.into(), ..Mark::default() }));
        }
    }

    /// Forgets a file that may be synced, under its earlier path too.
    pub fn release(&mut self, path: &str, id: u64) {
        self.set(path, None);
        if let Some(earlier) = self.paths_by_id.get(&id).cloned() {
            let mark =
                self.marks.get(&earlier).map(|mark| Mark { id: 0, sample: 0, ..mark.clone() });
            self.set(&earlier, mark);
        }
    }

    fn set(&mut self, path: &str, mark: Option<Mark>) {
        if self.marks.get(path) == mark.as_ref() {
            return;
        }
        self.unsaved.insert(path.to_owned());
        let identity = |it: &Mark| (it.kind, it.id, it.missing_since_s);
        self.has_urgent_mark |= self.marks.get(path).map(identity) != mark.as_ref().map(identity);
        if let Some(old) = self.marks.remove(path)
            && self.paths_by_id.get(&old.id).is_some_and(|it| it == path)
        {
            self.paths_by_id.remove(&old.id);
        }
        let Some(mark) = mark else { return };
        let is_newest = mark.missing_since_s.is_none() || !self.has_file(mark.id);
        if mark.id != 0 && is_newest {
            self.paths_by_id.insert(mark.id, path.to_owned());
        }
        self.marks.insert(path.to_owned(), mark);
    }

    pub fn count(&self) -> usize {
        self.marks.len() + self.folders.iter().len()
    }

    fn extent(&self) -> (usize, usize, bool) {
        (self.withdrawals.len(), self.rules.len(), self.has_foreign_catch_all)
    }

    pub fn is_saved(&self) -> bool {
        self.unsaved.is_empty() && !self.is_urgent()
    }

    /// Whether the changes must not wait for the next run. A growing log file can wait.
    pub fn is_urgent(&self) -> bool {
        self.has_urgent_mark || self.stored != self.extent() || !self.folders.is_saved()
    }

    /// The changes since [`Memory::set_saved`], or everything.
    pub fn changes(&self, is_complete: bool) -> Changes {
        let change =
            |path: &String| MarkChange { path: path.clone(), mark: self.marks.get(path).cloned() };
        let (marks, first) = if is_complete {
            (self.marks.keys().map(change).collect(), 0)
        } else {
            (self.unsaved.iter().map(change).collect(), self.stored.0)
        };
        let withdrawals = self.withdrawals[first..].to_vec();
        let rules = self.rules[if is_complete { 0 } else { self.stored.1 }..].to_vec();
        let (has_foreign_catch_all, packs) =
            (self.has_foreign_catch_all, self.folders.changes(is_complete));
        Changes { marks, withdrawals, has_foreign_catch_all, rules, packs }
    }

    pub fn set_saved(&mut self) {
        self.unsaved.clear();
        self.folders.set_saved();
        self.has_urgent_mark = false;
        self.stored = self.extent();
    }

    pub fn replay(&mut self, changes: Changes) {
        for MarkChange { path, mark } in changes.marks {
            self.set(&path, mark);
        }
        self.folders.replay(changes.packs);
        self.withdrawals.extend(changes.withdrawals);
        self.rules.extend(changes.rules);
        self.has_foreign_catch_all = changes.has_foreign_catch_all;
        self.set_saved();
    }
}

impl Missing<'_> {
    /// The mark of a missing file that this one equals. If it `is_new`, it may also be an edit.
    pub fn find(&self, local: &impl Local, path: &str, file: &Stat, is_new: bool) -> Option<Kind> {
        let name = names::file_name(path);
        let may_be_guessed = is_new && names::gitignore_folder(path).is_none();
        let named = self.names.get(name).filter(|_| may_be_guessed);
        if self.samples.is_empty() && self.extensions.is_empty() {
            return named.copied();
        }
        let may_be_edit = is_new && !self.named_excerpts.is_empty();
        // An edit may have added text above the excerpt.
        let start = local.read_start(path, SAMPLE_BYTES * if may_be_edit { 4 } else { 1 });
        let windows = start.windows(EXCERPT_BYTES).take_while(|_| may_be_edit);
        // Notes with different names that share a line usually come from one template.
        let may_be_new_note = names::is_document(path) && !names::is_in_trash(path);
        let edited = windows.map(xxh3_64).filter_map(|excerpt| {
            let any = self.excerpts.get(&excerpt).filter(|it| !(it.1 && may_be_new_note));
            any.map(|(kind, _)| kind).max(self.named_excerpts.get(&(excerpt, name)))
        });
        let alike = self.extensions.get(&extension(path));
        let alike = alike.filter(|_| may_be_guessed && file.size > 0);
        let equal = self.samples.get(&sample(&start, file.size));
        edited.chain(named).chain(alike).chain(equal).copied().max()
    }
}

/// A file's extension in lower case; empty if it has none.
fn extension(path: &str) -> String {
    names::file_name(path).rsplit_once('.').map_or("", |(_, it)| it).to_lowercase()
}

/// A hash of a file's size and start. It is 0 for an empty file, which resembles no other.
fn sample(start: &[u8], size: u64) -> u64 {
    if size == 0 { 0 } else { xxh3_64_with_seed(&start[..start.len().min(SAMPLE_BYTES)], size) }
}

/// A hash of the middle of a text's longest line, which is the least likely to be from a template.
/// It is 0 if all lines are short, and for binary files, whose headers are alike.
fn excerpt(start: &[u8]) -> u64 {
    let longest = start.split(|byte| *byte == b'\n').max_by_key(|line| line.len());
    let line = longest.filter(|line| line.len() >= EXCERPT_BYTES && !start.contains(&0));
    line.map_or(0, |line| xxh3_64(&line[(line.len() - EXCERPT_BYTES) / 2..][..EXCERPT_BYTES]))
}

/// Whether a program has saved a file under this earlier path, in order to rename it.
fn is_temporary_file(earlier: &str, path: &str) -> bool {
    let (old, new) = (names::file_name(earlier), names::file_name(path));
    let suffix = old.trim_start_matches('.').strip_prefix(new);
    names::folders_of(earlier).next_back() == names::folders_of(path).next_back()
        && old != new
        && (names::has_extension(old, &["tmp"]) || suffix == Some(".new"))
}
