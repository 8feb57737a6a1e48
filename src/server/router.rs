//! `ranch router` runs the HTTP server as a process of its own.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use clap::Args;
use ranch_api::tenants_file;
use ranch_cli::build;
use ranch_cli::error::CliError;
use ranch_config::Config;
use ranch_config::memory;
use ranch_config::open_files::Role;
use ranch_connection::local::{LocalConfig, NEW_DEMO_KEY_FILE};
use ranch_connection::options::LocalArgs;
use ranch_net::link::{LinkOptions, Listener, RemoteShards};
use ranch_net::tls::Security;
use ranch_platform::host;
use ranch_proto::shards::AnyShards;
use ranch_proto::{GroupId, NodeId, Shards};
use ranch_router::{Options, RouterIdentity, Stop};
use ranch_server_runtime::logging;
use ranch_terminal::signals::{StopCause, StopSignals};
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep, timeout};

use super::certs::{https_ca, join_secret};
use super::kept_port::{self, KeptPort};
use super::process::{self, ServerError, host_name};
use super::tls::{self, RouterTls};
use super::{socket_passing, standing, system_limits};

/// Interval at which the known leaders are checked.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// After a restart, the maximum time for which connections wait until the router has the directory,
/// and then until it knows all leaders.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(10);
const LEADERS_TIMEOUT: Duration = Duration::from_secs(1);

/// Arguments of `ranch router`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ranch router --config /etc/ranch.toml --listen 127.0.0.1:8080")]
pub struct RouterArgs {
    /// Address to listen on [default: [router] listen].
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Tenants file (JSON or TOML) to follow [default: [router] tenants].
    #[arg(long, value_name = "FILE")]
    tenants: Option<PathBuf>,
    /// Tenant for local requests without a key [default: [router] `open_tenant`].
    #[arg(long, value_name = "ID")]
    open_tenant: Option<String>,
    /// Stop when standard input ends, which happens when `ranch up` exits.
    #[arg(long, hide = true)]
    follow_parent: bool,
    /// Listen on the socket that `ranch up` passes on standard input.
    #[arg(long, hide = true)]
    inherit: bool,
    /// Start to serve only when all leaders are known, because another router serves until then.
    #[arg(long, hide = true)]
    relieve: bool,
    #[command(flatten)]
    pub local: LocalArgs,
}

/// Runs a router until it is asked to stop.
pub async fn run(args: RouterArgs) -> Result<(), CliError> {
    let LocalConfig { mut config, root, .. } = LocalConfig::load(&args.local)?;
    if config.is_removed() {
        return Err(ServerError::Removed.into());
    }
    let key = if args.listen.is_some() { "--listen" } else { "[router] listen" };
    apply_flags(&mut config, args.listen, args.tenants, args.open_tenant)?;
    let _log = logging::start(&config.log);
    let kept = KeptPort::take();
    system_limits::warn_if_low(&config, Role::Router);
    let stop = StopSignals::new().map_err(|source| CliError::Signals { source })?;
    let mut signalled = std::pin::pin!(stop.next_or_parent_exit(args.follow_parent));
    tokio::select! {
        biased;
        () = join_secret::until_registered(&config) => {}
        _ = &mut signalled => return Ok(()),
    }
    let (listener, is_awaited) = if args.inherit {
        let inherited =
            socket_passing::receive().and_then(TcpListener::from_std).map(Listener::from);
        let failed = |source| process::listen_error(&config.router.listen, key, source);
        (inherited.map_err(failed)?, false)
    } else {
        kept.listen(&config.router.listen, key, config.router.tls_cert.is_some()).await?
    };
    tls::warn_if_unencrypted(&config);
    let security = tls::load_and_watch(&config, None)?;
    let router_tls = tls::for_router(&config, &security)?;
    config.add_members();
    // Routers can share a data directory, but not a port.
    let port = listener.local_addr().map_or(0, |addr| addr.port());
    let links = LinkOptions {
        http_port: port,
        settings: config.common_settings(),
        ..link_options(security)
    };
    let identity = identity(links.boot, root.join(format!("notifications-{port}.json")));
    let shards = RemoteShards::start(&addresses(&config), links);
    let (links, shards) = (shards.links(), shards.into_any());
    tokio::spawn(super::addresses::follow(config.clone(), Arc::downgrade(&links)));
    let is_excluded = AtomicBool::new(false);
    let stopped = async {
        tokio::select! {
            cause = signalled => cause,
            () = standing::until_excluded(&config, &links) => {
                is_excluded.store(true, Relaxed);
                StopCause::Other
            }
        }
    };
    let mut stopped = std::pin::pin!(stopped);
    if args.relieve {
        tokio::select! {
            () = wait_for_leaders(&shards) => {}
            _ = &mut stopped => return Ok(()),
        }
    }
    if args.inherit {
        socket_passing::notify_serving();
    }
    let startup_file = args.inherit.then(|| root.join(NEW_DEMO_KEY_FILE));
    let place = Place { role: Role::Router, identity, startup_file, is_awaited };
    serve(listener, shards, &config, place, router_tls, stopped).await?;
    tracing::info!("the router has stopped");
    if is_excluded.load(Relaxed) { Err(ServerError::Removed.into()) } else { Ok(()) }
}

/// Waits until the directory and the leader of every shard are known.
async fn wait_for_leaders(shards: &AnyShards) {
    loop {
        let known = {
            let directory = shards.directory().read();
            let led = |shard: &GroupId| shards.leaders().leader(*shard).is_some();
            !directory.shards.is_empty() && directory.shards.keys().all(led)
        };
        if known {
            return;
        }
        sleep(LEADER_CHECK_INTERVAL).await;
    }
}

/// Waits for a limited time until a router would not answer with 503 only because it is new.
async fn wait_until_informed(shards: &AnyShards) {
    let deadline = Instant::now() + DIRECTORY_TIMEOUT;
    while !shards.directory().read().is_served() && Instant::now() < deadline {
        sleep(LEADER_CHECK_INTERVAL).await;
    }
    // A shard that is down must not hold up the other tenants for long.
    let _ = timeout(LEADERS_TIMEOUT, wait_for_leaders(shards)).await;
}

/// Where a router runs.
pub struct Place {
    pub role: Role,
    pub identity: RouterIdentity,
    /// The router is not ready while this file exists.
    pub startup_file: Option<PathBuf>,
    /// The port has stayed open during a restart, so clients may be waiting.
    pub is_awaited: bool,
}

/// The identity of a router on this machine.
pub fn identity(id: u64, file: PathBuf) -> RouterIdentity {
    RouterIdentity { id, name: format!("the router on {}", host_name()), file: Some(file) }
}

/// Serves requests on `listener` until `stopped`, and follows the tenants file if there is one.
pub async fn serve(
    listener: Listener,
    shards: AnyShards,
    config: &Config,
    Place { role, identity, startup_file, is_awaited }: Place,
    router_tls: RouterTls,
    stopped: impl Future<Output = StopCause> + Send,
) -> Result<(), ServerError> {
    if let Some(path) = &config.router.tenants {
        check_tenants(path)?;
    }
    if is_awaited {
        wait_until_informed(&shards).await;
    }
    if let Ok(addr) = listener.local_addr() {
        let scheme = if router_tls.https.is_some() { "https" } else { "http" };
        tracing::info!(%addr, scheme, "the router is listening");
    }
    let RouterTls { https, certificates } = router_tls;
    let options = Options {
        identity,
        https,
        certificates,
        startup_file,
        oauth: config.oauth.clone(),
        memory_bytes: memory::router_bytes(&config.limits, role == Role::NodeWithRouter),
        max_connections: system_limits::connections_max(config, role),
        ..Options::from_config(&config.router, &config.limits)
    };
    tokio::spawn(https_ca::follow(config.clone(), Arc::clone(shards.directory())));
    let port = listener.clone();
    let stopped = async move {
        let stop = match stopped.await {
            StopCause::Terminate => Stop::Announce,
            StopCause::Interrupt if kept_port::keep(&port) => Stop::Restart,
            StopCause::Interrupt | StopCause::Other => Stop::Now,
        };
        // This copy would keep the port open while the last requests finish.
        drop(port);
        stop
    };
    let stopped = std::pin::pin!(stopped);
    Ok(ranch_router::serve_any(listener, shards, options, ranch_control::start, stopped).await?)
}

/// Checks the tenants file before anything is started. A missing file will be created.
pub fn check_tenants(path: &Path) -> Result<(), ServerError> {
    let fault = |reason: String| ServerError::Tenants { path: path.to_owned(), reason };
    match std::fs::read(path) {
        Ok(text) => tenants_file::read(&text).map(drop).map_err(|error| fault(error.to_string())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(fault(error.to_string())),
    }
}

/// Applies flags to the configuration and validates the result.
pub fn apply_flags(
    config: &mut Config,
    listen: Option<String>,
    tenants: Option<PathBuf>,
    open_tenant: Option<String>,
) -> Result<(), CliError> {
    if let Some(listen) = listen {
        config.router.listen = listen;
    }
    if tenants.is_some() {
        config.router.tenants = tenants;
    }
    if open_tenant.is_some() {
        config.router.open_tenant = open_tenant;
    }
    let dir = config.key_dir.clone();
    config.place_keys(&dir);
    Ok(config.validate()?)
}

fn addresses(config: &Config) -> Vec<(NodeId, String)> {
    config.nodes.iter().map(|node| (NodeId(node.id), node.addr.clone())).collect()
}

pub fn link_options(security: Security) -> LinkOptions {
    LinkOptions {
        node: 0,
        version: build::name().to_owned(),
        // Older routers come first, so that one that keeps crashing is not left to send alarms.
        boot: (host::unix_time().as_secs() << 32) | u64::from(fastrand::u32(1..)),
        http_port: 0,
        settings: std::collections::BTreeMap::new(),
        cluster_id: Arc::default(),
        generations: Arc::default(),
        security,
    }
}
