//! The planned transfers that must not hold up notes.
//!
//! Each lane has at most one transfer in progress. So a video delays neither pictures nor anything
//! in the other direction, and few bytes wait in the buffers of a slow link.

use std::collections::BTreeSet;
use std::task::{Context, Poll};

use ranch_http_client::ClientError;

use super::background::Work;
use crate::holds::Attempt;
use crate::local::Failure;
use crate::remote::{Arrived, Transfer};

type Ending = Result<Result<(), Failure>, ClientError>;

/// See [`Sizes`](crate::remote::Sizes).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    #[default]
    Batched,
    Large,
    Huge,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane {
    pub class: Class,
    pub is_upload: bool,
}

/// An upload or download. In each lane, the smallest comes first.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Queued {
    pub lane: Lane,
    pub size: u64,
    pub path: String,
    /// What the planner has seen.
    pub attempt: Attempt,
}

pub struct Running {
    pub step: Queued,
    pub work: Work,
    pub arrived: Arrived,
    pub transfer: Transfer,
}

#[derive(Default)]
pub struct Queue {
    waiting: BTreeSet<Queued>,
    /// Each has its result once it has ended.
    running: Vec<(Running, Option<Ending>)>,
}

impl Queue {
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.running.is_empty()
    }

    pub fn contains(&self, step: &Queued) -> bool {
        self.waiting.contains(step) || self.running().any(|it| it.step == *step)
    }

    pub fn running(&self) -> impl Iterator<Item = &Running> {
        self.running.iter().map(|(running, _)| running)
    }

    /// The sizes of all transfers.
    pub fn sizes(&self) -> impl Iterator<Item = u64> {
        self.waiting.iter().chain(self.running().map(|it| &it.step)).map(|step| step.size)
    }

    /// Takes the steps of a new plan. A running transfer stays if it `serves` one of them.
    pub fn replace(&mut self, mut steps: Vec<Queued>, serves: impl Fn(&Running, &Queued) -> bool) {
        self.running.retain(|(running, _)| {
            let found = steps.iter().position(|step| serves(running, step));
            found.map(|at| steps.swap_remove(at)).is_some()
        });
        self.waiting = steps.into_iter().collect();
    }

    /// The first steps of a lane for batches, up to these bytes or one step.
    pub fn take_batch(&mut self, bytes_max: u64) -> Vec<Queued> {
        let (mut batch, mut bytes) = (Vec::<Queued>::new(), 0);
        while let Some(next) = self.waiting.first().filter(|it| it.lane.class == Class::Batched) {
            bytes += next.size;
            if batch.first().is_some_and(|first| first.lane != next.lane || bytes > bytes_max) {
                break;
            }
            batch.extend(self.waiting.pop_first());
        }
        batch
    }

    /// A step whose lane is free.
    pub fn take_large(&mut self) -> Option<Queued> {
        let step = self.next_large()?.clone();
        self.waiting.take(&step)
    }

    fn next_large(&self) -> Option<&Queued> {
        let lanes = [Class::Large, Class::Huge]
            .map(|class| [true, false].map(|is_upload| Lane { class, is_upload }));
        let is_free = |lane: &Lane| self.running().all(|it| it.step.lane != *lane);
        lanes.into_iter().flatten().filter(is_free).find_map(|lane| {
            let first = self.waiting.range(Queued { lane, ..Queued::default() }..).next();
            first.filter(|step| step.lane == lane)
        })
    }

    pub fn start(&mut self, running: Running) {
        self.running.push((running, None));
    }

    pub fn take_ended(&mut self) -> Option<(Running, Ending)> {
        let at = self.running.iter().position(|(_, ending)| ending.is_some())?;
        let (running, ending) = self.running.remove(at);
        Some((running, ending?))
    }

    /// Lets the transfers move bytes. Is ready if one has ended, or if a step can begin.
    pub fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        for (running, ending) in self.running.iter_mut().filter(|(_, ending)| ending.is_none()) {
            if let Poll::Ready(result) = running.transfer.as_mut().poll(context) {
                *ending = Some(result);
            }
        }
        let has_work = self.running.iter().any(|(_, ending)| ending.is_some())
            || self.waiting.first().is_some_and(|step| step.lane.class == Class::Batched)
            || self.next_large().is_some();
        if has_work { Poll::Ready(()) } else { Poll::Pending }
    }
}
