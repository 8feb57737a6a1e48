//! Adds one page of changes to a window: tests the filters that the index finds for each change,
//! and formats the changes that some filter selects.
//!
//! A tenant decides how many filters it has and how costly they are. So a delivery proceeds in
//! slices of work, and holds no lock while it tests filters.

use std::collections::VecDeque;

use ranch_platform::shares::{Owner, Shares};
use ranch_proto::Coordinate;
use ranch_proto::schema::{Change, ChangesReply};

use super::filter::Verdict;
use super::filter_index::FilterId;
use super::window::Omission;
use super::{SharedChange, Window};
use crate::forwarding::ForwardError;

/// Work to look a change up in the index, in about nanoseconds.
const LOOKUP_WORK: u64 = 500;
/// Work to format a change, and for each byte of its coordinate and text.
const FORMAT_WORK: u64 = 1_500;
const FORMAT_WORK_PER_BYTE: u64 = 4;

#[derive(Debug)]
pub struct Delivery {
    window: Window,
    changes: VecDeque<Change>,
    omission: Option<Omission>,
    /// The memory of all windows.
    memory: Shares,
    owner: Owner,
    tests: u64,
}

impl Delivery {
    /// Begins to deliver the reply to [`Window::request`]. Returns `None` if it has nothing new.
    pub fn begin(
        window: &Window,
        reply: ChangesReply,
        memory: Shares,
        owner: Owner,
    ) -> Option<Self> {
        let revisions = reply.complete_to.checked_sub(window.end()).filter(|count| *count > 0)?;
        window.begin_page(reply.complete_to);
        let omission = ((reply.changes.len() as u64) < revisions)
            .then_some(Omission { complete_to: reply.complete_to, as_of: reply.revision });
        let (window, changes) = (window.clone(), reply.changes.into());
        Some(Self { window, changes, omission, memory, owner, tests: 0 })
    }

    /// Delivers changes as long as their work fits into `work_max`. The first change may exceed it
    /// if `must_advance`. Returns whether the page is complete and its watchers are woken.
    ///
    /// # Errors
    /// [`ForwardError::InvalidReply`] if a change is malformed.
    pub fn run(&mut self, work_max: u64, must_advance: bool) -> Result<bool, ForwardError> {
        let mut work = 0;
        while let Some(change) = self.changes.pop_front() {
            let candidates = self.window.candidates(&change);
            let may_exceed = must_advance && work == 0;
            work += LOOKUP_WORK;
            if !candidates.is_empty() {
                let bytes =
                    change.coordinate.len() + change.text.as_ref().map_or(0, bytes::Bytes::len);
                work += FORMAT_WORK + FORMAT_WORK_PER_BYTE * bytes as u64;
                work += candidates.iter().map(|(_, filter)| filter.work(&change)).sum::<u64>();
            }
            if work > work_max && !may_exceed {
                self.changes.push_front(change);
                return Ok(false);
            }
            if candidates.is_empty() {
                continue;
            }
            self.tests += candidates.len() as u64;
            let at = Coordinate::from_key(&change.coordinate);
            let at = at.map_err(|_| ForwardError::InvalidReply)?;
            let (mut selected, mut unknown) = (Vec::new(), Vec::new());
            for (id, filter) in candidates {
                match filter.test(&change, &at) {
                    Verdict::Selected if !change.is_unfinished => selected.push(id),
                    // At the shard, a watcher waits for the end of the job.
                    Verdict::Selected | Verdict::Unknown => unknown.push(id),
                    Verdict::Unrelated => {}
                }
            }
            self.window.refer_to_shard(change.revision, &unknown);
            if !selected.is_empty() {
                self.store(SharedChange::new(change, 0)?, selected);
            }
        }
        self.window.end_page(self.omission);
        Ok(true)
    }

    /// How often a filter has been tested.
    pub fn tests(&self) -> u64 {
        self.tests
    }

    /// Adds a change to the window if the tenant's share of the memory has room for it.
    fn store(&self, change: SharedChange, filters: Vec<FilterId>) {
        let bytes = (change.memory_bytes() + size_of_val(filters.as_slice())) as u64;
        loop {
            if let Some(share) = self.memory.try_take(self.owner, bytes) {
                return self.window.add(change.counted(share), filters);
            }
            if !self.window.drop_oldest() {
                return self.window.refer_to_shard(change.revision, &filters);
            }
        }
    }
}
