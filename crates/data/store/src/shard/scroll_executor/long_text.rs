//! Stores the long text of a write or an append in pieces, before its operation runs.
//!
//! Readers do not see the pieces: they are in new rows, or beyond the length of the scroll. The
//! scroll does not change between the pieces, because its job holds it.

use std::sync::Arc;

use bytes::Bytes;
use ranch_proto::schema::{Op, op::Kind};

use super::scroll_loader::{PathSlots, ScrollLoader};
use crate::db::write::batch::ApplyBatch;
use crate::db::write::pending_rows::PendingRows;
use crate::error::StateError;
use crate::scrolls::batch_scrolls::UploadedText;
use crate::scrolls::row_writer::NewText;
use crate::value::TextRows;

/// Where the text of an operation is stored.
pub(in crate::shard) struct LongText {
    scroll: Arc<[u8]>,
    rows: TextRows,
    /// Bytes of the scroll that precede the operation's text, and of the whole scroll afterwards.
    offset: u64,
    length: u32,
    /// The last of these preceding bytes, which are not in the rows yet.
    prefix: Bytes,
}

impl LongText {
    /// Places the text of an operation, which has `given` bytes. New rows get this `number`.
    /// Only the first piece and the operation itself need the text `with_prefix`.
    pub(super) fn place(
        loader: &mut ScrollLoader,
        pending: &PendingRows,
        (op, located): (&Op, &PathSlots),
        given: u32,
        number: u64,
        with_prefix: bool,
    ) -> Result<Self, StateError> {
        let old = loader.scrolls.meta(located.visible()).filter(|_| op.kind() == Kind::Append);
        let line_break = loader.line_break(pending, op, located.visible())?;
        let offset = old.map_or(0, |old| old.length) + line_break.len() as u64;
        let length = offset as u32 + given;
        let new_rows = TextRows::uploaded(number, length);
        let (rows, prefix) = match old {
            Some(old) if loader.scrolls.is_in_rows(located.own) => (old.rows(), Bytes::new()),
            Some(_) if with_prefix => {
                (new_rows, loader.read(pending, located.visible())?.unwrap_or_default())
            }
            _ => (new_rows, Bytes::new()),
        };
        let prefix = [&prefix[..], line_break].concat().into();
        Ok(Self { scroll: loader.scrolls.key(located.own), rows, offset, length, prefix })
    }

    /// Stores the bytes at an `offset` of the operation's text. Pieces must come in order.
    pub(in crate::shard) fn store_piece(self, offset: u64, bytes: Bytes, batch: &mut ApplyBatch) {
        let Self { scroll, rows, prefix, .. } = self;
        if offset == 0 {
            let offset = self.offset - prefix.len() as u64;
            NewText { rows, offset, bytes: prefix }.write(&scroll, batch);
        }
        NewText { rows, offset: self.offset + offset, bytes }.write(&scroll, batch);
    }

    /// The scroll's whole text, given the beginning and the hash of the operation's text.
    pub(in crate::shard) fn into_uploaded(self, start: &[u8], hash: u128) -> UploadedText {
        UploadedText {
            rows: TextRows { written: self.length, ..self.rows },
            hash: (self.offset == 0).then_some(hash),
            start: UploadedText::start_of(&[&self.prefix, start].concat()),
        }
    }
}
