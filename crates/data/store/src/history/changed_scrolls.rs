//! Finds the scrolls that have changed between two revisions in the journal, so that the work does
//! not depend on the number of other scrolls.

use std::collections::BTreeSet;

use super::change_rows::ChangeRow;
use super::past::{Address, Past, Selection};
use crate::error::StateError;

/// Maximum changes that are read from the journal.
const CHANGES_MAX: u64 = 20_000;
/// Number of changes that are read without asking whether the selection is smaller.
const FEW_CHANGES: u64 = 64;

impl Past<'_> {
    /// As [`Past::walk`], but may skip the addresses that have no change after the revision `from`
    /// and up to `until`.
    pub(crate) fn walk_changed(
        &self,
        selection: Selection<'_>,
        (from, until): (u64, u64),
        mut visit: impl FnMut(Address<'_>) -> Result<bool, StateError>,
    ) -> Result<bool, StateError> {
        let (work, from) = (self.view.meter().work(), self.changes.start_of_job_at(from)?);
        let changed = self.changed_keys(selection, from, until.min(self.usage.revision))?;
        // Each page reads the journal again.
        self.view.meter().reset_to(work);
        let Some(changed) = changed else { return self.walk(selection, visit) };
        for key in &changed {
            let versions = self.versions(key);
            let header = versions.current()?;
            let newest = if header.is_none() { versions.last_before(u64::MAX)? } else { None };
            if !visit(Address { key, header, newest })? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The header keys of the changed scrolls; `None` if the journal lacks changes, or if a walk
    /// takes less work.
    fn changed_keys(
        &self,
        selection: Selection<'_>,
        from: u64,
        until: u64,
    ) -> Result<Option<BTreeSet<Vec<u8>>>, StateError> {
        let (totals, changes) = (self.usage.change_totals(), until.saturating_sub(from));
        if from < totals.feed_start() || changes > CHANGES_MAX {
            return Ok(None);
        }
        if changes > FEW_CHANGES && self.has_fewer_addresses(selection, changes)? {
            return Ok(None);
        }
        let (ranges, meter) = (self.bounds(selection), self.view.meter());
        let (mut keys, mut is_complete) = (BTreeSet::new(), true);
        meter.reset_to(0);
        self.changes.for_each(from, totals.journal_start(), until, |record, _| {
            if record.revision > until {
                return Ok(false);
            }
            let key = self.key_of_part(ChangeRow::decode(record.change)?.scroll);
            if ranges.iter().any(|(low, high)| (low..high).contains(&&key)) {
                keys.insert(key);
            }
            is_complete = !meter.is_spent();
            Ok(is_complete)
        })?;
        Ok(is_complete.then_some(keys))
    }

    fn has_fewer_addresses(
        &self,
        selection: Selection<'_>,
        count: u64,
    ) -> Result<bool, StateError> {
        let mut seen = 0;
        self.walk(selection, |_| {
            seen += 1;
            Ok(seen < count && !self.view.meter().is_spent())
        })
    }
}
