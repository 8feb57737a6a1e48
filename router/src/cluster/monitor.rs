//! The status of the cluster together with the problems of this router.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use ranch_api::admin::{Check, Cluster};
use ranch_proto::GroupId;

use super::gather;
use super::shared_query::SharedQuery;
use crate::core::app::App;
use crate::tenants_file::TenantsFile;

pub struct Monitor {
    /// The tenants file that this router follows.
    pub tenants_file: Option<TenantsFile>,
    query: SharedQuery<Cluster>,
    probes: Mutex<BTreeMap<GroupId, Arc<SharedQuery<bool>>>>,
}

impl Monitor {
    pub fn new(tenants_file: Option<TenantsFile>) -> Self {
        Self { tenants_file, query: SharedQuery::default(), probes: Mutex::default() }
    }

    /// The status of the cluster, including problems of this router.
    pub async fn cluster(&self, app: &App) -> Cluster {
        let mut cluster = gather(app).await;
        let certificates = app.options.certificates.iter().flat_map(|all| all.0.problems());
        for what in certificates {
            cluster.report(Check::CERTIFICATE, format!("this router: {what}"));
        }
        if let Some(error) = self.tenants_file.as_ref().and_then(TenantsFile::error) {
            cluster.report(Check::TENANTS_FILE, format!("this router: {error}"));
        }
        cluster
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
