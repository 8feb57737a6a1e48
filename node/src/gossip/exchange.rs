//! Gossip between nodes: whether disks are full, how much of each log is durable and still needed,
//! which groups each node leads, and what its machine's clock shows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_net::link::Lane;
use ranch_platform::host;
use ranch_platform::round_trip::stretch;
use ranch_proto::schema::{Gossip, NeededLog, Request, reply, request};
use ranch_proto::{GroupId, NodeId, ReplicaId};
use tokio::time::Interval;

use crate::error::NodeError;
use crate::gossip::schedule::Schedule;
use crate::gossip::shortages;
use crate::gossip::wall_clocks::Reading;
use crate::replicas::Replicas;
use crate::replication::link_probes::stalled_links;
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
/// Rounds between two writes of the known log positions to disk.
const SAVE_ROUNDS: u32 = 10;

/// Merges the gossip of another node, and replies with that of this node.
pub(crate) fn receive(replicas: &Replicas, received: &Gossip) -> Gossip {
    let known_log_end = merge(replicas, received);
    Gossip { known_log_end, ..own_gossip(replicas) }
}

fn own_gossip(replicas: &Replicas) -> Gossip {
    let context = &replicas.context;
    let replica = replicas.core(GroupId::META).map(|core| core.replica());
    let leading = context.leaders.led_by(context.node);
    let needed_logs = leading.iter().filter_map(|led| {
        let after = context.snapshots.retention(GroupId(led.group)).needed_after()?;
        Some(NeededLog { group: led.group, after })
    });
    Gossip {
        node: context.node.0,
        disk_full: replicas.admission.disk().is_full(),
        incarnation: replica.map_or(0, ReplicaId::incarnation),
        log_end: context.log.durable_sequence(),
        known_log_end: 0,
        needed_logs: needed_logs.collect(),
        leading,
        name: context.node_config.name.clone(),
        addr: context.node_config.addr.clone(),
        oldest_router: replicas.routers.oldest_follower(),
        held_version: replicas.version_hold.get(),
        clock: Some(context.store.clocks().now()),
        steady_time_ms: replicas.wall_clocks.steady_ms(Reading::now(context)),
        stalled_links: stalled_links(&context.links),
        unfit_to_lead: replicas.link_health.is_unfit(Instant::now()),
        lagging_nodes: replicas.lagging_nodes.reported_by(context.node),
    }
}

/// Returns the highest log position that the sender had reported before.
fn merge(replicas: &Replicas, received: &Gossip) -> u64 {
    if replicas.admission.merge(received) {
        shortages::update(replicas);
    }
    let node = NodeId(received.node);
    replicas.context.leaders.merge(node, &received.leading);
    for group in received.leading.iter().map(|led| GroupId(led.group)) {
        if replicas.context.leaders.table().leader(group) == Some(node) {
            let needed = received.needed_logs.iter().find(|needed| needed.group == group.0);
            replicas.context.snapshots.retention(group).set_needed_after(needed.map(|it| it.after));
        }
    }
    if !received.addr.is_empty() {
        replicas.context.links.learn_address(node, &received.addr);
        replicas.claims.merge(node, received);
    }
    if let Some(clock) = received.clock {
        replicas.context.store.clocks().observe(clock);
    }
    replicas.wall_clocks.merge(node, received.steady_time_ms);
    replicas.link_health.merge(replicas.context.node, received);
    replicas.lagging_nodes.set(node, received.lagging_nodes.clone());
    replicas.routers.merge(received);
    replicas.version_hold.merge(received.held_version);
    replicas.witness.note_node(received.node);
    replicas.log_positions.merge(received)
}

/// What the peers answered in one round.
struct Round {
    /// A peer remembers more of this node's log than the node has.
    is_rolled_back: bool,
    /// In the order of the peers.
    replies: Vec<Option<Gossip>>,
}

async fn run_round(replicas: &Replicas, peers: &[NodeId]) -> Round {
    let links = &replicas.context.links;
    let answers = peers.iter().map(|&node| async move {
        let body = Some(request::Body::Gossip(own_gossip(replicas)));
        let request = Request { body, ..Request::default() };
        let deadline = Instant::now() + links.timeout(node, REPLY_TIMEOUT);
        let reply = links.get(node, Lane::Control)?.call(request, deadline).await.ok()?;
        let reply::Body::Gossip(received) = reply.body? else { return None };
        merge(replicas, &received);
        Some(received)
    });
    let replies = join_all(answers).await;
    let end = replicas.context.log.durable_sequence();
    let is_rolled_back = replies.iter().flatten().any(|reply| reply.known_log_end > end);
    Round { is_rolled_back, replies }
}

fn peers(replicas: &Replicas) -> Vec<NodeId> {
    replicas.context.links.peers().into_iter().map(|(node, _)| node).collect()
}

/// Starts the links to all peers, so that [`check_for_rollback`] knows how distant these are.
pub(crate) fn start_links(replicas: &Replicas) {
    let links = &replicas.context.links;
    for (node, _) in links.peers() {
        drop(links.get(node, Lane::Control));
    }
}

/// Asks the peers whether this node has lost a part of its log, before this node starts its
/// replicas. Returns when all have answered, or after [`START_MAX`].
pub(crate) async fn check_for_rollback(replicas: &Replicas) -> Result<(), NodeError> {
    let (links, began) = (&replicas.context.links, Instant::now());
    loop {
        let round = run_round(replicas, &peers(replicas)).await;
        if round.is_rolled_back {
            return Err(rolled_back(replicas));
        }
        let round_trips = links.peers().into_iter().filter_map(|(node, _)| links.round_trip(node));
        let limit = stretch(START_MAX, round_trips.max().unwrap_or_default());
        if round.replies.iter().all(Option::is_some) || began.elapsed() >= limit {
            return Ok(());
        }
        tokio::time::sleep(START_INTERVAL).await;
    }
}

/// Exchanges gossip with all peers. Stops this node if it has lost a part of its log.
pub(crate) struct Exchange {
    replicas: Arc<Replicas>,
    rounds: u32,
    schedules: BTreeMap<NodeId, Schedule>,
}

impl Exchange {
    pub(crate) fn new(replicas: Arc<Replicas>) -> Self {
        Self { replicas, rounds: 0, schedules: BTreeMap::new() }
    }
}

impl Task for Exchange {
    async fn wait(&mut self, ticker: &mut Interval) {
        tokio::select! {
            _ = ticker.tick() => {}
            () = self.replicas.admission.disk().changed() => {}
        }
    }

    async fn run(&mut self) -> Outcome {
        let (replicas, schedules) = (&*self.replicas, &mut self.schedules);
        let (gossip, now, mut due) = (own_gossip(replicas), Instant::now(), peers(replicas));
        due.retain(|node| schedules.entry(*node).or_default().take_turn(&gossip, now));
        let round = run_round(replicas, &due).await;
        for (node, reply) in due.into_iter().zip(round.replies) {
            match reply {
                Some(reply) => {
                    schedules.entry(node).or_default().record_reply(reply, Instant::now());
                }
                None => drop(schedules.remove(&node)),
            }
        }
        schedules.retain(|node, _| replicas.is_connected(*node));
        if round.is_rolled_back {
            return Err(TaskError::Fatal(rolled_back(&self.replicas)));
        }
        self.rounds += 1;
        if !self.rounds.is_multiple_of(SAVE_ROUNDS) {
            return Ok(());
        }
        let replicas = Arc::clone(&self.replicas);
        let saved = host::spawn_blocking(move || {
            let cluster_id = replicas.context.links.options().cluster_id.read().clone();
            replicas.log_positions.save(&cluster_id)
        });
        let Ok(Err(error)) = saved.await else { return Ok(()) };
        Err(TaskError::Deferred(format!("cannot save the log positions of other nodes: {error}")))
    }
}

fn rolled_back(replicas: &Replicas) -> NodeError {
    replicas.context.damage.record("its data was an older copy of what it had acknowledged");
    NodeError::RolledBack
}
