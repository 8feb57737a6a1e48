//! The state that a ranch reports about itself: the object of `ranch status --json` and of `GET
//! /api/v2/admin/cluster`.

pub use ranch_api::admin::Shard;
use ranch_api::admin::{self, TenantShard, Tolerance};
use serde::Deserialize;

use crate::client::Client;
use crate::error::HarnessError;

/// The state of a cluster, with the questions that tests ask about it.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Cluster {
    pub tenants: Vec<TenantShard>,
    #[serde(flatten)]
    pub status: admin::Cluster,
}

impl std::ops::Deref for Cluster {
    type Target = admin::Cluster;

    fn deref(&self) -> &admin::Cluster {
        &self.status
    }
}

/// The endpoint that reports it.
pub(crate) const TARGET: &str = "/api/v2/admin/cluster";
/// Maximum voters of the meta group.
const META_VOTERS_MAX: usize = 5;

impl Cluster {
    /// Requests the state; `client` must send the admin key.
    pub async fn ask(client: &mut Client) -> Result<Self, HarnessError> {
        client.get(TARGET).await?.parse(TARGET)
    }

    /// Whether every node answers, and all replicas have caught up.
    pub fn is_healthy(&self) -> bool {
        self.nodes.iter().all(|node| node.state != "down")
            && self.shards.iter().all(|shard| shard.lag == Some(0))
    }

    /// Whether the meta group has all its voters in a cluster with this number of nodes. The group
    /// begins with one voter, and does not survive its loss until then.
    pub fn has_meta_voters(&self, nodes: usize) -> bool {
        // With more voters, one zone might have too many of them.
        let is_spread = self.survives_each_zone() == Some(true);
        let is_complete = |meta: &Shard| {
            (is_spread || meta.voters.len() == nodes.min(META_VOTERS_MAX)) && meta.lag == Some(0)
        };
        self.meta.as_ref().is_some_and(is_complete)
    }

    /// Whether every group survives the loss of any zone; `None` with fewer than three zones.
    pub fn survives_each_zone(&self) -> Option<bool> {
        let Tolerance { zones, critical_zones, .. } = self.tolerance.as_ref()?;
        (zones.len() + critical_zones.len() >= 3).then_some(critical_zones.is_empty())
    }

    /// Whether a replaced node is back, but must still wait for its replicas and its vote.
    pub fn has_returning_node(&self) -> bool {
        self.healing.iter().flat_map(|it| &it.nodes).any(|node| node.step == "returning")
    }

    /// Whether the check with this code fails.
    pub fn fails(&self, code: &str) -> bool {
        self.checks.iter().any(|finding| finding.code == code)
    }

    /// Whether no tenant is moving, and none is waiting to move to an added shard.
    pub fn is_grown(&self) -> bool {
        self.growth.is_none() && self.tenant_moves.is_empty()
    }

    /// Number of shards of which a node has a replica.
    pub fn replicas_on(&self, node: u32) -> usize {
        self.shards.iter().filter(|shard| shard.replicas.contains(&node)).count()
    }

    /// Whether exactly these nodes are members, each shard has its replicas, and none is moving.
    pub fn is_complete_on(&self, members: &[u32], replicas: usize) -> bool {
        let there: Vec<u32> = self.nodes.iter().map(|node| node.id).collect();
        let replicas = replicas.min(members.len());
        let complete = self.shards.iter().all(|shard| shard.replicas.len() == replicas);
        there == members && complete && self.moves.is_none()
    }

    /// As [`Self::is_complete_on`], and the numbers of replicas per node differ by at most one.
    pub fn is_settled_on(&self, members: &[u32], replicas: usize) -> bool {
        let shares = members.iter().map(|member| self.replicas_on(*member));
        let spread = shares.clone().max().unwrap_or(0) - shares.min().unwrap_or(0);
        self.is_complete_on(members, replicas) && spread <= 1
    }

    /// Whether only these nodes have replicas and votes, each shard has `replicas` of both, and the
    /// meta group survives a failure.
    pub fn is_redundant_on(&self, living: &[u32], replicas: usize) -> bool {
        let lives = |voter: &String| living.iter().any(|id| voter.starts_with(&format!("{id}.")));
        let has_voters = |group: &Shard, count: usize| {
            group.voters.len() >= count && group.voters.iter().all(lives)
        };
        let is_whole = |shard: &Shard| {
            has_voters(shard, replicas)
                && shard.replicas.len() >= replicas
                && shard.replicas.iter().all(|id| living.contains(id))
        };
        self.meta.as_ref().is_some_and(|meta| has_voters(meta, replicas.min(3)))
            && self.shards.iter().all(is_whole)
    }

    /// The shard of a tenant.
    pub fn shard_of(&self, tenant: &str) -> Option<&Shard> {
        let shard = self.tenants.iter().find(|found| found.id == tenant)?.shard;
        self.shards.iter().find(|found| found.id == shard)
    }

    /// The node that leads a tenant's shard.
    pub fn leader_of(&self, tenant: &str) -> Option<u32> {
        self.shard_of(tenant)?.leader
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(nodes: &[u32], shards: &[&[u32]]) -> Cluster {
        let nodes = nodes.iter().map(|id| {
            serde_json::json!({"id": id, "name": "n", "addr": "a", "state": "up", "version": "1"})
        });
        let shards = shards.iter().map(|replicas| {
            serde_json::json!({"id": 1, "leader": 1, "replicas": replicas, "term": 1, "lag": 0})
        });
        let (nodes, shards): (Vec<_>, Vec<_>) = (nodes.collect(), shards.collect());
        serde_json::from_value(serde_json::json!({"nodes": nodes, "shards": shards, "tenants": []}))
            .unwrap()
    }

    #[test]
    fn settled_means_complete_balanced_and_without_moves() {
        let even = cluster(&[1, 2, 3, 4], &[&[1, 2, 3], &[2, 3, 4], &[3, 4, 1], &[4, 1, 2]]);
        assert!(even.is_settled_on(&[1, 2, 3, 4], 3));
        assert!(!even.is_settled_on(&[1, 2, 3], 3), "a machine too many");
        assert!(!even.is_settled_on(&[1, 2, 3, 4], 5), "one replica is missing");
        let mut moving = even;
        moving.status.moves = Some(admin::Moves::default());
        assert!(!moving.is_settled_on(&[1, 2, 3, 4], 3));
        let uneven = cluster(&[1, 2, 3, 4], &[&[1, 2, 3], &[1, 2, 3], &[1, 2, 3], &[1, 2, 4]]);
        assert_eq!(uneven.replicas_on(4), 1);
        assert!(!uneven.is_settled_on(&[1, 2, 3, 4], 3));
        assert!(cluster(&[1, 2], &[&[1, 2]]).is_settled_on(&[1, 2], 3), "one on each");
    }
}
