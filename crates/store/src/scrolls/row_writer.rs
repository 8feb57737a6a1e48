//! Writes the rows of scrolls: a header, and a body with the text or with a manifest.
//!
//! A text with rows of its own is written by [`NewText`], which reads nothing. An append is a merge
//! operand for the last chunk, and `RocksDB` concatenates them when it flushes and compacts.
//!
//! Before cluster version 4, an append rewrites the last part of a text, and stores the hash of the
//! whole text. For scrolls that grow repeatedly, the state of that hash is kept and continued.

use std::collections::HashMap;

use bytes::Bytes;
use ranch_proto::sizes::{PART_BYTES, parts_of};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::db::batch::ApplyBatch;
use crate::db::store::StateStore;
use crate::db::view::{body_key, part_at};
use crate::error::StateError;
use crate::keys;
use crate::scrolls::batch_scrolls::ScrollMeta;
use crate::scrolls::stored_text::{Piece, StoredText};
use crate::value::{self, ScrollHeader, TextRows};

/// Maximum scrolls whose hash state is kept; each takes about half a KiB.
const HASHES_MAX: usize = 64;

/// Bytes that begin or continue a text with rows of its own.
pub(crate) struct NewText {
    pub(crate) rows: TextRows,
    /// Position of the bytes in the text.
    pub(crate) offset: u64,
    pub(crate) bytes: Bytes,
}

impl NewText {
    /// Adds the bytes to the own rows of the scroll with this header key.
    pub(crate) fn write(&self, scroll: &[u8], batch: &mut ApplyBatch) {
        let end = self.offset + self.bytes.len() as u64;
        let mut rest = &self.bytes[..];
        // The cast is safe, because a length is at most SCROLL_MAX.
        let text = StoredText::new(scroll, self.rows, end as u32);
        for Piece { key, in_row, .. } in text.pieces(self.offset..end) {
            let bytes;
            (bytes, rest) = rest.split_at(in_row.len());
            // A flush moves a row to a blob file only if it knows where the row begins.
            if in_row.start == 0 {
                batch.put(key, bytes);
            } else {
                batch.append(key, bytes);
            }
        }
    }
}

/// A text in parts to which the batch has appended.
pub(crate) struct GrownText<'a> {
    /// The scroll in the database.
    pub(crate) stored: ScrollMeta,
    /// Bytes of the full parts that stay as they are.
    pub(crate) offset: u64,
    /// The text after them.
    pub(crate) tail: &'a [u8],
}

/// Adds the rows of scrolls to batches. All keys that it takes are header keys.
#[derive(Default)]
pub(crate) struct ScrollRowWriter {
    row: Vec<u8>,
    part_key: Vec<u8>,
    /// By header key: a revision, and the hash state after its text.
    hashes: HashMap<Box<[u8]>, (u64, Xxh3)>,
}

impl ScrollRowWriter {
    /// Forgets all hash states.
    pub(crate) fn forget_hashes(&mut self) {
        self.hashes.clear();
    }

    /// Deletes a scroll that has `old_length` bytes in the database; `None` if it is not there.
    pub(crate) fn delete(&mut self, key: &[u8], old_length: Option<u64>, batch: &mut ApplyBatch) {
        let Some(old_length) = old_length else { return };
        batch.delete(key);
        batch.delete(body_key(key));
        self.delete_parts(key, 0..parts_of(old_length), batch);
    }

    /// Writes a scroll with its whole text, in place of one of `old_length` bytes.
    pub(crate) fn put(
        &mut self,
        key: &[u8],
        (meta, media_type): (&ScrollMeta, &str),
        text: &[u8],
        old_length: Option<u64>,
        batch: &mut ApplyBatch,
    ) {
        let header = meta.header(Some(xxh3_128(text)));
        if meta.is_file {
            value::encode_file_header_row(&header, media_type, &mut self.row);
        } else {
            value::encode_header_row(&header, text, &mut self.row);
        }
        batch.put(key, &self.row);
        let parts = parts_of(text.len() as u64);
        if parts == 0 {
            value::encode_body_row(&header, text, &mut self.row);
        } else {
            value::encode_manifest(&header, meta.rows(), &mut self.row);
            self.put_parts(key, meta.since, 0, text, batch);
        }
        batch.put(body_key(key), &self.row);
        self.delete_parts(key, parts..old_length.map_or(0, parts_of), batch);
    }

    /// Writes header and manifest of a scroll whose text is in its rows. `written` has the
    /// beginning and the hash of the text in the parts. It is `None` if the database already has
    /// the scroll with that text.
    pub(crate) fn put_manifest(
        &mut self,
        key: &[u8],
        (meta, media_type): (&ScrollMeta, &str),
        written: Option<(&[u8], Option<u128>)>,
        store: &StateStore,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let malformed = |source| StateError::Value { what: "header", source };
        let has_hash = meta.appended == 0;
        let header = if let Some((text, hash)) = written {
            let header = meta.header(hash.filter(|_| has_hash));
            value::encode_header_row(&header, text, &mut self.row);
            header
        } else {
            let before = store.get(key)?.ok_or(StateError::IncompleteScroll)?;
            let (stored, _) = ScrollHeader::decode(&before).map_err(malformed)?;
            let header = meta.header(stored.hash.filter(|_| has_hash));
            value::encode_grown_header_row(&header, &before, &mut self.row).map_err(malformed)?;
            header
        };
        if meta.is_file {
            value::encode_file_header_row(&header, media_type, &mut self.row);
        }
        batch.put(key, &self.row);
        value::encode_manifest(&header, meta.rows(), &mut self.row);
        batch.put(body_key(key), &self.row);
        Ok(())
    }

    /// Writes a scroll whose last part has grown.
    pub(crate) fn put_grown(
        &mut self,
        key: &[u8],
        meta: &ScrollMeta,
        grown: &GrownText<'_>,
        store: &StateStore,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let hash = self.hash(key, meta.revision, grown, store)?;
        let header = meta.header(Some(hash));
        let before = store.get(key)?.ok_or(StateError::IncompleteScroll)?;
        value::encode_grown_header_row(&header, &before, &mut self.row)
            .map_err(|source| StateError::Value { what: "header", source })?;
        batch.put(key, &self.row);
        value::encode_manifest(&header, meta.rows(), &mut self.row);
        batch.put(body_key(key), &self.row);
        self.put_parts(key, meta.since, part_at(grown.offset), grown.tail, batch);
        Ok(())
    }

    fn hash(
        &mut self,
        key: &[u8],
        revision: u64,
        grown: &GrownText<'_>,
        store: &StateStore,
    ) -> Result<u128, StateError> {
        let known = self.hashes.remove(key).filter(|(at, _)| *at == grown.stored.revision);
        let mut hasher = Xxh3::new();
        if let Some((_, stored)) = known {
            hasher = stored;
            hasher.update(&grown.tail[(grown.stored.length - grown.offset) as usize..]);
        } else {
            for part in 0..part_at(grown.offset) {
                keys::body_part_into(&mut self.part_key, key, grown.stored.since, part);
                hasher.update(&store.get(&self.part_key)?.ok_or(StateError::IncompleteScroll)?);
            }
            hasher.update(grown.tail);
        }
        let hash = hasher.digest128();
        if self.hashes.len() >= HASHES_MAX {
            self.hashes.clear();
        }
        self.hashes.insert(key.into(), (revision, hasher));
        Ok(hash)
    }

    fn put_parts(
        &mut self,
        key: &[u8],
        since: u64,
        first: u32,
        text: &[u8],
        batch: &mut ApplyBatch,
    ) {
        for (part, bytes) in (first..).zip(text.chunks(PART_BYTES)) {
            keys::body_part_into(&mut self.part_key, key, since, part);
            batch.put(&self.part_key, bytes);
        }
    }

    /// Deletes parts of a text that was stored before changes were recorded. The parts of later
    /// texts are kept for the history.
    fn delete_parts(&mut self, key: &[u8], parts: std::ops::Range<u32>, batch: &mut ApplyBatch) {
        for part in parts {
            keys::body_part_into(&mut self.part_key, key, 0, part);
            batch.delete(&self.part_key);
        }
    }
}
