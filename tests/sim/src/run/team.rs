//! A team: concurrent clients of one tenant, which read, list, write, watch and lock inside and
//! outside of each other's operations on folders and large batches.
//!
//! All clients of a team work on the same few scrolls, and [`check`] judges their history.

mod check;
mod member;
mod model;
mod watcher;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use fastrand::Rng;
use parking_lot::Mutex;
use ranch_chaos::Client;
use ranch_proto::limit::Limit;
use tokio::task::JoinSet;

use super::failure::Failure;
use super::plan::{Plan, pick};
use super::rare_paths::Counts;
use crate::cluster::Cluster;
use check::Record;
use member::Member;
use model::{CLIENTS, Effect, FOLDERS};

const PHEXT: &str = "team";

const RESTORED: &str = "a team restores a folder";
const LOCK_REFUSED: &str = "a team's batch finds a lock taken";
const CANCELLED: &str = "a team cancels an operation between its steps";
pub const RARE_PATHS: [&str; 3] = [RESTORED, LOCK_REFUSED, CANCELLED];

pub struct Team {
    shared: Arc<Shared>,
    tasks: JoinSet<Result<(), Failure>>,
}

/// What all clients of a team have in common.
struct Shared {
    routers: Vec<SocketAddr>,
    key: String,
    /// Whether operations on a few scrolls take several atomic steps.
    has_series: bool,
    request_deadline: Duration,
    began: Instant,
    is_stopped: AtomicBool,
    records: Mutex<Vec<Record>>,
}

impl Team {
    pub fn start(plan: &Plan, key: &str, rng: &mut Rng) -> Self {
        let shared = Arc::new(Shared {
            routers: plan.load.routers.iter().map(|host| host.http_addr()).collect(),
            key: key.to_owned(),
            has_series: plan.lowers(Limit::StepScrolls),
            request_deadline: plan.request_deadline(),
            began: Instant::now(),
            is_stopped: AtomicBool::new(false),
            records: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        for number in 0..CLIENTS {
            tasks.spawn(Member::new(number, &shared, rng.fork()).run());
        }
        // Watchers on one router share a feed, whatever their filters are.
        for folder in [None, Some(rng.usize(..FOLDERS.len()))] {
            tasks.spawn(watcher::watch(Arc::clone(&shared), shared.connect(rng), folder));
        }
        Self { shared, tasks }
    }

    /// Stops the clients, and checks their history.
    pub async fn finish(self, cluster: &Cluster, counts: &Counts) -> Result<(), Failure> {
        self.shared.is_stopped.store(true, Relaxed);
        let results = self.tasks.join_all().await;
        let records = std::mem::take(&mut *self.shared.records.lock());
        for record in &records {
            cluster.trace(format_args!("{record:?}"));
            match record.effect {
                Effect::Restore { .. } => counts.add(RESTORED, 1),
                Effect::RefusedBatch(_) => counts.add(LOCK_REFUSED, 1),
                Effect::SeriesEnd { is_cancelled: true, changed: 1.., .. } => {
                    counts.add(CANCELLED, 1);
                }
                _ => {}
            }
        }
        // A client that has failed may have left a request without a record.
        results.into_iter().collect::<Result<(), _>>()?;
        check::check(&records).map_err(Failure::violation)
    }
}

impl Shared {
    /// A client of any router.
    fn connect(&self, rng: &mut Rng) -> Client {
        Client::new(pick(rng, &self.routers), Some(&self.key))
    }

    fn is_stopped(&self) -> bool {
        self.is_stopped.load(Relaxed)
    }

    fn now_us(&self) -> u64 {
        self.began.elapsed().as_micros() as u64
    }

    fn add(&self, record: Record) {
        self.records.lock().push(record);
    }
}
