//! Rows of the journal, which has the changes that a tenant's history covers.
//!
//! ```text
//! page   = record…    the changes with revisions from 16 × its number on, in order
//! record = form u8 revision u64 change_bytes u32 text_bytes u32 [length u32] [replaced_ms u64]
//!          change text
//! form   = 0x01, plus 0x02 if there is a length, plus 0x04 if there is replaced_ms
//! ```
//! Numbers are big-endian. [`Record`] describes the fields.
//!
//! A page grows by merge operands, which `RocksDB` concatenates. The result is the same row however
//! the records were divided among operands. See docs/decisions/029.

use crate::error::StateError;

/// Number of revisions that share a page.
const PAGE_REVISIONS: u64 = 16;
/// Maximum size of a text in a record, in bytes. A larger text is in a blob file by itself.
pub(crate) const TEXT_BYTES_MAX: usize = 8 << 10;

const VERSION: u8 = 1;
const HAS_LENGTH: u8 = 2;
const HAS_REPLACED_MS: u8 = 4;
/// Maximum size of a record's numbers, in bytes.
const NUMBERS_BYTES_MAX: usize = 29;

/// A change in the journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record<'a> {
    pub(crate) revision: u64,
    /// The encoded change row.
    pub(crate) change: &'a [u8],
    /// The text that the change replaced; empty if there is none, or if it is stored elsewhere.
    pub(crate) text: &'a [u8],
    /// Bytes of the scroll after the change. The first records were written without it.
    pub(crate) length: Option<u32>,
    /// When the replaced version was written, if that version has no row.
    pub(crate) replaced_ms: Option<u64>,
}

/// The number of the page for a revision.
pub(crate) fn page_of(revision: u64) -> u64 {
    revision / PAGE_REVISIONS
}

/// Whether no earlier revision is on the same page.
pub(crate) fn begins_page(revision: u64) -> bool {
    revision.is_multiple_of(PAGE_REVISIONS)
}

impl<'a> Record<'a> {
    /// Appends the record to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(NUMBERS_BYTES_MAX + self.change.len() + self.text.len());
        out.push(
            VERSION
                | self.length.map_or(0, |_| HAS_LENGTH)
                | self.replaced_ms.map_or(0, |_| HAS_REPLACED_MS),
        );
        out.extend_from_slice(&self.revision.to_be_bytes());
        // The casts are safe, because both lengths are at most a few KiB.
        out.extend_from_slice(&(self.change.len() as u32).to_be_bytes());
        out.extend_from_slice(&(self.text.len() as u32).to_be_bytes());
        if let Some(length) = self.length {
            out.extend_from_slice(&length.to_be_bytes());
        }
        if let Some(replaced_ms) = self.replaced_ms {
            out.extend_from_slice(&replaced_ms.to_be_bytes());
        }
        out.extend_from_slice(self.change);
        out.extend_from_slice(self.text);
    }

    /// Removes the first record from `records`; `None` if there is none.
    pub(crate) fn take(records: &mut &'a [u8]) -> Result<Option<Self>, StateError> {
        if records.is_empty() {
            return Ok(None);
        }
        let (record, rest) = Self::decode(records).ok_or(StateError::Row { what: "journal" })?;
        *records = rest;
        Ok(Some(record))
    }

    fn decode(records: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (&form, rest) = records.split_first()?;
        if form & !(HAS_LENGTH | HAS_REPLACED_MS) != VERSION {
            return None;
        }
        let (revision, rest) = rest.split_first_chunk()?;
        let (change_bytes, rest) = rest.split_first_chunk()?;
        let (text_bytes, rest) = rest.split_first_chunk()?;
        let (length, rest) = optional(rest, form & HAS_LENGTH != 0)?;
        let (replaced_ms, rest) = optional(rest, form & HAS_REPLACED_MS != 0)?;
        let (change, rest) = rest.split_at_checked(u32::from_be_bytes(*change_bytes) as usize)?;
        let (text, rest) = rest.split_at_checked(u32::from_be_bytes(*text_bytes) as usize)?;
        let record = Self {
            revision: u64::from_be_bytes(*revision),
            change,
            text,
            length: length.map(u32::from_be_bytes),
            replaced_ms: replaced_ms.map(u64::from_be_bytes),
        };
        Some((record, rest))
    }
}

/// Splits off a field that only some records have.
fn optional<const N: usize>(bytes: &[u8], is_present: bool) -> Option<(Option<[u8; N]>, &[u8])> {
    if !is_present {
        return Some((None, bytes));
    }
    bytes.split_first_chunk().map(|(field, rest)| (Some(*field), rest))
}

/// Splits encoded records into those up to a revision and those after it.
pub(crate) fn split_after(records: &[u8], revision: u64) -> Result<(&[u8], &[u8]), StateError> {
    let (mut after, mut rest) = (records, records);
    while Record::take(&mut rest)?.is_some_and(|record| record.revision <= revision) {
        after = rest;
    }
    Ok(records.split_at(records.len() - after.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &[u8] = b"\x07\0\0\0\0\0\0\x01\x02\0\0\0\x03\0\0\0\x04\
                            \0\0\0\x05\0\0\0\0\0\0\0\x06rowtext\
                            \x01\0\0\0\0\0\0\x01\x03\0\0\0\x01\0\0\0\0r\
                            \x03\0\0\0\0\0\0\x01\x04\0\0\0\x01\0\0\0\0\0\0\0\x07s";
    const FIRST_BYTES: usize = 36;

    #[test]
    fn a_page_matches_the_golden_bytes() {
        let (length, replaced_ms) = (Some(5), Some(6));
        let first = Record { revision: 258, change: b"row", text: b"text", length, replaced_ms };
        let second = Record { revision: 259, change: b"r", ..Record::default() };
        let third = Record { revision: 260, change: b"s", length: Some(7), ..Record::default() };
        let mut page = Vec::new();
        for record in [first, second, third] {
            record.encode(&mut page);
        }
        assert_eq!(page, GOLDEN);
        let mut rest = GOLDEN;
        for expected in [Some(first), Some(second), Some(third), None] {
            assert_eq!(Record::take(&mut rest).unwrap(), expected);
        }
        assert_eq!([15, 16, 31, 258].map(page_of), [0, 1, 1, 16]);
    }

    #[test]
    fn records_are_split_after_a_revision() {
        for (revision, at) in [(257, 0), (258, FIRST_BYTES), (260, GOLDEN.len())] {
            assert_eq!(split_after(GOLDEN, revision).unwrap(), GOLDEN.split_at(at));
        }
    }

    #[test]
    fn malformed_records_are_refused() {
        for bytes in 1..FIRST_BYTES {
            assert!(Record::take(&mut &GOLDEN[..bytes]).is_err(), "{bytes}");
        }
        for form in [6, 15] {
            assert!(Record::take(&mut &[&[form], &GOLDEN[1..]].concat()[..]).is_err());
        }
    }
}
