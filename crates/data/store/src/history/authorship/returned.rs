//! Keeps an undo from doubling a scroll that an undo for a longer period has moved back.
//!
//! That undo has changed nothing at the addresses that the scroll only passed. So a shorter period
//! would bring the scroll back at one of them, unless it looks at the moves before its start.

use ranch_proto::schema::Cause;

use super::{Authorship, is_cancelled, is_made_by};
use crate::error::StateError;
use crate::history::lineage::{VersionId, origin_of};
use crate::history::past::Address;

impl Authorship<'_> {
    /// Whether a free address had a scroll at the start of the period, which has since been
    /// restored at an address from which the author had moved it.
    pub(super) fn has_returned_further(&self, at: &Address<'_>) -> Result<bool, StateError> {
        if at.header.is_some() || !self.undoes_completely {
            return Ok(false);
        }
        let start = self.past.revision_for(at.key, self.period.0)?;
        let mut next = self.own_origin(at, start)?;
        while let Some(VersionId { scroll, revision }) = next {
            let source = self.address(&scroll)?;
            if self.is_restored(&source, revision)? {
                return Ok(true);
            }
            next = self.own_origin(&source, revision)?;
        }
        Ok(false)
    }

    /// The version that the author has moved to an address, if nobody else has changed the scroll
    /// there up to the revision `last`.
    fn own_origin(&self, at: &Address<'_>, last: u64) -> Result<Option<VersionId>, StateError> {
        let (past, mut found) = (self.past, None);
        past.for_each_change(at, (0, last), |revision, is_deletion| {
            let details = past.changes.details(revision)?.unwrap_or_default();
            if is_deletion || !is_made_by(&details, self.key_ids) {
                return Ok(false);
            }
            found = origin_of(Some(details), Cause::Move);
            Ok(found.is_none())
        })?;
        let Some(origin) = found else { return Ok(None) };
        let scroll = past.changes.header_key(&origin.phext, &origin.coordinate);
        Ok(past.is_in_scope(&scroll)?.then_some(VersionId { scroll, revision: origin.revision }))
    }

    /// Whether somebody else's restore in the period has brought back a version up to `left`.
    fn is_restored(&self, at: &Address<'_>, left: u64) -> Result<bool, StateError> {
        let (past, mut restored, mut found) = (self.past, None, false);
        let from = past.revision_for(at.key, self.period.0)?;
        past.for_each_change(at, (from, u64::MAX), |revision, is_deletion| {
            let details = past.changes.details(revision)?.unwrap_or_default();
            if !is_cancelled(&mut restored, revision, is_deletion)
                && details.cause() == Cause::Restore
                && !is_made_by(&details, self.key_ids)
            {
                found = !is_deletion && (1..=left).contains(&details.reverts_to);
                restored = Some(details.reverts_to);
            }
            Ok(!found)
        })?;
        Ok(found)
    }
}
