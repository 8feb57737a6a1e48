//! The scrolls that the current batch has used, as its operations have left them.
//!
//! The first operation on a scroll reads its row. The rows are written once, at the end of the
//! batch, however often the scroll changes before; repeated appends extend one buffer. A text with
//! rows of its own is loaded only by an operation that returns it.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use ranch_proto::ScrollType;
use ranch_proto::sizes::{FIRST_LINE_MAX, INLINE_MAX, PIECE_BYTES, WHOLE_MAX};
use xxhash_rust::xxh3::xxh3_128;

use crate::compat::tails::{self, Tail};
use crate::db::disk::deleted_rows::BODY_BYTES;
use crate::db::read::view::{self, View};
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::db::write::pending_rows::PendingRows;
use crate::error::StateError;
use crate::format::Format;
use crate::keys::{self, Bounds, Kind};
use crate::scrolls::row_writer::{NewText, ScrollRowWriter};
use crate::scrolls::stored_text::StoredText;
use crate::value::{BodyRow, FileAttributes, ScrollHeader, TextRows};

/// Maximum spare capacity, in bytes, that an append reserves for further ones.
const SPARE_MAX: usize = PIECE_BYTES;

/// The metadata of a scroll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ScrollMeta {
    pub(crate) revision: u64,
    pub(crate) created_ms: u64,
    pub(crate) modified_ms: u64,
    /// Bytes of the text.
    pub(crate) length: u64,
    /// The revision at which the text was first stored in its parts; 0 if the text is not in parts,
    /// or was stored before changes were recorded. Valid only after a `find` with `with_text`.
    pub(crate) since: u64,
    /// Bytes of the text that are in chunks. Valid only when `since` is.
    pub(crate) appended: u64,
    /// As in [`TextRows`]. Valid only when `since` is.
    pub(crate) contents: u64,
    /// The deadline on the tenant's clock; 0 if the scroll does not expire.
    pub(crate) expires_ms: u64,
    pub(crate) is_file: bool,
    pub(crate) attributes: FileAttributes,
}

impl ScrollMeta {
    /// Where the text is, if it has rows of its own.
    pub(crate) fn rows(&self) -> TextRows {
        // The cast is safe, because a length is at most FILE_BYTES_MAX.
        let written = (self.length - self.appended) as u32;
        TextRows { since: self.since, written, contents: self.contents }
    }

    /// The text of the scroll with this header key, if it has rows of its own.
    pub(crate) fn text<'a>(&self, key: &'a [u8]) -> StoredText<'a> {
        StoredText::new(key, self.rows(), self.length as u32)
    }

    pub(crate) fn header(&self, hash: Option<u128>) -> ScrollHeader {
        let Self { revision, created_ms, modified_ms, length, expires_ms, is_file, .. } = *self;
        let (length, attributes) = (length as u32, self.attributes);
        ScrollHeader {
            revision,
            created_ms,
            modified_ms,
            length,
            hash,
            expires_ms,
            is_file,
            attributes,
        }
    }
}

/// The text of a version that is replaced.
pub(crate) enum OldText {
    Whole(Bytes),
    /// In rows of its own. The parts from the given offset on are not stored yet.
    InParts(Option<(u64, Bytes)>),
    /// In the rows of the new text, of which it is a prefix.
    Shared,
    /// Too large for the history, which keeps only this many bytes for earlier versions.
    Dropped(u32),
    /// A short text for which its key's account has no room. It is stored like an erased one.
    Thinned,
    /// A prefix of the new text.
    Beginning,
}

/// A text whose rows are complete.
pub(crate) struct UploadedText {
    /// With contents, `since` is that of the scroll that adopts them.
    pub(crate) rows: TextRows,
    /// Readers compute a missing hash.
    pub(crate) hash: Option<u128>,
    /// The beginning, which is longer than the first line in a header row.
    pub(crate) start: Bytes,
}

impl UploadedText {
    /// The value of `start` for a text that begins with these bytes.
    pub(crate) fn start_of(text: &[u8]) -> Bytes {
        let start = &text[..text.len().min(2 * FIRST_LINE_MAX)];
        let valid = start.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        Bytes::copy_from_slice(valid.as_bytes())
    }
}

enum Text {
    /// As in the database, and not read so far.
    NotLoaded,
    Whole(Bytes),
    /// Extended by appends of this batch.
    Growing(Vec<u8>),
    /// Only in the entries of earlier releases.
    Tail(Tail),
    /// In its own rows.
    InRows {
        /// Bytes that the database has.
        stored: u64,
        /// The bytes that this batch has appended, one element for each operation.
        added: Vec<Bytes>,
        /// Present if this batch has adopted the text. A read operation can find contents in the
        /// same batch, and other uploaded texts are too large for it.
        uploaded: Option<Box<UploadedText>>,
    },
}

struct Slot {
    /// Key of the scroll's header.
    key: Arc<[u8]>,
    scroll: Option<(ScrollMeta, Text)>,
    /// The scroll in the database.
    stored: Option<ScrollMeta>,
    /// Valid if the scroll is a file whose text has been loaded.
    media_type: Box<str>,
    dirty: bool,
}

/// Reverts one change of a scroll.
pub(crate) struct Undo {
    slot: usize,
    was_dirty: bool,
    before: PreviousValue,
    /// The previous media type of the slot, if the change has written a file.
    media_type: Option<Box<str>>,
}

enum PreviousValue {
    /// The scroll that was replaced or removed; `None` if there was none.
    Scroll(Option<(ScrollMeta, Text)>),
    /// The metadata before an append, whose length says where to truncate the text.
    Append(ScrollMeta),
}

/// The scrolls that the current batch has used.
#[derive(Default)]
pub(crate) struct BatchScrolls {
    /// Slots by the key of the scroll's header.
    slot_of: HashMap<Arc<[u8]>, usize>,
    slots: Vec<Slot>,
    loaded_bytes: usize,
    writer: ScrollRowWriter,
    /// The format of the current entry.
    pub(crate) format: Format,
    /// Whether texts are loaded as if they were empty, for a check that writes nothing.
    pub(crate) omits_texts: bool,
}

impl BatchScrolls {
    /// The slot of a scroll, valid until [`BatchScrolls::finish_batch`]. `key` is the key of the
    /// header; the call may change it to the key of the body.
    pub(crate) fn find(
        &mut self,
        store: &StateStore,
        key: &mut [u8],
        with_text: bool,
    ) -> Result<usize, StateError> {
        // A command with one operation asks for the same scroll twice.
        let last = self.slots.len().checked_sub(1).filter(|&last| *self.slots[last].key == *key);
        if let Some(slot) = last.or_else(|| self.slot_of.get(&*key).copied()) {
            if with_text && matches!(self.slots[slot].scroll, Some((_, Text::NotLoaded))) {
                keys::set_kind(key, Kind::Body);
                let row = store.get(key)?.ok_or(StateError::IncompleteScroll)?;
                let scroll = self.load_body(store, key, &row)?;
                self.slots[slot].media_type = load_media_type(store, key, &scroll.0)?;
                self.slots[slot].stored = Some(scroll.0);
                self.slots[slot].scroll = Some(scroll);
            }
            return Ok(slot);
        }
        let header_key = (&*key).into();
        keys::set_kind(key, row_kind(with_text));
        self.add_slot(store, header_key, (key, store.get(key)?.as_deref()), with_text)
    }

    /// Loads the scrolls with these header keys, faster than a [`BatchScrolls::find`] for each.
    pub(crate) fn preload(
        &mut self,
        store: &StateStore,
        header_keys: impl Iterator<Item = Vec<u8>>,
        with_text: bool,
    ) -> Result<(), StateError> {
        let mut missing: Vec<_> =
            header_keys.filter(|key| !self.slot_of.contains_key(&key[..])).collect();
        missing.sort_unstable();
        missing.dedup();
        let header_keys: Vec<Arc<[u8]>> = missing.iter().map(|key| key[..].into()).collect();
        for key in &mut missing {
            keys::set_kind(key, row_kind(with_text));
        }
        View::latest(store).get_each(&missing, |at, row| {
            let header_key = Arc::clone(&header_keys[at]);
            self.add_slot(store, header_key, (&missing[at], row), with_text).map(drop)
        })
    }

    /// Adds a scroll, given its body row if `with_text` is true, and otherwise its header row.
    fn add_slot(
        &mut self,
        store: &StateStore,
        header_key: Arc<[u8]>,
        (key, row): (&[u8], Option<&[u8]>),
        with_text: bool,
    ) -> Result<usize, StateError> {
        let load = |row| if with_text { self.load_body(store, key, row) } else { load_header(row) };
        let scroll = row.map(load).transpose()?;
        self.loaded_bytes += size_of::<Slot>() + key.len();
        let slot = self.slots.len();
        let stored = scroll.as_ref().map(|(meta, _)| *meta);
        let media_type = match &stored {
            Some(meta) if with_text => load_media_type(store, key, meta)?,
            _ => Box::default(),
        };
        let key = Arc::clone(&header_key);
        self.slots.push(Slot { key, scroll, stored, media_type, dirty: false });
        self.slot_of.insert(header_key, slot);
        Ok(slot)
    }

    fn load_body(
        &mut self,
        store: &StateStore,
        key: &[u8],
        row: &[u8],
    ) -> Result<(ScrollMeta, Text), StateError> {
        let (header, rows) = match view::decode_body(row)? {
            BodyRow::Whole(header, text) => {
                let text = if self.omits_texts { &[] } else { text };
                self.loaded_bytes += text.len();
                return Ok((meta_of(&header), Text::Whole(Bytes::copy_from_slice(text))));
            }
            BodyRow::InParts(header, rows) => (header, rows),
        };
        let appended = (header.length - rows.written).into();
        let TextRows { since, contents, .. } = rows;
        let meta = ScrollMeta { since, appended, contents, ..meta_of(&header) };
        if let Some(tail) = Tail::load(self.format, store, key, &meta)? {
            self.loaded_bytes += tail.bytes.len();
            return Ok((meta, Text::Tail(tail)));
        }
        Ok((meta, Text::InRows { stored: meta.length, added: Vec::new(), uploaded: None }))
    }

    /// Moves a long text that an earlier cluster version has left in the body row to rows of its
    /// own. Requires a `find` with `with_text`. Returns the bytes moved. Clients notice nothing, so
    /// the move is not reverted when a command fails.
    pub(crate) fn move_to_rows(&mut self, slot: usize, batch: &mut ApplyBatch) -> u64 {
        let Slot { key, scroll: Some((meta, text)), dirty, .. } = &mut self.slots[slot] else {
            return 0;
        };
        let bytes = match text {
            Text::Whole(bytes) if meta.length > INLINE_MAX => bytes.clone(),
            _ => return 0,
        };
        meta.since = meta.revision;
        NewText { rows: meta.rows(), offset: 0, bytes: bytes.clone() }.write(key, batch);
        *text = Text::InRows { stored: 0, added: vec![bytes], uploaded: None };
        *dirty = true;
        meta.length
    }

    /// Whether the text has rows to which chunks can be added. Requires a `find` with `with_text`.
    pub(crate) fn is_in_rows(&self, slot: usize) -> bool {
        matches!(self.slots[slot].scroll, Some((_, Text::InRows { .. })))
    }

    /// Bytes that the scroll's names count against the quota.
    pub(crate) fn name_cost(&self, slot: usize) -> u64 {
        let at =
            keys::read_scroll(&self.slots[slot].key).ok().filter(|_| self.format.counts_names());
        at.map_or(0, |at| ranch_proto::sizes::name_cost(at.phext, at.coordinate))
    }

    /// The key of the scroll's header.
    pub(crate) fn key(&self, slot: usize) -> Arc<[u8]> {
        Arc::clone(&self.slots[slot].key)
    }

    /// The scroll's metadata; `None` if there is no scroll.
    pub(crate) fn meta(&self, slot: usize) -> Option<ScrollMeta> {
        self.slots[slot].scroll.as_ref().map(|(meta, _)| *meta)
    }

    /// Requires a `find` with `with_text`.
    pub(crate) fn scroll_type(&self, slot: usize) -> ScrollType<'_> {
        let is_file = self.meta(slot).is_some_and(|meta| meta.is_file);
        if is_file { ScrollType::File(&self.slots[slot].media_type) } else { ScrollType::Text }
    }

    /// Sets the media type of the file that a change has written. `undo` then reverts this, too.
    pub(crate) fn set_media_type(&mut self, undo: &mut Undo, media_type: &str) {
        let current = &mut self.slots[undo.slot].media_type;
        undo.media_type = Some(std::mem::replace(current, media_type.into()));
    }

    /// The whole text; `None` if there is no scroll. Requires a `find` with `with_text`.
    pub(crate) fn text(
        &mut self,
        rows: &PendingRows,
        slot: usize,
    ) -> Result<Option<Bytes>, StateError> {
        let Slot { key, scroll: Some((meta, text)), .. } = &self.slots[slot] else {
            return Ok(None);
        };
        let stored = |bytes: u64| meta.text(key).read(rows, 0..bytes);
        let text = match text {
            Text::Whole(text) => return Ok(Some(text.clone())),
            Text::Growing(text) => text.clone(),
            Text::Tail(tail) => [&stored(tail.offset)?[..], &tail.bytes].concat(),
            Text::InRows { stored: bytes, added, .. } => {
                let mut text = stored(*bytes)?;
                text.reserve_exact((meta.length - bytes) as usize);
                for bytes in added {
                    text.extend_from_slice(bytes);
                }
                text
            }
            Text::NotLoaded => return Err(StateError::IncompleteScroll),
        };
        self.loaded_bytes += text.len();
        Ok(Some(text.into()))
    }

    /// The last bytes of a text, at most `bytes`. Requires a `find` with `with_text`.
    pub(crate) fn end_of_text(
        &mut self,
        rows: &PendingRows,
        slot: usize,
        bytes: u64,
    ) -> Result<Vec<u8>, StateError> {
        let end = |text: &[u8]| text[text.len().saturating_sub(bytes as usize)..].to_vec();
        let Slot { key, scroll, .. } = &self.slots[slot];
        let Some((meta, Text::InRows { stored, added, .. })) = scroll else {
            return Ok(end(&self.text(rows, slot)?.unwrap_or_default()));
        };
        let start = meta.length.saturating_sub(bytes);
        let mut text = meta.text(key).read(rows, start.min(*stored)..*stored)?;
        let (mut first, mut offset) = (added.len(), meta.length);
        while first > 0 && offset > start {
            first -= 1;
            offset -= (added[first].len() as u64).min(offset);
        }
        text.extend(added[first..].iter().flat_map(|piece| end(piece)));
        Ok(end(&text))
    }

    /// The current text, for the history. Requires a `find` with `with_text`. `new` is the text
    /// that replaces it, if there is one.
    pub(crate) fn old_text(
        &mut self,
        slot: usize,
        new: Option<&[u8]>,
    ) -> Result<OldText, StateError> {
        let Slot { scroll, dirty, .. } = &mut self.slots[slot];
        if let Some((_, text @ Text::Growing(_))) = scroll
            && let Text::Growing(grown) = std::mem::replace(text, Text::NotLoaded)
        {
            // Whole texts are shared without copying.
            *text = Text::Whole(grown.into());
        }
        match scroll {
            Some((_, Text::Whole(text))) if text.len() as u64 > WHOLE_MAX => {
                Ok(OldText::InParts(Some((0, text.clone()))))
            }
            // An empty file must not depend on the next version, which may be too large to keep.
            Some((_, Text::Whole(text)))
                if !text.is_empty() && new.is_some_and(|new| new.starts_with(text)) =>
            {
                Ok(OldText::Beginning)
            }
            Some((_, Text::Whole(text))) => Ok(OldText::Whole(text.clone())),
            Some((_, Text::Tail(tail))) => Ok(OldText::InParts(dirty.then(|| tail.unsaved()))),
            Some((_, Text::InRows { .. })) => Ok(OldText::InParts(None)),
            Some((_, Text::NotLoaded | Text::Growing(_))) | None => {
                Err(StateError::IncompleteScroll)
            }
        }
    }

    pub(crate) fn replace(&mut self, slot: usize, meta: ScrollMeta, text: Bytes) -> Undo {
        let text = if self.format.needs_rows(meta.length) {
            Text::InRows { stored: 0, added: vec![text], uploaded: None }
        } else {
            Text::Whole(text)
        };
        self.set(slot, Some((meta, text)))
    }

    /// As [`BatchScrolls::replace`], with a text whose rows are stored already.
    pub(crate) fn adopt(&mut self, slot: usize, meta: ScrollMeta, text: UploadedText) -> Undo {
        let uploaded = Some(Box::new(text));
        self.set(
            slot,
            Some((meta, Text::InRows { stored: meta.length, added: Vec::new(), uploaded })),
        )
    }

    pub(crate) fn remove(&mut self, slot: usize) -> Undo {
        self.set(slot, None)
    }

    fn set(&mut self, slot: usize, scroll: Option<(ScrollMeta, Text)>) -> Undo {
        let current = &mut self.slots[slot];
        let was_dirty = std::mem::replace(&mut current.dirty, true);
        let before = std::mem::replace(&mut current.scroll, scroll);
        Undo { slot, was_dirty, before: PreviousValue::Scroll(before), media_type: None }
    }

    /// Appends to a scroll, or creates it. Requires a `find` with `with_text`.
    pub(crate) fn append(&mut self, slot: usize, meta: ScrollMeta, addition: &Bytes) -> Undo {
        self.loaded_bytes += addition.len();
        let current = &mut self.slots[slot];
        let was_dirty = current.dirty;
        let grown = match &mut current.scroll {
            Some((old_meta, Text::Growing(text) | Text::Tail(Tail { bytes: text, .. }))) => {
                text.extend_from_slice(addition);
                Some(old_meta)
            }
            Some((old_meta, Text::InRows { added, .. })) => {
                added.push(addition.clone());
                Some(old_meta)
            }
            _ => None,
        };
        if let Some(old_meta) = grown {
            let before = PreviousValue::Append(std::mem::replace(old_meta, meta));
            current.dirty = true;
            return Undo { slot, was_dirty, before, media_type: None };
        }
        let text = match &current.scroll {
            Some((_, Text::Whole(old))) => {
                // Appends come in series, often of similar length.
                let spare = addition.len().min(SPARE_MAX);
                let mut text = Vec::with_capacity(old.len() + addition.len() + spare);
                text.extend_from_slice(old);
                text.extend_from_slice(addition);
                Text::Growing(text)
            }
            _ => Text::Whole(addition.clone()),
        };
        self.set(slot, Some((meta, text)))
    }

    /// Reverts a change. Changes are reverted in reverse order.
    pub(crate) fn undo(&mut self, undo: Undo) {
        let current = &mut self.slots[undo.slot];
        current.dirty = undo.was_dirty;
        if let Some(media_type) = undo.media_type {
            current.media_type = media_type;
        }
        match undo.before {
            PreviousValue::Scroll(scroll) => current.scroll = scroll,
            PreviousValue::Append(meta) => match &mut current.scroll {
                Some((now, Text::Growing(text))) => {
                    text.truncate(meta.length as usize);
                    *now = meta;
                }
                Some((now, Text::Tail(tail))) => {
                    tail.bytes.truncate((meta.length - tail.offset) as usize);
                    *now = meta;
                }
                Some((now, Text::InRows { added, .. })) => {
                    added.pop();
                    *now = meta;
                }
                // A later change took the text for the history.
                Some((now, Text::Whole(text))) => {
                    text.truncate(meta.length as usize);
                    *now = meta;
                }
                _ => {}
            },
        }
    }

    /// Forgets the scrolls with header keys in `bounds`, because the current batch deletes them.
    pub(crate) fn forget_range(&mut self, (low, high): &Bounds) {
        for (key, &slot) in &self.slot_of {
            if (low.as_slice()..high).contains(&&**key) {
                let slot = &mut self.slots[slot];
                (slot.scroll, slot.stored, slot.dirty) = (None, None, false);
            }
        }
    }

    /// Bytes of texts loaded into memory since the last call.
    pub(crate) fn take_loaded_bytes(&mut self) -> usize {
        std::mem::take(&mut self.loaded_bytes)
    }

    /// Adds the rows of all changed scrolls to the batch, and forgets all scrolls.
    pub(crate) fn finish_batch(
        &mut self,
        store: &StateStore,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        self.slot_of.clear();
        // Neighbouring keys are inserted faster.
        self.slots.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        // Each text is freed as soon as the batch has its copy.
        for slot in self.slots.drain(..) {
            let Slot { key, scroll, stored, media_type, dirty: true } = &slot else { continue };
            let deadline = |meta: Option<&ScrollMeta>| meta.map_or(0, |meta| meta.expires_ms);
            let new = scroll.as_ref().map(|(meta, _)| meta);
            requeue(key, deadline(stored.as_ref()), deadline(new), batch)?;
            count_freed(key, stored.as_ref(), new, batch);
            tails::delete_replaced_parts(self.format, key, stored.as_ref(), new, batch);
            match scroll {
                None if stored.is_none() => {}
                None => {
                    batch.delete(key);
                    batch.delete(view::body_key(key));
                }
                Some((meta, Text::Whole(text))) => {
                    self.writer.put(key, (meta, media_type), text, batch);
                }
                Some((meta, Text::Growing(text))) => {
                    self.writer.put(key, (meta, media_type), text, batch);
                }
                Some((meta, Text::Tail(tail))) => tail.write(key, meta, store, batch)?,
                Some((meta, Text::InRows { stored, added, uploaded })) => {
                    let written = match (uploaded, added.first()) {
                        (Some(text), _) => Some((&text.start[..], text.hash)),
                        (None, Some(text)) if *stored == 0 => {
                            Some((&text[..], Some(xxh3_128(text))))
                        }
                        (None, _) => None,
                    };
                    self.writer.put_manifest(key, (meta, media_type), written, store, batch)?;
                }
                // Every change of a scroll loads its text, so a changed scroll without one is an
                // error.
                Some((_, Text::NotLoaded)) => return Err(StateError::IncompleteScroll),
            }
        }
        Ok(())
    }
}

/// Moves the scroll with this header key in its tenant's expiry queue. A deadline of 0 has no row.
fn requeue(key: &[u8], old_ms: u64, new_ms: u64, batch: &mut ApplyBatch) -> Result<(), StateError> {
    if old_ms == new_ms {
        return Ok(());
    }
    let scroll =
        keys::read_scroll(key).map_err(|source| StateError::Key { what: "header", source })?;
    if old_ms > 0 {
        batch.delete(keys::expiry_queue(scroll, old_ms));
    }
    if new_ms > 0 {
        batch.put(keys::expiry_queue(scroll, new_ms), b"");
    }
    Ok(())
}

/// Reports the bytes by which a body row shrinks, unless a deleted row's estimate covers them.
fn count_freed(
    key: &[u8],
    old: Option<&ScrollMeta>,
    new: Option<&ScrollMeta>,
    batch: &mut ApplyBatch,
) {
    let [old, new] = [old, new].map(|meta| meta.map(|it| it.length).filter(|it| *it <= INLINE_MAX));
    let freed = old.unwrap_or(0).saturating_sub(new.unwrap_or(0));
    if freed > BODY_BYTES {
        batch.count_freed(&view::body_key(key), freed - BODY_BYTES);
    }
}

fn row_kind(with_text: bool) -> Kind {
    if with_text { Kind::Body } else { Kind::Header }
}

fn load_header(row: &[u8]) -> Result<(ScrollMeta, Text), StateError> {
    let header = view::decode_header(row)?;
    Ok((meta_of(&header), Text::NotLoaded))
}

fn load_media_type(
    store: &StateStore,
    key: &[u8],
    meta: &ScrollMeta,
) -> Result<Box<str>, StateError> {
    View::latest(store).media_type(key, meta.is_file).map(String::into_boxed_str)
}

fn meta_of(header: &ScrollHeader) -> ScrollMeta {
    ScrollMeta {
        revision: header.revision,
        created_ms: header.created_ms,
        modified_ms: header.modified_ms,
        length: header.length.into(),
        since: 0,
        appended: 0,
        contents: 0,
        expires_ms: header.expires_ms,
        is_file: header.is_file,
        attributes: header.attributes,
    }
}
