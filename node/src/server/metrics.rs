//! Metrics of a node that do not belong to one of its groups: its process, its log, its databases,
//! its round trips, and the requests it refused.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use ranch_groups::GroupCore;
use ranch_net::tls::CertificateHealth as _;
use ranch_platform::process;
use ranch_proto::ShardError;
use ranch_proto::schema::{DiskStatus, MetricFamily, PeerRoundTrip};
use ranch_raft::log::{FSYNC_BUCKETS_US, LogStats};

use super::status::StatusReporter;
use crate::calls::now_ms;
use crate::replicas::groups::Groups;
use crate::replication::snapshot::SnapshotSender;

/// Requests refused, by reason.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    not_leader: AtomicU64,
    unavailable: AtomicU64,
    overloaded: AtomicU64,
    unknown: AtomicU64,
    invalid: AtomicU64,
    disk_full: AtomicU64,
    rate: AtomicU64,
    day: AtomicU64,
}

impl Refusals {
    /// Counts a refused request.
    pub(crate) fn count(&self, error: &ShardError) {
        let counter = match error {
            ShardError::NotLeader { .. } => &self.not_leader,
            ShardError::NoReplica | ShardError::Unavailable { .. } | ShardError::Moving { .. } => {
                &self.unavailable
            }
            ShardError::Overloaded { .. } => &self.overloaded,
            ShardError::Unknown { .. } => &self.unknown,
            ShardError::Invalid { .. } | ShardError::KeyRevoked => &self.invalid,
            ShardError::DiskFull { .. } | ShardError::DiskShareUsed { .. } => &self.disk_full,
            ShardError::RateLimited { .. } => &self.rate,
            ShardError::CallsExhausted { .. } => &self.day,
        };
        counter.fetch_add(1, Relaxed);
    }

    pub(crate) fn metric(&self) -> MetricFamily {
        let help = "Requests a node refused: redirected, over a limit, or not possible.";
        let mut family = MetricFamily::counter("ranch_refusals_total", help);
        for (reason, counter) in [
            ("not_leader", &self.not_leader),
            ("unavailable", &self.unavailable),
            ("overloaded", &self.overloaded),
            ("unknown", &self.unknown),
            ("invalid", &self.invalid),
            ("disk_full", &self.disk_full),
            ("rate_limited", &self.rate),
            ("calls_exhausted", &self.day),
        ] {
            family.push(&[("reason", reason)], counter.load(Relaxed) as f64);
        }
        family
    }
}

/// Metrics of this process, its log and its databases.
pub(super) fn node_metrics(node: &StatusReporter) -> Vec<MetricFamily> {
    let StatusReporter { cluster, groups, storage, snapshots, reports, .. } = node;
    let version = [("version", cluster.binary_version())];
    let build = MetricFamily::gauge(
        "ranch_build_info",
        "Always 1; the label has the version of the binary.",
    );
    let uptime_s = now_ms().saturating_sub(node.started_ms) as f64 / 1e3;
    let uptime = MetricFamily::gauge("ranch_uptime_seconds", "Since the process started.");
    let help = "The format the ranch writes, as far as this node knows.";
    let cluster_version = MetricFamily::gauge("ranch_cluster_version", help);
    let cluster_version = cluster_version.with(&[], f64::from(cluster.feed.version().get()));
    let mut all = vec![build.with(&version, 1.0), uptime.with(&[], uptime_s), cluster_version];
    all.extend(process::metrics("ranch_process"));
    all.extend(disk(&reports.admission.status()));
    all.extend(log(&storage.log.stats()));
    all.push(held_entries(groups, snapshots));
    all.extend(storage.log.metrics());
    all.extend(storage.store.metrics());
    if let Some(credentials) = cluster.links.options().security.credentials() {
        all.extend(credentials.metrics());
    }
    all
}

pub(crate) fn round_trip_metrics(round_trips: &[PeerRoundTrip]) -> [MetricFamily; 2] {
    let help = "The shortest recent round trip to a connected node, without waits for a CPU.";
    let mut min = MetricFamily::gauge("ranch_peer_round_trip_seconds", help);
    let help = "The second longest round trip to a connected node in the last ten seconds.";
    let mut high = MetricFamily::gauge("ranch_peer_round_trip_high_seconds", help);
    for PeerRoundTrip { node, min_us, high_us } in round_trips {
        let peer = node.to_string();
        min.push(&[("peer", &peer)], *min_us as f64 / 1e6);
        high.push(&[("peer", &peer)], *high_us as f64 / 1e6);
    }
    [min, high]
}

fn held_entries(groups: &Groups, snapshots: &SnapshotSender) -> MetricFamily {
    let help = "Log entries kept only because another replica still needs them.";
    let mut family = MetricFamily::gauge("ranch_raft_log_held_entries", help);
    for group in groups.cores().iter().map(GroupCore::group) {
        let entries = snapshots.retention(group).retained_for_members();
        family.push(&[("group", &group.0.to_string())], entries as f64);
    }
    family
}

fn disk(status: &DiskStatus) -> Vec<MetricFamily> {
    let gauge = |name, help, value| MetricFamily::gauge(name, help).with(&[], value);
    vec![
        gauge(
            "ranch_disk_free_bytes",
            "Free space on the disk of the data directory.",
            status.free_bytes as f64,
        ),
        gauge(
            "ranch_disk_reserve_bytes",
            "Free space below which the disk counts as full.",
            status.reserve_bytes as f64,
        ),
        gauge(
            "ranch_disk_full",
            "1 while the node refuses writes because its disk is full.",
            f64::from(u8::from(status.full)),
        ),
    ]
}

fn log(stats: &LogStats) -> Vec<MetricFamily> {
    let bounds = FSYNC_BUCKETS_US.map(|us| us as f64 / 1e6);
    let help = "Time to write and sync one batch of the log.";
    let mut fsyncs = MetricFamily::histogram("ranch_log_fsync_seconds", help);
    fsyncs.push_histogram(&[], &bounds, &stats.fsync_buckets, stats.fsync_us_sum as f64 / 1e6);
    let counter =
        |name, help, value: u64| MetricFamily::counter(name, help).with(&[], value as f64);
    let gauge = |name, help, value: u64| MetricFamily::gauge(name, help).with(&[], value as f64);
    let help = "Log entries read, from memory or from disk.";
    let reads = MetricFamily::counter("ranch_log_reads_total", help)
        .with(&[("from", "memory")], stats.read_cached as f64)
        .with(&[("from", "disk")], stats.read_disk as f64);
    vec![
        fsyncs,
        counter(
            "ranch_log_writes_total",
            "Appends, votes, truncations and purges. Divide by fsyncs for the batch size.",
            stats.writes,
        ),
        counter("ranch_log_entries_total", "Entries appended.", stats.entries),
        counter("ranch_log_bytes_total", "Bytes written to the log.", stats.batch_bytes_sum),
        gauge(
            "ranch_log_batch_writes_max",
            "Maximum number of writes that one fsync covered.",
            stats.batch_writes_max,
        ),
        gauge("ranch_log_batch_bytes_max", "The largest batch, in bytes.", stats.batch_bytes_max),
        gauge("ranch_log_queued_bytes", "Bytes that wait for the log writer.", stats.queued_bytes),
        gauge("ranch_log_cache_bytes", "Entries kept in memory, in bytes.", stats.cache_bytes),
        reads,
    ]
}
