//! Decides when routers may use the directory of a node that has started.
//!
//! The stored directory can lack any number of changes, and a node without data replays all of
//! them. Such a directory would reject valid keys and accept revoked ones.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::select_all;
use ranch_proto::directory::Freshness;
use ranch_proto::schema::{Request, reply, request};
use ranch_proto::{GroupId, NodeId, ReplicaId, ShardError};
use tokio::time::timeout;

use super::failure_detector::is_leader_alive;
use super::suspensions::AskPeers;
use crate::cluster::Cluster;
use crate::gossip::disk_admission::DiskAdmission;
use crate::replicas::groups::Groups;
use crate::server::client::NodeClient;

/// Time after which routers may use the stored directory if this node cannot catch up, because it
/// has no leader of the meta group or no disk space. Shards with a majority are then served.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between two requests to one node.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The handle for checking that this node's cluster metadata is up to date, or waiting for that.
pub(crate) struct MetaFreshness {
    cluster: Arc<Cluster>,
    groups: Arc<Groups>,
    admission: Arc<DiskAdmission>,
    client: NodeClient,
}

impl MetaFreshness {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        groups: Arc<Groups>,
        admission: Arc<DiskAdmission>,
        client: NodeClient,
    ) -> Self {
        Self { cluster, groups, admission, client }
    }

    /// Raises the freshness of the directory, and returns when it is current.
    pub(crate) async fn confirm(&self, own_replica: ReplicaId, mut peers: AskPeers) {
        let feed = &self.cluster.feed;
        let epoch = loop {
            match timeout(LEADER_TIMEOUT, self.current_epoch()).await {
                Ok(epoch) => break epoch,
                Err(_) => self.use_stored_directory(own_replica, &mut peers).await,
            }
        };
        let mut epochs = feed.epochs();
        while timeout(LEADER_TIMEOUT, epochs.wait_for(|applied| *applied >= epoch)).await.is_err() {
            if self.is_stuck() {
                self.use_stored_directory(own_replica, &mut peers).await;
            }
        }
        feed.set_freshness(Freshness::Current);
    }

    async fn use_stored_directory(&self, own_replica: ReplicaId, peers: &mut AskPeers) {
        let feed = &self.cluster.feed;
        // A directory that does not list this replica is from the middle of a replay, so routers
        // must not use it.
        let is_admitted =
            feed.directory().read().replica_on(own_replica.node()) == Some(own_replica);
        let is_behind = feed.directory().read().freshness == Freshness::Behind;
        if is_admitted && self.groups.meta().is_some() && is_behind {
            peers.ask(None, true).await;
            feed.set_freshness(Freshness::Unconfirmed);
        }
    }

    /// Whether this node has no leader of the meta group, or no disk space for its entries.
    pub(crate) fn is_stuck(&self) -> bool {
        // A leader that has restarted is connected, but does not lead any more.
        let has_leader =
            self.groups.meta().is_some_and(|meta| is_leader_alive(&self.cluster, meta.core()));
        !has_leader || !self.receives_changes() || self.admission.admit_entries(false).is_err()
    }

    /// Whether changes of the directory reach this node.
    pub(crate) fn receives_changes(&self) -> bool {
        let Some(meta) = self.groups.meta() else { return false };
        match meta.core().leader().1 {
            Some(leader) if leader == self.cluster.node => !meta.core().status().lost_majority,
            Some(leader) => self.cluster.is_connected(leader),
            None => false,
        }
    }

    /// Waits until the directory has every change that was acknowledged before this call.
    pub(crate) async fn catch_up(&self) -> Result<(), ShardError> {
        let epoch = self.leader_epoch(self.cluster.node).await?;
        let mut epochs = self.cluster.feed.epochs();
        let applied = timeout(LEADER_TIMEOUT, epochs.wait_for(|applied| *applied >= epoch)).await;
        if applied.is_ok_and(|applied| applied.is_ok()) {
            Ok(())
        } else {
            Err(ShardError::unavailable("the directory of this node is behind"))
        }
    }

    /// An epoch that includes every change acknowledged before. Asks all known nodes, which relay
    /// the request to the leader: it may have joined after this node's configuration was written.
    async fn current_epoch(&self) -> u64 {
        let nodes = self.cluster.peers().into_iter().chain([self.cluster.node]);
        let ask = |node| async move {
            loop {
                if let Ok(epoch) = self.leader_epoch(node).await {
                    return epoch;
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        select_all(nodes.map(|node| Box::pin(ask(node)))).await.0
    }

    async fn leader_epoch(&self, node: NodeId) -> Result<u64, ShardError> {
        let body = Some(request::Body::Members(true));
        let request = Request { group: GroupId::META.0, body, relay: true, ..Request::default() };
        match self.client.call(node, request, Instant::now() + LEADER_TIMEOUT).await? {
            reply::Body::Members(members) => Ok(members.epoch),
            _ => Err(ShardError::invalid("not a list of members")),
        }
    }
}
