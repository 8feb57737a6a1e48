//! [`Shards`] for a router outside of any node. All requests use links. The directory and the
//! leaders come from the watch stream of one node; if it ends, the router follows another node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_proto::directory::SharedDirectory;
use ranch_proto::ids::NodeId;
use ranch_proto::refusal::ShardError;
use ranch_proto::schema::{NodeStatusReply, Reply, Request};
use ranch_proto::shards::{AnyShards, LeaderTable, Shards};
use tokio::sync::watch;

use super::follower::Follower;
use super::nearest_node::NearestNode;
use super::{LeaderLinks, LinkOptions, Links};

pub struct RemoteShards {
    links: Arc<Links>,
    leader_links: LeaderLinks,
    directory: SharedDirectory,
    leaders: Arc<LeaderTable>,
    epochs: watch::Receiver<u64>,
    nearest: Arc<NearestNode>,
    follower: tokio::task::JoinHandle<()>,
}

impl RemoteShards {
    /// Connects to the ranch of these nodes and follows its directory.
    #[must_use]
    pub fn start(nodes: &[(NodeId, String)], options: LinkOptions) -> Self {
        let links = Arc::new(Links::new(options));
        for (node, addr) in nodes {
            links.add_peer(*node, addr);
        }
        let (epoch, epochs) = watch::channel(0);
        let directory = SharedDirectory::default();
        let leaders = Arc::new(LeaderTable::default());
        let nearest = Arc::new(NearestNode::default());
        let follower = Follower::new(&links, &directory, &leaders, &nearest, epoch);
        let leader_links =
            LeaderLinks::new(Arc::clone(&links), Arc::clone(&directory), Arc::clone(&leaders));
        let follower = tokio::spawn(follower.run());
        Self { links, leader_links, directory, leaders, epochs, nearest, follower }
    }

    #[must_use]
    pub fn links(&self) -> Arc<Links> {
        Arc::clone(&self.links)
    }

    /// Erases the type, so that the request path is compiled in this crate, not in the caller's.
    #[inline(never)]
    pub fn into_any(self) -> AnyShards {
        AnyShards::new(Arc::new(self))
    }
}

impl Drop for RemoteShards {
    fn drop(&mut self) {
        self.follower.abort();
    }
}

impl Shards for RemoteShards {
    fn call(
        &self,
        node: NodeId,
        mut request: Request,
        deadline: Instant,
    ) -> impl Future<Output = Result<Reply, ShardError>> + Send {
        if let Some(call) = &mut request.record_call {
            call.origin = self.nearest.id();
        }
        self.leader_links.call(node, request, deadline)
    }

    async fn node_status(
        &self,
        node: NodeId,
        deadline: Instant,
    ) -> Result<NodeStatusReply, ShardError> {
        self.links.node_status(node, deadline).await
    }

    fn round_trip(&self, node: NodeId) -> Option<Duration> {
        self.links.round_trip(node)
    }

    fn round_trip_max(&self, node: NodeId) -> Option<Duration> {
        self.links.round_trip_max(node)
    }

    fn directory(&self) -> &SharedDirectory {
        &self.directory
    }

    fn leaders(&self) -> &Arc<LeaderTable> {
        &self.leaders
    }

    fn epochs(&self) -> watch::Receiver<u64> {
        self.epochs.clone()
    }
}
