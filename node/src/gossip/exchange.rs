//! Gossip between nodes: whether disks are full, how much of each log is durable and still needed,
//! which groups each node leads, and what its machine's clock shows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_config::NodeConfig;
use ranch_net::link::{Lane, Links, clock_us};
use ranch_platform::round_trip::stretch;
use ranch_platform::{agreed_time, host};
use ranch_proto::schema::{Gossip, NeededLog, Request, reply, request};
use ranch_proto::{GroupId, NodeId, ReplicaId};
use tokio::time::Interval;

use super::PeerReports;
use super::shortages::Shortages;
use crate::cluster::Cluster;
use crate::error::NodeError;
use crate::gossip::schedule::Schedule;
use crate::gossip::wall_clocks::Reading;
use crate::replicas::groups::Groups;
use crate::replication::link_probes::stalled_links;
use crate::replication::snapshot::SnapshotSender;
use crate::storage::Storage;
use crate::tasks::{Outcome, Task, TaskError};

/// Time between two rounds. A disk that fills up starts a round at once.
pub(crate) const INTERVAL: Duration = Duration::from_millis(200);
/// Time between two rounds before the replicas of this node run.
const START_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum time spent on the rounds at the start, on a LAN. Later answers still arrive before this
/// node votes.
const START_MAX: Duration = Duration::from_millis(250);
/// Maximum wait for a peer's answer.
const REPLY_TIMEOUT: Duration = Duration::from_millis(300);
/// Time after a sender's deadline in which its clock reading still counts. A later one would look
/// like a clock that has stopped, and so delay every expiry. But if the sender's clock did stop,
/// its first gossip seems late by that pause. This covers pauses of about half a second.
const LATENESS_MAX: Duration = Duration::from_millis(300);
/// Rounds between two writes of the known log positions to disk.
const SAVE_ROUNDS: u32 = 10;

/// What the peers answered in one round.
struct Round {
    /// A peer remembers more of this node's log than the node has.
    is_rolled_back: bool,
    /// In the order of the peers.
    replies: Vec<Option<Gossip>>,
}

/// The handle that sends this node's gossip, and files that of its peers in [`PeerReports`].
pub(crate) struct Gossiper {
    /// This node's entry in `ranch.toml`.
    config: NodeConfig,
    cluster: Arc<Cluster>,
    groups: Arc<Groups>,
    storage: Arc<Storage>,
    snapshots: Arc<SnapshotSender>,
    shortages: Arc<Shortages>,
    reports: Arc<PeerReports>,
}

impl Gossiper {
    pub(crate) fn new(
        config: NodeConfig,
        cluster: Arc<Cluster>,
        groups: Arc<Groups>,
        storage: Arc<Storage>,
        snapshots: Arc<SnapshotSender>,
        shortages: Arc<Shortages>,
        reports: Arc<PeerReports>,
    ) -> Self {
        Self { config, cluster, groups, storage, snapshots, shortages, reports }
    }

    /// Merges the gossip of another node, and replies with that of this node.
    pub(crate) fn receive(&self, received: &Gossip, expires: Option<Instant>) -> Gossip {
        let known_log_end = self.merge(received, expires);
        Gossip { known_log_end, ..self.own_gossip() }
    }

    fn own_gossip(&self) -> Gossip {
        let replica = self.groups.core(GroupId::META).map(|core| core.replica());
        let leading = self.cluster.leaders.led_by(self.cluster.node);
        let needed_logs = leading.iter().filter_map(|led| {
            let after = self.snapshots.retention(GroupId(led.group)).needed_after()?;
            Some(NeededLog { group: led.group, after })
        });
        Gossip {
            node: self.cluster.node.0,
            disk_full: self.storage.disk.is_full(),
            disk_room_bytes: Some(self.reports.admission.room_of(self.cluster.node)),
            disk_wait_s: self.cluster.disk_waits.own_s(),
            incarnation: replica.map_or(0, ReplicaId::incarnation),
            lacks_data: self.cluster.lacks_data(),
            log_end: self.storage.log.durable_sequence(),
            known_log_end: 0,
            needed_logs: needed_logs.collect(),
            leading,
            name: self.config.name.clone(),
            addr: self.config.addr.clone(),
            oldest_router: self.reports.routers.oldest_follower(),
            held_version: self.reports.version_hold.get(),
            clock: Some(self.storage.store.clocks().now()),
            steady_time_ms: self.reports.wall_clocks.steady_ms(Reading::now()),
            time: Some(agreed_time::reading()),
            stalled_links: stalled_links(&self.cluster.links),
            unfit_to_lead: self.reports.link_health.is_unfit(Instant::now()),
            lagging_nodes: self.reports.lagging_nodes.reported_by(self.cluster.node),
        }
    }

    /// Returns the highest log position that the sender had reported before. `expires` is the
    /// deadline of the exchange.
    fn merge(&self, received: &Gossip, expires: Option<Instant>) -> u64 {
        if self.reports.admission.merge(received) {
            self.shortages.update();
        }
        let node = NodeId(received.node);
        self.cluster.leaders.merge(node, &received.leading);
        self.cluster.disk_waits.merge(received);
        for group in received.leading.iter().map(|led| GroupId(led.group)) {
            if self.cluster.leaders.table().leader(group) == Some(node) {
                let needed = received.needed_logs.iter().find(|needed| needed.group == group.0);
                self.snapshots.retention(group).set_needed_after(needed.map(|it| it.after));
            }
        }
        if !received.addr.is_empty() {
            self.cluster.links.learn_address(node, &received.addr);
            self.reports.claims.merge(node, received);
        }
        if let Some(clock) = received.clock
            && expires.is_none_or(|expires| Instant::now() < expires + LATENESS_MAX)
        {
            self.storage.store.clocks().observe(clock);
        }
        self.reports.wall_clocks.merge(node, received.steady_time_ms);
        self.reports.link_health.merge(self.cluster.node, received);
        self.reports.lagging_nodes.set(node, received.lagging_nodes.clone());
        self.reports.routers.merge(received);
        self.reports.version_hold.merge(received.held_version);
        let has_data = received.incarnation != 0 && !received.lacks_data;
        self.reports.witness.set_has_data(received.node, has_data);
        self.reports.witness.note_node(received.node);
        self.reports.log_positions.merge(received)
    }

    async fn run_round(&self, peers: &[NodeId]) -> Round {
        let links = &self.cluster.links;
        let answers = peers.iter().map(|&node| async move {
            let body = Some(request::Body::Gossip(Box::new(self.own_gossip())));
            let deadline = Instant::now() + links.timeout(node, REPLY_TIMEOUT);
            let request = Request { body, expires_at_us: clock_us(deadline), ..Request::default() };
            let asked_ms = host::uptime_ms();
            let reply = links.get(node, Lane::Control)?.call(request, deadline).await.ok()?;
            let reply::Body::Gossip(received) = reply.body? else { return None };
            self.merge(&received, Some(deadline));
            self.reports.wall_clocks.measure(node, received.time, asked_ms);
            Some(*received)
        });
        let replies = join_all(answers).await;
        self.reports.wall_clocks.agree(&self.cluster.peers(), || {
            self.groups.shards().iter().map(|shard| shard.reader().last_write_ms()).max()
        });
        let end = self.storage.log.durable_sequence();
        let is_rolled_back = replies.iter().flatten().any(|reply| reply.known_log_end > end);
        Round { is_rolled_back, replies }
    }

    /// Asks the peers whether this node has lost a part of its log, before this node starts its
    /// replicas. Returns when all have answered, or after [`START_MAX`].
    pub(crate) async fn check_for_rollback(&self) -> Result<(), NodeError> {
        let (links, began) = (&self.cluster.links, Instant::now());
        loop {
            let round = self.run_round(&self.cluster.peers()).await;
            if round.is_rolled_back {
                return Err(self.rolled_back());
            }
            let round_trips =
                links.peers().into_iter().filter_map(|(node, _)| links.round_trip(node));
            let limit = stretch(START_MAX, round_trips.max().unwrap_or_default());
            if round.replies.iter().all(Option::is_some) || began.elapsed() >= limit {
                return Ok(());
            }
            tokio::time::sleep(START_INTERVAL).await;
        }
    }

    fn rolled_back(&self) -> NodeError {
        self.storage.damage.record("its data was an older copy of what it had acknowledged");
        NodeError::RolledBack
    }
}

/// Starts the links to all peers, so that [`Gossiper::check_for_rollback`] knows how distant these
/// are.
pub(crate) fn start_links(links: &Links) {
    for (node, _) in links.peers() {
        drop(links.get(node, Lane::Control));
    }
}

/// Exchanges gossip with all peers. Stops this node if it has lost a part of its log.
pub(crate) struct Exchange {
    gossiper: Arc<Gossiper>,
    rounds: u32,
    schedules: BTreeMap<NodeId, Schedule>,
}

impl Exchange {
    pub(crate) fn new(gossiper: Arc<Gossiper>) -> Self {
        Self { gossiper, rounds: 0, schedules: BTreeMap::new() }
    }
}

impl Task for Exchange {
    async fn wait(&mut self, ticker: &mut Interval) {
        tokio::select! {
            _ = ticker.tick() => {}
            () = self.gossiper.storage.disk.changed() => {}
        }
    }

    async fn run(&mut self) -> Outcome {
        let (gossiper, schedules) = (&*self.gossiper, &mut self.schedules);
        let (gossip, now, mut due) =
            (gossiper.own_gossip(), Instant::now(), gossiper.cluster.peers());
        due.retain(|node| schedules.entry(*node).or_default().take_turn(&gossip, now));
        let round = gossiper.run_round(&due).await;
        for (node, reply) in due.into_iter().zip(round.replies) {
            match reply {
                Some(reply) => {
                    schedules.entry(node).or_default().record_reply(reply, Instant::now());
                }
                None => drop(schedules.remove(&node)),
            }
        }
        schedules.retain(|node, _| gossiper.cluster.is_connected(*node));
        if round.is_rolled_back {
            return Err(TaskError::Fatal(gossiper.rolled_back()));
        }
        self.rounds += 1;
        if !self.rounds.is_multiple_of(SAVE_ROUNDS) {
            return Ok(());
        }
        let gossiper = Arc::clone(&self.gossiper);
        let saved = host::spawn_blocking(move || {
            let cluster_id = gossiper.cluster.links.options().cluster_id.read().clone();
            gossiper.reports.log_positions.save(&cluster_id)
        });
        let Ok(Err(error)) = saved.await else { return Ok(()) };
        Err(TaskError::Deferred(format!("cannot save the log positions of other nodes: {error}")))
    }
}
