//! Lists the scrolls of a phext that have one of some [link keys](ranch_markdown::links::keys).
//!
//! The tenant's search index has these keys as labels. Without an index, they are computed from the
//! scrolls, with the same result.

use bytes::Bytes;
use ranch_markdown::links::Format;
use ranch_markdown::links::keys::{self as link_keys, ALWAYS, TEXT_BYTES_MAX};
use ranch_proto::Coordinate;
use ranch_proto::ids::GroupId;
use ranch_proto::pattern::Pattern;
use ranch_proto::schema::{ScanReply, ScanScrolls, Scroll};
use ranch_proto::scope::Scope;
use ranch_search::Index;

use super::Texts;
use super::indexer::Indexer;
use crate::db::read::view::{View, decode_body};
use crate::db::store::StateStore;
use crate::error::{ReadError, StateError};
use crate::keys::{self, Kind};
use crate::read::reader::usage_row;
use crate::read::scan;
use crate::value::BodyRow;

/// Bytes of coordinates and headers after which a page ends.
const PAGE_BYTES: usize = 256 << 10;
const SCROLL_BYTES: usize = 128;
/// The work of finding the links in one byte of a text.
const PARSER_WORK: u64 = 8;

/// The label of the texts whose keys the index does not know, because they have grown.
pub(super) const GROWN: u32 = 4;

/// A page under construction.
struct Page<'a> {
    texts: &'a Texts<'a>,
    phext: &'a str,
    scope: &'a Scope,
    bytes: usize,
    reply: ScanReply,
}

/// Reads one page, without first lines. The tenant and phext are valid.
pub(crate) fn page(
    store: &StateStore,
    group: GroupId,
    tenant: &str,
    request: &ScanScrolls,
    scope: &Scope,
) -> Result<ScanReply, ReadError> {
    let (cache, key) = (&store.search_indexes, &(group, tenant.to_owned()));
    let known = cache.get(key);
    let view = View::snapshot(store);
    let bounds = keys::tenant_bounds(Kind::Body, group, tenant);
    let texts = Texts { view: &view, bounds, field: "" };
    let indexer = Indexer { cache, key, texts: &texts, usage: usage_row(&view, group, tenant)? };
    let index = known.and_then(|known| {
        indexer.catch_up(known, false).inspect_err(|error| cache.fail(key, error)).ok()?
    });
    let mut wanted = request.link_keys.clone();
    wanted.sort_unstable();
    let labelled = index.as_ref().and_then(|current| {
        let found = current.index.labelled(&[&wanted[..], &[GROWN]].concat());
        Some((&current.index, found.map_err(|error| cache.fail(key, &error.into())).ok()?))
    });
    view.meter().reset_to(0);
    let (phext, reply) = (request.phext.as_str(), ScanReply::default());
    let mut page = Page { texts: &texts, phext, scope, bytes: 0, reply };
    if let Some((index, labelled)) = labelled {
        page.add_labelled(index, &labelled, &request.after, &wanted)?;
        return Ok(page.reply);
    }
    let needs_texts = !wanted.iter().copied().all(link_keys::is_of_name);
    let kind = if needs_texts { Kind::Body } else { Kind::Header };
    for bounds in scan::bounds(group, kind, tenant, &Pattern::ALL, request, scope) {
        view.for_each_uncached(bounds, |key, row| {
            page.add_row(&key[texts.bounds.0.len()..], needs_texts.then_some(row), &wanted)
        })?;
    }
    Ok(page.reply)
}

impl Page<'_> {
    /// Adds the scrolls of the phext among these sorted ones.
    fn add_labelled(
        &mut self,
        index: &Index,
        scrolls: &[&[u8]],
        after: &[u8],
        wanted: &[u32],
    ) -> Result<(), StateError> {
        let phext = [self.phext.as_bytes(), &[0]].concat();
        for scroll in scrolls {
            let Some(coordinate) = scroll.strip_prefix(&phext[..]) else { continue };
            if coordinate <= after || !self.advance_to(coordinate) {
                continue;
            }
            if index.source(scroll).is_some() {
                let row = self.texts.view.get(&self.texts.body_key(scroll))?;
                self.add_row(scroll, row.as_deref(), wanted)?;
            } else if self.is_in_scope(coordinate) {
                self.add(scroll, coordinate)?;
            }
        }
        Ok(())
    }

    /// Adds a scroll if it has one of the sorted keys. Without its `body` row, only its address
    /// counts. Returns whether the page continues.
    fn add_row(
        &mut self,
        scroll: &[u8],
        body: Option<&[u8]>,
        wanted: &[u32],
    ) -> Result<bool, StateError> {
        let coordinate = &scroll[self.phext.len() + 1..];
        if self.advance_to(coordinate)
            && self.is_in_scope(coordinate)
            && self.texts.link_keys(scroll, body)?.iter().any(|it| wanted.binary_search(it).is_ok())
        {
            self.add(scroll, coordinate)?;
        }
        Ok(!self.reply.more)
    }

    /// Returns false if the page ends before this coordinate.
    fn advance_to(&mut self, coordinate: &[u8]) -> bool {
        let is_spent = !self.reply.next_after.is_empty() && self.texts.view.meter().is_spent();
        self.reply.more = is_spent || self.bytes >= PAGE_BYTES;
        if !self.reply.more {
            self.reply.next_after = Bytes::copy_from_slice(coordinate);
        }
        !self.reply.more
    }

    fn is_in_scope(&self, coordinate: &[u8]) -> bool {
        self.texts.view.meter().is_in_scope(self.scope, self.phext, coordinate)
    }

    fn add(&mut self, scroll: &[u8], coordinate: &[u8]) -> Result<(), StateError> {
        let (view, mut key) = (self.texts.view, self.texts.body_key(scroll));
        keys::set_kind(&mut key, Kind::Header);
        let header = view.header(&key)?.ok_or(StateError::IncompleteScroll)?;
        let media_type = view.media_type(&key, header.is_file)?;
        self.bytes += SCROLL_BYTES + coordinate.len() + media_type.len();
        let found = scan::without_text(Bytes::copy_from_slice(coordinate), &header);
        self.reply.scrolls.push(Scroll { media_type, ..found });
        Ok(())
    }
}

impl Texts<'_> {
    /// The link keys of a scroll. Without its `body` row, only those of its address.
    pub(super) fn link_keys(
        &self,
        scroll: &[u8],
        body: Option<&[u8]>,
    ) -> Result<Vec<u32>, StateError> {
        let at = keys::split_scroll_part(scroll).and_then(|(_, at)| Coordinate::from_key(at));
        let at = at.map_err(|source| StateError::Key { what: "scroll", source })?;
        let mut found = link_keys::of_address(&at);
        let Some(body) = body.map(decode_body).transpose()? else { return Ok(found) };
        let (BodyRow::Whole(header, _) | BodyRow::InParts(header, _)) = body;
        let format = if header.is_file { Format::of_file(&at) } else { Format::of(&at) };
        let length = u64::from(header.length);
        let Some(format) = format.filter(|_| length > 0) else { return Ok(found) };
        if header.is_file || length > TEXT_BYTES_MAX {
            found.push(ALWAYS);
            return Ok(found);
        }
        self.view.meter().charge_bytes(length * PARSER_WORK);
        let of_text = |text: &[u8]| link_keys::of_text(format, str::from_utf8(text).unwrap_or(""));
        found.extend(match body {
            BodyRow::Whole(_, text) => of_text(text),
            BodyRow::InParts(..) => of_text(&self.read(scroll, 0..length)?),
        });
        Ok(found)
    }
}
