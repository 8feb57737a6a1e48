//! The machines of a run: which nodes are members, and which processes a fault controls.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ranch_chaos::wait::until;
use ranch_config::{Config, NodeConfig};
use ranch_node::NodeOptions;
use ranch_proto::NodeId;

use super::failure::Failure;
use super::plan::Plan;
use super::sites::Sites;
use crate::cluster::{Cluster, Host, node_config};

const SUPERVISION_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time of an orderly stop, beyond the longest fault.
const STOP_TIMEOUT: Duration = Duration::from_mins(5);

pub struct Machines {
    pub cluster: Cluster,
    routers: u32,
    sites: Option<Sites>,
    /// Whether the first nodes have zones, which may be the home zones of tenants.
    pub has_zones: bool,
    /// Whether the nodes that join have zones, too.
    pub has_zoned_spares: bool,
    state: Mutex<State>,
}

struct State {
    /// `ranch.toml`, which lists the members.
    config: Config,
    last_id: u32,
    /// Nodes whose removal was requested. They end by themselves.
    removed: BTreeSet<Host>,
    claimed: BTreeSet<Host>,
}

/// Keeps other faults from starting or stopping a process.
pub struct Claim<'a> {
    machines: &'a Machines,
    pub host: Host,
}

impl Machines {
    /// Starts the nodes and routers of a plan.
    pub fn start(cluster: &Cluster, plan: &Plan) -> Self {
        for &(limit, value) in &plan.limits {
            cluster.set_limit(limit, value);
        }
        let state = State {
            config: plan.config.clone(),
            last_id: plan.config.nodes.len() as u32,
            removed: BTreeSet::new(),
            claimed: BTreeSet::new(),
        };
        let (routers, sites) = (plan.routers, plan.sites.clone());
        let has_zones = plan.config.nodes.iter().any(|node| !node.zone.is_empty());
        let (has_zoned_spares, state) = (has_zones && !plan.has_operator, Mutex::new(state));
        let machines =
            Self { cluster: cluster.clone(), routers, sites, has_zones, has_zoned_spares, state };
        for host in machines.servers() {
            machines.start_new(host);
        }
        machines
    }

    /// Returns when a process has ended by itself without having been removed.
    pub async fn supervise(&self) -> Failure {
        loop {
            tokio::time::sleep(SUPERVISION_INTERVAL).await;
            let mut exits = self.cluster.take_exits().into_iter();
            let unexpected = exits.find(|(host, _)| !self.state.lock().removed.contains(host));
            if let Some((host, error)) = unexpected {
                return Failure::Exited { host, error };
            }
        }
    }

    pub fn member_ids(&self) -> Vec<u32> {
        self.state.lock().config.nodes.iter().map(|node| node.id).collect()
    }

    pub fn nodes(&self) -> Vec<Host> {
        self.member_ids().into_iter().map(Host::Node).collect()
    }

    /// The stand-alone routers.
    pub fn routers(&self) -> Vec<Host> {
        (1..=self.routers).map(Host::Router).collect()
    }

    pub fn servers(&self) -> Vec<Host> {
        [self.nodes(), self.routers()].concat()
    }

    /// Number of replicas that each shard should have if there are enough nodes.
    pub fn replicas(&self) -> usize {
        self.state.lock().config.cluster.replicas as usize
    }

    /// A removed node that has not ended yet.
    pub fn running_removed_node(&self) -> Option<Host> {
        self.state.lock().removed.iter().copied().find(|host| self.cluster.is_running(*host))
    }

    /// `None` if another fault controls the process, or if it was removed.
    pub fn claim(&self, host: Host) -> Option<Claim<'_>> {
        let mut state = self.state.lock();
        let is_free = !state.removed.contains(&host) && state.claimed.insert(host);
        is_free.then(|| Claim { machines: self, host })
    }

    /// Lists a new node in `ranch.toml` and starts it, so that it joins.
    pub fn add_node(&self) {
        let mut state = self.state.lock();
        state.last_id += 1;
        let id = state.last_id;
        let zone =
            if self.has_zoned_spares { format!("zone{}", id % 3 + 1) } else { String::new() };
        state.config.nodes.push(NodeConfig { zone, ..node_config(id, false) });
        drop(state);
        self.start_new(Host::Node(id));
    }

    fn start_new(&self, host: Host) {
        if let Some(sites) = &self.sites {
            sites.place(&self.cluster, host, &self.servers());
        }
        self.start_process(host);
    }

    /// Allows a node to end, because its removal is about to be requested.
    pub fn expect_removal(&self, id: u32) {
        self.state.lock().removed.insert(Host::Node(id));
    }

    /// Deletes a node from `ranch.toml`.
    pub fn unlist(&self, id: u32) {
        self.state.lock().config.nodes.retain(|node| node.id != id);
    }

    /// The options with which a tool opens the data of a stopped node.
    pub fn node_options(&self, id: u32) -> std::io::Result<NodeOptions> {
        self.cluster.node_options(NodeId(id), &self.state.lock().config)
    }

    /// Stops a process in order, and waits until it has ended. A fault needs a [`Claim`] for this.
    pub async fn stop(&self, host: Host) -> Result<(), Failure> {
        self.cluster.stop(host);
        let has_ended = async || (!self.cluster.is_running(host)).then_some(());
        let ended = until("a stop", STOP_TIMEOUT, has_ended).await;
        ended.map_err(|_| Failure::NotStopped { host, timeout: STOP_TIMEOUT })
    }

    pub fn start_process(&self, host: Host) {
        let config = Arc::new(self.state.lock().config.clone());
        self.cluster.start(host, config);
    }
}

impl Claim<'_> {
    /// Stops the process in order, and waits until it has ended.
    pub async fn stop(&self) -> Result<(), Failure> {
        self.machines.stop(self.host).await
    }

    /// Starts the stopped process after a time.
    pub async fn start_after(self, duration: Duration) {
        tokio::time::sleep(duration).await;
        self.machines.start_process(self.host);
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.machines.state.lock().claimed.remove(&self.host);
    }
}
