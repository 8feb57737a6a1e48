//! A running ranch: its node processes and its router, started from the real binary.

mod members;
mod migration;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use serde_json::json;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::error::HarnessError;
use crate::fault::backlog::NodeRelays;
use crate::fault::{clock, names};
use crate::layout::{Deployment, Layout, NodeConfig};
use crate::process::{Process, Recipe};
use crate::reaper::Reaper;
use crate::tool;
use crate::wait::until;
use crate::world::disk::Disk;
use crate::world::network::{Network, ROUTER_NAME};
use crate::world::relay::Relay;
use members::Members;

/// Text in a node's log that marks data from an old backup.
pub const OLD_BACKUP: &str = "was an older copy";
/// The admin key of every ranch under test.
pub const ADMIN_KEY: &str = "pmb-v1-5ca1ab1e5ca1ab1e5ca1ab1e5ca1ab1e";
/// Maximum time until a ranch serves after a start, generous for machines under load.
pub const START_LIMIT: Duration = Duration::from_mins(1);
/// Number of lines of each log that a failing test prints.
const LOG_TAIL_LINES: usize = 60;

/// A ranch under test. Dropping it ends all its processes and removes its data. If a test fails, it
/// prints the end of every log first, and keeps the directory.
#[derive(Debug)]
pub struct Ranch {
    binary: PathBuf,
    /// A second binary, for upgrades.
    other_binary: Option<PathBuf>,
    layout: Layout,
    members: Members,
    nodes: BTreeMap<u32, Process>,
    router: Process,
    // Declared after the processes, so that they end before it is dropped.
    deployment: Deployment,
    network: Option<Network>,
    relay: Option<Relay>,
    node_relays: NodeRelays,
    _reaper: Arc<Reaper>,
}

impl Ranch {
    /// Creates the environment without starting a process. `binary` is the `ranch` to test.
    pub fn prepare(binary: impl Into<PathBuf>, layout: &Layout) -> Result<Self, HarnessError> {
        let binary: PathBuf = binary.into();
        let network = layout.world.map(|_| Network::build(layout.machines())).transpose()?;
        let relay = layout.detour_seed.map(Relay::start).transpose()?;
        if let Some(network) = network.filter(|_| layout.host_names) {
            names::prepare(network)?;
        }
        if layout.clocks {
            clock::prepare(&(1..=layout.machines()).collect::<Vec<_>>())?;
        }
        let deployment = layout.prepare_with_certs(&binary)?;
        let node_relays = NodeRelays::start(&deployment.nodes);
        let node_relays = node_relays.map_err(HarnessError::io("starting relays"))?;
        let reaper = Arc::new(Reaper::start()?);
        let process = |name: &str, role: &[&str]| {
            let mut args: Vec<_> = role.iter().map(Into::into).collect();
            args.extend(["--config".into(), deployment.config.clone().into_os_string()]);
            let mut env = vec![("RANCH_ADMIN_KEY".to_owned(), ADMIN_KEY.to_owned())];
            let mut wrapper = network.map_or_default(|network| network.on(name));
            if layout.clocks && name != ROUTER_NAME {
                wrapper.extend(clock::own_boot_clock(name));
                env.extend(clock::environment(name));
            }
            let recipe = Recipe {
                name: name.to_owned(),
                wrapper,
                program: binary.clone(),
                args,
                env,
                log: deployment.dir.path().join(format!("{name}.log")),
            };
            Process::new(recipe, Arc::clone(&reaper))
        };
        let nodes = deployment
            .nodes
            .iter()
            // By id, because nodes keep their ids when they exchange names.
            .map(|node| (node.id, process(&node.name, &["node", "--name", &node.id.to_string()])))
            .collect();
        let router = process(ROUTER_NAME, &["router"]);
        let (layout, members) = (layout.clone(), Members::initial(layout.nodes));
        let other_binary = None;
        Ok(Self {
            binary,
            other_binary,
            layout,
            members,
            nodes,
            router,
            deployment,
            network,
            relay,
            node_relays,
            _reaper: reaper,
        })
    }

    /// Prepares and starts a whole ranch, and waits until every shard has a leader and the meta
    /// group has its voters.
    ///
    /// # Errors
    /// When it cannot be prepared or started, or is not ready within [`START_LIMIT`].
    pub async fn launch(binary: impl Into<PathBuf>, layout: &Layout) -> Result<Self, HarnessError> {
        let mut ranch = Self::prepare(binary, layout)?;
        ranch.start_all()?;
        ranch.wait_ready().await?;
        let nodes = ranch.node_ids().len();
        let is_formed = |cluster: &Cluster| cluster.has_meta_voters(nodes);
        ranch.wait_cluster("the voters of the meta group", START_LIMIT, is_formed).await?;
        Ok(ranch)
    }

    /// Starts the router and all member nodes, except those that are running.
    pub fn start_all(&mut self) -> Result<(), HarnessError> {
        self.start_nodes(&self.node_ids())?;
        self.router.start()
    }

    /// Starts these nodes, except those that are running.
    pub fn start_nodes(&mut self, ids: &[u32]) -> Result<(), HarnessError> {
        ids.iter().try_for_each(|id| self.node(*id)?.start())
    }

    pub fn pause_nodes(&mut self, ids: &[u32]) -> Result<(), HarnessError> {
        ids.iter().try_for_each(|id| self.node(*id)?.pause())
    }

    /// Kills these nodes one after the other.
    pub fn kill_nodes(&mut self, ids: &[u32]) -> Result<(), HarnessError> {
        ids.iter().try_for_each(|id| self.node(*id)?.kill())
    }

    /// Runs a command of the binary with this ranch's configuration, and returns its output.
    pub(crate) fn command(&self, args: &[&str]) -> Result<String, HarnessError> {
        let config = self.config().to_string_lossy();
        tool::run(&self.binary.to_string_lossy(), &[args, &["--config", &config]].concat())
    }

    /// Restarts every node that ended unexpectedly, as a supervisor would.
    pub fn revive(&mut self) -> Result<(), HarnessError> {
        self.nodes.values_mut().try_for_each(Process::revive)
    }

    /// How often nodes set their data aside and started empty for a reason that contains `because`,
    /// according to their logs.
    pub fn restarted_empty(&self, because: &str) -> usize {
        let logs = self.nodes.values().map(Process::log);
        let such = |line: &&str| line.contains("comes back empty") && line.contains(because);
        logs.map(|log| log.lines().filter(such).count()).sum()
    }

    /// Kills all nodes at the same moment, but not the router.
    pub fn kill_all_nodes(&mut self) -> Result<(), HarnessError> {
        // Pause all nodes first, so that none notices the death of another.
        let ids = self.node_ids();
        self.pause_nodes(&ids)?;
        self.kill_nodes(&ids)
    }

    /// The process of a node.
    pub fn node(&mut self, id: u32) -> Result<&mut Process, HarnessError> {
        let missing = HarnessError::NotRunning { name: format!("node {id}") };
        self.nodes.get_mut(&id).ok_or(missing)
    }

    /// The process of the router.
    pub fn router(&mut self) -> &mut Process {
        &mut self.router
    }

    /// Process ids of the running nodes.
    pub fn node_pids(&self) -> Vec<u32> {
        self.nodes.values().filter_map(Process::pid).collect()
    }

    /// The binary under test.
    pub fn binary(&self) -> &Path {
        &self.binary
    }

    /// The configuration file of all processes.
    pub fn config(&self) -> &Path {
        &self.deployment.config
    }

    /// The directory of its certificates, if any.
    pub fn certs(&self) -> Option<&Path> {
        self.deployment.certs.as_deref()
    }

    /// How often its processes loaded new certificates, according to their logs.
    pub fn certificate_reloads(&self) -> usize {
        let logs = self.nodes.values().chain([&self.router]).map(Process::log);
        logs.map(|log| log.matches("loaded new certificates").count()).sum()
    }

    /// The directory that contains everything of this ranch.
    pub fn dir(&self) -> &Path {
        self.deployment.dir.path()
    }

    /// The addresses and the data directory of a node.
    pub fn node_config(&self, id: u32) -> Result<&NodeConfig, HarnessError> {
        let found = self.deployment.nodes.iter().find(|node| node.id == id);
        found.ok_or_else(|| HarnessError::NotRunning { name: format!("node {id}") })
    }

    /// A node's own disk, if it has one.
    pub fn disk(&self, id: u32) -> Option<&Disk> {
        self.deployment.disks.iter().find(|disk| disk.node == id)
    }

    /// The network between the machines.
    ///
    /// # Errors
    /// When all are on loopback.
    pub fn network(&self) -> Result<Network, HarnessError> {
        let reason = "all processes are on loopback".to_owned();
        self.network.ok_or(HarnessError::NoWorld { reason })
    }

    /// Number of snapshots that nodes sent, according to their logs.
    pub fn snapshots_sent(&self) -> usize {
        let logs = self.nodes.values().map(Process::log);
        logs.map(|log| log.matches("sending a snapshot").count()).sum()
    }

    /// The logs of all processes, by name.
    pub fn logs(&self) -> Vec<(String, String)> {
        let processes = self.nodes.values().chain([&self.router]);
        processes.map(|process| (process.name().to_owned(), process.log())).collect()
    }

    /// The relay that slows packets between the machines.
    pub fn relay(&self) -> Result<&Relay, HarnessError> {
        let reason = "there is no detour for packets".to_owned();
        self.relay.as_ref().ok_or(HarnessError::NoWorld { reason })
    }

    pub(crate) fn node_relays(&self) -> &NodeRelays {
        &self.node_relays
    }

    /// The address of the router.
    pub fn addr(&self) -> SocketAddr {
        self.deployment.router
    }

    /// The router's address as a URL.
    pub fn url(&self) -> String {
        format!("http://{}", self.addr())
    }

    /// A new client of the router.
    #[must_use]
    pub fn client(&self, key: Option<&str>) -> Client {
        Client::new(self.addr(), key)
    }

    /// Waits until `/health/ready` returns 200: every shard has a leader.
    ///
    /// # Errors
    /// When that takes longer than [`START_LIMIT`].
    pub async fn wait_ready(&self) -> Result<(), HarnessError> {
        let mut client = self.client(None).with_limit(Duration::from_secs(2));
        let ready = async || {
            let answer = client.get("/health/ready").await.ok()?;
            (answer.status == 200).then_some(())
        };
        until("every shard to have a leader", START_LIMIT, ready).await
    }

    /// Whether `/health/ready` returns 200 now.
    pub async fn is_ready(&self) -> bool {
        let mut client = self.client(None).with_limit(Duration::from_secs(5));
        client.get("/health/ready").await.is_ok_and(|answer| answer.status == 200)
    }

    /// Adds a tenant and returns its key.
    pub async fn add_tenant(&self, id: &str) -> Result<String, HarnessError> {
        self.add_tenant_with(id, 1024.0, None).await
    }

    /// Adds a tenant with limits and returns its key.
    pub async fn add_tenant_with(
        &self,
        id: &str,
        quota_mb: f64,
        rate_per_s: Option<u32>,
    ) -> Result<String, HarnessError> {
        let body = json!({
            "tenant_id": id,
            "quota_mb": quota_mb,
            "rate_per_s": rate_per_s,
        });
        let target = "/api/v2/admin/tenants/add";
        let answer = self.client(Some(ADMIN_KEY)).send_json(Method::POST, target, &body).await?;
        let key = serde_json::from_slice::<serde_json::Value>(&answer.body)
            .ok()
            .filter(|_| answer.status == 201)
            .and_then(|made| made["api_key"].as_str().map(str::to_owned));
        key.ok_or_else(|| answer.unexpected(target))
    }

    /// Requests the state of the cluster.
    pub async fn cluster(&self) -> Result<Cluster, HarnessError> {
        Cluster::ask(&mut self.client(Some(ADMIN_KEY))).await
    }

    /// Waits until the state of the cluster satisfies `condition`, and returns it.
    ///
    /// # Errors
    /// When that takes longer than `limit`; the message contains the last state.
    pub async fn wait_cluster(
        &self,
        what: &str,
        limit: Duration,
        condition: impl Fn(&Cluster) -> bool,
    ) -> Result<Cluster, HarnessError> {
        let mut last = None;
        let probe = async || {
            let cluster = self.cluster().await.ok()?;
            if condition(&cluster) {
                return Some(cluster);
            }
            last = Some(cluster);
            None
        };
        let found = until(what, limit, probe).await;
        found.map_err(|error| match error {
            HarnessError::TimedOut { what, limit } => {
                HarnessError::TimedOut { what: format!("{what}, last seen: {last:?}"), limit }
            }
            other => other,
        })
    }
}

impl Drop for Ranch {
    fn drop(&mut self) {
        let processes = self.nodes.values_mut().chain([&mut self.router]);
        for process in processes {
            if process.is_running() {
                let _ = process.kill();
            }
            if std::thread::panicking() {
                let log = process.log();
                let lines: Vec<_> = log.lines().collect();
                let tail = &lines[lines.len().saturating_sub(LOG_TAIL_LINES)..];
                eprintln!("--- end of {} ---", process.log_path().display());
                eprintln!("{}", tail.join("\n"));
            }
        }
        if std::thread::panicking() {
            self.deployment.dir.disable_cleanup(true);
            eprintln!("--- data and complete logs are kept in {} ---", self.dir().display());
        }
    }
}
