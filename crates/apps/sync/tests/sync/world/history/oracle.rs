//! What the users expect, from the marks in the texts alone.
//!
//! A public text has marks such as `n12e34`, which is edit 34 and belongs to note 12. A private
//! text has a mark such as `private-diary-56;`, which the tenant refuses on arrival.

use std::collections::{BTreeMap, BTreeSet};

use crate::world::folder::Files;

pub const TRASH: &str = ".trash/";
const PRIVATE: &str = "private-";
/// The index of the line with a text's first mark.
const MARK_LINE: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    pub note: u32,
    pub edit: u32,
}

impl std::fmt::Display for Mark {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "n{}e{}", self.note, self.edit)
    }
}

impl Mark {
    fn parse(line: &[u8]) -> Option<Self> {
        let word = line.strip_prefix(b"- ").unwrap_or(line).strip_prefix(b"n")?;
        let (note, edit) = str::from_utf8(word).ok()?.split_once('e')?;
        Some(Self { note: note.parse().ok()?, edit: edit.parse().ok()? })
    }
}

fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| *byte == b'\n')
}

pub fn marks(text: &[u8]) -> BTreeSet<Mark> {
    lines(text).filter_map(Mark::parse).collect()
}

pub fn private_mark(text: &[u8]) -> Option<&str> {
    str::from_utf8(lines(text).nth(MARK_LINE)?).ok().filter(|line| line.starts_with(PRIVATE))
}

/// The note to which a public text belongs.
pub fn note_of(text: &[u8]) -> Option<u32> {
    Some(Mark::parse(lines(text).nth(MARK_LINE)?)?.note)
}

/// The public notes outside the trash.
pub fn notes(files: &Files) -> impl Iterator<Item = (&String, &Vec<u8>, u32)> {
    let kept = files.iter().filter(|(path, _)| !path.starts_with(TRASH));
    kept.filter_map(|(path, text)| Some((path, text, note_of(text)?)))
}

/// Empty, or ends with a slash.
pub fn folder_of(path: &str) -> &str {
    &path[..path.rfind('/').map_or(0, |at| at + 1)]
}

#[derive(Default)]
struct Note {
    /// Where somebody has put it. A folder stands for its readers.
    folders: BTreeSet<String>,
    paths: BTreeSet<String>,
    /// Whether somebody has deleted it, and nobody has had a reason to keep it.
    is_deleted: bool,
    /// Whether a deletion may miss it: it has been in a conflict, or got its name on a computer.
    is_contested: bool,
}

/// The owner's move of a folder, which also takes along what others put there meanwhile.
struct Rename {
    from: String,
    to: String,
    /// The computer that has yet to send it.
    sender: Option<usize>,
    is_known: [bool; 2],
}

#[derive(Default)]
pub struct Oracle {
    count: u32,
    notes: BTreeMap<u32, Note>,
    /// The edits that nobody has deleted.
    live: BTreeSet<Mark>,
    renames: Vec<Rename>,
}

impl Oracle {
    pub fn next_number(&mut self) -> u32 {
        self.count += 1;
        self.count
    }

    pub fn next_private_mark(&mut self, kind: &str) -> String {
        format!("{PRIVATE}{kind}-{};", self.next_number())
    }

    /// Somebody has changed one side: a computer, or the cluster as side 2.
    pub fn note_change(&mut self, before: &[Files; 3], side: usize, after: &Files) {
        let old = &before[side];
        let old_marks: BTreeSet<_> = notes(old).flat_map(|(_, text, _)| marks(text)).collect();
        let is_changed = |path: &String| old.get(path) != after.get(path);
        let mut arrived = BTreeSet::new();
        for (path, text) in after.iter().filter(|(path, _)| is_changed(path)) {
            let Some(number) = note_of(text) else { continue };
            let note = self.notes.entry(number).or_default();
            note.folders.insert(folder_of(path).to_owned());
            note.paths.insert(path.clone());
            if path.starts_with(TRASH) {
                note.is_deleted = false;
                continue;
            }
            arrived.insert(number);
            for mark in &marks(text) - &old_marks {
                self.live.insert(mark);
                note.is_deleted = false;
            }
        }
        for (path, text) in old.iter().filter(|(path, _)| is_changed(path)) {
            let Some(number) = note_of(text).filter(|it| !arrived.contains(it)) else { continue };
            self.live = &self.live - &marks(text);
            let is_only_version = |files: &Files| {
                let versions = files.values().filter(|it| note_of(it) == Some(number));
                versions.enumerate().all(|(at, it)| at == 0 && it == text)
            };
            let is_kept = after.values().any(|it| note_of(it) == Some(number));
            let note = self.notes.entry(number).or_default();
            note.is_deleted =
                !is_kept && !path.starts_with(TRASH) && before.iter().all(is_only_version);
        }
        self.apply_renames();
    }

    /// The owner has moved a folder on a computer, or else with the folder's key in the cluster.
    pub fn note_rename(&mut self, sender: Option<usize>, from: &str, to: &str) {
        let (from, to) = (format!("{from}/"), format!("{to}/"));
        self.renames.push(Rename { from, to, sender, is_known: [false; 2] });
        self.apply_renames();
    }

    fn apply_renames(&mut self) {
        // The cluster can get the renames in another order.
        for Rename { from, to, .. } in self.renames.iter().chain(&self.renames) {
            for note in self.notes.values_mut() {
                let inner = note.folders.iter().filter_map(|it| it.strip_prefix(from));
                note.folders.extend(inner.map(|it| format!("{to}{it}")).collect::<Vec<_>>());
            }
        }
    }

    /// A computer has renamed the notes that have had a path, or has given it to another note.
    pub fn note_new_name(&mut self, path: &str, files: &Files) {
        for (.., number) in notes(files) {
            let note = self.notes.entry(number).or_default();
            if note.paths.contains(path)
                && files.get(path).and_then(|it| note_of(it)) != Some(number)
            {
                note.is_contested = true;
            }
        }
    }

    /// An old version of a note has turned up, which the sync must keep.
    pub fn note_revival(&mut self, text: &[u8]) {
        if let Some(note) = note_of(text).and_then(|it| self.notes.get_mut(&it)) {
            note.is_deleted = false;
        }
    }

    /// A deleted note may return if the sync reports a conflict about it.
    pub fn note_conflicts(&mut self, log: &[String]) {
        let conflicts = log.iter().filter(|line| line.contains(" Conflict {"));
        for named in conflicts.flat_map(|line| line.split('"').skip(1).step_by(2)) {
            let is_named =
                |it: &String| it == named || (named.ends_with('/') && it.starts_with(named));
            for note in self.notes.values_mut().filter(|note| note.paths.iter().any(is_named)) {
                note.is_contested = true;
            }
        }
    }

    /// Before a sync: a note may have moved to a path at which the computer has put another one.
    pub fn note_clashes(&mut self, unsynced: &Files, scrolls: &Files) {
        for (path, _, number) in notes(scrolls) {
            let is_taken = unsynced.get(path).is_some_and(|it| note_of(it) != Some(number));
            self.notes.entry(number).or_default().is_contested |= is_taken;
        }
    }

    /// Checks what must hold even after a crash.
    pub fn check_sync(&mut self, before: &Files, files: &Files, scrolls: &Files) {
        for (path, text) in before.iter().filter(|(_, text)| private_mark(text).is_some()) {
            assert!(files.get(path) == Some(text), "a private file is changed: {path}");
        }
        for (path, text) in files.iter().chain(scrolls) {
            let Some(number) = note_of(text) else { continue };
            let foreign = marks(text).into_iter().find(|mark| mark.note != number);
            assert!(foreign.is_none(), "an edit is in another note: {path}, {foreign:?}");
            let note = self.notes.get_mut(&number).unwrap();
            let is_placed = note.folders.contains(folder_of(path));
            assert!(is_placed, "a note has new readers: nobody has moved {number} to {path}");
            note.paths.insert(path.clone());
        }
    }

    pub fn check_complete_sync(&mut self, who: usize, files: &Files, scrolls: &Files) {
        for (path, text, _) in notes(files) {
            assert!(scrolls.get(path) == Some(text), "a public text stays behind: {who}, {path}");
        }
        for rename in &mut self.renames {
            rename.sender.take_if(|sender| *sender == who);
            rename.is_known[who] = rename.sender.is_none();
        }
        self.renames.retain(|rename| rename.is_known != [true; 2]);
    }

    pub fn check_end(&self, [one, other, scrolls]: &[Files; 3]) {
        let stored: BTreeSet<_> = scrolls.values().flat_map(|text| marks(text)).collect();
        let lost = &self.live - &stored;
        assert!(lost.is_empty(), "an edit is lost: {lost:?}");
        for (path, text, number) in notes(scrolls) {
            let Note { is_deleted, is_contested, .. } = self.notes[&number];
            assert!(!is_deleted || is_contested, "a deleted note is back: {number}, {path}");
            let is_everywhere = [one, other].iter().all(|files| files.get(path) == Some(text));
            assert!(is_everywhere, "a public text is not downloaded: {path}");
        }
    }
}
