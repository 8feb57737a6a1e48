//! Divides a limited resource, such as memory or connections, among owners by dynamic thresholds.
//!
//! An owner may hold at most a multiple of what remains free. So an owner that is alone gets most
//! of the resource, and any number of greedy owners leave some of the resource free. If an owner
//! holds only one share, that share is exempt from the threshold, so that one large request can
//! proceed beside a greedy owner. When space is released, the waiting owner that holds least is
//! served first.
//!
//! A share that grows step by step declares its final size, and grows only while the whole
//! remainder would fit. So growing shares never deadlock, although only their current size is
//! reserved.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::oneshot;
use xxhash_rust::xxh3::xxh3_64;

/// A share that is exempt from the threshold must leave at least the free amount divided by this
/// number.
const SPARED_DIVISOR: u64 = 16;

/// The party that a share is counted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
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
    owner: Owner,
    amount: u64,
}

#[derive(Debug)]
struct State {
    rule: Rule,
    used: u64,
    held: FxHashMap<Owner, u64>,
    waiting: FxHashMap<Owner, VecDeque<Waiter>>,
    next_ticket: u64,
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
            waiting: FxHashMap::default(),
            next_ticket: 0,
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
        Share { shares: self.clone(), owner, amount: 0 }
    }

    /// Takes a share if the owner may have it now.
    pub fn try_take(&self, owner: Owner, amount: u64) -> Option<Share> {
        let mut state = self.0.lock();
        let growth = state.rule.growth(0, amount, amount);
        let is_granted = state.try_grant(owner, growth);
        is_granted.then(|| Share { shares: self.clone(), owner, amount: growth.to })
    }

    /// Waits for a share. The caller limits the time and the number of waits. Cancel-safe.
    pub async fn take(&self, owner: Owner, amount: u64) -> Share {
        let mut share = self.empty(owner);
        share.grow(amount, amount).await;
        share
    }

    fn release(&self, owner: Owner, amount: u64) {
        let mut state = self.0.lock();
        state.used -= amount;
        if let Some(held) = state.held.get_mut(&owner) {
            *held -= amount;
            if *held == 0 {
                state.held.remove(&owner);
            }
        }
        let granted = state.grant_to_waiters();
        // Dropping a share that cannot be delivered takes the lock, so release the lock first.
        drop(state);
        for (owner, Waiter { growth, grant, .. }) in granted {
            let amount = growth.to - growth.from;
            let _ = grant.send(Share { shares: self.clone(), owner, amount });
        }
    }
}

impl Share {
    /// The party that this share is counted for.
    pub fn owner(&self) -> Owner {
        self.owner
    }

    /// Waits until the share has grown to `amount`; `goal` is its final size. Both are capped at
    /// three quarters of the capacity, so that every request can be served eventually. Cancel-safe.
    pub async fn grow(&mut self, amount: u64, goal: u64) {
        let granted = {
            let mut state = self.shares.0.lock();
            let growth = state.rule.growth(self.amount, amount, goal);
            if growth.to <= growth.from {
                return;
            }
            if state.try_grant(self.owner, growth) {
                self.amount = growth.to;
                return;
            }
            state.enqueue(self.owner, growth)
        };
        // The sender is dropped only after it has sent, or after this receiver is dropped.
        if let Ok(mut added) = granted.await {
            self.amount += std::mem::take(&mut added.amount);
        }
    }

    /// Releases what the share has beyond `amount`.
    pub fn shrink_to(&mut self, amount: u64) {
        if amount < self.amount {
            self.shares.release(self.owner, self.amount - amount);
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
    fn growth(self, from: u64, to: u64, goal: u64) -> Growth {
        let largest = self.capacity - self.capacity / 4;
        Growth { from, to: to.min(largest), goal: goal.max(to).min(largest) }
    }

    /// Whether an owner that holds `held` could grow one of its shares to its goal.
    fn allows(self, used: u64, owner: Owner, held: u64, growth: Growth) -> bool {
        let reserve = if matches!(owner, Owner::Tenant(_)) { 0 } else { self.reserve };
        let free = (self.capacity + reserve).saturating_sub(used);
        let needed = growth.goal - growth.from;
        let Some(left) = free.checked_sub(needed) else { return false };
        let is_only_share = held == growth.from;
        held + needed <= left.saturating_mul(self.factor)
            || (is_only_share && left >= free / SPARED_DIVISOR)
    }
}

impl State {
    fn held_by(&self, owner: Owner) -> u64 {
        self.held.get(&owner).copied().unwrap_or(0)
    }

    fn try_grant(&mut self, owner: Owner, growth: Growth) -> bool {
        let is_allowed = self.rule.allows(self.used, owner, self.held_by(owner), growth);
        if is_allowed && growth.to > growth.from {
            self.used += growth.to - growth.from;
            *self.held.entry(owner).or_default() += growth.to - growth.from;
        }
        is_allowed
    }

    fn enqueue(&mut self, owner: Owner, growth: Growth) -> oneshot::Receiver<Share> {
        let (grant, granted) = oneshot::channel();
        self.next_ticket += 1;
        let queue = self.waiting.entry(owner).or_default();
        // Waiters mostly give up in the order of their arrival.
        while queue.front().is_some_and(|waiter| waiter.grant.is_closed()) {
            queue.pop_front();
        }
        queue.push_back(Waiter { growth, ticket: self.next_ticket, grant });
        granted
    }

    /// Serves all waiters whose requests fit, always beginning with the owner that holds least.
    fn grant_to_waiters(&mut self) -> Vec<(Owner, Waiter)> {
        let mut granted = Vec::new();
        if self.waiting.is_empty() {
            return granted;
        }
        let mut blocked = HashSet::new();
        while let Some(owner) = self.neediest(&blocked) {
            let (rule, used, held) = (self.rule, self.used, self.held_by(owner));
            let Some(queue) = self.waiting.get_mut(&owner) else { break };
            let fits = |waiter: &Waiter| rule.allows(used, owner, held, waiter.growth);
            let waiter = queue.iter().position(fits).and_then(|at| queue.remove(at));
            if queue.is_empty() {
                self.waiting.remove(&owner);
            }
            match waiter {
                Some(waiter) if waiter.grant.is_closed() => {}
                Some(waiter) => {
                    self.try_grant(owner, waiter.growth);
                    granted.push((owner, waiter));
                }
                None => {
                    blocked.insert(owner);
                }
            }
        }
        granted
    }

    /// The waiting owner that holds least. Ties go to the owner that has waited longest.
    fn neediest(&self, except: &HashSet<Owner>) -> Option<Owner> {
        let owners = self.waiting.iter().filter(|(owner, _)| !except.contains(*owner));
        let neediest = owners.min_by_key(|(owner, queue)| {
            (self.held_by(**owner), queue.front().map(|waiter| waiter.ticket))
        });
        neediest.map(|(owner, _)| *owner)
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
        assert_eq!(held.iter().map(Vec::len).collect::<Vec<_>>(), [192, 48, 12]);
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
