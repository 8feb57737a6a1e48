//! `ranch upgrade` upgrades all nodes to a new binary, one after the other, and stops at a node
//! that does not become healthy or returns with another binary. It can also raise a cluster version
//! that is held back.

mod binary;

use std::path::PathBuf;

use clap::Args;
use ranch_api::admin::{FinishUpgradeResponse, Router};
use ranch_cli::error::{CliError, CommandError};
use ranch_cli::options::AdminArgs;
use ranch_cli::restart::status::{ClusterStatus, Node};
use ranch_cli::restart::{self, RestartError};
use ranch_cli::{output, time};
use ranch_http_client::{Call, Http};
use ranch_platform::plural::{counted, counted_as};
use ranch_proto::versions::VersionRange;
use serde_json::json;

use super::up::control::{ControlClient, ControlRequest, ControlResponse, ROUTER};
use binary::{Binary, BinaryVersions};

const EXAMPLES: &str = "\
Examples:
  ranch upgrade --binary /opt/ranch-2/ranch
  ranch upgrade --binary /opt/ranch-2/ranch --restart 'ssh {} systemctl restart ranch-node'
  ranch upgrade --finish

The command can be repeated at any time. With the old binary it downgrades, as long as the ranch is
still at its old cluster version.";

/// Arguments of `ranch upgrade`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct UpgradeArgs {
    /// New `ranch` binary.
    #[arg(long, value_name = "PATH", required_unless_present = "finish")]
    binary: Option<PathBuf>,
    /// Shell command that restarts a node with the new binary, where no `ranch up` runs the nodes;
    /// {} stands for the node's name.
    #[arg(long, value_name = "COMMAND", requires = "binary")]
    restart: Option<String>,
    /// Seconds to wait for a restarted node to become healthy.
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    #[arg(value_parser = time::seconds(0..=u64::MAX))]
    wait_s: u64,
    /// Raise the cluster version that `hold_version` holds back, which cannot be undone.
    #[arg(long, conflicts_with = "binary")]
    finish: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Errors that prevent or stop an upgrade.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    #[error("cannot use {}: {reason}; nothing was changed", path.display())]
    Unusable { path: PathBuf, reason: String },
    #[error(
        "the ranch is at cluster version {at}, but version {version} supports {formats}: choose a \
         binary that supports {at}; nothing was changed"
    )]
    ClusterVersion { version: String, formats: VersionRange, at: u32 },
    #[error(
        "the ranch is at cluster version {at}, but version {version} supports {formats}: run \
         `ranch upgrade --finish` first, or stop all nodes and start them with the new binary; \
         nothing was changed"
    )]
    OldCluster { version: String, formats: VersionRange, at: u32 },
    #[error(
        "version {version} supports protocol {ours}, but {name} supports {theirs}: upgrade to a \
         version between them first; nothing was changed"
    )]
    Protocol { version: String, ours: VersionRange, name: String, theirs: VersionRange },
    #[error(
        "no `ranch up` is running in {}: pass its data directory with --data-dir, or a command \
         that restarts a node with --restart", looked_at.display()
    )]
    NoSupervisor { looked_at: PathBuf },
    #[error(
        "{name} was restarted, but runs {found} instead of {wanted}, so the upgrade has stopped: \
         the new binary runs on {done} of {}. Install it on the machine of {name}, where the \
         restart command finds it, and run this command again",
        counted(*all, "node")
    )]
    OtherBuild { name: String, found: String, wanted: String, done: usize, all: usize },
}

impl CommandError for UpgradeError {}

/// Upgrades the nodes, or raises the cluster version.
pub async fn run(args: UpgradeArgs) -> Result<(), CliError> {
    let (http, local) = args.admin.http()?;
    let Some(path) = &args.binary else { return finish(&http).await };
    let binary = Binary::inspect(path).await?;
    let status = ClusterStatus::ask(&http).await?;
    binary.check(&status)?;
    let mut restarter = match args.restart {
        Some(command) => Restarter::Command(command),
        None => match ControlClient::find(&local.root).await {
            Some(client) => Restarter::RanchUp(client),
            None => return Err(UpgradeError::NoSupervisor { looked_at: local.root }.into()),
        },
    };
    let names = restarter.names().await?;
    let ours = |node: &Node| names.as_ref().is_none_or(|names| names.contains(&node.name));
    let nodes = restart::plan(&http, &ours).await?;
    let version = binary.versions.build();
    output::line(&format!("upgrading to version {version} ({})", binary.path.display()))?;
    for node in status.nodes.iter().filter(|node| !ours(node)) {
        output::line(&format!(
            "{}: runs on another machine; run this command there as well",
            node.name
        ))?;
    }
    for (done, node) in nodes.iter().enumerate() {
        let (name, all) = (&node.name, nodes.len());
        let consequence = format!(
            "the upgrade has stopped: the new binary runs on {done} of {}. See the log of \
             {name}. To continue, run `ranch node undrain {name}` and this command again; to go \
             back, run this command with the old binary",
            counted(all, "node")
        );
        let restart = Box::pin(restarter.restart(name, &binary));
        let back = restart::restart_node(&http, node, restart, args.wait_s, &consequence).await?;
        check_build(&back, &binary.versions, done, all)?;
        output::line(&format!("{name}: runs version {} ({} of {all})", back.build(), done + 1))?;
    }
    if names.is_some_and(|names| names.iter().any(|name| name == ROUTER)) {
        restarter.restart(ROUTER, &binary).await?;
        output::line("router: a new one has taken over")?;
    }
    let routers = ClusterStatus::ask(&http).await.map(|status| status.routers.clone());
    let is_behind = |router: &&Router| !router.supports(binary.versions.formats.max);
    for router in routers.unwrap_or_default().iter().filter(is_behind) {
        let (host, build) = (&router.host, router.build());
        output::line(&format!(
            "router at {host}: runs version {build}; the cluster version rises once it is upgraded"
        ))?;
    }
    let names: Vec<_> = nodes.iter().map(|node| &node.name).collect();
    let text = format!("{} version {version}", counted_as(names.len(), "node runs", "nodes run"));
    output::report(&json!({"version": version, "nodes": names}), &text)?;
    output::advice("`ranch status` shows the rest");
    Ok(())
}

/// Fails unless a restarted node runs the new build. `done` of `all` nodes came before it.
fn check_build(
    node: &Node,
    new: &BinaryVersions,
    done: usize,
    all: usize,
) -> Result<(), UpgradeError> {
    if new.runs_on(node) {
        return Ok(());
    }
    let describe = |build, formats| {
        format!("version {build} (cluster versions {})", VersionRange::from(formats))
    };
    let (found, wanted) =
        (describe(node.build(), node.formats), describe(new.build(), new.formats));
    Err(UpgradeError::OtherBuild { name: node.name.clone(), found, wanted, done, all })
}

/// Prints the versions that this binary supports, for [`Binary::inspect`].
pub fn print_versions() -> Result<(), CliError> {
    output::json(&BinaryVersions::ours())
}

async fn finish(http: &Http) -> Result<(), CliError> {
    let call = Call::post("/api/v2/admin/cluster/upgrade/finish", "finishing the upgrade");
    let finished: FinishUpgradeResponse = http.ask_json(&call).await?;
    let FinishUpgradeResponse { cluster_version, before } = finished;
    let text = if cluster_version == before {
        format!(
            "the ranch is already at cluster version {before}, the newest that all its machines \
             support"
        )
    } else {
        format!("raised the cluster version from {before} to {cluster_version}")
    };
    output::report(&finished, &text)
}

/// How processes are restarted.
enum Restarter {
    /// By the `ranch up` that runs them.
    RanchUp(ControlClient),
    /// By a shell command.
    Command(String),
}

impl Restarter {
    /// Names of the processes that can be restarted; `None` if any can.
    async fn names(&mut self) -> Result<Option<Vec<String>>, RestartError> {
        let Self::RanchUp(client) = self else { return Ok(None) };
        let failed = |reason| RestartError::NotRestarted { name: "`ranch up`".to_owned(), reason };
        match client.send(&ControlRequest::List).await {
            Ok(ControlResponse::Names(names)) => Ok(Some(names)),
            Ok(ControlResponse::Refused(reason)) => Err(failed(reason)),
            Ok(other) => Err(failed(format!("it answered {other:?}"))),
            Err(error) => Err(failed(error.to_string())),
        }
    }

    async fn restart(&mut self, name: &str, binary: &Binary) -> Result<(), RestartError> {
        let client = match self {
            Self::RanchUp(client) => client,
            Self::Command(command) => return restart::run_command(command, name).await,
        };
        let request =
            ControlRequest::Restart { name: name.to_owned(), program: binary.path.clone() };
        let reason = match client.send(&request).await {
            Ok(ControlResponse::Done) => return Ok(()),
            Ok(ControlResponse::Refused(reason)) => reason,
            Ok(ControlResponse::Names(_)) => "unexpected response of `ranch up`".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(RestartError::NotRestarted { name: name.to_owned(), reason })
    }
}

#[cfg(test)]
mod tests {
    use ranch_api::admin::Versions;

    use super::*;

    #[test]
    fn builds_differ_by_version_commit_or_formats() {
        let new = BinaryVersions { commit: Some("abc".to_owned()), ..BinaryVersions::ours() };
        let (version, commit) = (new.version.clone(), new.commit.clone());
        let node = Node { version, commit, formats: new.formats, ..Node::default() };
        let behind_old_router = Node { version: node.build(), commit: None, ..node.clone() };
        assert!(new.runs_on(&node) && new.runs_on(&behind_old_router));
        for other in [
            Node { version: "0.1.0".to_owned(), ..node.clone() },
            Node { commit: None, ..node.clone() },
            Node { formats: Versions { min: 1, max: 2 }, ..node.clone() },
        ] {
            assert!(!new.runs_on(&other), "{other:?}");
        }
    }
}
