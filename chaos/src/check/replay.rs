//! Rule 3: a read shows exactly the writes up to its revision.
//!
//! Writes of unknown outcome may appear between them. If such a write replaced or deleted the
//! scroll, it also removed all earlier lines, so the read may show only a suffix of the certain
//! writes. Once a read has revealed the revision of a write, that write counts as certain.

use std::collections::{HashMap, HashSet};

use super::index::{Index, Position, Scroll};
use super::violation::{Violation, violation};
use crate::history::{Action, Operation, Outcome};

/// Checks all reads of a scroll.
pub fn scroll<'a>(index: &Index<'a>, scroll: &Scroll, violations: &mut Vec<Violation>) {
    let replay = Replay::of(index, scroll);
    // The line before a given line never changes while that line exists.
    let mut before: HashMap<&str, Option<&str>> = HashMap::new();
    for &at in &scroll.operations {
        let read: &'a Operation = &index.history[at];
        let Outcome::Seen { revision, tokens, .. } = &read.outcome else { continue };
        if revision.is_none() && tokens.is_empty() {
            continue;
        }
        let shown = ObservedRead { scroll, read, revision: 0, tokens };
        let mut found = shown.tokens_are_its_own(index);
        // A read whose last line comes from a write of unknown revision cannot be placed more
        // precisely.
        if let (Ok(()), Some(revision)) = (&found, index.shown(read)) {
            let shown = ObservedRead { revision, ..shown };
            found = shown.ends_at_its_revision(index).and_then(|()| shown.equals(index, &replay));
        }
        let found = found.and_then(|()| shown.keeps_order(index, &mut before));
        violations.extend(found.err());
    }
}

/// The certain writes by revision, each with the position at which its replay begins.
struct Replay<'a> {
    writes: &'a [(u64, Position)],
    begins: Vec<usize>,
}

impl<'a> Replay<'a> {
    fn of(index: &Index<'_>, scroll: &'a Scroll) -> Self {
        let mut begin = 0;
        let begins = scroll.writes.iter().enumerate().map(|(nth, &(_, at))| {
            match index.history[at].action {
                Action::Write(_) | Action::Swap { .. } => begin = nth,
                Action::Delete => begin = nth + 1,
                _ => {}
            }
            begin
        });
        let begins = begins.collect();
        Self { writes: &scroll.writes, begins }
    }

    /// The tokens of the scroll at `revision` if only the certain writes took effect.
    fn at<'h>(&self, index: &Index<'h>, revision: u64) -> Vec<&'h str> {
        let end = self.writes.partition_point(|&(written, _)| written <= revision);
        let begin = end.checked_sub(1).map_or(0, |last| self.begins[last]);
        let history = index.history;
        let writes = self.writes[begin..end].iter();
        writes.filter_map(|&(_, at)| history[at].action.token()).collect()
    }
}

/// A read and what it showed.
#[derive(Clone, Copy)]
struct ObservedRead<'s, 'a> {
    scroll: &'s Scroll,
    read: &'a Operation,
    revision: u64,
    tokens: &'a [String],
}

impl<'a> ObservedRead<'_, 'a> {
    /// Checks that each line was written to this scroll, was not refused, was sent before the
    /// answer, and appears once.
    fn tokens_are_its_own(&self, index: &Index<'a>) -> Result<(), Violation> {
        let scroll = &self.scroll.name;
        let mut seen = HashSet::with_capacity(self.tokens.len());
        for token in self.tokens {
            let Some(&at) = index.tokens.get(token.as_str()) else {
                return Err(violation!(
                    R1,
                    "a read of {scroll} shows {token:?}, which nobody wrote"
                ));
            };
            let write = &index.history[at];
            if (&write.tenant, &write.scroll) != (&self.read.tenant, &self.read.scroll) {
                let owner = format!("{}.{}", write.tenant, write.scroll);
                return Err(violation!(
                    R4,
                    "a read of {scroll} shows {token}, which was written to {owner}"
                ));
            }
            if matches!(write.outcome, Outcome::Refused { .. }) {
                return Err(violation!(
                    R3,
                    "a read of {scroll} shows {token}, which had been refused"
                ));
            }
            if self.read.returned_us.is_some_and(|returned_us| write.invoked_us > returned_us) {
                return Err(violation!(R2, "a read of {scroll} shows {token} before it was sent"));
            }
            if !seen.insert(at) {
                return Err(violation!(R3, "a read of {scroll} shows {token} twice"));
            }
        }
        Ok(())
    }

    /// Checks that the last line is the write whose revision the read has.
    fn ends_at_its_revision(&self, index: &Index<'a>) -> Result<(), Violation> {
        let (scroll, revision) = (&self.scroll.name, self.revision);
        let Some(token) = self.tokens.last() else {
            return Err(violation!(
                R1,
                "a read of {scroll} at revision {revision} showed an empty text"
            ));
        };
        let owner = index.revisions[index.tokens[token.as_str()]];
        match owner {
            Some(owner) if owner != revision => Err(violation!(
                R2,
                "a read of {scroll} at revision {revision} ends with {token} of revision {owner}"
            )),
            _ => Ok(()),
        }
    }

    /// Checks that the certain lines are those of the replay.
    fn equals(&self, index: &Index<'a>, replay: &Replay<'_>) -> Result<(), Violation> {
        let expected = replay.at(index, self.revision);
        let happened = |token: &&str| index.happened[index.tokens[*token]];
        let certain: Vec<&str> = self.tokens.iter().map(String::as_str).filter(happened).collect();
        if certain == expected || (self.may_be_cut_short(index) && expected.ends_with(&certain)) {
            return Ok(());
        }
        let lacks = |from: &[&str], token: &str| !from.contains(&token);
        let (scroll, revision) = (&self.scroll.name, self.revision);
        if let Some(gone) = certain.iter().find(|token| lacks(&expected, token)) {
            return Err(violation!(
                R2,
                "a read of {scroll} at revision {revision} shows {gone}, which was gone by then"
            ));
        }
        if let Some(lost) = expected.iter().find(|token| lacks(&certain, token)) {
            return Err(violation!(
                R1,
                "a read of {scroll} at revision {revision} lacks the acknowledged {lost}"
            ));
        }
        let misplaced = certain.iter().zip(&expected).find(|(shown, expected)| shown != expected);
        Err(self.reordered(misplaced.map_or("", |(shown, _)| *shown)))
    }

    fn reordered(&self, token: &str) -> Violation {
        violation!(R2, "a read of {} shows {token} out of order", self.scroll.name)
    }

    /// Whether a write of unknown outcome may have removed the first lines of the replay.
    fn may_be_cut_short(&self, index: &Index<'a>) -> bool {
        let returned_us = self.read.returned_us.unwrap_or(u64::MAX);
        let mut removals = self.scroll.unknown_deletes_us.iter();
        if removals.any(|&sent_us| sent_us <= returned_us) {
            return true;
        }
        self.tokens.first().is_some_and(|first| {
            let at = index.tokens[first.as_str()];
            index.history[at].action.replaces() && !index.happened[at]
        })
    }

    /// Checks that a replacing write comes first, and that each line follows the same line as in
    /// other reads.
    fn keeps_order(
        &self,
        index: &Index<'a>,
        before: &mut HashMap<&'a str, Option<&'a str>>,
    ) -> Result<(), Violation> {
        let mut previous = None;
        for token in self.tokens {
            let write = &index.history[index.tokens[token.as_str()]];
            let misplaced = write.action.replaces() && previous.is_some();
            if misplaced || *before.entry(token).or_insert(previous) != previous {
                return Err(self.reordered(token));
            }
            previous = Some(token);
        }
        Ok(())
    }
}
