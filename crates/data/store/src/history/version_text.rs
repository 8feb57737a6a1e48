//! Finds and reads the text of a version.
//!
//! A long version refers to the rows of its text, and shares them with the later versions that
//! appends created. A short version that was appended to stores no text. Its text is a prefix of
//! the next version that stores one, which may be the current version.

use bytes::Bytes;
use ranch_proto::sizes::PIECE_BYTES;

use crate::db::read::view::{body_key, decode_body};
use crate::error::StateError;
use crate::history::change_rows::{VersionRow, VersionText};
use crate::history::dropped_texts::kept_bytes;
use crate::history::earlier_versions::{EarlierVersion, EarlierVersions, TextPlace};
use crate::keys;
use crate::scrolls::stored_text::StoredText;
use crate::value::{BodyRow, TextRows};

/// Where the text of a version is.
pub(crate) enum Source {
    Whole(Bytes),
    InParts(TextRows),
    /// Nowhere, because it was erased or too large for the history.
    Dropped,
}

impl EarlierVersions<'_> {
    pub(crate) fn source(self, version: EarlierVersion) -> Result<Source, StateError> {
        let (owner, _) = self.with_own_text(version)?;
        self.own_source(owner)
    }

    /// The source of a version that has a text of its own; `None` is the current version.
    pub(crate) fn own_source(self, owner: Option<EarlierVersion>) -> Result<Source, StateError> {
        let Some(owner) = owner else { return self.current_source() };
        match owner.place {
            TextPlace::Parts(rows) => {
                let marker = self.view.get(&keys::dropped_text(self.scroll, rows.since))?;
                let contents =
                    || StoredText::new(self.scroll, rows, owner.length).contents(self.view);
                let is_kept = marker.is_none_or(|marker| owner.length <= kept_bytes(&marker))
                    && contents()?.is_none_or(|row| !row.is_dropped);
                Ok(if is_kept { Source::InParts(rows) } else { Source::Dropped })
            }
            TextPlace::Erased => Ok(Source::Dropped),
            TextPlace::Journal => self.changes.replaced_text(owner.until).map(Source::Whole),
            TextPlace::Row | TextPlace::NextVersion => {
                let row = self.view.get(&keys::version(self.scroll, owner.revision))?;
                match row.as_deref().map(VersionRow::decode).transpose()?.map(|row| row.text) {
                    Some(VersionText::Whole(text)) => {
                        Ok(Source::Whole(Bytes::copy_from_slice(text)))
                    }
                    _ => Err(StateError::IncompleteScroll),
                }
            }
        }
    }

    pub(crate) fn current_source(self) -> Result<Source, StateError> {
        let row = self.view.get(&body_key(self.scroll))?.ok_or(StateError::IncompleteScroll)?;
        Ok(match decode_body(&row)? {
            BodyRow::Whole(_, text) => Source::Whole(Bytes::copy_from_slice(text)),
            BodyRow::InParts(_, rows) => Source::InParts(rows),
        })
    }

    /// The text that is the first `length` bytes of `source`, if it is not in a single row.
    pub(crate) fn stored_text(&self, source: &Source, length: u32) -> Option<StoredText<'_>> {
        let Source::InParts(rows) = source else { return None };
        Some(StoredText::new(self.scroll, *rows, length))
    }

    /// The hash of that text, if it is stored with its contents.
    pub(crate) fn stored_hash(
        self,
        source: &Source,
        length: u32,
    ) -> Result<Option<u128>, StateError> {
        self.stored_text(source, length).map_or(Ok(None), |text| text.stored_hash(self.view))
    }

    /// A part of a text that is the first `length` bytes of `source`. The result is empty after the
    /// end of the text, and `None` if the text was dropped.
    pub(crate) fn part(
        self,
        source: &Source,
        length: u32,
        part: u32,
    ) -> Result<Option<Bytes>, StateError> {
        match source {
            Source::Whole(text) if text.len() >= length as usize => {
                let at = |position: usize| position.min(length as usize);
                let start = part as usize * PIECE_BYTES;
                Ok(Some(text.slice(at(start)..at(start + PIECE_BYTES))))
            }
            Source::Whole(_) => Err(StateError::IncompleteScroll),
            Source::InParts(rows) => {
                StoredText::new(self.scroll, *rows, length).part(self.view, part).map(Some)
            }
            Source::Dropped => Ok(None),
        }
    }
}
