//! Removes an author's edits from a text that others have edited since, as `git revert` does.
//!
//! Runs are merged out newest first, up to the first conflict. The result names them, so no later
//! undo merges them again.

use ranch_merge::{as_text, memory_bytes};
use ranch_proto::schema::{Cause, MergedText, Undone, undone};

use super::{Authorship, Run, Undo, links};
use crate::error::StateError;
use crate::history::past::{Address, Version};

/// Maximum runs that one restore names.
const RUNS_MAX: usize = 100;
/// Maximum size of a merged version, in bytes.
const TEXT_BYTES_MAX: u32 = 256 << 10;
/// Maximum memory of one merge, in bytes. This limits its lines, in which its time is quadratic.
const MEMORY_BYTES_MAX: u64 = 8 << 20;
/// Work after which no further run of a scroll is merged, in the meter's unit.
const WORK_MAX: u64 = 32 << 20;

pub(super) fn includes(undone: &Undone, revision: u64) -> bool {
    undone.runs.iter().any(|run| (run.first..=run.last).contains(&revision))
}

impl Authorship<'_> {
    /// Removes the deadlines that these runs have set from the `version` that an undo leaves.
    pub(super) fn undo_deadlines(
        &self,
        at: &Address<'_>,
        edited: &[Run],
        version: Version,
        undo: &mut Option<Undo>,
    ) -> Result<(), StateError> {
        let deadline = self.deadline(Some(version))?;
        let mut expires_ms = deadline;
        for run in edited {
            let [before, after] = self.states(at, run, run)?;
            if expires_ms > 0 && expires_ms == self.deadline(after)? {
                expires_ms = self.deadline(before)?;
            }
        }
        if expires_ms != deadline {
            let undo = undo.get_or_insert_default();
            (undo.version, undo.expires_ms) = (Some(version), Some(expires_ms));
        }
        Ok(())
    }

    /// Extends the undo of the `open` runs, which leaves `version` at the header key `key`, to the
    /// first runs that others have `edited` since. Returns their number.
    pub(super) fn merge(
        &self,
        at: &Address<'_>,
        [open, edited]: [&[Run]; 2],
        (key, version): (&[u8], Version),
        undo: &mut Option<Undo>,
    ) -> Result<usize, StateError> {
        let runs = &edited[..edited.len().min(RUNS_MAX.saturating_sub(open.len()))];
        let original = if runs.is_empty() { None } else { self.text(key, Some(version))? };
        let Some(original) = original else { return Ok(0) };
        let (mut text, mut count, mut work) = (original.clone(), 0, 0);
        while let Some(run) = runs.get(count).filter(|_| work < WORK_MAX)
            && let Some(merged) = self.without(at, run, &text, &mut work)?
        {
            (text, count) = (merged, count + 1);
        }
        self.past.view.meter().charge_bytes(work);
        if text == original {
            return Ok(count);
        }
        let given = undo.as_ref().and_then(|undo| undo.expires_ms);
        let expires_ms = given.unwrap_or(self.deadline(Some(version))?);
        let current = at.header.map(Version::Current);
        // The author's own undo is one of its open runs.
        let is_done = expires_ms == self.deadline(current)?
            && self.text(at.key, current)?.is_some_and(|now| now == text);
        let runs = open.iter().chain(&runs[..count]);
        let runs = runs.map(|run| undone::Run { first: run.first, last: run.last }).collect();
        let merged = MergedText { text: text.into(), undone: Some(Undone { runs }) };
        let carried = undo.take().and_then(|undo| undo.carried);
        let (version, expires_ms, merged) = (Some(version), Some(expires_ms), Some(merged));
        *undo = (!is_done).then_some(Undo { version, carried, expires_ms, merged });
        Ok(count)
    }

    /// A text without the changes of one run; `None` if they cannot be merged out of it.
    fn without(
        &self,
        at: &Address<'_>,
        run: &Run,
        text: &str,
        work: &mut u64,
    ) -> Result<Option<String>, StateError> {
        let [before, after] = self.states(at, run, run)?;
        let texts = self.text(&run.scroll, before)?.zip(self.text(&run.scroll, after)?);
        let Some((before, after)) = texts else { return Ok(None) };
        let versions = [after.as_str(), before.as_str(), text];
        let memory: u64 = versions.iter().map(|text| memory_bytes(text.as_bytes())).sum();
        if memory > MEMORY_BYTES_MAX {
            return Ok(None);
        }
        *work += memory;
        let (note, details) = (self.past.coordinate(at.key)?, self.past.changes.details(run.last)?);
        // Among all edits, only a move's edits of links belong to an operation.
        let is_of_move =
            details.is_some_and(|it| it.operation > 0 && it.cause() == Cause::Unspecified);
        let merged = if is_of_move && self.returns_edits_until.is_some() {
            links::revert(&note, versions)
        } else {
            None
        };
        let merged = merged.or_else(|| ranch_merge::merge_strictly(&note.name(), versions));
        // Writing an empty text would delete the scroll.
        Ok(merged.filter(|text| (1..=TEXT_BYTES_MAX as usize).contains(&text.len())))
    }

    /// The text of a version; `None` if it is a file, too large or lost.
    pub(super) fn text(
        &self,
        key: &[u8],
        version: Option<Version>,
    ) -> Result<Option<String>, StateError> {
        let version = version.filter(|it| !it.is_file() && it.length() <= TEXT_BYTES_MAX);
        let bytes = version.map(|version| self.past.contents(key, version)).transpose()?;
        Ok(bytes.flatten().and_then(|bytes| as_text(&bytes).map(str::to_owned)))
    }

    /// The last deadline of a version; 0 if it had none.
    pub(super) fn deadline(&self, version: Option<Version>) -> Result<u64, StateError> {
        Ok(match version {
            Some(Version::Current(header)) => header.expires_ms,
            Some(Version::Earlier(it)) => {
                self.past.changes.details(it.until)?.map_or(0, |it| it.replaced_expires_ms)
            }
            None => 0,
        })
    }
}
