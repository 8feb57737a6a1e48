//! Chooses the runs in which nodes die for good. Pure.

use std::time::Duration;

use fastrand::Rng;

use super::{LoadPlan, Plan, PlannedFault, chance, config, milliseconds, pick};
use crate::cluster::{Host, node_config};
use crate::run::fault::Fault;

/// The delay of healing, in seconds.
const DELAY_S: u64 = 10;
/// The faults that overlap the deaths. None of them destroys data.
const OVERLAPPING: [Fault; 12] = [
    Fault::Kill,
    Fault::PowerCutOfAll,
    Fault::Pause,
    Fault::Partition,
    Fault::Isolation,
    Fault::RandomCuts,
    Fault::SlowLinks,
    Fault::FullDisk,
    Fault::ClockJump,
    Fault::LeadershipTransfers,
    Fault::TenantMoves,
    Fault::AddShard,
];

impl Plan {
    /// Such a run lasts about a minute, so its load is light.
    pub(super) fn for_deaths(rng: &mut Rng) -> Self {
        let (mut config, nodes) = (config(rng), rng.u32(3..=6));
        config.nodes = (1..=nodes).map(|id| node_config(id, true)).collect();
        config.cluster.replicas = if nodes >= 5 && chance(rng, 20) { 5 } else { 3 };
        config.placement.replace_dead_after_s = DELAY_S;
        if chance(rng, 40) {
            for node in &mut config.nodes {
                node.zone = format!("zone{}", rng.u32(1..=3));
            }
        }
        let duration = Duration::from_secs(DELAY_S);
        let mut faults =
            vec![PlannedFault { fault: Fault::Deaths, after: Duration::ZERO, duration }];
        for _ in 0..rng.u32(..=4) {
            let after = Duration::from_millis(rng.u64(2_000..=25_000));
            let duration = milliseconds(rng, 500..=16_000);
            faults.push(PlannedFault { fault: pick(rng, &OVERLAPPING), after, duration });
        }
        Self {
            config,
            routers: 1,
            sites: None,
            limits: Vec::new(),
            is_upgraded: false,
            load: LoadPlan::choose(rng, vec![Host::Router(1)], true),
            model: None,
            has_operator: false,
            users: None,
            episodes: vec![faults],
        }
    }
}
