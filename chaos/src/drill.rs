//! `ranch-chaos drill` tests failover on a deployed cluster, with the workload, checker and report
//! that scenarios use.
//!
//! The cluster may be in production. So the drill writes only to temporary tenants, injects one
//! fault at a time into a healthy cluster, and leaves it to the target machine to undo each fault.

mod load;
mod safety;
mod scripts;
mod session;
mod summary;

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use ranch_api::admin::Node;
use ranch_connection::ConnectionError;
use ranch_connection::options::AdminArgs;
use ranch_http_client::api::temporary_tenants::{TemporaryTenants, TenantsLeft};
use ranch_http_client::{Call, ClientError, Http};
use ranch_machines::ssh::{Ssh, SshError};
use ranch_terminal::signals::StopSignals;
use ranch_terminal::{notice, text};

use crate::client::Endpoint;
use crate::cluster::{self, Cluster};
use crate::error::HarnessError;
use crate::fault::FaultKind;
use crate::report;
use scripts::{Fault, Injector, Script};
use session::Session;

/// The first word of the temporary tenants' ids. No operator should have chosen it.
const PURPOSE: &str = "chaos_drill";

/// Arguments of `ranch-chaos drill`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch-chaos drill --ssh 'ssh root@{}'
  ranch-chaos drill --url https://ranch1:1337,https://ranch2:1337 --ssh 'ssh {host} sudo'
  ranch-chaos drill --watch

Exit code 0: the drill passed. 1: it failed or stopped early. 2: it could not be run.")]
pub struct DrillArgs {
    /// Command that runs its arguments as root on a node's machine; {} stands for the node's name,
    /// and {host} for the host in its address.
    #[arg(long, value_name = "COMMAND", required_unless_present = "watch")]
    ssh: Option<Ssh>,
    /// Inject no faults; measure those that you cause, until Ctrl-C or for this many minutes.
    #[arg(long, value_name = "MINUTES", num_args = 0..=1, default_missing_value = "15")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=60))]
    #[arg(conflicts_with_all = ["ssh", "only", "nodes", "scripts", "hold_s"])]
    watch: Option<u64>,
    /// Faults to inject.
    #[arg(long, value_name = "FAULTS", value_delimiter = ',')]
    #[arg(default_value = "restart,kill,pause,partition")]
    only: Vec<Fault>,
    /// Nodes to test [default: all].
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    nodes: Vec<String>,
    /// Directory with adapted fault scripts: restart.sh, kill.sh, pause.sh or partition.sh.
    #[arg(long, value_name = "DIR")]
    scripts: Option<PathBuf>,
    /// Duration of each fault.
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u64).range(5..=300))]
    hold_s: u64,
    /// Maximum wait for the cluster to become healthy after a fault.
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    #[arg(value_parser = clap::value_parser!(u64).range(5..=3600))]
    wait_s: u64,
    /// Requests per second.
    #[arg(long, value_name = "N", default_value_t = 200)]
    #[arg(value_parser = clap::value_parser!(u32).range(10..=2000))]
    rate: u32,
    /// Directory for the report.
    #[arg(long, value_name = "DIR", default_value = "chaos-report")]
    report: PathBuf,
    /// Start without asking.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Why a drill could not start, or has stopped.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    #[error(transparent)]
    Connection(#[from] ConnectionError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Ssh(#[from] SshError),
    #[error(transparent)]
    TenantsLeft(#[from] TenantsLeft),
    #[error(transparent)]
    Harness(#[from] HarnessError),
    #[error("cannot listen for signals: {source}")]
    Signals { source: io::Error },
    #[error("cannot write to standard output: {source}")]
    Output { source: io::Error },
    #[error("the cluster is not ready for a drill: {reason}. Nothing was changed")]
    NotReady { reason: String },
    #[error("the cluster has no node {name}; `ranch status` lists the nodes")]
    UnknownNode { name: String },
    #[error("{one} and {other} share a host, so a partition would cut off both: use --only")]
    SharedHost { one: String, other: String },
    #[error("{} has no script for the selected faults, such as kill.sh", dir.display())]
    NoScripts { dir: PathBuf },
    #[error("not confirmed, so nothing was changed; --yes starts the drill without asking")]
    NotConfirmed,
    #[error("the cluster did not become healthy within {seconds} s: {reason}")]
    NotRecovered { seconds: u64, reason: String },
    #[error("{name} has left the cluster")]
    NodeLeft { name: String },
    #[error("another drill has started, or the temporary tenants were purged")]
    Superseded,
    #[error("interrupted; an active fault still ends by itself")]
    Interrupted,
}

/// Plans a drill, asks for confirmation, and runs it. Returns whether it passed.
pub async fn run(args: DrillArgs) -> Result<bool, DrillError> {
    let (http, _) = args.admin.http()?;
    let cluster = status(&http).await?;
    let drill = Drill::plan(args, http.clone(), &cluster).await?;
    let leftovers = drill_tenants(&http, &cluster);
    print_line(&drill.describe(&cluster, leftovers.ids()))?;
    if !drill.args.yes && !is_confirmed() {
        return Err(DrillError::NotConfirmed);
    }
    let dir = &drill.args.report;
    std::fs::create_dir_all(dir)
        .map_err(HarnessError::io(format!("creating {}", dir.display())))?;
    let mut stop = StopSignals::new().map_err(|source| DrillError::Signals { source })?;
    leftovers.purge(stop.next()).await?;
    let mut tenants = TemporaryTenants::new(http, PURPOSE);
    let passed = drill.execute(&mut tenants, &mut stop).await;
    if let Err(left) = tenants.purge(stop.next()).await {
        notice(&left.to_string());
        return passed.map(|_| false);
    }
    passed
}

struct Drill {
    args: DrillArgs,
    http: Http,
    routers: Vec<Endpoint>,
    nodes: Vec<Node>,
    /// Absent in watch-only mode.
    injector: Option<Injector>,
}

impl Drill {
    /// Checks everything that can be checked without changing anything.
    async fn plan(args: DrillArgs, http: Http, cluster: &Cluster) -> Result<Self, DrillError> {
        let mut nodes = cluster.nodes.clone();
        if let Some(name) = args.nodes.iter().find(|name| nodes.iter().all(|it| it.name != **name))
        {
            return Err(DrillError::UnknownNode { name: name.clone() });
        }
        nodes.retain(|node| args.nodes.is_empty() || args.nodes.contains(&node.name));
        let injector = args.ssh.clone().map(|ssh| injector(ssh, &args, cluster)).transpose()?;
        if let Some(injector) = &injector {
            for node in &nodes {
                injector.check(node).await?;
            }
        }
        let addresses = args.admin.routers()?;
        let routers = load::routers(addresses.url(), &addresses.trust()).await?;
        Ok(Self { args, http, routers, nodes, injector })
    }

    fn describe(&self, cluster: &Cluster, leftovers: &[String]) -> String {
        let DrillArgs { rate, hold_s, .. } = self.args;
        let routers: Vec<_> = self.routers.iter().map(|router| router.addr.to_string()).collect();
        let mut lines = vec![
            format!("Drill for the cluster {}:", cluster.name.as_deref().unwrap_or_default()),
            format!("send {rate} requests per second to {}", routers.join(", ")),
            "write only to temporary tenants, and purge them at the end".to_owned(),
        ];
        if !leftovers.is_empty() {
            lines.push(format!("purge another drill's tenants: {}", leftovers.join(" ")));
        }
        if let Some(injector) = &self.injector {
            let name =
                |it: &Script| [it.name, if it.is_adapted { " (adapted)" } else { "" }].concat();
            let faults = injector.scripts.iter().map(name).collect::<Vec<_>>().join(", ");
            lines.push(format!("inject one fault at a time, for {hold_s} s each: {faults}"));
            let target = |node: &Node| format!("  {}: {}", node.name, injector.ssh.command(node));
            lines.extend(self.nodes.iter().map(target));
        }
        lines.join("\n  ")
    }

    async fn execute(
        &self,
        tenants: &mut TemporaryTenants,
        stop: &mut StopSignals,
    ) -> Result<bool, DrillError> {
        let keys = load::cover_shards(&self.http, tenants).await?;
        let load = load::workload(&self.routers, keys, self.args.rate).start();
        let mut session = Session {
            http: self.http.without_retries(),
            load: &load,
            tenants: tenants.ids(),
            recovery_timeout: Duration::from_secs(self.args.wait_s),
            faults: Vec::new(),
        };
        let completed = self.inject_or_watch(&mut session, stop).await;
        let (faults, ended_us) = (session.faults, load.elapsed_us());
        notice("reading everything back");
        let history = tokio::select! {
            history = load.finish() => history?,
            () = stop.next() => return Err(DrillError::Interrupted),
        };
        let outcome = summary::judge(history, faults);
        let result = match &completed {
            Err(error) => format!("STOPPED: {error}"),
            Ok(()) if outcome.is_good() => "passed".to_owned(),
            Ok(()) => "FAILED".to_owned(),
        };
        let text = format!("{}the drill {result}", summary::text(&outcome, &self.nodes, ended_us));
        print_line(&format!("\n{text}"))?;
        let verdict = format!("{text}\n");
        report::save_as(&self.args.report, "ranch-chaos drill", &verdict, &outcome, &self.nodes)?;
        print_line(&format!("history and latency.svg are in {}", self.args.report.display()))?;
        Ok(completed.is_ok() && outcome.is_good())
    }

    async fn inject_or_watch(
        &self,
        session: &mut Session<'_>,
        stop: &mut StopSignals,
    ) -> Result<(), DrillError> {
        if let Some(injector) = &self.injector {
            return tokio::select! {
                // Ctrl-C also ends ssh, whose error would hide the cause.
                biased;
                () = stop.next() => Err(DrillError::Interrupted),
                injected = session.inject_all(injector, &self.nodes) => injected,
            };
        }
        notice("watching: cause a fault, undo it, and then press Ctrl-C");
        let limit = Duration::from_mins(self.args.watch.unwrap_or_default());
        tokio::select! {
            () = stop.next() => Ok(()),
            _ = tokio::time::timeout(limit, session.watch()) => Ok(()),
        }
    }
}

/// Loads the selected faults, if the cluster can tolerate them.
fn injector(ssh: Ssh, args: &DrillArgs, cluster: &Cluster) -> Result<Injector, DrillError> {
    let scripts = args.only.iter().map(|fault| Script::load(*fault, args.scripts.as_deref()));
    let scripts = scripts.collect::<Result<Vec<_>, _>>()?;
    if let Some(dir) = args.scripts.clone().filter(|_| !scripts.iter().any(|it| it.is_adapted)) {
        return Err(DrillError::NoScripts { dir });
    }
    if let Some(reason) = safety::objection(cluster) {
        return Err(DrillError::NotReady { reason });
    }
    if scripts.iter().any(|script| script.kind == FaultKind::Partition && !script.is_adapted)
        && let Some((one, other)) = safety::shared_host(&cluster.nodes)
    {
        let (one, other) = (one.name.clone(), other.name.clone());
        return Err(DrillError::SharedHost { one, other });
    }
    Ok(Injector::new(ssh, scripts, Duration::from_secs(args.hold_s), &cluster.nodes))
}

fn drill_tenants(http: &Http, cluster: &Cluster) -> TemporaryTenants {
    let ids = cluster.tenants.iter().map(|tenant| tenant.id.clone()).collect();
    TemporaryTenants::among(http.clone(), PURPOSE, ids)
}

async fn status(http: &Http) -> Result<Cluster, ClientError> {
    http.ask_json(&Call::get(cluster::TARGET, "reading the cluster status")).await
}

fn print_line(line: &str) -> Result<(), DrillError> {
    let line = text::escaped_lines(line) + "\n";
    ranch_terminal::print(line.as_bytes()).map_err(|source| DrillError::Output { source })
}

fn is_confirmed() -> bool {
    if !io::stdin().is_terminal() {
        return false;
    }
    notice("Start the drill? [y/N]");
    let answer = io::stdin().lines().next().and_then(Result::ok).unwrap_or_default();
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}
