//! Reads a tenant's scrolls as they were at a revision.
//!
//! The last version of a deleted scroll always has a row. So the header rows and the version rows
//! together name every scroll that has existed since the start of the history, in key order.

use std::collections::VecDeque;

use ranch_proto::coordinate::Coordinate;
use ranch_proto::ids::GroupId;
use ranch_proto::pattern::Pattern;
use ranch_proto::schema::VersionInfo;
use ranch_proto::schema::get_version::At;
use ranch_proto::scope::Scope;
use ranch_proto::sizes::parts_of;

use crate::db::read::meter::Meter;
use crate::db::read::rows::Rows;
use crate::db::read::view::{View, decode_header};
use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::history::change_log::ChangeLog;
use crate::history::change_rows::ChangeRow;
use crate::history::earlier_versions::{EarlierVersion, EarlierVersions, TextPlace};
use crate::history::journal_rows::{Record, page_of, split_after};
use crate::history::version_text::Source;
use crate::keys::{self, Bounds, Kind};
use crate::value::{FileAttributes, ScrollHeader};

/// Number of scrolls whose version rows are read ahead. Header rows are read only up to the last of
/// them, because after a mass deletion the next header may lie behind very many tombstones.
const WINDOW_SCROLLS: usize = 256;
/// Work after which no further scroll is read ahead, so that a page keeps most of its slice.
const WINDOW_WORK: u64 = 2 << 20;
/// Number of version rows that take as long to read as one seek to a scroll's last version row.
const ROWS_PER_SEEK: usize = 16;
/// Greater than every revision, so it ends the version rows of a scroll.
const PAST_VERSIONS: [u8; 9] = [0xFF; 9];

/// A version of a scroll, without its text.
#[derive(Clone, Copy)]
pub(crate) enum Version {
    Current(ScrollHeader),
    Earlier(EarlierVersion),
}

impl Version {
    pub(crate) fn info(self) -> VersionInfo {
        let (Self::Current(ScrollHeader { revision, modified_ms, length, .. })
        | Self::Earlier(EarlierVersion { revision, modified_ms, length, .. })) = self;
        VersionInfo { revision, length: length.into(), modified_ms }
    }

    pub(crate) fn is_file(self) -> bool {
        let (Self::Current(ScrollHeader { is_file, .. })
        | Self::Earlier(EarlierVersion { is_file, .. })) = self;
        is_file
    }

    /// The hash in the header of a current version.
    pub(crate) fn known_hash(self) -> Option<u128> {
        if let Self::Current(header) = self { header.hash } else { None }
    }

    pub(crate) fn length(self) -> u32 {
        let (Self::Current(ScrollHeader { length, .. })
        | Self::Earlier(EarlierVersion { length, .. })) = self;
        length
    }
}

/// An address that has or had a scroll.
#[derive(Clone, Copy)]
pub(crate) struct Address<'a> {
    /// Key of the header.
    pub(crate) key: &'a [u8],
    pub(crate) header: Option<ScrollHeader>,
    /// The newest earlier version with a row, if it was read.
    pub(crate) newest: Option<EarlierVersion>,
}

/// The addresses that [`Past::walk`] visits.
#[derive(Clone, Copy)]
pub(crate) struct Selection<'a> {
    /// Empty for all phexts.
    pub(crate) phext: &'a str,
    /// Limits the ranges of keys. The caller must also check [`Past::matches`].
    pub(crate) pattern: &'a Pattern,
    /// The walk begins after this [`Past::scroll_part`], or at the start if it is empty.
    pub(crate) after: &'a [u8],
    /// Whether to include scrolls that have been deleted.
    pub(crate) with_deleted: bool,
}

/// The scrolls of one tenant with their histories.
pub(crate) struct Past<'a> {
    pub(crate) view: &'a View<'a>,
    pub(crate) group: GroupId,
    pub(crate) tenant: &'a str,
    pub(crate) usage: UsageRow,
    pub(crate) changes: &'a ChangeLog<'a>,
    /// Scrolls outside this scope match no pattern.
    pub(crate) scope: &'a Scope,
}

impl Past<'_> {
    /// Whether the history has all versions that were current at this revision or later.
    pub(crate) fn covers(&self, revision: u64) -> Result<bool, StateError> {
        let ended = self.changes.job_at(revision)?.filter(|job| job.spans.is_some());
        Ok(ended.map_or(revision, |job| job.start) >= self.usage.change_totals().history_start)
    }

    /// The tenant's revision at a time; `None` if the history does not reach back to it.
    pub(crate) fn revision_at(&self, time_ms: u64) -> Result<Option<u64>, StateError> {
        self.last_change_at(time_ms)?.map(|revision| self.outside_of_jobs(revision)).transpose()
    }

    /// As [`Past::revision_at`], but also in the middle of a job.
    fn last_change_at(&self, time_ms: u64) -> Result<Option<u64>, StateError> {
        let start = self.usage.change_totals().history_start;
        let (mut low, mut high) = (start, self.usage.revision);
        while low < high {
            let middle = high - (high - low) / 2;
            match self.first_change_from(middle)? {
                Some((revision, stamp_ms)) if stamp_ms <= time_ms => low = revision,
                _ => high = middle - 1,
            }
        }
        let is_known = low > start || self.usage.history_covers(time_ms);
        Ok(is_known.then_some(low))
    }

    /// The latest revision up to this one at which every job appears as a whole or not at all. The
    /// history may no longer cover it.
    pub(crate) fn outside_of_jobs(&self, revision: u64) -> Result<u64, StateError> {
        Ok(self.changes.job_at(revision)?.map_or(revision, |job| job.last_other(revision)))
    }

    /// Revision and time of the first change from a revision on. Purges and recoveries leave gaps.
    fn first_change_from(&self, revision: u64) -> Result<Option<(u64, u64)>, StateError> {
        if let Some((_, stamp_ms)) = self.changes.get(revision)? {
            return Ok(Some((revision, stamp_ms)));
        }
        let low = keys::journal(self.group, self.tenant, page_of(revision));
        let (_, end) = keys::tenant_bounds(Kind::Journal, self.group, self.tenant);
        let mut first = None;
        self.view.for_each((low, end), |_, page| {
            if let Some(record) = Record::take(&mut split_after(page, revision)?.1)? {
                first = Some((record.revision, ChangeRow::decode(record.change)?.stamp_ms));
            }
            Ok(first.is_none())
        })?;
        Ok(first)
    }

    /// The part of a scroll's key after the tenant: phext and coordinate.
    pub(crate) fn scroll_part<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        // Skip the group and the kind (5 bytes), the tenant, and its terminator.
        &key[5 + self.tenant.len() + 1..]
    }

    /// The key of a header, from its [`Past::scroll_part`].
    pub(crate) fn key_of_part(&self, part: &[u8]) -> Vec<u8> {
        let mut key = Vec::new();
        keys::header_of_part_into(&mut key, self.group, self.tenant, part);
        key
    }

    /// The phext and the encoded coordinate in a scroll's key.
    pub(crate) fn split<'k>(&self, key: &'k [u8]) -> Result<(&'k str, &'k [u8]), StateError> {
        keys::split_scroll_part(self.scroll_part(key))
            .map_err(|source| StateError::Key { what: "scroll", source })
    }

    pub(crate) fn coordinate(&self, key: &[u8]) -> Result<Coordinate, StateError> {
        Coordinate::from_key(self.split(key)?.1)
            .map_err(|source| StateError::Key { what: "scroll", source })
    }

    pub(crate) fn is_in_scope(&self, key: &[u8]) -> Result<bool, StateError> {
        if self.scope.is_all() {
            return Ok(true);
        }
        let (phext, coordinate) = self.split(key)?;
        Ok(self.view.meter().is_in_scope(self.scope, phext, coordinate))
    }

    /// Whether a pattern matches an address, as in a list.
    pub(crate) fn matches(&self, pattern: &Pattern, at: &Address<'_>) -> Result<bool, StateError> {
        if !self.is_in_scope(at.key)? {
            return Ok(false);
        }
        if *pattern == Pattern::ALL {
            return Ok(true);
        }
        self.view.meter().charge_match(pattern, self.split(at.key)?.1);
        let coordinate = self.coordinate(at.key)?;
        let last = at.header.map(|it| it.revision).or(at.newest.map(|it| it.revision));
        let is_selected = |revision| self.usage.is_selected(pattern, &coordinate, revision);
        Ok(last.map_or_else(|| pattern.matches(&coordinate), is_selected))
    }

    /// The header key under which the history of an address is stored. For a path that was stored
    /// with padding and has never had a scroll of its own, this is the key of the padded scroll.
    pub(crate) fn history_key(
        &self,
        phext: &str,
        coordinate: &[u8],
    ) -> Result<Vec<u8>, StateError> {
        let key_of = |coordinate: &[u8]| keys::header(self.group, self.tenant, phext, coordinate);
        let own = key_of(coordinate);
        let padded = Coordinate::legacy_key(coordinate).filter(|it| Coordinate::is_padded_key(it));
        let Some(padded) = padded else { return Ok(own) };
        let last_revision = |key: &[u8]| {
            let versions = self.versions(key);
            let earlier = versions.last_before(u64::MAX)?.map(|version| version.revision);
            Ok::<_, StateError>(versions.current()?.map(|header| header.revision).or(earlier))
        };
        let shared =
            last_revision(&key_of(&padded))?.filter(|it| self.usage.is_shared(&padded, *it));
        Ok(if shared.is_some() && last_revision(&own)?.is_none() { key_of(&padded) } else { own })
    }

    pub(crate) fn versions<'k>(&'k self, key: &'k [u8]) -> EarlierVersions<'k> {
        EarlierVersions::new(self.changes, key)
    }

    /// The revision at which to read the scroll with this key, so that no job appears half done.
    pub(crate) fn revision_for(&self, key: &[u8], revision: u64) -> Result<u64, StateError> {
        let Some(job) = self.changes.job_at(revision)? else { return Ok(revision) };
        Ok(job.revision_for(self.scroll_part(key), revision))
    }

    /// As [`Past::revision_for`], for the request for a single version.
    pub(crate) fn moment_for(&self, key: &[u8], at: At) -> Result<At, StateError> {
        let revision = match at {
            At::Revision(own) if self.changes.job_at(own)?.is_some_and(|it| it.has_made(own)) => {
                return Ok(at);
            }
            At::Revision(revision) => revision,
            At::TimeMs(time_ms) => match self.last_change_at(time_ms)? {
                Some(last) if self.changes.job_at(last)?.is_some() => self.outside_of_jobs(last)?,
                _ => return Ok(at),
            },
        };
        self.revision_for(key, revision).map(At::Revision)
    }

    /// The version that was at an address at a revision which the history [covers](Self::covers).
    pub(crate) fn version_at(
        &self,
        at: &Address<'_>,
        revision: u64,
    ) -> Result<Option<Version>, StateError> {
        self.exact_version_at(at, self.revision_for(at.key, revision)?)
    }

    /// As [`Past::version_at`], but also in the middle of a job.
    pub(crate) fn exact_version_at(
        &self,
        at: &Address<'_>,
        revision: u64,
    ) -> Result<Option<Version>, StateError> {
        if let Some(header) = at.header.filter(|header| header.revision <= revision) {
            return Ok(Some(Version::Current(header)));
        }
        let last = match at.newest.filter(|newest| newest.revision <= revision) {
            // Versions without rows may follow `newest`, unless the scroll is deleted.
            Some(newest) if revision < newest.until || at.header.is_none() => Some(newest),
            _ => self.versions(at.key).last_before(revision.saturating_add(1))?,
        };
        Ok(last.filter(|version| revision < version.until).map(Version::Earlier))
    }

    pub(crate) fn source(&self, key: &[u8], version: Version) -> Result<Source, StateError> {
        match version {
            Version::Current(_) => self.versions(key).current_source(),
            Version::Earlier(version) => self.versions(key).source(version),
        }
    }

    /// All bytes of a version; `None` if they are lost.
    pub(crate) fn contents(
        &self,
        key: &[u8],
        version: Version,
    ) -> Result<Option<Vec<u8>>, StateError> {
        let (source, length) = (self.source(key, version)?, version.length());
        let mut contents = Vec::with_capacity(length as usize);
        for index in 0..parts_of(length.into()).max(1) {
            let Some(part) = self.versions(key).part(&source, length, index)? else {
                return Ok(None);
            };
            contents.extend_from_slice(&part);
        }
        Ok(Some(contents))
    }

    /// The media type of a version; empty for a text.
    pub(crate) fn media_type(&self, key: &[u8], version: Version) -> Result<String, StateError> {
        match version {
            Version::Earlier(it) if it.is_file => {
                let details = self.changes.details(it.revision)?;
                Ok(details.ok_or(StateError::IncompleteScroll)?.media_type)
            }
            _ => self.view.media_type(key, version.is_file()),
        }
    }

    pub(crate) fn attributes(&self, version: Version) -> Result<FileAttributes, StateError> {
        match version {
            Version::Current(header) => Ok(header.attributes),
            Version::Earlier(version) => {
                let given = self.changes.details(version.revision)?.and_then(|it| it.attributes);
                Ok(FileAttributes::default().updated(given))
            }
        }
    }

    /// Whether the text of a version was erased, or too large for the history.
    pub(crate) fn is_lost(&self, key: &[u8], version: Version) -> Result<bool, StateError> {
        match version {
            Version::Earlier(it) if !matches!(it.place, TextPlace::Row | TextPlace::Journal) => {
                Ok(matches!(self.source(key, version)?, Source::Dropped))
            }
            _ => Ok(false),
        }
    }

    /// Whether two states of a scroll differ, each at its header key. A lost text differs from all
    /// others. Adds the bytes that it has read to `read_bytes`.
    pub(crate) fn differ(
        &self,
        [key, other_key]: [&[u8]; 2],
        states: [Option<Version>; 2],
        read_bytes: &mut u64,
    ) -> Result<bool, StateError> {
        let [Some(one), Some(other)] = states else {
            return Ok(states.iter().any(Option::is_some));
        };
        let length = one.length();
        if one.info().revision == other.info().revision || length != other.length() {
            return Ok(length != other.length());
        }
        if self.media_type(key, one)? != self.media_type(other_key, other)? {
            return Ok(true);
        }
        let (one, other) = (self.source(key, one)?, self.source(other_key, other)?);
        let (versions, others) = (self.versions(key), self.versions(other_key));
        let hashes = (versions.stored_hash(&one, length)?, others.stored_hash(&other, length)?);
        if let (Some(one), Some(other)) = hashes {
            return Ok(one != other);
        }
        for part in 0..parts_of(length.into()).max(1) {
            let Some(text) = versions.part(&one, length, part)? else { return Ok(true) };
            *read_bytes += 2 * text.len() as u64;
            if Some(text) != others.part(&other, length, part)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Calls `visit` with each address, in order, until it returns false. Returns whether it
    /// reached the end.
    pub(crate) fn walk(
        &self,
        selection: Selection<'_>,
        mut visit: impl FnMut(Address<'_>) -> Result<bool, StateError>,
    ) -> Result<bool, StateError> {
        for bounds in self.bounds(selection) {
            if !self.walk_range(bounds, selection.with_deleted, &mut visit)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The ranges of header keys of a selection.
    pub(super) fn bounds(&self, selection: Selection<'_>) -> Vec<Bounds> {
        let tenant = keys::tenant_bounds(Kind::Header, self.group, self.tenant);
        let first = match selection.after {
            [] => Vec::new(),
            after => [&tenant.0[..], after, &PAST_VERSIONS].concat(),
        };
        let mut ranges = vec![tenant];
        if !selection.phext.is_empty() {
            let (phext, end) =
                keys::phext_bounds(Kind::Header, self.group, self.tenant, selection.phext);
            let key = |coordinate: Vec<u8>| [&phext[..], &coordinate].concat();
            let in_phext =
                self.scope.narrow(selection.phext, selection.pattern.key_ranges()).into_iter();
            ranges =
                in_phext.map(|(low, high)| (key(low), high.map_or(end.clone(), key))).collect();
        }
        let ranges = ranges.into_iter().map(|(low, high)| (low.max(first.clone()), high));
        ranges.filter(|(low, high)| low < high).collect()
    }

    fn walk_range(
        &self,
        (mut low, high): Bounds,
        with_deleted: bool,
        visit: &mut impl FnMut(Address<'_>) -> Result<bool, StateError>,
    ) -> Result<bool, StateError> {
        let mut rows = with_deleted.then(|| {
            let mut rows = self.view.rows((as_version(&low), as_version(&high)));
            rows.seek_to_first();
            rows
        });
        loop {
            let window = rows.as_mut().map(|rows| next_window(rows, self.view.meter()));
            let mut window = window.transpose()?.unwrap_or_default();
            let has_more = rows.as_ref().is_some_and(|rows| rows.key().is_some());
            let last = window.back().filter(|_| has_more || window.len() == WINDOW_SCROLLS);
            let window_end = last.map(|(key, _)| [&key[..], &PAST_VERSIONS].concat());
            let end = window_end.clone().unwrap_or_else(|| high.clone());
            let mut continues = true;
            self.view.for_each_uncached((low, end), |key, row| {
                let mut newest = None;
                while let Some((next, version)) = window.pop_front_if(|(next, _)| next[..] <= *key)
                {
                    if next == key {
                        newest = Some(version);
                    } else if !visit(Address { key: &next, header: None, newest: Some(version) })? {
                        continues = false;
                        return Ok(false);
                    }
                }
                let header = decode_header(row)?;
                continues = visit(Address { key, header: Some(header), newest })?;
                Ok(continues)
            })?;
            while continues && let Some((key, version)) = window.pop_front() {
                continues = visit(Address { key: &key, header: None, newest: Some(version) })?;
            }
            match window_end {
                Some(end) if continues => low = end,
                _ => return Ok(continues),
            }
        }
    }
}

fn as_version(header_key: &[u8]) -> Vec<u8> {
    let mut key = header_key.to_vec();
    keys::set_kind(&mut key, Kind::Version);
    key
}

/// The header keys of the next scrolls with version rows, each with its newest row.
fn next_window(
    rows: &mut Rows<'_>,
    meter: &Meter,
) -> Result<VecDeque<(Vec<u8>, EarlierVersion)>, StateError> {
    let mut window: VecDeque<(Vec<u8>, EarlierVersion)> = VecDeque::new();
    let (mut rows_of_scroll, work_max) = (0, meter.work() + WINDOW_WORK);
    while let Some((key, row)) = rows.item() {
        let version = EarlierVersion::from_row(key, row)?;
        let mut scroll = key[..key.len() - size_of::<u64>()].to_vec();
        keys::set_kind(&mut scroll, Kind::Header);
        if window.pop_back_if(|(last, _)| *last == scroll).is_some() {
            rows_of_scroll += 1;
        } else if window.len() == WINDOW_SCROLLS || meter.work() >= work_max {
            break;
        } else {
            rows_of_scroll = 1;
        }
        if rows_of_scroll == ROWS_PER_SEEK {
            rows.seek_for_prev(keys::version(&scroll, u64::MAX));
        } else {
            rows.next();
        }
        window.push_back((scroll, version));
    }
    rows.status().map_err(StateError::engine("read rows"))?;
    Ok(window)
}
