//! `ranch node restart` restarts nodes one after the other, and stops at the first problem.
//! `ranch upgrade` and `ranch deploy` restart them in the same way.

pub(crate) mod drain_note;

use std::process::Stdio;
use std::time::{Duration, Instant};

use clap::Args;
use futures_util::future::LocalBoxFuture;
use ranch_api::admin::{Check, Cluster, Node, NodeResponse};
use ranch_connection::options::AdminArgs;
use ranch_http_client::Http;
use ranch_http_client::api::admin::{cluster, node_action};
use ranch_machines::safety::blocking_reason_without;
use ranch_machines::ssh::Ssh;
use ranch_platform::plural::counted;
use ranch_terminal::{duration, notice};
use serde_json::json;

use crate::error::{CliError, CommandError};
use crate::output;

/// Interval at which a restarted node is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(300);

/// Maximum wait for a problem to pass. A shard has no leader for a moment during each transfer.
const PROBLEM_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum wait for the majority check to pass. One late reply from a node makes it refuse.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum time for systemd to restart a node. Stopping it can take a minute.
const RESTART_TIMEOUT: Duration = Duration::from_mins(3);

/// Arguments of `ranch node restart`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch node restart --ssh 'ssh root@{}'
  ranch node restart node2 node3 --command 'docker restart {}'

Each node is drained, restarted, and undrained once it has caught up. The command stops at the first
node that does not become healthy.")]
pub struct RestartArgs {
    /// Names or ids of the nodes [default: all].
    names: Vec<String>,
    /// Shell command that restarts a node; {} stands for the node's name.
    #[arg(long, required_unless_present = "ssh")]
    command: Option<String>,
    /// Command that runs its arguments as root on a machine, to restart its service `ranch-node`;
    /// {} stands for the node's name, and {host} for the host in its address.
    #[arg(long, value_name = "COMMAND", conflicts_with = "command")]
    ssh: Option<Ssh>,
    /// Seconds to wait for a restarted node to become healthy.
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    #[arg(value_parser = duration::seconds(0..=u64::MAX))]
    wait_s: u64,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Errors that prevent or stop a restart.
#[derive(Debug, thiserror::Error)]
pub enum RestartError {
    #[error("the ranch has no node {name}; `ranch status` lists the nodes. No node was stopped")]
    UnknownNode { name: String },
    #[error("no node was stopped, because {name} is revoked: finish its replacement or removal")]
    Revoked { name: String },
    #[error(
        "no node was stopped, because the ranch has a problem: {trouble}. Solve it first. To \
         insist, use `ranch node drain` with --force, and restart that node yourself"
    )]
    UnhealthyRanch { trouble: String },
    #[error("cannot restart {name}: {reason}. Solve the problem and run this command again")]
    NotRestarted { name: String, reason: String },
    #[error("{name} did not become healthy within {seconds} s ({last}), so {consequence}")]
    NotHealthy { name: String, seconds: u64, last: String, consequence: String },
}

impl CommandError for RestartError {}

/// Restarts the named nodes, or all of them.
pub async fn run(args: RestartArgs) -> Result<(), CliError> {
    let RestartArgs { names, command, ssh, wait_s, admin } = args;
    let command = command.unwrap_or_default();
    let (http, _) = admin.http()?;
    let is_named = |node: &Node, name: &str| node.name == name || node.id.to_string() == name;
    let status = http.ask_status(true).await?;
    let is_unknown = |name: &&String| !status.nodes.iter().any(|node| is_named(node, name));
    if let Some(name) = names.iter().find(is_unknown) {
        return Err(RestartError::UnknownNode { name: name.clone() }.into());
    }
    let is_selected = |node: &Node| names.is_empty() || names.iter().any(|it| is_named(node, it));
    let rolling =
        Rolling { admin: &http, wait_s, skipped: &[], is_single: status.nodes.len() == 1 };
    let nodes = rolling.plan(&is_selected).await?;
    for (done, node) in nodes.iter().enumerate() {
        let (name, all) = (&node.name, nodes.len());
        let consequence = format!(
            "the restart has stopped after {done} of {all}. See the log of {name}. To continue, \
             run `ranch node undrain {name}` and this command again"
        );
        let restart = match &ssh {
            Some(ssh) => Box::pin(restart_service(ssh, node)),
            None => run_command(&command, name),
        };
        rolling.restart(node, restart, &consequence).await?;
        output::line(&format!("{name}: is healthy ({} of {all})", done + 1))?;
    }
    let names: Vec<_> = nodes.iter().map(|node| &node.name).collect();
    output::report(&json!({"nodes": names}), &format!("restarted {}", counted(names.len(), "node")))
}

async fn restart_service(ssh: &Ssh, node: &Node) -> Result<(), RestartError> {
    let ended = ssh.run(node, "systemctl restart ranch-node", &[], RESTART_TIMEOUT).await;
    let name = node.name.clone();
    ended.map(drop).map_err(|error| RestartError::NotRestarted { name, reason: error.to_string() })
}

/// An administrator's access to a cluster, as far as a rolling restart needs it.
pub trait Admin {
    /// The status. If `is_patient`, the request outlasts a short outage.
    fn ask_status(&self, is_patient: bool) -> LocalBoxFuture<'_, Result<Cluster, CliError>>;

    /// Drains or undrains a node.
    fn act<'a>(
        &'a self,
        name: &'a str,
        action: &'a str,
    ) -> LocalBoxFuture<'a, Result<NodeResponse, CliError>>;
}

impl Admin for Http {
    fn ask_status(&self, is_patient: bool) -> LocalBoxFuture<'_, Result<Cluster, CliError>> {
        Box::pin(async move {
            let hasty = self.without_retries();
            let http = if is_patient { self } else { &hasty };
            Ok(cluster(http, "asking for the state of the ranch").await?)
        })
    }

    fn act<'a>(
        &'a self,
        name: &'a str,
        action: &'a str,
    ) -> LocalBoxFuture<'a, Result<NodeResponse, CliError>> {
        Box::pin(async move {
            let call = node_action(name, action, format!("{action}ing node {name}"));
            let node = self.ask_json(&call).await?;
            Ok(node)
        })
    }
}

/// A rolling restart.
pub struct Rolling<'a> {
    pub admin: &'a dyn Admin,
    /// Seconds to wait for a restarted node.
    pub wait_s: u64,
    /// The ids of nodes that are down and are not waited for.
    pub skipped: &'a [u32],
    /// Whether there is only one node, which cannot be drained.
    pub is_single: bool,
}

impl Rolling<'_> {
    /// The selected nodes in the order of their restarts, once the cluster allows that they stop.
    pub async fn plan(&self, is_selected: &dyn Fn(&Node) -> bool) -> Result<Vec<Node>, CliError> {
        let (began, mut limit) = (Instant::now(), PROBLEM_TIMEOUT);
        loop {
            let status = self.admin.ask_status(true).await?;
            let expected = || status.nodes.iter().filter(|node| !self.skipped.contains(&node.id));
            let mut nodes: Vec<_> = expected().filter(|it| is_selected(it)).cloned().collect();
            // The operator's command must not log in to a machine that a thief may have.
            if let Some(Node { name, .. }) = nodes.iter().find(|node| node.revoked) {
                return Err(RestartError::Revoked { name: name.clone() }.into());
            }
            // The node at which an earlier command has stopped comes first.
            nodes.sort_by_key(|it| (it.state != "down", it.state == "up", it.duty != "draining"));
            let count = |state| expected().filter(|node| node.state == state).count();
            // One node may be down if it comes first: a restart continues, and an upgrade is
            // undone, at the node that did not come back.
            let repairs = count("down") == 1
                && count("unknown") == 0
                && nodes.first().is_some_and(|first| first.state == "down");
            // A node that is starting does not vote, so no other one may stop.
            let is_first = |node: &Node| nodes.first().is_some_and(|first| first.id == node.id);
            let starting = expected().find(|node| node.state == "starting" && !is_first(node));
            let trouble = blocking_reason_without(&status, self.skipped)
                .or_else(|| starting.map(|node| format!("{} is starting", node.name)));
            let Some(trouble) = trouble.filter(|_| !repairs) else { return Ok(nodes) };
            // An interrupted command's last node may still be on its way back.
            let is_behind = status.checks.iter().any(|it| it.code == Check::REPLICA_BEHIND.code);
            let is_returning = count("down") == 0 && (count("starting") > 0 || is_behind);
            if is_returning && limit == PROBLEM_TIMEOUT {
                notice(&format!("waiting, because {trouble}"));
                limit = limit.saturating_add(Duration::from_secs(self.wait_s.max(1)));
            }
            if began.elapsed() >= limit {
                return Err(RestartError::UnhealthyRanch { trouble }.into());
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Drains a node, awaits `restart`, undrains the node once the cluster is healthy, and returns
    /// its new status.
    pub async fn restart(
        &self,
        node: &Node,
        restart: LocalBoxFuture<'_, Result<(), RestartError>>,
        consequence: &str,
    ) -> Result<Node, CliError> {
        let is_own_drain = drain_note::claim(node);
        let restarted = async {
            self.drain(node).await?;
            output::line(&format!("{}: restarting", node.name))?;
            restart.await.map_err(CliError::from)
        };
        if let Err(error) = restarted.await {
            // The node runs as before, or `ranch status` shows the problem.
            if node.duty != "draining" {
                let _ = self.undrain(node, is_own_drain).await;
            }
            return Err(error);
        }
        let back = self.await_return(node, consequence).await?;
        self.undrain(node, is_own_drain).await?;
        Ok(back)
    }

    pub async fn drain(&self, Node { name, .. }: &Node) -> Result<(), CliError> {
        if self.is_single {
            return Ok(());
        }
        output::line(&format!("{name}: transferring its leaderships"))?;
        match repeat_while_falling(|| self.act(name, "drain")).await? {
            0 => Ok(()),
            leads => Err(CliError::StillLeads { name: name.clone(), leads }),
        }
    }

    /// Ends a drain, unless it is the operator's. Undraining would also cancel a removal.
    pub async fn undrain(&self, node: &Node, is_own_drain: bool) -> Result<(), CliError> {
        let (name, status) = (&node.name, self.admin.ask_status(true).await?);
        if status.node(name).is_some_and(|now| stays_drained(now, is_own_drain)) {
            output::line(&format!("{name}: stays drained, as it was before"))?;
        } else if !self.is_single {
            self.act(name, "undrain").await?;
        }
        drain_note::remove(node.id);
        Ok(())
    }

    /// Drains or undrains a node, and returns how many leaderships are left to transfer.
    async fn act(&self, name: &str, action: &str) -> Result<u64, CliError> {
        let began = Instant::now();
        loop {
            match self.admin.act(name, action).await {
                Err(CliError::Client(error)) if !error.is_conflict() => return Err(error.into()),
                Err(_) if began.elapsed() < REFUSAL_TIMEOUT => {}
                answer => return Ok(answer?.leads),
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Waits until a restarted node and the cluster are healthy, and returns its new status.
    /// `consequence` ends the error about a node that takes too long.
    pub async fn await_return(&self, node: &Node, consequence: &str) -> Result<Node, CliError> {
        let name = &node.name;
        let spinner = output::spinner(format!("waiting for {name} to become healthy"));
        let back = self.wait_until_healthy(node).await;
        spinner.finish_and_clear();
        let back = back.map_err(|last| RestartError::NotHealthy {
            name: name.clone(),
            seconds: self.wait_s,
            last,
            consequence: consequence.to_owned(),
        })?;
        Ok(back)
    }

    /// Waits until the node runs as a new process and the ranch is healthy. The error is the last
    /// reason for waiting.
    async fn wait_until_healthy(&self, before: &Node) -> Result<Node, String> {
        let began = Instant::now();
        loop {
            let last = match self.admin.ask_status(false).await {
                Ok(status) => match status.node(&before.name) {
                    Some(node) if node.state == "up" && is_restarted(before, node) => {
                        let Some(trouble) = blocking_reason_without(&status, self.skipped) else {
                            return Ok(node.clone());
                        };
                        trouble
                    }
                    Some(node) if node.state == "starting" => "it is starting".to_owned(),
                    Some(_) => "it does not answer, or was not restarted".to_owned(),
                    None => "it is no longer part of the ranch".to_owned(),
                },
                Err(error) => error.to_string(),
            };
            if began.elapsed() >= Duration::from_secs(self.wait_s) {
                return Err(last);
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Repeats a drain while the number of leaderships falls, and returns the last number. The router
/// waits only a few seconds, which is too short for many groups on slow disks or links.
async fn repeat_while_falling(
    mut drain: impl AsyncFnMut() -> Result<u64, CliError>,
) -> Result<u64, CliError> {
    let mut before = u64::MAX;
    loop {
        let leads = drain().await?;
        if leads == 0 || leads >= before {
            return Ok(leads);
        }
        before = leads;
    }
}

fn stays_drained(node: &Node, is_own_drain: bool) -> bool {
    node.duty == "leaving" || (node.duty == "draining" && !is_own_drain)
}

/// Runs the operator's shell command for a node.
#[inline(never)]
pub fn run_command<'a>(
    command: &'a str,
    name: &'a str,
) -> LocalBoxFuture<'a, Result<(), RestartError>> {
    Box::pin(async move {
        let line = command.replace("{}", name);
        let (program, flag) = if cfg!(windows) { ("cmd", "/C") } else { ("sh", "-c") };
        let mut shell = tokio::process::Command::new(program);
        shell.args([flag, &line]).env("RANCH_NODE", name).stdin(Stdio::null());
        if output::is_json() {
            shell.stdout(std::io::stderr());
        }
        let reason = match shell.status().await {
            Ok(status) if status.success() => return Ok(()),
            Ok(status) => format!("`{line}` ended with {status}"),
            Err(error) => error.to_string(),
        };
        Err(RestartError::NotRestarted { name: name.to_owned(), reason })
    })
}

/// Whether a node that is up has restarted. In a container, the process id stays the same.
fn is_restarted(before: &Node, now: &Node) -> bool {
    before.boot_id != now.boot_id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_drain_continues_until_it_makes_no_progress() {
        for (answers, left) in [([9, 4, 0], 0), ([9, 4, 4], 4)] {
            let mut answers = answers.into_iter();
            let leads = repeat_while_falling(async || Ok(answers.next().unwrap())).await;
            assert_eq!(leads.unwrap(), left);
        }
    }

    #[test]
    fn a_restart_cancels_no_removal() {
        assert!(stays_drained(&Node { duty: "leaving".to_owned(), ..Node::default() }, true));
    }

    #[test]
    fn the_restart_of_process_1_is_noticed() {
        let node = |boot_id: Option<&str>| Node {
            pid: Some(1),
            boot_id: boot_id.map(str::to_owned),
            ..Node::default()
        };
        assert!(is_restarted(&node(Some("a")), &node(Some("b"))));
        assert!(!is_restarted(&node(Some("a")), &node(Some("a"))));
        assert!(is_restarted(&node(None), &node(Some("a"))), "it was down");
    }
}
