//! Limits the work in progress of one kind, and lets the flows that wait take turns.
//!
//! A flow that has work in progress may start more only while half of the capacity is free. The
//! other half is for the first request of each flow, so a quiet tenant rarely waits at all. Half
//! of the capacity is enough to keep the machine busy.
//!
//! A flow can be *paced*. It then has little work in progress, and pauses between its turns.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ranch_proto::ShardError;
use ranch_raft::group::{FairQueue, Flow};
use tokio::sync::oneshot;

/// Maximum total work of the waiting requests.
const QUEUED_MAX: Duration = Duration::from_secs(1);
/// A request occupies at most `1 / REQUESTS_MIN` of the capacity and of the queue, however large it
/// is.
const REQUESTS_MIN: u32 = 8;
/// A paced flow pauses for as long as its last turn took, within these limits. Timers are too
/// coarse for shorter pauses.
const PAUSE_MIN: Duration = Duration::from_micros(500);
const PAUSE_MAX: Duration = Duration::from_millis(4);

/// Hands out turns.
#[derive(Debug)]
pub(crate) struct Turns {
    /// The kind of work, in the plural, for error messages.
    name: &'static str,
    capacity: Duration,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    waiting: FairQueue<Waiter>,
    waiters: u64,
    in_progress: Duration,
    /// The flows that hold any turns.
    turns: HashMap<u64, Held>,
}

/// The turns of one flow.
#[derive(Debug, Default)]
struct Held {
    turns: u32,
    work: Duration,
    /// The work from which the flow gets no further turn, if it is paced.
    pace: Option<Duration>,
}

#[derive(Debug)]
struct Waiter {
    number: u64,
    flow: Flow,
    work: Duration,
    pace: Option<Duration>,
    /// Receives the time that the turn before its own took.
    wake: oneshot::Sender<Duration>,
}

/// Allows work until it is dropped.
#[derive(Debug)]
pub(crate) struct Turn {
    turns: Arc<Turns>,
    number: u64,
    flow: Flow,
    work: Duration,
    /// The time that the work really took, or else its estimate.
    took: Duration,
}

impl Turns {
    /// Allows about `capacity` of estimated work at a time.
    pub(crate) fn new(name: &'static str, capacity: Duration) -> Arc<Self> {
        let state = State {
            waiting: FairQueue::new(QUEUED_MAX.as_micros() as u64),
            waiters: 0,
            in_progress: Duration::ZERO,
            turns: HashMap::new(),
        };
        Arc::new(Self { name, capacity, state: Mutex::new(state) })
    }

    /// Waits for a turn. With a `pace`, the flow gets no further turn while it has this much work
    /// in progress. A caller that is cancelled leaves the queue.
    ///
    /// # Errors
    /// [`ShardError::Overloaded`] at once if the flow has used up its share of the queue, and
    /// otherwise after the caller's `patience`.
    pub(crate) async fn take(
        self: &Arc<Self>,
        flow: Flow,
        work: Duration,
        pace: Option<Duration>,
        patience: Duration,
    ) -> Result<Turn, ShardError> {
        let (wake, mut woken) = oneshot::channel();
        let waiter = Waiter { number: 0, flow, work, pace, wake };
        let number = self.enqueue(waiter).ok_or_else(|| self.overloaded())?;
        let turn = Turn { turns: Arc::clone(self), number, flow, work, took: work };
        if woken.try_recv().is_ok() {
            return Ok(turn);
        }
        let woken = tokio::time::timeout(patience, woken).await;
        let previous = woken.map_err(|_| self.overloaded())?.unwrap_or_default();
        // Only a flow whose requests wait for each other leaves no gaps by itself.
        if pace.is_some() && previous >= PAUSE_MIN {
            tokio::time::sleep(previous.min(PAUSE_MAX)).await;
        }
        Ok(turn)
    }

    /// Adds a waiter, and returns the number that it gets.
    fn enqueue(&self, waiter: Waiter) -> Option<u64> {
        let Waiter { flow, work, .. } = waiter;
        let mut state = self.state.lock();
        state.waiters += 1;
        let (number, size) = (state.waiters, work.min(QUEUED_MAX / REQUESTS_MIN).as_micros());
        state.waiting.push(flow, work, size as u64, Waiter { number, ..waiter }).ok()?;
        self.start_waiters(&mut state, Duration::ZERO);
        Some(number)
    }

    fn start_waiters(&self, state: &mut State, previous: Duration) {
        while state.in_progress < self.capacity && !state.waiting.is_empty() {
            let has_spare = state.in_progress < self.capacity / 2;
            let turns = &state.turns;
            let has_room = |held: &Held| has_spare && held.pace.is_none_or(|max| held.work < max);
            let next = state.waiting.pop_of(|flow| turns.get(&flow).is_none_or(has_room));
            let Some(waiter) = next else { return };
            state.in_progress += self.occupied_by(waiter.work);
            let held = state.turns.entry(waiter.flow.id).or_default();
            *held =
                Held { turns: held.turns + 1, work: held.work + waiter.work, pace: waiter.pace };
            // If the caller is being cancelled, dropping its `Turn` ends this turn.
            let _ = waiter.wake.send(previous);
        }
    }

    fn occupied_by(&self, work: Duration) -> Duration {
        work.min(self.capacity / REQUESTS_MIN)
    }

    fn overloaded(&self) -> ShardError {
        ShardError::Overloaded { detail: format!("too many {} wait on the node", self.name) }
    }
}

impl Turn {
    /// Ends the turn, and charges its flow for the time that the work really took.
    pub(crate) fn end(mut self, took: Duration) {
        self.took = took;
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut state = self.turns.state.lock();
        if state.waiting.remove(self.flow, |waiter| waiter.number == self.number).is_some() {
            return;
        }
        state.in_progress -= self.turns.occupied_by(self.work);
        if let Entry::Occupied(mut held) = state.turns.entry(self.flow.id) {
            held.get_mut().turns -= 1;
            held.get_mut().work -= self.work;
            if held.get().turns == 0 {
                held.remove();
            }
        }
        let excess = self.took.saturating_sub(self.work);
        if !excess.is_zero() {
            state.waiting.charge(self.flow, excess);
        }
        self.turns.start_waiters(&mut state, self.took);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::requester::BRIEF_WAIT;

    const WORK: Duration = Duration::from_millis(10);

    #[tokio::test(start_paused = true)]
    async fn a_paced_flow_has_little_work_in_progress_and_pauses() {
        let (turns, flow) = (Turns::new("tests", WORK * 100), Flow::new("loud", 1));
        let take = || Box::pin(turns.take(flow, WORK, Some(2 * WORK), BRIEF_WAIT));
        let (first, _second) = (take().now_or_never().unwrap(), take().now_or_never().unwrap());
        let mut third = take();
        assert!((&mut third).now_or_never().is_none());
        assert!(turns.take(Flow::new("other", 1), WORK, None, BRIEF_WAIT).now_or_never().is_some());
        let ended = tokio::time::Instant::now();
        drop(first);
        third.await.unwrap();
        assert!((PAUSE_MAX..WORK).contains(&ended.elapsed()));
    }

    fn take_all(turns: &Arc<Turns>, tenant: &str) -> Vec<Turn> {
        let take = || turns.take(Flow::new(tenant, 1), WORK, None, BRIEF_WAIT).now_or_never();
        std::iter::from_fn(take).map(Result::unwrap).collect()
    }

    #[tokio::test]
    async fn loud_tenants_leave_a_turn_for_others() {
        let turns = Turns::new("tests", WORK * 8);
        let taken = ["a", "b", "c", "d", "e", "f"].map(|tenant| take_all(&turns, tenant));
        assert_eq!(taken.each_ref().map(Vec::len), [4, 1, 1, 1, 1, 0]);
        drop(taken);
        let state = turns.state.lock();
        assert!(state.in_progress.is_zero() && state.turns.is_empty() && state.waiting.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn about_a_second_of_work_waits_and_the_rest_is_rejected_at_once() {
        let (turns, loud) = (Turns::new("tests", WORK * 8), Flow::new("loud", 1));
        let mut running = take_all(&turns, "loud");
        let mut waiting: Vec<_> =
            (0..200).map(|_| Box::pin(turns.take(loud, WORK, None, BRIEF_WAIT))).collect();
        waiting.retain_mut(|waiter| match waiter.now_or_never() {
            Some(result) => !matches!(result, Err(ShardError::Overloaded { .. })),
            None => true,
        });
        assert_eq!(waiting.len(), 80);
        assert_eq!(take_all(&turns, "quiet").len(), 1);
        running.pop();
        let _first = waiting.remove(0).await.expect("the first waiter is next");
        let timed_out = waiting.remove(0).await;
        assert!(matches!(timed_out, Err(ShardError::Overloaded { .. })), "{timed_out:?}");
        drop(waiting);
        assert!(turns.state.lock().waiting.is_empty(), "cancelled callers leave the queue");
    }

    #[tokio::test]
    async fn a_caller_that_is_cancelled_after_its_wake_up_returns_the_turn() {
        let turns = Turns::new("tests", WORK * 8);
        let running = take_all(&turns, "a");
        let mut waiting = Box::pin(turns.take(Flow::new("a", 1), WORK, None, BRIEF_WAIT));
        assert!((&mut waiting).now_or_never().is_none());
        drop((running, waiting));
        assert_eq!(take_all(&turns, "a").len(), 4);
    }
}
