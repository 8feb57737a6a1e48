//! The state that all requests of a router share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use ranch_api::admin::Cluster;
use ranch_proto::Shards;

use crate::budget::Budget;
use crate::change_feeds::ChangeFeeds;
use crate::cluster;
use crate::forward::Forward;
use crate::http::cors::{Cors, OriginError};
use crate::mcp::Sessions;
use crate::metrics::Metrics;
use crate::options::Options;
use crate::pending_calls::PendingCalls;
use crate::tenants_file::TenantsFile;

/// Minimum time between two queries of the nodes for health endpoints. These endpoints need no key,
/// so frequent requests must not cause load.
const HEALTH_INTERVAL: Duration = Duration::from_millis(100);

/// One router.
pub struct App<S> {
    /// Access to all replicas.
    pub shards: Arc<S>,
    /// Sends requests to leaders.
    pub forward: Forward<S>,
    pub options: Options,
    pub cors: Cors,
    /// Calls that no leader has counted yet.
    pub pending_calls: PendingCalls,
    /// Changes of the tenants that clients watch.
    pub feeds: ChangeFeeds,
    /// Streams to clients of the Model Context Protocol.
    pub sessions: Arc<Sessions>,
    /// Metrics of this router.
    pub metrics: Arc<Metrics>,
    /// The tenants file this router follows.
    pub tenants_file: Option<TenantsFile>,
    pub budget: Budget,
    /// The router accepts no new connections, and existing ones close after their next response.
    pub ending: AtomicBool,
    health: tokio::sync::Mutex<Option<(Instant, Arc<Cluster>)>>,
}

impl<S: Shards> App<S> {
    /// Creates a router and starts to follow the tenants file, if there is one.
    ///
    /// # Errors
    /// If an origin in the options is invalid.
    pub fn new(shards: Arc<S>, options: Options) -> Result<Self, OriginError> {
        let metrics = Arc::<Metrics>::default();
        let deadline = options.request_deadline;
        Ok(Self {
            forward: Forward::new(Arc::clone(&shards), deadline, Arc::clone(&metrics)),
            metrics,
            cors: Cors::new(&options.cors_origins)?,
            pending_calls: PendingCalls::default(),
            feeds: ChangeFeeds::default(),
            sessions: Arc::default(),
            tenants_file: options
                .tenants_file
                .clone()
                .map(|path| TenantsFile::start(Arc::clone(&shards), path)),
            budget: Budget::new(&options),
            shards,
            options,
            ending: AtomicBool::new(false),
            health: tokio::sync::Mutex::new(None),
        })
    }

    /// The status of the cluster, including problems of this router.
    pub async fn cluster(&self) -> Cluster {
        let mut cluster = cluster::gather(&*self.shards).await;
        let certificates = self.options.certificates.iter().flat_map(|all| all.0.problems());
        cluster.problems.extend(certificates.map(|what| format!("this router: {what}")));
        cluster
    }

    /// A status of the cluster that was completed after this call began. Concurrent callers share
    /// one query of the nodes.
    pub async fn recent_cluster(&self) -> Arc<Cluster> {
        let asked = Instant::now();
        let mut known = self.health.lock().await;
        if let Some((gathered, cluster)) = &*known {
            if *gathered > asked {
                return Arc::clone(cluster);
            }
            tokio::time::sleep_until((*gathered + HEALTH_INTERVAL).into()).await;
        }
        let cluster = Arc::new(self.cluster().await);
        *known = Some((Instant::now(), Arc::clone(&cluster)));
        cluster
    }
}
