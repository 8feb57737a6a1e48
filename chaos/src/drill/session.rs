//! A running drill: injects faults or watches for outages, and records their times.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::{Duration, Instant};

use ranch_api::admin::Node;
use ranch_http_client::Http;
use ranch_terminal::notice;
use tokio::time::sleep;

use super::scripts::{Injector, Script};
use super::{DrillError, drill_tenants, safety, status};
use crate::cluster::Cluster;
use crate::fault::{FaultKind, Target};
use crate::verdict::FaultRecord;
use crate::workload::RunningWorkload;

/// Pause between two status requests.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// Time for which the cluster must be healthy before a fault.
const CALM: Duration = Duration::from_secs(2);

pub(super) struct Session<'a> {
    /// Presents the admin key, and does not retry.
    pub http: Http,
    pub load: &'a RunningWorkload,
    pub tenants: &'a [String],
    pub recovery_timeout: Duration,
    pub faults: Vec<FaultRecord>,
}

impl Session<'_> {
    /// Injects each fault on each node, one at a time.
    pub async fn inject_all(
        &mut self,
        injector: &Injector,
        nodes: &[Node],
    ) -> Result<(), DrillError> {
        let mut cluster = self.wait_until_safe().await?;
        for script in &injector.scripts {
            for planned in nodes {
                let before = find(&cluster, planned)?.clone();
                notice(&format!("{} {}", script.name, before.name));
                let was_unhealthy = self.inject(injector, script, &before).await?;
                cluster = self.wait_until_safe().await?;
                let has_restarted = find(&cluster, planned)?.boot_id != before.boot_id;
                if let Some(fault) = self.faults.last_mut() {
                    fault.effects = Some(u64::from(was_unhealthy || has_restarted));
                }
            }
        }
        Ok(())
    }

    /// Returns whether the status showed the fault.
    async fn inject(
        &mut self,
        injector: &Injector,
        script: &Script,
        node: &Node,
    ) -> Result<bool, DrillError> {
        self.begin(script.kind, vec![node.id], self.load.elapsed_us());
        let mut injecting = pin!(injector.inject(script, node));
        let was_unhealthy = tokio::select! {
            ended = &mut injecting => ended.map(|()| false),
            () = self.absent_node() => injecting.await.map(|()| true),
        };
        self.mark_healed();
        Ok(was_unhealthy?)
    }

    /// Waits until the status lacks a node, or fails. A cut-off router reports the other nodes.
    async fn absent_node(&self) {
        let are_all_up = |cluster: Cluster| cluster.nodes.iter().all(|node| node.state == "up");
        while status(&self.http).await.is_ok_and(are_all_up) {
            sleep(STATUS_INTERVAL).await;
        }
    }

    /// Records the outages that the operator causes, until it is cancelled.
    pub async fn watch(&mut self) {
        loop {
            let (began_us, mut problem) = self.next_outage().await;
            notice(&format!("outage: {problem}"));
            self.begin(FaultKind::Isolate, Vec::new(), began_us);
            while !problem.is_empty() {
                self.mark_healed();
                if let (Ok(cluster), Some(fault)) =
                    (status(&self.http).await, self.faults.last_mut())
                {
                    let down = cluster.nodes.iter().filter(|node| node.state != "up");
                    fault.nodes.extend(down.map(|node| node.id));
                    fault.nodes.sort_unstable();
                    fault.nodes.dedup();
                    problem = safety::health_problem(&cluster).unwrap_or_default();
                }
                sleep(STATUS_INTERVAL).await;
            }
            self.mark_recovered(self.load.elapsed_us());
            notice("the cluster is healthy again");
        }
    }

    /// Waits for a problem. Returns when the cluster was last seen healthy, and the problem.
    async fn next_outage(&self) -> (u64, String) {
        let mut healthy_us = self.load.elapsed_us();
        loop {
            let asked_us = self.load.elapsed_us();
            match status(&self.http).await.map(|cluster| safety::health_problem(&cluster)) {
                Ok(None) => healthy_us = asked_us,
                Ok(Some(problem)) => return (healthy_us, problem),
                Err(error) => return (healthy_us, error.to_string()),
            }
            sleep(STATUS_INTERVAL).await;
        }
    }

    /// Waits until the cluster has been healthy for a while, and every tenant has been written to.
    async fn wait_until_safe(&mut self) -> Result<Cluster, DrillError> {
        let (began, mut calm_since_us) = (Instant::now(), self.load.elapsed_us());
        let mut reason = "writes fail".to_owned();
        while began.elapsed() < self.recovery_timeout {
            match status(&self.http).await.map(|cluster| (safety::objection(&cluster), cluster)) {
                Ok((None, cluster)) => {
                    if !self.is_alone(&cluster) {
                        return Err(DrillError::Superseded);
                    }
                    if self.load.has_served_all_since(calm_since_us + CALM.as_micros() as u64) {
                        self.mark_recovered(calm_since_us);
                        return Ok(cluster);
                    }
                }
                Ok((Some(problem), _)) => {
                    (reason, calm_since_us) = (problem, self.load.elapsed_us());
                }
                Err(error) => (reason, calm_since_us) = (error.to_string(), self.load.elapsed_us()),
            }
            sleep(STATUS_INTERVAL).await;
        }
        Err(DrillError::NotRecovered { seconds: self.recovery_timeout.as_secs(), reason })
    }

    /// Whether the only drill tenants are ours. Two drills together could take down a majority.
    fn is_alone(&self, cluster: &Cluster) -> bool {
        let found = drill_tenants(&self.http, cluster);
        BTreeSet::from_iter(found.ids()) == BTreeSet::from_iter(self.tenants)
    }

    fn begin(&mut self, kind: FaultKind, nodes: Vec<u32>, began_us: u64) {
        self.faults.push(FaultRecord {
            kind,
            target: Target::Any,
            nodes,
            began_us,
            healed_us: began_us,
            calm_us: began_us,
            episode: self.faults.len(),
            effects: None,
            reported_ready: false,
            recovered_us: None,
        });
    }

    fn mark_healed(&mut self) {
        if let Some(fault) = self.faults.last_mut() {
            fault.healed_us = self.load.elapsed_us();
            fault.calm_us = fault.healed_us;
        }
    }

    fn mark_recovered(&mut self, at_us: u64) {
        if let Some(fault) = self.faults.last_mut() {
            fault.recovered_us = Some(at_us);
        }
    }
}

/// The node's current status. Its process id changes with each restart.
fn find<'a>(cluster: &'a Cluster, planned: &Node) -> Result<&'a Node, DrillError> {
    let found = cluster.nodes.iter().find(|node| node.id == planned.id);
    found.ok_or_else(|| DrillError::NodeLeft { name: planned.name.clone() })
}
