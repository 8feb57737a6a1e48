//! Reads of many scrolls, now or at an earlier moment: `docs/reference/api.md`, and "See what
//! happened" in `docs/how-to/folders.md`.

use std::collections::BTreeMap;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_128;

use super::names::Address;
use super::{Answer, Call, Change, Stop};
use crate::op::{Content, FETCHED, Format, Listing, Moment, Phext, Place, Selection};
use crate::shape::{Certainty, Order, Shape, fields};

/// From the delimiter of libraries to that of scrolls.
const DELIMITERS: &str = "\x01\x1f\x1e\x1d\x1c\x1a\x19\x18\x17";

impl<'a> Call<'a> {
    fn scrolls_at(
        &mut self,
        selection: &Selection,
        at: Option<Moment>,
    ) -> Result<Vec<&'a Change>, Stop> {
        let (tenant, revision) = (self.tenant, self.state_at(at)?);
        let places = self.select(selection)?.into_iter();
        Ok(places.filter_map(|place| tenant.version_at(place, revision)).collect())
    }

    pub(super) fn list(&mut self, of: &Selection, at: Option<Moment>, listing: Listing) -> Answer {
        if listing == Listing::Deleted {
            return self.list_deleted(of, at);
        }
        let scrolls = self.scrolls_at(of, at)?;
        if matches!(listing, Listing::Groups(_)) {
            let bytes: u64 = scrolls.iter().map(|scroll| scroll.size()).sum();
            return Ok(fields! { "scrolls": scrolls.len(), "bytes": bytes });
        }
        let results = scrolls.into_iter().map(|scroll| {
            let is_computed = listing == Listing::Hashes;
            let fields = fields! {
                "revision": scroll.revision,
                "hash": scroll.hash(at.is_none() && (is_computed || self.knows_hash(scroll))),
                "coordinate": &scroll.place.address,
                "bytes": scroll.size(),
                "size": scroll.size(),
                "media_type": scroll.media_type(),
                "modified": scroll.modified.as_str(),
                "ttl_s": self.ttl_s(scroll.deadline.filter(|_| at.is_none())),
            };
            fields.and(scroll.attributes())
        });
        Ok(fields! { "results": Shape::set(results) })
    }

    /// Each scroll has the revision of its last text, and the time of its deletion.
    fn list_deleted(&self, selection: &Selection, since: Option<Moment>) -> Answer {
        let tenant = self.tenant;
        let since = since.map_or(Ok(0), |moment| tenant.resolve(moment))?;
        let mut deletions = Vec::new();
        for place in self.select(selection)?.into_iter().filter(|it| tenant.current(it).is_none()) {
            // If the history has forgotten the last deletion, it may list an earlier one.
            let mut is_last = Certainty::Yes;
            for deletion in tenant.changes_of(place).rev().filter(|it| it.content.is_none()) {
                deletions.extend((deletion.revision > since).then_some((deletion, is_last)));
                if tenant
                    .replaced_by(deletion)
                    .is_some_and(|it| tenant.stores(it) == Certainty::Yes)
                {
                    break;
                }
                is_last = Certainty::Maybe;
            }
        }
        let results = deletions.into_iter().filter_map(|(deletion, is_last)| {
            let version = tenant.replaced_by(deletion)?;
            let result = fields! {
                "revision": version.revision,
                "coordinate": &version.place.address,
                "bytes": version.size(),
                "size": version.size(),
                "media_type": version.media_type(),
                "modified": deletion.modified.as_str(),
                "cause": deletion.cause,
            };
            Some((tenant.lists(version).min(is_last), result))
        });
        Ok(fields! { "results": Shape::Set(results.collect(), Order::Any) })
    }

    pub(super) fn export(&mut self, phext: Phext, at: Option<Moment>, format: Format) -> Answer {
        let selection = Selection { phext: Some(phext), ..Selection::everything() };
        let mut scrolls = self.scrolls_at(&selection, at)?;
        if format == Format::Fetch {
            let place = Place { phext, address: Address::Coordinate(FETCHED.to_owned()) };
            self.stop_if(!self.key.may_read(&place), 403)?;
            let text = self.tenant.current(&place).and_then(|scroll| scroll.content.as_ref());
            let result = fields! { "scroll": text.map_or("", Content::as_text) };
            return Ok(fields! { "results": Shape::set([result]) });
        }
        let all_bytes: u64 = scrolls.iter().map(|scroll| scroll.size()).sum();
        scrolls.retain(|scroll| scroll.media_type().is_none());
        if !matches!(format, Format::JsonExport | Format::Seed) {
            scrolls.retain(|scroll| scroll.place.address.numbers().is_some());
        }
        for scroll in &scrolls {
            self.require_content(scroll);
        }
        let hash = |bytes: &[u8]| format!("{:032x}", xxh3_128(bytes));
        let each = scrolls.iter().filter_map(|it| Some((&it.place.address, it.content.as_ref()?)));
        Ok(match format {
            Format::Get | Format::Delta => fields! { "text": phext_text(each) },
            Format::Checksum => fields! { "text": hash(phext_text(each).as_bytes()) },
            Format::Status => {
                let numeric_bytes: u64 = scrolls.iter().map(|scroll| scroll.size()).sum();
                fields! { "size": phext_text(each).len() as u64 + all_bytes - numeric_bytes }
            }
            Format::Toc => {
                let bytes: u64 = each.map(|(_, text)| text.size()).sum();
                fields! { "scrolls": scrolls.len(), "bytes": bytes }
            }
            Format::Seed => {
                let hashes =
                    each.map(|(at, it)| fields! { "coordinate": at, "hash": hash(&it.bytes) });
                fields! { "hashes": Shape::set(hashes) }
            }
            Format::JsonExport | Format::Query | Format::Fetch => {
                let results = each.map(|(at, it)| fields! { "coordinate": at, "scroll": it });
                fields! { "results": Shape::set(results) }
            }
        })
    }

    pub(super) fn phexts(&mut self, at: Option<Moment>) -> Answer {
        let mut totals: BTreeMap<Phext, (u64, u64)> = BTreeMap::new();
        for scroll in self.scrolls_at(&Selection::everything(), at)? {
            let (scrolls, bytes) = totals.entry(scroll.place.phext).or_default();
            *scrolls += 1;
            *bytes += scroll.size();
        }
        let results = totals.into_iter().map(|(phext, (scrolls, bytes))| {
            fields! { "p": phext, "scrolls": scrolls, "bytes": bytes }
        });
        Ok(fields! { "results": Shape::List(results.collect()) })
    }

    pub(super) fn diff(
        &mut self,
        of: &Selection,
        (at, until): (Moment, Option<Moment>),
        by: Option<usize>,
    ) -> Answer {
        let (at, until) = (self.state_at(Some(at))?, self.state_at(until)?);
        let described = |it: &Change| {
            fields! {
                "revision": it.revision,
                "bytes": it.size(),
                "size": it.size(),
                "media_type": it.media_type(),
            }
        };
        let author = by.map(|key| self.author(key, of, (at.min(until), at.max(until))));
        let (author, mut results) = (author.transpose()?, Vec::new());
        for place in self.select(of)? {
            let work = author.as_ref().map(|author| self.work_of(author, place)).transpose()?;
            let states = [at, until].map(|it| self.tenant.version_at(place, it));
            let [before, after] = work.as_ref().map_or(states, |it| it.shown.unwrap_or_default());
            let result = fields! {
                "coordinate": &place.address,
                "c": &place.address,
                "p": place.phext,
                "change": kind_of_change(before, after),
                "before": before.map(described),
                "after": after.map(described),
                "kept": work.and_then(|work| work.kept),
            };
            results.push((self.differ(before, after), result));
        }
        let results = Shape::Set(results, Order::Any);
        Ok(fields! { "results": results, "at": at, "until": until })
    }

    /// Whether two states of a place differ, apart from their attributes. A lost content may count
    /// as different.
    pub(super) fn differ(&self, one: Option<&Change>, other: Option<&Change>) -> Certainty {
        let is_intact = |version: &Change| self.tenant.is_intact(version) == Certainty::Yes;
        let bytes = |version: &Change| version.content.as_ref().map(|it| Arc::clone(&it.bytes));
        match (one, other) {
            (None, None) => Certainty::No,
            (Some(one), Some(other))
                if one.media_type() == other.media_type() && bytes(one) == bytes(other) =>
            {
                let is_known =
                    one.revision == other.revision || (is_intact(one) && is_intact(other));
                if is_known { Certainty::No } else { Certainty::Maybe }
            }
            _ => Certainty::Yes,
        }
    }
}

/// In phext text, a delimiter increments its component, and resets the later ones.
fn phext_text<'a>(scrolls: impl Iterator<Item = (&'a Address, &'a Content)>) -> String {
    let sorted: BTreeMap<_, _> =
        scrolls.filter_map(|(at, text)| Some((at.numbers()?, text))).collect();
    let (mut text, mut at) = (String::new(), vec![1; 9]);
    for (numbers, content) in sorted {
        for (component, delimiter) in DELIMITERS.chars().enumerate() {
            while at[component] < numbers[component] {
                text.push(delimiter);
                at[component] += 1;
                at[component + 1..].fill(1);
            }
        }
        text.push_str(content.as_text());
    }
    text
}

pub(super) fn kind_of_change(before: Option<&Change>, after: Option<&Change>) -> &'static str {
    match (before, after) {
        (None, _) => "created",
        (_, None) => "deleted",
        _ => "replaced",
    }
}
