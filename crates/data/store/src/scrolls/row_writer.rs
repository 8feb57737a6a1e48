//! Writes the rows of scrolls: a header, and a body with the text or with a manifest.
//!
//! A text with rows of its own is written by [`NewText`], which reads nothing. An append is a merge
//! operand for the last chunk, and `RocksDB` concatenates them when it flushes and compacts.

use bytes::Bytes;
use ranch_proto::sizes::parts_of;
use xxhash_rust::xxh3::xxh3_128;

use crate::compat::tails;
use crate::db::read::view::body_key;
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::scrolls::batch_scrolls::ScrollMeta;
use crate::scrolls::stored_text::{Piece, StoredText};
use crate::value::{self, ScrollHeader, TextRows};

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

/// Adds the rows of scrolls to batches. All keys that it takes are header keys.
#[derive(Default)]
pub(crate) struct ScrollRowWriter {
    row: Vec<u8>,
}

impl ScrollRowWriter {
    /// Writes a scroll with its whole text.
    pub(crate) fn put(
        &mut self,
        key: &[u8],
        (meta, media_type): (&ScrollMeta, &str),
        text: &[u8],
        batch: &mut ApplyBatch,
    ) {
        let header = meta.header(Some(xxh3_128(text)));
        if meta.is_file {
            value::encode_file_header_row(&header, media_type, &mut self.row);
        } else {
            value::encode_header_row(&header, text, &mut self.row);
        }
        batch.put(key, &self.row);
        if parts_of(text.len() as u64) == 0 {
            value::encode_body_row(&header, text, &mut self.row);
        } else {
            value::encode_manifest(&header, meta.rows(), &mut self.row);
            tails::put_parts(key, meta.since, 0, text, batch);
        }
        batch.put(body_key(key), &self.row);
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
}
