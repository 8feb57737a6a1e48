//! What operators change: members, leaders, the number of shards, and the shards of tenants.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::Method;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{Injection, Nemesis, REDUNDANT_NODES};
use crate::cluster::Host;
use crate::run::admin;
use crate::run::failure::Failure;
use crate::run::machines::Claim;
use crate::run::plan::{chance, pick};

const NODES_MAX: usize = 5;
const SHARDS_MAX: usize = 4;
/// Number of transfers or moves that one fault requests.
const REQUESTS: u32 = 4;
/// Maximum time until the cluster accepts a removal, beyond the longest fault.
const REMOVAL_TIMEOUT: Duration = Duration::from_mins(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const NOT_FOUND: u16 = 404;

impl Nemesis<'_> {
    pub(super) fn join(&self) -> bool {
        let has_room = self.machines.nodes().len() < NODES_MAX;
        if has_room {
            self.machines.add_node();
        }
        has_room
    }

    pub(super) async fn leave(&self, injection: Injection) -> Result<bool, Failure> {
        let Some((id, _claim)) = self.claim_for_removal(injection.target) else { return Ok(false) };
        if self.initial_ids.len() <= self.machines.replicas().max(REDUNDANT_NODES) {
            self.machines.add_node();
        }
        self.remove(id).await.map(|()| true)
    }

    pub(super) async fn replace(&self, injection: Injection) -> Result<bool, Failure> {
        let Some((id, claim)) = self.claim_for_removal(injection.target) else { return Ok(false) };
        if !self.may_lose_data.swap(false, Relaxed) {
            return Ok(false);
        }
        self.cluster.power_off(claim.host);
        self.machines.add_node();
        sleep(injection.duration).await;
        self.remove(id).await.map(|()| true)
    }

    /// Moves tenants to other shards. Some moves are cancelled, and during some the routers lose
    /// replies, so that their retries arrive after the move.
    pub(super) async fn move_tenants(&self, mut injection: Injection) -> bool {
        let (rng, mut is_accepted) = (&mut injection.rng, false);
        for _ in 0..REQUESTS {
            let Ok(status) = admin::status().await else { break };
            let Some(tenant) = rng.choice(&status.tenants) else { break };
            let shards = status.shards.iter().map(|shard| shard.id);
            let others: Vec<_> = shards.filter(|shard| *shard != tenant.shard).collect();
            let Some(shard) = rng.choice(others) else { break };
            let path = format!("tenants/{}/move", tenant.id);
            let to_shard = format!("{path}?shard={shard}");
            is_accepted |= admin::attempt(Method::POST, &to_shard, &json!({})).await;
            if chance(rng, 20) {
                sleep(Duration::from_millis(pick(rng, &[0, 50, 100, 150]))).await;
                admin::attempt(Method::DELETE, &path, &json!({})).await;
            } else if rng.bool() {
                self.break_replies_once(rng).await;
            }
            sleep(injection.duration / REQUESTS).await;
        }
        is_accepted
    }

    /// One node is removed in an episode. It was a member before, and no client uses its router.
    /// If the target has clients, another node takes its place.
    fn claim_for_removal(&self, target: Host) -> Option<(u32, Claim<'_>)> {
        let Host::Node(target) = target else { return None };
        let nodes = &self.plan.config.nodes;
        let has_router = |id: u32| nodes.iter().any(|node| node.id == id && node.listen.is_some());
        let mut candidates = [target].into_iter().chain(self.initial_ids.iter().copied());
        let id = candidates.find(|id| !has_router(*id))?;
        let claim =
            self.machines.claim(Host::Node(id)).filter(|_| self.initial_ids.contains(&id))?;
        self.may_remove_node.swap(false, Relaxed).then_some((id, claim))
    }

    /// Requests a removal until the cluster accepts it.
    pub(super) async fn remove(&self, id: u32) -> Result<(), Failure> {
        self.machines.expect_removal(id);
        let path = format!("cluster/nodes/{id}/remove");
        let deadline = Instant::now() + REMOVAL_TIMEOUT;
        loop {
            let state = match admin::send(Method::POST, &path, &json!({})).await {
                // An earlier request may have succeeded without a response.
                Ok(response) if matches!(response.status, 200..300 | NOT_FOUND) => break,
                Ok(response) => response.text(),
                Err(error) => error.to_string(),
            };
            if Instant::now() >= deadline {
                let state = format!("node {id} cannot be removed: {state}");
                return Err(Failure::NotRecovered { timeout: REMOVAL_TIMEOUT, state });
            }
            sleep(RETRY_INTERVAL).await;
        }
        self.machines.unlist(id);
        Ok(())
    }
}

pub(super) async fn transfer_leaderships(Injection { duration, mut rng, .. }: Injection) -> bool {
    let Ok(status) = admin::status().await else { return false };
    let mut is_accepted = false;
    for _ in 0..REQUESTS {
        let Some(shard) = rng.choice(&status.shards) else { break };
        let path = format!("cluster/shards/{}/transfer", shard.id);
        let to = json!({ "to": rng.choice(&shard.replicas) });
        is_accepted |= admin::attempt(Method::POST, &path, &to).await;
        sleep(duration / REQUESTS).await;
    }
    is_accepted
}

pub(super) async fn add_shard() -> bool {
    let Ok(status) = admin::status().await else { return false };
    let shards = status.shards.len() + 1;
    shards <= SHARDS_MAX
        && admin::attempt(Method::PATCH, "cluster", &json!({ "shards": shards })).await
}
