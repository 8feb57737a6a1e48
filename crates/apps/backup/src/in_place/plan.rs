//! Finds the differences between the current scrolls of a tenant and those of its backup. Both come
//! in the order of their keys, so only one chunk of each is in memory.

use std::cmp::Ordering;
use std::collections::VecDeque;

use ranch_proto::schema::BackupScroll;
use ranch_proto::sizes::name_cost;
use ranch_proto::{Coordinate, backup};

use super::rules::{Outcome, Rules};
use crate::error::BackupError;

/// Bytes that a version takes in the history, apart from its contents.
const VERSION_BYTES: u64 = 128;

#[derive(Debug, Default)]
pub struct Plan {
    /// With the current revisions.
    pub deletions: Vec<(Address, u64)>,
    /// In the order of the backup.
    pub writes: Vec<Write>,
    /// Number of equal scrolls.
    pub unchanged: u64,
    /// Number of scrolls that differ, but stay as they are because they may be locks.
    pub expiring: u64,
    /// Number of scrolls that differ, but stay as they are because the backup has nothing newer.
    pub newer: u64,
    /// Scrolls that were recreated after a loss, and whose texts in the backup are not restored.
    pub conflicts: Vec<Address>,
    /// Bytes that count against the quota afterwards.
    pub storage_bytes: u64,
    /// Bytes that the changes add to the history, at most.
    pub history_bytes: u64,
    /// The largest text and the largest file among the writes, with their sizes.
    pub largest_text: Option<(Address, u64)>,
    pub largest_file: Option<(Address, u64)>,
}

#[derive(Debug, serde::Serialize)]
pub struct Address {
    #[serde(rename = "p")]
    pub phext: String,
    #[serde(rename = "c")]
    pub coordinate: String,
}

/// A scroll of the backup that the tenant lacks, or has with different contents.
#[derive(Debug)]
pub struct Write {
    /// Index of the scroll's chunk among the tenant's chunks.
    pub chunk: usize,
    /// Its position in the chunk.
    pub position: usize,
    /// Size of its text.
    pub bytes: u64,
    pub kind: WriteKind,
    /// The current revision; 0 if the scroll does not exist.
    pub replaces: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    Create,
    Grow,
    /// The text in the backup is not longer than the current one.
    Shrink,
}

impl WriteKind {
    pub fn needs_space(self) -> bool {
        matches!(self, Self::Create | Self::Grow)
    }
}

impl Address {
    pub fn of(scroll: &BackupScroll) -> Result<Self, BackupError> {
        let coordinate =
            Coordinate::from_key(&scroll.coordinate).map_err(|_| BackupError::Transfer)?;
        Ok(Self { phext: scroll.phext.clone(), coordinate: coordinate.to_string() })
    }
}

pub struct Planner<F> {
    /// Reads a chunk of the backup by its number.
    read: F,
    rules: Rules,
    chunks: usize,
    next_chunk: usize,
    /// The scrolls of the last chunk that are still to be compared, with their positions.
    pending: VecDeque<(usize, BackupScroll)>,
    plan: Plan,
}

impl<F: AsyncFn(usize) -> Result<Vec<BackupScroll>, BackupError>> Planner<F> {
    pub fn new(rules: Rules, chunks: usize, read: F) -> Self {
        Self { read, rules, chunks, next_chunk: 0, pending: VecDeque::new(), plan: Plan::default() }
    }

    /// Compares the next of the tenant's current scrolls.
    pub async fn add_current(&mut self, current: &BackupScroll) -> Result<(), BackupError> {
        loop {
            self.fill().await?;
            let Some((_, stored)) = self.pending.front() else { break };
            let order = stored.phext.cmp(&current.phext);
            match order.then_with(|| stored.coordinate.cmp(&current.coordinate)) {
                Ordering::Less => self.pop(None)?,
                Ordering::Equal => return self.pop(Some(current)),
                Ordering::Greater => break,
            }
        }
        if self.decide(None, Some(current)) == Outcome::Restored {
            self.plan.deletions.push((Address::of(current)?, current.revision));
        }
        Ok(())
    }

    pub async fn finish(mut self) -> Result<Plan, BackupError> {
        loop {
            self.fill().await?;
            if self.pending.is_empty() {
                return Ok(self.plan);
            }
            self.pop(None)?;
        }
    }

    async fn fill(&mut self) -> Result<(), BackupError> {
        while self.pending.is_empty() && self.next_chunk < self.chunks {
            self.pending = (self.read)(self.next_chunk).await?.into_iter().enumerate().collect();
            self.next_chunk += 1;
        }
        Ok(())
    }

    /// Consumes the next scroll of the backup, and plans its write, if any.
    fn pop(&mut self, current: Option<&BackupScroll>) -> Result<(), BackupError> {
        let Some((position, stored)) = self.pending.pop_front() else { return Ok(()) };
        let outcome = self.decide(Some(&stored), current);
        if outcome == Outcome::Conflict {
            self.plan.conflicts.push(Address::of(&stored)?);
        }
        if outcome != Outcome::Restored {
            return Ok(());
        }
        let kind = match current {
            None => WriteKind::Create,
            Some(current) if stored.length() > current.length() => WriteKind::Grow,
            Some(_) => WriteKind::Shrink,
        };
        let (chunk, bytes) = (self.next_chunk - 1, stored.length());
        let replaces = current.map_or(0, |current| current.revision);
        let plan = &mut self.plan;
        let largest =
            if stored.is_file() { &mut plan.largest_file } else { &mut plan.largest_text };
        if largest.as_ref().is_none_or(|(_, size)| *size < bytes) {
            *largest = Some((Address::of(&stored)?, bytes));
        }
        plan.writes.push(Write { chunk, position, bytes, kind, replaces });
        Ok(())
    }

    /// Applies the rules to an address, and counts the outcome.
    fn decide(&mut self, stored: Option<&BackupScroll>, current: Option<&BackupScroll>) -> Outcome {
        let outcome = self.rules.outcome(stored, current);
        match outcome {
            Outcome::Restored => {}
            Outcome::Unchanged => self.plan.unchanged += 1,
            Outcome::Expiring => self.plan.expiring += 1,
            Outcome::Newer | Outcome::Conflict => self.plan.newer += 1,
        }
        let afterwards = if outcome == Outcome::Restored { stored } else { current };
        let cost = |it: &BackupScroll| backup::cost(it) + name_cost(&it.phext, &it.coordinate);
        self.plan.storage_bytes += afterwards.map_or(0, cost);
        if outcome == Outcome::Restored {
            self.plan.history_bytes += VERSION_BYTES + current.map_or(0, cost);
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scroll(phext: &str, at: &str, text: &'static str) -> BackupScroll {
        let coordinate = Coordinate::parse(at).unwrap().to_key().into();
        BackupScroll {
            phext: phext.into(),
            coordinate,
            text: text.into(),
            ..BackupScroll::default()
        }
    }

    #[tokio::test]
    async fn every_kind_of_difference_is_found_across_chunks_and_phexts() {
        let chunks = [
            vec![scroll("a", "n/1", "deleted since"), scroll("a", "n/2", "same")],
            vec![
                scroll("a", "n/4", "longer"),
                scroll("a", "n/5", "short"),
                scroll("a", "n/6", "x"),
            ],
            vec![scroll("b", "n/1", "in a deleted phext")],
        ];
        let current = [
            BackupScroll { revision: 9, ..scroll("a", "n/2", "same") },
            scroll("a", "n/3", "new"),
            scroll("a", "n/4", "long"),
            scroll("a", "n/5", "shorter"),
            BackupScroll { expires_ms: 7, ..scroll("a", "n/6", "x") },
            scroll("ab", "n/1", "in a new phext"),
        ];
        let rules = Rules { include_expiring: true, only_adds: false, clock_ms: 0 };
        let mut planner = Planner::new(rules, 3, async |number: usize| Ok(chunks[number].clone()));
        for scroll in &current {
            planner.add_current(scroll).await.unwrap();
        }
        let plan = planner.finish().await.unwrap();
        let deleted =
            plan.deletions.iter().map(|(at, _)| format!("{} {}", at.phext, at.coordinate));
        assert_eq!(deleted.collect::<Vec<_>>(), ["a n/3", "ab n/1"]);
        let writes = plan.writes.iter().map(|write| (write.chunk, write.position, write.kind));
        let expected = [
            (0, 0, WriteKind::Create),
            (1, 0, WriteKind::Grow),
            (1, 1, WriteKind::Shrink),
            (1, 2, WriteKind::Shrink),
            (2, 0, WriteKind::Create),
        ];
        assert_eq!(writes.collect::<Vec<_>>(), expected);
        assert_eq!(plan.unchanged, 1);
        assert_eq!(plan.storage_bytes, chunks.iter().flatten().map(backup::cost).sum::<u64>());
    }
}
