//! Runs the histories of [`ranch_chaos::small_disks`] on simulated machines.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use ranch_chaos::HarnessError;
use ranch_chaos::small_disks::{
    self, DISK_MIB, FLUSH_INTERVAL_MS, Machines, Plan, REPLACE_DEAD_AFTER_S, RESERVE_MIB,
};
use ranch_config::Config;

use crate::cluster::{ADMIN_KEY, Cluster, Host, base_config, node_config};
use crate::run::Outcome;

const ROUTER: Host = Host::Router(1);
/// Parts of the servers' log messages that a campaign counts.
const LOGGED: [&str; 4] = [
    "free disk space is below the reserve",
    "the disk is full and its reserve is used up",
    "installing a snapshot",
    "deleted a replica that has moved away",
];

struct SimulatedMachines {
    cluster: Cluster,
    config: Arc<Config>,
}

/// Runs the history of a seed on an empty cluster.
pub(crate) async fn run(seed: u64, cluster: Cluster) -> Outcome {
    let (plan, mut config) = (Plan::choose(seed), base_config());
    config.nodes = (1..=plan.nodes).map(|id| node_config(id, false)).collect();
    (config.cluster.shards, config.cluster.replicas) = (Some(plan.shards), plan.replicas());
    // Heartbeats would take most of the CPU time.
    config.cluster.heartbeat_ms = 250;
    (config.cluster.election_min_ms, config.cluster.election_max_ms) = (750, 1_500);
    config.storage.disk_reserve_mb = RESERVE_MIB;
    config.storage.flush_interval_ms = FLUSH_INTERVAL_MS;
    config.placement.replace_dead_after_s = REPLACE_DEAD_AFTER_S;
    let config = Arc::new(config);
    for node in (1..=plan.nodes).map(Host::Node) {
        cluster.set_disk_bytes(node, DISK_MIB << 20);
        cluster.start(node, Arc::clone(&config));
    }
    cluster.start(ROUTER, Arc::clone(&config));

    let machines = SimulatedMachines { cluster: cluster.clone(), config };
    let report = small_disks::run(&plan, &machines).await;
    let mut counts = report.counts;
    for (message, count) in cluster.log_counts() {
        if let Some(name) = LOGGED.into_iter().find(|name| message.contains(name)) {
            *counts.entry(name.to_owned()).or_default() += count;
        }
    }
    let refused_ms = report.longest_refusal.as_millis() as u64;
    let peaks = BTreeMap::from([("ms without a write of the tiny tenant".to_owned(), refused_ms)]);
    Outcome { failure: report.failure.map(|failure| failure.to_string()), counts, peaks }
}

impl Machines for SimulatedMachines {
    fn router(&self) -> SocketAddr {
        ROUTER.http_addr()
    }

    fn admin_key(&self) -> &str {
        ADMIN_KEY
    }

    fn slack(&self) -> u32 {
        1
    }

    fn may_be_old(&self) -> bool {
        false
    }

    fn start(&self, node: u32) -> Result<(), HarnessError> {
        self.cluster.start(Host::Node(node), Arc::clone(&self.config));
        Ok(())
    }

    fn kill(&self, node: u32) -> Result<(), HarnessError> {
        self.cluster.kill(Host::Node(node));
        Ok(())
    }

    fn is_running(&self, node: u32) -> bool {
        self.cluster.is_running(Host::Node(node))
    }

    fn wipe(&self, node: u32) -> Result<(), HarnessError> {
        self.cluster.wipe(Host::Node(node));
        Ok(())
    }

    fn data_dir(&self, node: u32) -> PathBuf {
        self.cluster.data_dir(Host::Node(node))
    }

    fn free_bytes(&self, node: u32) -> u64 {
        self.cluster.free_bytes(Host::Node(node))
    }

    fn foreign_bytes(&self, node: u32) -> u64 {
        self.cluster.foreign_bytes(Host::Node(node))
    }

    fn set_foreign_bytes(&self, node: u32, bytes: u64) -> Result<(), HarnessError> {
        let bytes_max = self.foreign_bytes(node) + self.free_bytes(node);
        self.cluster.set_foreign_bytes(Host::Node(node), bytes.min(bytes_max));
        Ok(())
    }

    fn note(&self, line: &str) {
        self.cluster.trace(line);
    }
}
