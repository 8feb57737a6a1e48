//! The edits of a move for one state of its phext, and what is still to be read for them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message as _;
use ranch_api::ranges::LinkChange;
use ranch_markdown::links::{Format, Impact, Move, Replacement, RewriteError, keys};
use ranch_platform::shares::Share;
use ranch_proto::Coordinate;
use ranch_proto::range::{EDITED_BYTES_MAX, PREVIEW_SCROLLS_MAX};
use ranch_proto::schema::{Scroll, TextEdit};

use super::{decode, refused, too_large};
use crate::forwarding::ApiError;

/// Maximum size of a note that is examined, in bytes.
pub(super) const NOTE_BYTES_MAX: u64 = 8 << 20;
/// Maximum memory for the names of a plan, in bytes.
const NAMES_BYTES_MAX: u64 = 96 << 20;
/// Memory for one scroll: a fixed part in bytes, and the number of copies of its name.
pub(super) const NAME_MEMORY: (u64, u64) = (320, 5);
/// Maximum encoded size of the edits, in bytes. With the largest scope, they fit one log entry.
const EDITS_BYTES_MAX: usize = 384 << 10;

/// The sizes of notes by their encoded coordinates. Canvases and bases count as notes.
pub(super) type Notes = BTreeMap<Bytes, u64>;

/// What a scan or a change says about an encoded coordinate.
pub(super) struct Entry {
    pub coordinate: Bytes,
    /// `None` if the scroll is deleted.
    pub length: Option<u64>,
    pub is_file: bool,
}

pub(super) struct Plan {
    /// The plan covers all changes up to this revision of the tenant.
    pub revision: u64,
    pub into_folder: bool,
    pub names: Move,
    /// The link keys whose scrolls are known.
    known_keys: BTreeSet<u32>,
    /// The notes that may need an edit, and those of them that are still to be read.
    notes: Notes,
    pub unread: Notes,
    pub edits: BTreeMap<Bytes, (TextEdit, Vec<LinkChange>)>,
    /// Encoded size of the edits, size of their notes, and number of their [`LinkChange`]s.
    totals: [usize; 3],
    /// The notes that have changed after they got an edit.
    pub contended: BTreeSet<Bytes>,
    /// The notes that are too large or complex, or are files and may need an edit.
    pub skipped: BTreeSet<Bytes>,
    /// Whether a moved scroll has a path whose bytes depend on the encoding.
    moves_non_ascii: bool,
    /// The notes that may still name an old place after their edits.
    incomplete: BTreeSet<Bytes>,
    names_bytes: u64,
    pub memory: Share,
}

impl Plan {
    pub fn new(revision: u64, into_folder: bool, names: Move, memory: Share) -> Self {
        Self {
            revision,
            into_folder,
            names,
            known_keys: BTreeSet::new(),
            notes: Notes::new(),
            unread: Notes::new(),
            edits: BTreeMap::new(),
            totals: [0; 3],
            contended: BTreeSet::new(),
            skipped: BTreeSet::new(),
            moves_non_ascii: false,
            incomplete: BTreeSet::new(),
            names_bytes: 0,
            memory,
        }
    }

    /// Decoded, and with their copies in a command, edits are several times as large.
    pub fn memory_bytes(&self) -> u64 {
        self.names_bytes + 16 * self.totals[0] as u64
    }

    /// Counts the memory for entries, before they are recorded.
    pub fn reserve(&mut self, entries: &[Entry]) -> Result<(), ApiError> {
        let key_bytes: usize = entries.iter().map(|entry| entry.coordinate.len()).sum();
        self.names_bytes += entries.len() as u64 * NAME_MEMORY.0 + key_bytes as u64 * NAME_MEMORY.1;
        if self.names_bytes > NAMES_BYTES_MAX {
            return Err(refused("the move concerns too many scrolls"));
        }
        Ok(())
    }

    /// Keeps the keys whose scrolls are not known, and counts these scrolls as known from now on.
    pub fn claim(&mut self, mut keys: Vec<u32>) -> Vec<u32> {
        keys.retain(|key| self.known_keys.insert(*key));
        keys
    }

    /// Records the name of a scroll if the move needs it. With `reads`, a note becomes unread.
    pub fn record(&mut self, entry: &Entry, reads: bool) -> Result<Impact, ApiError> {
        let (at, key) = (decode(&entry.coordinate)?, Bytes::copy_from_slice(&entry.coordinate));
        let has_key = keys::of_address(&at).iter().any(|it| self.known_keys.contains(it));
        let is_moved = self.names.target(&at).is_some();
        self.moves_non_ascii |= is_moved && !at.name().is_ascii();
        let is_needed = has_key || is_moved;
        let impact =
            if is_needed { self.names.set(&at, entry.length.is_some()) } else { Impact::None };
        if !reads {
            return Ok(impact);
        }
        self.contended.extend(self.edits.contains_key(&key).then(|| key.clone()));
        self.forget(&key);
        self.notes.remove(&key);
        self.unread.remove(&key);
        let format = if entry.is_file { Format::of_file(&at) } else { Format::of(&at) };
        if let Some(length) = entry.length.filter(|length| *length > 0 && format.is_some()) {
            self.notes.insert(key.clone(), length);
            self.unread.insert(key, length);
        }
        Ok(impact)
    }

    /// Makes the notes unread whose links a new or deleted name may have affected.
    pub fn reconsider(&mut self, impact: Impact) {
        let is_affected = |key: &Bytes| match impact {
            Impact::None => false,
            Impact::MovedNotes => decode(key).is_ok_and(|at| self.names.target(&at).is_some()),
            Impact::AllNotes => true,
        };
        let affected = self.notes.iter().filter(|(key, _)| is_affected(key));
        self.unread.extend(affected.map(|(key, length)| (key.clone(), *length)));
    }

    pub fn forget(&mut self, key: &Bytes) {
        self.skipped.remove(key);
        self.incomplete.remove(key);
        if let Some(old) = self.edits.remove(key) {
            self.totals = std::array::from_fn(|at| self.totals[at] - sizes(&old)[at]);
        }
    }

    /// The notes that must be parsed, and the memory for the most complex one.
    pub fn measure(&mut self, mut notes: Vec<Scroll>) -> (Vec<Scroll>, u64) {
        let mut most = 0;
        notes.retain_mut(|note| {
            if note.is_file() {
                note.text = note.text.as_deref().map(legible);
            }
            let (text, format) = (text_of(note), decode(&note.coordinate).ok());
            let Some(format) = format.as_ref().and_then(Format::of) else { return false };
            if note.text.is_some() && !format.may_have_links(text) {
                return false;
            }
            let bytes = note.text.as_ref().and_then(|_| format.memory_bytes(text));
            most = most.max(bytes.unwrap_or(0));
            self.skipped.extend(bytes.is_none().then(|| note.coordinate.clone()));
            bytes.is_some()
        });
        (notes, most)
    }

    /// [Claims](Plan::claim) the keys of the names to which the links of some notes may lead.
    pub fn claim_names(&mut self, notes: &[Scroll]) -> Result<Vec<u32>, ApiError> {
        let mut claimed = Vec::new();
        for note in notes {
            let keys = self.names.keys_for(&decode(&note.coordinate)?, text_of(note));
            claimed.extend(self.claim(keys));
        }
        // A key in a tree takes about this much memory.
        self.names_bytes += 16 * claimed.len() as u64;
        Ok(claimed)
    }

    /// Adds the edit of a note, if it needs one.
    pub fn add(&mut self, note: &Scroll) -> Result<(), ApiError> {
        let (at, text) = (decode(&note.coordinate)?, text_of(note));
        if note.is_file() {
            let may_need_edit = self.may_concern(&at, text);
            self.skipped.extend(may_need_edit.then(|| note.coordinate.clone()));
            return Ok(());
        }
        let rewrite = self.names.rewrite(&at, text).map_err(|error| match error {
            RewriteError::TooLong { .. } => too_large(),
            RewriteError::Unwritable { .. } => refused(&error.to_string()),
        })?;
        self.incomplete.extend(rewrite.is_incomplete.then(|| note.coordinate.clone()));
        if rewrite.changes.is_empty() {
            return Ok(());
        }
        let splices = rewrite.changes.iter().map(Replacement::to_splice).collect();
        let edit = TextEdit::new(note.coordinate.clone(), text.as_bytes(), splices);
        let shown = rewrite.changes.into_iter().take(PREVIEW_SCROLLS_MAX - self.totals[2]);
        let shown = shown.map(|it| LinkChange {
            coordinate: at.to_string(),
            c: at.to_string(),
            old: it.old.into(),
            new: it.new,
        });
        let entry = (edit, shown.collect());
        self.totals = std::array::from_fn(|at| self.totals[at] + sizes(&entry)[at]);
        self.edits.insert(note.coordinate.clone(), entry);
        if self.totals[0] > EDITS_BYTES_MAX || self.totals[1] as u64 > EDITED_BYTES_MAX {
            return Err(too_large());
        }
        Ok(())
    }

    /// Whether the move may break a link of a file, given its [`legible`] text.
    fn may_concern(&self, at: &Coordinate, text: &str) -> bool {
        let is_garbled = |it: char| it == char::REPLACEMENT_CHARACTER || it.is_control();
        let links = Format::of(at).filter(|_| self.moves_non_ascii).map(|it| it.find(text));
        let rewrite = self.names.rewrite(at, text);
        links.iter().flatten().any(|link| link.path.contains(is_garbled))
            || !rewrite.is_ok_and(|it| it.changes.is_empty() && !it.is_incomplete)
    }

    /// The addresses after the move of the texts that the user should check: those with an
    /// incomplete edit, and the skipped ones of the vault.
    pub fn unfinished(&self) -> BTreeSet<String> {
        let is_named = |at: &Coordinate| self.names.is_visible_from(at);
        let skipped = self.skipped.iter().flat_map(|key| decode(key)).filter(is_named);
        let all = self.incomplete.iter().flat_map(|key| decode(key)).chain(skipped);
        all.map(|at| self.names.target(&at).unwrap_or(at).to_string()).collect()
    }
}

/// What an edit adds to [`Plan::totals`].
fn sizes((edit, shown): &(TextEdit, Vec<LinkChange>)) -> [usize; 3] {
    [edit.encoded_len(), edit.length as usize, shown.len()]
}

/// A file in an unknown encoding as UTF-8, in which at least its ASCII characters are right.
/// UTF-16 pads them with zeros, and begins with a mark that no parser expects.
fn legible(bytes: &[u8]) -> Bytes {
    let text = String::from_utf8_lossy(bytes);
    text.trim_start_matches(char::REPLACEMENT_CHARACTER).replace('\0', "").into()
}

/// Empty for bytes that are not UTF-8.
pub(super) fn text_of(note: &Scroll) -> &str {
    note.text.as_ref().and_then(|text| str::from_utf8(text).ok()).unwrap_or_default()
}
