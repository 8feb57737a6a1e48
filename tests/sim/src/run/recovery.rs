//! What must be true within a simulated deadline after the faults have ended (R9, R10, R28).

use std::cell::Cell;
use std::time::{Duration, Instant};

use ranch_chaos::nemesis::is_healthy;
use ranch_chaos::states::differs;
use ranch_chaos::{Comparison, States};
use ranch_proto::versions::FORMATS;

use super::admin;
use super::failure::Failure;
use super::load::Load;
use super::machines::Machines;

const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time from a death until full redundancy. Other faults may start the delay again.
const HEALING_TIMEOUT: Duration = Duration::from_mins(3);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The end of the finding for a tenant that must still move to a shard of its home zone.
const MOVING_HOME: &str = "the move to a shard of the zone has not ended";

/// Waits until the cluster has exactly its members, all replicas vote and have the same rows, and
/// each tenant of the load has written.
pub async fn wait_until_healthy(machines: &Machines, load: Option<&Load>) -> Result<(), Failure> {
    let load = load.map(|load| (load, load.elapsed()));
    let (began, since) = (Instant::now(), Cell::new(Instant::now()));
    wait_while(&since, async || {
        if let Some(host) = machines.running_removed_node() {
            return Ok(Some(format!("{host} was removed and still runs")));
        }
        if load.is_some_and(|(load, since)| !load.has_served_all_since(since)) {
            return Ok(Some("a tenant cannot write".to_owned()));
        }
        let status = match admin::status().await {
            Ok(status) => status,
            Err(error) => return Ok(Some(error.to_string())),
        };
        if status.has_returning_node() && began.elapsed() < HEALING_TIMEOUT {
            since.set(Instant::now());
        }
        let (members, replicas) = (machines.member_ids(), machines.replicas());
        let is_settled = if machines.has_zones {
            // A home zone keeps its replicas, even if its node then has more than its share.
            let is_moving_home = status.checks.iter().any(|it| it.message.ends_with(MOVING_HOME));
            // Five replicas may have to share a zone.
            let is_spread = !machines.has_zoned_spares
                || replicas > 3
                || status.survives_each_zone() != Some(false);
            status.is_complete_on(&members, replicas) && !is_moving_home && is_spread
        } else {
            let voters = status.meta.as_ref().map(|meta| meta.voters.len());
            status.is_settled_on(&members, replicas) && voters == Some(members.len().min(5))
        };
        if !(is_settled && status.is_grown() && is_healthy(&status)) || status.has_returning_node()
        {
            return Ok(Some(format!("{status:?}")));
        }
        compare_replicas().await
    })
    .await
}

/// Waits until no group relies on a dead node, and each has enough voters.
pub async fn wait_until_redundant(machines: &Machines, living: &[u32]) -> Result<(), Failure> {
    let deadline = Instant::now() + HEALING_TIMEOUT;
    loop {
        let status = admin::status().await;
        if status.as_ref().is_ok_and(|it| it.is_redundant_on(living, machines.replicas())) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            let state = format!("nodes {living:?} live, and the status is {status:?}");
            return Err(Failure::NotHealed { timeout: HEALING_TIMEOUT, state });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub async fn wait_for_newest_version() -> Result<(), Failure> {
    wait_while(&Cell::new(Instant::now()), async || {
        let status = admin::status().await;
        let is_raised = status.as_ref().is_ok_and(|status| status.cluster_version == FORMATS.max);
        Ok((!is_raised).then(|| format!("the cluster version has not risen: {status:?}")))
    })
    .await
}

/// Returns why the replicas cannot all be compared yet; `None` if they are identical.
async fn compare_replicas() -> Result<Option<String>, Failure> {
    let comparison = match Comparison::ask(&mut admin::client()).await {
        Ok(comparison) => comparison,
        Err(error) => return Ok(Some(error.to_string())),
    };
    let groups = States::judge(&comparison).faults.join("; ");
    if comparison.groups().any(differs) {
        return Err(Failure::Divergent { groups });
    }
    Ok((!groups.is_empty()).then_some(groups))
}

/// Waits while `obstacle` describes one. The time limit counts from `since`.
async fn wait_while(
    since: &Cell<Instant>,
    mut obstacle: impl AsyncFnMut() -> Result<Option<String>, Failure>,
) -> Result<(), Failure> {
    while let Some(state) = obstacle().await? {
        if since.get().elapsed() >= RECOVERY_TIMEOUT {
            return Err(Failure::NotRecovered { timeout: RECOVERY_TIMEOUT, state });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
