//! Measures the loads of shards and the origins of their calls while this node leads the meta
//! group, and records them for the placement of replicas and leaders. If the cluster allows it,
//! also adds shards and moves tenants off overloaded shards.

use std::sync::Arc;
use std::time::Duration;

use ranch_placement::{ClientTracker, Separation, Survey, goals, settle};
use ranch_proto::schema::{Loads, MoveReason, MoveTenant, meta_command::Action};
use ranch_proto::{Directory, GroupId, Shards as _};

use super::add_shards::AddShards;
use crate::calls::now_ms;
use crate::replicas::groups::Groups;
use crate::replicas::proposals::MetaProposer;
use crate::server::local_shards::LocalShards;
use crate::tasks::{Outcome, Task, TaskError};

/// Time between two measurements.
pub(crate) const INTERVAL: Duration = Duration::from_secs(15);
/// Each new measurement of work enters the average with a weight of `1 / SMOOTHING`, so that a
/// burst moves no leader.
const SMOOTHING: u64 = 16;

/// Measures and balances while this node leads the meta group.
pub(crate) struct BalanceLoad {
    groups: Arc<Groups>,
    proposer: Arc<MetaProposer>,
    shards: Arc<LocalShards>,
    shard_target_bytes: u64,
    state: Balancer,
}

impl BalanceLoad {
    pub(crate) fn new(
        groups: Arc<Groups>,
        proposer: Arc<MetaProposer>,
        shards: Arc<LocalShards>,
        shard_target_bytes: u64,
    ) -> Self {
        Self { groups, proposer, shards, shard_target_bytes, state: Balancer::default() }
    }
}

impl Task for BalanceLoad {
    async fn run(&mut self) -> Outcome {
        let Self { groups, proposer, shards, shard_target_bytes, state } = self;
        let shards = &**shards;
        if groups.led_meta().is_none() {
            *state = Balancer::default();
            return Ok(());
        }
        let survey = Box::pin(Survey::take(shards)).await;
        let adding = state.add_shards.commands(shards, &survey, *shard_target_bytes);
        let mut commands = Box::pin(adding).await;
        if commands.is_empty() {
            commands.extend(state.record_loads(shards, &survey));
            commands.extend(state.move_tenant(shards, &survey).await);
        }
        state.last_survey = survey;
        let mut outcome = Ok(());
        for command in commands {
            outcome = outcome.and(proposer.propose(command).await.map(drop));
        }
        outcome.map_err(|error| TaskError::Deferred(error.to_string()))
    }
}

#[derive(Default)]
struct Balancer {
    add_shards: AddShards,
    smoothed: Option<Loads>,
    last_survey: Survey,
    clients: ClientTracker,
    /// The tenant that the last measurement would have moved.
    proposed: Option<String>,
}

impl Balancer {
    fn record_loads(&mut self, shards: &LocalShards, survey: &Survey) -> Option<Action> {
        let directory = shards.directory().read();
        let recorded = directory.loads.clone().unwrap_or_default();
        let mut measured = survey.loads(&directory);
        self.follow_clients(&directory, survey, &mut measured);
        let before = self.smoothed.as_ref().unwrap_or(&recorded);
        for load in &mut measured.shards {
            if directory.is_adding_shards() {
                // The recorded size is the one that the plan has predicted.
                load.bytes = recorded.of_shard(GroupId(load.shard)).bytes;
            }
            let before = before.of_shard(GroupId(load.shard)).work_us;
            load.work_us = (before * (SMOOTHING - 1) + load.work_us) / SMOOTHING;
        }
        let settled = settle(&recorded, &measured);
        self.smoothed = Some(measured);
        let matters = directory.loads.is_some() || settled.is_significant();
        (matters && settled != recorded).then_some(Action::SetLoads(settled))
    }

    /// Updates the nodes that are near the clients of each shard.
    fn follow_clients(&mut self, directory: &Directory, survey: &Survey, loads: &mut Loads) {
        let traffic = survey.traffic_since(&self.last_survey, directory);
        let chosen = self.clients.update(&goals(directory), loads, &traffic);
        for near in chosen.iter().filter(|near| !loads.near_clients.contains(near)) {
            let (group, nodes) = (near.shard, &near.nodes);
            tracing::info!(group, ?nodes, "the leader follows its clients");
        }
        loads.near_clients = chosen;
    }

    /// Moves one tenant at a time, and only one that two measurements in a row have chosen.
    async fn move_tenant(&mut self, shards: &LocalShards, survey: &Survey) -> Option<Action> {
        let before = self.proposed.take();
        let is_allowed = {
            let directory = shards.directory().read();
            let cluster = directory.cluster.as_ref()?;
            cluster.balance_tenants && cluster.growth.is_none() && directory.tenant_moves.is_empty()
        };
        if !is_allowed {
            return None;
        }
        let separations = Box::pin(survey.separations(shards, now_ms())).await;
        let Separation { tenant, to, overload } = separations.into_iter().next()?;
        if before.as_ref() != Some(&tenant.id) {
            self.proposed = Some(tenant.id);
            return None;
        }
        tracing::info!(
            tenant = tenant.id,
            "moving the tenant to shard {to}: shard {} has {overload:.1} times the mean load",
            tenant.shard
        );
        let reason = MoveReason::Balance.into();
        Some(Action::MoveTenant(MoveTenant { tenant: tenant.id, to: to.0, reason }))
    }
}
