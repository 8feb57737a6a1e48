//! A queue in which flows take turns by cost: start-time fair queueing (Goyal, Vin and Cheng,
//! 1996).
//!
//! Each flow has a virtual time, which advances by the cost of each of its items, divided by its
//! weight. The flow with the earliest time is next. A flow that was idle starts at the time of the
//! last item that was taken, so it waits for at most one item of each other flow, and it cannot
//! accumulate credit while idle.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::xxh3_64;

/// A flow may occupy this many times the space that is still free. A single flow gets four fifths
/// of the queue, and many flows together still leave space for another flow.
const SHARE_OF_FREE: u64 = 4;

/// Requests that keep their order and have one share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    pub id: u64,
    pub weight: u32,
}

impl Flow {
    /// The flow with this name. Its share is proportional to its `weight`.
    pub fn new(name: &str, weight: u32) -> Self {
        Self { id: xxh3_64(name.as_bytes()), weight: weight.max(1) }
    }

    /// A second flow with the same weight, whose requests do not wait behind this flow's requests.
    #[must_use]
    pub fn sibling(self) -> Self {
        Self { id: !self.id, ..self }
    }

    /// A further flow with the same weight, for requests that cannot wait as long as this flow's.
    #[must_use]
    pub fn impatient(self) -> Self {
        Self { id: self.id ^ 1, ..self }
    }

    /// Virtual time for work of this flow.
    fn time_for(self, work: Duration) -> u128 {
        work.as_nanos() / u128::from(self.weight)
    }
}

#[derive(Debug)]
struct Queued<T> {
    item: T,
    /// Virtual time that the item takes.
    time: u128,
    size: u64,
}

#[derive(Debug)]
struct Lane<T> {
    /// Virtual time at which the lane's next item starts.
    start: u128,
    size: u64,
    items: VecDeque<Queued<T>>,
}

/// Items of several flows.
#[derive(Debug)]
pub struct FairQueue<T> {
    /// An empty lane is kept until the virtual time reaches its start, so that a flow with one item
    /// at a time is also charged for its items.
    lanes: FxHashMap<u64, Lane<T>>,
    /// The start and the id of each lane.
    order: BTreeSet<(u128, u64)>,
    now: u128,
    size: u64,
    size_max: u64,
}

impl<T> FairQueue<T> {
    /// A queue with this much space, in any unit.
    pub fn new(size_max: u64) -> Self {
        Self { lanes: FxHashMap::default(), order: BTreeSet::new(), now: 0, size: 0, size_max }
    }

    pub fn is_empty(&self) -> bool {
        self.size == 0
    }

    /// The space that all items occupy.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Adds an item that occupies `size`, or returns it if its flow has used up its share of the
    /// space.
    pub fn push(&mut self, flow: Flow, work: Duration, size: u64, item: T) -> Result<(), T> {
        let occupied = self.lanes.get(&flow.id).map_or(0, |lane| lane.size);
        if occupied >= self.size_max.saturating_sub(self.size) * SHARE_OF_FREE {
            return Err(item);
        }
        self.force_push(flow, work, size, item);
        Ok(())
    }

    /// Adds an item even if there is no space for it.
    pub fn force_push(&mut self, flow: Flow, work: Duration, size: u64, item: T) {
        let size = size.max(1);
        self.size += size;
        let lane = self.lane(flow);
        lane.size += size;
        lane.items.push_back(Queued { item, time: flow.time_for(work), size });
    }

    /// Removes the next item.
    pub fn pop(&mut self) -> Option<T> {
        self.pop_of(|_| true)
    }

    /// Removes the next item of the flows for whose ids `may_start` is true.
    pub fn pop_of(&mut self, may_start: impl Fn(u64) -> bool) -> Option<T> {
        loop {
            let (start, id) = *self.order.iter().find(|(_, id)| may_start(*id))?;
            self.order.remove(&(start, id));
            let lane = self.lanes.get_mut(&id)?;
            let Some(queued) = lane.items.pop_front() else {
                self.lanes.remove(&id);
                continue;
            };
            self.now = self.now.max(start);
            lane.start = self.now + queued.time;
            lane.size -= queued.size;
            self.size -= queued.size;
            self.order.insert((lane.start, id));
            self.forget_if_idle();
            return Some(queued.item);
        }
    }

    /// Delays the next items of a flow, because an earlier item took longer than estimated.
    pub fn charge(&mut self, flow: Flow, work: Duration) {
        let lane = self.lane(flow);
        let before = lane.start;
        let after = before + flow.time_for(work);
        lane.start = after;
        self.order.remove(&(before, flow.id));
        self.order.insert((after, flow.id));
    }

    /// Removes the first item of a flow for which `is_wanted` is true. The flow is not charged.
    pub fn remove(&mut self, flow: Flow, is_wanted: impl Fn(&T) -> bool) -> Option<T> {
        let lane = self.lanes.get_mut(&flow.id)?;
        let position = lane.items.iter().position(|queued| is_wanted(&queued.item))?;
        let queued = lane.items.remove(position)?;
        lane.size -= queued.size;
        self.size -= queued.size;
        Some(queued.item)
    }

    /// Removes all items for which `has_expired` is true.
    pub fn remove_expired(&mut self, has_expired: impl Fn(&T) -> bool) -> Vec<T> {
        let mut expired = Vec::new();
        for lane in self.lanes.values_mut() {
            if !lane.items.iter().any(|queued| has_expired(&queued.item)) {
                continue;
            }
            let (left, kept): (VecDeque<_>, _) =
                lane.items.drain(..).partition(|queued| has_expired(&queued.item));
            lane.items = kept;
            for queued in left {
                lane.size -= queued.size;
                self.size -= queued.size;
                expired.push(queued.item);
            }
        }
        expired
    }

    fn lane(&mut self, flow: Flow) -> &mut Lane<T> {
        self.lanes.entry(flow.id).or_insert_with(|| {
            self.order.insert((self.now, flow.id));
            Lane { start: self.now, size: 0, items: VecDeque::new() }
        })
    }

    /// Virtual time stands still while nothing waits, so lanes would never be removed.
    fn forget_if_idle(&mut self) {
        if self.is_empty() {
            self.lanes.clear();
            self.order.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Simulates 10,000 ms of work, and returns the milliseconds that each flow gets. A flow is
    /// given as its weight, the milliseconds of each item, and the number of items that it keeps in
    /// the queue.
    fn shares<const N: usize>(flows: [(u32, u32, usize); N]) -> [u32; N] {
        let mut queue = FairQueue::new(1_000);
        let push = |queue: &mut FairQueue<usize>, number: usize| {
            let (weight, ms, _) = flows[number];
            queue.push(Flow::new(&number.to_string(), weight), MS * ms, 1, number).unwrap();
        };
        for (number, (_, _, items)) in flows.into_iter().enumerate() {
            (0..items).for_each(|_| push(&mut queue, number));
        }
        let mut shares = [0; N];
        while shares.iter().sum::<u32>() < 10_000 {
            let number = queue.pop().unwrap();
            shares[number] += flows[number].1;
            push(&mut queue, number);
        }
        shares
    }

    #[test]
    fn shares_follow_weights_whatever_the_size_and_number_of_items() {
        for (flows, expected) in [
            ([(1, 1, 100), (1, 1, 2)], [5_000, 5_000]),
            ([(1, 100, 1), (1, 1, 50)], [5_000, 5_000]),
            ([(4, 2, 10), (1, 50, 10)], [8_000, 2_000]),
        ] {
            let shares = shares(flows);
            assert!(shares[0].abs_diff(expected[0]) <= 100, "{flows:?}: {shares:?}");
        }
    }

    #[test]
    fn a_new_flow_is_next_and_idle_flows_are_forgotten() {
        let mut queue = FairQueue::new(100);
        (0..50).for_each(|number| queue.push(Flow::new("loud", 1), MS, 1, number).unwrap());
        assert_eq!(queue.pop(), Some(0));
        queue.push(Flow::new("quiet", 1), MS, 1, 99).unwrap();
        assert_eq!([queue.pop(), queue.pop()], [Some(99), Some(1)]);
        while queue.pop().is_some() {}
        assert!(queue.is_empty() && queue.lanes.is_empty() && queue.order.is_empty());
    }

    #[test]
    fn loud_flows_leave_space_for_others() {
        let mut queue = FairQueue::new(1_000);
        let mut fill = |name: &str| {
            (0..1_000).take_while(|_| queue.push(Flow::new(name, 1), MS, 1, ()).is_ok()).count()
        };
        assert_eq!(["a", "b", "c", "d"].map(&mut fill), [800, 160, 32, 7]);
        assert_eq!(fill("quiet"), 1);
    }

    #[test]
    fn a_charge_delays_a_flow() {
        let (mut queue, slow, fast) = (FairQueue::new(100), Flow::new("a", 1), Flow::new("b", 1));
        queue.charge(slow, MS * 10 + MS / 2);
        queue.push(slow, MS, 1, "slow").unwrap();
        (0..20).for_each(|_| queue.push(fast, MS, 1, "fast").unwrap());
        assert_eq!(std::iter::from_fn(|| queue.pop()).position(|item| item == "slow"), Some(11));
    }

    #[test]
    fn removed_items_free_their_space() {
        let (mut queue, flow) = (FairQueue::new(100), Flow::new("a", 1));
        (0..5).for_each(|number| queue.push(flow, MS, 10, number).unwrap());
        assert_eq!(queue.remove(flow, |number| *number == 2), Some(2));
        assert_eq!(queue.remove_expired(|number| *number != 3), [0, 1, 4]);
        assert_eq!(queue.pop(), Some(3));
        assert!(queue.is_empty());
    }
}
