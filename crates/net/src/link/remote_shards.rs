//! [`Shards`] for a router outside of any node. All requests use links. The directory and the
//! leaders come from the watch stream of one node; if it ends, the router follows another node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_proto::directory::{Directory, Freshness, SharedDirectory};
use ranch_proto::ids::NodeId;
use ranch_proto::refusal::ShardError;
use ranch_proto::schema::{NodeStatusReply, Reply, Request, WatchEvent, record};
use ranch_proto::shards::{AnyShards, LeaderTable, Shards};
use ranch_proto::suspensions::Suspensions;
use tokio::sync::watch;

use super::nearest_node::NearestNode;
use super::{ConfirmedReads, LinkOptions, Links, warn_refused};

/// Delay between attempts to follow a node.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Time without an event after which the router follows another node. Nodes send empty events to
/// keep the stream alive.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);

pub struct RemoteShards {
    links: Arc<Links>,
    reads: ConfirmedReads,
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
        let follower = Follower {
            nearest: Arc::clone(&nearest),
            links: Arc::clone(&links),
            directory: Arc::clone(&directory),
            leaders: Arc::clone(&leaders),
            epoch,
            last_events: BTreeMap::new(),
        };
        let reads =
            ConfirmedReads::new(Arc::clone(&links), Arc::clone(&directory), Arc::clone(&leaders));
        let follower = tokio::spawn(follower.run());
        Self { links, reads, directory, leaders, epochs, nearest, follower }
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
        self.reads.call(node, request, deadline)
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

/// The task that keeps the directory, the leaders and the nearest node up to date.
struct Follower {
    links: Arc<Links>,
    directory: SharedDirectory,
    leaders: Arc<LeaderTable>,
    epoch: watch::Sender<u64>,
    nearest: Arc<NearestNode>,
    /// When each node last sent an event.
    last_events: BTreeMap<NodeId, Instant>,
}

impl Follower {
    async fn run(mut self) {
        let mut turn = fastrand::usize(..);
        loop {
            let mut peers = self.links.peers();
            peers.sort();
            turn = turn.wrapping_add(1);
            if let Some((node, _)) = peers.get(turn % peers.len().max(1)) {
                self.follow(*node).await;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Follows one node until its stream ends or is silent for too long.
    async fn follow(&mut self, node: NodeId) {
        // Any node will do, because each has the whole directory. If nodes have exchanged their
        // addresses, this is how the router learns the new ones.
        let Ok(mut client) = self.links.any_client(node).await else { return };
        let epoch = self.directory.read().epoch;
        let mut request = self.links.options().watch_request(epoch);
        let ages = self.last_events.iter().map(|(id, at)| (id.0, at.elapsed().as_millis() as u64));
        request.followed_ms_ago = ages.collect();
        let opened = tokio::time::timeout(SILENCE_TIMEOUT, client.watch(request)).await;
        let mut events = match opened {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => {
                warn_refused(node, &status);
                tracing::debug!(%node, "cannot watch the directory: {status}");
                return;
            }
            Err(_) => return,
        };
        while let Ok(Ok(Some(event))) =
            tokio::time::timeout(SILENCE_TIMEOUT, events.message()).await
        {
            self.last_events.insert(node, Instant::now());
            self.apply(event);
            self.nearest.update(&self.links);
        }
    }

    fn apply(&self, mut event: WatchEvent) {
        event.leaders.iter().for_each(|leader| self.leaders.learn_from(leader));
        let mut directory = self.directory.write();
        if update_suspensions(&mut directory.suspensions, &mut event) {
            // Subscribers read the directory, so they wait until the whole event is applied.
            self.epoch.send_modify(|_| ());
        }
        let was_current = directory.is_usable() && directory.freshness == Freshness::Current;
        let is_current = was_current || !event.unconfirmed;
        let has_records = event.full || !event.records.is_empty();
        if event.epoch < directory.epoch || (!has_records && is_current == was_current) {
            return;
        }
        if event.full {
            let suspensions = std::mem::take(&mut directory.suspensions);
            *directory = Directory::default();
            directory.suspensions = suspensions;
        }
        directory.freshness = if is_current { Freshness::Current } else { Freshness::Unconfirmed };
        for record in event.records {
            self.update_peers(&record);
            directory.apply(record);
        }
        directory.epoch = event.epoch;
        if let Some(cluster) = &directory.cluster {
            self.links.options().cluster_id.write().clone_from(&cluster.cluster_id);
        }
        drop(directory);
        self.epoch.send_replace(event.epoch);
    }

    /// Adds or removes the links to a node when its record changes.
    fn update_peers(&self, record: &ranch_proto::schema::Record) {
        if let Some(record::Entity::RemovedNode(node)) = &record.entity {
            // The configuration of this router may still list the removed node.
            self.links.remove_peer(NodeId(node.id));
        }
        let Some(record::Entity::Node(node)) = &record.entity else { return };
        if record.removed {
            self.links.remove_peer(NodeId(node.id));
        } else {
            self.links.add_peer(NodeId(node.id), &node.addr);
        }
    }
}

/// Returns whether anything has changed. A suspension stays if the router turns to a node that
/// lacks its entry, so that a revoked key does not return.
fn update_suspensions(known: &mut Suspensions, event: &mut WatchEvent) -> bool {
    event.suspensions.take().is_some_and(|list| known.update(list.applied, list.all))
}
