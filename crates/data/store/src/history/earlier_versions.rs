//! Finds the earlier versions of a scroll.
//!
//! Most small versions that were overwritten have no row. The journal describes each of them in the
//! record of the change that replaced it. So these versions form chains that lead backwards from
//! the current version and from each version with a row.

use crate::db::read::view::{View, decode_header};
use crate::error::StateError;
use crate::history::change_log::ChangeLog;
use crate::history::change_rows::{ChangeRow, VersionRow, VersionText};
use crate::keys;
use crate::value::{ScrollHeader, TextRows};

/// An earlier version, without its text.
#[derive(Clone, Copy)]
pub(crate) struct EarlierVersion {
    pub(crate) revision: u64,
    pub(crate) modified_ms: u64,
    pub(crate) length: u32,
    /// The revision that replaced or deleted it.
    pub(crate) until: u64,
    pub(crate) place: TextPlace,
    pub(crate) is_file: bool,
}

/// Where the text of an earlier version is; see [`VersionText`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TextPlace {
    Row,
    Parts(TextRows),
    NextVersion,
    Journal,
    Erased,
}

impl EarlierVersion {
    pub(crate) fn from_row(key: &[u8], row: &[u8]) -> Result<Self, StateError> {
        let revision =
            keys::last_number(key).map_err(|source| StateError::Key { what: "version", source })?;
        let VersionRow { modified_ms, length, until, text, is_file } = VersionRow::decode(row)?;
        let place = match text {
            VersionText::Whole(_) => TextPlace::Row,
            VersionText::InParts(rows) => TextPlace::Parts(rows),
            VersionText::Beginning => TextPlace::NextVersion,
            VersionText::InJournal => TextPlace::Journal,
            VersionText::Erased => TextPlace::Erased,
        };
        Ok(Self { revision, modified_ms, length, until, place, is_file })
    }
}

/// The earlier versions of one scroll.
#[derive(Clone, Copy)]
pub(crate) struct EarlierVersions<'a> {
    pub(super) view: &'a View<'a>,
    pub(super) changes: &'a ChangeLog<'a>,
    /// Key of the scroll's header or body.
    pub(super) scroll: &'a [u8],
}

impl<'a> EarlierVersions<'a> {
    pub(crate) fn new(changes: &'a ChangeLog<'a>, scroll: &'a [u8]) -> Self {
        Self { view: changes.view(), changes, scroll }
    }

    /// The current version, unless the scroll is deleted.
    pub(crate) fn current(self) -> Result<Option<ScrollHeader>, StateError> {
        let mut key = self.scroll.to_vec();
        keys::set_kind(&mut key, keys::Kind::Header);
        self.changes.with_row(&key, decode_header)
    }

    /// The newest earlier version before a revision.
    pub(crate) fn last_before(self, before: u64) -> Result<Option<EarlierVersion>, StateError> {
        let mut last = None;
        self.for_each_before(before, |version| {
            last = Some(version);
            Ok(false)
        })?;
        Ok(last)
    }

    /// The revision of the oldest version from a revision on, which may be the current one.
    pub(crate) fn first_from(self, from: u64) -> Result<Option<u64>, StateError> {
        let mut first = self.chain_start(from)?.filter(|&start| start >= from);
        if let Some(start) = first {
            self.follow_chain(start, |version| {
                if version.revision >= from {
                    first = Some(version.revision);
                }
                Ok(version.revision > from)
            })?;
        }
        Ok(first)
    }

    /// The earlier version with this revision.
    pub(crate) fn get(self, revision: u64) -> Result<Option<EarlierVersion>, StateError> {
        let key = keys::version(self.scroll, revision);
        if let Some(row) = self.view.get(&key)? {
            return EarlierVersion::from_row(&key, &row).map(Some);
        }
        let mut found = None;
        if let Some(start) = self.chain_start(revision)?.filter(|&start| start > revision) {
            self.follow_chain(start, |version| {
                found = (version.revision == revision).then_some(version);
                Ok(version.revision > revision)
            })?;
        }
        Ok(found)
    }

    /// Calls `visit` with each earlier version before a revision, newest first, until it returns
    /// false.
    pub(crate) fn for_each_before(
        self,
        before: u64,
        mut visit: impl FnMut(EarlierVersion) -> Result<bool, StateError>,
    ) -> Result<(), StateError> {
        let mut visit = |next: EarlierVersion| Ok(next.revision >= before || visit(next)?);
        if let Some(start) = self.chain_start(before)?
            && !self.follow_chain(start, &mut visit)?
        {
            return Ok(());
        }
        let mut with_chain = |version: EarlierVersion| {
            Ok(visit(version)? && self.follow_chain(version.revision, &mut visit)?)
        };
        let Some(cached) = self.changes.cached_versions(self.scroll)? else {
            let bounds = keys::version_bounds(self.scroll, 0, before);
            return self.view.for_each_reverse(bounds, |key, row| {
                with_chain(EarlierVersion::from_row(key, row)?)
            });
        };
        for version in cached.iter().rev().filter(|it| it.revision < before) {
            if !with_chain(*version)? {
                break;
            }
        }
        Ok(())
    }

    /// The revision from which on all versions with rows were written after a time; `None` if the
    /// newest was not. A reader skips these versions and their chains.
    ///
    /// The search bisects the revisions. If it sees that a clock was set back, it returns a later
    /// revision, so that the reader checks the versions one by one.
    pub(crate) fn first_row_after(self, time_ms: u64) -> Result<Option<u64>, StateError> {
        let mut newest = None;
        self.view.for_each_reverse(
            keys::version_bounds(self.scroll, 0, u64::MAX),
            |key, row| {
                newest = Some(EarlierVersion::from_row(key, row)?);
                Ok(false)
            },
        )?;
        let Some(mut first) = newest.filter(|newest| newest.modified_ms > time_ms) else {
            return Ok(None);
        };
        let (mut low, mut high) = (0, first.revision);
        while low < high {
            let middle = u64::midpoint(low, high);
            match self.first_row(middle, high)? {
                Some(row) if row.modified_ms <= time_ms || row.modified_ms > first.modified_ms => {
                    low = row.revision + 1;
                }
                row => (first, high) = (row.unwrap_or(first), middle),
            }
        }
        Ok(Some(first.revision))
    }

    /// The revision of the `n`th version with a row from a revision on.
    pub(crate) fn nth_row_from(self, from: u64, n: usize) -> Result<Option<u64>, StateError> {
        let (mut rows, mut last) = (0, None);
        self.view.for_each(keys::version_bounds(self.scroll, from, u64::MAX), |key, row| {
            (rows, last) = (rows + 1, Some(EarlierVersion::from_row(key, row)?.revision));
            Ok(rows < n)
        })?;
        Ok(last.filter(|_| rows == n))
    }

    /// The first version with a row, from one revision to before another one.
    fn first_row(self, from: u64, to: u64) -> Result<Option<EarlierVersion>, StateError> {
        if let Some(cached) = self.changes.cached_versions(self.scroll)? {
            return Ok(cached.iter().copied().find(|it| (from..to).contains(&it.revision)));
        }
        let mut first = None;
        self.view.for_each(keys::version_bounds(self.scroll, from, to), |key, row| {
            first = Some(EarlierVersion::from_row(key, row)?);
            Ok(false)
        })?;
        Ok(first)
    }

    /// The first version from this one on that has a text of its own; `None` if that is the
    /// current version. Also returns the number of the versions in between, which all have rows.
    pub(crate) fn with_own_text(
        self,
        mut version: EarlierVersion,
    ) -> Result<(Option<EarlierVersion>, usize), StateError> {
        let lacks_text = |version: EarlierVersion| version.place == TextPlace::NextVersion;
        let mut between = 0;
        if lacks_text(version) {
            let bounds = keys::version_bounds(self.scroll, version.until, u64::MAX);
            self.view.for_each(bounds, |key, row| {
                let next = EarlierVersion::from_row(key, row)?;
                if next.revision != version.until {
                    return Ok(false);
                }
                version = next;
                between += usize::from(lacks_text(version));
                Ok(lacks_text(version))
            })?;
        }
        let owner = if lacks_text(version) { self.get(version.until)? } else { Some(version) };
        Ok((owner, between))
    }

    /// The revision of the first version at or after `from` that has a row. If there is none, the
    /// revision of the current version.
    fn chain_start(self, from: u64) -> Result<Option<u64>, StateError> {
        match self.first_row(from, u64::MAX)? {
            Some(version) => Ok(Some(version.revision)),
            None => Ok(self.current()?.map(|header| header.revision)),
        }
    }

    /// Calls `visit` with the versions without rows that directly precede the one with this
    /// revision, newest first, until it returns false. Returns whether it reached the end.
    fn follow_chain(
        self,
        mut revision: u64,
        mut visit: impl FnMut(EarlierVersion) -> Result<bool, StateError>,
    ) -> Result<bool, StateError> {
        while let Some(version) = self.replaced_without_row(revision)? {
            if !visit(version)? {
                return Ok(false);
            }
            revision = version.revision;
        }
        Ok(true)
    }

    /// The version that a change replaced, if only the journal describes it.
    fn replaced_without_row(self, until: u64) -> Result<Option<EarlierVersion>, StateError> {
        let version = self.changes.with_record(until, |record| {
            let Some(modified_ms) = record.replaced_ms else { return Ok(None) };
            let ChangeRow { replaced, kept_bytes: length, .. } = ChangeRow::decode(record.change)?;
            if replaced >= until {
                return Err(StateError::Row { what: "journal" });
            }
            // The versions of files always have rows.
            let (revision, place, is_file) = (replaced, TextPlace::Journal, false);
            Ok(Some(EarlierVersion { revision, modified_ms, length, until, place, is_file }))
        })?;
        Ok(version.flatten())
    }
}
