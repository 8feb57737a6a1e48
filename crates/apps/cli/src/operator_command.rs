//! The operator commands of the client build. The server build has a longer list in
//! `src/server.rs`, and delegates the shared commands to this one.

use clap::Subcommand;

use crate::admin::{cluster, lifecycle, notify, recover, status, verify_state};
use crate::error::CliError;
use crate::process::runtime;

#[derive(Debug, Subcommand)]
pub enum OperatorCommand {
    /// Manage the nodes of a running ranch.
    #[command(subcommand)]
    Node(lifecycle::NodeAction),
    /// Commands for the machine of a node or router.
    #[command(name = "up", hide = true)]
    #[command(aliases = ["init", "deploy", "reset", "router", "upgrade"])]
    #[command(aliases = ["certs", "doctor", "debug"])]
    ServerOnly {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<std::ffi::OsString>,
    },
    /// Show nodes, shards and problems.
    Status(status::StatusArgs),
    /// Send problems to ntfy, Slack or another webhook.
    Notify(notify::NotifyArgs),
    /// Add shards, change the number of replicas, and show what would move.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Compare the replicas of every shard, row by row.
    VerifyState(verify_state::VerifyStateArgs),
    /// Recover after losing a majority of nodes.
    Recover(recover::RecoverArgs),
}

impl OperatorCommand {
    /// Whether the command prints before its work is done or its result is known.
    pub fn needs_output(&self) -> bool {
        match self {
            Self::Node(action) => action.needs_output(),
            Self::Recover(_) | Self::VerifyState(_) => true,
            _ => false,
        }
    }

    #[inline(never)]
    pub fn run(self) -> Result<(), CliError> {
        runtime::run(match self {
            Self::Node(action) => Box::pin(lifecycle::run(action)),
            Self::Status(args) => Box::pin(status::run(args)),
            Self::Notify(args) => Box::pin(notify::run(args)),
            Self::Cluster(command) => Box::pin(cluster::run(command)),
            Self::VerifyState(args) => Box::pin(verify_state::run(args)),
            Self::Recover(args) if !args.is_offline() => Box::pin(recover::online(args)),
            Self::Recover(_) | Self::ServerOnly { .. } => return Err(CliError::ServerOnly),
        })
    }
}
