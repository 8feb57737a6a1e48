//! Finds the changes of few scrolls through these scrolls, instead of among all changes of their
//! tenant. So a page costs about as much as the cheaper of the two ways.

use std::collections::BTreeSet;

use ranch_proto::pattern::Pattern;

use super::Page;
use crate::db::totals::totals_rows::PhextRow;
use crate::error::StateError;
use crate::history::past::{Address, Past, Selection};
use crate::history::recorder::deletions_kept;
use crate::keys::{self, Kind};

/// Minimum changes that a page passes before it tries the selected scrolls.
const UNLISTED_MIN: usize = 64;

impl Page<'_> {
    /// The number of unlisted changes after which [`Page::revisions_by_scrolls`] is worth a try.
    pub(super) fn first_try_at(&self) -> Result<usize, StateError> {
        let phext = &self.list.phext;
        if self.is_narrowed() {
            return Ok(UNLISTED_MIN);
        }
        if phext.is_empty() {
            return Ok(UNLISTED_MIN + self.usage.scrolls as usize);
        }
        let row = self.view.get(&keys::phext(self.group, self.tenant, phext))?;
        let totals = row.map(|row| PhextRow::decode(&row)).transpose()?.unwrap_or_default();
        Ok(UNLISTED_MIN + totals.scrolls as usize)
    }

    /// Whether the pattern or the scope selects only a part of the requested phexts.
    fn is_narrowed(&self) -> bool {
        let is_in_scope = match self.list.phext.as_str() {
            "" => self.scope.is_all(),
            phext => self.scope.contains_phext(phext),
        };
        self.pattern.is_some() || !is_in_scope
    }

    /// Revisions after `after` and up to `last` that include all changes which the page may still
    /// list. Returns `None` if finding them takes more than a slice, or twice the work of the page
    /// so far.
    pub(super) fn revisions_by_scrolls(
        &self,
        (after, last): (u64, u64),
    ) -> Result<Option<BTreeSet<u64>>, StateError> {
        let Self { view, group, tenant, usage, changes, scope, .. } = *self;
        let past = Past { view, group, tenant, usage, changes, scope };
        let (every, as_of) = (self.list.every, self.reply.as_of);
        // Versions that ended up to this revision are neither listed, nor are their deletions.
        let ended_after = if every { after } else { self.deletions_after.min(as_of).max(after) };
        let knows_deletions =
            !every && as_of == usage.revision && self.deletion_rows < deletions_kept();
        let all = Pattern::ALL;
        let selection = Selection {
            phext: &self.list.phext,
            pattern: self.pattern.as_ref().unwrap_or(&all),
            after: &[],
            with_deleted: ended_after < usage.revision && !knows_deletions,
        };
        let (mut revisions, meter) = (BTreeSet::new(), view.meter());
        let page_work = meter.work();
        meter.reset_to(0);
        let may_continue = || meter.work() <= 2 * page_work && !meter.is_spent();
        let mut visit = |at: Address<'_>| {
            let current = at.header.map(|header| header.revision);
            revisions.extend(current);
            let last_change = current.or(at.newest.map(|version| version.until)).unwrap_or(0);
            let is_unchanged = current.is_some_and(|revision| revision <= as_of);
            if last_change > ended_after && (every || !is_unchanged) {
                past.versions(at.key).for_each_before(as_of + 1, |version| {
                    revisions.extend([version.revision, version.until]);
                    // The earlier deletions of a scroll that exists at `as_of` are not listed.
                    let needs_older = every || version.until <= as_of;
                    Ok(may_continue() && needs_older && version.revision > ended_after)
                })?;
            }
            Ok(may_continue())
        };
        let mut is_complete = true;
        if selection.phext.is_empty() && self.is_narrowed() && !selection.with_deleted {
            // Only within a phext does a walk skip what the pattern or the scope excludes.
            view.for_each(keys::tenant_bounds(Kind::Phext, group, tenant), |key, _| {
                let malformed = |source| StateError::Key { what: "phext", source };
                let (_, phext) = keys::read_phext(key).map_err(malformed)?;
                is_complete =
                    past.walk(Selection { phext, ..selection }, &mut visit)? && may_continue();
                Ok(is_complete)
            })?;
        } else {
            is_complete = past.walk(selection, visit)?;
        }
        meter.reset_to(page_work);
        if !is_complete {
            return Ok(None);
        }
        if knows_deletions {
            revisions.extend(self.last_deletions.values());
        }
        revisions.retain(|revision| (after + 1..=last).contains(revision));
        Ok(Some(revisions))
    }
}
