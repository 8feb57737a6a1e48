//! One run: the seed chooses a cluster, a load and faults, and the checkers judge the result.

mod admin;
mod failure;
mod fault;
mod load;
mod machines;
mod nemesis;
mod plan;
mod rare_paths;
mod recovery;

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use ranch_chaos::locks;
use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, POWER_OFF};
use failure::Failure;
use load::Load;
use machines::Machines;
use nemesis::Nemesis;
use plan::Plan;
use rare_paths::Counts;
pub use rare_paths::never_reached;

/// Time without faults after each episode, in which locks must expire in time.
const CALM: Duration = Duration::from_secs(2);

/// The result of a run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    pub failure: Option<String>,
    /// How often each fault was injected, and each rare path reached.
    pub counts: BTreeMap<String, u64>,
}

/// Runs the plan of a seed on an empty cluster.
pub async fn run(seed: u64, cluster: Cluster) -> Outcome {
    let mut rng = Rng::with_seed(seed);
    let plan = Plan::choose(&mut rng);
    cluster.trace(format_args!("{plan:?}"));
    let (machines, counts) = (Machines::start(&cluster, &plan), Counts::default());
    let result = tokio::select! {
        biased;
        failure = machines.supervise() => Err(failure),
        result = run_episodes(&plan, &machines, &counts, &mut rng) => result,
    };
    let logged = cluster.log_counts();
    counts.add_logged(&logged);
    // An alarm in a log is usually the cause of whatever failed later.
    let failure = failure::alarm(&logged).or(result.err());
    Outcome { failure: failure.map(|failure| failure.to_string()), counts: counts.into_map() }
}

async fn run_episodes(
    plan: &Plan,
    machines: &Machines,
    counts: &Counts,
    rng: &mut Rng,
) -> Result<(), Failure> {
    recovery::wait_until_healthy(machines, None).await?;
    let load = Load::start(plan, rng).await?;
    let mut outages = Vec::new();
    for episode in &plan.episodes {
        let (began, before) = (load.elapsed(), machines.cluster.log_counts());
        Nemesis::new(plan, machines, counts).run(episode, rng).await?;
        machines.cluster.trace("all faults have ended");
        recovery::wait_until_healthy(machines, Some(&load)).await?;
        let delay = expiry_delay(&before, &machines.cluster.log_counts());
        outages.push(began..load.elapsed() + delay);
        if plan.load.lockers > 0 {
            tokio::time::sleep(CALM).await;
        }
    }
    if plan.is_upgraded {
        recovery::wait_for_newest_version().await?;
        counts.add(rare_paths::VERSION_RAISED, 1);
    }
    load.finish(&machines.cluster, &outages, counts).await?;
    recovery::wait_until_healthy(machines, None).await
}

/// The time by which a lock may outlast an episode. An outage does not count towards its deadline
/// if the leader's machine has failed, and the next leader has no reading of its clock (R17).
fn expiry_delay(before: &BTreeMap<String, u64>, after: &BTreeMap<String, u64>) -> Duration {
    let has_happened = |name: &str| after.get(name) > before.get(name);
    let is_delayed = has_happened(POWER_OFF) && has_happened(rare_paths::CLOCK_UNKNOWN);
    if is_delayed { locks::TTL } else { Duration::ZERO }
}
