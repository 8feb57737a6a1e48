//! Reads of a tenant at an earlier revision: pages of scrolls, single scrolls, deleted scrolls and
//! differences.
//!
//! Except for the list of deleted scrolls, these reads require that the history covers the
//! revision. Otherwise the reply is `dropped`, because a client could mistake a partial result for
//! a complete one.

use bytes::Bytes;
use ranch_proto::coordinate::FIRST_NAMED_KEY;
use ranch_proto::pattern::Pattern;
use ranch_proto::schema::read_reply::Kind as Reply;
use ranch_proto::schema::{
    Difference, DifferencesReply, GetMany, GetReply, GetScroll, ListDifferences, ListPhexts,
    ManyReply, PhextInfo, PhextsReply, ResolveMoment, ScanReply, ScanScrolls, Scroll, VersionInfo,
};
use ranch_proto::sizes::parts_of;

use crate::error::{ReadError, StateError};
use crate::history::authorship::{Authorship, Contribution};
use crate::history::earlier_versions::TextPlace;
use crate::history::past::{Address, Past, Selection, Version};
use crate::keys::{self, Kind};
use crate::read::phext_filter::{PhextFilter, resumed_name};
use crate::read::scan::includes_files;

/// Maximum bytes on a page. A single larger scroll has a page of its own.
const PAGE_BYTES: usize = 1 << 20;
/// Overhead of a scroll in a reply, in bytes.
const SCROLL_BYTES: usize = 64;
/// Maximum phexts on a page.
const PAGE_PHEXTS: usize = 100;

const DROPPED: Reply = Reply::Dropped(true);

pub(crate) fn resolve(past: &Past<'_>, moment: ResolveMoment) -> Result<Reply, ReadError> {
    let revision = match moment.time_ms {
        Some(time_ms) => past.revision_at(time_ms)?,
        None if moment.revision > past.usage.revision => {
            Some(past.outside_of_jobs(past.usage.revision)?)
        }
        None => Some(moment.revision),
    };
    Ok(match revision {
        Some(revision) if past.covers(revision)? => Reply::Revision(revision),
        _ => DROPPED,
    })
}

/// A page of the scrolls at `scan.at`, or of those deleted since then. `files` is that of the
/// request.
pub(crate) fn scan(past: &Past<'_>, scan: &ScanScrolls, files: bool) -> Result<Reply, ReadError> {
    let revision = scan.at();
    if !scan.deleted && !past.covers(revision)? {
        return Ok(DROPPED);
    }
    let pattern = Pattern::from_wire(&scan.pattern)?;
    let after = match &scan.after[..] {
        [] => Vec::new(),
        after => [scan.phext.as_bytes(), &[0], after].concat(),
    };
    let selection =
        Selection { phext: &scan.phext, pattern: &pattern, after: &after, with_deleted: true };
    let bytes_max = at_most(scan.max_bytes, PAGE_BYTES);
    let (mut page, mut bytes, mut is_lost) = (ScanReply::default(), 0, false);
    past.walk(selection, |at| {
        let coordinate = Bytes::copy_from_slice(past.split(at.key)?.1);
        if scan.numeric_only && coordinate[..] >= FIRST_NAMED_KEY[..] {
            return Ok(false);
        }
        let version = match at.newest {
            _ if !past.matches(&pattern, &at)? => None,
            _ if !scan.deleted => past.version_at(&at, revision)?,
            Some(last) if at.header.is_none() => {
                let is_listed = scan.with_erased || last.place != TextPlace::Erased;
                (is_listed && last.until > revision).then_some(Version::Earlier(last))
            }
            _ => None,
        };
        let version = version.filter(|version| !version.is_file() || includes_files(scan, files));
        let length = version.map_or(0, |version| u64::from(version.length()));
        let with_text = scan.texts && !scan.deleted && parts_of(length) == 0;
        bytes += version.map_or(0, |_| coordinate.len() + SCROLL_BYTES);
        bytes += if with_text { length as usize } else { 0 };
        let is_full = page.scrolls.len() == at_most(scan.limit, usize::MAX)
            || (bytes > bytes_max && !page.scrolls.is_empty());
        let is_spent = !page.next_after.is_empty() && past.view.meter().is_spent();
        page.more = is_spent || (version.is_some() && is_full);
        if page.more {
            return Ok(false);
        }
        page.next_after = coordinate.clone();
        let Some(version) = version else { return Ok(true) };
        is_lost = scan.texts && past.is_lost(at.key, version)?;
        let mut scroll = scroll(past, at.key, version, with_text)?;
        if let (Version::Earlier(last), true) = (version, scan.deleted) {
            scroll.modified_ms = past.changes.get(last.until)?.map_or(0, |(_, stamp_ms)| stamp_ms);
            scroll.cause = past.changes.details(last.until)?.map_or(0, |details| details.cause);
        } else if scan.with_details {
            scroll.expires_ms = match version {
                Version::Current(header) => header.expires_ms,
                Version::Earlier(it) => {
                    past.changes.details(it.until)?.map_or(0, |end| end.replaced_expires_ms)
                }
            };
            let hash = version.known_hash().map(u128::to_be_bytes);
            scroll.hash = hash.map_or_default(|hash| Bytes::copy_from_slice(&hash));
        }
        bytes += scroll.media_type.len();
        page.scrolls.push(Scroll { coordinate, ..scroll });
        Ok(!is_lost)
    })?;
    Ok(if is_lost { DROPPED } else { Reply::Scan(page) })
}

/// The scrolls at `many.at`. `key_of` maps an address to the key under which its history is stored.
pub(crate) fn many(
    past: &Past<'_>,
    many: &GetMany,
    key_of: impl Fn(&GetScroll) -> Result<Vec<u8>, ReadError>,
) -> Result<Reply, ReadError> {
    if !past.covers(many.at())? {
        return Ok(DROPPED);
    }
    let mut room = at_most(many.max_bytes, PAGE_BYTES);
    let mut reply = ManyReply::default();
    for get in &many.scrolls {
        let key = key_of(get)?;
        let at = Address { key: &key, header: past.versions(&key).current()?, newest: None };
        let mut found = None;
        if let Some(version) = past.version_at(&at, many.at())? {
            if past.is_lost(&key, version)? {
                return Ok(DROPPED);
            }
            let left = room.checked_sub(version.length() as usize);
            room = left.unwrap_or(room);
            found = Some(scroll(past, &key, version, left.is_some())?);
        }
        reply.scrolls.push(GetReply { scroll: found });
    }
    Ok(Reply::Many(reply))
}

pub(crate) fn differences(past: &Past<'_>, list: &ListDifferences) -> Result<Reply, ReadError> {
    if !past.covers(list.at.min(list.until))? {
        return Ok(DROPPED);
    }
    let pattern = Pattern::from_wire(&list.pattern)?;
    let selection =
        Selection { phext: &list.phext, pattern: &pattern, after: &list.after, with_deleted: true };
    let (mut differences, mut bytes, mut examined) = (Vec::new(), 0, Vec::<u8>::new());
    let period = (list.at.min(list.until), list.at.max(list.until));
    let (key_ids, phext, undoes_completely) = (&list.authors, &list.phext, list.undoes_completely);
    let (pattern, follows_moves) = (&pattern, true);
    let returns_edits_until = list.returns_edited.then_some(u64::MAX);
    if !key_ids.is_empty() {
        past.changes.cache_lookups();
    }
    let authorship = Authorship {
        past,
        key_ids,
        period,
        phext,
        pattern,
        follows_moves,
        undoes_completely,
        returns_edits_until,
    };
    // A later move takes an author's changes to another address.
    let changed = if key_ids.is_empty() { period } else { (period.0, u64::MAX) };
    let has_ended = past.walk_changed(selection, changed, |at| {
        if bytes > PAGE_BYTES || (!examined.is_empty() && past.view.meter().is_spent()) {
            return Ok(false);
        }
        if past.matches(pattern, &at)? {
            let (states, obstacle) = if list.authors.is_empty() {
                let states = [past.version_at(&at, list.at)?, past.version_at(&at, list.until)?];
                (past.differ([at.key; 2], states, &mut 0)?.then_some(states), None)
            } else {
                let Contribution { shown, obstacle, .. } = authorship.of(&at, &mut 0)?;
                (shown, obstacle)
            };
            if let Some(states) = states {
                if differences.len() == at_most(list.limit, usize::MAX) {
                    return Ok(false);
                }
                let (phext, coordinate) = past.split(at.key)?;
                let (phext, coordinate) = (phext.to_owned(), Bytes::copy_from_slice(coordinate));
                let [before, after] = states.map(|state| state.map(Version::info));
                let mut found =
                    Difference { phext, coordinate, before, after, ..Difference::default() };
                found.set_obstacle(obstacle.unwrap_or_default());
                let type_of = |state: Option<Version>| {
                    state.map_or(Ok(String::new()), |version| past.media_type(at.key, version))
                };
                (found.before_type, found.after_type) = (type_of(states[0])?, type_of(states[1])?);
                bytes += at.key.len() + SCROLL_BYTES;
                bytes += found.before_type.len() + found.after_type.len();
                differences.push(found);
            }
        }
        examined.clear();
        examined.extend_from_slice(past.scroll_part(at.key));
        Ok(true)
    })?;
    let next = if has_ended { Bytes::new() } else { examined.into() };
    Ok(Reply::Differences(DifferencesReply { differences, next }))
}

/// The names of the phexts that have scrolls or earlier versions.
pub(crate) fn phexts(past: &Past<'_>, list: &ListPhexts) -> Result<Reply, ReadError> {
    let limit = at_most(list.limit, PAGE_PHEXTS);
    let first_from = |kind: Kind, start: &[u8]| {
        let (tenant, end) = keys::tenant_bounds(kind, past.group, past.tenant);
        let mut first = None;
        past.view.for_each(([&tenant[..], start].concat(), end), |key, _| {
            first = Some(past.split(key)?.0.to_owned());
            Ok(false)
        })?;
        Ok::<Option<String>, StateError>(first)
    };
    // Names end with a zero byte in keys.
    let after = |name: &str| [name.as_bytes(), &[1]].concat();
    let start = after(&list.after).max(resumed_name(list).as_bytes().to_vec());
    let kinds = [Kind::Header, Kind::Version];
    let mut heads = [first_from(kinds[0], &start)?, first_from(kinds[1], &start)?];
    let (mut filter, mut phexts) = (PhextFilter::new(past, list), Vec::new());
    while phexts.len() <= limit && filter.paused_at.is_none() {
        let Some(name) = heads.iter().flatten().min().cloned() else { break };
        for (kind, head) in kinds.into_iter().zip(&mut heads) {
            if head.as_ref() == Some(&name) {
                *head = first_from(kind, &after(&name))?;
            }
        }
        if filter.includes(&name)? {
            phexts.push(PhextInfo { name, ..PhextInfo::default() });
        }
    }
    let more = phexts.len() > limit;
    phexts.truncate(limit);
    Ok(Reply::Phexts(PhextsReply { phexts, more, paused_at: filter.paused_at }))
}

/// Converts a version to a scroll without a coordinate. If the text is omitted, the caller reads it
/// in parts.
fn scroll(
    past: &Past<'_>,
    key: &[u8],
    version: Version,
    with_text: bool,
) -> Result<Scroll, StateError> {
    let VersionInfo { revision, length, modified_ms } = version.info();
    let mut text = None;
    if with_text {
        text = past.versions(key).part(&past.source(key, version)?, version.length(), 0)?;
    }
    let parts = if text.is_some() { 0 } else { parts_of(length).max(1) };
    let (media_type, attributes) = (past.media_type(key, version)?, past.attributes(version)?);
    let scroll = Scroll { revision, modified_ms, length, text, parts, ..Scroll::default() };
    Ok(Scroll { media_type, attributes: attributes.to_wire(), ..scroll })
}

/// Caps a requested limit. A limit of 0 requests the cap.
fn at_most(requested: u32, cap: usize) -> usize {
    if requested == 0 { cap } else { cap.min(requested as usize) }
}
