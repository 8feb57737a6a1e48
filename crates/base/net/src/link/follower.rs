//! Keeps a stand-alone router's directory, leaders, nearest node and time up to date, from the
//! watch stream of one node at a time.
//!
//! A node sends its events in rounds, and a round's last event leaves the router with all that the
//! node knows. Nodes complete rounds even if the meta group has no leader. A router that reaches
//! the cluster but completes no round may lack revocations, so it marks its directory as outdated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_platform::agreed_time::TimeFollower;
use ranch_proto::directory::{Freshness, SharedDirectory, Update, WatchReceiver};
use ranch_proto::ids::NodeId;
use ranch_proto::schema::{Record, WatchEvent, record::Entity};
use ranch_proto::shards::LeaderTable;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

use super::nearest_node::NearestNode;
use super::{Links, warn_refused};

/// Delay between attempts to follow a node.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Time without an event after which the router follows another node. Nodes send empty events to
/// keep the stream alive.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time in contact with the cluster after which a directory is outdated, unless a round ends. It
/// allows for one silent node, and for the seconds in which a starting node refuses routers.
const ROUND_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which a directory is outdated if a round's changes are still arriving, on a LAN.
const BACKLOG_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a watch stream has ended, or has not begun.
#[derive(Debug, thiserror::Error)]
enum Interruption {
    #[error("cannot be reached")]
    Unreachable,
    #[error("has been silent for {} s", SILENCE_TIMEOUT.as_secs())]
    Silent,
    #[error("has ended its stream")]
    Ended,
    #[error("is behind another node")]
    Behind,
    #[error("does not send it: {}", status.message())]
    Failed { status: Status },
}

pub(super) struct Follower {
    links: Arc<Links>,
    directory: SharedDirectory,
    leaders: Arc<LeaderTable>,
    nearest: Arc<NearestNode>,
    epoch: watch::Sender<u64>,
    receiver: WatchReceiver,
    /// When an event last came from each node's address.
    last_events: BTreeMap<NodeId, Instant>,
    /// When each node last sent an event. A survivor at a lost node's address must not refute a
    /// recovery.
    last_heard: BTreeMap<NodeId, Instant>,
    /// Since when the router has reached the cluster without completing a round.
    waiting_since: Option<Instant>,
    /// When the current stream's unfinished round began.
    round_began: Option<Instant>,
    /// The node that has last completed a round, unless it has failed to answer since.
    last_source: Option<NodeId>,
    /// The highest epoch of a partial copy. A directory with a lower one is outdated.
    copied_epoch: u64,
}

impl Follower {
    pub(super) fn new(
        links: &Arc<Links>,
        directory: &SharedDirectory,
        leaders: &Arc<LeaderTable>,
        nearest: &Arc<NearestNode>,
        epoch: watch::Sender<u64>,
    ) -> Self {
        Self {
            links: Arc::clone(links),
            directory: Arc::clone(directory),
            leaders: Arc::clone(leaders),
            nearest: Arc::clone(nearest),
            epoch,
            receiver: WatchReceiver::default(),
            last_events: BTreeMap::new(),
            last_heard: BTreeMap::new(),
            waiting_since: None,
            round_began: None,
            last_source: None,
            copied_epoch: 0,
        }
    }

    pub(super) async fn run(mut self) {
        let mut turn = fastrand::usize(..);
        // Consecutive attempts that no node has answered.
        let mut unanswered = 0;
        loop {
            let mut peers = self.links.peers();
            peers.sort();
            // Without a meta leader, every stream ends soon. Several silent nodes in a row must not
            // keep the router from one that answers.
            let node = self.last_source.filter(|_| unanswered > 0).or_else(|| {
                turn = turn.wrapping_add(1);
                peers.get(turn % peers.len().max(1)).map(|(node, _)| *node)
            });
            if let Some(node) = node {
                let last_event = self.last_events.get(&node).copied();
                let interruption = self.follow(node).await;
                let has_answered = matches!(interruption, Interruption::Failed { .. })
                    || self.last_events.get(&node).copied() != last_event;
                self.last_source.take_if(|source| *source == node && !has_answered);
                unanswered = if has_answered { 0 } else { unanswered + 1 };
                if has_answered || self.links.reaches_any() {
                    self.await_round(|| format!("node {node} {interruption}"));
                } else if unanswered >= peers.len() {
                    // No request succeeds now. Those that wait for the cluster may go on waiting.
                    self.waiting_since = None;
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Follows one node until its stream ends or is silent for too long.
    async fn follow(&mut self, node: NodeId) -> Interruption {
        // Any node will do, because each has the whole directory. If nodes have exchanged their
        // addresses, this is how the router learns the new ones.
        let Ok(mut client) = self.links.any_client(node).await else {
            return Interruption::Unreachable;
        };
        let epoch = self.directory.read().epoch;
        let mut request = self.receiver.begin(self.links.options().watch_request(epoch));
        let ages = self.last_heard.iter().map(|(id, at)| (id.0, at.elapsed().as_millis() as u64));
        request.followed_ms_ago = ages.collect();
        let mut events = match timeout(SILENCE_TIMEOUT, client.watch(request)).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => {
                warn_refused(node, &status);
                return Interruption::Failed { status };
            }
            Err(_) => return Interruption::Silent,
        };
        self.round_began = None;
        let mut time = TimeFollower::default();
        loop {
            match timeout(SILENCE_TIMEOUT, events.message()).await {
                Ok(Ok(Some(event))) => {
                    if let Some(reading) = event.time {
                        time.receive(reading);
                    }
                    let ends_round = event.suspensions.is_some();
                    self.receive(node, event);
                    if ends_round && self.directory.read().epoch < self.copied_epoch {
                        return Interruption::Behind;
                    }
                }
                Ok(Ok(None)) => return Interruption::Ended,
                Ok(Err(status)) => return Interruption::Failed { status },
                Err(_) => return Interruption::Silent,
            }
        }
    }

    fn receive(&mut self, node: NodeId, mut event: WatchEvent) {
        self.last_events.insert(node, Instant::now());
        let sender = if event.sender == 0 { node } else { NodeId(event.sender) };
        self.last_heard.insert(sender, Instant::now());
        event.leaders.iter().for_each(|leader| self.leaders.learn_from(leader));
        event.records.iter().for_each(|record| self.learn_addresses(record));
        let update = self.receiver.receive(&mut event, &self.directory.read());
        if event.suspensions.is_some() {
            (self.waiting_since, self.round_began, self.last_source) = (None, None, Some(node));
        } else if event.page.as_ref().is_some_and(|page| !page.is_last) {
            // The router is far behind, and the missing pages may have any revocation.
            self.copied_epoch = self.copied_epoch.max(event.epoch);
            self.mark_outdated(format!("node {node} is still sending a new copy"));
        } else {
            let began = *self.round_began.get_or_insert_with(Instant::now);
            if began.elapsed() >= self.links.timeout(node, BACKLOG_TIMEOUT) {
                self.mark_outdated(format!("node {node} is still sending missed changes"));
            }
        }
        self.apply(update, event);
        self.nearest.update(&self.links);
    }

    fn apply(&self, update: Option<Update>, event: WatchEvent) {
        let mut directory = self.directory.write();
        let was_current = directory.cluster.is_some() && directory.freshness == Freshness::Current;
        let (epoch_before, mut replaced) = (directory.epoch, None);
        match update {
            Some(Update::Change { epoch, records }) if epoch > directory.epoch => {
                for record in records {
                    directory.apply(record);
                }
                directory.epoch = epoch;
            }
            Some(Update::Copy(copy)) if copy.epoch > directory.epoch => {
                replaced = Some(directory.replace(*copy));
            }
            _ => {}
        }
        self.links.learn_revocations(&directory);
        let is_current = was_current || !event.unconfirmed;
        directory.freshness = if is_current { Freshness::Current } else { Freshness::Unconfirmed };
        let mut has_changed = directory.epoch != epoch_before || is_current != was_current;
        if let Some(list) = event.suspensions {
            // A suspension stays if the router turns to a node that lacks its entry, so that a
            // revoked key does not return.
            has_changed |= directory.suspensions.update(list.applied, list.all);
            if directory.epoch >= self.copied_epoch && directory.outdated.take().is_some() {
                tracing::info!("this router has the current cluster metadata");
                has_changed = true;
            }
        }
        let epoch = directory.epoch;
        drop(directory);
        if has_changed {
            self.epoch.send_replace(epoch);
        }
        // Freeing many records takes milliseconds, which requests must not wait for.
        drop(replaced);
    }

    /// Notes that the cluster is within reach, and that no round has ended.
    fn await_round(&mut self, obstacle: impl FnOnce() -> String) {
        if self.waiting_since.get_or_insert_with(Instant::now).elapsed() >= ROUND_TIMEOUT {
            self.mark_outdated(obstacle());
        }
    }

    fn mark_outdated(&self, obstacle: impl std::fmt::Display) {
        let reason = format!("this router lacks the current cluster metadata: {obstacle}");
        let mut directory = self.directory.write();
        if directory.outdated.is_none() {
            if directory.cluster.is_none() && self.receiver.partial().is_some() {
                tracing::info!("{reason}");
            } else {
                tracing::warn!("{reason}; it accepts no key until it has caught up");
            }
            self.epoch.send_modify(|_| ());
        }
        directory.outdated = Some(reason);
    }

    /// Learns the cluster's id and nodes, even from a partial copy: only those nodes can resume it.
    fn learn_addresses(&self, record: &Record) {
        match &record.entity {
            Some(Entity::Cluster(cluster)) => {
                self.links.options().cluster_id.write().clone_from(&cluster.cluster_id);
            }
            // The configuration of this router may still list the removed node.
            Some(Entity::RemovedNode(node)) => self.links.remove_peer(NodeId(node.id)),
            Some(Entity::Node(node)) if record.removed => self.links.remove_peer(NodeId(node.id)),
            Some(Entity::Node(node)) => self.links.add_peer(NodeId(node.id), &node.addr),
            _ => {}
        }
    }
}
