//! Keeps two deployments apart, with a lease on each of their machines.
//!
//! A command renews its leases while it runs, and every step fails once another command has had the
//! machine. A crashed command's leases expire. On its own computer, they are free immediately.

use std::fs;
use std::time::Duration;

use futures_util::future::try_join_all;
use ranch_cli::error::CliError;
use ranch_config::NodeConfig;
use ranch_terminal::notice;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

use super::DeployError;
use super::fleet::Fleet;
use super::sequence::for_all;
use super::survey::{Facts, target};
use crate::server::process::host_name;

/// Lifetime of a lease, in seconds.
const LEASE_S: &str = "30";
/// Pause between two renewals.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(8);
/// Pause between two attempts to get a lease.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time for one of these steps.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// One word for this process: `PID@HOST/` and what gives the process id its meaning.
pub fn owner() -> String {
    format!("{}@{}", std::process::id(), process_space())
}

fn process_space() -> String {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let namespace = fs::read_link("/proc/self/ns/pid").unwrap_or_default();
    let mut space = format!("{}/{boot}/{}", host_name(), namespace.display());
    space.retain(|it| it.is_ascii_graphic());
    space
}

/// Whether an owner is known to have ended.
fn has_ended(owner: &str) -> bool {
    let local = owner.split_once('@').filter(|(_, space)| *space == process_space());
    let pid = local.and_then(|(pid, _)| Pid::from_raw(pid.parse().ok().filter(|it| *it > 0)?));
    pid.is_some_and(|pid| test_kill_process(pid) == Err(Errno::SRCH))
}

/// Does `work` while this command has the leases of all its machines.
pub async fn hold<T>(
    fleet: &Fleet<'_>,
    work: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    // With the same order everywhere, one of two commands gets all leases.
    let mut nodes = fleet.nodes.clone();
    nodes.sort_by_key(|it| it.id);
    let leased = async {
        for node in &nodes {
            take(fleet, node).await.map_err(|it| super::unchanged(&it))?;
        }
        tokio::select! {
            result = work => result,
            Err(error) = try_join_all(nodes.iter().map(|it| keep(fleet, it))) => Err(error),
        }
    };
    let result = leased.await;
    // A lease that cannot be released expires.
    for_all(&nodes, async |it| Ok(step(fleet, it, "0", None).await.ok())).await?;
    result
}

/// Waits for another command's lease to expire, unless that command renews it.
async fn take(fleet: &Fleet<'_>, node: &NodeConfig) -> Result<(), CliError> {
    let (mut seen, mut ended) = (None, String::new());
    loop {
        let facts = step(fleet, node, LEASE_S, Some(&ended)).await?;
        let (holder, lease) = (facts.get("holder"), format!("{facts:?}"));
        if holder.is_empty() {
            return Ok(());
        } else if holder != ended && has_ended(holder) {
            holder.clone_into(&mut ended);
        } else if seen.as_ref().is_some_and(|it| *it != lease) {
            return Err(busy(node, holder));
        } else {
            if seen.replace(lease).is_none() {
                notice(&format!("{}: checking whether another deployment still runs", node.name));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Renews a lease until another command has taken it. The machine may be unreachable for a while.
async fn keep(fleet: &Fleet<'_>, node: &NodeConfig) -> Result<(), CliError> {
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        let facts = step(fleet, node, LEASE_S, None).await.unwrap_or_default();
        if facts.has("holder") {
            return Err(busy(node, facts.get("holder")));
        }
    }
}

fn busy(node: &NodeConfig, holder: &str) -> CliError {
    let holder = holder.split('/').next().unwrap_or_default().replace('@', " on ");
    DeployError::Busy { name: node.name.clone(), holder }.into()
}

/// Sets the lease's lifetime. With `ended`, it also takes an expired lease, or that owner's.
async fn step(
    fleet: &Fleet<'_>,
    node: &NodeConfig,
    seconds: &str,
    ended: Option<&str>,
) -> Result<Facts, CliError> {
    let takes = if ended.is_some() { "yes" } else { "" };
    let variables = [("LEASE_S", seconds), ("TAKES", takes), ("ENDED", ended.unwrap_or_default())];
    let node = target(node);
    Ok(Facts::parse(
        &fleet.remote.step_once(&node, "deploy_lease", &variables, STEP_TIMEOUT).await?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_process_of_this_computer_counts_as_ended() {
        // No process has an id that large.
        assert!(has_ended(&format!("99999999@{}", process_space())));
        for other in [owner(), "99999999@desk/1/2".to_owned(), format!("-1@{}", process_space())] {
            assert!(!has_ended(&other), "{other}");
        }
    }
}
