//! The control plane's state, and the cluster's status together with this router's own problems.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use ranch_api::admin::{Check, Cluster};
use ranch_proto::GroupId;
use ranch_router::toolkit::App;

use super::shared_query::SharedQuery;
use super::{clocks, gather};
use crate::tenants_file::TenantsFile;

/// What the control plane keeps between requests.
pub struct Monitor {
    /// The tenants file that this router follows.
    pub tenants_file: Option<TenantsFile>,
    /// Why the last notification was not delivered.
    pub notification_failure: Mutex<Option<String>>,
    /// Why the last heartbeat has failed.
    pub heartbeat_failure: Mutex<Option<String>>,
    /// Whether a pod's probe has succeeded without an excuse since this process started.
    pub pod_was_ready: AtomicBool,
    /// When a load balancer has last asked whether this router serves.
    pub balancer_asked: Mutex<Option<tokio::time::Instant>>,
    /// Whether this router has announced that it stops.
    pub is_stopping: AtomicBool,
    /// The id of a running comparison that was polled without it, and the last reply's time.
    pub unnamed_comparison: Mutex<Option<(u64, std::time::Instant)>>,
    query: SharedQuery<Cluster>,
    probes: Mutex<BTreeMap<GroupId, Arc<SharedQuery<bool>>>>,
}

impl Monitor {
    pub fn new(tenants_file: Option<TenantsFile>) -> Self {
        Self {
            tenants_file,
            notification_failure: Mutex::default(),
            heartbeat_failure: Mutex::default(),
            pod_was_ready: AtomicBool::default(),
            balancer_asked: Mutex::default(),
            is_stopping: AtomicBool::default(),
            unnamed_comparison: Mutex::default(),
            query: SharedQuery::default(),
            probes: Mutex::default(),
        }
    }

    /// The status of the cluster, including problems of this router.
    pub async fn cluster(&self, app: &App) -> Cluster {
        self.cluster_and_routers(app).await.0
    }

    /// As [`Self::cluster`], with the ids of the routers that can send notifications.
    pub async fn cluster_and_routers(&self, app: &App) -> (Cluster, BTreeSet<u64>) {
        let (mut cluster, routers) = gather(app).await;
        let name = &app.options.identity.name;
        let certificates = app.options.certificates.iter().flat_map(|all| all.0.problems());
        for what in certificates {
            cluster.report_about(Check::CERTIFICATE, name, format!("this router: {what}"));
        }
        clocks::check_own(name, &mut cluster);
        if let Some(error) = self.tenants_file.as_ref().and_then(TenantsFile::error) {
            cluster.report_about(Check::TENANTS_FILE, name, format!("this router: {error}"));
        }
        if let Some(failure) = self.notification_failure.lock().clone() {
            cluster.report(Check::NOTIFICATION_FAILED, failure);
        }
        if let Some(failure) = self.heartbeat_failure.lock().clone() {
            cluster.report_about(Check::NOTIFICATION_FAILED, "heartbeat", failure);
        }
        (cluster, routers)
    }

    /// As [`Self::cluster`], but concurrent callers share one query of the nodes.
    pub async fn recent_cluster(&self, app: &App) -> Arc<Cluster> {
        self.query.run(self.cluster(app)).await
    }

    /// Whether this router can serve a group's requests. Concurrent callers share one probe.
    pub async fn serves(&self, app: &App, group: GroupId) -> bool {
        let shared = Arc::clone(self.probes.lock().entry(group).or_default());
        let probe = async {
            if group == GroupId::META {
                return app.probe_directory().await;
            }
            app.forward.probe(group).await
        };
        *shared.run(probe).await
    }
}
