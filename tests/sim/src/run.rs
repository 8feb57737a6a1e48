//! One run: the seed chooses a cluster, a load and faults, and the checkers judge the result.

mod admin;
mod audit;
mod commits;
mod failure;
mod fault;
mod files;
mod load;
mod machines;
mod model;
mod nemesis;
mod operator;
mod plan;
mod rare_paths;
mod recovery;
mod sites;
mod team;
mod users;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use ranch_chaos::locks;
use serde::{Deserialize, Serialize};

use crate::cluster::{CUT, Cluster, POWER_OFF};
use failure::Failure;
use load::Load;
use machines::Machines;
use model::ModelClient;
use nemesis::Nemesis;
use operator::Operator;
use plan::Plan;
use rare_paths::Counts;
pub use rare_paths::never_reached;

/// Time without faults after each episode, in which locks must expire in time.
const CALM: Duration = Duration::from_secs(2);
/// Time for which distant sites serve their load before the first fault.
const BEFORE_FAULTS: Duration = Duration::from_secs(2);

/// The result of a run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    pub failure: Option<String>,
    /// How often each fault was injected, and each rare path reached.
    pub counts: BTreeMap<String, u64>,
    /// The highest value of each cost.
    pub peaks: BTreeMap<String, u64>,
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
        result = Box::pin(run_plan(&plan, &machines, &counts, &mut rng)) => result,
    };
    let logged = cluster.log_counts();
    counts.add_logged(&logged);
    let result = result.and(audit::check_costs(&cluster.take_costs(), &counts));
    if let Err(Failure::Model(failure)) = &result {
        cluster.trace(failure);
    }
    // An alarm in a log is usually the cause of whatever failed later.
    let failure = failure::alarm(&logged).or(result.err());
    counts.into_outcome(failure.map(|failure| failure.to_string()))
}

async fn run_plan(
    plan: &Plan,
    machines: &Machines,
    counts: &Counts,
    rng: &mut Rng,
) -> Result<(), Failure> {
    recovery::wait_until_healthy(machines, None).await?;
    let elections = machines.cluster.elections();
    let model = ModelClient::open(plan).await?;
    let mut operator = Operator::start(plan, machines, counts, rng.fork()).await?;
    let (load, has_faults) = (Load::start(&machines.cluster, plan, rng).await?, Cell::new(true));
    let episodes = async {
        if plan.sites.is_some() {
            tokio::time::sleep(BEFORE_FAULTS).await;
            counts.add(rare_paths::DISTANT, 1);
        }
        if machines.cluster.elections() > elections {
            return Err(Failure::ElectionWithoutFault);
        }
        let outages = run_episodes(plan, machines, &load, counts, rng).await?;
        has_faults.set(false);
        load.finish(&machines.cluster, plan, &outages, counts).await
    };
    let generate = async {
        let Some(model) = model else { return Ok(()) };
        model.run(&has_faults, counts).await
    };
    let operate = async {
        let Some(operator) = &mut operator else { return Ok(()) };
        operator.run(&has_faults).await
    };
    tokio::try_join!(episodes, generate, operate)?;
    recovery::wait_until_healthy(machines, None).await?;
    match operator {
        Some(operator) => operator.finish().await,
        // The replicas are identical, so one node stands for the others.
        None => {
            audit::check_rows(plan, machines, &[plan::pick(rng, &machines.member_ids())], counts)
                .await
        }
    }
}

/// Returns the time from the first fault of each episode until its recovery.
async fn run_episodes(
    plan: &Plan,
    machines: &Machines,
    load: &Load,
    counts: &Counts,
    rng: &mut Rng,
) -> Result<Vec<Range<Duration>>, Failure> {
    let mut outages = Vec::new();
    for (index, episode) in plan.episodes.iter().enumerate() {
        let (began, before) = (load.elapsed(), machines.cluster.log_counts());
        let faults = Nemesis::new(plan, index, machines, load, counts).run(episode, rng);
        match load.commits() {
            Some(commits) => commits.expect_during(commits::FAILOVER_MAX, faults).await??,
            None => faults.await?,
        }
        machines.cluster.trace("all faults have ended");
        recovery::wait_until_healthy(machines, Some(load)).await?;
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
    Ok(outages)
}

/// The time by which a lock may outlast an episode. An outage does not count towards its deadline
/// if the leader is off or cut off, and the next leader has no reading of its clock (R17).
fn expiry_delay(before: &BTreeMap<String, u64>, after: &BTreeMap<String, u64>) -> Duration {
    let has_happened = |name: &str| after.get(name) > before.get(name);
    let was_unreachable = has_happened(POWER_OFF) || has_happened(CUT);
    let is_delayed = was_unreachable && has_happened(rare_paths::CLOCK_UNKNOWN);
    if is_delayed { locks::TTL } else { Duration::ZERO }
}
