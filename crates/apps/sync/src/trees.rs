//! The three trees: local files, remote scrolls, and the synced versions on which both last agreed.
//!
//! One row holds all three versions of a path. Paths are relative to the folder, with `/` and in
//! Unicode's form NFC. The rows are stored as they are, so a field must never change its number.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ffi::OsStr;
use std::fmt;
use std::ops::Bound;
use std::path::Path;

use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use crate::local::Stat;
use crate::names;
use crate::plan::Origin;
use crate::report::Side;

/// The first 128 bits of the BLAKE3 hash of a file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Message)]
pub struct Digest {
    #[prost(fixed64, tag = "1")]
    high: u64,
    #[prost(fixed64, tag = "2")]
    low: u64,
}

impl Digest {
    pub const BYTES: usize = 16;

    pub fn of(contents: &[u8]) -> Self {
        blake3::hash(contents).into()
    }

    pub fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        let number = u128::from_be_bytes(bytes);
        Self { high: (number >> 64) as u64, low: number as u64 }
    }

    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        (u128::from(self.high) << 64 | u128::from(self.low)).to_be_bytes()
    }
}

impl From<blake3::Hash> for Digest {
    fn from(hash: blake3::Hash) -> Self {
        Self::from_bytes(std::array::from_fn(|index| hash.as_bytes()[index]))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}", self.high, self.low)
    }
}

/// A file as it was last read or written.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LocalFile {
    #[prost(message, required, tag = "1")]
    pub digest: Digest,
    #[prost(uint64, tag = "2")]
    pub size: u64,
    /// See [`crate::local::Stat::stamp`].
    #[prost(fixed64, tag = "3")]
    pub stamp: u64,
    /// The time of modification, in seconds since the Unix epoch; 0 if unknown.
    #[prost(uint32, tag = "4")]
    pub modified_s: u32,
    /// Whether the file is older than the one that it has replaced, as a file from a backup is.
    #[prost(bool, tag = "5")]
    pub is_backdated: bool,
    /// See [`crate::local::Stat::is_executable`].
    #[prost(bool, optional, tag = "6")]
    pub is_executable: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RemoteFile {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(uint64, tag = "2")]
    pub size: u64,
}

/// Names a scroll by where it was at some revision, whatever has happened to it since.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Place {
    /// A hash of the path.
    #[prost(fixed64, tag = "1")]
    path: u64,
    #[prost(uint64, tag = "2")]
    pub revision: u64,
}

impl Place {
    pub fn new(path: &str, revision: u64) -> Self {
        Self { path: xxh3_64(path.as_bytes()), revision }
    }
}

/// The latest version from which both the file and the scroll descend.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent, and each is stored")]
pub struct Synced {
    #[prost(message, required, tag = "1")]
    pub digest: Digest,
    #[prost(uint64, tag = "2")]
    pub size: u64,
    /// 0 after a move, until the scroll has been compared with this version.
    #[prost(uint64, tag = "3")]
    pub revision: u64,
    /// Whether the scroll had a time to live when it was read, or has expired.
    #[prost(bool, tag = "4")]
    pub expires: bool,
    /// Whether the file was ignored or skipped. If it is missing afterwards, that is no deletion.
    #[prost(bool, tag = "5")]
    pub is_suspended: bool,
    /// Whether the scroll is outside the scope of the key. It then counts as unchanged.
    #[prost(bool, tag = "6")]
    pub is_hidden: bool,
    /// Whether the contents are a text or have a known format.
    #[prost(bool, tag = "7")]
    pub is_readable: bool,
    /// Whether this version has recently arrived as [damage](crate::Damage). A mass change can
    /// arrive in many parts.
    #[prost(bool, tag = "8")]
    pub is_damaged: bool,
    /// The executable bit of the scroll.
    #[prost(bool, tag = "9")]
    pub is_executable: bool,
    /// The executable bit that the file and the scroll last had in common.
    #[prost(bool, optional, tag = "10")]
    pub were_executable: Option<bool>,
    /// Whether the loss of this version waits for a person's decision.
    #[prost(bool, tag = "11")]
    pub is_undecided: bool,
    /// Identifies the scroll while `revision` is 0.
    #[prost(message, optional, tag = "12")]
    pub before_move: Option<Place>,
    /// The id of this version's file, if another note's file has taken its path; otherwise 0.
    #[prost(fixed64, tag = "13")]
    pub displaced_id: u64,
    /// Whether this version was synced in another copy of the folder, and no scan has found it in
    /// this one. A different file may then be older than this version.
    #[prost(bool, tag = "14")]
    pub is_copied: bool,
}

impl Synced {
    /// The [`Self::displaced_id`] if only equal contents suggest a move, so that it may also be a
    /// copy and an edit. Neither file then continues the scroll, and others' edits are conflicts.
    pub const UNCLEAR_ID: u64 = u64::MAX;

    /// Identifies the scroll of the version at this path, if the state can.
    pub fn place(&self, path: &str) -> Option<Place> {
        (self.revision > 0).then(|| Place::new(path, self.revision)).or(self.before_move)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Row {
    #[prost(message, optional, tag = "1")]
    pub local: Option<LocalFile>,
    #[prost(message, optional, tag = "2")]
    pub remote: Option<RemoteFile>,
    #[prost(message, optional, tag = "3")]
    pub synced: Option<Synced>,
    /// The [id](crate::local::Stat::id) of the last file at this path. It stays when the file is
    /// gone, so that the file is recognized under a new name.
    #[prost(fixed64, tag = "4")]
    pub file_id: u64,
    /// Whether the row has lost its synced version, for example in a conflict.
    #[prost(bool, tag = "5")]
    was_synced: bool,
    /// If the latest change of the scroll is a revert: whether the folder's own key has made it.
    #[prost(bool, optional, tag = "6")]
    pub is_revert_own: Option<bool>,
    /// Whether an earlier release has synced the file although git ignored it. Git's rules then do
    /// not stop it, even if it looks like a secret.
    #[prost(bool, tag = "7")]
    pub is_exempt: bool,
    /// Whether the sync itself has made the file private. Its mode is then no sign of a secret.
    #[prost(bool, tag = "8")]
    pub has_arrived_private: bool,
}

impl Row {
    pub fn is_empty(&self) -> bool {
        self.local.is_none() && self.remote.is_none() && self.synced.is_none()
    }

    /// Whether the path has been synced. As in git, ignore rules then apply only if it is private.
    pub fn is_tracked(&self) -> bool {
        self.synced.is_some() || self.was_synced
    }

    /// Whether either side has a change that the other one lacks.
    pub fn has_change(&self) -> bool {
        self.has_local_change() || self.has_remote_change()
    }

    /// Whether the file was created, changed, displaced or deleted since it was synced.
    pub fn has_local_change(&self) -> bool {
        self.local.map(|file| file.digest) != self.synced.map(|synced| synced.digest)
            || self.displaced_id().is_some()
    }

    /// See [`Synced::displaced_id`].
    pub fn displaced_id(&self) -> Option<u64> {
        self.synced.map(|synced| synced.displaced_id).filter(|id| *id != 0)
    }

    /// See [`Synced::UNCLEAR_ID`].
    pub fn is_unclear(&self) -> bool {
        self.displaced_id() == Some(Synced::UNCLEAR_ID)
    }

    /// The file, unless it has displaced the synced one.
    pub fn own_file(&self) -> Option<LocalFile> {
        self.local.filter(|_| self.displaced_id().is_none())
    }

    /// Whether the synced file was deleted or renamed.
    pub fn has_lost_file(&self) -> bool {
        self.own_file().is_none() && self.synced.is_some_and(|it| !it.is_suspended)
    }

    /// Whether the scroll was created, written or deleted since it was synced.
    pub fn has_remote_change(&self) -> bool {
        self.remote.map(|scroll| scroll.revision) != self.synced.map(|synced| synced.revision)
    }

    /// Whether the scroll of an existing file was deleted or moved since it was synced.
    pub fn has_lost_scroll(&self) -> bool {
        self.local.is_some()
            && self.remote.is_none()
            && self.synced.is_some_and(|it| !it.is_suspended)
    }

    /// Whether the latest change of the scroll is a revert with the folder's key. The folder's
    /// owner has asked for it, so it is no loss.
    pub fn is_own_revert(&self) -> bool {
        self.is_revert_own == Some(true)
    }

    /// See [`Synced::is_undecided`].
    pub fn is_undecided(&self) -> bool {
        self.synced.is_some_and(|synced| synced.is_undecided)
    }

    pub fn has_executable_file(&self) -> bool {
        self.local.is_some_and(|file| file.is_executable == Some(true))
    }

    /// The side that lacks the other side's change of the executable bit.
    pub fn outdated_bit(&self) -> Option<Side> {
        let (file, synced) = (self.local?.is_executable?, self.synced?);
        match synced.were_executable {
            _ if file == synced.is_executable => None,
            Some(common) if common != file => Some(Side::Remote),
            // Version 0.4.0 has synced the file without its bit. The next edit takes the bit along.
            None if file => None,
            _ => Some(Side::Local),
        }
    }

    fn record_common_bit(&mut self) {
        let file = self.local.and_then(|file| file.is_executable);
        if let Some(synced) = self.synced.as_mut().filter(|it| file == Some(it.is_executable)) {
            synced.were_executable = file;
        }
    }

    /// The condition for a write of the scroll; 0 if there is no scroll.
    pub fn remote_revision(&self) -> u64 {
        self.remote.map_or(0, |scroll| scroll.revision)
    }
}

#[derive(Debug, Default)]
pub struct Trees {
    rows: BTreeMap<String, Row>,
    /// Paths whose rows have changed since they were stored.
    pub(crate) unsaved: BTreeSet<String>,
}

impl FromIterator<(String, Row)> for Trees {
    fn from_iter<I: IntoIterator<Item = (String, Row)>>(rows: I) -> Self {
        Self { rows: rows.into_iter().collect(), unsaved: BTreeSet::new() }
    }
}

impl Trees {
    /// The row of a path, which is empty if no tree has the path.
    pub fn get(&self, path: &str) -> Row {
        self.rows.get(path).copied().unwrap_or_default()
    }

    /// Changes a row, and returns whether it differs afterwards.
    pub fn update(&mut self, path: &str, change: impl FnOnce(&mut Row)) -> bool {
        let before = self.get(path);
        let mut row = before;
        change(&mut row);
        row.was_synced = row.synced.is_none() && before.is_tracked();
        row.record_common_bit();
        if row.is_empty() {
            row = Row::default();
        }
        if row != before {
            self.load(path.to_owned(), row);
            self.unsaved.insert(path.to_owned());
        }
        row != before
    }

    /// Changes every row.
    pub fn update_all(&mut self, mut change: impl FnMut(&str, &mut Row)) {
        self.rows.retain(|path, row| {
            let before = *row;
            change(path, row);
            row.was_synced = row.synced.is_none() && before.is_tracked();
            if *row != before {
                self.unsaved.insert(path.clone());
            }
            !row.is_empty()
        });
    }

    pub(crate) fn forget(&mut self, path: &str) {
        self.update(path, |row| {
            if row.synced.take().is_some_and(|synced| synced.is_hidden) {
                row.remote = None;
            }
        });
    }

    pub(crate) fn suspend(&mut self, paths: &[&str], is_suspended: bool) {
        for path in paths {
            self.update(path, |row| {
                row.synced = row.synced.map(|synced| Synced { is_suspended, ..synced });
            });
        }
    }

    pub(crate) fn move_synced(&mut self, origin: &Origin, to: &str) {
        let Origin { path: ref from, revision, place } = *origin;
        let Row { synced, is_exempt, has_arrived_private, .. } = self.get(from);
        let synced = synced.map(|it| Synced {
            revision,
            before_move: place.or(it.place(from)),
            displaced_id: 0,
            ..it
        });
        self.update(to, |row| {
            (row.synced, row.is_exempt) = (synced, is_exempt);
            row.has_arrived_private = has_arrived_private;
        });
        self.forget(from);
    }

    /// Moves a synced version without a file. An earlier file at its new path is another note's.
    pub(crate) fn rebase(&mut self, origin: &Origin, to: &str) {
        self.move_synced(origin, to);
        self.update(to, |row| row.file_id = row.local.map_or(0, |_| row.file_id));
    }

    /// Finds the synced files that have given their paths to other notes. `replaced` has the paths
    /// whose files may be other ones since the last scan, with the old ids.
    ///
    /// A later scan no longer knows those ids. So the `unread` files count too, which the scan has
    /// listed but failed to read. Each may have any contents of its size.
    ///
    /// An editor also replaces a file, and may keep the old one. But its temporary file or its
    /// backup has another type.
    pub(crate) fn mark_displaced(
        &mut self,
        replaced: &BTreeMap<String, u64>,
        unread: &BTreeMap<String, Stat>,
    ) {
        fn type_of(path: &str) -> Option<&OsStr> {
            if names::is_document(path) { Some("md".as_ref()) } else { Path::new(path).extension() }
        }
        if replaced.is_empty() {
            return;
        }
        let may_arrive =
            |path: &str, row: &Row| replaced.contains_key(path) || row.synced.is_none();
        let is_note = |path: &str, size: u64| {
            names::is_document(path) && size > 0 && names::copied_from(path).next().is_none()
        };
        let (mut arrived, mut left) = (HashSet::new(), HashSet::new());
        let (mut arrived_notes, mut left_notes) = (HashSet::new(), HashSet::new());
        for (path, row) in self.iter() {
            let old_id = replaced.get(path);
            if let Some(file) = row.local.filter(|_| may_arrive(path, row)) {
                arrived.insert((row.file_id, type_of(path)));
                if row.has_local_change() && is_note(path, file.size) {
                    arrived_notes.insert(file.digest);
                }
            }
            if let Some(synced) = row.synced.filter(|_| old_id.is_some() || row.local.is_none()) {
                left.insert((*old_id.unwrap_or(&row.file_id), type_of(path)));
                if row.has_local_change() && names::is_document(path) && synced.size > 0 {
                    left_notes.insert(synced.digest);
                }
            }
        }
        let mut unread_sizes = HashSet::new();
        for (path, file) in unread.iter().filter(|(path, _)| may_arrive(path, &self.get(path))) {
            arrived.insert((file.id, type_of(path)));
            if self.get(path).synced.is_none() && is_note(path, file.size) {
                unread_sizes.insert(file.size);
            }
        }
        let displaced_id = |(path, &old_id): (&String, &u64)| {
            let (row, kind) = (self.get(path), type_of(path));
            let new_id = unread.get(path).map(|it| it.id).or(row.local.map(|_| row.file_id))?;
            let is_moved = ![old_id, new_id].contains(&0)
                && (arrived.contains(&(old_id, kind)) || left.contains(&(new_id, kind)));
            let (old, new) = (row.synced?, row.local.map(|file| file.digest));
            let may_be_moved = names::is_document(path)
                && (arrived_notes.contains(&old.digest)
                    || unread_sizes.contains(&old.size)
                    || new.is_some_and(|it| left_notes.contains(&it)));
            let old = Some(old.digest);
            match row.displaced_id() {
                Some(id) if id == new_id || (id == Synced::UNCLEAR_ID && old == new) => None,
                Some(id) => Some(id),
                None if is_moved => Some(old_id),
                None => (may_be_moved && old != new).then_some(Synced::UNCLEAR_ID),
            }
        };
        let ids: Vec<_> = replaced.iter().map(|it| displaced_id(it).unwrap_or(0)).collect();
        for (path, displaced_id) in replaced.keys().zip(ids) {
            self.update(path, |row| {
                row.synced = row.synced.map(|it| Synced { displaced_id, ..it });
            });
        }
    }

    /// Makes the next plan replace one side's version with the other side's. The new synced
    /// version has no size, so that this repair does not count as damage.
    pub(crate) fn overrule(&mut self, side: Side, paths: &[&str]) {
        for path in paths {
            self.update(path, |row| {
                let expires = row.synced.is_some_and(|synced| synced.expires);
                let unknown = Synced { expires, ..Synced::default() };
                row.synced = Some(match side {
                    Side::Local => {
                        Synced { digest: row.local.unwrap_or_default().digest, ..unknown }
                    }
                    Side::Remote => Synced { revision: row.remote_revision(), ..unknown },
                });
            });
        }
    }

    /// Sets a row that is already stored.
    pub(crate) fn load(&mut self, path: String, row: Row) {
        if row.is_empty() {
            self.rows.remove(&path);
        } else {
            self.rows.insert(path, row);
        }
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Row)> {
        self.rows.iter().map(|(path, row)| (path.as_str(), row))
    }

    /// The rows in a folder and in all folders below it.
    pub fn below(&self, folder: &str) -> impl Iterator<Item = (&str, &Row)> + use<'_> {
        // `0` is the character after `/`.
        let range = (Bound::Excluded(format!("{folder}/")), Bound::Excluded(format!("{folder}0")));
        self.rows.range(range).map(|(path, row)| (path.as_str(), row))
    }
}
