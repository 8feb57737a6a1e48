//! Long texts before `Feature::TextRows`: an append rewrites the last part, and stores the hash of
//! the whole text.

use bytes::Bytes;
use ranch_proto::sizes::{PIECE_BYTES, WHOLE_MAX, parts_of};
use ranch_proto::versions::Feature;
use xxhash_rust::xxh3::Xxh3;

use crate::db::read::view::{body_key, part_at};
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::format::Format;
use crate::scrolls::batch_scrolls::ScrollMeta;
use crate::{keys, value};

/// The end of a text in parts. The full parts before `offset` stay as they are stored.
pub(crate) struct Tail {
    pub(crate) offset: u64,
    pub(crate) bytes: Vec<u8>,
}

impl Tail {
    /// Loads the tail of a text in parts; `None` if the format appends without it.
    pub(crate) fn load(
        format: Format,
        store: &StateStore,
        key: &[u8],
        meta: &ScrollMeta,
    ) -> Result<Option<Self>, StateError> {
        if format.has(Feature::TextRows) {
            return Ok(None);
        }
        let offset = meta.length / PIECE_BYTES as u64 * PIECE_BYTES as u64;
        let bytes = if offset == meta.length {
            Vec::new()
        } else {
            let part = store.get(&keys::body_part(key, meta.since, part_at(offset)))?;
            part.ok_or(StateError::IncompleteScroll)?.to_vec()
        };
        if offset + bytes.len() as u64 != meta.length {
            return Err(StateError::IncompleteScroll);
        }
        Ok(Some(Self { offset, bytes }))
    }

    /// What the history must store if the text is replaced before its batch is written.
    pub(crate) fn unsaved(&self) -> (u64, Bytes) {
        (self.offset, Bytes::copy_from_slice(&self.bytes))
    }

    /// Writes the scroll with this header key after its tail has grown.
    pub(crate) fn write(
        &self,
        key: &[u8],
        meta: &ScrollMeta,
        store: &StateStore,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let mut hasher = Xxh3::new();
        for part in 0..part_at(self.offset) {
            let bytes = store.get(&keys::body_part(key, meta.since, part))?;
            hasher.update(&bytes.ok_or(StateError::IncompleteScroll)?);
        }
        hasher.update(&self.bytes);
        let (header, mut row) = (meta.header(Some(hasher.digest128())), Vec::new());
        let before = store.get(key)?.ok_or(StateError::IncompleteScroll)?;
        value::encode_grown_header_row(&header, &before, &mut row)
            .map_err(|source| StateError::Value { what: "header", source })?;
        batch.put(key, &row);
        value::encode_manifest(&header, meta.rows(), &mut row);
        batch.put(body_key(key), &row);
        put_parts(key, meta.since, part_at(self.offset), &self.bytes, batch);
        Ok(())
    }
}

/// Writes a text as consecutive parts, beginning with the part `first`.
pub(crate) fn put_parts(key: &[u8], since: u64, first: u32, text: &[u8], batch: &mut ApplyBatch) {
    for (part, bytes) in (first..).zip(text.chunks(PIECE_BYTES)) {
        batch.put(keys::body_part(key, since, part), bytes);
    }
}

/// Deletes the parts that a scroll no longer has, unless the history takes them over.
pub(crate) fn delete_replaced_parts(
    format: Format,
    key: &[u8],
    old: Option<&ScrollMeta>,
    new: Option<&ScrollMeta>,
    batch: &mut ApplyBatch,
) {
    if !format.records_changes() {
        let parts = |meta: Option<&ScrollMeta>| meta.map_or(0, |meta| parts_of(meta.length));
        for part in parts(new)..parts(old) {
            batch.delete(keys::body_part(key, 0, part));
        }
    }
}

/// [`ScrollMeta::since`] for a text that gets no text rows. `grown` is the scroll before an append.
pub(crate) fn since(format: Format, grown: Option<ScrollMeta>, after: &ScrollMeta) -> u64 {
    match grown {
        _ if !format.records_changes() || after.length <= WHOLE_MAX => 0,
        Some(before) if before.length > WHOLE_MAX => before.since,
        _ => after.revision,
    }
}
