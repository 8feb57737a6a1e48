//! `ranch deploy` makes the machines of a `ranch.toml` match that file and this binary (R30).
//!
//! It keeps no state of its own, and checks all machines before it changes any. A node that serves
//! is only restarted by an upgrade's job, after the majority check. See decision 090.
//!
//! [`plan`] compares the file with a [`survey`], and [`sequence`] carries the plan out on the
//! [`fleet`], under a [`lease`].

pub mod declared;
mod fleet;
mod health;
mod lease;
mod plan;
mod sequence;
pub mod steps;
mod survey;

/// What `tests/deployments` needs to run the plan and the sequence on a model of the machines.
pub mod parts {
    pub use super::DeployError;
    pub use super::declared::Declared;
    pub use super::plan::Wanted;
    pub use super::plan::effects::Loss;
    pub use super::plan::endpoint::Endpoint;
    pub use super::sequence::{Deployment, Machines, Step};
    pub use super::survey::{Facts, Machine, Survey};
    pub use crate::server::upgrade::binary::{Binary, BinaryVersions};
    pub use crate::server::upgrade::rollout::Verdict;
}

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;
use ranch_api::admin::Node;
use ranch_cli::error::{CliError, CommandError};
use ranch_cli::output;
use ranch_config::NodeConfig;
use ranch_machines::ssh::{Ssh, SshError};
use ranch_platform::plural::counted;
use ranch_platform::text_file;
use ranch_terminal::{duration, notice};
use serde_json::json;

use super::upgrade::binary::Binary;
use declared::Declared;
use fleet::{Fleet, Supplies};
use plan::Wanted;
use plan::checks::{Obstacle, Refusal};
use plan::effects::Loss;
use sequence::{Deployment, Machines, Outcome};
use survey::target;

/// Arguments of `ranch deploy`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch deploy ranch.toml --dry-run
  ranch deploy ranch.toml --ssh 'ssh root@{host}'
  ranch deploy ranch.toml --skip ranch4

The machines get this binary, its services and the file. After an edit, the command adds and removes
machines, and applies settings one node at a time. With a newer binary, it upgrades them. It first
prints its plan, and asks before any harm. It can be interrupted and repeated at any time.")]
pub struct DeployArgs {
    /// The ranch.toml that lists all machines.
    file: PathBuf,
    /// Command that runs its arguments on a machine, as root or as a user with sudo; {} stands for
    /// the node's name, and {host} for the host in its address.
    #[arg(long, value_name = "COMMAND", default_value = "ssh {host}")]
    ssh: Ssh,
    /// Confirm the removal of these nodes, which the file no longer lists. This includes the loss
    /// of their addresses and of the tolerance that they provide.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    remove: Vec<String>,
    /// Listed machines to leave out. They may be down, as far as the majority check allows.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    skip: Vec<String>,
    #[command(flatten)]
    accept: AcceptArgs,
    /// Print the plan, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Seconds to wait for a node or the cluster to become healthy.
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    #[arg(value_parser = duration::seconds(0..=u64::MAX))]
    wait_s: u64,
}

#[derive(Debug, Args)]
#[allow(clippy::struct_excessive_bools)] // each is a flag
struct AcceptArgs {
    /// Confirm that clients lose an address of a router that stays.
    #[arg(long = "accept-lost-address")]
    lost_address: bool,
    /// Confirm fewer replicas, or zones of which the cluster can no longer lose one.
    #[arg(long = "accept-lower-tolerance")]
    lower_tolerance: bool,
    /// Confirm that a disk becomes over 80 % full, so that writes may fail.
    #[arg(long = "accept-full-disk")]
    full_disk: bool,
    /// Confirm that a schedule keeps fewer backups, and deletes the others.
    #[arg(long = "accept-fewer-backups")]
    fewer_backups: bool,
}

impl DeployArgs {
    /// What the flags confirm.
    fn accepted(&self) -> Vec<Loss> {
        let AcceptArgs { lost_address, lower_tolerance, full_disk, fewer_backups } = self.accept;
        let general = [
            lost_address.then_some(Loss::Address),
            lower_tolerance.then_some(Loss::Tolerance),
            full_disk.then_some(Loss::DiskSpace),
            fewer_backups.then_some(Loss::Backups),
        ];
        self.remove.iter().cloned().map(Loss::Node).chain(general.into_iter().flatten()).collect()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum DeployError {
    #[error("{reason}. No machine was changed")]
    Unchanged { reason: String },
    #[error("{}", harms.join(". Also, "))]
    NotConfirmed { harms: Vec<String> },
    #[error(
        "another deployment is changing {name} (process {holder}): wait until it has ended, and \
         run this command again"
    )]
    Busy { name: String, holder: String },
    #[error("this machine would run {found} instead of {name}: correct its host name, or the file")]
    OtherNode { name: String, found: String },
    #[error("{name}: {reason}")]
    Refused { name: String, reason: String },
    #[error(
        "the cluster has no leader yet; its machines must reach each other's `addr`. If most of \
         them are lost, first run `ranch recover`, as in docs/how-to/recovery.md"
    )]
    NoLeader,
    #[error(
        "the cluster is not healthy after {seconds} s: {reason}. See `journalctl -u ranch-node -u \
         ranch-router` on the machines, and run this command again"
    )]
    NotHealthy { seconds: u64, reason: String },
    #[error(
        "the machines still differ from the file, as if services keep stopping: see `journalctl -u \
         ranch-node -u ranch-router` on those in the last plan"
    )]
    Unstable,
}

impl CommandError for DeployError {}

impl CommandError for Refusal {}

fn unchanged(reason: &dyn std::fmt::Display) -> CliError {
    DeployError::Unchanged { reason: reason.to_string() }.into()
}

pub async fn run(args: DeployArgs) -> Result<(), CliError> {
    let read = |path| Ok(text_file::decode(&fs::read(path)?).map_err(io::Error::other)?.into());
    let text: io::Result<String> = read(&args.file);
    let (declared, text) =
        Declared::read(&text.map_err(CliError::file("read", &args.file))?, &args.file)?;
    let wanted = &Wanted::new(&text, declared, &args.skip)?;
    let program = std::env::current_exe().map_err(CliError::file("find", Path::new("ranch")))?;
    let binary = &Binary::inspect(&program).await?;
    let checksum = &checksum(&program).map_err(CliError::file("run cksum on", &program))?;
    let (owner, wait_s) = (&if args.dry_run { String::new() } else { lease::owner() }, args.wait_s);
    let supplies = Supplies { wanted, text: &text, binary, checksum, owner, wait_s };
    let (fleet, busy) = connect(supplies, &args.ssh).await?;
    let deployment =
        Deployment { machines: &fleet, wanted, binary, accepted: args.accepted().into(), wait_s };
    let work = Box::pin(async {
        for node in busy {
            notice(&format!("{}: is finishing the change of an earlier command", node.name));
            if !args.dry_run {
                fleet.remote.settle(&node).await?;
            }
        }
        report(&fleet, wanted, deployment.run(args.dry_run).await?).await
    });
    if args.dry_run { work.await } else { Box::pin(lease::hold(&fleet, work)).await }
}

/// The machines have no better tool that is certain to be there.
fn checksum(program: &Path) -> io::Result<String> {
    let ended = Command::new("cksum").stdin(File::open(program)?).output()?;
    Ok(String::from_utf8_lossy(&ended.stdout).trim().to_owned())
}

/// Logs in to each machine, in turn because ssh may ask questions. Also returns those with a job.
async fn connect<'a>(
    supplies: Supplies<'a>,
    ssh: &Ssh,
) -> Result<(Fleet<'a>, Vec<Node>), CliError> {
    let (mut fleet, mut has_sudo) = (Fleet::new(supplies, ssh.clone()), false);
    let (mut failures, mut unusable, mut busy) = (Vec::new(), Vec::new(), Vec::new());
    for node in supplies.wanted.nodes().map(target) {
        let mut facts = fleet.greet(&node).await;
        if !has_sudo && facts.as_ref().is_err_and(SshError::lacks_root) {
            (fleet, has_sudo) = (Fleet::new(supplies, ssh.with_sudo()), true);
            facts = fleet.greet(&node).await;
        }
        match facts {
            Err(error) => {
                failures.push(format!("cannot use {error}"));
                unusable.push(node.name);
            }
            Ok(facts) if facts.get("architecture") != std::env::consts::ARCH => {
                let obstacle = Obstacle::Architecture { found: facts.get("architecture").into() };
                failures.push(Refusal { name: node.name, obstacle }.to_string());
            }
            Ok(facts) => busy.extend(facts.has("job").then_some(node)),
        }
    }
    if (1..fleet.nodes.len()).contains(&unusable.len()) {
        failures.push(format!("to deploy to the others, add --skip {}", unusable.join(",")));
    }
    if failures.is_empty() { Ok((fleet, busy)) } else { Err(unchanged(&failures.join("; "))) }
}

/// Applies the backup schedules and the webhook, and prints the result.
async fn report(fleet: &Fleet<'_>, wanted: &Wanted, outcome: Outcome) -> Result<(), CliError> {
    let Outcome { steps, plan, harms, result } = outcome;
    let Some((status, survey)) = result else {
        let result = json!({"steps": steps, "plan": plan, "harms": harms, "dry_run": true});
        return output::report(&result, "dry run: nothing was changed");
    };
    let ask = async |node: &NodeConfig, request: &str| fleet.ask_declared(node, request).await;
    wanted.declared.apply(&fleet.nodes, &ask).await?;
    // That may have ended some findings.
    let status = if wanted.declared.is_empty() { status } else { fleet.status(None).await? };
    status.checks.iter().for_each(|it| notice(&it.message));
    let first = &survey.machines[0];
    let login = fleet.ask_at(&first.node, "step login", "").await.ok();
    // On some systems, sudo does not search /usr/local/bin.
    let program = Some(first.facts.get("full_path")).filter(|it| !it.is_empty());
    let ranch = format!("{} {}", fleet.ssh.command(&first.target()), program.unwrap_or("ranch"));
    let access = match &login {
        Some(login) => format!("Log in as an admin:\n  {ranch} admin-key add |\n  {login}"),
        None => format!("To administer it, run commands on a machine:\n  {ranch} status"),
    };
    let (name, nodes) = (&wanted.config.cluster.name, counted(status.nodes.len(), "node"));
    let skipped: Vec<_> = wanted.skipped_nodes().map(|it| it.name.as_str()).collect();
    let text = if skipped.is_empty() {
        format!("{name} is healthy, with {nodes}. {access}")
    } else {
        let rest = format!("To catch up {}, run this command without --skip", skipped.join(", "));
        format!("{name} serves, and has {nodes}. {rest}. {access}")
    };
    let nodes = status.nodes.len();
    let result = json!({
        "steps": steps, "plan": plan, "harms": harms, "nodes": nodes, "skipped": skipped,
        "login": login,
    });
    output::report(&result, &text)
}
