//! Concurrent clients that send requests to a ranch and record the answers.
//!
//! Each client sends one request at a time, chosen by a seeded [`Mix`]. Clients of the same circle
//! share some scrolls of their tenant. Circles are small, so that all orders of their operations
//! can be searched. A write is retried only under its Idempotency-Key, because without one the
//! retry would be a second write. Beside the clients, each watcher follows the changes of a tenant.
//!
//! When the load stops, every scroll is read once more, the usage of every tenant is measured, and
//! the watchers catch up, so that the history ends with the final state.

mod flood;
mod malformed;
mod many;
mod mix;
mod outcome;
mod search;
mod single;
mod watcher;
mod worker;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_proto::limit::Limit;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::client::Endpoint;
use crate::error::HarnessError;
use crate::history::{Action, Operation, Outcome};
use crate::wait::until;
pub use mix::{Kind, Mix};
use watcher::Watcher;
use worker::Worker;

/// The phext of all scrolls in a workload.
pub const PHEXT: &str = "chaos";
/// Maximum time for each final read, including retries.
const FINAL_READ_LIMIT: Duration = Duration::from_mins(1);

/// The parameters of a load.
#[derive(Clone, Debug)]
pub struct Workload {
    /// The routers; the clients are distributed among them.
    pub routers: Vec<Endpoint>,
    /// Ids and keys of the tenants; the clients are distributed among them.
    pub tenants: Vec<(String, String)>,
    /// The admin key, to request the usage of tenants.
    pub admin: Option<String>,
    /// Number of concurrent clients.
    pub clients: u32,
    /// Number of scrolls that each circle (a group of clients) shares.
    pub scrolls: u32,
    /// Number of clients of a tenant that share scrolls.
    pub circle: u32,
    /// Seed of the clients' choices.
    pub seed: u64,
    /// Relative frequency of each kind of request.
    pub mix: Mix,
    /// Percentage of writes of single scrolls with an Idempotency-Key.
    pub keyed_percent: u32,
    /// Maximum text size of an import in bytes.
    pub large_bytes: u64,
    /// Requests per second of all clients together. A client that is late catches up. If absent,
    /// each client sends its next request when the last one was answered.
    pub rate_per_s: Option<f64>,
    /// Whether any idle client sends the next request of that rate. A slow response then delays no
    /// other request, unless all clients are waiting.
    pub open_loop: bool,
    /// Number of additional clients that only send the largest batches.
    pub flood: u32,
    /// Maximum number of tenants with a watcher.
    pub watchers: u32,
    /// Maximum number of events after which a watcher interrupts itself.
    pub watch_events_max: u32,
    /// Percentage of a watcher's requests with which it begins again, and lists all scrolls.
    pub relist_percent: u32,
    /// Makes one client delete scrolls without recording it, as if the ranch had lost them. This is
    /// a canary: the checker must always report it.
    pub canary: bool,
    /// Usage of the first tenant outside the phext of this workload, in bytes.
    pub ballast_bytes: u64,
    /// The limits that a simulation has lowered in the servers.
    pub lowered_limits: Vec<(Limit, u64)>,
}

impl Workload {
    /// 8 clients on 4 scrolls of one tenant, with one third reads.
    pub fn new(router: SocketAddr, tenant: &str, key: &str) -> Self {
        Self {
            routers: vec![router.into()],
            tenants: vec![(tenant.to_owned(), key.to_owned())],
            admin: None,
            clients: 8,
            scrolls: 4,
            circle: 8,
            seed: 1,
            mix: Mix::PLAIN,
            keyed_percent: 0,
            large_bytes: 8 << 10,
            rate_per_s: None,
            open_loop: false,
            flood: 0,
            watchers: 1,
            watch_events_max: 2_000,
            relist_percent: 0,
            canary: false,
            ballast_bytes: 0,
            lowered_limits: Vec::new(),
        }
    }

    /// Starts the clients.
    #[must_use]
    pub fn start(self) -> RunningWorkload {
        let shared = Arc::new(Shared::default());
        let began = Instant::now();
        let workload = Arc::new(self);
        let mut clients = JoinSet::new();
        for number in 0..workload.clients {
            clients.spawn(Worker::new(&workload, number, began).run(Arc::clone(&shared)));
        }
        for number in 0..workload.flood {
            let flood = flood::run(Arc::clone(&workload), number, Arc::clone(&shared));
            clients.spawn(async move {
                flood.await;
                Vec::new()
            });
        }
        let stopped = watch::Sender::new(false);
        let mut watchers = JoinSet::new();
        for index in 0..workload.watched_tenants() {
            let watcher = Watcher::new(&workload, index, &shared, began);
            watchers.spawn(watcher.run(stopped.subscribe()));
        }
        RunningWorkload { workload, began, shared, clients, stopped, watchers }
    }

    fn router(&self, client: u32) -> &Endpoint {
        &self.routers[client as usize % self.routers.len()]
    }

    fn watched_tenants(&self) -> u32 {
        self.watchers.min(self.tenants.len() as u32)
    }

    /// The number of a client's circle among those of its tenant.
    fn circle(&self, client: u32) -> u32 {
        client / self.tenants.len().max(1) as u32 / self.circle.max(1)
    }
}

#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    acked: AtomicU64,
    failed: AtomicU64,
    /// When the latest request of an open loop is due, in microseconds.
    due_us: AtomicU64,
    /// Number of batches of the flood that were answered or have failed.
    flood_batches: AtomicU64,
    /// The time of the last acknowledged write of each tenant, in microseconds.
    last_acked_us: Mutex<BTreeMap<String, u64>>,
}

impl Shared {
    /// Counts the acknowledged writes among these operations of a tenant.
    fn count_acked(&self, tenant: &str, operations: &[Operation]) {
        let acked = operations.iter().filter(|one| matches!(one.outcome, Outcome::Acked { .. }));
        self.acked.fetch_add(acked.clone().count() as u64, Relaxed);
        if let Some(at_us) = acked.filter_map(|one| one.returned_us).max() {
            let mut last = self.last_acked_us.lock();
            let last = last.entry(tenant.to_owned()).or_default();
            *last = at_us.max(*last);
        }
    }
}

/// A running load.
#[derive(Debug)]
pub struct RunningWorkload {
    workload: Arc<Workload>,
    began: Instant,
    shared: Arc<Shared>,
    clients: JoinSet<Vec<Operation>>,
    /// Tells the watchers whether the load has stopped.
    stopped: watch::Sender<bool>,
    watchers: JoinSet<Watcher>,
}

impl RunningWorkload {
    /// Number of acknowledged writes so far.
    pub fn acked(&self) -> u64 {
        self.shared.acked.load(Relaxed)
    }

    /// Whether a write of each tenant has been acknowledged since a time of the history's clock.
    pub fn has_served_all_since(&self, since_us: u64) -> bool {
        let last = self.shared.last_acked_us.lock();
        let mut tenants = self.workload.tenants.iter();
        tenants.all(|(tenant, _)| last.get(tenant).is_some_and(|&at_us| at_us >= since_us))
    }

    /// Number of failed or unanswered requests so far.
    pub fn failed(&self) -> u64 {
        self.shared.failed.load(Relaxed)
    }

    /// The origin of the history's clock.
    pub fn began(&self) -> Instant {
        self.began
    }

    /// Microseconds since the load began, on the clock of its history.
    pub fn elapsed_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Waits for `more` further acknowledged writes.
    ///
    /// # Errors
    /// When that takes longer than `limit`, because there is no service.
    pub async fn progress(&self, more: u64, limit: Duration) -> Result<(), HarnessError> {
        let goal = self.acked() + more;
        let what = format!("{more} more acknowledged writes");
        until(&what, limit, async || (self.acked() >= goal).then_some(())).await
    }

    /// Waits until the flood runs at full strength, that is, until about one batch per flood client
    /// has been answered.
    pub(crate) async fn wait_for_flood(&self, limit: Duration) -> Result<(), HarnessError> {
        let clients = u64::from(self.workload.flood);
        let is_full = async || (self.shared.flood_batches.load(Relaxed) >= clients).then_some(());
        until("the first batches of the flood", limit, is_full).await
    }

    /// Stops the load, reads every scroll once more, and returns the history, which ends with these
    /// reads. If a scroll cannot be read, its final read is missing, which the checker reports as a
    /// violation.
    pub async fn finish(mut self) -> Result<Vec<Operation>, HarnessError> {
        self.shared.stop.store(true, Relaxed);
        let mut history = join(&mut self.clients).await?.concat();
        self.stopped.send_replace(true);
        let mut watchers = join(&mut self.watchers).await?;
        let mut last = Vec::new();
        // The watchers catch up twice: before the final reads, so that the reads show whether a
        // missing change was replaced, and after them, so that the watchers receive every deletion
        // that the reads show.
        if catch_up(&mut watchers).await && self.read_all(&history, &mut last).await? {
            catch_up(&mut watchers).await;
        }
        history.extend(watchers.into_iter().flat_map(|watcher| watcher.operations));
        history.extend(last);
        Ok(history)
    }

    /// Reads every scroll of a history once more, and measures the tenants. Returns false if there
    /// is no service.
    async fn read_all(
        &self,
        history: &[Operation],
        last: &mut Vec<Operation>,
    ) -> Result<bool, HarnessError> {
        // Read by a client that has used the scroll, so that no scroll has more clients than its
        // circle.
        let touched = history.iter().filter(|operation| operation.action.is_about_a_scroll());
        let used: BTreeMap<(String, String), u32> = touched
            .map(|operation| {
                ((operation.tenant.clone(), operation.scroll.clone()), operation.client)
            })
            .collect();
        for ((tenant, scroll), client) in used {
            let Ok(read) = self.read_last(&tenant, &scroll, client).await else {
                // Further reads would time out, too.
                return Ok(false);
            };
            last.push(read);
        }
        last.extend(self.measure_last().await?);
        Ok(true)
    }

    async fn read_last(
        &self,
        tenant: &str,
        scroll: &str,
        client: u32,
    ) -> Result<Operation, HarnessError> {
        let mut worker = Worker::new(&self.workload, client, self.began);
        let what = format!("a last read of {tenant}.{scroll}");
        until(&what, FINAL_READ_LIMIT, async || {
            let operation = worker.perform(scroll, Action::Read).await;
            matches!(operation.outcome, Outcome::Seen { .. }).then_some(operation)
        })
        .await
    }

    async fn measure_last(&self) -> Result<Vec<Operation>, HarnessError> {
        let mut measured = Vec::new();
        // The first clients belong to different tenants.
        let tenants = self.workload.tenants.len().min(self.workload.clients as usize);
        for client in 0..if self.workload.admin.is_some() { tenants as u32 } else { 0 } {
            let mut worker = Worker::new(&self.workload, client, self.began);
            let measuring = until("a last measuring", FINAL_READ_LIMIT, async || {
                let measured = worker.measure().await;
                measured.filter(|one| matches!(one.outcome, Outcome::Measured { .. }))
            });
            measured.push(measuring.await?);
        }
        Ok(measured)
    }
}

/// Waits for all clients, and returns their results.
async fn join<T: 'static>(clients: &mut JoinSet<T>) -> Result<Vec<T>, HarnessError> {
    let mut results = Vec::new();
    while let Some(joined) = clients.join_next().await {
        let failed = |error| HarnessError::io("running a client")(std::io::Error::other(error));
        results.push(joined.map_err(failed)?);
    }
    Ok(results)
}

/// Makes all watchers catch up. Returns false if there is no service.
async fn catch_up(watchers: &mut [Watcher]) -> bool {
    for watcher in watchers {
        if !watcher.catch_up().await {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests;
