//! `GET admin/cluster`: the nodes, the shards and the problems of a cluster.

use std::collections::BTreeMap;

use ranch_proto::hex;
use ranch_proto::schema::{RouterStatus, TaskStatus};
use ranch_proto::versions::VersionRange;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    BackupRepository, Check, Finding, Growth, Healing, RoundTrip, Severity, TenantMove, Tolerance,
};
use crate::operations::TenantOperation;

/// The response: the status of the cluster and the tenants on it.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct ClusterResponse {
    /// `ok`, `degraded` or `down`.
    #[serde(default)]
    pub status: String,
    /// The cluster itself.
    #[serde(flatten)]
    pub cluster: Cluster,
    /// The shard of each tenant. Empty with the parameter `count_tenants`.
    #[serde(default)]
    pub tenants: Vec<TenantShard>,
    /// The number of tenants on each shard. Only with the parameter `count_tenants`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tenant_counts: Vec<TenantCount>,
    /// The background tasks of the nodes that respond. Only with the parameter `tasks`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<Task>,
}

impl ClusterResponse {
    /// The number of tenants on a shard, or else on all shards, in either form of the response.
    pub fn count_tenants(&self, shard: Option<u32>) -> usize {
        let is_meant = |id: u32| shard.is_none_or(|shard| shard == id);
        let counted = self.tenant_counts.iter().filter(|it| is_meant(it.shard));
        let listed = self.tenants.iter().filter(|it| is_meant(it.shard));
        counted.map(|it| it.tenants).sum::<usize>() + listed.count()
    }
}

/// The number of tenants on a shard.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct TenantCount {
    pub shard: u32,
    pub tenants: usize,
}

/// A background task of a node.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct Task {
    pub node: u32,
    pub name: String,
    /// Completed runs since the node started.
    pub runs: u64,
    pub running: bool,
    /// Milliseconds since the latest run began.
    pub run_age_ms: Option<u64>,
    /// The latest error, even if later runs have succeeded.
    pub error: Option<String>,
    /// Milliseconds since that error.
    pub error_age_ms: Option<u64>,
}

impl Task {
    pub fn new(node: u32, status: TaskStatus) -> Self {
        let TaskStatus { name, runs, running, run_age_ms, error, error_age_ms } = status;
        Self { node, name, runs, running, run_age_ms, error, error_age_ms }
    }
}

/// Where a tenant is stored.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct TenantShard {
    /// Id of the tenant.
    pub id: String,
    /// Its shard.
    pub shard: u32,
}

/// The status of a cluster at one moment.
#[derive(Clone, Debug, Default, Deserialize, Serialize, ToSchema)]
pub struct Cluster {
    /// Its name; absent until the router has received the directory.
    pub name: Option<String>,
    /// All nodes.
    pub nodes: Vec<Node>,
    /// The stand-alone routers that are connected to a node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routers: Vec<Router>,
    /// The ids of revoked certificates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked_certificates: Vec<String>,
    /// The meta group, in the form of a shard.
    pub meta: Option<Shard>,
    /// All shards.
    pub shards: Vec<Shard>,
    /// How much more may fail; absent if a node's state is `unknown`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tolerance: Option<Tolerance>,
    /// What the cluster does about absent nodes; absent while the meta group has no leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healing: Option<Healing>,
    /// The cluster version.
    #[serde(default)]
    pub cluster_version: u32,
    /// The newest cluster version that all nodes support; absent if the cluster already uses it.
    pub next_version: Option<u32>,
    /// Progress of the moves of replicas; absent if all are in place.
    pub moves: Option<Moves>,
    /// The tenants that are moving to other shards.
    #[serde(default)]
    pub tenant_moves: Vec<TenantMove>,
    /// The first running operations on many scrolls.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<TenantOperation>,
    /// Progress of the moves to added shards; absent if all tenants are in place.
    pub growth: Option<Growth>,
    /// Number of replicas that each shard should have.
    #[serde(default)]
    pub replicas: u32,
    /// Whether the cluster moves tenants off overloaded shards.
    #[serde(default)]
    pub balance_tenants: bool,
    /// Result of the last backup.
    pub backup: Option<LastBackup>,
    /// The findings of all checks that fail: problems and warnings.
    #[serde(default)]
    pub checks: Vec<Finding>,
    /// The messages of the findings that are problems.
    #[serde(default)]
    pub problems: Vec<String>,
    /// Descriptions of past events that are no longer a problem.
    #[serde(default)]
    pub notes: Vec<String>,
    /// Scrolls in all shards, for `/health`. Not part of this response.
    #[serde(skip)]
    pub scrolls: u64,
    /// Time of the last write in milliseconds since the Unix epoch, or 0, for `/health`. Not part
    /// of this response.
    #[serde(skip)]
    pub last_write_ms: u64,
    /// Whether the cluster is new, and would not yet survive the loss of its first node. Not part
    /// of this response.
    #[serde(skip)]
    pub is_forming: bool,
}

/// A node.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct Node {
    /// Its id.
    pub id: u32,
    /// Its name.
    pub name: String,
    /// The address at which other nodes reach it.
    pub addr: String,
    /// Its process; absent if it does not respond.
    pub pid: Option<u32>,
    /// `up`, `starting` or `down`; `unknown` if a certificate keeps the router from asking it.
    pub state: String,
    /// `serving`; `draining` if it must not lead; `leaving` if its replicas move to other nodes;
    /// `replaced` if its replicas were rebuilt on other nodes because it was down for too long.
    #[serde(default)]
    pub duty: String,
    /// Whether its machine key is revoked; absent if it is not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub revoked: bool,
    /// The version of the binary that the node runs, or last ran.
    pub version: String,
    /// The cluster versions that it supports.
    #[serde(default)]
    pub formats: Versions,
    /// The protocols that it speaks; absent if it does not respond.
    pub protocols: Option<Versions>,
    /// The commit that its binary was built from, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// Changes whenever its process starts; absent if it does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<String>,
    /// The settings with which the node was started, for example `"[cluster] shards": "12"`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
    /// Its round trips to the nodes to which it is connected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub round_trips: Vec<RoundTrip>,
}

/// A stand-alone router.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct Router {
    /// The IP address from which it connects.
    pub host: String,
    /// The port on which it serves.
    pub port: Option<u32>,
    /// The version of its binary.
    pub version: Option<String>,
    /// The commit that its binary was built from, if that is known.
    pub commit: Option<String>,
    /// The newest cluster version that it supports.
    pub format_max: Option<u32>,
    /// The id of its certificate; absent without TLS.
    pub certificate: Option<String>,
}

/// The name of a build: its version and, if known, its commit, as in `0.3.0+1cc1e75`. Processes
/// report it to each other as their version.
pub fn build_name(version: &str, commit: Option<&str>) -> String {
    commit.map_or_else(|| version.to_owned(), |commit| format!("{version}+{commit}"))
}

/// The version and the commit in a [`build_name`].
pub fn split_build_name(name: &str) -> (String, Option<String>) {
    match name.split_once('+') {
        Some((version, commit)) => (version.to_owned(), Some(commit.to_owned())),
        None => (name.to_owned(), None),
    }
}

impl Node {
    /// The [`build_name`] of its binary.
    pub fn build(&self) -> String {
        build_name(&self.version, self.commit.as_deref())
    }

    /// What it reports about its connection to another node.
    pub fn round_trip_to(&self, node: u32) -> Option<RoundTrip> {
        self.round_trips.iter().find(|trip| trip.node == node).copied()
    }
}

impl Router {
    /// The [`build_name`] of its binary.
    pub fn build(&self) -> String {
        build_name(self.version.as_deref().unwrap_or("unknown"), self.commit.as_deref())
    }

    /// Whether it is known to support a cluster version.
    pub fn supports(&self, cluster_version: u32) -> bool {
        self.format_max >= Some(cluster_version)
    }
}

impl From<&RouterStatus> for Router {
    fn from(status: &RouterStatus) -> Self {
        let process = status.process.as_ref();
        let (version, commit) = process.map(|process| split_build_name(&process.version)).unzip();
        Self {
            host: status.host.clone(),
            port: process.map(|process| process.http_port).filter(|port| *port != 0),
            version,
            commit: commit.flatten(),
            format_max: process.map(|process| process.format_max),
            certificate: (!status.certificate.is_empty()).then(|| hex::encode(&status.certificate)),
        }
    }
}

/// A range of versions.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct Versions {
    /// The oldest.
    pub min: u32,
    /// The newest.
    pub max: u32,
}

/// A Raft group.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct Shard {
    /// Its id.
    pub id: u32,
    /// The node that leads it; absent if no majority follows a leader.
    pub leader: Option<u32>,
    /// The nodes with a replica.
    pub replicas: Vec<u32>,
    /// The replicas that vote, as `node.number`. A node that lost its disk returns with another
    /// number. Empty without a leader.
    #[serde(default)]
    pub voters: Vec<String>,
    /// The move of one of its replicas, if there is one.
    pub moving: Option<Moving>,
    /// The highest term that a replica knows.
    pub term: u64,
    /// Entries that the slowest replica lacks; absent without a leader.
    pub lag: Option<u64>,
    /// The backlog of each replica whose node reports it.
    #[serde(default)]
    pub backlog: Vec<Backlog>,
    /// The replicas that have been behind for some seconds, although their nodes respond.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub catching_up: Vec<CatchUp>,
}

/// The progress of a replica that is behind.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct CatchUp {
    /// The node with the replica.
    pub node: u32,
    /// Estimated bytes still to be sent; absent while that is unknown.
    pub bytes_left: Option<u64>,
    /// Estimated seconds until the end; absent while the rate is unknown.
    pub eta_s: Option<u64>,
    /// Whether the replica is not gaining on its leader.
    pub stuck: bool,
    /// Disk space that the node lacks to catch up.
    pub missing_bytes: u64,
}

/// The entries that a replica has not applied yet, although it knows that they are committed.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct Backlog {
    /// The node with the replica.
    pub node: u32,
    /// Number of entries.
    pub entries: u64,
    /// For how long the replica has been applying entries late; 0 if it keeps up.
    pub late_ms: u64,
}

/// Progress of all moves of replicas.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct Moves {
    /// Moves in progress.
    pub running: u64,
    /// Moves that have not started.
    pub waiting: u64,
    /// Number of replicas that all shards are to have.
    #[serde(default)]
    pub wanted: u64,
    /// Number of replicas that are already on their target nodes.
    #[serde(default)]
    pub placed: u64,
    /// Bytes of scrolls still to be copied.
    pub bytes_left: u64,
    /// Estimated seconds until the end; absent while the rate is unknown.
    pub eta_s: Option<u64>,
}

/// The move of one replica.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct Moving {
    /// The node that receives a replica; absent if one is only removed.
    pub to: Option<u32>,
    /// The node that gives up its replica; absent if one is only added.
    pub from: Option<u32>,
    /// Bytes copied so far.
    pub sent_bytes: u64,
    /// Approximate bytes of the replica.
    pub total_bytes: u64,
}

/// The result of the last backup.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct LastBackup {
    /// When a complete backup was last stored; absent if never.
    pub stored_at: Option<String>,
    /// Seconds since then.
    pub age_s: Option<u64>,
    /// When the last run ended; absent if there was none.
    pub ended_at: Option<String>,
    /// Why the last run failed, in any one repository; absent if none is failing.
    pub failure: Option<String>,
    /// Number of stored chunks that the last runs found damaged and could not fetch again.
    pub damaged_chunks: u64,
    /// Each repository's schedule and health.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repositories: Vec<BackupRepository>,
    /// The schedules that a restore has left out, until each is set or forgotten.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_schedules: Vec<MissingSchedule>,
}

/// A schedule of the cluster whose backup was restored. It takes the place of the schedule's secret
/// setting, so setting or forgetting the schedule also removes it.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct MissingSchedule {
    /// The repository's name.
    pub repository: String,
    /// Seconds between two backups.
    pub every_s: u32,
}

impl Cluster {
    /// The node with this name.
    pub fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == name)
    }

    /// Records a failure of a check.
    pub fn report(&mut self, check: Check, message: String) {
        self.report_about(check, "", message);
    }

    /// Records a failure with a [subject](Finding::subject). Tenants and shards are too many to be
    /// subjects.
    pub fn report_about(&mut self, check: Check, subject: &str, message: String) {
        if check.severity == Severity::Problem {
            self.problems.push(message.clone());
        }
        self.checks.push(Finding { subject: subject.to_owned(), ..check.finding(message) });
    }

    /// Whether a certificate keeps the router from asking this node for its state.
    pub fn is_unknown(&self, node: u32) -> bool {
        self.nodes.iter().any(|it| it.id == node && it.state == "unknown")
    }

    /// The first problem that makes it unsafe to restart a node.
    pub fn upgrade_blocker(&self) -> Option<&str> {
        self.checks.iter().find(|it| it.blocks_upgrade).map(|it| it.message.as_str())
    }

    /// Whether the cluster has formed and awaits no upgrade, and every shard has a leader that a
    /// majority follows.
    pub fn is_ready(&self) -> bool {
        self.name.is_some()
            && !self.is_forming
            && self.checks.iter().all(|it| it.code != Check::UPGRADE_PENDING.code)
            && !self.shards.is_empty()
            && self.shards.iter().all(|shard| shard.leader.is_some())
    }

    /// `ok`, `degraded` or `down`.
    pub fn status(&self) -> &'static str {
        match (self.is_ready(), self.problems.is_empty()) {
            (true, true) => "ok",
            (true, false) => "degraded",
            (false, _) => "down",
        }
    }
}

impl From<VersionRange> for Versions {
    fn from(VersionRange { min, max }: VersionRange) -> Self {
        Self { min, max }
    }
}

impl From<Versions> for VersionRange {
    fn from(Versions { min, max }: Versions) -> Self {
        Self { min, max }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The JSON that the command line and other programs rely on.
    fn golden() -> Value {
        json!({
            "status": "degraded",
            "name": "ranch",
            "nodes": [{
                "id": 1, "name": "a", "addr": "127.0.0.1:7101", "pid": 42, "state": "up",
                "duty": "serving", "version": "0.1.0", "formats": {"min": 1, "max": 3},
                "protocols": {"min": 1, "max": 2},
                "round_trips": [{"node": 3, "min_us": 20_100, "high_us": 31_000}],
            }, {
                "id": 2, "name": "b", "addr": "127.0.0.1:7102", "pid": null, "state": "down",
                "duty": "leaving", "version": "0.1.0", "formats": {"min": 1, "max": 3},
                "protocols": null,
            }],
            "meta": null,
            "shards": [{
                "id": 1, "leader": 1, "replicas": [1, 2], "voters": ["1.1", "2.1"],
                "moving": {"to": 1, "from": null, "sent_bytes": 3, "total_bytes": 9},
                "term": 4, "lag": null, "backlog": [{"node": 1, "entries": 88, "late_ms": 4_000}],
            }],
            "cluster_version": 3,
            "next_version": null,
            "moves": {
                "running": 1, "waiting": 2, "wanted": 9, "placed": 6, "bytes_left": 7, "eta_s": 8,
            },
            "tenant_moves": [],
            "growth": null,
            "replicas": 3,
            "balance_tenants": false,
            "backup": {
                "stored_at": "2026-11-26T22:49:11.000Z", "age_s": 5, "ended_at": null,
                "failure": "no room", "damaged_chunks": 0,
            },
            "checks": [{
                "code": "node_down", "severity": "problem", "remedy": "start the node",
                "message": "node 2 (b) does not answer", "blocks_upgrade": true,
            }],
            "problems": ["node 2 (b) does not answer"],
            "notes": [],
            "tenants": [{"id": "will", "shard": 1}],
        })
    }

    #[test]
    fn the_json_has_exactly_the_known_members() {
        let response: ClusterResponse = serde_json::from_value(golden()).unwrap();
        assert_eq!(response.cluster.nodes[0].protocols, Some(Versions { min: 1, max: 2 }));
        assert_eq!(serde_json::to_value(&response).unwrap(), golden());
    }

    /// `backup` is optional. Members of newer routers are ignored.
    #[test]
    fn reads_responses_of_other_versions() {
        let mut response = golden();
        let members = response.as_object_mut().unwrap();
        members.remove("backup");
        members.insert("news".to_owned(), json!(1));
        let response: ClusterResponse = serde_json::from_value(response).unwrap();
        assert_eq!((response.cluster.backup, response.tenants.len()), (None, 1));
    }

    #[test]
    fn only_problems_that_make_a_restart_unsafe_block_an_upgrade() {
        let mut cluster = Cluster::default();
        cluster.report(Check::SINGLE_COPY, "one copy".to_owned());
        cluster.report(Check::BACKUP_FAILED, "no room".to_owned());
        assert_eq!((cluster.upgrade_blocker(), cluster.problems.len()), (None, 1));
        cluster.report(Check::NODE_DOWN, "silent".to_owned());
        assert_eq!(cluster.upgrade_blocker(), Some("silent"));
    }

    #[test]
    fn a_response_without_nodes_is_an_error() {
        assert!(serde_json::from_value::<ClusterResponse>(json!({"status": "ok"})).is_err());
    }
}
