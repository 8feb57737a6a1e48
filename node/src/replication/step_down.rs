//! Gives up leaderships while bad links separate this node from a majority.
//!
//! A leader steps down only for a successor that has just measured much faster links to a majority.
//! If the whole network is slow, there is no such node, and so no election. See decision 075.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_groups::GroupCore;
use ranch_net::link::Lane;
use ranch_platform::backoff::doubled;
use ranch_proto::schema::{FindFastLinks, Request, TransferRequest, reply, request};
use ranch_proto::{NodeId, ReplicaId};
use ranch_raft::convert::vote_to_wire;
use ranch_raft::group::{TransferError, Urgency};

use super::link_probes::{REPLY_TIMEOUT, ROUND};
use super::transfer_leadership::{Leaderships, Successors};
use crate::cluster::Cluster;
use crate::gossip::link_health::LinkHealth;
use crate::replicas::groups::Groups;
use crate::tasks::{Outcome, Task};

/// Factor by which a successor's links must be faster. Among equal links, the leader's are a few
/// times slower because they carry the load.
const SPEEDUP_MIN: u32 = 8;
/// Pause after a search for successors. It doubles while the voters answer, but none is better.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(4);

/// For each candidate, the ids of the nodes to which it has fast links.
type Offers = BTreeMap<NodeId, Vec<u32>>;

pub(crate) struct StepDown {
    cluster: Arc<Cluster>,
    groups: Arc<Groups>,
    leaderships: Arc<Leaderships>,
    link_health: Arc<LinkHealth>,
    retry: Duration,
}

impl StepDown {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        groups: Arc<Groups>,
        leaderships: Arc<Leaderships>,
        link_health: Arc<LinkHealth>,
    ) -> Self {
        Self { cluster, groups, leaderships, link_health, retry: RETRY_MIN }
    }
}

impl Task for StepDown {
    async fn run(&mut self) -> Outcome {
        let mut groups = self.cut_off_groups();
        if !groups.is_empty() {
            self.link_health.mark_unfit(Instant::now());
        }
        groups.retain(GroupCore::is_leader);
        if groups.is_empty() {
            self.retry = RETRY_MIN;
            return Ok(());
        }
        let offers = self.collect_offers(&groups).await;
        join_all(groups.iter().map(|core| self.hand_over(core, &offers))).await;
        tokio::time::sleep(self.retry).await;
        if !offers.is_empty() {
            self.retry = doubled(self.retry, 1, RETRY_MAX);
        }
        Ok(())
    }
}

impl StepDown {
    /// The groups in which this node is connected to a majority, but only by using a bad link.
    fn cut_off_groups(&self) -> Vec<GroupCore> {
        let health = &self.link_health;
        if health.bad_links().is_empty() {
            return Vec::new();
        }
        let is_connected = |node| self.cluster.is_reachable(node);
        let is_good = |node| is_connected(node) && health.bad_rounds(node).is_none();
        let mut groups = self.groups.cores();
        groups.retain(|core| is_majority(core, is_connected) && !is_majority(core, is_good));
        groups
    }

    /// Asks the other voters of these groups to probe the links among themselves.
    async fn collect_offers(&self, groups: &[GroupCore]) -> Offers {
        let voters = groups
            .iter()
            .flat_map(|core| self.leaderships.successors(core.group(), Successors::Any));
        let nodes: BTreeSet<_> = voters.map(ReplicaId::node).collect();
        let rounds = nodes.iter().filter_map(|node| self.link_health.bad_rounds(*node)).min();
        // A throttled node is rarely connected to all voters at the same time.
        let voters =
            groups.iter().flat_map(|core| core.status().voters).map(|id| ReplicaId(id).node());
        let others: BTreeSet<_> = voters.filter(|node| *node != self.cluster.node).collect();
        let body = &request::Body::FindFastLinks(FindFastLinks {
            nodes: others.iter().map(|node| node.0).collect(),
            within_ms: (ROUND * rounds.unwrap_or(0) / SPEEDUP_MIN).as_millis() as u32,
        });
        let offers = nodes.into_iter().map(|node| async move {
            let request = Request { body: Some(body.clone()), ..Request::default() };
            let reply::Body::FastLinks(fast) = self.ask(node, request).await? else { return None };
            Some((node, fast.nodes))
        });
        join_all(offers).await.into_iter().flatten().collect()
    }

    async fn hand_over(&self, core: &GroupCore, offers: &Offers) {
        let (group, metrics) = (core.group(), core.metrics());
        let can_lead = |voter: &ReplicaId| {
            let Some(fast) = offers.get(&voter.node()) else { return false };
            is_majority(core, |node| node == voter.node() || fast.contains(&node.0))
        };
        // A candidate with a shorter log might not get the others' votes.
        let matched = |voter: &ReplicaId| *metrics.replication.as_ref()?.get(&voter.0)?;
        let candidates =
            self.leaderships.successors(group, Successors::Any).into_iter().filter(can_lead);
        let Some(to) = candidates.rev().max_by_key(matched) else { return };
        tracing::warn!(
            %group, %to, "stepping down, because large messages do not reach a majority"
        );
        let transferred =
            self.leaderships.transfer_to_first(group, vec![to], Urgency::Immediate).await;
        if let Err(Some(TransferError::Lagging { .. } | TransferError::Busy { .. })) = transferred {
            // The last entries may never arrive, so the successor stands for election without them.
            // As in any election, it wins only if it has all committed entries.
            let from = Some(vote_to_wire(&metrics.vote));
            let body =
                Some(request::Body::Transfer(TransferRequest { from, to: to.0, last: None }));
            let (group, target, from) = (group.0, to.0, core.replica().0);
            self.ask(to.node(), Request { group, target, from, body, ..Request::default() }).await;
        }
    }

    /// Uses the control lane, which still works. After a failure, the next run tries again.
    async fn ask(&self, node: NodeId, request: Request) -> Option<reply::Body> {
        let links = &self.cluster.links;
        let deadline = Instant::now() + 2 * links.timeout(node, REPLY_TIMEOUT);
        links.get(node, Lane::Control)?.call(request, deadline).await.ok()?.body
    }
}

fn is_majority(core: &GroupCore, includes: impl Fn(NodeId) -> bool) -> bool {
    core.metrics().membership_config.get_joint_config().iter().all(|voters| {
        voters.iter().filter(|id| includes(ReplicaId(**id).node())).count() * 2 > voters.len()
    })
}
