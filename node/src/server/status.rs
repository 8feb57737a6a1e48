//! The status that a node reports about itself and its replicas.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_groups::ShardGroup;
use ranch_net::link::Lane;
use ranch_proto::schema::{GroupStatus, NodeStatusReply, PeerRoundTrip};
use ranch_proto::versions::SupportedVersions;
use ranch_proto::{GroupId, NodeId};

use super::metrics::{Refusals, node_metrics, round_trip_metrics};
use crate::calls::CallCounters;
use crate::cluster::Cluster;
use crate::disaster_recovery::set_aside::SetAside;
use crate::disaster_recovery::{Recovery, reconcile};
use crate::embeddings::Embeddings;
use crate::gossip::PeerReports;
use crate::gossip::shortages::Shortages;
use crate::leader::run_operations;
use crate::placement::healing::HealingReport;
use crate::placement::tenant_moves::MoveReports;
use crate::replicas::groups::Groups;
use crate::replication::catch_up::CatchUps;
use crate::replication::snapshot::SnapshotSender;
use crate::storage::Storage;
use crate::tasks::TaskRecords;
use crate::verify::Verifier;

/// Time after which a drained node that still runs is no longer expected to stop.
const STOP_EXPECTED_FOR: Duration = Duration::from_mins(10);

/// Collects the status from the handles that own its figures.
pub(super) struct StatusReporter {
    pub(super) cluster: Arc<Cluster>,
    pub(super) groups: Arc<Groups>,
    pub(super) storage: Arc<Storage>,
    pub(super) snapshots: Arc<SnapshotSender>,
    pub(super) reports: Arc<PeerReports>,
    pub(super) shortages: Arc<Shortages>,
    pub(super) catch_ups: Arc<CatchUps>,
    pub(super) verifier: Arc<Verifier>,
    pub(super) embeddings: Arc<Embeddings>,
    pub(super) tenant_moves: Arc<MoveReports>,
    pub(super) healing: HealingReport,
    pub(super) calls: Arc<CallCounters>,
    pub(super) recovery: Arc<Recovery>,
    pub(super) set_aside: Arc<SetAside>,
    pub(super) tasks: Arc<TaskRecords>,
    pub(super) refusals: Refusals,
    /// The configuration with which the node was started.
    pub(super) settings: BTreeMap<String, String>,
    /// When this process started, in milliseconds since the Unix epoch.
    pub(super) started_ms: u64,
    pub(super) has_router: bool,
    /// When this process was last drained.
    pub(super) drained: parking_lot::Mutex<Option<Instant>>,
}

impl StatusReporter {
    pub(super) fn expect_stop(&self) {
        *self.drained.lock() = Some(Instant::now());
    }

    /// The status of this node and of its replicas.
    pub(super) fn full(&self) -> NodeStatusReply {
        let meta = self.groups.meta().map(|meta| GroupStatus {
            durable_applied: self.storage.durable_index(GroupId::META),
            ..meta.core().status()
        });
        let shards = self.groups.shards();
        let mut groups: Vec<_> =
            meta.into_iter().chain(shards.iter().map(ShardGroup::status)).collect();
        for status in &mut groups {
            let group = GroupId(status.group);
            status.elections = self.cluster.leaders.elections(group);
            status.sending = self.snapshots.transfers(group);
            status.catch_ups = self.catch_ups.of(status);
            status.log_bytes = self.storage.log.bytes_after(group, status.purged);
            status.verified = self.verifier.result(group);
            status.unverified_ms = self.verifier.checkpoints.unverified(group).as_millis() as u64;
            status.quarantined = self.verifier.is_quarantined(group);
        }
        let mut metrics = node_metrics(self);
        metrics.push(self.refusals.metric());
        metrics.extend(self.verifier.metrics());
        metrics.extend(self.embeddings.metrics());
        let round_trips = self.round_trips();
        metrics.extend(round_trip_metrics(&round_trips));
        let mut bad_links = self.reports.link_health.bad_links();
        bad_links.retain(|link| self.cluster.is_connected(NodeId(link.node)));
        let can_notify =
            self.has_router && self.cluster.directory().notification_settings().is_some();
        let absent_routers = self.absent_routers();
        let credentials = self.cluster.links.options().security.credentials();
        let certificate = credentials.and_then(|it| it.current().certificate());
        let cluster_version = self.cluster.feed.version().get();
        NodeStatusReply {
            node: self.cluster.node.0,
            // The size of this reply must not differ between two runs of a simulated seed.
            pid: if ranch_platform::host::simulator().is_some() { 0 } else { std::process::id() },
            version: self.cluster.binary_version().to_owned(),
            started_ms: self.started_ms,
            groups,
            metrics,
            disk: Some(self.reports.admission.status()),
            disk_wait_s: self.cluster.disk_waits.own_s(),
            disk_users: self.shortages.shares.status(&shards),
            tls_problems: self.cluster.links.options().security.problems(),
            versions: Some(SupportedVersions::ours().to_wire()),
            starting: self.groups.is_starting(),
            certificate: certificate.map_or_default(|id| id.0.to_vec().into()),
            expects_stop: self.drained.lock().is_some_and(|at| at.elapsed() < STOP_EXPECTED_FOR),
            waiting_for: self.reports.claims.waiting_for(),
            boot: self.cluster.links.options().boot,
            routers: self.reports.routers.followers(),
            tenant_moves: self.tenant_moves.all(),
            settings: self.settings.clone().into_iter().collect(),
            recovery: reconcile::status(&self.recovery, &self.set_aside),
            tasks: self.tasks.statuses(),
            embedding_problem: self.embeddings.problem(),
            search_overflow: self.storage.store.search_overflow(),
            lacks_data: self.cluster.lacks_data(),
            silence_ms: self.silences().into_iter().collect(),
            operations: run_operations::status(&shards),
            origins: self.calls.origins(),
            verify_period_ms: self.verifier.period(&self.groups).as_millis() as u64,
            round_trips,
            bad_links,
            can_notify,
            absent_routers,
            healing: self.healing.lock().clone(),
            version_held_until_ms: self.reports.version_hold.end_ms(cluster_version),
            clock_errors_ms: self.reports.wall_clocks.errors_ms().into_iter().collect(),
        }
    }

    /// The status without the large parts, which the periodic survey does not need.
    pub(super) fn brief(&self) -> NodeStatusReply {
        let mut status = self.full();
        status.settings.retain(|name, _| name.starts_with("[cluster]"));
        NodeStatusReply { metrics: Vec::new(), tasks: Vec::new(), ..status }
    }

    /// The nodes that announce a router which has not followed this node recently.
    fn absent_routers(&self) -> Vec<u32> {
        let (directory, now) = (self.cluster.directory(), Instant::now());
        let embedded = self.has_router.then_some(self.cluster.node.0);
        let nodes = directory.nodes.values();
        let expected = nodes.filter(|it| !it.router_url.is_empty() && Some(it.id) != embedded);
        let absent = expected.filter(|it| self.reports.routers.is_absent(&it.machine_key, now));
        absent.map(|it| it.id).collect()
    }

    /// The round trips to the connected nodes. Those of a broken link would be outdated.
    fn round_trips(&self) -> Vec<PeerRoundTrip> {
        let nodes: Vec<_> = self.cluster.directory().nodes.keys().copied().collect();
        let measure = |node: NodeId| {
            let link =
                self.cluster.links.get(node, Lane::Control).filter(|link| link.is_connected())?;
            Some(PeerRoundTrip {
                node: node.0,
                min_us: link.round_trip()?.as_micros() as u64,
                high_us: link.round_trip_high()?.as_micros() as u64,
            })
        };
        nodes.into_iter().filter(|node| *node != self.cluster.node).filter_map(measure).collect()
    }

    /// The milliseconds since the last message from each other node.
    fn silences(&self) -> Vec<(u32, u64)> {
        let nodes: Vec<_> = self.cluster.directory().nodes.keys().copied().collect();
        let silence = |node: NodeId| {
            let link = self.cluster.links.get(node, Lane::Control)?;
            Some((node.0, link.silence().as_millis() as u64))
        };
        nodes.into_iter().filter(|node| *node != self.cluster.node).filter_map(silence).collect()
    }
}
