//! Rows of changes, deletions and earlier versions.
//!
//! ```text
//! change   = 0x01 kind u8 stamp_ms u64 replaced u64 kept_bytes u32 [since u64] scroll
//!          | 0x02 … the same up to kept_bytes, then overhead u16 scroll
//!          | 0x03 … the same up to kept_bytes, then overhead u16 rows scroll
//! deletion = 0x01 revision u64 stamp_ms u64 replaced u64 scroll
//! version  = 0x01 modified_ms u64 length u32 until u64 text        a whole text
//!          | 0x02 modified_ms u64 length u32 until u64 since u64   a text in parts
//!          | 0x03 modified_ms u64 length u32 until u64             the next text begins with it
//!          | 0x04 modified_ms u64 length u32 until u64             in the journal, at `until`
//!          | 0x05 modified_ms u64 length u32 until u64 rows        in parts and chunks
//!          | 0x06 modified_ms u64 length u32 until u64             erased
//! rows     = since u64 written u32 [contents u64]                  as in a manifest
//! scroll   = phext 0x00 coordinate                                 as in keys
//! ```
//! If a change or deletion has details, 0x80 is added to its first byte, and `length u16` and the
//! message `ChangeDetails` precede the scroll. If a version is a file, 0x40 is added to its first
//! byte, and the details of the change that wrote it have the media type.
//!
//! Numbers are big-endian. A change of the first form has `since` if the text that it replaced is
//! in parts. Each row has the first form that can express it.

use prost::Message as _;
use ranch_proto::command::Author;
use ranch_proto::schema::{ChangeDetails, Op};
use ranch_proto::sizes::WHOLE_MAX;

use crate::error::StateError;
use crate::value::{FileAttributes, TextRows};

/// Bytes that are charged for a version's rows in addition to its text, unless its change row has
/// another overhead.
pub const VERSION_COST: u64 = 128;

const VERSION: u8 = 1;
const WITH_OVERHEAD: u8 = 2;
const WITH_ROWS: u8 = 3;
const HAS_DETAILS: u8 = 0x80;
const IS_FILE: u8 = 0x40;
const WHOLE: u8 = 1;
const IN_PARTS: u8 = 2;
const BEGINNING: u8 = 3;
const IN_JOURNAL: u8 = 4;
const IN_CHUNKS: u8 = 5;
const ERASED: u8 = 6;

/// How a scroll changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum ChangeKind {
    Write = 1,
    Append = 2,
    Delete = 3,
}

/// A change of a scroll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChangeRow<'a> {
    pub(crate) kind: ChangeKind,
    /// Time of the change.
    pub(crate) stamp_ms: u64,
    /// Revision of the version that the history keeps because of this change; 0 if there is none.
    pub(crate) replaced: u64,
    /// Bytes of that version's own text; 0 if it is a prefix of the next version's text.
    pub(crate) kept_bytes: u32,
    /// Bytes that are charged for the version in addition to its text.
    pub(crate) overhead: u16,
    /// The rows of the replaced text, if it has its own. If the text was too large to keep, only
    /// its first `kept_bytes` remain.
    pub(crate) rows: Option<TextRows>,
    pub(crate) details: Details<'a>,
    /// The part of the scroll's key after the tenant.
    pub(crate) scroll: &'a [u8],
}

/// Encoded [`ChangeDetails`]; empty if there are none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Details<'a>(pub(crate) &'a [u8]);

/// One of the latest deletions of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeletionRow<'a> {
    pub(crate) revision: u64,
    pub(crate) stamp_ms: u64,
    /// The last revision of the deleted scroll.
    pub(crate) replaced: u64,
    pub(crate) details: Details<'a>,
    /// The part of the scroll's key after the tenant.
    pub(crate) scroll: &'a [u8],
}

/// An earlier version of a scroll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VersionRow<'a> {
    pub(crate) modified_ms: u64,
    /// Bytes of the text.
    pub(crate) length: u32,
    /// The revision that replaced or deleted this version.
    pub(crate) until: u64,
    pub(crate) text: VersionText<'a>,
    pub(crate) is_file: bool,
}

/// Where the text of an earlier version is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VersionText<'a> {
    Whole(&'a [u8]),
    /// At the beginning of these rows.
    InParts(TextRows),
    /// The text is a prefix of the next version's text.
    Beginning,
    /// In the journal, with the change that replaced or deleted the version.
    InJournal,
    /// Nowhere, because the tenant has erased it.
    Erased,
}

impl<'a> Details<'a> {
    /// Encodes the details of the change that an operation makes, within the bulk operation with
    /// this `mark`, if any. The new version has these attributes, and the replaced one had the
    /// deadline `replaced_expires_ms`.
    pub(crate) fn encode(
        author: &Author,
        mark: u64,
        op: &Op,
        attributes: FileAttributes,
        replaced_expires_ms: u64,
    ) -> Vec<u8> {
        let details = ChangeDetails {
            cause: op.cause,
            key_id: author.key_id.clone(),
            origin: op.origin.clone(),
            replaced_expires_ms,
            media_type: op.media_type.clone(),
            reverts_to: op.reverts_to,
            attributes: attributes.to_wire(),
            operation: mark,
            ancestors: author.ancestors.clone(),
            shared_bytes: 0,
            unshared_bytes: 0,
            undone: op.undone.clone(),
            folder_move: op.folder_move.clone(),
        };
        let encoded = details.encode_to_vec();
        // Drop details that are too long to store. Valid names never are.
        if u16::try_from(encoded.len()).is_ok() { encoded } else { Vec::new() }
    }

    pub(crate) fn decode(self) -> Result<Option<ChangeDetails>, StateError> {
        let details = (!self.0.is_empty()).then(|| ChangeDetails::decode(self.0)).transpose();
        details.map_err(|_| StateError::Row { what: "change" })
    }

    fn append_to(self, row: &mut Vec<u8>) {
        if !self.0.is_empty() {
            row[0] |= HAS_DETAILS;
            row.extend_from_slice(&(self.0.len() as u16).to_be_bytes());
            row.extend_from_slice(self.0);
        }
    }

    /// Splits the details from the rest of a row that begins with the byte `first`.
    fn split(first: u8, rest: &'a [u8]) -> Option<(Self, &'a [u8])> {
        if first & HAS_DETAILS == 0 {
            return Some((Self::default(), rest));
        }
        let (length, rest) = rest.split_first_chunk()?;
        let (details, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        Some((Self(details), rest))
    }
}

impl ChangeRow<'_> {
    /// Bytes that the replaced version counts in the history, without its contents.
    pub(crate) fn cost(&self) -> u64 {
        let own_bytes = self.rows.map_or(self.kept_bytes, |rows| rows.own_bytes(self.kept_bytes));
        if self.replaced > 0 { u64::from(self.overhead) + u64::from(own_bytes) } else { 0 }
    }

    /// Writes the row to `out`, replacing its contents.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.clear();
        out.extend_from_slice(&[VERSION, self.kind as u8]);
        out.extend_from_slice(&self.stamp_ms.to_be_bytes());
        out.extend_from_slice(&self.replaced.to_be_bytes());
        out.extend_from_slice(&self.kept_bytes.to_be_bytes());
        let is_legacy = u64::from(self.overhead) == VERSION_COST
            && self.rows.is_none_or(|rows| rows.is_legacy(self.kept_bytes));
        if !is_legacy {
            out[0] = if self.rows.is_some() { WITH_ROWS } else { WITH_OVERHEAD };
            out.extend_from_slice(&self.overhead.to_be_bytes());
            if let Some(rows) = self.rows {
                rows.encode(out);
            }
        } else if let Some(rows) = self.rows {
            out.extend_from_slice(&rows.since.to_be_bytes());
        }
        self.details.append_to(out);
        out.extend_from_slice(self.scroll);
    }

    pub(crate) fn decode(row: &[u8]) -> Result<ChangeRow<'_>, StateError> {
        let parts = || {
            let [first, kind, row @ ..] = row else { return None };
            let form @ VERSION..=WITH_ROWS = first & !HAS_DETAILS else { return None };
            let kind = match kind {
                1 => ChangeKind::Write,
                2 => ChangeKind::Append,
                3 => ChangeKind::Delete,
                _ => return None,
            };
            let (stamp_ms, row) = number(row)?;
            let (replaced, row) = number(row)?;
            let (kept_bytes, row) = row.split_first_chunk()?;
            let kept_bytes = u32::from_be_bytes(*kept_bytes);
            let (overhead, row) = match form {
                VERSION => (VERSION_COST as u16, row),
                _ => row.split_first_chunk().map(|(it, row)| (u16::from_be_bytes(*it), row))?,
            };
            let (rows, row) = match form {
                WITH_ROWS => TextRows::decode(row).map(|(rows, rest)| (Some(rows), rest))?,
                VERSION if u64::from(kept_bytes) > WHOLE_MAX => {
                    let (since, rest) = number(row)?;
                    (Some(TextRows::own(since, kept_bytes)), rest)
                }
                _ => (None, row),
            };
            let (details, scroll) = Details::split(*first, row)?;
            Some(ChangeRow {
                kind,
                stamp_ms,
                replaced,
                kept_bytes,
                overhead,
                rows,
                details,
                scroll,
            })
        };
        parts().ok_or(StateError::Row { what: "change" })
    }
}

impl DeletionRow<'_> {
    /// Writes the row to `out`, replacing its contents.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.clear();
        out.push(VERSION);
        for number in [self.revision, self.stamp_ms, self.replaced] {
            out.extend_from_slice(&number.to_be_bytes());
        }
        self.details.append_to(out);
        out.extend_from_slice(self.scroll);
    }

    pub(crate) fn decode(row: &[u8]) -> Result<DeletionRow<'_>, StateError> {
        let parts = || {
            let (&first, row) = row.split_first().filter(|it| it.0 & !HAS_DETAILS == VERSION)?;
            let (revision, row) = number(row)?;
            let (stamp_ms, row) = number(row)?;
            let (replaced, row) = number(row)?;
            let (details, scroll) = Details::split(first, row)?;
            Some(DeletionRow { revision, stamp_ms, replaced, details, scroll })
        };
        parts().ok_or(StateError::Row { what: "deletion" })
    }
}

impl VersionRow<'_> {
    /// Writes the row to `out`, replacing its contents.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.clear();
        out.push(match self.text {
            VersionText::Whole(_) => WHOLE,
            VersionText::InParts(rows) if rows.is_legacy(self.length) => IN_PARTS,
            VersionText::InParts(_) => IN_CHUNKS,
            VersionText::Beginning => BEGINNING,
            VersionText::InJournal => IN_JOURNAL,
            VersionText::Erased => ERASED,
        });
        if self.is_file {
            out[0] |= IS_FILE;
        }
        out.extend_from_slice(&self.modified_ms.to_be_bytes());
        out.extend_from_slice(&self.length.to_be_bytes());
        out.extend_from_slice(&self.until.to_be_bytes());
        match self.text {
            VersionText::Whole(text) => out.extend_from_slice(text),
            VersionText::InParts(rows) if rows.is_legacy(self.length) => {
                out.extend_from_slice(&rows.since.to_be_bytes());
            }
            VersionText::InParts(rows) => rows.encode(out),
            VersionText::Beginning | VersionText::InJournal | VersionText::Erased => {}
        }
    }

    pub(crate) fn decode(row: &[u8]) -> Result<VersionRow<'_>, StateError> {
        let parts = || {
            let (&form, row) = row.split_first()?;
            let (modified_ms, row) = number(row)?;
            let (length, row) = row.split_first_chunk()?;
            let length = u32::from_be_bytes(*length);
            let (until, rest) = number(row)?;
            let text = match form & !IS_FILE {
                WHOLE if rest.len() == length as usize => VersionText::Whole(rest),
                IN_PARTS => {
                    let since = u64::from_be_bytes(rest.try_into().ok()?);
                    VersionText::InParts(TextRows::own(since, length))
                }
                IN_CHUNKS => match TextRows::decode(rest)? {
                    (rows, []) => VersionText::InParts(rows),
                    _ => return None,
                },
                BEGINNING if rest.is_empty() => VersionText::Beginning,
                IN_JOURNAL if rest.is_empty() => VersionText::InJournal,
                ERASED if rest.is_empty() => VersionText::Erased,
                _ => return None,
            };
            Some(VersionRow { modified_ms, length, until, text, is_file: form & IS_FILE != 0 })
        };
        parts().ok_or(StateError::Row { what: "version" })
    }
}

fn number(row: &[u8]) -> Option<(u64, &[u8])> {
    let (number, rest) = row.split_first_chunk()?;
    Some((u64::from_be_bytes(*number), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn eight(last: u8) -> [u8; 8] {
        [0, 0, 0, 0, 0, 0, 0, last]
    }

    #[test]
    fn rows_match_the_golden_bytes() {
        let mut row = b"left over".to_vec();
        let (kind, scroll) = (ChangeKind::Append, &b"index\0\x01"[..]);
        let change = ChangeRow {
            kind,
            stamp_ms: 3,
            replaced: 4,
            kept_bytes: 5,
            overhead: 128,
            rows: None,
            details: Details::default(),
            scroll,
        };
        change.encode(&mut row);
        let golden = [&[1, 2][..], &eight(3), &eight(4), &[0, 0, 0, 5], scroll].concat();
        assert_eq!(row, golden);
        assert_eq!(ChangeRow::decode(&row).unwrap(), change);
        let details = Details(b"\x08\x01\x12\x02k1");
        ChangeRow { details, ..change }.encode(&mut row);
        assert_eq!(row, [&[0x81][..], &golden[1..22], &[0, 6], details.0, scroll].concat());
        assert_eq!(ChangeRow::decode(&row).unwrap(), ChangeRow { details, ..change });
        let decoded = details.decode().unwrap().unwrap();
        assert_eq!(
            (decoded.cause(), decoded.key_id.as_str()),
            (ranch_proto::schema::Cause::Expiry, "k1")
        );
        let rows = TextRows::own(6, 2);
        let rows_bytes = [&eight(6)[..], &[0, 0, 0, 2]].concat();
        for (rows, form, rest) in [(None, 2, &[][..]), (Some(rows), 3, &rows_bytes)] {
            let change = ChangeRow { overhead: 64, rows, ..change };
            change.encode(&mut row);
            assert_eq!(row, [&[form][..], &golden[1..22], &[0, 64], rest, scroll].concat());
            assert_eq!(ChangeRow::decode(&row).unwrap(), change);
        }
        let large_rows = TextRows { written: 0x0100_0000, ..rows };
        let change = ChangeRow { kept_bytes: 0x0100_0000, rows: Some(large_rows), ..change };
        change.encode(&mut row);
        let large = [&golden[..18], &[1, 0, 0, 0], &eight(6), scroll].concat();
        assert_eq!(row, large);
        assert_eq!(ChangeRow::decode(&row).unwrap(), change);

        let deletion = DeletionRow { revision: 7, stamp_ms: 8, replaced: 9, details, scroll };
        deletion.encode(&mut row);
        assert_eq!((row[0], DeletionRow::decode(&row).unwrap()), (0x81, deletion));
        let deletion = DeletionRow { details: Details::default(), ..deletion };
        deletion.encode(&mut row);
        assert_eq!(row, [&[1][..], &eight(7), &eight(8), &eight(9), scroll].concat());
        assert_eq!(DeletionRow::decode(&row).unwrap(), deletion);

        for (text, form, rest) in [
            (VersionText::Whole(b"hay"), 1, &b"hay"[..]),
            (VersionText::InParts(rows), 5, &rows_bytes),
            (VersionText::Beginning, 3, b""),
            (VersionText::InJournal, 4, b""),
            (VersionText::Erased, 6, b""),
        ] {
            let version = VersionRow { modified_ms: 1, length: 3, until: 2, text, is_file: false };
            version.encode(&mut row);
            let golden = [&[form][..], &eight(1), &[0, 0, 0, 3], &eight(2), rest].concat();
            assert_eq!(row, golden);
            assert_eq!(VersionRow::decode(&row).unwrap(), version);
        }
        let text = VersionText::InParts(large_rows);
        let version =
            VersionRow { modified_ms: 1, length: 0x0100_0000, until: 2, text, is_file: false };
        version.encode(&mut row);
        assert_eq!(row, [&[2][..], &eight(1), &[1, 0, 0, 0], &eight(2), &eight(6)].concat());
        assert_eq!(VersionRow::decode(&row).unwrap(), version);
    }

    #[test]
    fn malformed_rows_are_refused() {
        assert!(ChangeRow::decode(&[1; 21]).is_err());
        assert!(ChangeRow::decode(&[4; 30]).is_err());
        assert!(DeletionRow::decode(&[1; 24]).is_err());
        assert!(DeletionRow::decode(&[2; 30]).is_err());
        for bad in [&[1; 20][..], &[1; 30], &[3; 22], &[4; 22], &[5; 21], &[2; 28]] {
            assert!(VersionRow::decode(bad).is_err(), "{bad:?}");
        }
    }
}
