//! The subcommands of `ranch node` that manage a running ranch's nodes.

use std::time::Duration;

use clap::{Args, Subcommand};
use ranch_api::admin::{Cluster, NodeResponse};
use ranch_connection::options::AdminArgs;
use ranch_http_client::Http;
use ranch_http_client::api::admin;
use serde_json::{Value, json};

use super::cluster::wait_for_moves;
use super::restart::{self, RestartArgs};
use crate::error::CliError;
use crate::output;
use token::TokenArgs;

pub mod token;

/// Maximum time between losing access to the local router and finding the removal marker.
const MARKER_TIMEOUT: Duration = Duration::from_secs(15);
const MARKER_INTERVAL: Duration = Duration::from_millis(200);

/// Subcommands of `ranch node`.
#[derive(Debug, Subcommand)]
pub enum NodeAction {
    /// Transfer leadership away from a node before it is stopped or upgraded.
    Drain(GuardedArgs),
    /// Let a node lead again; also cancels its removal.
    Undrain(NamedArgs),
    /// Restart nodes one at a time, without failed requests.
    Restart(RestartArgs),
    /// Move all replicas off a node, then remove it from the ranch.
    Remove(RemoveArgs),
    /// Create a token that admits machines which are not in ranch.toml.
    Token(TokenArgs),
    /// Replace the join secret, which admits the machines in ranch.toml, and print the new one.
    Secret(AdminArgs),
    /// Revoke a dead node's keys, so that the join secret admits it once more with an empty disk.
    Readmit(GuardedArgs),
}

impl NodeAction {
    /// Whether the command prints before its work is done.
    pub fn needs_output(&self) -> bool {
        matches!(self, Self::Restart(_))
    }
}

/// Arguments of `ranch node remove`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ranch node remove node4 --wait

The node may be dead. `ranch status` shows the progress, `ranch node undrain` cancels it.")]
pub struct RemoveArgs {
    /// Wait until the node is removed.
    #[arg(long)]
    wait: bool,
    /// Proceed even if a group would lose its majority, or a node would lack disk space.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    named: NamedArgs,
}

/// Arguments of commands that take a node out.
#[derive(Debug, Args)]
pub struct GuardedArgs {
    /// Proceed even if a group would lose its majority.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    named: NamedArgs,
}

/// Arguments of commands for one node.
#[derive(Debug, Args)]
pub struct NamedArgs {
    /// Name or id of the node, as shown by `ranch status`.
    name: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Executes a subcommand.
pub async fn run(action: NodeAction) -> Result<(), CliError> {
    match action {
        NodeAction::Drain(args) => drain(args).await,
        NodeAction::Restart(args) => restart::run(args).await,
        NodeAction::Remove(args) => remove(args).await,
        NodeAction::Token(args) => token::token(args).await,
        NodeAction::Secret(args) => token::replace_secret(&args).await,
        NodeAction::Readmit(GuardedArgs { force, named }) => {
            let (answer, node) =
                post_action(&named, force, "readmit", "readmitting node {}").await?;
            output::report(&answer, &format!("{} may join again with a new key", node.name))
        }
        NodeAction::Undrain(args) => {
            let (answer, node) =
                post_action(&args, false, "undrain", "letting node {} lead again").await?;
            restart::drain_note::remove(node.id);
            output::report(&answer, &format!("{} may lead again", node.name))
        }
    }
}

async fn drain(GuardedArgs { force, named }: GuardedArgs) -> Result<(), CliError> {
    let (answer, node) = post_action(&named, force, "drain", "draining node {}").await?;
    restart::drain_note::remove(node.id);
    if output::is_json() {
        output::json(&answer)?;
    }
    if node.leads > 0 {
        let (name, leads) = (node.name, node.leads);
        return Err(CliError::StillLeads { name, leads });
    }
    if output::is_json() { Ok(()) } else { output::line(&format!("{} leads nothing", node.name)) }
}

/// Sends an action for a node. `doing` describes it, with `{}` for the node's name.
async fn post_action(
    args: &NamedArgs,
    force: bool,
    verb: &str,
    doing: &str,
) -> Result<(Value, NodeResponse), CliError> {
    let (http, _) = args.admin.http()?;
    let call = admin::node_action(&args.name, verb, doing.replace("{}", &args.name));
    let call = call.with_some("force", force.then_some(true));
    let answer: Value = http.ask_json(&call).await?;
    let node = http.parse_json(&call.what, answer.clone())?;
    Ok((answer, node))
}

async fn remove(args: RemoveArgs) -> Result<(), CliError> {
    let RemoveArgs { wait, force, named } = args;
    let (http, local) = named.admin.http()?;
    let own = local.config.own_node().filter(|own| {
        http.base() == local.router_url() && local.config.node(&named.name) == Some(own)
    });
    // A machine that removes itself loses its router and admin key before it can read the result.
    let has_left = async {
        let own = own?;
        while !local.config.is_removed() {
            tokio::time::sleep(MARKER_INTERVAL).await;
        }
        let (id, name) = (own.id, own.name.clone());
        Some(NodeResponse { id, name, draining: true, leaving: true, leads: 0 })
    };
    let (answer, node) = tokio::select! {
        biased;
        Some(node) = has_left => (json!(node), node),
        removed = request_removal(&http, &named, force, wait, own.is_some()) => removed?,
    };
    let (state, advice) = if wait {
        (
            "has left the ranch",
            "its process stops by itself, and its data may be deleted (`ranch reset`)",
        )
    } else {
        ("is leaving", "`ranch status` shows the progress")
    };
    output::report(&answer, &format!("{} {state}", node.name))?;
    output::advice(advice);
    Ok(())
}

async fn request_removal(
    http: &Http,
    named: &NamedArgs,
    force: bool,
    wait: bool,
    is_own: bool,
) -> Result<(Value, NodeResponse), CliError> {
    let call = admin::node_action(&named.name, "remove", format!("removing node {}", named.name));
    let call = call.with_some("force", force.then_some(true));
    let answer: Value = http.ask_json(&call).await?;
    let node: NodeResponse = http.parse_json(&call.what, answer.clone())?;
    if wait {
        let is_removed = |cluster: &Cluster| cluster.nodes.iter().all(|it| it.id != node.id);
        let waited = wait_for_moves(http, is_removed).await;
        if waited.is_err() && is_own {
            tokio::time::sleep(MARKER_TIMEOUT).await;
        }
        waited?;
    }
    Ok((answer, node))
}
