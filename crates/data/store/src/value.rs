//! The rows of a scroll: a header row without the text, for listings, and a body row with the text.
//! Both begin with the same header, whose first byte is the version of the row.
//!
//! ```text
//! header     = 0x01 revision u64 created_ms u64 modified_ms u64 length u32 hash u128   45 bytes
//!            | the same, but its first byte is 0x04 and the hash is not known
//! header row = header more u8 first_line
//! body row   = header text
//! manifest   = header, but its first byte is 0x02
//!            | header, but its first byte is 0x03, then since u64
//!            | header, but its first byte is 0x05, then rows
//! rows       = since u64 written u32
//!            | the same with 1 << 61 added to since, then contents u64
//! ```
//!
//! If the scroll expires, 0x80 is added to the first byte, and `expires_ms u64` follows the hash.
//! If it is a file, 0x40 is added, and its header row has the media type as its first line. If it
//! has a time of modification, 0x20 is added, and `mtime_ms i64` follows the hash and the deadline.
//! If it is executable, 0x10 is added.
//!
//! A text of more than [`INLINE_MAX`] bytes has rows of its own, see [`TextRows`]. The body row is
//! then a manifest without a text. Before cluster version 4, this limit was [`WHOLE_MAX`], and the
//! first builds had none, so existing body rows may be longer.
//!
//! Numbers are big-endian. Reading an unknown version is an error.

use ranch_proto::media_type::ScrollType;
use ranch_proto::schema::Attributes;
use ranch_proto::sizes::{FIRST_LINE_MAX, NO_HASH, WHOLE_MAX, parts_of};
use xxhash_rust::xxh3::xxh3_128;

/// Size of an encoded [`ScrollHeader`] without a deadline, in bytes.
pub const HEADER_BYTES: usize = 45;

/// The version of all rows except manifests.
const VERSION: u8 = 1;
/// The version of manifests.
const VERSION_IN_PARTS: u8 = 2;
/// The version of a manifest that has a `since` revision, which lets the parts of earlier texts be
/// stored beside the current ones.
const VERSION_IN_PARTS_SINCE: u8 = 3;
/// The version of a header without a hash.
const VERSION_WITHOUT_HASH: u8 = 4;
/// The version of a manifest of a short text, or of one with chunks.
const VERSION_WITH_CHUNKS: u8 = 5;
/// Flag in the version of a row whose header has a deadline.
const EXPIRES: u8 = 0x80;
/// Flag in the version of the rows of a file.
const FILE: u8 = 0x40;
/// Flags in the version of the rows of a scroll with attributes.
const HAS_MTIME: u8 = 0x20;
const EXECUTABLE: u8 = 0x10;
/// The text continues after the first line in the header row.
const MORE: u8 = 1;
/// The first line is the whole text.
const WHOLE: u8 = 0;

/// The properties of a scroll without its text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrollHeader {
    /// The revision of the last write.
    pub revision: u64,
    /// Time of the first write, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Time of the last write, in milliseconds since the Unix epoch.
    pub modified_ms: u64,
    /// Size of the text, in bytes.
    pub length: u32,
    /// XXH3-128 of the text; `None` if the text has appended chunks, or is a copy of a text
    /// without a stored hash.
    pub hash: Option<u128>,
    /// The deadline on the tenant's expiry clock; 0 if the scroll does not expire.
    pub expires_ms: u64,
    /// Whether the scroll has a media type; see [`ranch_proto::media_type`].
    pub is_file: bool,
    pub attributes: FileAttributes,
}

/// The [`Attributes`] of a version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileAttributes {
    pub mtime_ms: Option<i64>,
    pub is_executable: bool,
}

impl FileAttributes {
    /// The attributes after a write or an append that has stated `given`.
    #[must_use]
    pub fn updated(self, given: Option<Attributes>) -> Self {
        let Attributes { mtime_ms, executable } = given.unwrap_or_default();
        Self { mtime_ms, is_executable: executable.unwrap_or(self.is_executable) }
    }

    /// The message for replies and for the history; `None` if there are no attributes.
    #[must_use]
    pub fn to_wire(self) -> Option<Attributes> {
        let executable = self.is_executable.then_some(true);
        (self != Self::default()).then_some(Attributes { mtime_ms: self.mtime_ms, executable })
    }
}

/// Where a long text is stored: the written bytes are in parts, followed by the appended bytes in
/// chunks. Stored bytes never change, so the same rows also hold each earlier version that is a
/// prefix of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextRows {
    /// The revision at which the text was first stored in these rows, which distinguishes the texts
    /// of a scroll; 0 for texts from before cluster version 3. A staged text has a number with the
    /// highest bit set instead, because its rows were written before it had a revision.
    pub since: u64,
    /// Number of bytes that are stored in parts.
    pub written: u32,
    /// The number of the contents that list these parts; 0 if they are the scroll's own rows.
    pub contents: u64,
}

impl TextRows {
    const UPLOADED: u64 = 1 << 63;
    /// Flag in the encoded `since` of a text with contents.
    const HAS_CONTENTS: u64 = 1 << 61;

    /// The rows of a text whose written bytes belong to its scroll.
    #[must_use]
    pub fn own(since: u64, written: u32) -> Self {
        Self { since, written, contents: 0 }
    }

    /// The rows of an uploaded text. `number` must be unique in the shard.
    #[must_use]
    pub fn uploaded(number: u64, length: u32) -> Self {
        Self::own(Self::UPLOADED | number, length)
    }

    /// Whether the parts are those of an upload.
    #[must_use]
    pub fn is_uploaded(self) -> bool {
        self.since & Self::UPLOADED != 0
    }

    /// Whether cluster version 3 stores a text of this length in the same way.
    #[must_use]
    pub fn is_legacy(self, length: u32) -> bool {
        self.contents == 0 && self.written == length && u64::from(length) > WHOLE_MAX
    }

    /// How many of the first `length` bytes are not in contents.
    #[must_use]
    pub fn own_bytes(self, length: u32) -> u32 {
        if self.contents == 0 { length } else { length.saturating_sub(self.written) }
    }

    /// Appends the encoded form to `out`.
    pub fn encode(self, out: &mut Vec<u8>) {
        let flag = if self.contents > 0 { Self::HAS_CONTENTS } else { 0 };
        out.extend_from_slice(&(self.since | flag).to_be_bytes());
        out.extend_from_slice(&self.written.to_be_bytes());
        if self.contents > 0 {
            out.extend_from_slice(&self.contents.to_be_bytes());
        }
    }

    /// Decodes the beginning of `bytes`, and returns the rest. `None` if there are too few.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (since, rest) = bytes.split_first_chunk()?;
        let (written, rest) = rest.split_first_chunk()?;
        let (since, written) = (u64::from_be_bytes(*since), u32::from_be_bytes(*written));
        let (contents, rest) = optional_field(rest, since & Self::HAS_CONTENTS != 0)?;
        let contents = contents.map_or(0, u64::from_be_bytes);
        Some((Self { since: since & !Self::HAS_CONTENTS, written, contents }, rest))
    }
}

/// A decoded header row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeaderRow<'a> {
    pub header: ScrollHeader,
    /// The beginning of the text up to the first line feed, at most [`FIRST_LINE_MAX`] bytes.
    pub first_line: &'a str,
    /// Whether the text continues after `first_line`.
    pub more: bool,
    /// The row of a file has its media type instead of a first line.
    pub scroll_type: ScrollType<'a>,
}

/// A decoded body row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyRow<'a> {
    /// Header and whole text.
    Whole(ScrollHeader, &'a [u8]),
    /// A manifest: the text is in other rows.
    InParts(ScrollHeader, TextRows),
}

/// Why the bytes of a row cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// The version is unknown.
    #[error("a scroll is stored in format version {found}, but this version reads {VERSION}")]
    Version {
        /// The version in the row.
        found: u8,
    },
    /// The row is too short.
    #[error("the row of a scroll is truncated to {found} bytes")]
    Truncated {
        /// The length of the row.
        found: usize,
    },
    /// The flag after the header is neither 0 nor 1.
    #[error("the row of a scroll has the unknown flag {found:#04x}")]
    Flag { found: u8 },
    /// The first line is not UTF-8, or too long.
    #[error("the first line of a stored scroll is damaged")]
    FirstLine,
    /// The length of the text does not match the header.
    #[error("a stored scroll has {found} bytes of text, but its header says {expected}")]
    Length {
        /// The length in the header.
        expected: u32,
        /// The actual length.
        found: usize,
    },
}

impl ScrollHeader {
    /// Creates the header of `text`, which must not exceed [`SCROLL_MAX`].
    #[must_use]
    pub fn describe(text: &[u8], revision: u64, created_ms: u64, modified_ms: u64) -> Self {
        let length = u32::try_from(text.len()).unwrap_or(u32::MAX);
        Self {
            revision,
            created_ms,
            modified_ms,
            length,
            hash: Some(xxh3_128(text)),
            expires_ms: 0,
            is_file: false,
            attributes: FileAttributes::default(),
        }
    }

    /// Returns this header with a hash. If none is stored, it is computed from the whole `text`.
    #[must_use]
    pub fn with_hash(self, text: &[u8]) -> Self {
        Self { hash: self.hash.or_else(|| Some(xxh3_128(text))), ..self }
    }

    /// Appends the encoded header to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_as(if self.hash.is_some() { VERSION } else { VERSION_WITHOUT_HASH }, out);
    }

    fn encode_as(&self, version: u8, out: &mut Vec<u8>) {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        out.push(
            version
                | flag(self.expires_ms > 0, EXPIRES)
                | flag(self.is_file, FILE)
                | flag(self.attributes.mtime_ms.is_some(), HAS_MTIME)
                | flag(self.attributes.is_executable, EXECUTABLE),
        );
        out.extend_from_slice(&self.revision.to_be_bytes());
        out.extend_from_slice(&self.created_ms.to_be_bytes());
        out.extend_from_slice(&self.modified_ms.to_be_bytes());
        out.extend_from_slice(&self.length.to_be_bytes());
        out.extend_from_slice(&self.hash.unwrap_or(NO_HASH).to_be_bytes());
        if self.expires_ms > 0 {
            out.extend_from_slice(&self.expires_ms.to_be_bytes());
        }
        if let Some(mtime_ms) = self.attributes.mtime_ms {
            out.extend_from_slice(&mtime_ms.to_be_bytes());
        }
    }

    /// Decodes the header at the beginning of a row, and returns it with the rest of the row.
    ///
    /// # Errors
    /// If the version is unknown or the row is too short.
    pub fn decode(row: &[u8]) -> Result<(Self, &[u8]), ValueError> {
        match version_of(row) {
            Some(VERSION) => Self::fields(row),
            Some(VERSION_WITHOUT_HASH) => {
                Self::fields(row).map(|(header, rest)| (Self { hash: None, ..header }, rest))
            }
            Some(_) => Err(ValueError::Version { found: row[0] }),
            None => Err(ValueError::Truncated { found: 0 }),
        }
    }

    /// Decodes the header of a row without checking the version.
    fn fields(row: &[u8]) -> Result<(Self, &[u8]), ValueError> {
        let truncated = ValueError::Truncated { found: row.len() };
        let (fixed, rest) = row.split_first_chunk::<HEADER_BYTES>().ok_or(truncated)?;
        let (expires_ms, rest) = optional_field(rest, fixed[0] & EXPIRES != 0).ok_or(truncated)?;
        let (mtime_ms, rest) = optional_field(rest, fixed[0] & HAS_MTIME != 0).ok_or(truncated)?;
        let header = Self {
            revision: u64::from_be_bytes(field(fixed, 1)),
            created_ms: u64::from_be_bytes(field(fixed, 9)),
            modified_ms: u64::from_be_bytes(field(fixed, 17)),
            length: u32::from_be_bytes(field(fixed, 25)),
            hash: Some(u128::from_be_bytes(field(fixed, 29))),
            expires_ms: expires_ms.map_or(0, u64::from_be_bytes),
            is_file: fixed[0] & FILE != 0,
            attributes: FileAttributes {
                mtime_ms: mtime_ms.map(i64::from_be_bytes),
                is_executable: fixed[0] & EXECUTABLE != 0,
            },
        };
        Ok((header, rest))
    }
}

/// Whether a header row or body row belongs to a file.
#[must_use]
pub fn is_row_of_file(row: &[u8]) -> bool {
    row.first().is_some_and(|first| first & FILE != 0)
}

fn version_of(row: &[u8]) -> Option<u8> {
    row.first().map(|first| first & !(EXPIRES | FILE | HAS_MTIME | EXECUTABLE))
}

/// Splits off a number that only some rows have. `None` if it is missing.
fn optional_field(bytes: &[u8], is_present: bool) -> Option<(Option<[u8; 8]>, &[u8])> {
    if !is_present {
        return Some((None, bytes));
    }
    bytes.split_first_chunk().map(|(field, rest)| (Some(*field), rest))
}

fn field<const N: usize>(fixed: &[u8; HEADER_BYTES], at: usize) -> [u8; N] {
    let mut field = [0; N];
    field.copy_from_slice(&fixed[at..at + N]);
    field
}

/// Writes the header row of a scroll to `out`, replacing its contents.
pub fn encode_header_row(header: &ScrollHeader, text: &[u8], out: &mut Vec<u8>) {
    let first_line = first_line(text);
    put_header_row(header, first_line, first_line.len() < text.len(), out);
}

/// Writes the header row of a file to `out`, replacing its contents.
pub fn encode_file_header_row(header: &ScrollHeader, media_type: &str, out: &mut Vec<u8>) {
    put_header_row(header, media_type.as_bytes(), false, out);
}

/// Writes the header row of a scroll to which text was appended, replacing the contents of `out`.
/// `before` is the previous header row. The previous text must have continued after the first line,
/// so that this line has not changed.
///
/// # Errors
/// As [`decode_header_row`].
pub fn encode_grown_header_row(
    header: &ScrollHeader,
    before: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), ValueError> {
    let before = decode_header_row(before)?;
    put_header_row(header, before.first_line.as_bytes(), true, out);
    Ok(())
}

fn put_header_row(header: &ScrollHeader, first_line: &[u8], more: bool, out: &mut Vec<u8>) {
    out.clear();
    out.reserve(HEADER_BYTES + 1 + first_line.len());
    header.encode(out);
    out.push(if more { MORE } else { WHOLE });
    out.extend_from_slice(first_line);
}

/// Decodes a header row.
///
/// # Errors
/// If the version is unknown or the row is malformed.
pub fn decode_header_row(row: &[u8]) -> Result<HeaderRow<'_>, ValueError> {
    let (header, rest) = ScrollHeader::decode(row)?;
    let (&flag, line) = rest.split_first().ok_or(ValueError::Truncated { found: row.len() })?;
    let more = match flag {
        MORE => true,
        WHOLE => false,
        found => return Err(ValueError::Flag { found }),
    };
    let first_line = str::from_utf8(line).map_err(|_| ValueError::FirstLine)?;
    if line.len() > FIRST_LINE_MAX {
        return Err(ValueError::FirstLine);
    }
    let (first_line, scroll_type) = if header.is_file {
        ("", ScrollType::File(first_line))
    } else {
        (first_line, ScrollType::Text)
    };
    Ok(HeaderRow { header, first_line, more, scroll_type })
}

/// Writes the body row of a scroll to `out`, replacing its contents.
pub fn encode_body_row(header: &ScrollHeader, text: &[u8], out: &mut Vec<u8>) {
    out.clear();
    out.reserve(HEADER_BYTES + text.len());
    header.encode(out);
    out.extend_from_slice(text);
}

/// Writes the manifest of a scroll to `out`, replacing its contents.
pub fn encode_manifest(header: &ScrollHeader, rows: TextRows, out: &mut Vec<u8>) {
    out.clear();
    if !rows.is_legacy(header.length) {
        header.encode_as(VERSION_WITH_CHUNKS, out);
        rows.encode(out);
    } else if rows.since == 0 {
        header.encode_as(VERSION_IN_PARTS, out);
    } else {
        header.encode_as(VERSION_IN_PARTS_SINCE, out);
        out.extend_from_slice(&rows.since.to_be_bytes());
    }
}

/// Decodes a body row, which may be a manifest. Checks the length of the text, but not its hash.
///
/// # Errors
/// If the version is unknown or the row is malformed.
pub fn decode_body_row(row: &[u8]) -> Result<BodyRow<'_>, ValueError> {
    if version_of(row) == Some(VERSION_WITH_CHUNKS) {
        let (header, rest) = ScrollHeader::fields(row)?;
        let malformed = ValueError::Length { expected: header.length, found: rest.len() };
        let Some((rows, [])) = TextRows::decode(rest) else { return Err(malformed) };
        let hash = header.hash.filter(|hash| *hash != NO_HASH && rows.written == header.length);
        let manifest = BodyRow::InParts(ScrollHeader { hash, ..header }, rows);
        return (rows.written <= header.length).then_some(manifest).ok_or(malformed);
    }
    if let Some(version @ (VERSION_IN_PARTS | VERSION_IN_PARTS_SINCE)) = version_of(row) {
        let (header, rest) = ScrollHeader::fields(row)?;
        let since = match version {
            VERSION_IN_PARTS => rest.is_empty().then_some(0),
            _ => rest.try_into().ok().map(u64::from_be_bytes),
        };
        let since = since.filter(|_| parts_of(header.length.into()) > 0);
        let malformed = ValueError::Length { expected: header.length, found: rest.len() };
        let rows = since.map(|since| TextRows::own(since, header.length));
        let header = ScrollHeader { hash: header.hash.filter(|hash| *hash != NO_HASH), ..header };
        return rows.map(|rows| BodyRow::InParts(header, rows)).ok_or(malformed);
    }
    let (header, text) = ScrollHeader::decode(row)?;
    if text.len() != header.length as usize {
        return Err(ValueError::Length { expected: header.length, found: text.len() });
    }
    Ok(BodyRow::Whole(header, text))
}

/// The beginning of `text` up to the first line feed. At most [`FIRST_LINE_MAX`] bytes, cut at a
/// character boundary.
fn first_line(text: &[u8]) -> &[u8] {
    let start = &text[..text.len().min(FIRST_LINE_MAX + 1)];
    if let Some(end) = start.iter().position(|&byte| byte == b'\n') {
        return &text[..end];
    }
    if text.len() <= FIRST_LINE_MAX {
        return text;
    }
    // A UTF-8 character has up to four bytes. All but the first have the form 10xxxxxx.
    let is_boundary = |at: &usize| text[*at] & 0xC0 != 0x80;
    let end = (FIRST_LINE_MAX - 3..=FIRST_LINE_MAX).rev().find(is_boundary);
    &text[..end.unwrap_or(0)]
}
