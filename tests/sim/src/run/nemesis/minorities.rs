//! Faults that leave each group a well-connected majority, but make it hard to find or to use.

use std::ops::RangeInclusive;
use std::time::Duration;

use http::Method;
use tokio::time::{sleep, timeout};

use super::links::{Effect, between, from_to};
use super::{Injection, LEADER_TIMEOUT, Nemesis, REDUNDANT_NODES};
use crate::cluster::Host;
use crate::run::commits::CATCH_UP_PAUSE_MAX;
use crate::run::failure::Failure;
use crate::run::plan::{chance, milliseconds, pick};
use crate::run::rare_paths::{FORMER_LEADER_RETURNS, SHARD_ON_SMALLER_SIDE};
use crate::run::{admin, users};

/// Rates of a slow link, in bytes per second: 1 to 2 Mbit/s.
const SLOW_BYTES_PER_S: RangeInclusive<u64> = 125_000..=250_000;
/// Time that packets wait in the queue of a busy slow link.
const SLOW_QUEUE_MS: RangeInclusive<u64> = 250..=450;
/// Sizes of the files in a backlog, in bytes.
const BACKLOG_FILE_BYTES: [u64; 3] = [32 << 10, 128 << 10, 400 << 10];
/// Time in which the other nodes replace a leader that has lost power.
const ELECTION_TIME: Duration = Duration::from_secs(2);

impl Nemesis<'_> {
    /// The nodes of the users' shard, beginning with its leader. Empty if they are not known.
    async fn nodes_of_users(&self) -> Vec<Host> {
        let status = timeout(LEADER_TIMEOUT, admin::status()).await.ok().and_then(Result::ok);
        let Some(shard) = status.as_ref().and_then(|it| it.shard_of(users::TENANT)) else {
            return Vec::new();
        };
        let mut ids = shard.replicas.clone();
        ids.sort_by_key(|id| Some(*id) != shard.leader);
        ids.into_iter().map(Host::Node).collect()
    }

    /// Cuts the largest minority of the nodes and some routers off from all other servers. With
    /// five nodes, it often has the majority of the users' shard. Otherwise, it often has their
    /// first router.
    pub(super) async fn split(&self, Injection { duration, mut rng, .. }: Injection) -> bool {
        let (of_users, mut nodes) = (self.nodes_of_users().await, self.machines.nodes());
        let (count, router) =
            (nodes.len().saturating_sub(1) / 2, self.choose_user_router(&mut rng));
        let takes_shard = count > of_users.len() / 2 && chance(&mut rng, 70);
        rng.shuffle(&mut nodes);
        if takes_shard {
            nodes.sort_by_key(|node| (*node == router, !of_users.contains(node)));
        } else {
            nodes.sort_by_key(|node| *node != router);
        }
        let mut minority = nodes[..count].to_vec();
        let replicas = of_users.iter().filter(|node| minority.contains(node)).count();
        self.counts.add(SHARD_ON_SMALLER_SIDE, (replicas > of_users.len() / 2).into());
        let is_cut_off = |host: &Host| if *host == router { !takes_shard } else { rng.bool() };
        minority.extend(self.machines.routers().into_iter().filter(is_cut_off));
        let mut others = self.machines.servers();
        others.retain(|host| !minority.contains(host));
        self.links.cut(between(&minority, &others), duration).await;
        nodes.len() >= REDUNDANT_NODES
    }

    /// A node of the users' shard misses more than its slow link carries in the time of the fault.
    /// The cluster must have no other fault.
    pub(super) async fn return_slowly(&self, mut injection: Injection) -> Result<bool, Failure> {
        let (nodes, rng) = (self.nodes_of_users().await, &mut injection.rng);
        let is_leader = chance(rng, 75);
        let claim = nodes.get(usize::from(!is_leader)).and_then(|node| self.machines.claim(*node));
        let (Some(claim), Some(commits)) = (claim, self.load.commits()) else { return Ok(false) };
        self.cluster.power_off(claim.host);
        sleep(ELECTION_TIME).await;

        let (bytes_per_s, file_bytes) = (rng.u64(SLOW_BYTES_PER_S), pick(rng, &BACKLOG_FILE_BYTES));
        for number in 0..=bytes_per_s * injection.duration.as_secs() / file_bytes {
            let mut file = vec![0; file_bytes as usize];
            rng.fill(&mut file);
            let target = format!("/api/v2/files/backlog/{number}?tenant={}", users::TENANT);
            let sent = admin::client().send(Method::PUT, &target, &[], file).await;
            let response = sent.map_err(ranch_chaos::HarnessError::from)?;
            if response.status != 200 {
                return Err(admin::unexpected(&Method::PUT, &target, &response));
            }
        }

        self.counts.add(FORMER_LEADER_RETURNS, is_leader.into());
        let links = from_to(&self.machines.servers(), &[claim.host]);
        let effect = Effect::Throttle { bytes_per_s, queue: milliseconds(rng, SLOW_QUEUE_MS) };
        let slow = async {
            let slow_link = self.links.hold((links, effect), injection.duration);
            tokio::join!(slow_link, claim.start_after(Duration::ZERO));
        };
        commits.expect_during(CATCH_UP_PAUSE_MAX, slow).await.map(|()| true)
    }
}
