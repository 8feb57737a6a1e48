//! A node's background tasks, with their names, their intervals, and the handles that each gets.

use std::collections::HashSet;
use std::future::ready;
use std::time::Duration;

use ranch_config::Config;
use ranch_config::members::Members;
use ranch_groups::ShardGroup;
use ranch_placement::MoveSettings;
use ranch_proto::ReplicaId;
use tokio::time::Instant;

use super::Supervisor;
use crate::backup_reader;
use crate::calls::flush;
use crate::compat::old_cluster::{self, RaiseOldVersion};
use crate::disaster_recovery::reconcile::{self, Reconciler};
use crate::disaster_recovery::restart::{self, Restart};
use crate::embeddings::worker::{self, EmbedPassages, Embedder};
use crate::gossip::exchange::{self, Exchange};
use crate::gossip::shortages::{self, CheckDisks};
use crate::handles::Handles;
use crate::leader::MetaUpkeep;
use crate::leader::drop_abandoned::{self, DropAbandoned};
use crate::leader::expire_history::{self, ExpireHistory};
use crate::leader::expire_scrolls::{self, ExpireScrolls};
use crate::leader::prepare_changes::{self, PrepareChanges};
use crate::leader::purge_tenants::PurgeTenants;
use crate::leader::raise_version::{self, VersionRaiser};
use crate::leader::run_operations::{self, RunOperations};
use crate::membership::follow_addresses::{self, FollowAddresses};
use crate::membership::host_names::{self, SaveAddresses};
use crate::membership::joined_config::{self, JOINED_FILE, KeepUpdated};
use crate::membership::member_list::{self, UpdateMembers};
use crate::options::{NodeOptions, mib};
use crate::periodic_tasks::{self, FlushState, Heartbeats, WatchDatabases};
use crate::placement::growth::{self, Growth};
use crate::placement::healing::Healing;
use crate::placement::leader_balance::LeaderBalance;
use crate::placement::load_balance::{self, BalanceLoad};
use crate::placement::replica_gc::ReplicaGc;
use crate::placement::tenant_moves::{self, MoveTenants, MoverHandles};
use crate::placement::{self, Placement, PlacementTimers};
use crate::replication::catch_up::{self, TrackCatchUps};
use crate::replication::failure_detector::{self, DetectFailures};
use crate::replication::link_probes::{self, ProbeLinks};
use crate::replication::purge_logs::PurgeLogs;
use crate::replication::step_down::StepDown;
use crate::replication::suspensions::{self, AskPeers, PreviewLog};
use crate::server::Loopback;
use crate::storage::disk_probe::{self, ProbeDisks};
use crate::storage::erasure::{self, Erase};
use crate::verify::quarantine::{self, Quarantine};
use crate::verify::rounds::{self, Rounds};

const TENTH: Duration = Duration::from_millis(100);
const HALF: Duration = Duration::from_millis(500);
const SECOND: Duration = Duration::from_secs(1);

/// Starts the tasks that need neither a directory nor a cluster version that is served.
pub(crate) fn spawn(options: &NodeOptions, handles: &Handles, loopback: &Loopback) -> Supervisor {
    let mut tasks = Supervisor::new(handles.tasks.clone(), handles.faults.clone());
    spawn_replication(&mut tasks, &options.config, handles, loopback);
    spawn_storage(&mut tasks, &options.config, handles);
    spawn_membership(&mut tasks, options, handles, loopback);
    tasks
}

fn spawn_replication(
    tasks: &mut Supervisor,
    config: &Config,
    handles: &Handles,
    loopback: &Loopback,
) {
    let Handles { cluster, groups, storage, leaderships, verifier, reports, .. } = handles;
    let (Loopback { client, freshness, .. }, health) = (loopback, &reports.link_health);

    let interval = Duration::from_millis(config.cluster.heartbeat_ms);
    let task = Heartbeats { cluster: cluster.clone(), groups: groups.clone(), interval, number: 0 };
    tasks.spawn("heartbeats", interval, task);

    let lease = Duration::from_millis(config.cluster.election_max_ms);
    let task = DetectFailures::new(cluster.clone(), groups.clone(), health.clone(), lease);
    tasks.spawn("detect-failures", (lease / 3).max(failure_detector::INTERVAL), task);

    let task = ProbeLinks::new(cluster.links.clone(), health.clone());
    tasks.spawn("probe-links", link_probes::ROUND, task);

    let task = StepDown::new(cluster.clone(), groups.clone(), leaderships.clone(), health.clone());
    tasks.spawn("step-down", link_probes::ROUND, task);

    tasks.spawn("gossip", exchange::INTERVAL, Exchange::new(handles.gossiper.clone()));

    let task = Rounds::new(verifier.clone(), groups.clone(), storage.disk.clone(), client.clone());
    tasks.spawn("verify-replicas", rounds::INTERVAL, task);

    let task = TrackCatchUps {
        catch_ups: handles.catch_ups.clone(),
        cluster: cluster.clone(),
        groups: groups.clone(),
        log: storage.log.clone(),
        snapshots: handles.snapshots.clone(),
        admission: reports.admission.clone(),
        lagging_nodes: reports.lagging_nodes.clone(),
    };
    tasks.spawn("track-catch-ups", catch_up::INTERVAL, task);

    let task = Quarantine {
        verifier: verifier.clone(),
        cluster: cluster.clone(),
        groups: groups.clone(),
        leaderships: leaderships.clone(),
        client: client.clone(),
        damage: storage.damage.clone(),
    };
    tasks.spawn("quarantine", quarantine::INTERVAL, task);

    let task = PreviewLog::new(storage.clone(), cluster.feed.clone());
    tasks.spawn("preview-revocations", suspensions::LOG_INTERVAL, task);

    let lagging = reports.lagging_nodes.clone();
    let task = AskPeers::new(cluster.clone(), storage.clone(), freshness.clone(), lagging);
    tasks.spawn("ask-for-revocations", suspensions::PEER_INTERVAL, task);
}

fn spawn_storage(tasks: &mut Supervisor, config: &Config, handles: &Handles) {
    let Handles { cluster, groups, storage, snapshots, shortages, leaderships, .. } = handles;
    let config = &config.storage;

    tasks.spawn("flush-state", HALF, FlushState::new(groups.clone(), storage.clone(), config));

    let task = PurgeLogs::new(
        groups.clone(),
        storage.clone(),
        snapshots.clone(),
        cluster.links.clone(),
        config,
    );
    tasks.spawn("purge-logs", HALF, task);

    tasks.repeat("collect-garbage", SECOND, storage, periodic_tasks::collect_garbage);
    tasks.repeat("reclaim-space", SECOND, storage, periodic_tasks::reclaim_space);

    let within = Duration::from_secs(config.erase_within_s);
    let task = Erase {
        groups: groups.clone(),
        storage: storage.clone(),
        snapshots: snapshots.clone(),
        within,
        copied_bytes: mib(config.log_keep_mb) / 2,
        clear_at: None,
    };
    tasks.spawn("erase", erasure::interval(within), task);

    let task = CheckDisks { shortages: shortages.clone(), leaderships: leaderships.clone() };
    tasks.spawn("check-disks", shortages::INTERVAL, task);

    let task = ProbeDisks { storage: storage.clone(), cluster: cluster.clone(), probed_at: 0 };
    tasks.spawn("probe-disks", disk_probe::INTERVAL, task);

    let task = WatchDatabases { storage: storage.clone(), running_at: Instant::now() };
    tasks.spawn("check-databases", HALF, task);

    tasks.repeat("check-damage", TENTH, storage, |it| ready(periodic_tasks::check_damage(&it)));
}

fn spawn_membership(
    tasks: &mut Supervisor,
    options: &NodeOptions,
    handles: &Handles,
    loopback: &Loopback,
) {
    let Handles { cluster, leaderships, proposer, recovery, .. } = handles;

    let task = RaiseOldVersion {
        cluster: cluster.clone(),
        leaderships: leaderships.clone(),
        proposer: proposer.clone(),
    };
    tasks.spawn("raise-old-version", old_cluster::INTERVAL, task);

    let task = Restart { recovery: recovery.clone(), is_decided: false };
    tasks.spawn("recover", restart::INTERVAL, task);

    tasks.spawn("save-addresses", host_names::INTERVAL, SaveAddresses::new(&options.node.data_dir));

    if let Some(dir) = options.config.tls.identity_dir.clone() {
        let task = UpdateMembers {
            cluster: cluster.clone(),
            freshness: loopback.freshness.clone(),
            written: Members::read(&dir),
            dir,
        };
        tasks.spawn("update-members", member_list::INTERVAL, task);

        let task = FollowAddresses { locator: handles.locator.clone(), missed_a_peer: true };
        tasks.spawn("follow-addresses", follow_addresses::INTERVAL, task);
    }

    let path = options.node.data_dir.join(JOINED_FILE);
    if path.exists() {
        let task = KeepUpdated { cluster: cluster.clone(), path, written: Vec::new() };
        tasks.spawn("update-joined-toml", joined_config::INTERVAL, task);
    }
}

/// Starts the placement loop, which needs the cluster metadata.
pub(crate) fn spawn_placement(
    tasks: &mut Supervisor,
    options: &NodeOptions,
    handles: &Handles,
    Loopback { client, shards, .. }: &Loopback,
    own_replica: ReplicaId,
) {
    let Handles { cluster, groups, replicas, proposer, leaderships, reports, .. } = handles;
    let config = &options.config;
    let settings = MoveSettings {
        replicas: config.cluster.replicas as usize,
        concurrent_max: config.placement.moves_at_once as usize,
        replace_dead_after_s: config.placement.replace_dead_after_s,
    };
    raise_version::notice_rollback(cluster, &reports.version_hold);
    let task = Placement {
        cluster: cluster.clone(),
        groups: groups.clone(),
        replicas: replicas.clone(),
        proposer: proposer.clone(),
        leaderships: leaderships.clone(),
        catch_ups: handles.catch_ups.clone(),
        recovery: handles.recovery.clone(),
        fence: handles.fence.clone(),
        removal: handles.removal.clone(),
        faults: handles.faults.clone(),
        gc: ReplicaGc {
            cluster: cluster.clone(),
            groups: groups.clone(),
            replicas: replicas.clone(),
            backups: handles.backups.clone(),
            client: client.clone(),
        },
        balance: LeaderBalance::new(
            cluster.clone(),
            groups.clone(),
            leaderships.clone(),
            reports.admission.clone(),
            reports.link_health.clone(),
        ),
        upkeep: MetaUpkeep {
            cluster: cluster.clone(),
            groups: groups.clone(),
            proposer: proposer.clone(),
            admin_key: options.admin_key.clone(),
            version_raiser: VersionRaiser::new(
                reports.routers.clone(),
                reports.version_hold.clone(),
            ),
            purges: PurgeTenants {
                cluster: cluster.clone(),
                gate: handles.gate.clone(),
                client: client.clone(),
            },
        },
        own_replica,
        healing: Healing::new(shards.clone(), settings, handles.healing.clone()),
        timers: PlacementTimers::new(&cluster.feed),
    };
    tasks.spawn("place-replicas", placement::INTERVAL, task);
}

/// Starts the tasks for the data of tenants, which write only formats that are served.
pub(crate) fn spawn_for_tenants(
    tasks: &mut Supervisor,
    config: &Config,
    handles: &Handles,
    loopback: &Loopback,
) {
    let Handles { cluster, groups, proposer, shortages, flusher, backups, .. } = handles;
    let (Loopback { shards, client, freshness }, feed) = (loopback, &cluster.feed);

    tasks.repeat("record-calls", flush::INTERVAL, flusher, |flusher| async move {
        flusher.flush().await;
        Ok(())
    });

    tasks.repeat("close-exports", backup_reader::IDLE_INTERVAL, backups, |backups| {
        backups.close_idle();
        ready(Ok(()))
    });

    let task = PrepareChanges {
        groups: groups.clone(),
        shortages: shortages.clone(),
        prepared: HashSet::new(),
    };
    tasks.spawn("prepare-changes", prepare_changes::INTERVAL, task);

    let task = ExpireHistory::new(
        feed.clone(),
        groups.clone(),
        shortages.clone(),
        handles.reports.wall_clocks.clone(),
    );
    tasks.spawn("expire-history", expire_history::INTERVAL, task);

    tasks.repeat("resume-jobs", TENTH, groups, |groups| {
        groups.shards().iter().for_each(ShardGroup::resume_jobs);
        ready(Ok(()))
    });

    let task = RunOperations::new(groups.clone(), feed.clone(), client.clone());
    tasks.spawn("run-operations", run_operations::INTERVAL, task);

    let task = DropAbandoned { groups: groups.clone(), shortages: shortages.clone() };
    tasks.spawn("drop-abandoned", drop_abandoned::INTERVAL, task);

    let task = ExpireScrolls::new(groups.clone(), feed.clone(), shortages.clone(), client.clone());
    tasks.spawn("expire-scrolls", expire_scrolls::INTERVAL, task);

    let embedder = Embedder {
        embeddings: handles.embeddings.clone(),
        feed: feed.clone(),
        groups: groups.clone(),
        shortages: shortages.clone(),
        freshness: freshness.clone(),
    };
    tasks.spawn("embed-passages", worker::INTERVAL, EmbedPassages::new(embedder));

    let movers = MoverHandles {
        cluster: cluster.clone(),
        client: client.clone(),
        gate: handles.gate.clone(),
        moves: handles.tenant_moves.clone(),
        flusher: flusher.clone(),
        snapshots: handles.snapshots.clone(),
    };
    tasks.spawn("move-tenants", tenant_moves::INTERVAL, MoveTenants::new(groups.clone(), movers));

    let task = Growth::new(cluster.clone(), groups.clone(), proposer.clone());
    tasks.spawn("fill-shards", growth::SEARCH_INTERVAL, task);

    let target_bytes = mib(config.placement.shard_target_mb);
    let task = BalanceLoad::new(groups.clone(), proposer.clone(), shards.clone(), target_bytes);
    tasks.spawn("balance-load", load_balance::INTERVAL, task);

    let task = Reconciler {
        cluster: cluster.clone(),
        groups: groups.clone(),
        proposer: proposer.clone(),
        client: client.clone(),
    };
    tasks.spawn("reconcile", reconcile::INTERVAL, task);
}
