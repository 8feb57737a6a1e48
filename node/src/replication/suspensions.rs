//! Suspends the credentials whose end this node has not applied, but can know of: from its own log
//! of the meta group, and, while that log is stuck or far behind, from the nodes that it reaches.
//!
//! See [`ranch_proto::suspensions`]. In a healthy cluster, entries are applied within milliseconds,
//! and nothing here reads the log or asks a node.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use futures_util::future::join_all;
use openraft::storage::RaftLogStorage as _;
use ranch_platform::host;
use ranch_proto::directory::Freshness;
use ranch_proto::schema::LogId;
use ranch_proto::schema::entry::Payload;
use ranch_proto::{GroupId, NodeId};
use ranch_raft::Entry;
use ranch_raft::convert::{entry_to_apply, log_id_to_wire};
use ranch_store::{MetaFeed, MetaPreview};

use super::comparison::{Comparison, SILENCE_TIMEOUT};
use super::freshness::MetaFreshness;
use crate::cluster::Cluster;
use crate::error::NodeError;
use crate::gossip::lagging_nodes::LaggingNodes;
use crate::storage::Storage;
use crate::tasks::{Outcome, Task, TaskError};

/// Time for which an entry must stay unapplied before it is previewed. A revocation may take a
/// second, and so takes effect after two intervals at most.
pub(crate) const LOG_INTERVAL: Duration = Duration::from_millis(200);
/// Time between two requests to the other nodes, and the maximum wait for their replies.
pub(crate) const PEER_INTERVAL: Duration = Duration::from_millis(500);

/// Previews the entries that stay unapplied, and lifts the suspensions of decided entries.
pub(crate) struct PreviewLog {
    storage: Arc<Storage>,
    feed: Arc<MetaFeed>,
    /// The last entry of the log at the previous run.
    last: Option<LogId>,
    /// The applied and the last entry at the latest preview.
    previewed: (Option<LogId>, Option<LogId>),
}

impl PreviewLog {
    pub(crate) const fn new(storage: Arc<Storage>, feed: Arc<MetaFeed>) -> Self {
        Self { storage, feed, last: None, previewed: (None, None) }
    }
}

impl Task for PreviewLog {
    async fn run(&mut self) -> Outcome {
        let (storage, feed) = (&self.storage, &self.feed);
        let (applied, last) = (applied_entry(storage), last_entry(storage));
        feed.update_suspensions(applied, Vec::new());
        let waiting = std::mem::replace(&mut self.last, last);
        let is_stalled = waiting.map(LogId::position) > applied.map(LogId::position);
        if is_stalled && self.previewed != (applied, last) {
            preview_log(storage, feed)
                .await
                .map_err(|error| TaskError::Failed(error.to_string()))?;
            self.previewed = (applied, last);
        }
        Ok(())
    }
}

/// Suspends the credentials that the unapplied entries of the meta group end.
pub(crate) async fn preview_log(storage: &Storage, feed: &Arc<MetaFeed>) -> Result<(), NodeError> {
    let group = GroupId::META;
    let failed = |detail: String| NodeError::ReplicaStopped { group, detail };
    let applied = applied_entry(storage);
    let first = applied.map_or(0, |id| id.index + 1);
    let Some(last) = last_entry(storage).filter(|last| last.index >= first) else { return Ok(()) };
    let (store, own_feed) = (Arc::clone(&storage.store), Arc::clone(feed));
    let preview = host::spawn_blocking(move || MetaPreview::new(&store, &own_feed)).await;
    let mut preview = preview.map_err(|error| failed(error.to_string()))??;
    let reader = storage.log.group(group)?.get_log_reader().await;
    let mut entries = pin!(reader.read_in_parts(first..last.index + 1).await);
    let mut suspensions = Vec::new();
    while let Some(entry) = entries.try_next().await.map_err(|error| failed(error.to_string()))? {
        if let Entry { log_id, payload: Payload::Normal(payload) } = entry_to_apply(&entry) {
            suspensions.extend(preview.run(log_id, payload)?);
        }
    }
    feed.update_suspensions(applied, suspensions);
    Ok(())
}

pub(super) fn applied_entry(storage: &Storage) -> Option<LogId> {
    storage.store.progress(GroupId::META)?.applied_id()
}

/// The last entry of this node's log of the meta group.
pub(crate) fn last_entry(storage: &Storage) -> Option<LogId> {
    storage.log.last_log_id(GroupId::META).as_ref().map(log_id_to_wire)
}

/// Asks the other nodes for the ends of credentials that no leader can send to this node. Without
/// a majority of the meta group, they can still be the majority of a shard.
pub(crate) struct AskPeers {
    cluster: Arc<Cluster>,
    storage: Arc<Storage>,
    freshness: Arc<MetaFreshness>,
    lagging_nodes: Arc<LaggingNodes>,
    /// The epoch of this node's directory, and of the latest one that was compared with it.
    compared: (u64, u64),
}

impl AskPeers {
    pub(crate) const fn new(
        cluster: Arc<Cluster>,
        storage: Arc<Storage>,
        freshness: Arc<MetaFreshness>,
        lagging_nodes: Arc<LaggingNodes>,
    ) -> Self {
        Self { cluster, storage, freshness, lagging_nodes, compared: (0, 0) }
    }

    /// Ignores nodes that do not reply. The next call asks them again. Only one caller at a time
    /// `may_wait` for a long reply, because it sets and clears the directory's `outdated`.
    pub(crate) async fn ask(&mut self, only: Option<NodeId>, may_wait: bool) {
        let (cluster, storage) = (&*self.cluster, &*self.storage);
        let own_epoch = cluster.feed.directory().read().epoch;
        if own_epoch == 0 {
            return;
        }
        if self.compared.0 != own_epoch {
            // The directory may have gained a key that the other nodes have ended since.
            self.compared = (own_epoch, own_epoch);
        }
        let since = self.compared.1;
        let peers = cluster.peers().into_iter();
        let peers = peers.filter(|node| cluster.is_connected(*node));
        let peers = peers.filter(|node| only.is_none_or(|only| only == *node));
        let ask = |node| async move {
            let mut comparison = Comparison::new(node, since);
            comparison.read_briefly(cluster, cluster.links.timeout(node, PEER_INTERVAL)).await;
            if comparison.is_complete() {
                (comparison.suspend_ended(cluster, storage).await, None)
            } else {
                (0, Some(comparison))
            }
        };
        let (epochs, unfinished): (Vec<_>, Vec<_>) =
            join_all(peers.map(ask)).await.into_iter().unzip();
        self.compared.1 = epochs.into_iter().fold(since, u64::max);
        // A node that needs longer to tell its changes may have revoked any key.
        let ahead = unfinished.into_iter().flatten().max_by_key(Comparison::epoch);
        if let Some(mut ahead) = ahead.filter(|it| may_wait && it.epoch() > self.compared.1) {
            complete(cluster, &mut ahead).await;
            self.compared.1 = self.compared.1.max(ahead.suspend_ended(cluster, storage).await);
            cluster.feed.set_outdated(None);
        }
    }
}

impl Task for AskPeers {
    async fn run(&mut self) -> Outcome {
        let freshness = self.cluster.directory().freshness;
        if freshness == Freshness::Unconfirmed || self.freshness.is_stuck() {
            // Until the node's start has ended, `MetaFreshness::confirm` waits for long replies.
            self.ask(None, freshness != Freshness::Behind).await;
        } else if freshness == Freshness::Current
            && let Some(leader) = leader_that_reports_lag(&self.cluster, &self.lagging_nodes)
        {
            self.ask(Some(leader), true).await;
        }
        Ok(())
    }
}

/// The meta group's leader, if it says that this node is catching up. That can take minutes.
fn leader_that_reports_lag(cluster: &Cluster, lagging_nodes: &LaggingNodes) -> Option<NodeId> {
    let leader = cluster.leaders.table().leader(GroupId::META)?;
    lagging_nodes.reported_by(leader).contains(&cluster.node.0).then_some(leader)
}

/// Refuses all keys, and continues a comparison until it is complete, or this node has caught up,
/// or has lost the other node.
async fn complete(cluster: &Cluster, comparison: &mut Comparison) {
    let (node, epoch) = (comparison.node, comparison.epoch());
    let reason = format!(
        "this node lacks the current cluster metadata: its log is behind, and node {node} is \
         still sending its revocations"
    );
    tracing::warn!("{reason}; its router accepts no key meanwhile");
    cluster.feed.set_outdated(Some(reason));
    let is_behind = || cluster.feed.directory().read().epoch < epoch;
    loop {
        comparison.read(cluster, SILENCE_TIMEOUT, |_| !is_behind()).await;
        if comparison.is_complete() || !is_behind() || !cluster.is_connected(node) {
            return;
        }
        tokio::time::sleep(PEER_INTERVAL).await;
    }
}
