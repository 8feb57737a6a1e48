//! The operator commands of the server build: those that run on a node's or router's machine, and
//! those that it shares with the client.

mod addresses;
mod certs;
mod copies;
mod debug;
pub mod deploy;
mod doctor;
mod join;
mod kept_port;
mod memberships;
mod new_keys;
mod node;
mod offline_recovery;
mod process;
mod router;
mod setup;
mod socket_passing;
mod standing;
mod system_limits;
mod tls;
mod up;
mod upgrade;

use std::time::Duration;

use clap::Subcommand;
use ranch_cli::error::CliError;
use ranch_cli::recover::RecoverArgs;
use ranch_cli::runtime::{self, CommandFuture};
use ranch_cli::{
    ClusterCommand, NotifyArgs, OperatorCommand as Shared, StatusArgs, VerifyStateArgs,
};
use ranch_config::{LimitsConfig, memory};

use node::{Action, NodeArgs};
use system_limits::configured;

/// Maximum time for a node's databases to close. They must close before the process exits, or their
/// threads abort it. Deleting large files takes a long time.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(20);
/// Tasks that a busy router runs before its links send what has queued, instead of tokio's 61. This
/// makes fewer messages. A node's tasks can take milliseconds, so nodes keep the default.
const ROUTER_POLLS: u32 = 255;
/// Maximum wait for a node's own threads. A slower one is stuck, and must not delay a restart.
const THREADS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Subcommand)]
pub enum OperatorCommand {
    /// Start this machine's nodes and a router.
    Up(up::UpArgs),
    /// Start a new cluster on this machine, as a service with TLS.
    Init(setup::InitArgs),
    /// Set up or change a cluster's machines over SSH, so that they match a ranch.toml.
    Deploy(deploy::DeployArgs),
    /// Delete this machine's data and keys, so that it can join again.
    Reset(setup::reset::ResetArgs),
    /// Run one node, or manage the nodes of a running ranch.
    Node(NodeArgs),
    /// Run a router: the HTTP server, without a node.
    Router(router::RouterArgs),
    /// Upgrade all nodes to a new binary, one at a time.
    Upgrade(upgrade::UpgradeArgs),
    /// Print the versions that this binary supports, for `ranch upgrade`.
    #[command(hide = true)]
    Versions,
    /// Load the configuration and exit, for `ranch upgrade`.
    #[command(hide = true)]
    CheckConfig(upgrade::configuration::CheckConfigArgs),
    /// Help the scripts that `ranch deploy` and `ranch upgrade` run on a machine.
    #[command(hide = true, subcommand)]
    Step(deploy::steps::StepCommand),
    /// Show nodes, shards and problems.
    Status(StatusArgs),
    /// Send problems to ntfy, Slack or another webhook.
    Notify(NotifyArgs),
    /// Add shards, change the number of replicas, and show what would move.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Create, renew, revoke and show node and router certificates.
    #[command(subcommand)]
    Certs(certs::CertsCommand),
    /// Compare the replicas of every shard, row by row.
    VerifyState(VerifyStateArgs),
    /// Check this machine: clock, disk, addresses and limits.
    Doctor(doctor::DoctorArgs),
    /// Recover after losing a majority of nodes.
    Recover(RecoverArgs),
    /// Print a stopped node's log entries or rows as JSON.
    #[command(subcommand)]
    Debug(debug::DebugCommand),
}

impl OperatorCommand {
    /// Whether the command prints before its work is done or its result is known.
    pub fn needs_output(&self) -> bool {
        match self {
            Self::Node(NodeArgs { action: Some(Action::Manage(action)), .. }) => {
                action.needs_output()
            }
            Self::Init(_)
            | Self::Deploy(_)
            | Self::Upgrade(_)
            | Self::Doctor(_)
            | Self::Recover(_)
            | Self::VerifyState(_) => true,
            _ => false,
        }
    }

    #[inline(never)]
    pub fn run(self) -> Result<(), CliError> {
        let result = match self {
            Self::Up(args) => serve(&configured(&args.local), Box::pin(up::run(args))),
            Self::Init(args) => runtime::run(Box::pin(setup::init(args))),
            Self::Reset(args) => runtime::run(Box::pin(setup::reset::run(args))),
            Self::Node(args) => match args.action {
                None => serve(&configured(&args.local), Box::pin(node::run(args))),
                Some(Action::Join(args)) => {
                    serve(&configured(&args.machine.local), Box::pin(join::join(args)))
                }
                Some(Action::Reconnect(args)) => runtime::run(Box::pin(addresses::reconnect(args))),
                Some(Action::ForgetCluster(args)) => memberships::forget_cluster(args),
                Some(Action::Manage(action)) => Shared::Node(action).run(),
            },
            Self::Router(args) => {
                let mut builder =
                    on_every_core(memory::router_bytes(&configured(&args.local), false));
                builder.event_interval(ROUTER_POLLS);
                runtime::run_on(&mut builder, Box::pin(router::run(args)), Duration::ZERO)
            }
            Self::Upgrade(args) => runtime::run(Box::pin(upgrade::run(args))),
            Self::Deploy(args) => runtime::run(Box::pin(deploy::run(args))),
            Self::Step(command) => runtime::run(Box::pin(deploy::steps::run(command))),
            Self::Versions => upgrade::print_versions(),
            Self::CheckConfig(args) => upgrade::configuration::load(&args),
            Self::Status(args) => Shared::Status(args).run(),
            Self::Notify(args) => Shared::Notify(args).run(),
            Self::Cluster(command) => Shared::Cluster(command).run(),
            Self::Certs(command) => {
                runtime::run(Box::pin(async move { certs::run(&command).await }))
            }
            Self::VerifyState(args) => Shared::VerifyState(args).run(),
            Self::Doctor(args) => runtime::run(Box::pin(doctor::run(args))),
            Self::Recover(args) if args.is_offline() => {
                runtime::run(Box::pin(offline_recovery::run(args)))
            }
            Self::Recover(args) => Shared::Recover(args).run(),
            Self::Debug(command) => runtime::run(Box::pin(debug::run(command))),
        };
        ranch_node::wait_for_threads(THREADS_TIMEOUT);
        result
    }
}

/// Runs a command that may start a node.
fn serve(limits: &LimitsConfig, server: CommandFuture) -> Result<(), CliError> {
    runtime::run_on(&mut on_every_core(memory::process_bytes(limits)), server, CLOSE_TIMEOUT)
}

fn on_every_core(memory_bytes: u64) -> tokio::runtime::Builder {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    system_limits::prepare(&mut builder, memory_bytes);
    builder
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_knows_every_command_and_describes_shared_ones_alike() {
        let server = OperatorCommand::augment_subcommands(clap::Command::new("ranch"));
        let client = Shared::augment_subcommands(clap::Command::new("ranch"));
        for command in server.get_subcommands().filter(|command| !command.is_hide_set()) {
            let name = command.get_name();
            let in_client = client.find_subcommand(name).expect(name);
            // Only the server's `ranch node` can run a node.
            if !in_client.is_hide_set() && name != "node" {
                assert_eq!(in_client.get_about(), command.get_about());
            }
        }
    }
}
