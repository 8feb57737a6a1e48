//! Adds shards when the cluster has outgrown them, unless the operator has fixed their number. It
//! proposes the same command as `ranch cluster set --shards`, and `growth.rs` moves the tenants.
//!
//! An upgrade alone never adds shards. See decision 009.

use std::collections::HashMap;

use ranch_config::SHARDS_MAX;
use ranch_placement::{SIZE_UNIT_BYTES, ShardPlan, ShardPlanner, Survey, adds_shards};
use ranch_platform::host;
use ranch_proto::Shards as _;
use ranch_proto::schema::{ChangeCluster, Sizing, meta_command::Action};

use crate::calls::now_ms;
use crate::server::local_shards::LocalShards;

/// Consecutive surveys in which the cluster must be healthy.
const HEALTHY_SURVEYS: u32 = 2;
/// Surveys after which an unchanged cluster is planned again. A plan lists all tenants.
const REPLAN_SURVEYS: u32 = 240;

/// The state of the meta group's leader.
#[derive(Default)]
pub(super) struct AddShards {
    healthy_surveys: u32,
    /// The cluster for which the last plan was made.
    planned: Option<Sizing>,
}

impl AddShards {
    /// The commands to propose after a survey, in order.
    pub(super) async fn commands(
        &mut self,
        shards: &LocalShards,
        survey: &Survey,
        target_bytes: u64,
    ) -> Vec<Action> {
        let healthy_surveys = std::mem::take(&mut self.healthy_surveys);
        let (now, mut planner) = {
            let directory = shards.directory().read();
            // Otherwise, settings and sizes may be missing.
            let all_report = directory.nodes.iter().all(|(id, node)| {
                node.lost || survey.statuses.get(id).is_some_and(|it| !it.starting)
            });
            let cluster = directory.cluster.as_ref().filter(|cluster| {
                all_report
                    && cluster.growth.is_none()
                    && adds_shards(&directory, survey.statuses.values())
            });
            let Some(cluster) = cluster else { return Vec::new() };
            let loads = survey.loads(&directory);
            let bytes = loads.shards.iter().map(|load| load.bytes).sum();
            let now = Sizing { nodes: directory.nodes.len() as u32, bytes, ..Sizing::default() };
            // An upgraded cluster starts from its present size, and so does one that has shrunk.
            let Some(sized) = cluster.sizing.as_ref().filter(|it| it.nodes <= now.nodes) else {
                let change = ChangeCluster { sizing: Some(now), ..ChangeCluster::default() };
                return vec![Action::ChangeCluster(change)];
            };
            if survey.is_healthy(&directory) {
                self.healthy_surveys = healthy_surveys + 1;
            }
            if !self.is_due(sized, &now, target_bytes.min(SIZE_UNIT_BYTES)) {
                return Vec::new();
            }
            let planner = ShardPlanner {
                directory: directory.clone(),
                loads,
                tenant_bytes: HashMap::new(),
                target_bytes,
                shards_max: SHARDS_MAX,
                has_new_nodes: now.nodes > sized.nodes,
            };
            (now, planner)
        };
        let Some(tenant_bytes) = survey.tenant_bytes(shards).await else { return Vec::new() };
        planner.tenant_bytes = tenant_bytes;
        // Joining fails only if the process is ending.
        let plan = host::spawn_blocking(move || planner.plan()).await.unwrap_or_default();
        self.planned = plan.is_none().then(|| now.clone());
        plan.map_or_default(|plan| announce(plan, &now))
    }

    /// Whether the cluster is healthy, and has outgrown both its shards and the last plan.
    fn is_due(&mut self, sized: &Sizing, now: &Sizing, bytes_min: u64) -> bool {
        if self.healthy_surveys.is_multiple_of(REPLAN_SURVEYS) {
            self.planned = None;
        }
        let has_outgrown = |then: &Sizing| {
            now.nodes > then.nodes || now.bytes > then.bytes + bytes_min.max(then.bytes / 8)
        };
        self.healthy_surveys >= HEALTHY_SURVEYS
            && has_outgrown(sized)
            && self.planned.as_ref().is_none_or(has_outgrown)
    }
}

/// Logs a plan, and returns its commands. The predicted loads are recorded first, because the
/// measured ones would move replicas back and forth while the new shards fill.
fn announce(ShardPlan { new_shards, loads, reason }: ShardPlan, now: &Sizing) -> Vec<Action> {
    let (from, to) = (loads.shards.len() - new_shards.len(), loads.shards.len());
    tracing::info!(from, to, reason, "the cluster adds shards");
    let note = format!("from {from} to {to} shards, because {reason}");
    let sizing = Some(Sizing { note, grown_ms: now_ms(), ..*now });
    let change =
        ChangeCluster { shards: Some(to as u32), new_shards, sizing, ..ChangeCluster::default() };
    vec![Action::SetLoads(loads), Action::ChangeCluster(change)]
}
