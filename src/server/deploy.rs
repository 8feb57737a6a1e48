//! `ranch deploy` makes the machines of a `ranch.toml` match that file and this binary.
//!
//! It keeps no state of its own, and checks all machines before it changes any. A node that serves
//! is only restarted by an upgrade's job, after the majority check. See decision 090.

mod fleet;
mod plan;
pub mod steps;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;
use ranch_api::admin::{Cluster, Node};
use ranch_cli::error::{CliError, CommandError};
use ranch_cli::restart::{Admin, Rolling};
use ranch_cli::{output, prompt};
use ranch_config::Config;
use ranch_machines::safety::blocking_reason;
use ranch_machines::ssh::{Ssh, SshError};
use ranch_platform::plural::counted;
use ranch_platform::text_file;
use ranch_proto::join_secret;
use ranch_terminal::{duration, notice};
use serde_json::json;

use super::process::ServerError;
use super::upgrade::binary::Binary;
use super::upgrade::rollout::Rollout;
use fleet::{Fleet, Machine, for_all, target};
use plan::{Action, Obstacle, Plan, Refusal};

/// Pause between two requests for the status.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum time between two lines that say what the command waits for.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of plans. The first may only start the cluster, which the next one can then ask.
const ROUNDS_MAX: usize = 3;
/// Begins a reason to wait whose every change is progress.
const MOVING: &str = "replicas are moving";

/// Arguments of `ranch deploy`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch deploy ranch.toml --dry-run
  ranch deploy ranch.toml --ssh 'ssh root@{host}'

The machines get this binary, its services and the file. After an edit, the command adds and removes
machines, and applies settings one node at a time. With a newer binary, it upgrades them. It can be
interrupted and repeated at any time.")]
pub struct DeployArgs {
    /// The ranch.toml that lists all machines.
    file: PathBuf,
    /// Command that runs its arguments on a machine, as root or as a user with sudo; {} stands for
    /// the node's name, and {host} for the host in its address.
    #[arg(long, value_name = "COMMAND", default_value = "ssh {host}")]
    ssh: Ssh,
    /// Confirm the removal of these nodes, which the file no longer lists.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    remove: Vec<String>,
    /// Print the plan, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Seconds to wait for a node or the cluster to become healthy.
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    #[arg(value_parser = duration::seconds(0..=u64::MAX))]
    wait_s: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum DeployError {
    #[error("{reason}. No machine was changed")]
    Unchanged { reason: String },
    #[error("{name} is still in the file: delete its [[node]] to remove it")]
    StillListed { name: String },
    #[error("the file does not list {name}: to remove it from the cluster, pass --remove {name}")]
    NotConfirmed { name: String },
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
    #[error("nodes keep stopping: see `journalctl -u ranch-node` on the machines")]
    Unstable,
}

impl CommandError for DeployError {}

impl CommandError for Refusal {}

fn unchanged(reason: &dyn std::fmt::Display) -> CliError {
    DeployError::Unchanged { reason: reason.to_string() }.into()
}

pub async fn run(mut args: DeployArgs) -> Result<(), CliError> {
    let read = |path| Ok(text_file::decode(&fs::read(path)?).map_err(io::Error::other)?.into());
    let text: io::Result<String> = read(&args.file);
    let text = text.map_err(CliError::file("read", &args.file))?;
    let config = Config::parse(&text)?;
    plan::check_file(&config)?;
    if let Some(node) = args.remove.iter().find_map(|name| config.node(name)) {
        return Err(DeployError::StillListed { name: node.name.clone() }.into());
    }
    let program = std::env::current_exe().map_err(CliError::file("find", Path::new("ranch")))?;
    let binary = Binary::inspect(&program).await?;
    let checksum = checksum(&program).map_err(CliError::file("run cksum on", &program))?;
    let fleet =
        connect(&args, &|ssh| Fleet::new(&config, &text, ssh, &binary, args.wait_s)).await?;
    let deployment = Deployment { fleet, binary: &binary, wait_s: args.wait_s };
    let mut done = Vec::new();
    for round in 0..ROUNDS_MAX {
        let machines = deployment.fleet.survey(&checksum).await?;
        let refused = |it: Refusal| if round == 0 { unchanged(&it) } else { it.into() };
        let plan = Plan::new(&config, &machines).map_err(refused)?;
        if let Some(status) = &plan.status {
            binary.check(status)?;
        }
        let lines = plan.lines();
        if round == 0 || lines.len() > plan.needing(&[Action::ForgetSecret]).len() {
            let (name, build) = (&config.cluster.name, binary.versions.build());
            let steps = if lines.is_empty() { "nothing to change" } else { &lines.join("\n  ") };
            output::line(&format!("plan for {name}, with version {build}:\n  {steps}"))?;
            done.extend(lines);
        }
        if args.dry_run {
            let result = json!({"steps": done, "dry_run": true});
            return output::report(&result, "dry run: nothing was changed");
        }
        confirm(&plan.removals, &mut args.remove).await?;
        deployment.stage(&plan, round == 0).await?;
        if plan.status.is_some() && plan.needing(&[Action::Start]).is_empty() {
            Box::pin(deployment.change(&plan)).await?;
            return deployment.report(&machines[0], &done).await;
        }
        deployment.start_cluster(&plan).await?;
    }
    Err(DeployError::Unstable.into())
}

/// The machines have no better tool that is certain to be there.
fn checksum(program: &Path) -> io::Result<String> {
    let ended = Command::new("cksum").stdin(File::open(program)?).output()?;
    Ok(String::from_utf8_lossy(&ended.stdout).trim().to_owned())
}

/// Logs in to each machine, in turn because ssh may ask questions. Then waits for earlier jobs.
async fn connect<'a>(
    args: &DeployArgs,
    fleet_with: &dyn Fn(Ssh) -> Fleet<'a>,
) -> Result<Fleet<'a>, CliError> {
    let (mut fleet, mut has_sudo) = (fleet_with(args.ssh.clone()), false);
    let (mut failures, mut busy) = (Vec::new(), Vec::new());
    for node in fleet.config.nodes.iter().map(target).collect::<Vec<_>>() {
        let mut facts = fleet.greet(&node).await;
        if !has_sudo && facts.as_ref().is_err_and(SshError::lacks_root) {
            (fleet, has_sudo) = (fleet_with(args.ssh.with_sudo()), true);
            facts = fleet.greet(&node).await;
        }
        match facts {
            Err(error) => failures.push(format!("cannot use {error}")),
            Ok(facts) if facts.get("architecture") != std::env::consts::ARCH => {
                let obstacle = Obstacle::Architecture { found: facts.get("architecture").into() };
                failures.push(Refusal { name: node.name, obstacle }.to_string());
            }
            Ok(facts) => busy.extend(facts.has("job").then_some(node)),
        }
    }
    if !failures.is_empty() {
        return Err(unchanged(&failures.join("; ")));
    }
    for node in busy {
        notice(&format!("{}: is finishing the change of an earlier command", node.name));
        if !args.dry_run {
            fleet.remote.settle(&node).await?;
        }
    }
    Ok(fleet)
}

async fn confirm(removals: &[Node], confirmed: &mut Vec<String>) -> Result<(), CliError> {
    for Node { name, duty, .. } in removals {
        // The operator has already confirmed a removal that has begun.
        if duty != "leaving" && !confirmed.contains(name) {
            if !prompt::confirm(&format!("Remove {name} from the cluster for good?")).await {
                return Err(DeployError::NotConfirmed { name: name.clone() }.into());
            }
            confirmed.push(name.clone());
        }
    }
    Ok(())
}

struct Deployment<'a> {
    fleet: Fleet<'a>,
    binary: &'a Binary,
    wait_s: u64,
}

impl Deployment<'_> {
    /// Lets each machine that will start or restart check the binary and the file.
    async fn stage(&self, plan: &Plan<'_>, is_first: bool) -> Result<(), CliError> {
        use Action::{Join, Reconfigure, Start, Upgrade};
        let machines = plan.needing(&[Start, Upgrade, Reconfigure, Join]);
        let Err(error) = for_all(&machines, async |it| self.fleet.stage(it).await).await else {
            return Ok(());
        };
        for machine in machines {
            self.fleet.remote.clean_up(&machine.target()).await;
        }
        Err(if is_first { unchanged(&error) } else { error })
    }

    /// Founds the cluster, or starts its stopped members.
    async fn start_cluster(&self, plan: &Plan<'_>) -> Result<(), CliError> {
        let members: Vec<_> = plan.machines.iter().filter(|it| it.is_member()).collect();
        let left = plan.machines.iter().map(|it| it.facts.get("secret")).find(|it| !it.is_empty());
        let (mut machines, mut secret) = (plan.needing(&[Action::Start]), String::new());
        // A running cluster issues the secret. An interrupted founding needs the one it began with.
        if plan.status.is_none() && (members.is_empty() || left.is_some()) {
            let random = join_secret::generate();
            let random =
                random.map_err(|it| ServerError::NoRandomness { reason: it.to_string() })?;
            left.unwrap_or(random.expose()).clone_into(&mut secret);
            machines.extend(plan.needing(&[Action::Join]));
        }
        self.start(&machines, &secret).await?;
        self.await_nodes(if machines.is_empty() { &members } else { &machines }).await
    }

    async fn start(&self, machines: &[&Machine], secret: &str) -> Result<(), CliError> {
        let start = async |machine: &&Machine| {
            let secret = if machine.is_member() { "" } else { secret };
            let variables = [("JOIN_SECRET", secret), ("UNITS", machine.units())];
            self.fleet.step(machine, "deploy_start", &variables).await?;
            self.fleet.remote.clean_up(&machine.target()).await;
            output::line(&format!("{}: started", machine.node.name))
        };
        for_all(machines, start).await.map(drop)
    }

    /// Carries out the plan for a running cluster.
    async fn change(&self, plan: &Plan<'_>) -> Result<(), CliError> {
        for machine in plan.needing(&[Action::Undrain]) {
            self.await_nodes(&[machine]).await?;
            self.rolling(false).undrain(&machine.target(), true).await?;
            self.fleet.step(machine, "deploy_release_drain", &[]).await?;
        }
        // Unless the majority check would refuse, restarts go first: they try the file and the
        // binary with a rollback, and a join may need the new binary.
        let (mut restarting, is_repair) =
            (plan.needing(&[Action::Upgrade, Action::Reconfigure]), plan.is_repair());
        if !is_repair {
            self.restart(&std::mem::take(&mut restarting)).await?;
        }
        let (joining, mut outdated) =
            (plan.needing(&[Action::Join]), plan.needing(&[Action::Rewrite]));
        if !joining.is_empty() {
            let mut secret = String::new();
            if self.fleet.config.uses_machine_keys() {
                secret = self.fleet.ask("node secret", "", |it| Some(it.to_owned())).await?;
            }
            // The members admit the nodes in their own files, so the old secret must end first.
            self.on_all(&std::mem::take(&mut outdated), "deploy_rewrite").await?;
            for machine in &restarting {
                if let Some(text) = machine.with_nodes_of(self.fleet.config) {
                    self.fleet.step(machine, "deploy_rewrite", &[("TEXT", &text)]).await?;
                }
            }
            self.start(&joining, &secret).await?;
            self.await_nodes(&joining).await?;
        }
        self.on_all(&plan.needing(&[Action::Join, Action::ForgetSecret]), "deploy_forget_secret")
            .await?;
        // The dead go first, because the cluster is not healthy with them.
        let (live, dead): (Vec<_>, Vec<_>) = plan.removals.iter().partition(|it| it.state == "up");
        for node in dead {
            self.remove(node).await?;
        }
        if !restarting.is_empty() {
            self.await_cluster(unhealthy).await?;
            self.restart(&restarting).await?;
        }
        for node in live {
            self.remove(node).await?;
        }
        self.on_all(&outdated, "deploy_rewrite").await?;
        if !plan.settings.is_empty() {
            let command = format!("cluster set {}", plan.settings.join(" "));
            output::line(&self.fleet.ask(&command, "", |it| Some(it.to_owned())).await?)?;
        }
        self.await_cluster(unhealthy).await
    }

    fn rolling(&self, is_single: bool) -> Rolling<'_> {
        Rolling { admin: &self.fleet, wait_s: self.wait_s, skipped: &[], is_single }
    }

    /// Gives members their new binary and files, one at a time.
    async fn restart(&self, machines: &[&Machine]) -> Result<(), CliError> {
        if machines.is_empty() {
            return Ok(());
        }
        let status = self.fleet.ask_status(true).await?;
        let rolling = self.rolling(status.nodes.len() == 1);
        let listed = |node: &Node| machines.iter().find(|it| it.node.id == node.id);
        let mut nodes = rolling.plan(&|node| listed(node).is_some()).await?;
        for node in &mut nodes {
            node.addr = listed(node).map_or_default(|it| it.node.addr.clone());
        }
        let (binary, cluster_version) = (self.binary, status.cluster_version);
        let rollout = Rollout { rolling, binary, nodes: &nodes, cluster_version };
        Box::pin(rollout.run_jobs(&self.fleet.remote, &[])).await
    }

    async fn remove(&self, node: &Node) -> Result<(), CliError> {
        let (name, is_up) = (&node.name, node.state == "up");
        if is_up && node.duty != "leaving" {
            // The majority check refuses while a new node catches up.
            self.await_cluster(moving).await?;
        }
        output::line(&format!("{name}: moving its replicas away"))?;
        self.fleet.act(&node.id.to_string(), "remove").await?;
        let is_listed = |cluster: &Cluster| cluster.nodes.iter().any(|it| it.id == node.id);
        let leaving = |it: &Cluster| moving(it).unwrap_or_else(|| format!("{name} is leaving"));
        self.await_cluster(|cluster| is_listed(cluster).then(|| leaving(cluster))).await?;
        // The command must not log in to a machine that a thief may have.
        if is_up && !node.revoked {
            let (node, limit) = (Node { pid: None, ..node.clone() }, Duration::from_mins(2));
            let ended = self.fleet.remote.step_once(&node, "deploy_disable", &[], limit).await;
            ended.err().inspect(|error| notice(&error.to_string()));
        }
        output::line(&format!("{name}: has left, and its data may be deleted (`ranch reset`)"))
    }

    async fn on_all(&self, machines: &[&Machine], step: &str) -> Result<(), CliError> {
        for_all(machines, async |it| self.fleet.step(it, step, &[]).await).await.map(drop)
    }

    /// Waits until each machine's own router and admin key work, and show its node as up.
    async fn await_nodes(&self, machines: &[&Machine]) -> Result<(), CliError> {
        for Machine { node, .. } in machines.iter().copied() {
            let is_up = |it: &Node| it.id == node.id && it.state == "up";
            self.wait(async || match self.fleet.status_at(node).await {
                Ok(status) if status.nodes.iter().any(is_up) => None,
                Ok(_) => Some(format!("{} is starting", node.name)),
                Err(error) => Some(error.to_string()),
            })
            .await?;
        }
        Ok(())
    }

    async fn await_cluster(
        &self,
        obstacle: impl Fn(&Cluster) -> Option<String>,
    ) -> Result<(), CliError> {
        self.wait(async || match self.fleet.ask_status(false).await {
            Ok(status) => obstacle(&status),
            Err(error) => Some(error.to_string()),
        })
        .await
    }

    /// Waits until there is no reason to. Moves may take any time while they make progress.
    async fn wait(&self, reason: impl AsyncFn() -> Option<String>) -> Result<(), CliError> {
        let (mut since, mut printed, mut last) = (Instant::now(), Instant::now(), String::new());
        while let Some(reason) = reason().await {
            if reason != last && reason.starts_with(MOVING) {
                since = Instant::now();
            }
            if since.elapsed() >= Duration::from_secs(self.wait_s) {
                return Err(DeployError::NotHealthy { seconds: self.wait_s, reason }.into());
            }
            if printed.elapsed() >= PROGRESS_INTERVAL {
                output::line(&format!("waiting: {reason}"))?;
                printed = Instant::now();
            }
            last = reason;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn report(&self, first: &Machine, steps: &[String]) -> Result<(), CliError> {
        let (config, status) = (self.fleet.config, self.fleet.ask_status(true).await?);
        status.checks.iter().for_each(|it| notice(&it.message));
        let login = self.fleet.ask_at(&first.node, "step login", "").await.ok();
        let (name, nodes) = (&config.cluster.name, counted(config.nodes.len(), "node"));
        // On some systems, sudo does not search /usr/local/bin.
        let program = Some(first.facts.get("full_path")).filter(|it| !it.is_empty());
        let ssh = self.fleet.ssh.command(&first.target());
        let ranch = format!("{ssh} {}", program.unwrap_or("ranch"));
        let access = match &login {
            Some(login) => format!("Log in as an admin:\n  {ranch} admin-key add |\n  {login}"),
            None => format!("To administer it, run commands on a machine:\n  {ranch} status"),
        };
        let text = format!("{name} is healthy, with {nodes}. {access}");
        output::report(&json!({"steps": steps, "login": login}), &text)
    }
}

fn moving(cluster: &Cluster) -> Option<String> {
    // A replaced node that has returned keeps its remaining replicas until it is taken back.
    let healing = cluster.healing.iter().flat_map(|it| &it.nodes);
    let kept: u32 = healing.filter(|it| it.step == "returning").map(|it| it.replicas).sum();
    let moves =
        cluster.moves.as_ref().filter(|it| it.running > 0 || it.waiting > u64::from(kept))?;
    let left = output::human_bytes(moves.bytes_left);
    Some(format!("{MOVING}: {} of {} in place, {left} left", moves.placed, moves.wanted))
}

/// Problems that a deployment cannot solve, such as a failed backup, do not count.
fn unhealthy(cluster: &Cluster) -> Option<String> {
    let down = cluster.nodes.iter().find(|node| node.state != "up");
    let replicas = cluster.nodes.len().min(cluster.replicas as usize);
    let is_whole =
        cluster.is_ready() && cluster.shards.iter().all(|it| it.voters.len() >= replicas);
    down.map(|node| format!("{} is {}", node.name, node.state))
        .or_else(|| moving(cluster))
        .or_else(|| blocking_reason(cluster))
        .or_else(|| (!is_whole).then(|| "a shard lacks replicas".to_owned()))
}

#[cfg(test)]
mod tests {
    use ranch_api::admin::{Healing, Moves, NodeHealing};

    use super::*;

    #[test]
    fn a_deployment_does_not_wait_until_a_returned_node_is_taken_back() {
        let waits = |step: &str, running, waiting| {
            let (step, message) = (step.to_owned(), String::new());
            let node = NodeHealing { node: 4, step, replace_in_s: None, replicas: 2, message };
            let healing = Some(Healing { delay_s: 600, paused_s: 0, nodes: vec![node] });
            let moves = Some(Moves { running, waiting, ..Moves::default() });
            moving(&Cluster { healing, moves, ..Cluster::default() }).is_some()
        };
        assert!(!waits("returning", 0, 2));
        assert!(waits("returning", 1, 1) && waits("returning", 0, 3) && waits("moving", 0, 2));
    }
}
