//! Limits the work in progress of one kind, and lets the flows that wait take turns.
//!
//! A flow that has work in progress may start more only while half of the capacity is free. The
//! other half is for the first request of each flow, so a quiet tenant rarely waits at all. Half
//! of the capacity is enough to keep the machine busy.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ranch_proto::ShardError;
use tokio::sync::oneshot;

use super::fair_queue::{FairQueue, Flow};

/// Maximum wait for a turn. It is shorter than a router's first attempt, so that the router gets a
/// rejection, which leaves no doubt about the outcome.
pub(crate) const TURN_TIMEOUT: Duration = Duration::from_millis(750);
/// Maximum total work of the waiting requests.
const QUEUED_MAX: Duration = Duration::from_secs(1);
/// A request occupies at most `1 / REQUESTS_MIN` of the capacity and of the queue, however large it
/// is.
const REQUESTS_MIN: u32 = 8;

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
    /// Number of turns that each flow holds, for the flows that hold any.
    turns: HashMap<u64, u32>,
}

#[derive(Debug)]
struct Waiter {
    number: u64,
    flow: Flow,
    work: Duration,
    wake: oneshot::Sender<()>,
}

/// Allows work until it is dropped.
#[derive(Debug)]
pub(crate) struct Turn {
    turns: Arc<Turns>,
    number: u64,
    flow: Flow,
    work: Duration,
    /// Time that the work took beyond its estimate.
    excess: Duration,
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

    /// Waits for a turn. A caller that is cancelled leaves the queue.
    ///
    /// # Errors
    /// [`ShardError::Overloaded`] at once if the flow has used up its share of the queue, and
    /// otherwise after [`TURN_TIMEOUT`].
    pub(crate) async fn take(
        self: &Arc<Self>,
        flow: Flow,
        work: Duration,
    ) -> Result<Turn, ShardError> {
        let (wake, mut woken) = oneshot::channel();
        let number = self.enqueue(flow, work, wake).ok_or_else(|| self.overloaded())?;
        let turn = Turn { turns: Arc::clone(self), number, flow, work, excess: Duration::ZERO };
        if woken.try_recv().is_ok() || tokio::time::timeout(TURN_TIMEOUT, woken).await.is_ok() {
            return Ok(turn);
        }
        Err(self.overloaded())
    }

    /// Adds a waiter and returns its number.
    fn enqueue(&self, flow: Flow, work: Duration, wake: oneshot::Sender<()>) -> Option<u64> {
        let mut state = self.state.lock();
        state.waiters += 1;
        let (number, size) = (state.waiters, work.min(QUEUED_MAX / REQUESTS_MIN).as_micros());
        state.waiting.push(flow, work, size as u64, Waiter { number, flow, work, wake }).ok()?;
        self.start_waiters(&mut state);
        Some(number)
    }

    fn start_waiters(&self, state: &mut State) {
        while state.in_progress < self.capacity && !state.waiting.is_empty() {
            let has_spare = state.in_progress < self.capacity / 2;
            let turns = &state.turns;
            let next = state.waiting.pop_of(|flow| has_spare || !turns.contains_key(&flow));
            let Some(waiter) = next else { return };
            state.in_progress += self.occupied_by(waiter.work);
            *state.turns.entry(waiter.flow.id).or_default() += 1;
            // If the caller is being cancelled, dropping its `Turn` ends this turn.
            let _ = waiter.wake.send(());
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
        self.excess = took.saturating_sub(self.work);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut state = self.turns.state.lock();
        if state.waiting.remove(self.flow, |waiter| waiter.number == self.number).is_some() {
            return;
        }
        state.in_progress -= self.turns.occupied_by(self.work);
        if let Entry::Occupied(mut turns) = state.turns.entry(self.flow.id) {
            *turns.get_mut() -= 1;
            if *turns.get() == 0 {
                turns.remove();
            }
        }
        if !self.excess.is_zero() {
            state.waiting.charge(self.flow, self.excess);
        }
        self.turns.start_waiters(&mut state);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const WORK: Duration = Duration::from_millis(10);

    fn take_all(turns: &Arc<Turns>, tenant: &str) -> Vec<Turn> {
        let take = || turns.take(Flow::new(tenant, 1), WORK).now_or_never();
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
        let mut waiting: Vec<_> = (0..200).map(|_| Box::pin(turns.take(loud, WORK))).collect();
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
        let mut waiting = Box::pin(turns.take(Flow::new("a", 1), WORK));
        assert!((&mut waiting).now_or_never().is_none());
        drop((running, waiting));
        assert_eq!(take_all(&turns, "a").len(), 4);
    }
}
