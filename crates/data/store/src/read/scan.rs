//! Pages of scrolls in key order, with limits on bytes and work.

use bytes::Bytes;
use ranch_proto::coordinate::{Coordinate, FIRST_NAMED_KEY};
use ranch_proto::ids::GroupId;
use ranch_proto::limit::Limit;
use ranch_proto::pattern::{KeyRange, Pattern};
use ranch_proto::schema::{ScanReply, ScanScrolls, Scroll};
use ranch_proto::scope::Scope;
use ranch_proto::sizes::{FIRST_LINE_MAX, parts_of};

use crate::db::read::view::{View, body_key, decode_body, decode_header};
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::{ReadError, StateError};
use crate::keys::{self, Bounds, Kind};
use crate::read::reader::usage_row;
use crate::scrolls::stored_text::StoredText;
use crate::value::{self, BodyRow, HeaderRow, ScrollHeader};

/// Maximum bytes on a page. A single larger scroll has a page of its own.
const PAGE_BYTES: usize = 1 << 20;
/// Maximum bytes of a first line if the request asks for whole lines.
const LINE_MAX: usize = 64 << 10;
/// Overhead of a scroll in an answer, in bytes.
const SCROLL_BYTES: usize = 64;

/// A page under construction.
struct Page<'a> {
    view: &'a View<'a>,
    /// The pattern, with the tenant's totals, which identify the scrolls that several paths share.
    pattern: Option<(Pattern, UsageRow)>,
    scan: &'a ScanScrolls,
    scope: &'a Scope,
    includes_files: bool,
    bytes_max: usize,
    bytes: usize,
    /// Position of the coordinate in keys.
    coordinate_at: usize,
    reply: ScanReply,
}

/// Whether a scan lists files. `files` is that of the request.
pub(crate) fn includes_files(scan: &ScanScrolls, files: bool) -> bool {
    files || !(scan.texts || scan.hashes == Some(true))
}

/// Reads one page. The tenant and phext are valid.
pub(crate) fn page(
    store: &StateStore,
    group: GroupId,
    tenant: &str,
    scan: &ScanScrolls,
    scope: &Scope,
    files: bool,
) -> Result<ScanReply, ReadError> {
    // Texts, whole lines and hashes are read from further rows, which must be consistent with the
    // header row.
    let view = View::snapshot(store);
    let kind = if scan.texts { Kind::Body } else { Kind::Header };
    let pattern = Pattern::from_wire(&scan.pattern)?;
    let bounds = bounds(group, kind, tenant, &pattern, scan, scope);
    let all = pattern == Pattern::ALL;
    let pattern = if all { None } else { Some((pattern, usage_row(&view, group, tenant)?)) };
    let (requested, bytes_max) = (scan.max_bytes as usize, Limit::PageBytes.of(PAGE_BYTES));
    let mut page = Page {
        view: &view,
        pattern,
        scan,
        scope,
        includes_files: includes_files(scan, files),
        bytes_max: if requested == 0 { bytes_max } else { requested.min(bytes_max) },
        bytes: 0,
        coordinate_at: keys::phext_bounds(kind, group, tenant, &scan.phext).0.len(),
        reply: ScanReply::default(),
    };
    for bounds in bounds {
        view.for_each(bounds, |key, row| page.add_row(key, row))?;
        if page.reply.more {
            break;
        }
    }
    Ok(page.reply)
}

/// The ranges of rows of one kind to read, in order, from the start of the page.
pub(crate) fn bounds(
    group: GroupId,
    kind: Kind,
    tenant: &str,
    pattern: &Pattern,
    scan: &ScanScrolls,
    scope: &Scope,
) -> Vec<Bounds> {
    let (phext, end) = keys::phext_bounds(kind, group, tenant, &scan.phext);
    let ranges =
        scope.narrow(&scan.phext, ranges(pattern, scan)).into_iter().map(|(first, past)| {
            let past = past.map_or_else(|| end.clone(), |past| [phext.as_slice(), &past].concat());
            ([phext.as_slice(), &first].concat(), past)
        });
    ranges.filter(|(low, high)| low < high).collect()
}

/// The ranges of coordinates to read, in order, from the start of the page.
fn ranges(pattern: &Pattern, scan: &ScanScrolls) -> Vec<KeyRange> {
    let all = *pattern == Pattern::ALL;
    let mut ranges = if all { vec![(Vec::new(), None)] } else { pattern.key_ranges() };
    for (first, past) in &mut ranges {
        if !scan.after.is_empty() {
            // The smallest key after `scan.after`.
            let next = [scan.after.as_ref(), &[0]].concat();
            *first = std::mem::take(first).max(next);
        }
        if scan.numeric_only && past.as_deref().is_none_or(|past| *past > FIRST_NAMED_KEY[..]) {
            *past = Some(FIRST_NAMED_KEY.to_vec());
        }
    }
    ranges
}

impl Page<'_> {
    /// Adds a row to the page, or ends the page before it. Returns whether to continue.
    fn add_row(&mut self, key: &[u8], row: &[u8]) -> Result<bool, StateError> {
        let coordinate = &key[self.coordinate_at..];
        let limit = self.scan.limit as usize;
        let meter = self.view.meter();
        let has_read_enough = !self.reply.next_after.is_empty() && meter.is_spent();
        // A full page must not reveal that scrolls outside the scope follow.
        let is_in_scope = meter.is_in_scope(self.scope, &self.scan.phext, coordinate);
        if has_read_enough || (is_in_scope && limit > 0 && self.reply.scrolls.len() == limit) {
            return Ok(self.end());
        }
        if is_in_scope && !self.omits(row) && self.matches(coordinate, row)? {
            let coordinate = Bytes::copy_from_slice(coordinate);
            let mut scroll = if self.scan.texts {
                self.scroll_with_text(coordinate, key, row)?
            } else {
                self.scroll_with_first_line(coordinate, key, row)?
            };
            let text = scroll.text.as_ref().map_or(0, Bytes::len);
            let summary = scroll.first_line.len() + scroll.media_type.len();
            if !self.reserve(scroll.coordinate.len() + summary + text) {
                return Ok(self.end());
            }
            if scroll.hash.is_empty() && self.scan.hashes.unwrap_or(true) {
                scroll.hash = hash_bytes(Some(self.compute_hash(&body_key(key))?));
            }
            self.reply.scrolls.push(scroll);
        }
        self.reply.next_after = Bytes::copy_from_slice(&key[self.coordinate_at..]);
        Ok(true)
    }

    /// A scroll from its body row. One that is read in parts comes without its text.
    fn scroll_with_text(
        &self,
        coordinate: Bytes,
        key: &[u8],
        row: &[u8],
    ) -> Result<Scroll, StateError> {
        if let BodyRow::InParts(header, _) = decode_body(row)?
            && let parts @ 1.. = parts_of(header.length.into())
        {
            let media_type = self.view.media_type(key, header.is_file)?;
            return Ok(Scroll { parts, media_type, ..without_text(coordinate, &header) });
        }
        let (header, text) = self.view.whole_text(key, row)?;
        let media_type = self.view.media_type(key, header.is_file)?;
        Ok(Scroll { media_type, ..with_text(coordinate, &header, text) })
    }

    /// The hash of a text with appended chunks, by the key of its body.
    fn compute_hash(&self, key: &[u8]) -> Result<u128, StateError> {
        let view = self.view;
        let row = view.get(key)?.ok_or(StateError::IncompleteScroll)?;
        let BodyRow::InParts(header, rows) = decode_body(&row)? else {
            return Err(StateError::IncompleteScroll);
        };
        StoredText::new(key, rows, header.length).hash(view)
    }

    /// A scroll with its first line, which is whole if the request asks for that.
    fn scroll_with_first_line(
        &self,
        coordinate: Bytes,
        key: &[u8],
        row: &[u8],
    ) -> Result<Scroll, StateError> {
        let row = value::decode_header_row(row)
            .map_err(|source| StateError::Value { what: "header", source })?;
        let scroll = without_text(coordinate, &row.header);
        if self.scan.whole_lines
            && may_be_cut(&row)
            && let Some(line) = whole_line(self.view, &body_key(key))?
        {
            let (first_line, more_lines, line_cut) = line;
            return Ok(Scroll { first_line, more_lines, line_cut, ..scroll });
        }
        let (first_line, media_type) = (row.first_line.to_owned(), row.scroll_type.to_wire());
        Ok(Scroll { first_line, more_lines: row.more, media_type, ..scroll })
    }

    fn omits(&self, row: &[u8]) -> bool {
        !self.includes_files && value::is_row_of_file(row)
    }

    fn matches(&self, coordinate: &[u8], row: &[u8]) -> Result<bool, StateError> {
        let Some((pattern, usage)) = &self.pattern else { return Ok(true) };
        self.view.meter().charge_match(pattern, coordinate);
        let at = Coordinate::from_key(coordinate)
            .map_err(|source| StateError::Key { what: "scroll", source })?;
        if pattern.matches(&at) {
            return Ok(true);
        }
        if !pattern.matches_legacy(&at) {
            return Ok(false);
        }
        let header = if self.scan.texts {
            let (BodyRow::Whole(header, _) | BodyRow::InParts(header, _)) = decode_body(row)?;
            header
        } else {
            decode_header(row)?
        };
        Ok(usage.is_shared(coordinate, header.revision))
    }

    /// Reserves space for a scroll of this size. Returns false if the page has too little.
    fn reserve(&mut self, bytes: usize) -> bool {
        let total = self.bytes + bytes + SCROLL_BYTES;
        let fits = self.reply.scrolls.is_empty() || total <= self.bytes_max;
        if fits {
            self.bytes = total;
        }
        fits
    }

    fn end(&mut self) -> bool {
        self.reply.more = true;
        false
    }
}

/// Whether the header row may hold only the start of the first line. It is cut between characters,
/// so up to three bytes may be unused.
fn may_be_cut(row: &HeaderRow<'_>) -> bool {
    row.more && row.first_line.len() > FIRST_LINE_MAX - 4
}

/// The first line of a text, whether more text follows, and whether the line itself is cut at
/// [`LINE_MAX`]. `key` is the key of the body row.
fn whole_line(view: &View<'_>, key: &[u8]) -> Result<Option<(String, bool, bool)>, StateError> {
    let Some(row) = view.get(key)? else { return Ok(None) };
    Ok(Some(match decode_body(&row)? {
        BodyRow::Whole(_, text) => line_of(text, text.len()),
        BodyRow::InParts(header, rows) => {
            let start = StoredText::new(key, rows, header.length).read(view, 0..LINE_MAX as u64)?;
            line_of(&start, header.length as usize)
        }
    }))
}

/// The first line of a text of `length` bytes that begins with `start`, as in [`whole_line`].
fn line_of(start: &[u8], length: usize) -> (String, bool, bool) {
    let start = &start[..start.len().min(LINE_MAX)];
    let end = start.iter().position(|&byte| byte == b'\n');
    let line = &start[..end.unwrap_or(start.len())];
    // Texts are UTF-8, so only the last character can be cut.
    let line = match str::from_utf8(line) {
        Ok(line) => line,
        Err(error) => str::from_utf8(&line[..error.valid_up_to()]).unwrap_or_default(),
    };
    let more = line.len() < length;
    (line.to_owned(), more, more && end.is_none())
}

/// An answer with the text of a scroll.
pub(crate) fn with_text(coordinate: Bytes, header: &ScrollHeader, text: Bytes) -> Scroll {
    let header = header.with_hash(&text);
    Scroll { text: Some(text), ..without_text(coordinate, &header) }
}

/// An answer without the text of a scroll.
pub(crate) fn without_text(coordinate: Bytes, header: &ScrollHeader) -> Scroll {
    Scroll {
        coordinate,
        revision: header.revision,
        created_ms: header.created_ms,
        modified_ms: header.modified_ms,
        length: header.length.into(),
        hash: hash_bytes(header.hash),
        expires_ms: header.expires_ms,
        attributes: header.attributes.to_wire(),
        ..Scroll::default()
    }
}

pub(crate) fn hash_bytes(hash: Option<u128>) -> Bytes {
    hash.map_or_else(Bytes::new, |hash| Bytes::copy_from_slice(&hash.to_be_bytes()))
}
