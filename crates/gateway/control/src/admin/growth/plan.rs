//! `admin/cluster/plan`: runs the planner on the current loads, and explains its steps. Changes
//! nothing.

use std::collections::BTreeMap;

use http::StatusCode;
use ranch_api::admin::{ClusterPlan, PlanStep, PlannedNode, ShardSize, StepKind};
use ranch_placement::{
    Separation, Survey, WORK_UNIT_US, available_nodes, goals, replan, settle, tenants_to_grow,
    tenants_to_move_home,
};
use ranch_proto::schema::{Loads, ShardRecord};
use ranch_proto::{Directory, GroupId, NodeId};
use ranch_router::toolkit::Call;
use ranch_router::toolkit::describe::{Description, json};
use ranch_router::toolkit::response::{self, Response};

use super::node_name;
use crate::cluster::catch_up::mib;
use crate::cluster::tenant_moves;

/// Maximum number of moves to added shards, and to home zones, that a plan lists.
const GROWTH_STEPS_MAX: usize = 100;

pub async fn respond(call: &Call<'_>) -> Response {
    let survey = call.app.survey().await;
    let separations = call.app.separations(&survey).await;
    let plan = plan(&call.app.directory().read(), &survey, separations);
    response::json(StatusCode::OK, &plan)
}

/// The totals of the replicas on one node.
#[derive(Clone, Copy, Default)]
struct Totals {
    replicas: usize,
    bytes: u64,
    leads: usize,
    work_us: u64,
}

fn totals<'a>(
    placements: impl Iterator<Item = (GroupId, &'a Vec<NodeId>)>,
    loads: &Loads,
) -> BTreeMap<NodeId, Totals> {
    let mut all: BTreeMap<NodeId, Totals> = BTreeMap::new();
    for (shard, nodes) in placements {
        let load = loads.of_shard(shard);
        for (at, node) in nodes.iter().enumerate() {
            let totals = all.entry(*node).or_default();
            (totals.replicas, totals.bytes) = (totals.replicas + 1, totals.bytes + load.bytes);
            if at == 0 {
                (totals.leads, totals.work_us) = (totals.leads + 1, totals.work_us + load.work_us);
            }
        }
    }
    all
}

fn plan(directory: &Directory, survey: &Survey, separations: Vec<Separation>) -> ClusterPlan {
    let loads = survey.loads(directory);
    let settled = settle(&directory.loads.clone().unwrap_or_default(), &loads);
    let replicas = tenant_moves::replicas(directory) as usize;
    let planned = replan(&available_nodes(directory), &goals(directory), replicas, &settled);
    let current: Vec<_> = directory.shards.values().map(ShardRecord::nodes).collect();
    let ids = || directory.shards.keys().copied();
    let after = totals(ids().zip(&planned), &loads);
    let explainer = Explainer { directory, before: totals(ids().zip(&current), &loads), loads };
    let mut steps = Vec::new();
    for (shard, (now, then)) in ids().zip(current.iter().zip(&planned)) {
        steps.extend(explainer.steps(shard, now, then));
    }
    let growing = tenants_to_grow(directory).into_iter().take(GROWTH_STEPS_MAX);
    steps.extend(growing.map(|(tenant, to)| {
        let reason = "the ring assigns the tenant to an added shard".to_owned();
        tenant_step(tenant.id.clone(), (GroupId(tenant.shard), to), 0, reason)
    }));
    let homeward = tenants_to_move_home(directory).into_iter().take(GROWTH_STEPS_MAX);
    steps.extend(homeward.map(|(tenant, to)| {
        let reason = format!("the tenant has the home zone {:?}", tenant.home_zone);
        tenant_step(tenant.id.clone(), (GroupId(tenant.shard), to), 0, reason)
    }));
    steps.extend(separations.into_iter().map(|Separation { tenant, to, overload }| {
        let reason = format!(
            "shard {} has {overload:.1} times the mean load; the tenant has {} and works {} ms/s",
            tenant.shard,
            mib(tenant.bytes),
            tenant.work_us / 1_000
        );
        tenant_step(tenant.id, (tenant.shard, to), tenant.bytes, reason)
    }));
    let space = survey.space(directory);
    let shards = space.shards.iter().map(|it| ShardSize { id: it.shard, bytes: it.bytes });
    let nodes = directory.nodes.iter().map(|(id, node)| PlannedNode {
        id: id.0,
        name: node.name.clone(),
        bytes: explainer.totals(*id).bytes,
        planned_bytes: after.get(id).map_or(0, |totals| totals.bytes),
        free_bytes: survey.free_bytes(*id),
        capacity_bytes: space.capacity(*id),
    });
    let balance_tenants = directory.cluster.as_ref().is_some_and(|it| it.balance_tenants);
    ClusterPlan { balance_tenants, steps, nodes: nodes.collect(), shards: shards.collect() }
}

fn tenant_step(id: String, (from, to): (GroupId, GroupId), bytes: u64, reason: String) -> PlanStep {
    let (kind, tenant) = (StepKind::MoveTenant, Some(id));
    PlanStep { kind, shard: from.0, tenant, from: Some(from.0), to: Some(to.0), bytes, reason }
}

/// Explains the steps of a plan, using the state of the cluster before the plan.
struct Explainer<'a> {
    directory: &'a Directory,
    before: BTreeMap<NodeId, Totals>,
    loads: Loads,
}

impl Explainer<'_> {
    fn totals(&self, node: NodeId) -> Totals {
        self.before.get(&node).copied().unwrap_or_default()
    }

    /// The steps that take a shard from the nodes `now` to the nodes `then`.
    fn steps(&self, shard: GroupId, now: &[NodeId], then: &[NodeId]) -> Vec<PlanStep> {
        let load = self.loads.of_shard(shard);
        let step = |kind, from: Option<NodeId>, to: Option<NodeId>, bytes, reason| {
            let (from, to) = (from.map(|node| node.0), to.map(|node| node.0));
            PlanStep { kind, shard: shard.0, tenant: None, from, to, bytes, reason }
        };
        let mut leaving = now.iter().copied().filter(|node| !then.contains(node));
        let mut coming = then.iter().copied().filter(|node| !now.contains(node));
        let count = || format!("the shard has {} replicas and needs {}", now.len(), then.len());
        let mut steps = Vec::new();
        loop {
            let (from, to) = (leaving.next(), coming.next());
            let (kind, bytes, reason) = match (from, to) {
                (Some(from), Some(to)) => (
                    StepKind::MoveReplica,
                    load.bytes,
                    self.why_replica_moves(shard, now, from, to),
                ),
                (None, Some(_)) => (StepKind::AddReplica, load.bytes, count()),
                (Some(_), None) => (StepKind::RemoveReplica, 0, count()),
                (None, None) => break,
            };
            steps.push(step(kind, from, to, bytes, reason));
        }
        if let (Some(&from), Some(&to)) = (now.first(), then.first())
            && from != to
            && then.contains(&from)
        {
            let reason = if let Some(reason) = self.why_site_attracts(shard, from, to) {
                reason
            } else if load.work_us >= WORK_UNIT_US {
                self.compare(from, to, |it| format!("{} ms/s of work", it.work_us / 1_000))
            } else {
                self.compare(from, to, |it| format!("{} leaders", it.leads))
            };
            steps.push(step(StepKind::MoveLeader, Some(from), Some(to), 0, reason));
        }
        steps
    }

    /// The reason for a move to the home zone or to the clients of a shard, if it is one.
    fn why_site_attracts(&self, shard: GroupId, from: NodeId, to: NodeId) -> Option<String> {
        let name = node_name(self.directory, to);
        if let Some(zone) = self.loads.home_zone(shard) {
            let is_home = |node| self.directory.is_in_zone(node, zone);
            return (is_home(to) && !is_home(from))
                .then(|| format!("{name} is in {zone:?}, the home zone of the shard's tenants"));
        }
        let is_near = |node| self.loads.near_clients(shard).any(|near| near == node);
        (is_near(to) && !is_near(from)).then(|| format!("{name} is nearer to the shard's clients"))
    }

    fn why_replica_moves(
        &self,
        shard: GroupId,
        now: &[NodeId],
        from: NodeId,
        to: NodeId,
    ) -> String {
        let (nodes, name) = (&self.directory.nodes, node_name(self.directory, from));
        let zone = |id: &NodeId| nodes.get(id).map(|node| &node.zone);
        let in_zone = |of: NodeId| now.iter().filter(|id| zone(id) == zone(&of)).count();
        let is_full = |capacity: u64| self.totals(from).bytes > capacity / 10 * 9;
        if nodes.get(&from).is_none_or(|node| node.leaving) {
            format!("{name} is leaving")
        } else if nodes.get(&from).is_some_and(|node| node.lost) {
            format!("{name} has been down for too long")
        } else if let Some(reason) = self.why_site_attracts(shard, from, to) {
            reason
        } else if in_zone(from) > 1 && in_zone(to) == 0 {
            format!("{name} is in the zone of another replica")
        } else if self.loads.capacity(from).is_some_and(is_full) {
            format!("the disk of {name} is nearly full")
        } else {
            self.compare(from, to, |it| format!("{} replicas with {}", it.replicas, mib(it.bytes)))
        }
    }

    fn compare(&self, from: NodeId, to: NodeId, describe: impl Fn(Totals) -> String) -> String {
        let name = |node| node_name(self.directory, node);
        let has = |node| format!("{} has {}", name(node), describe(self.totals(node)));
        format!("{}, and {}", has(from), has(to))
    }
}

pub const SHOW: Description = Description::new(
    "Show what would move and why",
    &[],
    &[json::<ClusterPlan>(200, "The steps, with their reasons.")],
);
