//! `ranch node` runs one node as a process, with an embedded router if it is configured.

use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, Subcommand};
use ranch_cli::error::CliError;
use ranch_cli::{NodeAction, build};
use ranch_config::open_files::Role;
use ranch_config::{Config, NodeConfig, is_loopback};
use ranch_connection::local::{ADMIN_KEY_FILE, LocalConfig, is_this_machine};
use ranch_connection::options::{AdminKeyArg, LocalArgs};
use ranch_net::tls::Security;
use ranch_node::{MembershipRecord, Node, NodeError, NodeOptions};
use ranch_platform::atomic_file::create_private_dir;
use ranch_proto::NodeId;
use ranch_proto::api_key::Secret;
use ranch_proto::shards::AnyShards;
use ranch_server_runtime::logging;
use ranch_terminal::signals::{StopCause, StopSignals};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::certs::join_secret;
use super::kept_port::KeptPort;
use super::process::{ServerError, host_name};
use super::{addresses, join, memberships, new_keys, router, standing, system_limits, tls};

const JOIN_ONLY_ADVICE: &str = "this node has no data, and --join-only keeps it from founding a \
    cluster: mount the nodes' volumes. To start afresh, see 'If all volumes are empty' in \
    docs/how-to/kubernetes.md";

/// Arguments of `ranch node`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "Examples:
  ranch node --name node1 --config /etc/ranch.toml
  ranch node drain node1

A machine that has not registered its key needs the join secret, in RANCH_JOIN_SECRET or in
join.secret beside admin.key.")]
#[command(mut_arg("admin_key", AdminKeyArg::of_server))]
pub struct NodeArgs {
    #[command(subcommand)]
    pub action: Option<Action>,
    /// Name or id of the [[node]] to run [default: the host name].
    #[arg(long)]
    name: Option<String>,
    /// Failure zone of this node [default: as configured].
    #[arg(long)]
    zone: Option<String>,
    /// Join the cluster, but never found one, even if all data directories are empty.
    #[arg(long, env = "RANCH_JOIN_ONLY")]
    join_only: bool,
    /// Stop when standard input ends, which happens when `ranch up` exits.
    #[arg(long, hide = true)]
    follow_parent: bool,
    #[command(flatten)]
    admin: AdminKeyArg,
    #[command(flatten)]
    pub local: LocalArgs,
}

#[derive(Debug, Subcommand)]
pub enum Action {
    #[command(flatten)]
    Manage(NodeAction),
    /// Add this machine to a cluster, with a token.
    Join(join::JoinArgs),
    /// Reconnect the machines after all their addresses have changed.
    Reconnect(addresses::ReconnectArgs),
    /// Let a new cluster start in data directories that have belonged to another.
    ForgetCluster(memberships::ForgetArgs),
}

/// Runs a node until it is asked to stop or fails.
pub async fn run(args: NodeArgs) -> Result<(), CliError> {
    let local = LocalConfig::load(&args.local)?;
    serve(local, args.name, args.zone, args.admin, args.follow_parent, args.join_only).await
}

/// Runs the node `name` until it is asked to stop or fails.
pub async fn serve(
    mut local: LocalConfig,
    name: Option<String>,
    zone: Option<String>,
    admin: AdminKeyArg,
    follow_parent: bool,
    join_only: bool,
) -> Result<(), CliError> {
    let mut node = select(&mut local, name)?;
    node.zone = zone.filter(|zone| !zone.is_empty()).unwrap_or(node.zone);
    if local.config.is_removed() {
        return Err(ServerError::from(NodeError::Removed { id: NodeId(node.id) }).into());
    }
    let _log = logging::start(&local.config.log);
    let stop = StopSignals::new().map_err(|source| CliError::Signals { source })?;
    let mut record = memberships::of_node(&local, &node, follow_parent)?;
    if join_only {
        (record.is_join_only, record.advice) = (true, JOIN_ONLY_ADVICE.to_owned());
    }
    // New keys could land beside the mount point, where they would override those on the volume.
    let has_keys = admin.admin_key.is_some() || local.root.join(ADMIN_KEY_FILE).exists();
    if record.misses_volume() && !has_keys {
        return Err(ServerError::NoData { advice: record.advice }.into());
    }
    for dir in [&local.root, &node.data_dir] {
        create_private_dir(dir).map_err(CliError::file("create", dir))?;
    }
    let admin_key = match admin.admin_key {
        Some(key) => key,
        None => new_keys::read_or_create(&local.root.join(ADMIN_KEY_FILE))?,
    };
    let stopping = stop.next_or_parent_exit(follow_parent);
    run_until(local.config, local.config_file, node, record, admin_key, None, stopping).await
}

/// Runs a node until `stopping` or a failure. Its embedded router is not ready while `startup_file`
/// exists.
pub async fn run_until(
    config: Config,
    config_file: Option<PathBuf>,
    node: NodeConfig,
    record: MembershipRecord,
    admin_key: Secret,
    startup_file: Option<PathBuf>,
    stopping: impl Future<Output = StopCause>,
) -> Result<(), CliError> {
    let kept = KeptPort::take();
    system_limits::warn_if_low(&config, Role::of_node(node.listen.is_some()));
    let config = Arc::new(config);
    tls::warn_if_unencrypted(&config);
    let is_empty = record.misses_data();
    if is_empty {
        tracing::warn!("{}", record.advice);
    }
    let secret = join_secret::prepare(&config, &node)?;
    let security = tls::load_and_watch(&config, Some(&node))?;
    let options = NodeOptions {
        join_secret: secret,
        config: Arc::clone(&config),
        config_file,
        node: node.clone(),
        record: record.clone(),
        admin_key: Some(admin_key),
        version: build::name().to_owned(),
        security,
    };
    let mut stopping = std::pin::pin!(stopping);
    let mut running = tokio::select! {
        started = Node::start(options) => started.map_err(ServerError::from)?,
        // The start may wait for free disk space.
        _ = &mut stopping => return Ok(()),
    };
    tracing::info!(node = node.id, name = %node.name, addr = %node.addr, "the node has started");
    let shards = running.any_shards();
    let (stop_router, stopped) = oneshot::channel();
    let mut embedded = JoinSet::new();
    let routing = async {
        start_router(&mut embedded, shards, &node, &config, startup_file, kept, stopped).await?;
        // A router ends by itself only after an error.
        let Some(ended) = embedded.join_next().await else {
            return std::future::pending::<Result<(), ServerError>>().await;
        };
        ended.unwrap_or_else(|error| Err(ServerError::Task { reason: error.to_string() }))
    };
    let end = tokio::select! {
        cause = stopping => Ok(cause),
        fault = running.fault() => Err(ServerError::from(fault)),
        result = routing => result.map(|()| StopCause::Other),
        mounted = memberships::until_mounted_over(&node.data_dir), if is_empty => Err(mounted),
        error = memberships::restart_once_forgotten(&config, &record), if is_empty => Err(error),
        change = addresses::until_changed(&config, &node) => Err(change),
    };
    // Sending fails if no router is running.
    let _ = stop_router.send(end.as_ref().copied().unwrap_or(StopCause::Other));
    if let Some(Err(error)) = embedded.join_next().await {
        tracing::error!(%error, "the embedded router failed");
    }
    if let Err(error) = end {
        if matches!(error, ServerError::Node(NodeError::Removed { .. })) {
            standing::remember_removal(&config);
        }
        running.abandon().await;
        return Err(error.into());
    }
    running.stop().await;
    tracing::info!("the node has stopped");
    Ok(())
}

/// The node of this machine with this name. If it joined by token, `local` gets its configuration.
pub fn select(local: &mut LocalConfig, mut name: Option<String>) -> Result<NodeConfig, CliError> {
    if let Some((config, joined)) = join::load_joined(local, name.as_deref())? {
        (local.config, name) = (config, Some(joined));
    }
    let name = name.or_else(|| Some(local.config.own_node()?.name.clone()));
    let node = find_node(&local.config, name)?.clone();
    local.config.add_members();
    Ok(node)
}

/// Finds a node by name or id, or else by the host name, or as the only one with an address here.
pub fn find_node(config: &Config, name: Option<String>) -> Result<&NodeConfig, ServerError> {
    let host = host_name();
    let by_address = || {
        let is_here = |it: &&NodeConfig| !is_loopback(&it.addr) && is_this_machine(&it.addr);
        let mut here = config.nodes.iter().filter(is_here);
        here.next().filter(|_| here.next().is_none())
    };
    let found = match &name {
        Some(name) => config.node(name),
        None => config.node_of_host(&host).or_else(by_address),
    };
    if let Some(node) = found {
        return Ok(node);
    }
    let name = name.unwrap_or(host);
    let known: Vec<_> = config.nodes.iter().map(|node| node.name.as_str()).collect();
    Err(ServerError::UnknownNode { name, known: known.join(", ") })
}

/// Starts the node's embedded router as one of `tasks`, if it has one.
async fn start_router(
    tasks: &mut JoinSet<Result<(), ServerError>>,
    shards: AnyShards,
    node: &NodeConfig,
    config: &Arc<Config>,
    startup_file: Option<PathBuf>,
    kept: KeptPort,
    stopped: oneshot::Receiver<StopCause>,
) -> Result<(), ServerError> {
    let Some(addr) = &node.listen else { return Ok(()) };
    join_secret::until_registered(config).await;
    let key = format!("[[node]] {} listen", node.name);
    let (listener, is_awaited) = kept.listen(addr, &key, config.router.tls_cert.is_some()).await?;
    let config = Arc::clone(config);
    let router_tls = tls::for_router(&config, &Security::Plain)?;
    let identity = router::identity(node.id.into(), node.data_dir.join("notifications.json"));
    let place = router::Place { role: Role::NodeWithRouter, identity, startup_file, is_awaited };
    tasks.spawn(async move {
        let stopped = async { stopped.await.unwrap_or(StopCause::Other) };
        router::serve(listener, shards, &config, place, router_tls, stopped).await
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_nodes_by_name_or_id() {
        let config = Config::default();
        for name in ["node2", "2"] {
            assert_eq!(find_node(&config, Some(name.to_owned())).unwrap().id, 2);
        }
        let error = find_node(&config, Some("nod2".to_owned())).unwrap_err().to_string();
        assert!(error.contains("nod2") && error.contains("node1, node2, node3"), "{error}");
    }
}
