//! `ranch upgrade` upgrades all nodes to a new binary, one after the other, and stops at a node
//! that does not become healthy or returns with another binary. It can also raise a cluster version
//! that is held back.

pub mod binary;
pub mod configuration;
pub mod remote;
mod restarter;
pub mod rollout;

use std::path::PathBuf;

use clap::Args;
use ranch_api::admin::{Cluster, FinishUpgradeResponse, Node, Router};
use ranch_cli::error::{CliError, CommandError};
use ranch_cli::output;
use ranch_cli::restart::{Admin, RestartError, Rolling};
use ranch_connection::local::{LocalConfig, is_this_machine};
use ranch_connection::options::AdminArgs;
use ranch_http_client::{Call, Http};
use ranch_machines::ssh::Ssh;
use ranch_node::HOLD_FILE;
use ranch_platform::atomic_file;
use ranch_platform::plural::{counted, counted_as};
use ranch_proto::versions::VersionRange;
use ranch_terminal::duration;
use serde_json::json;

use super::up::control::{ControlClient, ROUTER};
use binary::{Binary, BinaryVersions};
use remote::Remote;
use restarter::Restarter;
use rollout::Rollout;

const EXAMPLES: &str = "\
Examples:
  ranch upgrade --binary ranch_2_amd64.deb --ssh 'ssh root@{}' --hold
  ranch upgrade --binary /opt/ranch-2/ranch
  ranch upgrade --binary /opt/ranch-2/ranch --restart 'ssh {} systemctl restart ranch-node'
  ranch upgrade --finish

The command can be repeated at any time. With the old binary it downgrades, as long as the ranch is
still at its old cluster version.";

/// Arguments of `ranch upgrade`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct UpgradeArgs {
    /// New `ranch` binary, or its Debian package.
    #[arg(long, value_name = "PATH", required_unless_present = "finish")]
    binary: Option<PathBuf>,
    /// Command that runs its arguments as root on a machine; {} stands for the node's name, and
    /// {host} for the host in its address. The upgrade then installs the binary or package, and
    /// restarts the node and router services. Not needed on a single server.
    #[arg(long, value_name = "COMMAND", requires = "binary", conflicts_with = "restart")]
    ssh: Option<Ssh>,
    /// Machines that run only a router, to upgrade with --ssh.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', requires = "ssh")]
    routers: Vec<String>,
    /// Nodes to leave out. They may be down if every group can spare one more node.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', conflicts_with = "finish")]
    skip: Vec<String>,
    /// Keep the cluster version until --finish, so that you can roll back after more than a day.
    #[arg(long, conflicts_with_all = ["restart", "finish"])]
    hold: bool,
    /// Print the plan, and change nothing.
    #[arg(long, conflicts_with = "finish")]
    dry_run: bool,
    /// Shell command that restarts a node with the new binary, where no `ranch up` runs the nodes;
    /// {} stands for the node's name.
    #[arg(long, value_name = "COMMAND", requires = "binary")]
    restart: Option<String>,
    /// Seconds to wait for a restarted node to become healthy, or for a busy package manager.
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    #[arg(value_parser = duration::seconds(0..=u64::MAX))]
    wait_s: u64,
    /// Raise the cluster version that an upgrade or `hold_version` holds back, which cannot be
    /// undone.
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
    #[error("the new binary rejects the configuration of {name}: {reason}; nothing was changed")]
    Configuration { name: String, reason: String },
    /// This is the new binary, and the command that has started it adds the context.
    #[error("{reason}")]
    Rejected { reason: String },
    #[error(
        "{name} was started with {setting}, which no longer exists: remove that line from its \
         configuration, and restart it with `ranch node restart`; nothing was changed"
    )]
    RemovedSetting { name: String, setting: String },
    #[error(
        "no `ranch up` is running in {}: pass its data directory with --data-dir, or a command \
         that restarts a node with --restart, or use --ssh", looked_at.display()
    )]
    NoSupervisor { looked_at: PathBuf },
    #[error(
        "{name} was restarted, but runs {found} instead of {wanted}, so the upgrade has stopped: \
         the new binary runs on {done} of {}. Install it on the machine of {name}, where the \
         restart command finds it, and run this command again",
        counted(*all, "node")
    )]
    OtherBuild { name: String, found: String, wanted: String, done: usize, all: usize },
    #[error(
        "the upgrade has stopped, and that machine runs its previous binary again. {done} of {} \
         upgraded; to go back everywhere, run this command with the old binary or package",
        counted_as(*all, "machine is", "machines are")
    )]
    RolledBack { done: usize, all: usize },
    #[error(
        "the deployment has stopped after {done} of {all}, and that machine runs as before: \
         correct the file or the machine, and run this command again"
    )]
    DeploymentUndone { done: usize, all: usize },
    #[error("the upgrade has stopped, and that machine could not go back either: {reason}")]
    NotRolledBack { reason: String },
    #[error("the cluster version has risen, so the previous binary would not start")]
    VersionHasRisen,
    #[error(
        "{reason}. If that machine has begun its upgrade, it finishes or rolls back by itself. Run \
         this command again to continue"
    )]
    Unwatched { reason: String },
    #[error("the upgrade on {name} makes no progress: see `journalctl -u ranch-upgrade` there")]
    JobHangs { name: String },
}

impl CommandError for UpgradeError {}

/// Upgrades the nodes, or raises the cluster version.
pub async fn run(args: UpgradeArgs) -> Result<(), CliError> {
    let (http, local) = args.admin.http()?;
    let Some(path) = &args.binary else { return finish(&http).await };
    let binary = Binary::inspect(path).await?;
    // A single server has no status while its job is pending.
    if remote::has_local_job() && !args.dry_run {
        let here = Node { name: "this machine".to_owned(), ..Node::default() };
        Remote::new(Ssh::local(), &binary, args.wait_s).settle(&here).await?;
    }
    let mut status = http.ask_status(true).await?;
    binary.check(&status)?;
    let id_of = |name: &String| {
        let id = status.node(name).map(|node| node.id);
        id.ok_or_else(|| RestartError::UnknownNode { name: name.clone() })
    };
    let skipped = args.skip.iter().map(id_of).collect::<Result<Vec<_>, _>>()?;
    let machine =
        |host: &String| Node { name: host.clone(), addr: format!("{host}:"), ..Node::default() };
    let routers: Vec<_> = args.routers.iter().map(machine).collect();
    if let Some(ssh) = args.ssh.as_ref().filter(|_| !args.dry_run) {
        let remote = Remote::new(ssh.clone(), &binary, args.wait_s);
        let nodes = status.nodes.iter().filter(|it| !it.revoked && !skipped.contains(&it.id));
        for machine in nodes.chain(&routers) {
            remote.settle(machine).await?;
        }
        // Those jobs may have let the cluster version rise.
        status = http.ask_status(true).await?;
        binary.check(&status)?;
    }
    let mut method = Method::choose(&args, &local, &status, &binary).await?;
    let names = match &mut method {
        Method::Restart(restarter) => restarter.names().await?,
        Method::Distribute(_) => None,
    };
    let ours = |node: &Node| names.as_ref().is_none_or(|names| names.contains(&node.name));
    let rolling = Rolling {
        admin: &http,
        wait_s: args.wait_s,
        skipped: &skipped,
        is_single: status.nodes.len() == 1,
    };
    let nodes = rolling.plan(&ours).await?;
    if matches!(method, Method::Restart(_)) {
        // Otherwise, each machine does this once it has the binary.
        Box::pin(configuration::check_nodes(&binary, &nodes)).await?;
    }
    print_plan(&args, &binary, &status, &nodes)?;
    if args.dry_run {
        let names: Vec<_> = nodes.iter().map(|node| &node.name).collect();
        let plan = json!({"version": binary.versions.build(), "nodes": names, "dry_run": true});
        return output::report(&plan, "dry run: nothing was changed");
    }
    let cluster_version = status.cluster_version;
    let rollout =
        Rollout { rolling, binary: &binary, nodes: &nodes, cluster_version, verdict: None };
    let raises_version = binary.versions.formats.max > cluster_version;
    let holds = raises_version && args.hold;
    match method {
        Method::Distribute(ssh) => {
            let remote = Remote::new(ssh, &binary, args.wait_s);
            Box::pin(rollout.distribute(&remote, &routers, holds)).await?;
        }
        Method::Restart(mut restarter) => {
            if holds {
                hold_here(&local, &nodes, cluster_version)?;
            }
            rollout.restart_all(&mut restarter).await?;
            if names.is_some_and(|names| names.iter().any(|name| name == ROUTER)) {
                restarter.restart(ROUTER, &binary).await?;
                output::line("router: a new one has taken over")?;
            }
        }
    }
    report(&http, &binary, &nodes, raises_version).await
}

enum Method {
    Distribute(Ssh),
    Restart(Restarter),
}

impl Method {
    async fn choose(
        args: &UpgradeArgs,
        local: &LocalConfig,
        status: &Cluster,
        binary: &Binary,
    ) -> Result<Self, UpgradeError> {
        let is_single_server = matches!(&status.nodes[..], [only] if is_this_machine(&only.addr));
        let restarter = match (&args.ssh, &args.restart) {
            (Some(ssh), _) => return Ok(Self::Distribute(ssh.clone())),
            (_, Some(command)) => Restarter::Command(command.clone()),
            _ => match ControlClient::find(&local.root).await {
                Some(client) => Restarter::RanchUp(client),
                None if is_single_server => return Ok(Self::Distribute(Ssh::local())),
                None => return Err(UpgradeError::NoSupervisor { looked_at: local.root.clone() }),
            },
        };
        if binary.in_package.is_some() {
            let reason = "a package needs --ssh".to_owned();
            return Err(UpgradeError::Unusable { path: binary.path.clone(), reason });
        }
        Ok(Self::Restart(restarter))
    }
}

fn print_plan(
    args: &UpgradeArgs,
    binary: &Binary,
    status: &Cluster,
    nodes: &[Node],
) -> Result<(), CliError> {
    let (version, at) = (binary.versions.build(), status.cluster_version);
    let mut lines = vec![format!("upgrading to version {version} ({})", binary.path.display())];
    for (number, node) in (1..).zip(nodes) {
        let by = args.ssh.as_ref().map(|ssh| format!(", by `{}`", ssh.command(node)));
        lines.push(format!(
            "  {number}. {}, from {}{}",
            node.name,
            node.build(),
            by.unwrap_or_default()
        ));
    }
    lines.extend(args.routers.iter().map(|host| format!("  then the router on {host}")));
    if status.nodes.len() < 3 {
        lines.push("  with fewer than three nodes, requests wait during each restart".to_owned());
    }
    if binary.versions.formats.max > at {
        lines.push(if args.hold {
            format!("  the cluster stays at version {at} until `ranch upgrade --finish`")
        } else {
            format!("  the cluster stays at version {at} for a day, so that you can roll back")
        });
    }
    for Node { name, .. } in
        status.nodes.iter().filter(|it| nodes.iter().all(|own| own.id != it.id))
    {
        lines.push(if args.skip.contains(name) {
            format!("{name}: skipped; run this command again when it is back")
        } else {
            format!("{name}: runs on another machine; run this command there as well")
        });
    }
    output::line(&lines.join("\n"))
}

/// Holds the cluster version at the nodes that `ranch up` runs here.
fn hold_here(local: &LocalConfig, nodes: &[Node], version: u32) -> Result<(), CliError> {
    for Node { name, .. } in nodes {
        let configured = local.config.node(name).map(|node| node.data_dir.clone());
        let path = configured.unwrap_or_else(|| local.root.join(name)).join(HOLD_FILE);
        atomic_file::write(&path, version.to_string().as_bytes(), atomic_file::SHARED)
            .map_err(CliError::file("write", &path))?;
    }
    Ok(())
}

async fn report(
    http: &Http,
    binary: &Binary,
    nodes: &[Node],
    is_held: bool,
) -> Result<(), CliError> {
    let version = binary.versions.build();
    let routers = http.ask_status(true).await.map(|status| status.routers);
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
    output::advice(if is_held {
        "when you no longer need to roll back, run `ranch upgrade --finish`"
    } else {
        "`ranch status` shows the rest"
    });
    Ok(())
}

/// Prints the versions that this binary supports, for [`Binary::inspect`].
pub fn print_versions() -> Result<(), CliError> {
    configuration::check_processes()?;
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

#[cfg(test)]
mod tests {
    use ranch_api::admin::Versions;

    use super::*;

    #[test]
    fn builds_differ_by_version_commit_or_formats() {
        let new = BinaryVersions { commit: Some("abc".to_owned()), ..BinaryVersions::ours() };
        let (version, commit) = (new.version.clone(), new.commit.clone());
        let node = Node { version, commit, formats: new.formats, ..Node::default() };
        assert!(new.runs_on(&node));
        for other in [
            Node { version: "0.1.0".to_owned(), ..node.clone() },
            Node { commit: None, ..node.clone() },
            Node { formats: Versions { min: 1, max: 2 }, ..node.clone() },
        ] {
            assert!(!new.runs_on(&other), "{other:?}");
        }
    }
}
