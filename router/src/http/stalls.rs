//! Takes resources back from requests that wait for their clients, when another tenant lacks them.
//!
//! Thresholds alone cannot protect a tenant: enough other tenants fill any resource, and their
//! clients decide how long they hold it. A request ends only during a shortage, and only if its
//! tenant holds more than the one that lacks the resource.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use ranch_platform::shares::{Owner, Shares, Shortage};
use tokio::sync::Notify;
use tokio::time::Instant;

/// Interval of the checks for shortages.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Time without progress after which a client counts as stalled.
const STALL_TIME: Duration = Duration::from_millis(500);
/// Number of checks for which a request waits before clients that are only slow lose theirs.
const SLOW_CHECKS: u32 = 10;
/// Tenants that together hold at most the used amount divided by this number keep their requests.
const SPARED_DIVISOR: u64 = 32;

/// The clients of all long requests and responses; cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Stalls(Arc<Mutex<Vec<Weak<Client>>>>);

/// The client of one request.
#[derive(Debug)]
pub struct Client {
    owner: Owner,
    /// Ends the request.
    request: Arc<Notify>,
    /// Closes the connection if that has not helped, because its buffers hold the response.
    connection: Arc<Notify>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    waits: u32,
    progress: Instant,
    is_ended: bool,
}

/// Marks a request as waiting for its client, until it is dropped.
pub struct Waiting(Arc<Client>);

impl Stalls {
    pub fn add(&self, owner: Owner, request: Arc<Notify>, connection: Arc<Notify>) -> Arc<Client> {
        let state = Mutex::new(State { waits: 0, progress: Instant::now(), is_ended: false });
        let client = Arc::new(Client { owner, request, connection, state });
        self.0.lock().push(Arc::downgrade(&client));
        client
    }

    /// Relieves the shortages of these resources, until it is cancelled.
    pub async fn run(self, resources: Vec<Shares>) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            self.0.lock().retain(|client| client.strong_count() > 0);
            for resource in &resources {
                if let Some(shortage) = resource.check_shortage() {
                    self.relieve(resource, shortage);
                }
            }
        }
    }

    /// Ends requests of the largest holders: one for each waiting owner, and twice as many with
    /// each further check. Slow clients only lose what exceeds a fair share by far.
    fn relieve(&self, resource: &Shares, Shortage { waiter, held, owners, checks }: Shortage) {
        let clients: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        let (mut stalled, mut slow) = (Vec::new(), Vec::new());
        let is_other = |owner| waiter.is_none_or(|(needy, _)| owner != needy);
        for client in clients.iter().filter(|it| matches!(it.owner, Owner::Tenant(_))) {
            let Some(waited) = client.waited().filter(|_| is_other(client.owner)) else { continue };
            let amount = resource.held_by(client.owner);
            if waited >= STALL_TIME && amount > held {
                stalled.push((amount, waited, client));
            } else if waiter.is_some_and(|(_, wanted)| amount >= 8 * held + 2 * wanted) {
                slow.push((amount, waited, client));
            }
        }
        let spared = resource.used() / SPARED_DIVISOR;
        let [stalled, slow] = [stalled, slow].map(|all| largest_first(all, spared));
        let (victims, doublings) = match checks.checked_sub(SLOW_CHECKS) {
            Some(checks) if stalled.is_empty() => (slow, checks),
            _ => (stalled, checks),
        };
        for (_, _, client) in victims.into_iter().take(owners.max(1) << doublings.min(10)) {
            resource.pass_over(client.owner);
            client.end();
        }
    }
}

/// What a client's tenant holds, and the client's time without progress.
type Candidate<'a> = (u64, Duration, &'a Arc<Client>);

/// Omits the smallest tenants, which together hold at most `spared`. They are not the cause of a
/// shortage, so it would outlast their requests.
fn largest_first(mut all: Vec<Candidate<'_>>, mut spared: u64) -> Vec<Candidate<'_>> {
    all.sort_by_key(|(amount, waited, _)| Reverse((*amount, *waited)));
    let mut counted = HashSet::new();
    while let Some(&(amount, _, client)) = all.last() {
        if counted.insert(client.owner) {
            let Some(rest) = spared.checked_sub(amount) else { break };
            spared = rest;
        }
        all.pop();
    }
    all
}

impl Client {
    pub fn wait(self: &Arc<Self>) -> Waiting {
        let mut state = self.state.lock();
        if state.waits == 0 {
            state.progress = Instant::now();
        }
        state.waits += 1;
        Waiting(Arc::clone(self))
    }

    /// Ready when the request must end.
    pub async fn ended(&self) {
        self.request.notified().await;
    }

    /// The time without progress, if the request waits for this client.
    fn waited(&self) -> Option<Duration> {
        let state = self.state.lock();
        let waited = state.progress.elapsed();
        (state.waits > 0 && (!state.is_ended || waited >= STALL_TIME)).then_some(waited)
    }

    fn end(&self) {
        tracing::info!("ended the request of a slow client, because another tenant lacks memory");
        let mut state = self.state.lock();
        let signal = if state.is_ended { &self.connection } else { &self.request };
        signal.notify_one();
        (state.is_ended, state.progress) = (true, Instant::now());
    }
}

impl Waiting {
    pub fn note_progress(&self) {
        self.0.state.lock().progress = Instant::now();
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.state.lock().waits -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_tenants_lose_requests_only_if_they_add_up_to_the_shortage() {
        let (stalls, resource) = (Stalls::default(), Shares::new(1_024, 0, 7));
        let _idle = resource.try_take(Owner::Tenant(0), 640).unwrap();
        let stall = |id: u64| {
            let client = stalls.add(Owner::Tenant(id), Arc::default(), Arc::default());
            let waiting = client.wait();
            client.state.lock().progress -= STALL_TIME;
            (waiting, resource.try_take(client.owner, 2).unwrap())
        };
        for (tenants, expected) in [(10, 0), (50, 39)] {
            let stalled: Vec<_> = (1..=tenants).map(stall).collect();
            stalls.relieve(&resource, Shortage { checks: 50, ..Shortage::default() });
            let ended = stalled.iter().filter(|(waiting, _)| waiting.0.state.lock().is_ended);
            assert_eq!(ended.count(), expected, "{tenants} tenants");
        }
    }
}
