//! The status of the cluster, as far as a restart depends on it.

use std::ops::Deref;

use futures_util::future::LocalBoxFuture;
use ranch_api::admin::{Cluster, Shard};
use ranch_http_client::api::admin;
use ranch_http_client::{ClientError, Http};
use ranch_platform::plural::counted_as;

pub use ranch_api::admin::Node;

/// Maximum entries that a replica may lack while another node is stopped.
const LAG_MAX: u64 = 1_000;

/// The status of the cluster at one moment.
#[derive(Debug)]
pub struct ClusterStatus(Cluster);

impl Deref for ClusterStatus {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.0
    }
}

impl ClusterStatus {
    /// Requests the status from a router.
    #[inline(never)]
    pub fn ask(http: &Http) -> LocalBoxFuture<'_, Result<Self, ClientError>> {
        Box::pin(async move {
            admin::cluster(http, "asking for the state of the ranch").await.map(Self)
        })
    }

    /// The node with this name.
    pub fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == name)
    }
}

/// The reason why no node may be stopped now, if there is one.
pub fn blocking_reason(cluster: &Cluster) -> Option<String> {
    if let Some(problem) = cluster.upgrade_blocker() {
        return Some(problem.to_owned());
    }
    let behind = |shard: &&Shard| shard.leader.is_none() || shard.lag > Some(LAG_MAX);
    let groups = cluster.shards.iter().chain(&cluster.meta);
    let behind = groups.filter(behind).count();
    let shards = counted_as(behind, "shard has", "shards have");
    (behind > 0).then(|| format!("{shards} a replica that is behind, or no leader"))
}
