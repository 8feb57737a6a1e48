//! Connects the server to the node's handles, and starts and stops it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use ranch_net::link::{
    KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, LeaderLinks, Listener, MESSAGE_BYTES_MAX,
};
use ranch_net::service::ranch_server::RanchServer;
use tokio::sync::{oneshot, watch};

use super::client::NodeClient;
use super::incoming;
use super::link_budget::LinkBudget;
use super::local_shards::LocalShards;
use super::metrics::Refusals;
use super::request_handler::RequestHandler;
use super::service::Service;
use super::status::StatusReporter;
use crate::calls::now_ms;
use crate::compat::reported_settings;
use crate::handles::Handles;
use crate::membership::join_server::JoinServer;
use crate::options::NodeOptions;
use crate::replication::freshness::MetaFreshness;
use crate::storage::identity::Identity;

/// Maximum time for the server to end, after everything else has been stopped.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// A running server.
pub(crate) struct Server {
    handler: Arc<RequestHandler>,
    loopback: Loopback,
    task: tokio::task::JoinHandle<Result<(), tonic::transport::Error>>,
    stop: Option<oneshot::Sender<()>>,
}

/// The handles that send requests through this node's server, and so are created after it.
#[derive(Clone)]
pub(crate) struct Loopback {
    /// The cluster as an embedded router sees it.
    pub(crate) shards: Arc<LocalShards>,
    pub(crate) client: NodeClient,
    pub(crate) freshness: Arc<MetaFreshness>,
}

impl Server {
    pub(crate) fn start(
        options: &NodeOptions,
        listener: Listener,
        handles: &Handles,
        identity: Arc<RwLock<Identity>>,
    ) -> Self {
        let Handles { cluster, groups, reports, proposer, .. } = handles;
        let requests = Arc::new(request_handler(options, handles));
        let client = NodeClient::new(requests.clone());
        let freshness = Arc::new(MetaFreshness::new(
            cluster.clone(),
            groups.clone(),
            reports.admission.clone(),
            client.clone(),
        ));
        let joins = JoinServer::new(
            cluster.clone(),
            proposer.clone(),
            freshness.clone(),
            client.clone(),
            options,
        );
        let service = Arc::new(Service {
            handler: requests.clone(),
            cluster: cluster.clone(),
            groups: groups.clone(),
            freshness: freshness.clone(),
            routers: reports.routers.clone(),
            storage: handles.storage.clone(),
            snapshots: handles.snapshots.clone(),
            recovery: handles.recovery.clone(),
            fence: handles.fence.clone(),
            witness: handles.witness.clone(),
            locator: handles.locator.clone(),
            joins: Arc::new(joins),
            identity,
            record: options.record.clone(),
            cluster_name: options.config.cluster.name.clone(),
            link_budget: Arc::new(LinkBudget::new(options.memory().links_bytes as usize)),
        });
        let grpc = RanchServer::from_arc(Arc::clone(&service))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let (stop, stopped) = oneshot::channel::<()>();
        let server = tonic::transport::Server::builder()
            .initial_stream_window_size(MESSAGE_BYTES_MAX as u32)
            .initial_connection_window_size(MESSAGE_BYTES_MAX as u32)
            .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
            .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
            .serve_with_incoming_shutdown(
                grpc,
                incoming::accept(listener, options.security.clone(), service),
                async {
                    // Dropping the sender stops the server, too.
                    let _ = stopped.await;
                },
            );
        let shards = Arc::new(LocalShards::new(requests.clone()));
        let loopback = Loopback { shards, client, freshness };
        Self { handler: requests, loopback, task: tokio::spawn(server), stop: Some(stop) }
    }

    pub(crate) const fn loopback(&self) -> &Loopback {
        &self.loopback
    }

    /// Closes the listener. Open links continue.
    pub(crate) fn stop_accepting(&mut self) {
        self.stop = None;
    }

    /// Ends the links of all callers.
    pub(crate) fn close_links(&self) {
        self.handler.closing.send_replace(true);
    }

    /// Waits briefly for the connections to end.
    pub(crate) async fn join(&mut self) {
        if tokio::time::timeout(STOP_TIMEOUT, &mut self.task).await.is_err() {
            // Peers may keep connections open, but nothing more is sent on them.
            self.task.abort();
        }
    }
}

fn request_handler(options: &NodeOptions, handles: &Handles) -> RequestHandler {
    let (config, cluster) = (&options.config, &handles.cluster);
    let status = StatusReporter {
        cluster: handles.cluster.clone(),
        groups: handles.groups.clone(),
        storage: handles.storage.clone(),
        snapshots: handles.snapshots.clone(),
        reports: handles.reports.clone(),
        shortages: handles.shortages.clone(),
        catch_ups: handles.catch_ups.clone(),
        verifier: handles.verifier.clone(),
        embeddings: handles.embeddings.clone(),
        tenant_moves: handles.tenant_moves.clone(),
        healing: handles.healing.clone(),
        calls: handles.calls.clone(),
        recovery: handles.recovery.clone(),
        set_aside: handles.set_aside.clone(),
        tasks: handles.tasks.clone(),
        refusals: Refusals::default(),
        settings: reported_settings(config, &options.node.data_dir),
        started_ms: now_ms(),
        drained: parking_lot::Mutex::default(),
        has_router: options.node.listen.is_some(),
    };
    let (directory, leaders) = (cluster.feed.directory(), cluster.leaders.table());
    RequestHandler {
        cluster: handles.cluster.clone(),
        groups: handles.groups.clone(),
        shortages: handles.shortages.clone(),
        admission: handles.reports.admission.clone(),
        calls: handles.calls.clone(),
        embeddings: handles.embeddings.clone(),
        tenant_load: handles.tenant_load.clone(),
        tenant_moves: handles.tenant_moves.clone(),
        verifier: handles.verifier.clone(),
        leader_links: LeaderLinks::new(cluster.links.clone(), directory.clone(), leaders.clone()),
        scroll_max_bytes: config.limits.scroll_max_bytes,
        file_max_bytes: config.limits.file_max_bytes,
        recovery: handles.recovery.clone(),
        gate: handles.gate.clone(),
        fence: handles.fence.clone(),
        witness: handles.witness.clone(),
        set_aside: handles.set_aside.clone(),
        storage: handles.storage.clone(),
        backups: handles.backups.clone(),
        gossiper: handles.gossiper.clone(),
        leaderships: handles.leaderships.clone(),
        routers: handles.reports.routers.clone(),
        status,
        last_discard: tokio::sync::Mutex::default(),
        closing: watch::Sender::new(false),
    }
}
