//! Divides a limited resource, such as memory or connections, among owners by dynamic thresholds.
//!
//! An owner may hold at most a multiple of what remains free. So an owner that is alone gets most
//! of the resource, and greedy owners leave some of it free. The last sixteenth is for owners that
//! hold little. An owner's only request is exempt from the threshold, so that it can proceed beside
//! a greedy owner, and never waits for its own shares. When space is released, the waiting owner
//! that holds least is served first.
//!
//! A share that grows step by step declares its final size, and grows only while the whole
//! remainder would fit. So growing shares never deadlock, although only their current size is
//! reserved.

mod shortage;

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rustc_hash::{FxHashMap, FxHashSet};
use tokio::sync::oneshot;
use xxhash_rust::xxh3::xxh3_64;

pub use self::shortage::Shortage;

/// Divides the capacity into the part for owners that hold little, the free amount into what such
/// an owner may hold, and the free amount into what an exempt request must leave.
const SPARED_DIVISOR: u64 = 16;

/// The party that a share is counted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Owner {
    /// A tenant, by the hash of its id.
    Tenant(u64),
    /// All administrators. They may use the reserve.
    Admin,
    /// All clients without a key, such as health checks. They may use the reserve.
    Anonymous,
}

impl Owner {
    /// The owner for the tenant with this id.
    pub fn tenant(id: &str) -> Self {
        Self::Tenant(xxh3_64(id.as_bytes()))
    }
}

/// A resource that owners share; cheap to clone.
#[derive(Clone, Debug)]
pub struct Shares(Arc<Mutex<State>>);

/// An amount of a resource, released when it is dropped.
#[derive(Debug)]
pub struct Share {
    shares: Shares,
    holder: Holder,
    amount: u64,
}

/// An owner and the number of its request. With 0, the share is a request by itself.
type Holder = (Owner, u64);

#[derive(Debug)]
struct State {
    rule: Rule,
    used: u64,
    held: FxHashMap<Owner, u64>,
    held_by_requests: FxHashMap<Holder, u64>,
    waiting: FxHashMap<Owner, VecDeque<Waiter>>,
    next_ticket: u64,
    /// The ticket of the last [`Shortage`], and how many checks have found it before.
    shortage: (u64, u32),
    /// Owners whose new requests wait until that shortage has ended.
    passed_over: FxHashSet<Owner>,
}

#[derive(Clone, Copy, Debug)]
struct Rule {
    capacity: u64,
    reserve: u64,
    factor: u64,
}

/// A request to grow a share.
#[derive(Clone, Copy, Debug)]
struct Growth {
    holder: Holder,
    from: u64,
    to: u64,
    /// The size that the share will reach.
    goal: u64,
}

#[derive(Debug)]
struct Waiter {
    growth: Growth,
    /// Order of arrival.
    ticket: u64,
    grant: oneshot::Sender<Share>,
}

impl Shares {
    /// Tenants share `capacity`; other owners may use `reserve` in addition. An owner may hold
    /// `factor` times what remains free, so one owner gets `factor / (factor + 1)` of the capacity.
    pub fn new(capacity: u64, reserve: u64, factor: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            rule: Rule { capacity, reserve, factor },
            used: 0,
            held: FxHashMap::default(),
            held_by_requests: FxHashMap::default(),
            waiting: FxHashMap::default(),
            next_ticket: 0,
            shortage: (0, 0),
            passed_over: FxHashSet::default(),
        })))
    }

    /// The amount that all owners hold.
    pub fn used(&self) -> u64 {
        self.0.lock().used
    }

    /// The amount that one owner holds.
    pub fn held_by(&self, owner: Owner) -> u64 {
        self.0.lock().held_by(owner)
    }

    /// An empty share, which can grow later.
    pub fn empty(&self, owner: Owner) -> Share {
        self.empty_in(0, owner)
    }

    /// As [`Self::empty`]. Shares with the same `request` number, other than 0, count together.
    pub fn empty_in(&self, request: u64, owner: Owner) -> Share {
        Share { shares: self.clone(), holder: (owner, request), amount: 0 }
    }

    /// Takes a share if the owner may have it now.
    pub fn try_take(&self, owner: Owner, amount: u64) -> Option<Share> {
        self.try_take_in(0, owner, amount)
    }

    /// As [`Self::try_take`], for a request as in [`Self::empty_in`].
    pub fn try_take_in(&self, request: u64, owner: Owner, amount: u64) -> Option<Share> {
        let mut state = self.0.lock();
        let growth = state.growth((owner, request), 0, amount, amount);
        let is_granted = state.try_grant(growth);
        is_granted.then(|| Share { shares: self.clone(), holder: growth.holder, amount: growth.to })
    }

    /// Waits for a share. The caller limits the time and the number of waits. Cancel-safe.
    pub async fn take(&self, owner: Owner, amount: u64) -> Share {
        let mut share = self.empty(owner);
        share.grow(amount, amount).await;
        share
    }

    fn release(&self, holder: Holder, amount: u64) {
        let mut state = self.0.lock();
        state.used -= amount;
        subtract(&mut state.held, &holder.0, amount);
        subtract(&mut state.held_by_requests, &holder, amount);
        let granted = state.grant_to_waiters();
        // Dropping a share that cannot be delivered takes the lock, so release the lock first.
        drop(state);
        for Waiter { growth: Growth { holder, from, to, .. }, grant, .. } in granted {
            let _ = grant.send(Share { shares: self.clone(), holder, amount: to - from });
        }
    }
}

fn subtract<K: Eq + std::hash::Hash>(amounts: &mut FxHashMap<K, u64>, key: &K, amount: u64) {
    if let Some(held) = amounts.get_mut(key) {
        *held -= amount;
        if *held == 0 {
            amounts.remove(key);
        }
    }
}

impl Share {
    /// The party that this share is counted for.
    pub fn owner(&self) -> Owner {
        self.holder.0
    }

    /// If growing to `amount` would wait for the request's other shares forever: what the request
    /// needs in total, and the most that a request can get.
    pub fn excess(&self, amount: u64) -> Option<(u64, u64)> {
        let state = self.shares.0.lock();
        let growth = state.growth(self.holder, self.amount, amount, amount);
        let (others, largest) = (state.own(growth) - growth.from, state.rule.largest());
        (others + growth.to > largest).then_some((others + amount, largest))
    }

    /// Waits until the share has grown to `amount`; `goal` is its final size. Both are capped at
    /// three quarters of the capacity, so that every request can be served eventually. Cancel-safe.
    pub async fn grow(&mut self, amount: u64, goal: u64) {
        let granted = {
            let mut state = self.shares.0.lock();
            let growth = state.growth(self.holder, self.amount, amount, goal);
            if growth.to <= growth.from {
                return;
            }
            if state.try_grant(growth) {
                self.amount = growth.to;
                return;
            }
            state.enqueue(growth)
        };
        // The sender is dropped only after it has sent, or after this receiver is dropped.
        if let Ok(mut added) = granted.await {
            self.amount += std::mem::take(&mut added.amount);
        }
    }

    /// Counts this share for another owner, whatever the thresholds allow. It must not be part of
    /// a numbered request.
    #[must_use]
    pub fn given_to(mut self, owner: Owner) -> Self {
        let mut state = self.shares.0.lock();
        subtract(&mut state.held, &self.holder.0, self.amount);
        *state.held.entry(owner).or_default() += self.amount;
        drop(state);
        self.holder.0 = owner;
        self
    }

    /// Releases what the share has beyond `amount`.
    pub fn shrink_to(&mut self, amount: u64) {
        if amount < self.amount {
            self.shares.release(self.holder, self.amount - amount);
            self.amount = amount;
        }
    }

    /// Keeps this share until the last slice of the returned bytes is dropped.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(CountedBytes { bytes, _share: self })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

struct CountedBytes {
    bytes: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for CountedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Rule {
    /// The most that one request can hold.
    fn largest(self) -> u64 {
        self.capacity - self.capacity / 4
    }
}

impl State {
    fn held_by(&self, owner: Owner) -> u64 {
        self.held.get(&owner).copied().unwrap_or(0)
    }

    /// What the request of a growing share holds, including that share.
    fn own(&self, growth: Growth) -> u64 {
        self.held_by_requests.get(&growth.holder).copied().unwrap_or(growth.from)
    }

    fn growth(&self, holder: Holder, from: u64, to: u64, goal: u64) -> Growth {
        let largest = self.rule.largest();
        let growth = Growth { holder, from, to: to.min(largest), goal };
        // A goal is only an estimate, so the request's other shares lower it.
        let room = largest.saturating_sub(self.own(growth) - from);
        Growth { goal: goal.min(room).max(growth.to), ..growth }
    }

    /// Whether a share could grow to its goal.
    fn allows(&self, growth: Growth) -> bool {
        let (Rule { capacity, reserve, factor }, owner) = (self.rule, growth.holder.0);
        let is_tenant = matches!(owner, Owner::Tenant(_));
        let free = (capacity + if is_tenant { 0 } else { reserve }).saturating_sub(self.used);
        let needed = growth.goal - growth.from;
        let Some(left) = free.checked_sub(needed) else { return false };
        let (held, own) = (self.held_by(owner), self.own(growth));
        if own == 0 && self.passed_over.contains(&owner) {
            return false;
        }
        let is_scarce = is_tenant && left < capacity / SPARED_DIVISOR;
        let threshold = if is_scarce { left / SPARED_DIVISOR } else { left.saturating_mul(factor) };
        let is_exempt = held == own && own + needed <= self.rule.largest();
        held + needed <= threshold || (is_exempt && left >= free / SPARED_DIVISOR)
    }

    fn try_grant(&mut self, growth: Growth) -> bool {
        let (is_allowed, added) = (self.allows(growth), growth.to - growth.from);
        if is_allowed && added > 0 {
            self.used += added;
            *self.held.entry(growth.holder.0).or_default() += added;
            if growth.holder.1 != 0 {
                *self.held_by_requests.entry(growth.holder).or_default() += added;
            }
        }
        is_allowed
    }

    fn enqueue(&mut self, growth: Growth) -> oneshot::Receiver<Share> {
        let (grant, granted) = oneshot::channel();
        self.next_ticket += 1;
        let queue = self.waiting.entry(growth.holder.0).or_default();
        // Waiters mostly give up in the order of their arrival.
        while queue.pop_front_if(|waiter| waiter.grant.is_closed()).is_some() {}
        queue.push_back(Waiter { growth, ticket: self.next_ticket, grant });
        granted
    }

    /// Serves all waiters whose requests fit, always beginning with the owner that holds least.
    /// Owners that hold the same take turns.
    fn grant_to_waiters(&mut self) -> Vec<Waiter> {
        let mut granted = Vec::new();
        let ranks = self.waiting.keys().filter_map(|owner| self.rank(*owner));
        let mut owners: BinaryHeap<_> = ranks.collect();
        while let Some(Reverse((_, _, owner))) = owners.pop() {
            let Some(mut queue) = self.waiting.remove(&owner) else { continue };
            while queue.pop_front_if(|waiter| waiter.grant.is_closed()).is_some() {}
            let position =
                queue.iter().position(|it| !it.grant.is_closed() && self.try_grant(it.growth));
            granted.extend(position.and_then(|at| queue.remove(at)));
            let Some(next) = queue.front_mut() else { continue };
            if position.is_some() {
                self.next_ticket += 1;
                next.ticket = self.next_ticket;
            }
            self.waiting.insert(owner, queue);
            owners.extend(position.and_then(|_| self.rank(owner)));
        }
        granted
    }

    fn rank(&self, owner: Owner) -> Option<Reverse<(u64, u64, Owner)>> {
        Some(Reverse((self.held_by(owner), self.waiting.get(&owner)?.front()?.ticket, owner)))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use proptest::prelude::*;

    use super::*;

    const LOUD: Owner = Owner::Tenant(1);
    const QUIET: Owner = Owner::Tenant(2);

    fn take_all(shares: &Shares, owner: Owner) -> Vec<Share> {
        std::iter::from_fn(|| shares.try_take(owner, 1)).collect()
    }

    #[test]
    fn greedy_owners_leave_room_for_others() {
        let shares = Shares::new(256, 8, 3);
        let held: Vec<_> = (1..=3).map(|id| take_all(&shares, Owner::Tenant(id))).collect();
        assert_eq!(held.iter().map(Vec::len).collect::<Vec<_>>(), [192, 48, 1]);
        let rest: Vec<_> = (4..20).map(|id| take_all(&shares, Owner::Tenant(id))).collect();
        assert_eq!(shares.used(), 256);
        assert_eq!(take_all(&shares, Owner::Admin).len(), 6);
        drop((held, rest));
        assert_eq!(shares.used(), 0);
        assert!(shares.0.lock().held.is_empty());
    }

    #[test]
    fn one_large_share_fits_beside_a_greedy_owner() {
        let shares = Shares::new(240, 0, 2);
        let _loud = take_all(&shares, LOUD);
        assert!(shares.try_take(QUIET, 76).is_none());
        let large = shares.try_take(QUIET, 75);
        assert!(large.is_some() && shares.try_take(QUIET, 1).is_none());
    }

    #[test]
    fn the_owner_that_holds_least_is_served_first() {
        let shares = Shares::new(100, 0, 100);
        let (first, _second) = (shares.try_take(LOUD, 45), shares.try_take(LOUD, 45));
        let (mut loud, mut quiet) = (pin!(shares.take(LOUD, 45)), pin!(shares.take(QUIET, 45)));
        assert!((&mut loud).now_or_never().is_none() && (&mut quiet).now_or_never().is_none());
        drop(first);
        assert!((&mut loud).now_or_never().is_none());
        drop(quiet.now_or_never().unwrap());
        assert!(loud.now_or_never().is_some());
    }

    #[test]
    fn dozens_of_greedy_owners_leave_room_for_another() {
        let shares = Shares::new(4_096, 0, 7);
        let _held: Vec<_> = (10..60).map(|id| take_all(&shares, Owner::Tenant(id))).collect();
        assert!(shares.try_take(QUIET, 1).is_some());
    }

    #[test]
    fn a_request_never_waits_for_its_own_shares() {
        let shares = Shares::new(100, 0, 2);
        for first in 1..=75 {
            let (_first, mut second) =
                (shares.try_take_in(1, LOUD, first), shares.empty_in(1, LOUD));
            assert_eq!(second.excess(76 - first), Some((76, 75)));
            assert_eq!(second.excess(75 - first), None);
            assert!(second.grow(75 - first, 100).now_or_never().is_some());
        }
        assert!(shares.0.lock().held_by_requests.is_empty());
    }

    #[test]
    fn cancelled_waits_leave_nothing_behind() {
        let shares = Shares::new(4, 0, 1);
        let held = shares.try_take(LOUD, 3);
        assert!(shares.take(LOUD, 1).now_or_never().is_none());
        let mut granted_too_late = Box::pin(shares.take(QUIET, 3));
        assert!((&mut granted_too_late).now_or_never().is_none());
        drop(held);
        drop(granted_too_late);
        assert_eq!(shares.used(), 0);
        assert!(shares.0.lock().waiting.is_empty());
    }

    #[test]
    fn attached_shares_last_as_long_as_any_slice() {
        let shares = Shares::new(100, 0, 1);
        let slice = shares.try_take(LOUD, 5).unwrap().attach(Bytes::from("hello")).slice(1..3);
        assert_eq!((&slice[..], shares.used()), (&b"el"[..], 5));
        drop(slice);
        assert_eq!(shares.used(), 0);
    }

    proptest! {
        #[test]
        fn growing_shares_all_reach_their_goal(
            goals in prop::collection::vec((1u64..4, 1u64..120), 1..12),
            step in 1u64..9,
        ) {
            let shares = Shares::new(100, 0, 2);
            let start = |(id, goal)| (shares.empty(Owner::Tenant(id)), 0, goal);
            let mut growing: Vec<(Share, u64, u64)> = goals.into_iter().map(start).collect();
            while !growing.is_empty() {
                let mut has_grown = false;
                for (share, size, goal) in &mut growing {
                    let next = (*size + step).min(*goal);
                    if share.grow(next, *goal).now_or_never().is_some() {
                        (*size, has_grown) = (next, true);
                    }
                }
                prop_assert!(has_grown && shares.used() <= 100);
                growing.retain(|(_, size, goal)| size < goal);
            }
        }
    }
}
