//! Reads the history of a scroll.
//!
//! Each earlier version knows the revision that replaced or deleted it. If that is not the revision
//! of the next version, the scroll was deleted at that revision.
//!
//! All parts of a text are read at one revision. If the scroll changes meanwhile, the remaining
//! parts come from the history.

use bytes::Bytes;
use ranch_proto::schema::{
    self, Cause, Change, ChangeDetails, GetVersion, ListParts, ListVersions, Origin, PartsReply,
    VersionReply, VersionsReply, get_version::At,
};
use ranch_proto::sizes::parts_of;

use crate::db::read::view::View;
use crate::db::totals::totals_rows::{ChangeTotals, UsageRow};
use crate::error::StateError;
use crate::history::change_log::ChangeLog;
use crate::history::earlier_versions::{EarlierVersion, EarlierVersions, TextPlace};
use crate::history::lineage::origin_of;
use crate::history::version_text::Source;
use crate::read::appended_texts::AppendedTexts;
use crate::read::changes::wire_kind;
use crate::read::scan::hash_bytes;
use crate::scrolls::stored_text::StoredText;
use crate::value::ScrollHeader;

/// Maximum versions on a page.
const PAGE_VERSIONS: usize = 1_000;
/// Version rows above a page that are searched for moves. Each stands for about eight versions.
const NEWER_ROWS: usize = 128;

/// The versions of one scroll.
pub(crate) struct Versions<'a> {
    view: &'a View<'a>,
    changes: &'a ChangeLog<'a>,
    earlier: EarlierVersions<'a>,
    /// Key of the scroll's header or body.
    scroll: &'a [u8],
}

impl<'a> Versions<'a> {
    pub(crate) fn new(changes: &'a ChangeLog<'a>, scroll: &'a [u8]) -> Self {
        let earlier = EarlierVersions::new(changes, scroll);
        Self { view: changes.view(), changes, earlier, scroll }
    }

    /// A page of versions and deletions, newest first. An erased version is left out together with
    /// its deletion.
    pub(crate) fn list(&self, list: &ListVersions) -> Result<VersionsReply, StateError> {
        let requested = list.limit as usize;
        let limit = if requested == 0 { PAGE_VERSIONS } else { requested.min(PAGE_VERSIONS) };
        let mut reply = VersionsReply::default();
        // The revision of the previous item on the page, or the upper bound.
        let mut newer = if list.before == 0 { u64::MAX } else { list.before };
        if let Some(header) = self.earlier.current()?.filter(|header| header.revision < newer) {
            newer = header.revision;
            let change = self.change(newer, header.modified_ms, header.length)?;
            reply.versions.push(Change { hash: hash_bytes(header.hash), ..change });
        }
        self.earlier.for_each_before(newer, |version| {
            if version.place == TextPlace::Erased {
                reply.erased.pop_if(|last| *last == newer);
                reply.erased.push(version.revision);
                newer = version.revision;
                reply.is_paused = self.view.meter().is_spent();
                return Ok(!reply.is_paused);
            }
            if version.until < newer {
                if reply.versions.len() == limit {
                    reply.more = true;
                    return Ok(false);
                }
                reply.versions.push(self.deletion(version.until)?);
            }
            if reply.versions.len() == limit {
                reply.more = true;
                return Ok(false);
            }
            newer = version.revision;
            let is_dropped = matches!(version.place, TextPlace::Parts(_))
                && matches!(self.earlier.source(version)?, Source::Dropped);
            let change = self.change(newer, version.modified_ms, version.length)?;
            reply.versions.push(Change { is_dropped, ..change });
            Ok(true)
        })?;
        if let Some(until) = list.moves_until {
            reply.origins = self.newer_origins(list.before, until)?;
            for version in &reply.versions {
                reply.origins.extend(self.moved_from(version.details.clone())?);
            }
        } else if !reply.more && reply.erased.is_empty() {
            reply.origin = self.origin()?;
        }
        Ok(reply)
    }

    /// The origins of the versions that directly follow a page, up to the revision `until`.
    fn newer_origins(&self, before: u64, until: u64) -> Result<Vec<Origin>, StateError> {
        let mut origins = Vec::new();
        if before == 0 || before > until {
            return Ok(origins);
        }
        let end = self.earlier.nth_row_from(before, NEWER_ROWS)?.unwrap_or(until).min(until);
        if let Some(header) = self.earlier.current()?
            && (before..=end).contains(&header.revision)
        {
            origins.extend(self.moved_from(self.changes.details(header.revision)?)?);
        }
        self.earlier.for_each_before(end.saturating_add(1), |version| {
            let is_newer = version.revision >= before;
            if is_newer && version.place != TextPlace::Erased {
                origins.extend(self.moved_from(self.changes.details(version.revision)?)?);
            }
            Ok(is_newer)
        })?;
        Ok(origins)
    }

    /// Where the oldest version came from, if a move has created it.
    fn origin(&self) -> Result<Option<Origin>, StateError> {
        let Some(first) = self.earlier.first_from(0)? else { return Ok(None) };
        self.moved_from(self.changes.details(first)?)
    }

    /// The origin of a change, if it is a move. The history does not continue at an origin that is
    /// erased or dropped, although an older, protected deletion may remain at its address.
    fn moved_from(&self, details: Option<ChangeDetails>) -> Result<Option<Origin>, StateError> {
        let Some(origin) = origin_of(details, Cause::Move) else { return Ok(None) };
        let source = self.changes.header_key(&origin.phext, &origin.coordinate);
        let moved = EarlierVersions::new(self.changes, &source).get(origin.revision)?;
        Ok(moved.is_some_and(|it| it.place != TextPlace::Erased).then_some(origin))
    }

    /// The scroll as it was at a revision or time. `usage` has the totals of its tenant.
    pub(crate) fn get(
        &self,
        get: &GetVersion,
        usage: &UsageRow,
    ) -> Result<VersionReply, StateError> {
        let totals = &usage.change_totals();
        let dropped = || Ok(VersionReply { dropped: true, ..VersionReply::default() });
        let found = match get.at {
            Some(At::Revision(revision)) => self.at_revision(revision, totals)?,
            Some(At::TimeMs(time_ms)) => self.at_time(time_ms, usage)?,
            None => self.at_revision(u64::MAX, totals)?,
        };
        let known = if let VersionLookup::Current(header) = &found { header.hash } else { None };
        let (revision, modified_ms, length, source) = match found {
            VersionLookup::Current(header) => {
                (header.revision, header.modified_ms, header.length, self.earlier.current_source()?)
            }
            VersionLookup::Earlier(version) => (
                version.revision,
                version.modified_ms,
                version.length,
                self.earlier.source(version)?,
            ),
            VersionLookup::Nothing => return Ok(VersionReply::default()),
            VersionLookup::Dropped => return dropped(),
        };
        let parts = parts_of(length.into()).max(1);
        let Some(text) = self.earlier.part(&source, length, get.part)? else { return dropped() };
        let hash = hash_bytes(known.or(self.earlier.stored_hash(&source, length)?));
        let version = Some(Change { hash, ..self.change(revision, modified_ms, length)? });
        Ok(VersionReply { version, text, parts, dropped: false })
    }

    /// Some parts of the version at a revision. `usage` has the totals of its tenant.
    pub(crate) fn listed_parts(
        &self,
        list: &ListParts,
        usage: &UsageRow,
    ) -> Result<PartsReply, StateError> {
        let (length, source) = match self.at_revision(list.revision, &usage.change_totals())? {
            VersionLookup::Current(header) => (header.length, self.earlier.current_source()?),
            VersionLookup::Earlier(version) => (version.length, self.earlier.source(version)?),
            VersionLookup::Nothing | VersionLookup::Dropped => (0, Source::Dropped),
        };
        let Some(text) = self.earlier.stored_text(&source, length) else {
            let dropped = matches!(source, Source::Dropped);
            return Ok(PartsReply { offset: list.offset, parts: Vec::new(), dropped });
        };
        text.listed_parts(self.view, list.offset)
    }

    /// A part of the version with exactly this revision; `None` if there is no such part.
    pub(crate) fn part_at(&self, revision: u64, part: u32) -> Result<Option<Bytes>, StateError> {
        let (length, source) = match self.earlier.current()? {
            Some(header) if header.revision == revision => {
                (header.length, self.earlier.current_source()?)
            }
            _ => match self.earlier.get(revision)? {
                Some(version) => (version.length, self.earlier.source(version)?),
                None => return Ok(None),
            },
        };
        Ok(self.earlier.part(&source, length, part)?.filter(|text| !text.is_empty()))
    }

    /// Length and, on request, text of the earlier version with this revision. A text is omitted if
    /// it is read in parts, or if it was too large for the history.
    pub(crate) fn text_at(
        &self,
        revision: u64,
        with_text: bool,
        appended: &mut AppendedTexts,
    ) -> Result<(u32, Option<Bytes>), StateError> {
        let version = self.earlier.get(revision)?.ok_or(StateError::IncompleteScroll)?;
        if !with_text || parts_of(version.length.into()) > 0 {
            return Ok((version.length, None));
        }
        let source = match version.place {
            TextPlace::NextVersion => self.appended_text(version, appended)?,
            _ => self.earlier.source(version)?,
        };
        Ok((version.length, self.earlier.part(&source, version.length, 0)?))
    }

    /// The text that results from the appends to a version, or the first part of that text.
    fn appended_text(
        &self,
        version: EarlierVersion,
        appended: &mut AppendedTexts,
    ) -> Result<Source, StateError> {
        if let Some(text) = appended.get(self.scroll, version.revision) {
            return Ok(Source::Whole(text));
        }
        let work = self.view.meter().work();
        let (owner, appends) = self.earlier.with_own_text(version)?;
        self.view.meter().reset_to(work + AppendedTexts::work(appends));
        let text = match self.earlier.own_source(owner)? {
            Source::Whole(text) => text,
            // Versions with appended chunks refer to their rows directly, so they never get here.
            Source::InParts(rows) => {
                StoredText::new(self.scroll, rows, rows.written).part(self.view, 0)?
            }
            Source::Dropped => return Ok(Source::Dropped),
        };
        let revisions = version.revision..owner.map_or(u64::MAX, |owner| owner.revision);
        appended.insert(self.scroll, revisions, text.clone());
        Ok(Source::Whole(text))
    }

    fn at_revision(
        &self,
        revision: u64,
        totals: &ChangeTotals,
    ) -> Result<VersionLookup, StateError> {
        // Lost changes cannot affect a read at the exact revision of a version.
        let is_unknown = |written: u64| written != revision && totals.may_be_lost(revision);
        if let Some(header) = self.earlier.current()?.filter(|header| header.revision <= revision) {
            return Ok(if is_unknown(header.revision) {
                VersionLookup::Dropped
            } else {
                VersionLookup::Current(header)
            });
        }
        Ok(match self.earlier.last_before(revision.saturating_add(1))? {
            Some(version) if is_unknown(version.revision) => VersionLookup::Dropped,
            Some(version) if revision < version.until => VersionLookup::Earlier(version),
            Some(version) if revision == version.until => VersionLookup::Nothing,
            // After a protected deletion, the history may have dropped a later scroll.
            _ if revision < totals.history_start => VersionLookup::Dropped,
            Some(_) | None => VersionLookup::Nothing,
        })
    }

    fn at_time(&self, time_ms: u64, usage: &UsageRow) -> Result<VersionLookup, StateError> {
        if usage.change_totals().may_be_lost_at(time_ms) {
            return Ok(VersionLookup::Dropped);
        }
        let current = self.earlier.current()?;
        if let Some(header) = current.filter(|header| header.modified_ms <= time_ms) {
            return Ok(VersionLookup::Current(header));
        }
        let newest = current.map_or(u64::MAX, |header| header.revision);
        let mut newer = self.earlier.first_row_after(time_ms)?.unwrap_or(newest);
        let mut found = None;
        self.earlier.for_each_before(newer, |version| {
            let was_deleted = version.until < newer
                && self.changes.get(version.until)?.is_some_and(|(_, at_ms)| at_ms <= time_ms);
            newer = version.revision;
            if was_deleted {
                return Ok(false);
            }
            if version.modified_ms <= time_ms {
                found = Some(VersionLookup::Earlier(version));
            }
            Ok(found.is_none())
        })?;
        let is_kept = usage.history_covers(time_ms);
        Ok(found.unwrap_or(if is_kept { VersionLookup::Nothing } else { VersionLookup::Dropped }))
    }

    fn change(&self, revision: u64, modified_ms: u64, length: u32) -> Result<Change, StateError> {
        // Scrolls from before changes were recorded may have no change row yet.
        let kind = self.changes.get(revision)?.map(|(kind, _)| wire_kind(kind));
        let kind = kind.unwrap_or(schema::ChangeKind::ChangeWrite).into();
        let (length, details) = (length.into(), self.changes.details(revision)?);
        Ok(Change { revision, kind, modified_ms, length, details, ..Change::default() })
    }

    fn deletion(&self, revision: u64) -> Result<Change, StateError> {
        let modified_ms = self.changes.get(revision)?.map_or(0, |(_, stamp_ms)| stamp_ms);
        let kind = schema::ChangeKind::ChangeDelete.into();
        let details = self.changes.details(revision)?;
        Ok(Change { revision, kind, modified_ms, details, ..Change::default() })
    }
}

/// The result of looking up a scroll at a revision or time.
enum VersionLookup {
    Current(ScrollHeader),
    Earlier(EarlierVersion),
    Nothing,
    /// The history does not reach back so far.
    Dropped,
}
