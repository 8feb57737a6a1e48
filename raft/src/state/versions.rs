//! Reads the history of a scroll.
//!
//! Each earlier version knows the revision that ended it. If that is not the revision of the next
//! version, the scroll was deleted then. The text of a version to which something was appended is
//! the beginning of the next version that has a text of its own, which may be the current one.

use bytes::Bytes;
use ranch_proto::ids::GroupId;
use ranch_proto::keys;
use ranch_proto::schema::{
    self, Change, GetVersion, ListVersions, VersionReply, VersionsReply, get_version::At,
};
use ranch_proto::value::{BodyRow, PART_BYTES, ScrollHeader, parts_of};

use crate::state::change_log::ChangeLog;
use crate::state::changes::wire_kind;
use crate::state::error::StateError;
use crate::state::reader::usage_row;
use crate::state::shard::{ChangeTotals, VersionRow, VersionText};
use crate::state::view::{View, body_key, decode_body};

/// Maximum versions on a page.
const PAGE_VERSIONS: usize = 1_000;

/// The revision of the newest earlier version of a scroll.
pub(crate) fn newest(view: &View<'_>, scroll: &[u8]) -> Result<Option<u64>, StateError> {
    let mut newest = None;
    view.for_each_reverse(keys::version_bounds(scroll, 0, u64::MAX), |key, _| {
        newest = Some(revision_of(key)?);
        Ok(false)
    })?;
    Ok(newest)
}

fn revision_of(key: &[u8]) -> Result<u64, StateError> {
    keys::last_number(key).map_err(|source| StateError::Key { what: "version", source })
}

/// The versions of one scroll.
pub(crate) struct Versions<'a> {
    view: &'a View<'a>,
    group: GroupId,
    tenant: &'a str,
    /// Key of the scroll's header or body.
    scroll: &'a [u8],
}

/// An earlier version, without its text.
struct EarlierVersion {
    revision: u64,
    modified_ms: u64,
    length: u32,
    until: u64,
}

/// Where the text of a version is.
enum Source {
    Whole(Bytes),
    /// In the parts that have held it since this revision.
    InParts(u64),
}

impl<'a> Versions<'a> {
    pub(crate) fn new(
        view: &'a View<'a>,
        group: GroupId,
        tenant: &'a str,
        scroll: &'a [u8],
    ) -> Self {
        Self { view, group, tenant, scroll }
    }

    /// A page of versions and deletions, newest first.
    pub(crate) fn list(&self, list: &ListVersions) -> Result<VersionsReply, StateError> {
        let requested = list.limit as usize;
        let limit = if requested == 0 { PAGE_VERSIONS } else { requested.min(PAGE_VERSIONS) };
        let mut reply = VersionsReply::default();
        // The revision of the item before on the page, or the upper bound.
        let mut newer = if list.before == 0 { u64::MAX } else { list.before };
        if let Some(header) = self.current()?.filter(|header| header.revision < newer) {
            newer = header.revision;
            reply.versions.push(self.change(newer, header.modified_ms, header.length)?);
        }
        self.for_each_earlier(newer, |version| {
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
            reply.versions.push(self.change(newer, version.modified_ms, version.length)?);
            Ok(true)
        })?;
        Ok(reply)
    }

    /// The scroll as it was at a revision or time.
    pub(crate) fn get(&self, get: &GetVersion) -> Result<VersionReply, StateError> {
        let found = match get.at {
            Some(At::Revision(revision)) => self.at_revision(revision)?,
            Some(At::TimeMs(time_ms)) => self.at_time(time_ms)?,
            None => self.at_revision(u64::MAX)?,
        };
        let revision = match found {
            VersionLookup::Version(revision) => revision,
            VersionLookup::Nothing => return Ok(VersionReply::default()),
            VersionLookup::Dropped => {
                return Ok(VersionReply { dropped: true, ..VersionReply::default() });
            }
        };
        let (modified_ms, length, source) = self.source(revision)?;
        let parts = parts_of(length.into()).max(1);
        let text =
            if get.part < parts { self.part(&source, length, get.part)? } else { Bytes::new() };
        let version = Some(self.change(revision, modified_ms, length)?);
        Ok(VersionReply { version, text, parts, dropped: false })
    }

    /// Length and, on request, text of the version with this revision. The text of one in parts is
    /// omitted.
    pub(crate) fn text_at(
        &self,
        revision: u64,
        with_text: bool,
    ) -> Result<(u64, Option<Bytes>), StateError> {
        if !with_text {
            let row = self.view.get(&keys::version(self.scroll, revision))?;
            let row = row.ok_or(StateError::IncompleteScroll)?;
            return Ok((VersionRow::decode(&row)?.length.into(), None));
        }
        let (_, length, source) = self.source(revision)?;
        let is_whole = parts_of(length.into()) == 0;
        let text = is_whole.then(|| self.part(&source, length, 0)).transpose()?;
        Ok((length.into(), text))
    }

    fn at_revision(&self, revision: u64) -> Result<VersionLookup, StateError> {
        if let Some(header) = self.current()?.filter(|header| header.revision <= revision) {
            return Ok(VersionLookup::Version(header.revision));
        }
        let mut found = None;
        self.for_each_earlier(revision.saturating_add(1), |version| {
            let existed = revision < version.until;
            found = Some(if existed {
                VersionLookup::Version(version.revision)
            } else {
                VersionLookup::Nothing
            });
            Ok(false)
        })?;
        let start = self.totals()?.history_start;
        Ok(found.unwrap_or(if revision >= start {
            VersionLookup::Nothing
        } else {
            VersionLookup::Dropped
        }))
    }

    fn at_time(&self, time_ms: u64) -> Result<VersionLookup, StateError> {
        let current = self.current()?;
        if let Some(header) = current.filter(|header| header.modified_ms <= time_ms) {
            return Ok(VersionLookup::Version(header.revision));
        }
        let mut newer = current.map_or(u64::MAX, |header| header.revision);
        let mut found = None;
        self.for_each_earlier(newer, |version| {
            let was_deleted = version.until < newer
                && self.changes().get(version.until)?.is_some_and(|(_, at_ms)| at_ms <= time_ms);
            newer = version.revision;
            if was_deleted {
                found = Some(VersionLookup::Nothing);
            } else if version.modified_ms <= time_ms {
                found = Some(VersionLookup::Version(version.revision));
            }
            Ok(found.is_none())
        })?;
        let ChangeTotals { history_start, history_since_ms, .. } = self.totals()?;
        let is_kept = history_start == 0 || (history_since_ms > 0 && history_since_ms <= time_ms);
        Ok(found.unwrap_or(if is_kept { VersionLookup::Nothing } else { VersionLookup::Dropped }))
    }

    fn totals(&self) -> Result<ChangeTotals, StateError> {
        let usage = usage_row(self.view, self.group, self.tenant)?;
        Ok(usage.change_totals())
    }

    fn current(&self) -> Result<Option<ScrollHeader>, StateError> {
        let mut key = self.scroll.to_vec();
        keys::set_kind(&mut key, keys::Kind::Header);
        let Some(row) = self.view.get(&key)? else { return Ok(None) };
        let (header, _) = ScrollHeader::decode(&row)
            .map_err(|source| StateError::Value { what: "header", source })?;
        Ok(Some(header))
    }

    /// Calls `visit` with each earlier version before a revision, newest first, until it returns
    /// false.
    fn for_each_earlier(
        &self,
        before: u64,
        mut visit: impl FnMut(EarlierVersion) -> Result<bool, StateError>,
    ) -> Result<(), StateError> {
        let bounds = keys::version_bounds(self.scroll, 0, before);
        self.view.for_each_reverse(bounds, |key, row| {
            let revision = revision_of(key)?;
            let VersionRow { modified_ms, length, until, .. } = VersionRow::decode(row)?;
            visit(EarlierVersion { revision, modified_ms, length, until })
        })
    }

    fn changes(&self) -> ChangeLog<'a> {
        ChangeLog::new(self.view, self.group, self.tenant)
    }

    fn change(&self, revision: u64, modified_ms: u64, length: u32) -> Result<Change, StateError> {
        // Scrolls from before changes were recorded may have none yet.
        let kind = self.changes().get(revision)?.map(|(kind, _)| wire_kind(kind));
        let kind = kind.unwrap_or(schema::ChangeKind::ChangeWrite).into();
        Ok(Change { revision, kind, modified_ms, length: length.into(), ..Change::default() })
    }

    fn deletion(&self, revision: u64) -> Result<Change, StateError> {
        let modified_ms = self.changes().get(revision)?.map_or(0, |(_, stamp_ms)| stamp_ms);
        let kind = schema::ChangeKind::ChangeDelete.into();
        Ok(Change { revision, kind, modified_ms, ..Change::default() })
    }

    /// Time and length of a version, and where its text is.
    fn source(&self, revision: u64) -> Result<(u64, u32, Source), StateError> {
        let mut version = None;
        let mut source = None;
        let bounds = keys::version_bounds(self.scroll, revision, u64::MAX);
        if self.view.get(&keys::version(self.scroll, revision))?.is_some() {
            self.view.for_each(bounds, |_, row| {
                let row = VersionRow::decode(row)?;
                version.get_or_insert((row.modified_ms, row.length));
                source = match row.text {
                    VersionText::Whole(text) => Some(Source::Whole(Bytes::copy_from_slice(text))),
                    VersionText::InParts(since) => Some(Source::InParts(since)),
                    VersionText::InJournal => {
                        Some(Source::Whole(self.changes().replaced_text(row.until)?))
                    }
                    VersionText::Beginning => None,
                };
                Ok(source.is_none())
            })?;
        }
        if let (Some((modified_ms, length)), Some(source)) = (version, source) {
            return Ok((modified_ms, length, source));
        }
        let row = self.view.get(&body_key(self.scroll))?.ok_or(StateError::IncompleteScroll)?;
        let (header, source) = match decode_body(&row)? {
            BodyRow::Whole(header, text) => (header, Source::Whole(Bytes::copy_from_slice(text))),
            BodyRow::InParts(header, since) => (header, Source::InParts(since)),
        };
        let (modified_ms, length) = version.unwrap_or((header.modified_ms, header.length));
        Ok((modified_ms, length, source))
    }

    /// A part of a text that is the first `length` bytes of `source`.
    fn part(&self, source: &Source, length: u32, part: u32) -> Result<Bytes, StateError> {
        let from = part as usize * PART_BYTES;
        let bytes = (length as usize - from).min(PART_BYTES);
        match source {
            Source::Whole(text) if text.len() >= from + bytes => Ok(text.slice(from..from + bytes)),
            Source::Whole(_) => Err(StateError::IncompleteScroll),
            Source::InParts(since) => {
                let part = self.view.part(self.scroll, *since, part)?;
                let part = part.get(..bytes).ok_or(StateError::IncompleteScroll)?;
                Ok(Bytes::copy_from_slice(part))
            }
        }
    }
}

/// What was at a scroll's coordinate.
enum VersionLookup {
    /// The version with this revision.
    Version(u64),
    Nothing,
    /// The history does not reach back so far.
    Dropped,
}
