//! Finds the differences between the current scrolls of a tenant and those of its backup. Both come
//! in the order of their keys, so only one chunk of each is in memory.

use std::cmp::Ordering;
use std::collections::VecDeque;

use ranch_proto::Coordinate;
use ranch_proto::schema::BackupScroll;

use crate::error::BackupError;

#[derive(Debug, Default)]
pub struct Plan {
    pub deletions: Vec<Address>,
    /// In the order of the backup.
    pub writes: Vec<Write>,
    /// Number of equal scrolls.
    pub unchanged: u64,
}

#[derive(Debug)]
pub struct Address {
    pub phext: String,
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
    chunks: usize,
    next_chunk: usize,
    /// The scrolls of the last chunk that are still to be compared, with their positions.
    pending: VecDeque<(usize, BackupScroll)>,
    plan: Plan,
}

impl<F: AsyncFn(usize) -> Result<Vec<BackupScroll>, BackupError>> Planner<F> {
    pub fn new(chunks: usize, read: F) -> Self {
        Self { read, chunks, next_chunk: 0, pending: VecDeque::new(), plan: Plan::default() }
    }

    /// Compares the next of the tenant's current scrolls.
    pub async fn add_current(&mut self, current: &BackupScroll) -> Result<(), BackupError> {
        loop {
            self.fill().await?;
            let Some((_, stored)) = self.pending.front() else { break };
            let order = stored.phext.cmp(&current.phext);
            match order.then_with(|| stored.coordinate.cmp(&current.coordinate)) {
                Ordering::Less => self.pop(Some(WriteKind::Create)),
                Ordering::Equal => {
                    self.pop(difference(stored, current));
                    return Ok(());
                }
                Ordering::Greater => break,
            }
        }
        self.plan.deletions.push(Address::of(current)?);
        Ok(())
    }

    pub async fn finish(mut self) -> Result<Plan, BackupError> {
        loop {
            self.fill().await?;
            if self.pending.is_empty() {
                return Ok(self.plan);
            }
            self.pop(Some(WriteKind::Create));
        }
    }

    async fn fill(&mut self) -> Result<(), BackupError> {
        while self.pending.is_empty() && self.next_chunk < self.chunks {
            self.pending = (self.read)(self.next_chunk).await?.into_iter().enumerate().collect();
            self.next_chunk += 1;
        }
        Ok(())
    }

    /// Consumes the next scroll of the backup, and plans a write of this kind, if any.
    fn pop(&mut self, kind: Option<WriteKind>) {
        let Some((position, scroll)) = self.pending.pop_front() else { return };
        let (chunk, bytes) = (self.next_chunk - 1, scroll.text.len() as u64);
        match kind {
            Some(kind) => self.plan.writes.push(Write { chunk, position, bytes, kind }),
            None => self.plan.unchanged += 1,
        }
    }
}

fn difference(stored: &BackupScroll, current: &BackupScroll) -> Option<WriteKind> {
    // Keep a later deadline: it comes from a renewal or from an earlier restore.
    let is_expiry_kept = match (stored.expires_ms, current.expires_ms) {
        (0, current_ms) => current_ms == 0,
        (stored_ms, current_ms) => current_ms >= stored_ms,
    };
    if stored.text == current.text && is_expiry_kept {
        return None;
    }
    Some(if stored.text.len() > current.text.len() { WriteKind::Grow } else { WriteKind::Shrink })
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

    #[test]
    fn an_expiry_differs_unless_it_is_equal_or_was_extended() {
        let expiring = |expires_ms| BackupScroll { expires_ms, ..scroll("a", "n/1", "x") };
        for (stored, current, differs) in
            [(0, 0, false), (5, 5, false), (5, 6, false), (5, 4, true), (5, 0, true), (0, 5, true)]
        {
            let found = difference(&expiring(stored), &expiring(current));
            assert_eq!(found.is_some(), differs, "{stored}, {current}");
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
        let mut planner = Planner::new(3, async |number: usize| Ok(chunks[number].clone()));
        for scroll in &current {
            planner.add_current(scroll).await.unwrap();
        }
        let plan = planner.finish().await.unwrap();
        let deleted = plan.deletions.iter().map(|at| format!("{} {}", at.phext, at.coordinate));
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
    }
}
