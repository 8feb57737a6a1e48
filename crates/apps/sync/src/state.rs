//! What a sync remembers between its runs, and the format in which it is stored.
//!
//! The file is a journal of commits: `length u32, XXH3 u64, Commit`. The first commit has all rows,
//! and each later one has the rows that changed. So a commit costs what has changed, and a crash
//! loses at most the last one.
//!
//! A state describes one folder on one disk. In a copy, any file may be missing or outdated without
//! anybody having changed it. So a synced version counts there only once a scan has found it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use prost::Message;
use ranch_api::secrets::RULES_JSON;
use ranch_proto::phext::DEFAULT_PHEXT;
use xxhash_rust::xxh3::xxh3_64;

use crate::compat;
use crate::earlier::{EarlierVersions, fingerprint};
use crate::error::SyncError;
use crate::local::{Home, Local};
use crate::names;
use crate::privacy::memory::{self, Memory};
use crate::remote::{FolderMove, Identity};
use crate::report::Problem;
use crate::trees::{Digest, LocalFile, RemoteFile, Row, Synced, Trees};

/// Version of the format.
const FORMAT: u32 = 1;
/// The version of a commit with packed marks. A release that overlooked them would upload their
/// files, so it must refuse the folder.
const PACKED_FORMAT: u32 = 2;
const HEADER_BYTES: usize = 12;
/// The journal is rewritten when it has twice as many entries as the trees have rows, plus these.
const SPARE_ENTRIES: usize = 1_000;

/// The scrolls that belong to a folder.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Location {
    #[prost(string, tag = "1")]
    pub phext: String,
    /// Beginning of their paths, which ends with `/` unless it is empty.
    #[prost(string, tag = "2")]
    pub prefix: String,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.phext == DEFAULT_PHEXT {
            let folder = if self.prefix.is_empty() { "/" } else { &self.prefix };
            return write!(f, "{folder} in the ranch");
        }
        let place = if self.prefix.is_empty() { "" } else { " in " };
        write!(f, "{}{place}the phext {}", self.prefix, self.phext)
    }
}

/// The part of the state that each commit stores as a whole.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Head {
    #[prost(message, optional, tag = "1")]
    pub location: Option<Location>,
    #[prost(message, optional, tag = "2")]
    pub identity: Option<Identity>,
    /// The remote tree has all changes up to this revision.
    #[prost(uint64, tag = "3")]
    pub cursor: u64,
    /// The highest revision that the ranch has returned.
    #[prost(uint64, tag = "4")]
    pub latest: u64,
    #[prost(message, optional, tag = "5")]
    pub anchor: Option<Anchor>,
    #[prost(message, repeated, tag = "6")]
    pub intents: Vec<Intent>,
    #[prost(message, required, tag = "7")]
    pub lost_files: Losses,
    #[prost(message, required, tag = "8")]
    pub lost_scrolls: Losses,
    /// A hash of the rules with which the files were searched for secrets.
    #[prost(fixed64, tag = "9")]
    pub secret_rules: u64,
    /// A hash of the paths that lacked consent in the last run.
    #[prost(fixed64, tag = "10")]
    pub named: u64,
    /// When a synced version was last marked as damaged, in seconds since the Unix epoch.
    #[prost(uint64, optional, tag = "11")]
    pub last_damage_s: Option<u64>,
    #[prost(message, repeated, tag = "12")]
    pub uploads: Vec<OpenUpload>,
    /// See [`compat::follows_gitignore`].
    #[prost(bool, tag = "13")]
    pub follows_gitignore: bool,
    /// Whether [`Row::is_exempt`] is up to date. Releases up to 0.6.0 drop this flag.
    #[prost(bool, tag = "14")]
    pub knows_exemptions: bool,
    /// Whether it also covers all of git's configuration. Releases up to 0.7.0 drop this flag.
    #[prost(bool, tag = "15")]
    pub knows_git_config: bool,
    /// The folder moves among the changes that no plan has dealt with yet, by revision.
    #[prost(btree_map = "uint64, message", tag = "20")]
    pub folder_moves: BTreeMap<u64, FolderMove>,
    /// The folder in which the commit was made. Releases up to 0.9.0 drop it.
    #[prost(message, required, tag = "21")]
    pub home: Home,
}

/// A large file of which the ranch may have parts.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct OpenUpload {
    #[prost(string, tag = "1")]
    pub path: String,
    #[prost(message, required, tag = "2")]
    pub digest: Digest,
    #[prost(string, tag = "3")]
    pub checksum: String,
}

/// What the sync has recently deleted on one side. A mass deletion can arrive in many parts.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Losses {
    /// Each deletion adds one, and each later creation subtracts one.
    #[prost(uint64, tag = "1")]
    pub count: u64,
    /// The time of the last deletion, in seconds since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub last_s: u64,
}

/// The latest write of an existing scroll. A cluster whose disks were rolled back lacks it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Anchor {
    #[prost(string, tag = "1")]
    pub path: String,
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// Empty if unknown.
    #[prost(string, tag = "3")]
    pub modified: String,
}

/// An action that is stored before it begins, so that the next run can find out whether it was
/// carried out. Otherwise the sync would take its own change for that of somebody else.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Intent {
    #[prost(string, tag = "1")]
    pub path: String,
    /// The synced version afterwards; `None` for the deletion of the scroll. For an upload, its
    /// revision is one that precedes the upload.
    #[prost(message, optional, tag = "2")]
    pub synced: Option<Synced>,
    /// The digest of the file afterwards; `None` if the action changes the scroll.
    #[prost(message, optional, tag = "3")]
    pub written: Option<Digest>,
    /// The source, if the action is a move.
    #[prost(string, optional, tag = "4")]
    pub moved_from: Option<String>,
    /// The [id](Row::file_id) of the file that is uploaded or moved; 0 if unknown.
    #[prost(fixed64, tag = "5")]
    pub file_id: u64,
}

impl Intent {
    /// A file's removal is stored as a move to its own path, which earlier releases ignore.
    pub fn removal(path: &str) -> Self {
        Self { moved_from: Some(path.to_owned()), ..Self::new(path) }
    }

    pub fn new(path: &str) -> Self {
        Self { path: path.to_owned(), ..Self::default() }
    }
}

type FolderIds = BTreeMap<String, u64>;

#[derive(Message)]
struct Commit {
    #[prost(uint32, tag = "1")]
    format: u32,
    #[prost(message, required, tag = "2")]
    head: Head,
    #[prost(message, repeated, tag = "3")]
    entries: Vec<Entry>,
    /// The fingerprints of earlier versions that the previous commits lack.
    #[prost(fixed64, repeated, tag = "4")]
    earlier: Vec<u64>,
    /// Releases up to 0.6.0 neither write nor read this.
    #[prost(message, optional, tag = "5")]
    memory: Option<memory::Changes>,
    /// The ids that the previous commits lack. Releases up to 0.8.0 neither write nor read them.
    #[prost(btree_map = "string, fixed64", tag = "10")]
    folder_ids: FolderIds,
}

#[derive(Message)]
struct Entry {
    #[prost(string, tag = "1")]
    path: String,
    #[prost(message, required, tag = "2")]
    row: Row,
}

#[derive(Debug, Default)]
pub struct State {
    pub(crate) head: Head,
    pub(crate) trees: Trees,
    pub(crate) earlier: EarlierVersions,
    /// As it was loaded. The engine takes it.
    pub(crate) memory: Memory,
    /// The [id](Local::folder_id) of the last folder with files at each path. It stays when the
    /// folder is gone, so that the folder is recognized under a new name.
    pub(crate) folder_ids: FolderIds,
    /// Whether this process has asked for the ids that an earlier release has not stored.
    has_completed_ids: bool,
    /// The folders in which the journal was written. A tool may replace it under a running sync,
    /// which then appends to another folder's commits.
    homes: Vec<Home>,
    stored_head: Head,
    /// Number of earlier versions in the journal.
    stored_earlier: usize,
    /// Entries in the journal; `None` if it must be rewritten before anything is appended.
    stored_entries: Option<usize>,
}

impl State {
    pub fn load(local: &mut impl Local) -> Result<Self, SyncError> {
        let journal = local.read_state()?;
        if journal.is_empty() {
            return Ok(Self::recover(&*local));
        }
        let mut state = Self::default();
        state.replay_journal(&journal.into())?;
        state.stored_head = state.head.clone();
        state.head.home = local.identify();
        if state.homes.iter().any(|home| home.differs_from(state.head.home)) {
            state.adopt_copy();
        }
        Ok(state)
    }

    /// Drops what holds only in the original folder.
    fn adopt_copy(&mut self) {
        self.trees.update_all(|_, row| {
            row.local = row.local.map(|it| LocalFile { stamp: 0, is_executable: None, ..it });
            if let Some(synced) = &mut row.synced {
                (synced.is_copied, synced.is_suspended) = (true, true);
                (synced.were_executable, synced.displaced_id) = (None, 0);
            }
        });
        self.memory.adopt_copy();
        self.head.intents.clear();
        self.head.uploads.clear();
        self.stored_entries = None;
    }

    /// Replaces a missing or damaged state. The new one knows the folder's files and what was left
    /// out, but no scrolls, so the next run deletes nothing.
    pub fn recover(local: &impl Local) -> Self {
        let mut spare = Self::default();
        // If the copy is damaged too, its first commits still keep files out.
        let _ = spare.replay_journal(&local.read_spare_state().into());
        let Self { mut trees, memory, .. } = spare;
        trees.update_all(|_, row| (row.remote, row.synced) = (None, None));
        let head = Head { home: local.identify(), ..Head::default() };
        Self { head, trees, memory, ..Self::default() }
    }

    fn replay_journal(&mut self, journal: &Bytes) -> Result<(), SyncError> {
        let mut rest = &journal[..];
        while !rest.is_empty() {
            let (commit, after) = split_commit(rest);
            let Some(commit) = commit else {
                // Only an append can be interrupted. A power failure may leave zeros after it.
                if self.stored_entries.is_none() || after.iter().any(|byte| *byte != 0) {
                    return Err(SyncError::DamagedState);
                }
                self.stored_entries = None;
                break;
            };
            self.replay(journal.slice_ref(commit))?;
            rest = after;
        }
        Ok(())
    }

    fn replay(&mut self, commit: Bytes) -> Result<(), SyncError> {
        let is_known = |commit: &Commit| matches!(commit.format, FORMAT | PACKED_FORMAT);
        let commit = Commit::decode(commit).ok().filter(is_known);
        let Commit { head, entries, earlier, memory, folder_ids, .. } =
            commit.ok_or(SyncError::NewerState)?;
        self.folder_ids.extend(folder_ids);
        let mut count = self.stored_entries.unwrap_or(0) + entries.len() + 1;
        if let Some(changes) = memory {
            count += changes.count();
            self.memory.replay(changes);
        }
        let rows = entries.into_iter().map(|entry| (entry.path, entry.row));
        if self.stored_entries.is_none() {
            self.trees = rows.collect();
        } else {
            rows.for_each(|(path, row)| self.trees.load(path, row));
        }
        for fingerprint in earlier {
            self.earlier.add(fingerprint);
        }
        self.stored_earlier = self.earlier.as_slice().len();
        if !self.homes.contains(&head.home) {
            self.homes.push(head.home);
        }
        (self.head, self.stored_entries) = (head, Some(count));
        Ok(())
    }

    /// The scrolls with which the folder was last synced.
    pub fn location(&self) -> Option<&Location> {
        self.head.location.as_ref()
    }

    /// Whether a watching sync has held changes for a person's decision.
    pub fn has_question(&self) -> bool {
        self.trees.iter().any(|(_, row)| row.is_undecided())
    }

    /// Records that the file descends from this version of the scroll.
    pub(crate) fn record_scroll(&mut self, path: &str, synced: Synced) {
        let replaced = self.trees.get(path).synced.filter(|it| it.digest != synced.digest);
        if let Some(replaced) = replaced.filter(|_| !names::is_window_state(path)) {
            self.earlier.add(fingerprint(path, replaced.digest));
        }
        let scroll = RemoteFile { revision: synced.revision, size: synced.size };
        self.trees.update(path, |row| {
            // The scroll may have been written again during a long download.
            let newer = row.remote.filter(|known| known.revision > scroll.revision);
            (row.remote, row.synced) = (newer.or(Some(scroll)), Some(synced));
        });
        self.head.latest = self.head.latest.max(synced.revision);
    }

    /// Makes the next scan read all files, if another version has searched them for secrets.
    pub(crate) fn apply_secret_rules(&mut self) {
        let rules = xxh3_64(RULES_JSON.as_bytes());
        if std::mem::replace(&mut self.head.secret_rules, rules) != rules {
            self.trees.update_all(|_, row| {
                row.local = row.local.map(|file| LocalFile { stamp: 0, ..file });
            });
        }
    }

    /// Stores which paths are named once, and returns whether the last run has had the same ones.
    pub(crate) fn remember_named(&mut self, problems: &BTreeMap<String, Problem>) -> bool {
        let paths = problems.iter().filter(|(_, problem)| problem.is_named_once());
        let named = paths.fold(0, |hash, (path, _)| hash ^ xxh3_64(path.as_bytes()));
        std::mem::replace(&mut self.head.named, named) == named
    }

    /// Updates the ids of the folders whose files have changed, and returns the new ones.
    fn read_folder_ids(&mut self, local: &impl Local, memory: &Memory) -> FolderIds {
        let Self { trees, folder_ids, has_completed_ids, .. } = self;
        let changed = trees.unsaved.iter().filter(|path| trees.get(path).local.is_some());
        let changed = changed.chain(memory.paths(!*has_completed_ids));
        let mut folders: BTreeSet<_> = changed.flat_map(|path| names::folders_of(path)).collect();
        if !std::mem::replace(has_completed_ids, true) {
            folders.extend(compat::folders_without_ids(trees, folder_ids));
        }
        let ids = folders.into_iter().filter_map(|it| Some((it.to_owned(), local.folder_id(it)?)));
        ids.filter(|(folder, id)| folder_ids.insert(folder.clone(), *id) != Some(*id)).collect()
    }

    /// Stores all changes durably.
    pub(crate) fn save(
        &mut self,
        local: &mut impl Local,
        memory: &mut Memory,
    ) -> Result<(), SyncError> {
        let ids = self.read_folder_ids(&*local, memory);
        let Trees { unsaved, .. } = &self.trees;
        if unsaved.is_empty()
            && ids.is_empty()
            && self.head == self.stored_head
            && memory.is_saved()
        {
            return Ok(());
        }
        let (rows, changes) = (self.trees.iter().len() + memory.count(), memory.changes(false));
        // If this write fails, it may leave a part of a commit, so the next one must not append.
        let entries =
            self.stored_entries.take().map(|stored| stored + unsaved.len() + changes.count() + 1);
        let entries = entries.filter(|entries| *entries <= 2 * rows + SPARE_ENTRIES);
        let commit = if entries.is_some() {
            let edited = unsaved.iter().map(|path| (path.as_str(), self.trees.get(path)));
            encode(
                &self.head,
                &self.earlier.as_slice()[self.stored_earlier..],
                changes,
                ids,
                edited,
            )
        } else {
            self.earlier.trim(rows);
            self.folder_ids
                .retain(|it, _| self.trees.below(it).next().is_some() || memory.has_below(it));
            let ids = self.folder_ids.clone();
            let all = self.trees.iter().map(|(path, row)| (path, *row));
            encode(&self.head, self.earlier.as_slice(), memory.changes(true), ids, all)
        };
        local.write_state(&commit, entries.is_some())?;
        self.trees.unsaved.clear();
        memory.set_saved();
        self.stored_head = self.head.clone();
        self.stored_earlier = self.earlier.as_slice().len();
        self.stored_entries = Some(entries.unwrap_or(rows + 1));
        Ok(())
    }
}

fn encode<'a>(
    head: &Head,
    earlier: &[u64],
    memory: memory::Changes,
    folder_ids: FolderIds,
    rows: impl Iterator<Item = (&'a str, Row)>,
) -> Vec<u8> {
    let mut bytes = vec![0; HEADER_BYTES];
    let format = if memory.has_packs() { PACKED_FORMAT } else { FORMAT };
    let (head, earlier, memory) = (head.clone(), earlier.to_vec(), Some(memory));
    let commit = Commit { format, head, entries: vec![], earlier, memory, folder_ids };
    bytes.extend(commit.encode_to_vec());
    // One entry at a time, so that no second copy of the trees is in memory.
    for (path, row) in rows {
        prost::encoding::message::encode(3, &Entry { path: path.to_owned(), row }, &mut bytes);
    }
    let (header, commit) = bytes.split_at_mut(HEADER_BYTES);
    header[..4].copy_from_slice(&(commit.len() as u32).to_be_bytes());
    header[4..].copy_from_slice(&xxh3_64(commit).to_be_bytes());
    bytes
}

/// The first commit of a journal if it is intact, and the bytes after it.
fn split_commit(journal: &[u8]) -> (Option<&[u8]>, &[u8]) {
    let split = || {
        let (length, rest) = journal.split_first_chunk()?;
        let (checksum, rest) = rest.split_first_chunk()?;
        let (commit, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        Some(((xxh3_64(commit) == u64::from_be_bytes(*checksum)).then_some(commit), rest))
    };
    split().unwrap_or_default()
}
