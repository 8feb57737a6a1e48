//! What a folder remembers about privacy between its runs: the files and folders that it has left
//! out, and the ignore rules that it has had. A stored field must keep its number.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use prost::{Enumeration, Message};
use xxhash_rust::xxh3::xxh3_64_with_seed;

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

/// A file or folder that was left out. Earlier releases have used fields 6, 8 and 9.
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
    /// Whether no rule has listed the path, so that it is free once the file has left.
    #[prost(bool, tag = "10")]
    is_visitor: bool,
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
    /// All rules without `!` that the ignore files have had, and all that have followed a folder.
    pub rules: Vec<String>,
    /// Whether a catch-all rule from the ranch ignores notes that the ranch has. Such a rule is
    /// probably a mistake, so nothing remembers it.
    pub has_foreign_catch_all: bool,
    /// The files that this run was the first to miss under every name.
    pub vanished: HashSet<String>,
    unsaved: BTreeSet<String>,
    /// Whether an unsaved mark has changed by more than an edit of its file.
    has_urgent_mark: bool,
    /// The number of withdrawals and of rules, and the flag, as the journal has them.
    stored: (usize, usize, bool),
}

/// The missing files, which a new file may be although it has another id. Git renames a file by
/// writing a new one, many editors do that whenever they save, and Windows has no ids.
#[derive(Default)]
pub struct Missing<'a> {
    samples: HashMap<u64, Kind>,
    /// The files that have vanished in this run, with their paths, by their names.
    vanished: HashMap<&'a str, (&'a str, &'a Mark)>,
    /// The strongest mark among them.
    strongest: Option<Kind>,
}

impl Memory {
    pub fn kind_at(&self, path: &str) -> Option<Kind> {
        let Some(mark) = self.marks.get(path) else { return self.folders.kind_at(path) };
        let has_left = mark.missing_since_s.is_some() && !self.vanished.contains(path);
        (!(mark.is_visitor && has_left)).then_some(mark.kind())
    }

    /// The mark of the file with this id, wherever it is.
    pub fn kind_by_id(&self, id: u64) -> Option<Kind> {
        self.marks.get(self.path_of(id)?).map(Mark::kind)
    }

    /// The stronger one of the marks of a file's path and id.
    pub fn kind_of(&self, path: &str, id: u64, is_synced: bool) -> Option<Kind> {
        let is_saved = (is_synced || names::is_document(path))
            && self.path_of(id).is_some_and(|earlier| is_temporary_file(earlier, path));
        self.kind_by_id(id).filter(|_| !is_saved).max(self.kind_at(path))
    }

    /// The innermost folder of a path that was left out.
    pub fn folder_around<'a>(&self, path: &'a str) -> Option<(&'a str, Kind)> {
        names::folders_of(path).rev().find_map(|it| Some((it, self.kind_at(&path[..=it.len()])?)))
    }

    pub fn has_file(&self, id: u64) -> bool {
        self.paths_by_id.contains_key(&id)
    }

    /// Whether the last scan of a path has left out this file there.
    pub fn has_seen(&self, path: &str, id: u64) -> bool {
        self.marks.get(path).is_some_and(|mark| mark.id == id && mark.missing_since_s.is_none())
    }

    /// The path at which a file was last left out.
    pub fn path_of(&self, id: u64) -> Option<&str> {
        self.paths_by_id.get(&id).map(String::as_str)
    }

    /// The paths of the marks that have changed since they were saved, or of all.
    pub fn paths(&self, is_complete: bool) -> impl Iterator<Item = &String> {
        let all = self.marks.keys().take_while(move |_| is_complete);
        all.chain(&self.unsaved)
            .filter(|path| self.marks.get(*path).is_some_and(|mark| mark.missing_since_s.is_none()))
    }

    /// Whether a folder, or something in it, has a mark.
    pub fn has_below(&self, folder: &str) -> bool {
        self.marks.range(format!("{folder}/")..format!("{folder}0")).next().is_some()
    }

    pub fn missing(&self) -> Missing<'_> {
        let mut missing = Missing::default();
        let marks = self.marks.iter().filter(|(_, it)| it.missing_since_s.is_some());
        let mut marks: Vec<_> = marks.filter(|(_, it)| it.kind() > Kind::Shared).collect();
        marks.sort_by_key(|(_, mark)| mark.kind);
        for (path, mark) in marks {
            let latest = self.path_of(mark.id).and_then(|it| self.marks.get(it));
            if mark.sample != 0 && latest.is_none_or(|it| it.missing_since_s.is_some()) {
                missing.samples.insert(mark.sample, mark.kind());
            }
            if self.vanished.contains(path) {
                missing.vanished.insert(names::file_name(path), (path, mark));
                missing.strongest = Some(mark.kind());
            }
        }
        missing
    }

    /// Dates the marks whose files a scan has not found, and drops the old ones. Returns whether a
    /// path will be free after this run, although an editor may be replacing its file.
    pub fn note_missing(
        &mut self,
        scanned: &Selection,
        files: &[(String, Stat)],
        now_s: u64,
    ) -> bool {
        let found = LazyCell::new(|| files.iter().map(|(path, _)| path).collect::<HashSet<_>>());
        let ids = LazyCell::new(|| files.iter().map(|(_, it)| it.id).collect::<HashSet<_>>());
        let (mut changes, mut discarded, mut is_freed) = (Vec::new(), HashSet::new(), false);
        let is_scanned_file = |path: &str| !path.ends_with('/') && scanned.contains(path);
        for (path, mark) in self.marks.iter().filter(|(path, _)| is_scanned_file(path)) {
            let next = match mark.missing_since_s {
                _ if found.contains(path) => continue,
                // The mark at its new path gets its contents.
                None if mark.id != 0 && ids.contains(&mark.id) => {
                    Some(Mark { missing_since_s: Some(now_s), sample: 0, ..mark.clone() })
                }
                None => {
                    self.vanished.insert(path.clone());
                    discarded.extend(names::is_in_trash(path).then_some(mark.sample));
                    is_freed |= mark.is_visitor;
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
        // The paths that a discarded file has had before the trash forget its contents too.
        for (path, mark) in self.marks.iter_mut().take_while(|_| !discarded.is_empty()) {
            if mark.missing_since_s.is_some() && discarded.contains(&mark.sample) {
                mark.sample = 0;
                self.unsaved.insert(path.clone());
            }
        }
        is_freed
    }

    /// In a copy of the folder, a missing file has not left its path: it may yet arrive.
    pub fn adopt_copy(&mut self) {
        self.marks.values_mut().for_each(|it| it.is_visitor &= it.missing_since_s.is_some());
    }

    fn kept_s(&self, path: &str) -> u64 {
        if self.folder_around(path).is_some() { KEPT_IN_FOLDER_S } else { KEPT_S }
    }

    /// `is_listed` is false if only the memory leaves the file out.
    pub fn mark(
        &mut self,
        local: &impl Local,
        path: &str,
        kind: Kind,
        file: &Stat,
        is_listed: bool,
    ) {
        let (Stat { id, size, modified_ms, .. }, old) = (*file, self.marks.get(path));
        let known = old.filter(|it| (it.id, it.size, it.modified_ms) == (id, size, modified_ms));
        let known = known.map(|it| it.sample).filter(|sample| *sample != 0);
        let sample = known.unwrap_or_else(|| sample(local, path, size));
        // The contents of a file in a trash are forgotten, and git may bring it back.
        let is_visitor =
            !is_listed && !names::is_in_trash(path) && old.is_none_or(|it| it.is_visitor);
        let (kind, missing_since_s) = (kind.into(), None);
        let mark = Mark { kind, id, size, modified_ms, missing_since_s, sample, is_visitor };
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
                self.set(&path, Some(mark));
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

impl<'a> Missing<'a> {
    /// The mark of a missing file that has the contents of this one.
    pub fn with_contents(&self, local: &impl Local, path: &str, file: &Stat) -> Option<Kind> {
        let samples = Some(&self.samples).filter(|it| !it.is_empty())?;
        samples.get(&sample(local, path, file.size)).copied()
    }

    /// The mark of a file that may have become this new one in the present run.
    pub fn before(&self, path: &str) -> Option<Kind> {
        if names::is_in_trash(path) {
            return self.strongest;
        }
        let (_, mark) = self.vanished.get(names::file_name(path))?;
        names::gitignore_folder(path).is_none().then_some(mark.kind())
    }

    /// The path and size of a file with this name that has vanished in the present run.
    pub fn named(&self, name: &str) -> Option<(&'a str, u64)> {
        self.vanished.get(name).map(|(path, mark)| (*path, mark.size))
    }
}

/// A hash of a file's size and start. It is 0 for an empty file, which resembles no other.
fn sample(local: &impl Local, path: &str, size: u64) -> u64 {
    if size == 0 { 0 } else { xxh3_64_with_seed(&local.read_start(path, SAMPLE_BYTES), size) }
}

/// Whether a program has saved a file under this earlier path, in order to rename it.
fn is_temporary_file(earlier: &str, path: &str) -> bool {
    let (old, new) = (names::file_name(earlier), names::file_name(path));
    let suffix = old.trim_start_matches('.').strip_prefix(new);
    names::folders_of(earlier).next_back() == names::folders_of(path).next_back()
        && old != new
        && (names::has_extension(old, &["tmp"]) || suffix == Some(".new"))
}
