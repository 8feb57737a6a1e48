//! Hand-written histories of one scroll.

use super::super::*;
use crate::history::{Batch, FoundScroll};

/// The number of the watcher.
const WATCHER: u32 = 9;

/// A history of one scroll, built operation by operation. Each operation takes five microseconds,
/// so operations that start ten microseconds apart do not overlap.
#[derive(Default)]
pub struct HistoryBuilder(Vec<Operation>);

impl HistoryBuilder {
    pub fn add(mut self, at_us: u64, action: Action, outcome: Outcome) -> Self {
        let answered = !matches!(outcome, Outcome::Unknown { status: None });
        self.0.push(Operation::example(at_us, answered.then_some(at_us + 5), action, outcome));
        self
    }

    pub fn refused(self, at_us: u64, action: Action, status: u16) -> Self {
        self.add(at_us, action, Outcome::Refused { status })
    }

    pub fn swap(self, at_us: u64, token: &str, expected: u64, revision: u64) -> Self {
        self.add(at_us, swap(token, expected), Outcome::Acked { revision })
    }

    pub fn measured(self, at_us: u64, used_bytes: u64, quota_bytes: u64) -> Self {
        let quota_bytes = Some(quota_bytes);
        self.add(at_us, Action::Measure, Outcome::Measured { used_bytes, quota_bytes })
    }

    /// Makes all batches so far non-atomic.
    pub fn not_atomic(mut self) -> Self {
        self.0.iter_mut().flat_map(|it| &mut it.batch).for_each(|batch| batch.atomic = false);
        self
    }

    /// Makes all batches so far run as jobs.
    pub fn in_jobs(mut self) -> Self {
        self.0.iter_mut().flat_map(|it| &mut it.batch).for_each(|batch| batch.is_job = true);
        self
    }

    /// Makes the last operation part of an atomic batch, on a scroll of its own.
    pub fn part(mut self, id: u64, scroll: &str) -> Self {
        let last = self.0.last_mut().unwrap();
        last.batch = Some(Batch { id, atomic: true, is_job: false });
        scroll.clone_into(&mut last.scroll);
        self
    }

    /// Moves the last operation to another scroll of the tenant.
    pub fn of(mut self, scroll: &str) -> Self {
        scroll.clone_into(&mut self.0.last_mut().unwrap().scroll);
        self
    }

    pub fn append(self, at_us: u64, token: &str, revision: u64) -> Self {
        self.add(at_us, Action::Append(token.to_owned()), Outcome::Acked { revision })
    }

    pub fn write(self, at_us: u64, token: &str, revision: u64) -> Self {
        self.add(at_us, Action::Write(token.to_owned()), Outcome::Acked { revision })
    }

    pub fn delete(self, at_us: u64, revision: u64) -> Self {
        self.add(at_us, Action::Delete, Outcome::Acked { revision })
    }

    pub fn unknown(self, at_us: u64, action: Action) -> Self {
        self.add(at_us, action, Outcome::Unknown { status: None })
    }

    pub fn read(self, at_us: u64, revision: u64, tokens: &[&str]) -> Self {
        let tokens = tokens.iter().map(|&token| token.to_owned()).collect();
        let revision = Some(revision);
        self.add(at_us, Action::Read, Outcome::Seen { revision, tokens, applied: None })
    }

    pub fn absent(self, at_us: u64) -> Self {
        self.add(at_us, Action::Read, nothing())
    }

    /// Turns the last read into one of the scroll as it was at a revision.
    pub fn past(mut self, at: u64) -> Self {
        self.0.last_mut().unwrap().action = Action::PastRead { at };
        self
    }

    /// A watcher receives a change.
    pub fn change(self, at_us: u64, revision: u64, deleted: bool) -> Self {
        self.watch(at_us, Action::Event, Outcome::Changed { revision, deleted })
    }

    /// A watcher has everything up to a revision.
    pub fn complete(self, at_us: u64, revision: u64) -> Self {
        self.watch(at_us, Action::Watch, Outcome::Complete { revision })
    }

    pub fn watch(self, at_us: u64, action: Action, outcome: Outcome) -> Self {
        let mut builder = self.add(at_us, action, outcome);
        builder.0.last_mut().unwrap().client = WATCHER;
        builder
    }

    /// A search for a token, with the tokens found on a scroll.
    pub fn search(self, at_us: u64, token: &str, found: &[(&str, &str)]) -> Self {
        let scrolls = found.iter().map(|&(scroll, token)| FoundScroll {
            scroll: scroll.to_owned(),
            revision: 1,
            tokens: vec![token.to_owned()],
        });
        let outcome = Outcome::Found { scrolls: scrolls.collect(), complete: true };
        self.add(at_us, Action::Search(token.to_owned()), outcome)
    }

    /// Turns the last read into a stale read.
    pub fn stale(mut self, says: Option<u64>) -> Self {
        let last = self.0.last_mut().unwrap();
        last.action = Action::StaleRead;
        if let Outcome::Seen { applied, .. } = &mut last.outcome {
            *applied = says;
        }
        self
    }

    /// Turns the last read into a read of the whole phext, which shows no revision.
    pub fn glance(mut self) -> Self {
        let last = self.0.last_mut().unwrap();
        last.action = Action::TextRead;
        if let Outcome::Seen { revision, .. } = &mut last.outcome {
            *revision = None;
        }
        self
    }

    /// Moves the last operation to another scroll of another tenant.
    pub fn elsewhere(mut self) -> Self {
        let last = self.0.last_mut().unwrap();
        (last.tenant, last.scroll) = ("other".to_owned(), "else".to_owned());
        self
    }

    /// Extends the last operation until this instant.
    pub fn until(mut self, returned_us: u64) -> Self {
        self.0.last_mut().unwrap().returned_us = Some(returned_us);
        self
    }

    pub fn passes(&self) -> Summary {
        check(&self.0).unwrap()
    }

    pub fn fails(&self) -> Vec<Violation> {
        check(&self.0).unwrap_err()
    }

    /// Asserts that the checker reports a violation whose message contains this text.
    #[track_caller]
    pub fn fails_with(&self, message: &str) {
        let found = self.fails();
        assert!(found.iter().any(|found| found.message.contains(message)), "{found:?}");
    }
}

pub fn append(token: &str) -> Action {
    Action::Append(token.to_owned())
}

pub fn write(token: &str) -> Action {
    Action::Write(token.to_owned())
}

pub fn swap(token: &str, expected: u64) -> Action {
    Action::Swap { token: token.to_owned(), expected }
}

pub fn nothing() -> Outcome {
    Outcome::Seen { revision: None, tokens: vec![], applied: None }
}
