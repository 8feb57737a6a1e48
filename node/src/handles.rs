//! Creates a node's handles.
//!
//! A handle gives access to one concern, and a task holds only the handles that it needs. Three are
//! basic: [`Cluster`] looks up metadata and reaches peers, [`Groups`] finds local replicas, and
//! [`Storage`] has the databases. A handle that acts on several of these keeps them private, and
//! offers only its own operations.
//!
//! Only the code that connects the parts of a node sees all handles: `node.rs`, `tasks/all.rs` and
//! `server/lifecycle.rs`. `tests/tidy` checks this.

use std::sync::Arc;

use ranch_groups::Admission;
use ranch_net::link::Links;
use ranch_platform::node_ranking::NodeRanking;
use ranch_proto::NodeId;
use ranch_proto::directory::{Freshness, SharedDirectory};
use ranch_proto::tenant_load::TenantLoad;
use ranch_raft::group::{self, Timers};
use ranch_store::MetaFeed;
use tokio::sync::mpsc;

use crate::backup_reader::BackupReader;
use crate::calls::CallCounters;
use crate::calls::flush::CallFlusher;
use crate::cluster::Cluster;
use crate::disaster_recovery::fence::Fence;
use crate::disaster_recovery::gate::RecoveryGate;
use crate::disaster_recovery::set_aside::SetAside;
use crate::disaster_recovery::witness::Witness;
use crate::disaster_recovery::{Recovery, prepared};
use crate::embeddings::Embeddings;
use crate::error::NodeError;
use crate::gossip::PeerReports;
use crate::gossip::disk_admission::DiskAdmission;
use crate::gossip::exchange::Gossiper;
use crate::gossip::leader_tracker::LeaderTracker;
use crate::gossip::log_positions::LogPositions;
use crate::gossip::shortages::Shortages;
use crate::gossip::wall_clocks::{Reading, WallClocks};
use crate::membership::locator::Locator;
use crate::membership::removed_node::RemovalWatch;
use crate::membership::version_hold::VersionHold;
use crate::options::{NodeOptions, mib};
use crate::placement::healing::HealingReport;
use crate::placement::tenant_moves::MoveReports;
use crate::replicas::groups::Groups;
use crate::replicas::proposals::MetaProposer;
use crate::replicas::{ReplicaOptions, Replicas};
use crate::replication::catch_up::CatchUps;
use crate::replication::snapshot::SnapshotSender;
use crate::replication::transfer_leadership::Leaderships;
use crate::storage::Storage;
use crate::storage::disk::Disk;
use crate::storage::open::NodeData;
use crate::tasks::TaskRecords;
use crate::verify::Verifier;

/// One of each handle.
pub(crate) struct Handles {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) storage: Arc<Storage>,

    // Replication.
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) proposer: Arc<MetaProposer>,
    pub(crate) leaderships: Arc<Leaderships>,
    pub(crate) snapshots: Arc<SnapshotSender>,
    pub(crate) catch_ups: Arc<CatchUps>,
    pub(crate) verifier: Arc<Verifier>,

    // Other nodes.
    pub(crate) gossiper: Arc<Gossiper>,
    pub(crate) reports: Arc<PeerReports>,
    pub(crate) shortages: Arc<Shortages>,
    pub(crate) locator: Arc<Locator>,
    pub(crate) removal: Arc<RemovalWatch>,
    pub(crate) healing: HealingReport,

    // Disaster recovery.
    pub(crate) recovery: Arc<Recovery>,
    pub(crate) gate: Arc<RecoveryGate>,
    pub(crate) fence: Arc<Fence>,
    pub(crate) witness: Arc<Witness>,
    pub(crate) set_aside: Arc<SetAside>,

    // Tenants.
    pub(crate) calls: Arc<CallCounters>,
    pub(crate) flusher: Arc<CallFlusher>,
    pub(crate) tenant_load: TenantLoad,
    pub(crate) tenant_moves: Arc<MoveReports>,
    pub(crate) embeddings: Arc<Embeddings>,
    pub(crate) backups: Arc<BackupReader>,

    pub(crate) tasks: Arc<TaskRecords>,
    /// Fatal faults, which stop the node.
    pub(crate) faults: mpsc::Sender<NodeError>,
}

impl Handles {
    pub(crate) fn new(
        options: &NodeOptions,
        data: NodeData,
        disk: Arc<Disk>,
        links: Arc<Links>,
        faults: mpsc::Sender<NodeError>,
    ) -> Result<Self, NodeError> {
        let (config, node, dir) =
            (&options.config, NodeId(options.node.id), &options.node.data_dir);
        let NodeData { identity, log, store, manifest, damage } = data;
        let manifest = Arc::new(manifest);
        let storage =
            Arc::new(Storage { dir: dir.clone(), log, store: store.clone(), disk, damage });
        let feed = MetaFeed::new(SharedDirectory::default());
        feed.set_freshness(Freshness::Behind);
        let leaders = LeaderTracker::default();
        let groups = Arc::new(Groups::new(node, leaders.clone()));
        let cluster = Arc::new(Cluster::new(node, links.clone(), feed.clone(), leaders));

        let fence = Arc::new(Fence::open(dir)?);
        fence.disconnect(&links);
        let witness = Arc::new(prepared::witness(dir));
        let gate = Arc::new(RecoveryGate::new(fence.clone(), feed));
        let recovery = Arc::new(Recovery::new(
            cluster.clone(),
            groups.clone(),
            storage.clone(),
            manifest.clone(),
            fence.clone(),
            witness.clone(),
        ));
        let removal = RemovalWatch::new(
            cluster.clone(),
            groups.clone(),
            manifest.clone(),
            recovery.clone(),
            dir.clone(),
        );

        let snapshot_bytes_per_s = mib(config.storage.snapshot_rate_mb_s);
        let snapshots = Arc::new(SnapshotSender::new(links, store.clone(), snapshot_bytes_per_s));
        let reports = Arc::new(peer_reports(options, &storage, &identity.cluster_id, &witness));
        let shortages =
            Arc::new(Shortages::new(reports.admission.clone(), groups.clone(), cluster.clone()));
        let locator = Locator::new(options, cluster.clone(), reports.log_positions.clone());
        let gossiper = Gossiper::new(
            options.node.clone(),
            cluster.clone(),
            groups.clone(),
            storage.clone(),
            snapshots.clone(),
            shortages.clone(),
            reports.clone(),
        );

        let (calls, tenant_load) = (Arc::new(CallCounters::default()), TenantLoad::default());
        let flusher =
            CallFlusher::new(cluster.clone(), groups.clone(), shortages.clone(), calls.clone());
        let embeddings = Embeddings::new(&config.embeddings, options.files().model_requests)?;

        let shared = ReplicaOptions {
            raft_config: raft_config(options)?,
            queue_max: config.limits.max_queue as usize,
            work_admission: Arc::new(Admission::new(store.clone(), options.memory())),
            disk_admission: reports.admission.clone(),
            tenant_load: tenant_load.clone(),
            ranking: NodeRanking::default(),
            snapshots: snapshots.clone(),
            lagging_nodes: reports.lagging_nodes.clone(),
        };
        let replicas = Replicas::new(
            cluster.clone(),
            groups.clone(),
            storage.clone(),
            manifest,
            shared,
            faults.clone(),
        );
        let proposer = MetaProposer::new(cluster.clone(), groups.clone(), gate.clone());
        let leaderships =
            Leaderships::new(cluster.clone(), groups.clone(), reports.link_health.clone());

        Ok(Self {
            backups: Arc::new(BackupReader::new(groups.clone(), store)),
            cluster,
            groups,
            storage,
            replicas: Arc::new(replicas),
            proposer: Arc::new(proposer),
            leaderships: Arc::new(leaderships),
            snapshots,
            catch_ups: Arc::default(),
            verifier: Arc::new(Verifier::new(&config.storage, dir)),
            gossiper: Arc::new(gossiper),
            reports,
            shortages,
            locator: Arc::new(locator),
            removal: Arc::new(removal),
            healing: Arc::default(),
            recovery,
            gate,
            fence,
            witness,
            set_aside: Arc::new(SetAside::open(dir)),
            calls,
            flusher: Arc::new(flusher),
            tenant_load,
            tenant_moves: Arc::default(),
            embeddings: Arc::new(embeddings),
            tasks: Arc::default(),
            faults,
        })
    }
}

fn raft_config(options: &NodeOptions) -> Result<Arc<openraft::Config>, NodeError> {
    let cluster = &options.config.cluster;
    let timers = Timers {
        heartbeat_ms: cluster.heartbeat_ms,
        election_min_ms: cluster.election_min_ms,
        election_max_ms: cluster.election_max_ms,
    };
    group::config(timers).map_err(|error| NodeError::Timers { detail: error.to_string() })
}

/// The tables as they are before any gossip, with what the data directory remembers.
fn peer_reports(
    options: &NodeOptions,
    storage: &Storage,
    cluster_id: &[u8],
    witness: &Arc<Witness>,
) -> PeerReports {
    let Storage { dir, log, store, disk, .. } = storage;
    let node = NodeId(options.node.id);
    PeerReports {
        admission: Arc::new(DiskAdmission::new(node, disk.clone(), log.clone(), store.clone())),
        claims: Arc::default(),
        lagging_nodes: Arc::default(),
        link_health: Arc::default(),
        log_positions: Arc::new(LogPositions::open(dir, cluster_id)),
        routers: Arc::default(),
        version_hold: Arc::new(VersionHold::load(dir, options.config.cluster.hold_version)),
        wall_clocks: Arc::new(WallClocks::new(node, Reading::now())),
        witness: Arc::clone(witness),
    }
}
