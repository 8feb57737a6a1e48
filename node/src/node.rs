//! Starts and stops a node. Each is a linear sequence of steps, and stopping reverses the order.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::RwLock;
use ranch_groups::GroupCore;
use ranch_net::link::{LinkOptions, Links};
use ranch_platform::host;
use ranch_proto::join_secret::JoinKey;
use ranch_proto::shards::AnyShards;
use ranch_proto::{GroupId, NodeId, ReplicaId};
use ranch_raft::group::Urgency;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::compat::old_cluster;
use crate::error::NodeError;
use crate::gossip::exchange;
use crate::handles::Handles;
use crate::membership::announce::announce;
use crate::membership::bootstrap::{Bootstrapper, StartMode};
use crate::membership::{enrol_listed, follow_addresses, host_names, removed_node};
use crate::options::{NodeOptions, mib};
use crate::periodic_tasks::supply_start;
use crate::placement::addresses;
use crate::replication::suspensions::AskPeers;
use crate::replication::transfer_leadership::{Leaderships, Successors};
use crate::server::local_shards::LocalShards;
use crate::server::{Loopback, Server};
use crate::storage::disk::Disk;
use crate::storage::identity::Identity;
use crate::storage::open::open_data;
use crate::storage::recovery;
use crate::tasks;

/// Maximum time for each step of an orderly stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum faults in the queue. The first one ends the node.
const FAULTS_MAX: usize = 16;

/// A running node.
pub struct Node {
    handles: Arc<Handles>,
    faults: mpsc::Receiver<NodeError>,
    background: tokio::task::JoinHandle<()>,
    server: Server,
}

impl Node {
    /// Opens the data directory and starts to listen. Everything else continues in the background,
    /// including the wait for the other nodes.
    ///
    /// # Errors
    /// When the address is taken, or the data directory is in use, damaged or another node's.
    #[inline(never)]
    pub fn start(options: NodeOptions) -> BoxFuture<'static, Result<Self, NodeError>> {
        // Boxed, because an unboxed future would be compiled again for each caller, including all
        // of openraft.
        Box::pin(Self::open(options))
    }

    async fn open(options: NodeOptions) -> Result<Self, NodeError> {
        removed_node::check_marker(NodeId(options.node.id), &options.node.data_dir)?;
        let listener = host_names::listen(&options).await?;
        let reserve = mib(options.config.storage.disk_reserve_mb);
        let disk = Disk::watch(&options.node.data_dir, reserve)?;
        let links = links(&options);
        let data = open_data(&options, &links, Arc::clone(&disk)).await?;
        let identity = Arc::new(RwLock::new(data.identity.clone()));
        let (report_fault, faults) = mpsc::channel(FAULTS_MAX);
        let handles = Arc::new(Handles::new(&options, data, disk, links, report_fault.clone())?);
        let server = Server::start(&options, listener, &handles, Arc::clone(&identity));
        let loopback = server.loopback().clone();
        let background =
            BackgroundTasks { options, handles: Arc::clone(&handles), loopback, identity };
        let background = tokio::spawn(async move {
            if let Err(error) = background.run().await {
                // Fails only if the node is stopping.
                let _ = report_fault.send(error).await;
            }
        });
        Ok(Self { handles, faults, background, server })
    }

    /// The ranch as a router embedded in this node sees it.
    #[must_use]
    pub fn shards(&self) -> Arc<LocalShards> {
        Arc::clone(&self.server.loopback().shards)
    }

    /// Like [`Self::shards`], but the request path is compiled in this crate, not in the caller's.
    #[inline(never)]
    pub fn any_shards(&self) -> AnyShards {
        AnyShards::new(self.shards())
    }

    /// Waits for a fatal fault.
    pub async fn fault(&mut self) -> NodeError {
        match self.faults.recv().await {
            Some(fault) => fault,
            // The channel never closes, because the node itself holds a sender.
            None => std::future::pending().await,
        }
    }

    /// Ends the node after a fault, without transferring leaderships or writing anything. Links and
    /// replicas end at once, so that other nodes take over. Meanwhile the databases stop their
    /// background work, which can take a second.
    #[inline(never)]
    pub fn abandon(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.background.abort();
            self.server.stop_accepting();
            let store = Arc::clone(&self.handles.storage.store);
            let merges = host::spawn_blocking(move || store.cancel_compactions());
            // A disk that does not respond must not keep the process from ending.
            let ending = async { tokio::join!(self.stop_serving(), merges) };
            let _ = tokio::time::timeout(STOP_TIMEOUT, ending).await;
        })
    }

    /// Stops the node in order: transfers leaderships, stops the groups, and writes everything to
    /// disk.
    #[inline(never)]
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(self.stop_in_order())
    }

    async fn stop_in_order(mut self) {
        self.background.abort();
        self.handles.flusher.flush().await;
        transfer_leaderships(&self.handles.leaderships).await;
        self.server.stop_accepting();
        self.stop_serving().await;
        let store = Arc::clone(&self.handles.storage.store);
        let flushing = host::spawn_blocking(move || {
            let flushed = store.flush();
            store.cancel_compactions();
            flushed
        });
        if !matches!(flushing.await, Ok(Ok(()))) {
            tracing::warn!("the state was not flushed; it will be rebuilt from the log");
        }
        self.handles.storage.log.close().await;
        self.server.join().await;
    }

    /// Ends links, exports and replicas, so that peers and routers turn to other nodes immediately.
    async fn stop_serving(&self) {
        // Links end first: on an open one, requests would wait for a stopped replica.
        self.server.close_links();
        self.handles.backups.close_all();
        self.handles.replicas.shutdown(STOP_TIMEOUT).await;
    }
}

/// Transfers all leaderships that other nodes can take over, so that clients need not wait for
/// elections. A second round covers groups whose followers were behind in the first round, and
/// leaderships won meanwhile.
async fn transfer_leaderships(leaderships: &Leaderships) {
    let rounds = async {
        for _ in 0..2 {
            leaderships.transfer_all(Successors::Any, Urgency::Immediate).await;
        }
    };
    if tokio::time::timeout(STOP_TIMEOUT, rounds).await.is_err() {
        tracing::info!("leadership transfers take too long; the other nodes will elect leaders");
    }
}

/// Creates the links to the other nodes of `ranch.toml`.
pub(crate) fn links(options: &NodeOptions) -> Arc<Links> {
    let links = Links::new(LinkOptions {
        node: options.node.id,
        version: options.version.clone(),
        boot: fastrand::u64(1..),
        http_port: 0,
        settings: std::collections::BTreeMap::new(),
        cluster_id: Arc::default(),
        generations: Arc::default(),
        security: options.security.clone(),
    });
    for other in options.config.nodes.iter().filter(|other| other.id != options.node.id) {
        links.add_peer(NodeId(other.id), &other.addr);
    }
    links.learn_moves(&options.config.address_book());
    Arc::new(links)
}

/// The background tasks of a node.
struct BackgroundTasks {
    options: NodeOptions,
    handles: Arc<Handles>,
    loopback: Loopback,
    identity: Arc<RwLock<Identity>>,
}

impl BackgroundTasks {
    /// Runs until the node must stop.
    async fn run(self) -> Result<(), NodeError> {
        let (config, handles) = (Arc::clone(&self.options.config), &*self.handles);
        let Handles { cluster, groups, reports, proposer, removal, .. } = handles;
        let bootstrapper = Bootstrapper {
            config: &config,
            node: &self.options.node,
            record: &self.options.record,
            version: &self.options.version,
            links: &cluster.links,
            data_loss: recovery::data_loss(&self.options.node.data_dir),
        };
        let mut identity = self.identity.read().clone();
        let log_end = handles.storage.log.durable_sequence();
        follow_addresses::settle(&handles.locator, &self.options, identity.incarnation, log_end)
            .await?;
        let record = bootstrapper.application(&identity);
        Box::pin(enrol_listed::obtain_members(&self.options, &record)).await?;
        let mode = bootstrapper.join_or_bootstrap(&mut identity).await?;
        self.save_identity(&identity)?;
        self.options.record.store();
        let own_replica = ReplicaId::new(NodeId(identity.node), identity.incarnation);
        // An embedded router need not wait until the shards of this node are open.
        let mut confirmation = JoinSet::new();
        let freshness = Arc::clone(&self.loopback.freshness);
        let (storage, lagging) = (handles.storage.clone(), handles.reports.lagging_nodes.clone());
        let peers = AskPeers::new(cluster.clone(), storage, freshness.clone(), lagging);
        confirmation.spawn(async move { freshness.confirm(own_replica, peers).await });
        let mut supply = JoinSet::new();
        supply.spawn(supply_start(handles.storage.clone()));
        self.open_replicas(own_replica).await?;
        drop(supply);
        let mut tasks = tasks::all::spawn(&self.options, handles, &self.loopback);
        if mode == StartMode::Bootstrap {
            let key = self.options.admin_key.as_ref().ok_or(NodeError::NoAdminKey)?;
            bootstrapper.bootstrap(groups, &cluster.feed, &identity, key).await?;
        }
        let announcement = bootstrapper.announcement(&identity);
        let removed = removal.watch();
        tokio::pin!(removed);
        tokio::select! {
            learned = self.learn_cluster_id(identity) => learned?,
            why = &mut removed => return Err(why),
        }
        tasks::all::spawn_placement(
            &mut tasks,
            &self.options,
            handles,
            &self.loopback,
            own_replica,
        );
        if let Some(key) = self.options.join_secret.as_ref().map(JoinKey::of) {
            confirmation.spawn(enrol_listed::offer_secret(cluster.clone(), proposer.clone(), key));
        }
        let refused = announce(cluster, &reports.claims, proposer, announcement);
        let serve = async {
            tokio::select! {
                () = old_cluster::wait_until_served(&cluster.feed) => {}
                () = tasks.panicked() => return,
            }
            tasks::all::spawn_for_tenants(&mut tasks, &config, handles, &self.loopback);
            tasks.panicked().await;
        };
        tokio::select! {
            why = removed => Err(why),
            why = refused => Err(why),
            () = serve => Ok(()),
        }
    }

    /// Stores an identity on disk, and then uses it.
    fn save_identity(&self, identity: &Identity) -> Result<(), NodeError> {
        identity.save()?;
        let links = &self.handles.cluster.links;
        links.options().cluster_id.write().clone_from(&identity.cluster_id);
        self.identity.write().clone_from(identity);
        Ok(())
    }

    /// Waits until the directory contains the cluster id, and stores this id in the identity.
    async fn learn_cluster_id(&self, mut identity: Identity) -> Result<(), NodeError> {
        let feed = &self.handles.cluster.feed;
        let mut epochs = feed.epochs();
        loop {
            let cluster = feed.directory().read().cluster.clone();
            if let Some(cluster) = cluster {
                identity.cluster_id = cluster.cluster_id;
                identity.settled = true;
                return self.save_identity(&identity);
            }
            // Waiting cannot fail, because the feed lives as long as the node.
            let _ = epochs.changed().await;
        }
    }

    /// Opens and runs all replicas that have data, so that they count towards majorities at once.
    /// They vote only after an election timeout. Before they run, the other nodes are asked whether
    /// this node was rolled back.
    async fn open_replicas(&self, own_replica: ReplicaId) -> Result<(), NodeError> {
        let Handles { cluster, groups, storage, replicas, gossiper, .. } = &*self.handles;
        for group in replicas.manifest().tombstoned() {
            // Completes interrupted deletions before any request can arrive for the group.
            replicas.delete_tombstoned(group).await?;
        }
        let stored = storage.log.groups_with_data();
        if !stored.is_empty() {
            let timeout = self.options.config.cluster.election_max_ms;
            replicas.withhold_votes(Duration::from_millis(timeout));
        }
        let mut cores = vec![replicas.open_meta(own_replica).await?];
        if !stored.is_empty() {
            addresses::update_links(cluster, groups, &self.handles.fence);
            exchange::start_links(&cluster.links);
            self.handles.removal.check_not_lost().await?;
        }
        let manifest = replicas.manifest();
        for &group in stored.iter().filter(|group| **group != GroupId::META) {
            let local = manifest.local_replica(group);
            let replica = local.map_or(own_replica, |local| local.replica);
            if manifest.may_open(group, replica) {
                // This lists a replica that is older than the manifest.
                manifest.add(&[(group, replica)], 0)?;
                cores.push(replicas.open_shard(group, replica).await?);
            }
        }
        if !stored.is_empty() {
            gossiper.check_for_rollback().await?;
        }
        cores.iter().for_each(GroupCore::run);
        replicas.set_running();
        Ok(())
    }
}
