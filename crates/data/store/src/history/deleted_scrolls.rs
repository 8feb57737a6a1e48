//! Reads the past before the start of the journal, where only protected deletions and unchanged
//! scrolls are known.

use ranch_proto::schema::Cause;
use ranch_proto::schema::get_version::At;

use super::authorship::is_made_by;
use super::change_rows::ChangeRow;
use super::lineage::VersionId;
use super::past::{Address, Past, Version};
use super::protection::Protection;
use super::version_index::PROTECTED_RANK;
use crate::error::StateError;
use crate::keys::ContentsKeys;
use crate::scrolls::contents::rows::decode_row;

/// An address at such a moment.
pub(crate) enum Remembered {
    Version(Version),
    /// A deleted version that somebody else had moved or restored. The author's earlier changes
    /// in it are unknown.
    Inexact(Version),
    /// A deleted version that the author had edited or moved. It keeps these changes.
    Altered(Version),
    /// There is nothing to undo.
    Nothing,
    Unknown,
}

/// Whether a change had been made at a moment.
fn precedes(revision: u64, time_ms: u64, moment: At) -> bool {
    match moment {
        At::Revision(it) => revision <= it,
        At::TimeMs(it) => time_ms <= it,
    }
}

impl Past<'_> {
    /// Whether the history knows every address that had a scroll at a moment.
    pub(crate) fn has_all_addresses(&self, moment: At) -> bool {
        let (totals, protected) = (self.usage.change_totals(), self.usage.contents.protected());
        match moment {
            At::Revision(it) => protected.forgotten_until <= it && !totals.may_be_lost(it),
            At::TimeMs(it) => protected.forgotten_until_ms <= it && !totals.may_be_lost_at(it),
        }
    }

    pub(crate) fn remembered(
        &self,
        at: &Address<'_>,
        moment: At,
    ) -> Result<Remembered, StateError> {
        let is_past = |revision, time_ms| precedes(revision, time_ms, moment);
        if let Some(header) = at.header.filter(|it| is_past(it.revision, it.modified_ms)) {
            return Ok(Remembered::Version(Version::Current(header)));
        }
        let (start, mut last) = (self.usage.change_totals().history_start, None);
        self.versions(at.key).for_each_before(start + 1, |version| {
            last = Some(version).filter(|it| is_past(it.revision, it.modified_ms));
            Ok(last.is_none())
        })?;
        let Some(last) = last else { return Ok(Remembered::Unknown) };
        let (_, ended_ms) = self.changes.get(last.until)?.ok_or(StateError::IncompleteScroll)?;
        Ok(if !is_past(last.until, ended_ms) {
            Remembered::Version(Version::Earlier(last))
        } else if at.header.is_none() && at.newest.is_some_and(|it| it.until == last.until) {
            Remembered::Nothing
        } else {
            Remembered::Unknown
        })
    }

    /// What an undo of these keys' changes since the moment makes of an address. It can only bring
    /// back a scroll that they have deleted.
    pub(crate) fn remembered_without(
        &self,
        at: &Address<'_>,
        moment: At,
        key_ids: &[String],
    ) -> Result<Remembered, StateError> {
        let deleted = at.newest.filter(|_| at.header.is_none());
        let Some(last) = at.header.map(|it| it.revision).or(deleted.map(|it| it.until)) else {
            return Ok(Remembered::Nothing);
        };
        let describe = |revision| -> Result<(bool, Cause), StateError> {
            let details = self.changes.details(revision)?.unwrap_or_default();
            Ok((is_made_by(&details, key_ids), details.cause()))
        };
        // Such a change by somebody else does not end an undo.
        let is_passable = |cause| matches!(cause, Cause::Move | Cause::Restore);
        let time_ms = match at.header {
            Some(header) => header.modified_ms,
            None => self.changes.get(last)?.ok_or(StateError::IncompleteScroll)?.1,
        };
        let (is_own, cause) = describe(last)?;
        if precedes(last, time_ms, moment) || !(is_own || is_passable(cause)) {
            return Ok(Remembered::Nothing);
        }
        let Some(deleted) = deleted.filter(|_| cause == Cause::Unspecified) else {
            return Ok(Remembered::Unknown);
        };
        let version = Version::Earlier(deleted);
        if precedes(deleted.revision, deleted.modified_ms, moment) {
            return Ok(Remembered::Version(version));
        }
        Ok(match describe(deleted.revision)? {
            (true, Cause::Move) => Remembered::Altered(version),
            (true, _) if self.has_replaced(deleted.revision)? => Remembered::Altered(version),
            (true, _) => Remembered::Unknown,
            (false, cause) if is_passable(cause) => Remembered::Inexact(version),
            (false, _) => Remembered::Version(version),
        })
    }

    /// Whether the history still has a change that these keys have made since the moment.
    pub(crate) fn has_change_by(
        &self,
        at: &Address<'_>,
        moment: At,
        key_ids: &[String],
    ) -> Result<bool, StateError> {
        let mut is_found = false;
        self.for_each_change(at, (0, u64::MAX), |revision, _| {
            let change = self.changes.get(revision)?;
            if change.is_none_or(|(_, time_ms)| precedes(revision, time_ms, moment)) {
                return Ok(false);
            }
            is_found = self.changes.details(revision)?.is_some_and(|it| is_made_by(&it, key_ids));
            Ok(!is_found)
        })?;
        Ok(is_found)
    }

    /// Whether a change has replaced a version, instead of creating its scroll.
    fn has_replaced(&self, revision: u64) -> Result<bool, StateError> {
        let Some((change, _)) = self.changes.load(revision)? else { return Ok(false) };
        Ok(ChangeRow::decode(&change)?.replaced > 0)
    }

    /// The first `limit` protected versions that were deleted before the journal's start.
    pub(crate) fn deleted_before_journal(
        &self,
        limit: usize,
    ) -> Result<Vec<VersionId>, StateError> {
        let (totals, mut found) = (self.usage.contents.protected(), Vec::new());
        let start = self.usage.change_totals().history_start;
        if totals.count == 0 || totals.first > start {
            return Ok(found);
        }
        let keys = ContentsKeys { group: self.group, tenant: self.tenant };
        let key = |until| keys.large_version(PROTECTED_RANK, until);
        self.view.for_each((key(totals.first), key(start + 1)), |_, row| {
            let Protection { version, .. } = decode_row(row)?;
            let scroll = self.key_of_part(&version.scroll);
            found.push(VersionId { scroll, revision: version.revision });
            Ok(found.len() < limit)
        })?;
        Ok(found)
    }
}
