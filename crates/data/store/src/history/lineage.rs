//! Finds the versions from which a version descends, and those that descend from it.
//!
//! A write or an append continues the scroll at its address. A move continues its source, and ends
//! the scroll that it replaces. A restore continues the scroll whose version it brings back. Any
//! other version after a deletion begins a new scroll. So each version has at most one parent, and
//! the versions of a scroll form a tree. No relation depends on a text, which may be erased.

use ranch_proto::schema::{Cause, ChangeDetails, Op, Origin};

use crate::db::read::meter::ROW_WORK;
use crate::error::StateError;
use crate::history::change_rows::{ChangeKind, ChangeRow};
use crate::history::earlier_versions::EarlierVersion;
use crate::history::past::{Past, Version};
use crate::keys;

/// Work of examining a change in a search for copies, without reading it.
const CHANGE_WORK: u64 = ROW_WORK / 8;
/// Maximum versions that are examined to find out which scroll a restore continues.
const REVERTED_MAX: usize = 16;

/// Names a version, which may no longer be stored.
#[derive(Clone)]
pub(crate) struct VersionId {
    /// Key of the scroll's header.
    pub(crate) scroll: Vec<u8>,
    pub(crate) revision: u64,
}

/// How a version continues the previous one at its address.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Continuation {
    Write,
    Append,
    Restore,
}

/// How far a search for copies has come.
pub(crate) enum CopySearch {
    Found {
        original: u64,
        copy: VersionId,
    },
    /// The slice of work has ended after the change with this revision.
    Paused(u64),
    Done,
}

impl Past<'_> {
    pub(crate) fn find_version(&self, id: &VersionId) -> Result<Option<Version>, StateError> {
        let versions = self.versions(&id.scroll);
        Ok(match versions.current()? {
            Some(header) if header.revision == id.revision => Some(Version::Current(header)),
            _ => versions.get(id.revision)?.map(Version::Earlier),
        })
    }

    /// The version from which a change has moved or copied its text, depending on `cause`.
    pub(crate) fn origin(
        &self,
        revision: u64,
        cause: Cause,
    ) -> Result<Option<VersionId>, StateError> {
        Ok(origin_of(self.changes.details(revision)?, cause).map(|it| self.version_id(&it)))
    }

    /// The version at another address that this one continues.
    ///
    /// A scroll that an undo has moved back is linked to its other address through the version that
    /// had moved away. The history drops that version first, so the undo's origin then takes its
    /// place. Only the root of a tree gets such a link, which therefore forms no cycle.
    pub(crate) fn moved_from(&self, id: &VersionId) -> Result<Option<VersionId>, StateError> {
        let Some(details) = self.changes.details(id.revision)? else { return Ok(None) };
        let is_moved = details.cause() == Cause::Move
            || (is_return(&details)
                && self.versions(&id.scroll).last_before(id.revision)?.is_none());
        Ok(details.origin.filter(|_| is_moved).map(|it| self.version_id(&it)))
    }

    /// The version that a move has made of this one.
    pub(crate) fn move_target(
        &self,
        version: EarlierVersion,
    ) -> Result<Option<VersionId>, StateError> {
        // A move writes its target directly before it deletes its source.
        let revision = version.until - 1;
        if revision == version.revision {
            return Ok(None);
        }
        let Some((change, _)) = self.changes.load(revision)? else { return Ok(None) };
        let moved = self.made_by(Cause::Move, revision, &change)?;
        Ok(moved.filter(|(from, _)| from.revision == version.revision).map(|(_, to)| to))
    }

    /// The next version at the same address, which may belong to another scroll.
    pub(crate) fn successor(
        &self,
        scroll: &[u8],
        version: EarlierVersion,
    ) -> Result<Option<Version>, StateError> {
        let Some(revision) = self.versions(scroll).first_from(version.until)? else {
            return Ok(None);
        };
        self.find_version(&VersionId { scroll: scroll.to_vec(), revision })
    }

    /// The version at the same address that a restore has brought back.
    pub(crate) fn reverts_to(&self, revision: u64) -> Result<Option<u64>, StateError> {
        Ok(self.changes.details(revision)?.map(|it| it.reverts_to).filter(|it| *it > 0))
    }

    /// How a version continues the previous one at its address; `None` if it is another scroll.
    pub(crate) fn continuation(
        &self,
        scroll: &[u8],
        previous: EarlierVersion,
        revision: u64,
    ) -> Result<Option<Continuation>, StateError> {
        let details = self.changes.details(revision)?.unwrap_or_default();
        if details.reverts_to > 0 {
            let is_same = self.is_one_scroll(scroll, details.reverts_to, previous)?;
            return Ok(is_same.then_some(Continuation::Restore));
        }
        // Before cluster version 6, a restore did not record which scroll it has brought back.
        if previous.until != revision || matches!(details.cause(), Cause::Move | Cause::Restore) {
            return Ok(None);
        }
        let is_append = matches!(self.changes.get(revision)?, Some((ChangeKind::Append, _)));
        Ok(Some(if is_append { Continuation::Append } else { Continuation::Write }))
    }

    /// Whether no deletion or move separates a version from the earlier one at revision `first`.
    /// After [`REVERTED_MAX`] versions without one, the answer is yes.
    fn is_one_scroll(
        &self,
        scroll: &[u8],
        mut first: u64,
        last: EarlierVersion,
    ) -> Result<bool, StateError> {
        let (mut is_one, mut newer, mut examined) = (true, last.until, 0);
        self.versions(scroll).for_each_before(last.revision + 1, |version| {
            is_one = version.until == newer;
            if !is_one || version.revision <= first {
                return Ok(false);
            }
            is_one = self.origin(version.revision, Cause::Move)?.is_none();
            // A restore in between may itself have brought back another scroll.
            first = first.min(self.reverts_to(version.revision)?.unwrap_or(first));
            (newer, examined) = (version.revision, examined + 1);
            Ok(is_one && examined < REVERTED_MAX)
        })?;
        Ok(is_one)
    }

    /// Searches the changes between two revisions for the first copy of a wanted version,
    /// until the meter reaches `work_max`. No index leads from a version to its copies.
    pub(crate) fn next_copy(
        &self,
        is_wanted: impl Fn(&VersionId) -> Result<bool, StateError>,
        (after, before): (u64, u64),
        work_max: u64,
    ) -> Result<CopySearch, StateError> {
        let (mut search, meter) = (CopySearch::Done, self.view.meter());
        let journal_start = self.usage.change_totals().journal_start();
        self.changes.for_each(after, journal_start, before - 1, |record, _| {
            if record.revision >= before {
                return Ok(false);
            }
            meter.charge_bytes(CHANGE_WORK);
            search = match self.made_by(Cause::Copy, record.revision, record.change)? {
                Some((from, copy)) if is_wanted(&from)? => {
                    CopySearch::Found { original: from.revision, copy }
                }
                _ if meter.work() >= work_max => CopySearch::Paused(record.revision),
                _ => return Ok(true),
            };
            Ok(false)
        })?;
        Ok(search)
    }

    /// The origin and the version that an encoded change has written, if it has this cause.
    fn made_by(
        &self,
        cause: Cause,
        revision: u64,
        change: &[u8],
    ) -> Result<Option<(VersionId, VersionId)>, StateError> {
        let change = ChangeRow::decode(change)?;
        let origin = origin_of(change.details.decode()?, cause);
        let made = || VersionId { scroll: self.key_of_part(change.scroll), revision };
        Ok(origin.map(|origin| (self.version_id(&origin), made())))
    }

    fn version_id(&self, origin: &Origin) -> VersionId {
        let scroll = keys::header(self.group, self.tenant, &origin.phext, &origin.coordinate);
        VersionId { scroll, revision: origin.revision }
    }
}

/// Whether the version that an op writes may belong to another scroll than the one that it
/// replaces. All other ops have a [`Past::continuation`].
pub(crate) fn may_replace_scroll(op: &Op) -> bool {
    op.reverts_to > 0 || matches!(op.cause(), Cause::Move | Cause::Restore)
}

/// Whether an undo has moved an edited scroll back. Only cluster version 10 has such changes.
pub(super) fn is_return(details: &ChangeDetails) -> bool {
    details.cause() == Cause::Restore
        && details.origin.as_ref().is_some_and(|origin| origin.revision > details.reverts_to)
}

/// The origin of a change, if the change has this cause.
pub(crate) fn origin_of(details: Option<ChangeDetails>, cause: Cause) -> Option<Origin> {
    details.filter(|details| details.cause() == cause)?.origin.map(|origin| *origin)
}
