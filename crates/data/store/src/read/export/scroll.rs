//! Reads a current scroll for a backup or a recovery. Its contents are read piece by piece, because
//! they may be larger than the memory of a node.

use bytes::Bytes;
use ranch_proto::coordinate::{Coordinate, FIRST_NAMED_KEY};
use ranch_proto::ids::GroupId;
use ranch_proto::schema::BackupScroll;

use crate::db::read::view::{View, decode_body};
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::keys::{self, Kind};
use crate::read::reader::usage_row;
use crate::scrolls::stored_text::StoredText;
use crate::value::{BodyRow, ScrollHeader};

/// Bytes of contents that are read at a time. A multiple of 3 can be encoded in Base64 by itself.
const PIECE_BYTES: usize = 768 << 10;

/// A scroll whose contents have not been read yet.
pub struct StoredScroll<'a> {
    /// All but the contents and their hash.
    pub about: BackupScroll,
    pub(super) header: ScrollHeader,
    view: &'a View<'a>,
    key: &'a [u8],
    body: BodyRow<'a>,
}

impl<'a> StoredScroll<'a> {
    /// The scroll with this body row.
    pub(super) fn new(
        view: &'a View<'a>,
        usage: &UsageRow,
        key: &'a [u8],
        row: &'a [u8],
    ) -> Result<Self, StateError> {
        let at =
            keys::read_scroll(key).map_err(|source| StateError::Key { what: "body", source })?;
        let body = decode_body(row)?;
        let (BodyRow::Whole(header, _) | BodyRow::InParts(header, _)) = body;
        let ScrollHeader { revision, created_ms, modified_ms, expires_ms, is_file, .. } = header;
        let about = BackupScroll {
            phext: at.phext.to_owned(),
            coordinate: Bytes::copy_from_slice(at.coordinate),
            revision,
            created_ms,
            modified_ms,
            expires_ms,
            media_type: view.media_type(key, is_file)?,
            attributes: header.attributes.to_wire(),
            shared_path: at.coordinate >= &FIRST_NAMED_KEY[..]
                && usage.paths_shared_until.is_none_or(|until| revision <= until),
            literal_name: Coordinate::is_padded_key(at.coordinate)
                && !usage.is_shared(at.coordinate, revision),
            ..BackupScroll::default()
        };
        Ok(Self { about, header, view, key, body })
    }

    /// The contents in order. The length of each piece but the last is a multiple of 3.
    pub fn pieces(&self) -> impl Iterator<Item = Result<Bytes, StateError>> {
        let length = u64::from(self.header.length);
        (0..length).step_by(PIECE_BYTES).map(move |start| {
            let end = length.min(start + PIECE_BYTES as u64);
            match self.body {
                BodyRow::Whole(_, text) => {
                    let piece = text.get(start as usize..end as usize);
                    piece.map(Bytes::copy_from_slice).ok_or(StateError::IncompleteScroll)
                }
                BodyRow::InParts(header, rows) => {
                    let text = StoredText::new(self.key, rows, header.length);
                    text.read(self.view, start..end).map(Bytes::from)
                }
            }
        })
    }

    /// All contents at once.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn whole(&self) -> Result<Bytes, StateError> {
        match self.body {
            BodyRow::Whole(_, text) => Ok(Bytes::copy_from_slice(text)),
            BodyRow::InParts(header, rows) => {
                StoredText::new(self.key, rows, header.length).read_all(self.view)
            }
        }
    }
}

impl StateStore {
    /// Calls `visit` with each scroll that a shard has of a tenant, until it returns false. Unlike
    /// an export, this also reads a copy that a move has not completed, and omits the scrolls that
    /// lack rows. Blocks on the disk.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn visit_scrolls(
        &self,
        group: GroupId,
        tenant: &str,
        mut visit: impl FnMut(&StoredScroll<'_>) -> bool,
    ) -> Result<(), StateError> {
        let view = View::snapshot(self);
        let usage = usage_row(&view, group, tenant)?;
        view.for_each_uncached(keys::tenant_bounds(Kind::Body, group, tenant), |key, row| {
            let scroll = StoredScroll::new(&view, &usage, key, row);
            if usage.is_written() {
                return scroll.map(|scroll| visit(&scroll));
            }
            let complete = scroll.and_then(|scroll| {
                scroll.pieces().try_for_each(|piece| piece.map(drop))?;
                Ok(scroll)
            });
            match complete {
                Err(StateError::IncompleteScroll) => Ok(true),
                scroll => scroll.map(|scroll| visit(&scroll)),
            }
        })
    }
}
