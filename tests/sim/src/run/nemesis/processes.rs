//! Faults that end, pause or restart processes.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use ranch_chaos::nemesis::READY_MAX;
use ranch_proto::limit::Limit;
use ranch_proto::versions::FORMATS;
use tokio::time::{sleep, timeout};

use super::{Injection, Nemesis, REDUNDANT_NODES};
use crate::cluster::{Cluster, Host};
use crate::run::admin;
use crate::run::failure::Failure;
use crate::run::plan::{chance, pick};

/// Interval at which an upgrade checks whether another fault has released a process.
const CLAIM_INTERVAL: Duration = Duration::from_millis(200);
/// Time in which a node usually begins to write a batch of its log.
const FSYNC_WAIT: Duration = Duration::from_millis(150);
/// What a server reports when a transfer has staged a page of rows.
const PAGE_STAGED: &str = "a page of a snapshot is staged";
/// Maximum wait for that, and the interval between two checks.
const PAGE_WAIT: Duration = Duration::from_secs(2);
const PAGE_INTERVAL: Duration = Duration::from_millis(2);

impl Nemesis<'_> {
    pub(super) async fn crash(&self, mut injection: Injection, end: fn(&Cluster, Host)) -> bool {
        let Some(claim) = self.machines.claim(injection.target) else { return false };
        self.aim_at_fsync(&[claim.host], &mut injection.rng).await;
        end(self.cluster, claim.host);
        claim.start_after(injection.duration).await;
        true
    }

    pub(super) async fn stay_away(
        &self,
        Injection { target, duration, mut rng }: Injection,
    ) -> bool {
        if !self.crash(Injection { target, duration, rng: rng.fork() }, Cluster::power_off).await {
            return false;
        }
        let pages = || self.cluster.log_counts().get(PAGE_STAGED).copied().unwrap_or(0);
        for _ in 0..rng.u32(..=3) {
            let enough = pages() + rng.u64(1..=6);
            let staging = async {
                while pages() < enough {
                    sleep(PAGE_INTERVAL).await;
                }
            };
            if timeout(PAGE_WAIT, staging).await.is_err() {
                break;
            }
            let nodes = self.machines.nodes();
            for node in nodes.iter().filter(|node| **node != target) {
                self.cluster.reset_connections(*node, target);
            }
            if rng.bool()
                && let Some(claim) = self.machines.claim(pick(&mut rng, &nodes))
            {
                self.cluster.kill(claim.host);
                claim.start_after(duration / 8).await;
            }
        }
        true
    }

    /// Before most crashes, waits until the log writers are likely to be within an fsync.
    async fn aim_at_fsync(&self, hosts: &[Host], rng: &mut Rng) {
        if chance(rng, 75) {
            for host in hosts {
                self.cluster.stall_fsync(*host, 2 * FSYNC_WAIT);
            }
            sleep(FSYNC_WAIT).await;
        }
    }

    pub(super) async fn kill_router(&self, mut injection: Injection) -> bool {
        let target = pick(&mut injection.rng, &self.machines.routers());
        self.crash(Injection { target, ..injection }, Cluster::kill).await
    }

    /// The nodes return at different times.
    pub(super) async fn cut_power_of_all(&self, mut injection: Injection) -> bool {
        self.aim_at_fsync(&self.machines.nodes(), &mut injection.rng).await;
        let mut starts = Vec::new();
        for claim in self.machines.nodes().into_iter().filter_map(|node| self.machines.claim(node))
        {
            self.cluster.power_off(claim.host);
            starts.push(claim.start_after(injection.duration.mul_f64(injection.rng.f64())));
        }
        !join_all(starts).await.is_empty()
    }

    pub(super) async fn lose_majority(&self, injection: Injection) -> Result<bool, Failure> {
        // A node that is being removed may still vote, and no fault controls it.
        if self.machines.running_removed_node().is_some() {
            return Ok(false);
        }
        let others = self.machines.nodes().into_iter().filter(|node| *node != injection.target);
        let claims: Option<Vec<_>> = others.map(|node| self.machines.claim(node)).collect();
        let Some(claims) = claims.filter(|_| self.initial_ids.len() >= REDUNDANT_NODES) else {
            return Ok(false);
        };
        for claim in &claims {
            self.cluster.power_off(claim.host);
        }
        sleep(READY_MAX).await;
        let response = admin::client().get("/health/ready").await;
        if response.is_ok_and(|response| response.status == 200) {
            return Err(Failure::ReadyWithoutMajority { after: READY_MAX });
        }
        join_all(claims.into_iter().map(|claim| claim.start_after(Duration::ZERO))).await;
        Ok(true)
    }

    pub(super) async fn restart(&self, injection: Injection) -> Result<bool, Failure> {
        let Some(claim) = self.machines.claim(injection.target) else { return Ok(false) };
        claim.stop().await?;
        claim.start_after(injection.duration).await;
        Ok(true)
    }

    pub(super) async fn pause(&self, injection: Injection) -> bool {
        let Some(claim) = self.machines.claim(injection.target) else { return false };
        self.cluster.pause(claim.host);
        sleep(injection.duration).await;
        self.cluster.resume(claim.host);
        true
    }

    pub(super) async fn lose_disk(&self, injection: Injection) -> bool {
        let lose = |cluster: &Cluster, host: Host| {
            cluster.power_off(host);
            cluster.wipe(host);
        };
        self.may_lose_data.swap(false, Relaxed) && self.crash(injection, lose).await
    }

    /// Processes that other faults start from now on have the newest format, too.
    pub(super) async fn upgrade(&self, mut injection: Injection) -> Result<(), Failure> {
        self.cluster.set_limit(Limit::Format, FORMATS.max.into());
        self.cluster.set_limit(Limit::RollbackMs, 1_000);
        let mut old = self.machines.servers();
        injection.rng.shuffle(&mut old);
        while let Some(&host) = old.last() {
            if let Some(claim) = self.machines.claim(host) {
                claim.stop().await?;
                claim.start_after(injection.duration).await;
                old.pop();
            } else if !self.machines.servers().contains(&host) {
                old.pop();
            }
            sleep(CLAIM_INTERVAL).await;
        }
        Ok(())
    }
}
