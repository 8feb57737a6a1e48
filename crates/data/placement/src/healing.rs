//! Decides which nodes count as lost, and what the meta group's leader proposes next.
//!
//! The mark `NodeRecord.lost` is the only state. It makes a node unavailable to the plan
//! (`shard_moves.rs`) and to the choice of voters (`meta_voters.rs`), but removes nothing: a
//! replica or a vote stays until another node has taken it. Decision 009 has the reasons.

use std::collections::BTreeSet;
use std::time::Duration;

use ranch_proto::schema::{
    HealingStatus, Loads, MarkNodeLost, NodeHealing, NodeRecord, PlanShards, ShardGoal,
    ShardRecord, meta_command::Action, node_healing::Step,
};
use ranch_proto::{Directory, GroupId, NodeId, ReplicaId};

use super::shard_moves::{has_majority, next_commands, plan};
use super::{Presences, available_nodes, meta_voters};

/// Maximum length of a pause, in seconds.
pub const PAUSE_S_MAX: u64 = 7 * 86_400;
/// Factor by which the delay grows if many nodes vanish together.
const MANY_AWAY_FACTOR: u32 = 12;
/// Maximum time for which a node must stay connected after its first loss.
const PROBATION_MAX: Duration = Duration::from_mins(10);
/// Maximum number of times that further losses double this time.
const DOUBLINGS_MAX: u32 = 3;

/// A node's configuration. The cluster metadata overrides the replicas and the delay.
#[derive(Clone, Copy, Debug)]
pub struct MoveSettings {
    /// Replicas of each shard, if there are enough nodes.
    pub replicas: usize,
    /// Maximum concurrent moves.
    pub concurrent_max: usize,
    /// Absence after which a node is replaced; 0 for never.
    pub replace_dead_after_s: u64,
}

impl MoveSettings {
    /// The absence after which a node is replaced; zero for never.
    pub fn delay(&self, directory: &Directory) -> Duration {
        let delay_s = directory.cluster.as_ref().and_then(|it| it.replace_dead_after_s);
        Duration::from_secs(delay_s.unwrap_or(self.replace_dead_after_s))
    }
}

/// What the meta group's leader knows in addition to the directory.
#[derive(Clone, Copy, Debug)]
pub struct LeaderView<'a> {
    pub settings: MoveSettings,
    pub presences: &'a Presences,
    /// The meta group's voters. `None` while its members change.
    pub meta_voters: Option<&'a BTreeSet<u64>>,
    /// The groups that this node or a connected one claims to lead.
    pub led: &'a BTreeSet<GroupId>,
    /// A recent [`Survey::space`](super::Survey::space). It is read only while a node is lost.
    pub space: &'a Loads,
    /// The time of day, which only ends a pause.
    pub now_ms: u64,
}

/// The result of [`heal`].
#[derive(Debug)]
pub struct Decision {
    /// The commands to propose now, in order.
    pub commands: Vec<Action>,
    pub status: HealingStatus,
}

/// Decides the next steps towards full redundancy and balance, and explains them.
pub fn heal(directory: &Directory, view: &LeaderView<'_>) -> Decision {
    let cluster = directory.cluster.as_ref();
    let replicas = cluster.map(|it| it.replicas as usize).filter(|replicas| *replicas > 0);
    let mut healer = Healer {
        directory,
        view,
        replicas: replicas.unwrap_or(view.settings.replicas),
        delay: view.settings.delay(directory),
        pause: Duration::from_secs(paused_s(directory, view.now_ms)),
        goals: Vec::new(),
    };
    healer.goals = plan(directory, view, healer.replicas);
    let (mut commands, mut nodes) = (Vec::new(), Vec::new());
    for node in directory.nodes.values().filter(|node| !node.leaving) {
        let (step, wait) = match (view.presences.is_connected(NodeId(node.id)), node.lost) {
            (true, false) => continue,
            (true, true) => (Step::Returning, Some(healer.probation_left(node))),
            (false, false) => healer.await_loss(node),
            (false, true) => healer.progress(node),
        };
        if wait == Some(Duration::ZERO) {
            if node.lost {
                commands.extend(healer.cancel_replacement(node));
            }
            commands.push(Action::MarkNodeLost(MarkNodeLost { id: node.id, lost: !node.lost }));
        }
        let replicas = healer.shards_on(node).count() as u32;
        // Announce no replacement for which there is no machine.
        let is_hopeless = matches!(step, Step::Delay | Step::ManyAway)
            && replicas > 0
            && !healer.shards_on(node).any(|(it, _)| healer.spares(&it.nodes()).next().is_some());
        let (step, wait) = if is_hopeless { (Step::NoMachine, None) } else { (step, wait) };
        let in_s = wait.map(|wait| (wait.as_millis() as u64).div_ceil(1_000));
        nodes.push(NodeHealing { node: node.id, step: step.into(), in_s, replicas });
    }
    if commands.is_empty() {
        commands = next_commands(directory, view, &healer.goals, healer.hold().is_some());
    }
    let (delay_s, paused_s) = (healer.delay.as_secs(), healer.pause.as_secs());
    Decision { commands, status: HealingStatus { delay_s, paused_s, nodes } }
}

/// The rest of the pause, in seconds; 0 if there is none.
pub fn paused_s(directory: &Directory, now_ms: u64) -> u64 {
    let until_ms = directory.cluster.as_ref().map_or(0, |it| it.healing_paused_until_ms);
    let left_s = until_ms.saturating_sub(now_ms).div_ceil(1_000);
    // Only a clock that was far ahead can have set such an end, which might never come.
    if left_s > 2 * PAUSE_S_MAX { 0 } else { left_s }
}

struct Healer<'a> {
    directory: &'a Directory,
    view: &'a LeaderView<'a>,
    replicas: usize,
    delay: Duration,
    pause: Duration,
    /// The planned nodes of each shard, in the directory's order.
    goals: Vec<Vec<NodeId>>,
}

impl Healer<'_> {
    /// Why the operator lets no replacement start, and for how much longer.
    fn hold(&self) -> Option<(Step, Option<Duration>)> {
        if self.delay.is_zero() {
            return Some((Step::Off, None));
        }
        (!self.pause.is_zero()).then_some((Step::Paused, Some(self.pause)))
    }

    /// Why an absent node does not count as lost yet, and for how much longer.
    fn await_loss(&self, node: &NodeRecord) -> (Step, Option<Duration>) {
        let (step, delay) = if self.is_one_of_many(node) {
            (Step::ManyAway, self.delay.saturating_mul(MANY_AWAY_FACTOR))
        } else {
            (Step::Delay, self.delay.saturating_add(self.shared_outage(node)))
        };
        let left = delay.saturating_sub(self.view.presences.of(NodeId(node.id)).lasted);
        let extend = |(step, pause): (Step, Option<Duration>)| (step, pause.map(|it| it.max(left)));
        self.hold().map_or((step, Some(left)), extend)
    }

    /// Whether a node has vanished together with a third of all nodes, or with its whole zone. The
    /// cause is then more likely the network or the power, and the nodes will return.
    fn is_one_of_many(&self, node: &NodeRecord) -> bool {
        let presence = |node: &NodeRecord| self.view.presences.of(NodeId(node.id));
        let is_along = |other: &NodeRecord| {
            let gap = presence(other).lasted.abs_diff(presence(node).lasted);
            !presence(other).is_connected && gap <= self.delay / 2
        };
        let members = || self.directory.nodes.values().filter(|it| !it.lost && !it.leaving);
        let zone = || members().filter(|it| it.zone == node.zone);
        let away = members().filter(|it| is_along(it)).count();
        (away > 1 && away * 3 >= members().count()) || (zone().count() > 1 && zone().all(is_along))
    }

    /// The length of a long outage from which other nodes have returned, but not this one. Its
    /// delay begins again with each such return, because machines boot at different speeds.
    fn shared_outage(&self, node: &NodeRecord) -> Duration {
        let away = self.view.presences.of(NodeId(node.id)).lasted;
        let others = self.directory.nodes.keys().map(|id| self.view.presences.of(*id));
        let returned = others.filter(|it| it.is_connected && it.lasted_before >= self.delay);
        let along =
            returned.filter(|it| (it.lasted + it.lasted_before).abs_diff(away) <= self.delay / 2);
        along.map(|it| away.saturating_sub(it.lasted)).max().unwrap_or_default()
    }

    /// How much longer a lost node must stay connected. Otherwise, replicas would follow a node
    /// that comes and goes. A cluster that has too few nodes takes it back immediately.
    fn probation_left(&self, node: &NodeRecord) -> Duration {
        if available_nodes(self.directory).len() < self.replicas.max(3) {
            return Duration::ZERO;
        }
        let presence = self.view.presences.of(NodeId(node.id));
        let factor = 2_u32.pow(presence.losses.saturating_sub(1).min(DOUBLINGS_MAX));
        (self.delay.min(PROBATION_MAX) * factor).saturating_sub(presence.lasted)
    }

    /// Resets the goals of the shards that a returned node still has, unless they are moving. The
    /// next plan would otherwise move these replicas away, and copy others to the node instead.
    fn cancel_replacement(&self, node: &NodeRecord) -> Option<Action> {
        let shards: Vec<ShardGoal> = self
            .shards_on(node)
            .filter(|(it, _)| it.move_ms == 0 && !it.goal_nodes().contains(&NodeId(node.id)))
            .map(|(it, _)| ShardGoal {
                shard: it.id,
                nodes: it.nodes().into_iter().map(|id| id.0).collect(),
            })
            .collect();
        (!shards.is_empty()).then_some(Action::PlanShards(PlanShards { shards }))
    }

    /// How far the replacement of a lost node has come.
    fn progress(&self, node: &NodeRecord) -> (Step, Option<Duration>) {
        let id = NodeId(node.id);
        let of_shard = |(shard, goal): (&ShardRecord, &Vec<NodeId>)| {
            if !has_majority(shard, self.view.presences) {
                Step::NoMajority
            } else if !goal.contains(&id) {
                Step::Moving
            } else if self.spares(goal).any(|spare| self.view.space.capacity(spare).is_some()) {
                Step::NoSpace
            } else {
                Step::NoMachine
            }
        };
        if let Some(step) = self.shards_on(node).map(of_shard).min() {
            return self.hold().unwrap_or((step, None));
        }
        let has_vote = |voters: &BTreeSet<u64>| voters.iter().any(|it| ReplicaId(*it).node() == id);
        let Some(voters) = self.view.meta_voters.filter(|voters| has_vote(voters)) else {
            return (Step::Replaced, None);
        };
        let target = meta_voters(self.directory, voters, |it| self.view.presences.is_connected(it));
        (if has_vote(&target) { Step::NoMachine } else { Step::Moving }, None)
    }

    /// The shards that have a replica on a node, each with its goal.
    fn shards_on(&self, node: &NodeRecord) -> impl Iterator<Item = (&ShardRecord, &Vec<NodeId>)> {
        let (id, shards) = (NodeId(node.id), self.directory.shards.values());
        shards.zip(&self.goals).filter(move |(shard, _)| shard.nodes().contains(&id))
    }

    /// The connected nodes that may get replicas, apart from `taken`.
    fn spares(&self, taken: &[NodeId]) -> impl Iterator<Item = NodeId> {
        let nodes = available_nodes(self.directory).into_iter().map(|(id, _)| id);
        nodes.filter(move |id| !taken.contains(id) && self.view.presences.is_connected(*id))
    }
}
