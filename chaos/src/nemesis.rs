//! Injects the faults of a scenario. The seed decides which, when, and on which nodes.
//!
//! Faults come in episodes. The faults of one episode overlap. When all are healed, the ranch gets
//! time to recover, and the next episode begins. At most a minority of the nodes is down at any
//! moment, unless a fault is aimed at a zone, a majority or all nodes.

use std::collections::{BTreeSet, HashSet};
use std::time::{Duration, Instant};

use fastrand::Rng;

use crate::cluster::Cluster;
use crate::error::HarnessError;
use crate::fault::{ActiveFault, FaultKind, FaultSpec, Injection, Need, Target};
use crate::ranch::{OLD_BACKUP, Ranch};
use crate::real_client::{Downtimes, RealClient};
use crate::run::Plan;
use crate::scenario::Promise;
use crate::states::States;
use crate::verdict::{FaultRecord, SERVES_MAX};
use crate::wait::until;
use crate::workload::RunningWorkload;

/// Maximum time for a ranch to recover: much longer than promised, so that a run shows by how much
/// it was late.
pub const RECOVERY_WAIT: Duration = Duration::from_mins(2);
/// Maximum wait for a leader during other faults, which may leave none.
const LEADER_WAIT: Duration = Duration::from_secs(1);
/// Time between two checks of a supervisor.
const SUPERVISION_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of nodes beyond the initial ones.
const EXTRA_NODES_MAX: usize = 2;
/// Maximum time for which `/health/ready` may still return 200 while a majority is down.
pub const READY_MAX: Duration = Duration::from_secs(10);
/// Maximum number of missing log entries of a replica that counts as caught up.
const LAG_MAX: u64 = 64;

/// Injects faults into a ranch under load, and records them.
pub struct Nemesis {
    ranch: Ranch,
    running: RunningWorkload,
    rng: Rng,
    /// Faults with the target `leader` affect the leader of this tenant's shard.
    tenant: String,
    faults: Vec<FaultRecord>,
    episodes: usize,
    injections: usize,
    /// Faults that were chosen at least once.
    chosen: HashSet<(FaultKind, Target)>,
    /// Whether nodes that end unexpectedly are restarted.
    supervised: bool,
    /// Number of old backups that were restored.
    restored: usize,
    /// Number of replicas per shard, if faults change their placement.
    replicas: Option<usize>,
    pub downtimes: Downtimes,
}

/// A fault in progress.
struct RunningFault {
    fault: FaultRecord,
    active: ActiveFault,
    client: Option<RealClient>,
    takes_down: bool,
    until: Instant,
    pause_ms: [u64; 2],
}

impl Nemesis {
    /// Faults with the target `leader` affect the leader of `tenant`.
    pub fn new(ranch: Ranch, running: RunningWorkload, rng: Rng, tenant: String) -> Self {
        Self {
            ranch,
            running,
            rng,
            tenant,
            faults: Vec::new(),
            episodes: 0,
            injections: 0,
            chosen: HashSet::new(),
            supervised: false,
            restored: 0,
            replicas: None,
            downtimes: Downtimes::default(),
        }
    }

    /// Returns the ranch, the load, and the faults.
    #[must_use]
    pub fn into_parts(self) -> (Ranch, RunningWorkload, Vec<FaultRecord>) {
        (self.ranch, self.running, self.faults)
    }

    /// Runs episodes until time is up or the ranch does not recover.
    pub async fn run(&mut self, plan: &Plan, say: impl Fn(String)) -> Result<(), HarnessError> {
        // A failing disk is expected to end processes; without such faults, an exit is an error.
        self.supervised = plan.scenario.needs(Need::Disks, plan.world);
        let changes = plan.scenario.faults.iter().any(|fault| fault.kind.changes_members());
        self.replicas = changes.then_some(plan.scenario.ranch.replicas as usize);
        let end = Instant::now() + plan.duration;
        let halfway = Instant::now() + plan.duration / 2;
        let mut must_migrate = plan.scenario.ranch.released_data;
        while Instant::now() < end || must_migrate {
            if must_migrate && Instant::now() >= halfway {
                self.ranch.finish_upgrade().await?;
                say("the cluster version is raised, and the shards migrate their data".to_owned());
                must_migrate = false;
            }
            let Some((faults, pause_ms)) = self.episode(plan).await? else { break };
            for fault in &faults {
                say(describe(fault));
            }
            let broken = faults.iter().any(|fault| fault.recovered_us.is_none());
            self.faults.extend(faults);
            if broken {
                // The ranch will not recover, so further faults would show nothing new.
                break;
            }
            self.sleep(pause_ms).await;
        }
        match self.faults.last() {
            Some(last) => self.wait_for_all_tenants(last.calm_us, plan.slack).await,
            None => Ok(()),
        }
    }

    /// Keeps the load running after the last fault, because tenants that write rarely need all the
    /// time that the verdict allows. The extra time from `slack` is used only until each tenant has
    /// been served.
    async fn wait_for_all_tenants(&mut self, calm_us: u64, slack: f64) -> Result<(), HarnessError> {
        let allowed = SERVES_MAX.mul_f64(slack);
        loop {
            let since = Duration::from_micros(self.running.elapsed_us().saturating_sub(calm_us));
            let is_served = since >= SERVES_MAX && self.running.has_served_all_since(calm_us);
            if is_served || since >= allowed {
                return Ok(());
            }
            let until = if since < SERVES_MAX { SERVES_MAX } else { since + SERVES_MAX };
            self.wait(until.min(allowed).saturating_sub(since)).await?;
        }
    }

    /// Runs overlapping faults until the ranch has recovered. Returns them with the pause that must
    /// follow, or `None` if no fault is possible.
    async fn episode(
        &mut self,
        plan: &Plan,
    ) -> Result<Option<(Vec<FaultRecord>, [u64; 2])>, HarnessError> {
        let mut coming = self.rng.u32(1..=plan.scenario.overlap);
        let (mut held, mut done) = (Vec::<RunningFault>::new(), Vec::new());
        let mut pause_ms = [0, 0];
        while coming > 0 || !held.is_empty() {
            if coming > 0 {
                coming -= 1;
                held.extend(self.begin_another(plan, &held).await?);
            }
            let faults = held.iter().map(|one| (one.fault.kind, one.fault.nodes.len(), one.until));
            let Some(first) = next_to_heal(&faults.collect::<Vec<_>>()) else { break };
            let left = held[first].until.saturating_duration_since(Instant::now());
            if coming > 0 {
                // The next fault begins during this one.
                let part = left.mul_f64(self.rng.f64());
                self.wait(part).await?;
                continue;
            }
            self.wait(left).await?;
            let healing = held.swap_remove(first);
            pause_ms = healing.pause_ms;
            done.push(self.heal(healing).await?);
        }
        self.episodes += 1;
        if done.is_empty() {
            return Ok(None);
        }
        let calm_us = self.running.elapsed_us();
        let mut recovered_us = self.wait_for_recovery().await?.then(|| self.running.elapsed_us());
        if recovered_us.is_some() && done.iter().any(|fault| fault.kind == FaultKind::Rot) {
            // Compare the replicas to find all damage now. Otherwise, further damage on another
            // node could affect a majority.
            let states = States::compare(&mut self.ranch, self.supervised).await?;
            if !(states.faults.is_empty() && self.wait_for_recovery().await?) {
                recovered_us = None;
            }
        }
        for fault in &mut done {
            (fault.calm_us, fault.recovered_us) = (calm_us, recovered_us);
        }
        done.sort_by_key(|fault| fault.began_us);
        Ok(Some((done, pause_ms)))
    }

    /// Waits until the ranch has recovered. Returns false if it did not in time.
    async fn wait_for_recovery(&mut self) -> Result<bool, HarnessError> {
        let end = Instant::now() + RECOVERY_WAIT;
        while Instant::now() < end {
            if self.supervised {
                self.ranch.revive()?;
            }
            let limit = if self.supervised { SUPERVISION_INTERVAL } else { RECOVERY_WAIT };
            let members = self.ranch.node_ids();
            let settled = |cluster: &Cluster| {
                let settled = self.replicas.is_none_or(|n| cluster.is_settled_on(&members, n));
                settled && is_healthy(cluster) && self.ranch.is_as_configured(cluster)
            };
            let recovered = self.ranch.wait_cluster("the ranch to recover", limit, settled).await;
            // A node with an old backup looks healthy until the ranch detects it.
            let detected = self.ranch.restarted_empty(OLD_BACKUP) >= self.restored;
            if recovered.is_ok() && detected && self.removed_nodes_exit(end).await {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Waits until removed nodes have exited by themselves. Returns false if they have not in time.
    async fn removed_nodes_exit(&mut self, end: Instant) -> bool {
        let left = end.saturating_duration_since(Instant::now());
        let ended = async || self.ranch.removed_nodes_have_exited().then_some(());
        until("nodes that have left to end", left, ended).await.is_ok()
    }

    /// Waits for this time. If faults end processes, a supervisor restarts them meanwhile.
    async fn wait(&mut self, time: Duration) -> Result<(), HarnessError> {
        let end = Instant::now() + time;
        while self.supervised
            && end.saturating_duration_since(Instant::now()) > SUPERVISION_INTERVAL
        {
            tokio::time::sleep(SUPERVISION_INTERVAL).await;
            self.ranch.revive()?;
        }
        tokio::time::sleep(end.saturating_duration_since(Instant::now())).await;
        Ok(())
    }

    /// Begins another fault beside those in progress, if the chosen one is possible now.
    async fn begin_another(
        &mut self,
        plan: &Plan,
        held: &[RunningFault],
    ) -> Result<Option<RunningFault>, HarnessError> {
        let rng = &mut self.rng;
        let ranch = &self.ranch;
        let may = |spec: &FaultSpec| may_change(spec.kind, ranch, plan.scenario.ranch.nodes);
        // No fault is repeated until every fault has been chosen once, so that short runs cover
        // them all.
        let fresh =
            |spec: &FaultSpec| may(spec) && !self.chosen.contains(&(spec.kind, spec.target));
        let chosen = plan.scenario.choose(plan.world, rng, fresh);
        let chosen = chosen.or_else(|| plan.scenario.choose(plan.world, rng, may));
        let Some(spec) = chosen else { return Ok(None) };
        self.chosen.insert((spec.kind, spec.target));
        if held.iter().any(|one| one.fault.kind.clashes(spec.kind)) {
            return Ok(None);
        }
        let nodes = self.targets(spec, held).await?;
        if nodes.is_empty() {
            return Ok(None);
        }
        let mut client = None;
        if plan.scenario.promises.contains(&Promise::R23) {
            client = Some(RealClient::start(&self.ranch, &nodes, self.injections).await?);
        }
        let began_us = self.running.elapsed_us();
        self.injections += 1;
        let injection = Injection { spec, nodes: &nodes, number: self.injections };
        let active = ActiveFault::begin(injection, &mut self.ranch, &mut self.rng).await?;
        let [low, high] = spec.hold_ms;
        let until = Instant::now() + Duration::from_millis(self.rng.u64(low..=high));
        let fault = FaultRecord {
            kind: spec.kind,
            target: spec.target,
            nodes,
            began_us,
            healed_us: began_us,
            calm_us: began_us,
            episode: self.episodes,
            effects: None,
            reported_ready: false,
            recovered_us: None,
        };
        let takes_down = spec.kind.takes_down();
        Ok(Some(RunningFault { fault, active, client, takes_down, until, pause_ms: spec.pause_ms }))
    }

    async fn heal(&mut self, held: RunningFault) -> Result<FaultRecord, HarnessError> {
        if let Some(client) = held.client {
            self.downtimes.record(held.fault.kind, client.finish().await);
        }
        let held_us = self.running.elapsed_us().saturating_sub(held.fault.began_us);
        let cannot_serve = held.takes_down && held.fault.target == Target::Majority;
        let reported_ready = cannot_serve
            && Duration::from_micros(held_us) >= READY_MAX
            && self.ranch.is_ready().await;
        let effects = held.active.heal(&mut self.ranch).await?;
        if held.fault.kind == FaultKind::StaleBackup {
            self.restored += held.fault.nodes.len();
        }
        Ok(FaultRecord {
            effects,
            reported_ready,
            healed_us: self.running.elapsed_us(),
            ..held.fault
        })
    }

    /// The nodes to affect; none if the faults in progress do not permit this one.
    async fn targets(
        &mut self,
        spec: &FaultSpec,
        held: &[RunningFault],
    ) -> Result<Vec<u32>, HarnessError> {
        let mut all = self.ranch.node_ids();
        self.rng.shuffle(&mut all);
        let conflicts = |one: &RunningFault| {
            one.takes_down
                && spec.kind.takes_down()
                && (one.fault.kind.splits() || spec.kind.splits())
        };
        if held.iter().any(conflicts) {
            return Ok(Vec::new());
        }
        if spec.kind == FaultKind::Join {
            return Ok(self.ranch.next_spare().into_iter().collect());
        }
        let leader = self.leader(held.is_empty()).await?;
        let down: BTreeSet<u32> = held
            .iter()
            .filter(|one| one.takes_down)
            .flat_map(|one| one.fault.nodes.clone())
            .collect();
        if spec.target == Target::Zone {
            let zone = |id: &u32| self.ranch.node_config(*id).ok().map(|node| &node.zone);
            let chosen = all.first().and_then(zone);
            all.retain(|id| zone(id) == chosen);
        }
        Ok(pick(spec, &all, leader, &down))
    }

    /// The current leader. A ranch without faults must have one in time.
    async fn leader(&self, at_rest: bool) -> Result<Option<u32>, HarnessError> {
        let led = |cluster: &Cluster| cluster.leader_of(&self.tenant).is_some();
        let limit = if at_rest { RECOVERY_WAIT } else { LEADER_WAIT };
        match self.ranch.wait_cluster("a leader", limit, led).await {
            Ok(cluster) => Ok(cluster.leader_of(&self.tenant)),
            Err(error) if at_rest => Err(error),
            Err(_) => Ok(None),
        }
    }

    async fn sleep(&mut self, [low, high]: [u64; 2]) {
        tokio::time::sleep(Duration::from_millis(self.rng.u64(low..=high))).await;
    }
}

/// Whether a membership change is possible: only machines that were never members can join, and
/// nodes can leave only while there are more than at the beginning.
fn may_change(kind: FaultKind, ranch: &Ranch, first: u32) -> bool {
    let members = ranch.node_ids().len();
    let first = first as usize;
    match kind {
        FaultKind::Join => members < first + EXTRA_NODES_MAX && ranch.next_spare().is_some(),
        FaultKind::Leave => members > first,
        FaultKind::Replace => ranch.next_spare().is_some(),
        _ => true,
    }
}

/// The index of the fault to heal next. `faults` has the kind, the number of nodes and the end of
/// each. Healing a membership change waits for the change to complete. So it comes last while
/// several nodes are down, because they may be the majority of a shard that has to move.
fn next_to_heal(faults: &[(FaultKind, usize, Instant)]) -> Option<usize> {
    let down: usize =
        faults.iter().filter(|(kind, ..)| kind.takes_down()).map(|(_, nodes, _)| nodes).sum();
    (0..faults.len()).min_by_key(|&at| {
        let (kind, _, until) = faults[at];
        (kind.changes_members() && down > 1, until)
    })
}

/// Chooses the nodes that a fault affects. `all` has the candidates in random order. A fault that
/// takes nodes down spares those that are down already, and at most a minority is down in total.
fn pick(spec: &FaultSpec, all: &[u32], leader: Option<u32>, down: &BTreeSet<u32>) -> Vec<u32> {
    let may_fail = (all.len().saturating_sub(1)) / 2;
    let takes_down = spec.kind.takes_down();
    let free = || all.iter().copied().filter(|node| !takes_down || !down.contains(node));
    let room = if takes_down { may_fail.saturating_sub(down.len()) } else { all.len() };
    match spec.target {
        Target::All | Target::Majority | Target::Zone if takes_down && !down.is_empty() => {
            Vec::new()
        }
        Target::All | Target::Zone => all.to_vec(),
        Target::Majority => all.iter().copied().take(may_fail + 1).collect(),
        Target::Leader => free().filter(|node| Some(*node) == leader).take(room.min(1)).collect(),
        Target::Follower => free().filter(|node| Some(*node) != leader).take(room.min(1)).collect(),
        Target::Any => free().take(room.min(1)).collect(),
        Target::Minority => free().take(room.min(may_fail)).collect(),
    }
}

/// Whether every node is up, every replica votes, and none is further behind than is normal under
/// load.
pub fn is_healthy(cluster: &Cluster) -> bool {
    let full = cluster.shards.iter().all(|shard| {
        shard.voters.len() == shard.replicas.len() && shard.lag.is_some_and(|lag| lag <= LAG_MAX)
    });
    let is_refilling = cluster.problems.iter().any(|problem| problem.ends_with("is catching up"));
    full && !is_refilling && cluster.nodes.iter().all(|node| node.state != "down")
}

fn describe(fault: &FaultRecord) -> String {
    let seconds = |us: u64| us as f64 / 1e6;
    let at = seconds(fault.began_us);
    let held = seconds(fault.healed_us - fault.began_us);
    let recovered = fault.recovered_us.map_or_else(
        || format!("NOT recovered after {RECOVERY_WAIT:?}"),
        |recovered| format!("recovered {:.1} s later", seconds(recovered - fault.calm_us)),
    );
    let FaultRecord { kind, target, nodes, effects, .. } = fault;
    let effects = effects.map_or_else(String::new, |effects| format!(", {effects} effects"));
    format!("{at:7.1} s  {kind:?} {target:?} {nodes:?} for {held:.1} s{effects}, {recovered}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;

    fn spec(kind: FaultKind, target: Target) -> FaultSpec {
        let mut faults = Scenario::find("kill-leader").unwrap().faults;
        FaultSpec { kind, target, ..faults.remove(0) }
    }

    #[test]
    fn a_join_is_awaited_only_while_at_most_one_node_is_down() {
        let now = Instant::now();
        let faults = [(FaultKind::Join, 1), (FaultKind::Kill, 3), (FaultKind::Kill, 2)]
            .map(|(kind, seconds)| (kind, 1, now + Duration::from_secs(seconds)));
        assert_eq!(next_to_heal(&faults), Some(2));
        assert_eq!(next_to_heal(&faults[..2]), Some(0));
    }

    #[test]
    fn at_most_a_minority_is_down_at_once() {
        let all = [3, 1, 5, 2, 4];
        let of = |kind, target, down: &[u32]| {
            pick(&spec(kind, target), &all, Some(1), &down.iter().copied().collect())
        };
        assert_eq!(of(FaultKind::Kill, Target::Minority, &[]), [3, 1]);
        assert_eq!(of(FaultKind::Kill, Target::Minority, &[3]), [1]);
        assert_eq!(of(FaultKind::Kill, Target::Any, &[3, 1]), [0; 0]);
        assert_eq!(of(FaultKind::Partition, Target::Leader, &[1]), [0; 0], "down already");
        assert_eq!(of(FaultKind::Kill, Target::All, &[1]), [0; 0]);
        assert_eq!(of(FaultKind::Kill, Target::All, &[]), all);
        assert_eq!(of(FaultKind::Kill, Target::Majority, &[]), [3, 1, 5]);
        assert_eq!(of(FaultKind::Kill, Target::Majority, &[2]), [0; 0]);
        assert_eq!(of(FaultKind::Kill, Target::Follower, &[3]), [5]);
        assert_eq!(of(FaultKind::Loss, Target::Leader, &[1, 3]), [1], "loss takes no node down");
        assert_eq!(of(FaultKind::Resets, Target::All, &[1, 3]), all);
    }
}
