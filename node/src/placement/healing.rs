//! Gathers the inputs of [`heal`], and publishes its status. Every node observes the others, but
//! only the meta group's leader decides.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_groups::GroupCore;
use ranch_placement::{LeaderView, MoveSettings, Presences, Survey, heal};
use ranch_proto::schema::{HealingStatus, Loads, MarkNodeLost, meta_command::Action};
use ranch_proto::{GroupId, NodeId, ReplicaId};

use super::membership_plan::committed_voters;
use crate::calls::now_ms;
use crate::cluster::Cluster;
use crate::server::local_shards::LocalShards;

/// Time between two measurements of the disks, while a node is lost.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum time that one observation stands for. A suspended process has not watched its links.
const STEP_MAX: Duration = Duration::from_secs(5);

/// The status of the latest decision; `None` unless this node leads the meta group.
pub(crate) type HealingReport = Arc<Mutex<Option<HealingStatus>>>;

pub(crate) struct Healing {
    shards: Arc<LocalShards>,
    settings: MoveSettings,
    report: HealingReport,
    presences: Presences,
    observed: Instant,
    space: Loads,
    measured: Option<Instant>,
}

impl Healing {
    pub(crate) fn new(
        shards: Arc<LocalShards>,
        settings: MoveSettings,
        report: HealingReport,
    ) -> Self {
        let (presences, space) = (Presences::default(), Loads::default());
        Self {
            shards,
            settings,
            report,
            presences,
            observed: Instant::now(),
            space,
            measured: None,
        }
    }

    /// The commands to propose now, in order.
    pub(super) async fn next_commands(
        &mut self,
        cluster: &Cluster,
        meta: &GroupCore,
    ) -> Vec<Action> {
        if meta.is_leader() {
            self.measure_if_due(cluster).await;
        }
        let (is_leader, metrics) = (meta.is_leader(), meta.metrics());
        let voters = metrics.membership_config.membership().voter_ids();
        let voters: Vec<_> = voters.map(|id| ReplicaId(id).node()).collect();
        let elapsed = std::mem::replace(&mut self.observed, Instant::now()).elapsed().min(STEP_MAX);
        let directory = cluster.directory();
        let delay = self.settings.delay(&directory);
        self.presences.observe(&directory, &voters, |node| cluster.condition(node), elapsed, delay);
        if !is_leader {
            *self.report.lock() = None;
            return Vec::new();
        }
        let meta_voters = committed_voters(&metrics);
        let leaders = cluster.leaders.led_by(cluster.node).into_iter();
        let led: BTreeSet<GroupId> = leaders
            .chain(cluster.leaders.reported())
            .filter(|it| self.presences.is_connected(NodeId(it.leader)))
            .map(|it| GroupId(it.group))
            .collect();
        let view = LeaderView {
            settings: self.settings,
            presences: &self.presences,
            meta_voters: meta_voters.as_ref(),
            led: &led,
            space: &self.space,
            now_ms: now_ms(),
        };
        let decision = heal(&directory, &view);
        for command in &decision.commands {
            match command {
                Action::MarkNodeLost(MarkNodeLost { id, lost: true }) => {
                    tracing::warn!("node {id} has been away for too long, so others replace it");
                }
                Action::MarkNodeLost(MarkNodeLost { id, .. }) => {
                    tracing::info!("node {id} is back, and gets replicas again");
                }
                _ => {}
            }
        }
        *self.report.lock() = Some(decision.status);
        decision.commands
    }

    async fn measure_if_due(&mut self, cluster: &Cluster) {
        let is_due = self.measured.is_none_or(|at| at.elapsed() >= MEASURE_INTERVAL);
        if !is_due || !cluster.directory().nodes.values().any(|node| node.lost) {
            return;
        }
        let mut nodes: Vec<_> = cluster.directory().nodes.keys().copied().collect();
        nodes.retain(|node| cluster.is_reachable(*node));
        let survey = Box::pin(Survey::of_nodes(&*self.shards, nodes)).await;
        self.space = survey.space(&cluster.directory());
        self.measured = Some(Instant::now());
    }
}
