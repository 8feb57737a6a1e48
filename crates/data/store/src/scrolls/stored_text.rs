//! Reads a text that is not in its body row, and says which rows belong to it.
//!
//! The text begins with its [contents](super::contents), if it has any. The layout of its own rows
//! follows from [`TextRows`] and the length alone, so replicas have the same rows however the
//! appends were batched.

use std::ops::Range;

use bytes::Bytes;
use ranch_proto::parts::COMMAND_PARTS_MAX;
use ranch_proto::schema::{ByteRange, Part, PartsReply};
use ranch_proto::sizes::{CHUNK_BYTES, PIECE_BYTES, UPLOADED_PIECE_BYTES, WHOLE_MAX};
use xxhash_rust::xxh3::Xxh3;

use crate::db::read::view::{View, decode_body};
use crate::db::write::pending_rows::ReadRows;
use crate::error::StateError;
use crate::keys;
use crate::scrolls::contents::rows::{ContentsRow, PartList, keys_of};
use crate::value::{BodyRow, ScrollHeader, TextRows};

/// The first `length` bytes of a text.
#[derive(Clone, Copy)]
pub(crate) struct StoredText<'a> {
    /// Key of the scroll's header or body.
    pub(crate) scroll: &'a [u8],
    pub(crate) rows: TextRows,
    pub(crate) length: u32,
}

/// The bytes of a text that are in one of its own rows.
pub(crate) struct Piece {
    pub(crate) key: Vec<u8>,
    /// Position of the bytes in the row.
    pub(crate) in_row: Range<usize>,
    /// Whether they are all bytes that the row will ever have.
    pub(crate) is_complete_row: bool,
}

impl<'a> StoredText<'a> {
    pub(crate) fn new(scroll: &'a [u8], rows: TextRows, length: u32) -> Self {
        Self { scroll, rows, length }
    }

    /// The pieces of a range of the text, in order. The range is clamped to the text's own rows.
    pub(crate) fn pieces(self, range: Range<u64>) -> impl Iterator<Item = Piece> + 'a {
        let TextRows { since, written, contents } = self.rows;
        let written = written as usize;
        let is_uploaded = self.rows.is_uploaded();
        let part_bytes = if is_uploaded { UPLOADED_PIECE_BYTES } else { PIECE_BYTES };
        let part_key = if is_uploaded { keys::uploaded_part } else { keys::body_part };
        let clamp = |position: u64| position.min(self.length.into()) as usize;
        let first_own = if contents > 0 { written } else { 0 };
        let (mut at, end) = (clamp(range.start).max(first_own), clamp(range.end));
        std::iter::from_fn(move || {
            if at >= end {
                return None;
            }
            let (key, offset, room) = if at < written {
                let key = part_key(self.scroll, since, (at / part_bytes) as u32);
                let offset = at % part_bytes;
                (key, offset, (part_bytes - offset).min(written - at))
            } else {
                let (chunk, offset) = ((at - written) / CHUNK_BYTES, (at - written) % CHUNK_BYTES);
                let key = keys::appended_chunk(self.scroll, since, chunk as u32);
                (key, offset, CHUNK_BYTES - offset)
            };
            let bytes = room.min(end - at);
            at += bytes;
            let is_complete_row = offset == 0 && bytes == room;
            Some(Piece { key, in_row: offset..offset + bytes, is_complete_row })
        })
    }

    /// The number of its contents, if the text consists of nothing else.
    pub(crate) fn whole_contents(self) -> Option<u64> {
        Some(self.rows.contents).filter(|number| *number > 0 && self.rows.written == self.length)
    }

    pub(crate) fn part_list(self) -> Result<Option<PartList<'a>>, StateError> {
        let TextRows { contents: number, written, .. } = self.rows;
        let list = |keys| PartList { keys, number, bytes: written.into() };
        (number > 0).then(|| keys_of(self.scroll).map(list)).transpose()
    }

    /// The row of its contents, if it has any.
    pub(crate) fn contents(self, view: &impl ReadRows) -> Result<Option<ContentsRow>, StateError> {
        self.part_list()?.map(|list| ContentsRow::read(view, list.keys, list.number)).transpose()
    }

    /// The XXH3-128 of the text, if it is stored with its contents.
    pub(crate) fn stored_hash(self, view: &impl ReadRows) -> Result<Option<u128>, StateError> {
        let contents = self.whole_contents().map(|_| self.contents(view)).transpose()?;
        Ok(contents.flatten().and_then(|row| row.known_hash()))
    }

    /// The consecutive parts with hashes from the one that has the byte at `offset`.
    pub(crate) fn listed_parts(
        self,
        view: &View<'_>,
        offset: u64,
    ) -> Result<PartsReply, StateError> {
        let mut reply = PartsReply { offset, ..PartsReply::default() };
        let Some(list) = self.part_list()? else { return Ok(reply) };
        list.for_each(view, offset, |start, part| {
            let Some(hash) = keys::hash_in_name(&part.name) else { return Ok(false) };
            let (hash, length) = (Bytes::copy_from_slice(hash), part.length as u32);
            reply.offset = reply.offset.min(start);
            reply.parts.push(Part { hash, length, bytes: Bytes::new() });
            Ok(reply.parts.len() < COMMAND_PARTS_MAX)
        })?;
        Ok(reply)
    }

    /// The keys of all own rows.
    pub(crate) fn keys(self) -> impl Iterator<Item = Vec<u8>> + 'a {
        self.pieces(0..u64::MAX).map(|piece| piece.key)
    }

    /// A range of the text, clamped to the text's length.
    pub(crate) fn read(
        self,
        view: &impl ReadRows,
        range: Range<u64>,
    ) -> Result<Vec<u8>, StateError> {
        let bytes = range.end.min(self.length.into()).saturating_sub(range.start);
        let mut text = Vec::with_capacity(bytes as usize);
        self.for_each(view, range, |bytes| text.extend_from_slice(bytes))?;
        Ok(text)
    }

    pub(crate) fn read_all(self, view: &View<'_>) -> Result<Bytes, StateError> {
        self.read(view, 0..u64::MAX).map(Bytes::from)
    }

    /// A part of the text, in the numbering that clients use.
    pub(crate) fn part(self, view: &View<'_>, part: u32) -> Result<Bytes, StateError> {
        let start = u64::from(part) * PIECE_BYTES as u64;
        self.read(view, start..start + PIECE_BYTES as u64).map(Bytes::from)
    }

    /// Computes the XXH3-128 of the text.
    pub(crate) fn hash(self, view: &impl ReadRows) -> Result<u128, StateError> {
        let mut hasher = Xxh3::new();
        self.for_each(view, 0..u64::MAX, |bytes| hasher.update(bytes))?;
        Ok(hasher.digest128())
    }

    fn for_each(
        self,
        view: &impl ReadRows,
        range: Range<u64>,
        mut visit: impl FnMut(&[u8]),
    ) -> Result<(), StateError> {
        if let Some(list) = self.part_list()? {
            let end = range.end.min(self.length.min(self.rows.written).into());
            list.read(view, ByteRange { start: range.start, end }, &mut visit)?;
        }
        for Piece { key, in_row, .. } in self.pieces(range) {
            let found = view.read_row(&key, |row| Ok(row.get(in_row).map(&mut visit)))?;
            found.flatten().ok_or(StateError::IncompleteScroll)?;
        }
        Ok(())
    }
}

impl View<'_> {
    /// Header and whole text of a scroll, from the key and the contents of its body row.
    pub(crate) fn whole_text(
        &self,
        key: &[u8],
        row: &[u8],
    ) -> Result<(ScrollHeader, Bytes), StateError> {
        Ok(match decode_body(row)? {
            BodyRow::Whole(header, text) => (header, Bytes::copy_from_slice(text)),
            BodyRow::InParts(header, rows) => {
                (header, StoredText::new(key, rows, header.length).read_all(self)?)
            }
        })
    }

    /// The media type of an existing scroll by the key of its header or body, for a message.
    pub(crate) fn media_type(&self, key: &[u8], may_be_file: bool) -> Result<String, StateError> {
        if !may_be_file {
            return Ok(String::new());
        }
        let mut key = key.to_vec();
        keys::set_kind(&mut key, keys::Kind::Header);
        let row = self.get(&key)?.ok_or(StateError::IncompleteScroll)?;
        let row = crate::value::decode_header_row(&row)
            .map_err(|source| StateError::Value { what: "header", source })?;
        Ok(row.scroll_type.to_wire())
    }

    /// The text of an existing scroll by the key of its body, unless it is too large for a reply.
    pub(crate) fn small_text(&self, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        let row = self.get(key)?.ok_or(StateError::IncompleteScroll)?;
        let (BodyRow::Whole(header, _) | BodyRow::InParts(header, _)) = decode_body(&row)?;
        if u64::from(header.length) > WHOLE_MAX {
            return Ok(None);
        }
        self.whole_text(key, &row).map(|(_, text)| Some(text))
    }
}
