//! Moves tenants and adds shards during a whole run, so that faults hit every phase of a move.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use fastrand::Rng;
use http::Method;
use serde::Deserialize;
use tokio::task::JoinHandle;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::error::HarnessError;
use crate::ranch::{ADMIN_KEY, Ranch};

/// Maximum wait for the answer to a request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two requests, so that other processes get processor time.
const PAUSE: Duration = Duration::from_millis(100);
/// Maximum time from the end of the faults until all moves are over.
const END_TIMEOUT: Duration = Duration::from_mins(2);
/// Number of moves that run at once.
const MOVES_MAX: usize = 3;
/// On average, one in this many requests cancels a move.
const CANCEL_ONE_IN: u32 = 40;

/// What changes during a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Growth {
    /// Random tenants move to random shards. Some moves are cancelled.
    MoveTenants,
    /// A shard is added whenever the previous new shard has received its tenants.
    AddShards,
}

/// Changes that continue until [`RunningGrowth::finish`].
#[derive(Debug)]
pub struct RunningGrowth {
    is_ending: Arc<AtomicBool>,
    task: JoinHandle<Result<usize, String>>,
}

impl RunningGrowth {
    /// Begins the changes.
    #[must_use]
    pub fn begin(growth: Growth, ranch: &Ranch, seed: u64) -> Self {
        let is_ending = Arc::new(AtomicBool::new(false));
        let client = ranch.client(Some(ADMIN_KEY)).with_limit(RESPONSE_TIMEOUT);
        let driver = Driver { growth, client, rng: Rng::with_seed(seed), moved: 0, last: None };
        Self { task: tokio::spawn(driver.run(Arc::clone(&is_ending))), is_ending }
    }

    /// Waits until the running moves are over, and returns how many moves were seen to switch.
    ///
    /// # Errors
    /// When a move does not end, or no tenant has moved. The text says which.
    pub async fn finish(mut self) -> Result<usize, String> {
        self.is_ending.store(true, Relaxed);
        (&mut self.task).await.map_err(|error| error.to_string())?
    }
}

impl Drop for RunningGrowth {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Driver {
    growth: Growth,
    client: Client,
    rng: Rng,
    moved: usize,
    last: Option<Cluster>,
}

impl Driver {
    async fn run(mut self, is_ending: Arc<AtomicBool>) -> Result<usize, String> {
        while !is_ending.load(Relaxed) {
            // During faults, some requests get no answer or are refused. The next one may succeed.
            let _ = self.change().await;
            tokio::time::sleep(PAUSE).await;
        }
        let deadline = Instant::now() + END_TIMEOUT;
        while !self.observe().await.is_ok_and(|cluster| cluster.is_grown()) {
            if Instant::now() >= deadline {
                let left =
                    self.last.map(|cluster| (cluster.status.growth, cluster.status.tenant_moves));
                return Err(format!("moves of tenants did not end: {left:?}"));
            }
            tokio::time::sleep(PAUSE).await;
        }
        if self.moved == 0 { Err("no tenant has moved".to_owned()) } else { Ok(self.moved) }
    }

    /// Requests the state, and counts the tenants that have changed their shards.
    async fn observe(&mut self) -> Result<Cluster, HarnessError> {
        let cluster = Cluster::ask(&mut self.client).await?;
        let before = self.last.iter().flat_map(|last| &last.tenants);
        let pairs = before.zip(&cluster.tenants);
        self.moved += pairs.filter(|(old, new)| old.id == new.id && old.shard != new.shard).count();
        self.last = Some(cluster.clone());
        Ok(cluster)
    }

    /// Requests the next change, if it is time for one.
    async fn change(&mut self) -> Result<(), HarnessError> {
        let cluster = self.observe().await?;
        let shards = cluster.shards.len();
        if self.growth == Growth::AddShards {
            if cluster.is_grown() {
                let body = serde_json::json!({ "shards": shards + 1 });
                self.client.send_json(Method::PATCH, "/api/v2/admin/cluster", &body).await?;
            }
            return Ok(());
        }
        let Some(tenant) = self.rng.choice(&cluster.tenants) else { return Ok(()) };
        let target = format!("/api/v2/admin/tenants/{}/move", tenant.id);
        if self.rng.u32(0..CANCEL_ONE_IN) == 0 {
            self.client.call(Method::DELETE, &target).await?;
        } else if cluster.tenant_moves.len() < MOVES_MAX {
            let shard = self.rng.usize(1..=shards.max(1));
            self.client.call(Method::POST, &format!("{target}?shard={shard}")).await?;
        }
        Ok(())
    }
}
