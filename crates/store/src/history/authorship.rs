//! Finds what an author has done to a scroll, and how much of it can be undone without touching
//! anybody else's work. Differences and restores both use this, so a preview agrees with its undo.
//!
//! A bulk restore cancels the changes that it has undone, and is no obstacle. So an undo decides
//! the same before and after its own steps, and can be repeated for a longer period.
//!
//! An undo never removes a moved scroll without restoring its source.

use std::collections::BTreeMap;

use ranch_proto::pattern::Pattern;
use ranch_proto::schema::{Cause, Obstacle};

use super::lineage::origin_of;
use super::past::{Address, Past, Version};
use crate::error::StateError;

/// Selects changes by their key, revision and address.
pub(crate) struct Authorship<'a> {
    pub(crate) past: &'a Past<'a>,
    pub(crate) key_ids: &'a [String],
    /// After the first revision, and up to the second.
    pub(crate) period: (u64, u64),
    /// Empty for all phexts.
    pub(crate) phext: &'a str,
    pub(crate) pattern: &'a Pattern,
}

/// A scroll before and after some changes.
type States = [Option<Version>; 2];

/// What the author has done to one scroll.
#[derive(Default)]
pub(crate) struct Contribution {
    /// The latest consecutive changes that have altered the contents.
    pub(crate) shown: Option<States>,
    /// The changes that an undo takes back.
    pub(crate) undone: Option<States>,
    pub(crate) obstacle: Option<Obstacle>,
}

/// The author's changes of one scroll, in runs that no other change interrupts. A run has the
/// revisions of its first and last change.
#[derive(Default)]
struct Runs {
    /// The run that has led to the current state.
    open: Option<(u64, u64)>,
    /// The runs that another change follows, newest first.
    closed: Vec<(u64, u64)>,
    /// The header keys from which the open run has moved scrolls here, with the first such move.
    sources: BTreeMap<Vec<u8>, u64>,
}

impl Authorship<'_> {
    /// Adds the bytes that it has compared to `read_bytes`.
    pub(crate) fn of(
        &self,
        at: &Address<'_>,
        read_bytes: &mut u64,
    ) -> Result<Contribution, StateError> {
        let (past, Runs { open, closed, sources }) = (self.past, self.runs(at)?);
        let states = |(first, last): (u64, u64)| -> Result<States, StateError> {
            Ok([past.exact_version_at(at, first - 1)?, past.exact_version_at(at, last)?])
        };
        let mut differ = |states| past.differ(at.key, states, read_bytes);
        let undone = open.map(states).transpose()?;
        let mut found = Contribution { undone, ..Contribution::default() };
        if undone.map(&mut differ).transpose()? == Some(true) {
            found.shown = undone;
            if !self.restores_all(sources)? {
                let obstacle = Some(Obstacle::MovedHere);
                return Ok(Contribution { undone: None, obstacle, ..found });
            }
        }
        let Some(&oldest) = closed.last() else { return Ok(found) };
        let remaining = undone.map_or(at.header.map(Version::Current), |[before, _]| before);
        if !differ([states(oldest)?[0], remaining])? {
            return Ok(found);
        }
        for run in closed {
            let run = states(run)?;
            if differ(run)? {
                let obstacle =
                    found.shown.map_or(Obstacle::ChangedLater, |_| Obstacle::ChangedBetween);
                (found.shown, found.obstacle) = (found.shown.or(Some(run)), Some(obstacle));
                break;
            }
        }
        Ok(found)
    }

    /// Whether the undo brings back the sources of moves. Otherwise, it must not remove the target,
    /// which may be the only copy.
    fn restores_all(&self, sources: BTreeMap<Vec<u8>, u64>) -> Result<bool, StateError> {
        let (past, mut closed_at) = (self.past, BTreeMap::<Vec<u8>, u64>::new());
        let mut pending: Vec<_> = sources.into_iter().collect();
        while let Some((key, moved_at)) = pending.pop() {
            if !closed_at.contains_key(&key) {
                let versions = past.versions(&key);
                let (header, newest) = (versions.current()?, versions.last_before(u64::MAX)?);
                let at = Address { key: &key, header, newest };
                let is_in_phext = self.phext.is_empty() || past.split(&key)?.0 == self.phext;
                if !is_in_phext || !past.matches(self.pattern, &at)? {
                    return Ok(false);
                }
                let runs = self.runs(&at)?;
                closed_at.insert(key.clone(), runs.closed.first().map_or(0, |run| run.1));
                pending.extend(runs.sources);
            }
            // A move deletes its source in the next revision, which the period must include.
            if closed_at[&key] > moved_at || moved_at == self.period.1 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn runs(&self, at: &Address<'_>) -> Result<Runs, StateError> {
        let (past, mut runs) = (self.past, Runs::default());
        let (from, until) = (past.revision_for(at.key, self.period.0)?, self.period.1);
        let (mut is_open, mut is_in_run) = (true, false);
        // The version that a restore has brought back; 0 for the scroll's previous absence.
        let mut restored = None::<u64>;
        past.for_each_change(at, from, |revision, is_deletion| {
            restored.take_if(|it| if *it == 0 { is_deletion } else { revision <= *it });
            if restored.is_some() {
                return Ok(());
            }
            let details = past.changes.details(revision)?.unwrap_or_default();
            if revision > until || !self.key_ids.contains(&details.key_id) {
                // Before cluster version 6, a restore did not record its version.
                if details.cause() == Cause::Restore && (is_deletion || details.reverts_to > 0) {
                    restored = Some(details.reverts_to);
                } else {
                    (is_open, is_in_run) = (false, false);
                }
            } else if is_open {
                runs.open.get_or_insert((revision, revision)).0 = revision;
                if let Some(origin) = origin_of(Some(details), Cause::Move) {
                    let source = past.changes.header_key(&origin.phext, &origin.coordinate);
                    runs.sources.insert(source, revision);
                }
            } else {
                let last = runs.closed.pop_if(|_| is_in_run).map_or(revision, |run| run.1);
                runs.closed.push((revision, last));
                is_in_run = true;
            }
            Ok(())
        })?;
        Ok(runs)
    }
}

impl Past<'_> {
    /// Visits a scroll's changes after the revision `from`, newest first. `visit` gets the
    /// revision, and whether the change is a deletion.
    pub(crate) fn for_each_change(
        &self,
        at: &Address<'_>,
        from: u64,
        mut visit: impl FnMut(u64, bool) -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        let mut newer = at.header.map(|now| now.revision);
        if newer.or(at.newest.map(|last| last.until)).is_none_or(|last| last <= from) {
            return Ok(());
        }
        if let Some(current) = newer {
            visit(current, false)?;
        }
        self.versions(at.key).for_each_before(u64::MAX, |version| {
            if newer.replace(version.revision) != Some(version.until) && version.until > from {
                visit(version.until, true)?;
            }
            if version.revision > from {
                visit(version.revision, false)?;
            }
            Ok(version.revision > from)
        })
    }
}
