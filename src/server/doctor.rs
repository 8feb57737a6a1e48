//! `ranch doctor` checks whether this machine is fit to run a node or a router, and names remedies.
//!
//! Each subject has a file. One function inspects the machine or asks other nodes, and a pure
//! function judges the result. Nothing is changed, except that a file is written to measure the
//! disk and removed again. Transparent huge pages are not checked, because they are not known to
//! cause problems.

mod addresses;
mod certificates;
mod clock;
mod data_dir;
mod embeddings;
mod finding;
mod fsync;
mod https;
mod keys;
mod limits;
mod memory;
mod nodes;
mod peers;
mod ranch;
mod service_user;
mod temp_dir;

use clap::Args;
use ranch_cli::error::CliError;
use ranch_cli::output;
use ranch_config::NodeConfig;
use ranch_config::open_files::Role;
use ranch_connection::local::LocalConfig;
use ranch_connection::options::AdminArgs;

use super::process::host_name;
use finding::{Finding, Level, Report};
use peers::{Peers, ProbeResult};

/// Arguments of `ranch doctor`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch doctor
  ranch doctor --name node1 --config /etc/ranch/ranch.toml
  ranch doctor --json | jq '.findings[] | select(.level != \"ok\")'

The exit status is 1 if there is a problem. Run the command as root or as the user of the node.
The JSON has `findings`, each with `check`, `level`, `says` and, unless ok, `remedy`.")]
pub struct DoctorArgs {
    /// Name or id of this machine's [[node]] [default: the host name, else all nodes with an
    /// address of this machine].
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Checks this machine and prints the findings.
pub async fn run(args: DoctorArgs) -> Result<(), CliError> {
    let report = Report { findings: examine(&args).await };
    output::report(&report, &report.text())?;
    match report.problems() {
        0 => Ok(()),
        problems => Err(CliError::ProblemsFound { problems }),
    }
}

/// Checks a machine before it is set up. Prints only what needs attention.
pub async fn check_new_machine(local: &LocalConfig, node: &NodeConfig) -> Result<(), CliError> {
    let config = &local.config;
    for (addr, flag) in [(node.bind_addr(), "--addr"), (&config.router.listen, "--listen")] {
        super::process::listen(addr, flag, true).await?;
    }
    let state = data_dir::inspect(&node.data_dir);
    let mut findings = data_dir::judge(&state, config.storage.disk_reserve_mb);
    if let Some(dir) = state.writable_dir() {
        // One slow measurement must not prevent the set-up.
        let fsync = fsync::judge(dir, &fsync::measure(dir).await, &config.cluster);
        findings.push(Finding { level: fsync.level.min(Level::Warning), ..fsync });
    }
    findings.push(clock::judge(&[], clock::synchronized().await));
    findings.push(memory::judge(&memory::inspect(&[]), config, 1));
    findings.retain(|finding| finding.level != Level::Ok);
    let report = Report { findings };
    if !report.findings.is_empty() {
        output::line(&report.text())?;
    }
    match report.problems() {
        0 => Ok(()),
        problems => Err(CliError::ProblemsFound { problems }),
    }
}

async fn examine(args: &DoctorArgs) -> Vec<Finding> {
    if args.name.is_none()
        && let Some(findings) = ranch::ask_as_client(&args.admin).await
    {
        return findings;
    }
    let mut local = match LocalConfig::find(&args.admin.local) {
        Ok(local) => local,
        Err(error) => return vec![nodes::bad_configuration(&error)],
    };
    if local.is_single_node() {
        local.keep_first_node();
    }
    let mut findings = vec![nodes::configuration(&local)];
    let machine = nodes::ThisMachine {
        requested: args.name.clone().or_else(|| Some(local.config.own_node()?.name.clone())),
        host: host_name(),
        by_addr: local.nodes().into_iter().cloned().collect(),
    };
    let (mine, found) = nodes::local_nodes(&local.config, &machine);
    findings.push(found);
    local.config.add_members();
    let peers = Peers::probe(&local.config, mine.first()).await;
    findings.push(clock::judge(&peers.clocks(&mine), clock::synchronized().await));
    let mut disks = fsync::Disks::default();
    for node in &mine {
        findings.extend(of_node(&local, node, &peers, &mut disks).await);
    }
    findings.extend(addresses::check_removal(
        &mine,
        peers.reports_removal() || local.config.is_removed(),
    ));
    for (node, probed) in peers.others(&mine) {
        findings.push(peers::judge(node, &local.config, probed));
    }
    findings.push(peers::versions(&peers));
    findings.push(memory::judge(&memory::inspect(&peers.pids(&mine)), &local.config, mine.len()));
    findings.extend(keys::judge(&keys::inspect(&local.root)));
    findings.extend(service_user::check(&local, &mine));
    let temporary = std::env::temp_dir();
    findings.push(temp_dir::judge(&temporary, &temp_dir::inspect(&temporary)));
    findings.extend(certificates::judge(&local.config, mine.first()));
    findings.extend(https::check(&local.config));
    findings.extend(addresses::check_routers(&local.config, &mine).await);
    if !mine.is_empty() {
        findings.extend(embeddings::check(&local.config.embeddings).await);
    }
    findings.extend(ranch::ask(&args.admin, &local).await);
    findings
}

/// Checks what one node of this machine needs.
async fn of_node(
    local: &LocalConfig,
    node: &NodeConfig,
    peers: &Peers,
    disks: &mut fsync::Disks,
) -> Vec<Finding> {
    let config = &local.config;
    let probed = peers.of(node.id);
    let mut findings = vec![addresses::check_node(node, config, probed).await];
    let state = data_dir::inspect(&node.data_dir);
    findings.extend(data_dir::judge(&state, config.storage.disk_reserve_mb));
    // Each disk is measured once, and only if a file can be created there.
    if let Some(dir) = state.writable_dir()
        && disks.is_new(dir)
    {
        findings.push(fsync::judge(dir, &fsync::measure(dir).await, &config.cluster));
    }
    let pid = probed.and_then(ProbeResult::pid);
    let role = Role::of_node(node.listen.is_some());
    findings.extend(limits::judge(&limits::inspect(node, pid), config, role));
    findings
}
