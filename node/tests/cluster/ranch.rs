//! A ranch of three nodes and three shards. Each node has its own runtime.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use ranch_chaos::layout::free_ports;
use ranch_node::{LocalShards, Node, NodeOptions};
use ranch_proto::api_key::Secret;
use ranch_proto::config::{Config, NodeConfig};
use ranch_proto::schema::GroupStatus;
use ranch_proto::{Directory, GroupId, NodeId, ReplicaId, Shards as _};
use tokio::runtime::Runtime;
use tokio::sync::{Mutex, MutexGuard};

use crate::client::{Client, Tenant};
use crate::history::wait_until;
use crate::log_capture;
use crate::network::TestNetwork;

/// The nodes of every test ranch.
pub const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// Enough time for two elections on a busy machine. Other tests measure the bounds of R6.
pub const SOON: Duration = Duration::from_secs(20);
/// R10: without faults a ranch converges within this time.
pub const CONVERGED: Duration = Duration::from_secs(30);

const SHARDS: u32 = 3;
const STOP_LIMIT: Duration = Duration::from_secs(20);
static RUNNING: Mutex<()> = Mutex::const_new(());

struct Machine {
    runtime: Option<Runtime>,
    node: Option<Node>,
    shards: Arc<LocalShards>,
}

impl Drop for Machine {
    fn drop(&mut self) {
        // The runtime is still present only if the test has failed. Otherwise the node was killed
        // or stopped.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
            // A node that is still running could abort the process at its exit.
            assert!(std::thread::panicking(), "the test did not stop its ranch");
        }
    }
}

/// A running ranch.
pub struct Ranch {
    /// The network between its nodes.
    pub network: Arc<TestNetwork>,
    config: Arc<Config>,
    machines: BTreeMap<NodeId, Machine>,
    root: PathBuf,
    _running: MutexGuard<'static, ()>,
}

impl Ranch {
    /// Starts a ranch in a directory called `name` and waits until it is balanced.
    pub async fn start(name: &str, tune: impl FnOnce(&mut Config)) -> Self {
        let running = RUNNING.lock().await;
        log_capture::start();
        let root = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("cluster").join(name);
        // Left behind by a run that failed.
        let _ = std::fs::remove_dir_all(&root);
        let mut config = Config::default();
        config.cluster.name = name.to_owned();
        config.cluster.shards = SHARDS;
        config.cluster.heartbeat_ms = 100;
        config.cluster.election_min_ms = 400;
        config.cluster.election_max_ms = 800;
        config.storage.block_cache_mb = 8;
        config.storage.write_buffer_mb = 8;
        config.storage.flush_interval_ms = 500;
        config.nodes = NODES
            .into_iter()
            .zip(free_ports(NODES.len()).expect("free ports"))
            .map(|(node, addr)| NodeConfig {
                addr: addr.to_string(),
                data_dir: root.join(format!("node{node}")),
                ..NodeConfig::local(node.0)
            })
            .collect();
        tune(&mut config);
        config.validate().expect("the configuration is valid");
        let (network, config) = (Arc::default(), Arc::new(config));
        let mut ranch =
            Self { network, config, machines: BTreeMap::new(), root, _running: running };
        for node in NODES {
            ranch.start_node(node).await;
        }
        ranch.wait_until_balanced().await;
        ranch
    }

    /// Starts a stopped node.
    pub async fn start_node(&mut self, node: NodeId) {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .thread_name(format!("node{node}"))
            .enable_all()
            .build()
            .expect("a runtime");
        let options = self.options(node);
        let filter = self.network.filter_for(node);
        let started = runtime.spawn(async move {
            let node = Node::start(options).await?;
            node.set_filter(filter);
            Ok::<_, ranch_node::NodeError>(node)
        });
        let started = started.await.expect("starting does not panic").expect("the node starts");
        let (shards, running) = (started.shards(), Some(started));
        self.machines.insert(node, Machine { runtime: Some(runtime), node: running, shards });
    }

    pub fn options(&self, node: NodeId) -> NodeOptions {
        NodeOptions {
            security: ranch_net::tls::Security::Plain,
            config: Arc::clone(&self.config),
            node: self.config.node(&node.to_string()).expect("it is configured").clone(),
            admin_key: Some(Secret::new("pmb-v1-0123456789abcdef0123456789abcdef")),
            version: "cluster-test".to_owned(),
        }
    }

    /// A copy of a node's directory.
    pub fn directory(&self, node: NodeId) -> Directory {
        self.machines[&node].shards.directory().read().clone()
    }

    /// Waits until a node's directory fulfils a condition, and returns it.
    pub async fn wait_for_directory(
        &self,
        node: NodeId,
        what: &str,
        condition: impl Fn(&Directory) -> bool,
    ) -> Directory {
        let mut epochs = self.machines[&node].shards.epochs();
        let fulfilled = async {
            loop {
                let directory = self.directory(node);
                if condition(&directory) {
                    return directory;
                }
                epochs.changed().await.expect("the node runs");
            }
        };
        let waited = tokio::time::timeout(2 * CONVERGED, fulfilled).await;
        waited.unwrap_or_else(|_| panic!("waiting for {what}: {:#?}", self.directory(node)))
    }

    /// Kills a node: all its tasks are dropped.
    pub async fn kill(&mut self, node: NodeId) {
        let mut machine = self.machines.remove(&node).expect("it runs");
        let runtime = machine.runtime.take().expect("only taken here");
        drop(machine);
        end_runtime(runtime).await;
    }

    /// Ends a node as after a fault, but not its process.
    pub async fn abandon(&mut self, node: NodeId) {
        let machine = self.machines.get_mut(&node).expect("it runs");
        let running = machine.node.take().expect("it was not abandoned before");
        let runtime = machine.runtime.as_ref().expect("it runs");
        runtime.spawn(running.abandon()).await.expect("it does not panic");
    }

    /// Waits until a node wants to exit, kills it, and returns its reason.
    pub async fn wait_for_exit(&mut self, node: NodeId) -> ranch_node::NodeError {
        let machine = self.machines.get_mut(&node).expect("it runs");
        let fault = machine.node.as_mut().expect("it was not abandoned").fault();
        let reason = tokio::time::timeout(SOON, fault).await.expect("the node exits");
        self.kill(node).await;
        reason
    }

    /// The data directory of a node.
    pub fn data_dir(&self, node: NodeId) -> PathBuf {
        self.root.join(format!("node{node}"))
    }

    /// Deletes the data of a stopped node.
    pub fn lose_disk(&self, node: NodeId) {
        std::fs::remove_dir_all(self.data_dir(node)).expect("its data is there");
    }

    /// Stops all nodes in order and deletes their data.
    ///
    /// # Panics
    /// When a node has reported a fault.
    pub async fn stop(mut self) {
        for (id, mut machine) in std::mem::take(&mut self.machines) {
            let mut node = machine.node.take().expect("only taken here");
            if let Some(fault) = node.fault().now_or_never() {
                panic!("node {id} has a fault: {fault}");
            }
            let runtime = machine.runtime.take().expect("only taken here");
            runtime.spawn(node.stop()).await.expect("stopping does not panic");
            drop(machine);
            end_runtime(runtime).await;
        }
        std::fs::remove_dir_all(&self.root).expect("the data can be deleted");
    }

    /// The address of a node.
    pub fn addr(&self, node: NodeId) -> String {
        self.config.node(&node.to_string()).expect("it is configured").addr.clone()
    }

    /// A client that connects to this node.
    pub fn client(&self, via: NodeId) -> Client {
        let machine = &self.machines[&via];
        let runtime = machine.runtime.as_ref().expect("it runs").handle().clone();
        Client::new(runtime, Arc::downgrade(&machine.shards))
    }

    /// The running nodes.
    pub fn running(&self) -> Vec<NodeId> {
        self.machines.keys().copied().collect()
    }

    /// The status of a node's replica of a group.
    pub async fn status(&self, node: NodeId, group: GroupId) -> Option<GroupStatus> {
        let shards = &self.machines[&node].shards;
        let status = shards.node_status(node, std::time::Instant::now() + SOON).await;
        let groups = status.expect("a node knows its own state").groups;
        groups.into_iter().find(|status| status.group == group.0)
    }

    /// The sum of all values of one of a node's metrics.
    pub async fn metric(&self, node: NodeId, name: &str) -> f64 {
        let shards = &self.machines[&node].shards;
        let status = shards.node_status(node, std::time::Instant::now() + SOON).await;
        let families = status.expect("a node knows its own state").metrics;
        let family = families.iter().find(|family| family.name == name).expect("it exists");
        family.metrics.iter().map(|metric| metric.value).sum()
    }

    /// Whether a node reports that it is starting.
    pub async fn is_starting(&self, node: NodeId) -> bool {
        let shards = &self.machines[&node].shards;
        let status = shards.node_status(node, std::time::Instant::now() + SOON).await;
        status.expect("a node knows its own state").starting
    }

    /// The status of all running replicas of a group.
    pub async fn statuses(&self, group: GroupId) -> Vec<GroupStatus> {
        let mut all = Vec::new();
        for node in self.running() {
            all.extend(self.status(node, group).await);
        }
        all
    }

    /// The leader of a group, as a node sees it.
    pub async fn leader_seen_by(&self, node: NodeId, group: GroupId) -> Option<NodeId> {
        let leader = self.status(node, group).await?.leader;
        (leader != 0).then_some(NodeId(leader))
    }

    /// Waits until all of `among` agree that one of them leads the group, and returns it.
    pub async fn wait_for_leader(&self, among: &[NodeId], group: GroupId) -> NodeId {
        let mut agreed = None;
        let wait = async {
            loop {
                let mut seen = Vec::new();
                for node in among {
                    seen.push(self.leader_seen_by(*node, group).await);
                }
                agreed = seen[0].filter(|leader| among.contains(leader));
                if agreed.is_some() && seen.iter().all(|leader| *leader == agreed) {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(25)).await;
            }
        };
        let waited = tokio::time::timeout(SOON, wait).await;
        assert!(waited.is_ok(), "group {group} got no leader among {among:?}");
        agreed.expect("the wait ended with one")
    }

    /// All groups, the meta group first.
    pub fn groups() -> impl Iterator<Item = GroupId> {
        (0..=SHARDS).map(GroupId)
    }

    /// Waits until every shard is led by its preferred replica, so that no more leaderships are
    /// transferred, and until all groups have converged.
    pub async fn wait_until_balanced(&self) {
        let is_balanced = async || {
            for group in Self::groups().filter(|group| *group != GroupId::META) {
                let directory = self.machines[&NODES[0]].shards.directory();
                let shard = directory.read().shards.get(&group).cloned();
                let Some(shard) = shard.filter(|shard| shard.initialized) else { return false };
                let preferred = ReplicaId(shard.replicas[0]).node();
                if self.leader_seen_by(preferred, group).await != Some(preferred) {
                    return false;
                }
            }
            true
        };
        wait_until(CONVERGED, is_balanced, || {
            "the preferred replicas do not lead their shards".into()
        })
        .await;
        self.wait_until_converged().await;
    }

    /// Waits until all running nodes agree on term, leader and voters of every group, and have
    /// applied all entries.
    pub async fn wait_until_converged(&self) {
        let is_converged = async || {
            for group in Self::groups() {
                let all = self.statuses(group).await;
                let same = |status: &GroupStatus| {
                    status.leader != 0
                        && status.applied == all[0].last_index
                        && (status.term, status.leader, status.last_index)
                            == (all[0].term, all[0].leader, all[0].last_index)
                        && status.voters == all[0].voters
                };
                if all.len() != self.machines.len() || !all.iter().all(same) {
                    return false;
                }
            }
            true
        };
        let limit = tokio::time::timeout(CONVERGED, async {
            while !is_converged().await {
                tokio::time::sleep(Duration::from_millis(25)).await;
            }
        });
        if limit.await.is_err() {
            let mut all = Vec::new();
            for group in Self::groups() {
                all.extend(self.statuses(group).await);
            }
            panic!("the ranch did not converge: {all:#?}");
        }
    }

    /// Waits until the ranch has converged, and returns the text of a linearizable read. Checks
    /// that every replica has the same text.
    pub async fn read_identical_text(&self, tenant: &Tenant) -> String {
        self.wait_until_converged().await;
        let client = self.client(self.running()[0]);
        let text = client.read(tenant, SOON).await.expect("it can be read");
        for node in self.running() {
            let client = self.client(node);
            let stale = client.read_at(node, tenant, true, SOON).await;
            assert_eq!(stale.as_ref(), Ok(&text), "node {node} has another text");
        }
        text
    }
}

/// All nodes except this one.
pub fn others_than(node: NodeId) -> Vec<NodeId> {
    NODES.into_iter().filter(|other| *other != node).collect()
}

/// Ends a runtime and all its tasks.
async fn end_runtime(runtime: Runtime) {
    let ended = tokio::task::spawn_blocking(move || runtime.shutdown_timeout(STOP_LIMIT));
    ended.await.expect("ending a runtime does not panic");
}
