//! Collects the counters of tenants' work and waiting time from all nodes and from this router.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use ranch_placement::tenant_loads_of;
use ranch_proto::schema::TenantLoads;
use ranch_proto::{NodeId, Shards};

use crate::forwarding::App;

/// The counters of all processes at one moment, without those of purged tenants.
#[derive(Debug, Default)]
pub struct LoadSample {
    /// `None` for a node that did not respond.
    pub nodes: BTreeMap<NodeId, Option<TenantLoads>>,
    pub router: TenantLoads,
}

pub async fn sample(app: &App) -> LoadSample {
    let shards = &*app.shards;
    let mut router = app.metrics.tenants.snapshot();
    let nodes: Vec<NodeId> = shards.directory().read().nodes.keys().copied().collect();
    let replies =
        nodes.into_iter().map(|node| async move { (node, tenant_loads_of(shards, node).await) });
    let mut nodes: BTreeMap<_, _> = join_all(replies).await.into_iter().collect();
    let directory = shards.directory().read();
    for loads in nodes.values_mut().flatten().chain([&mut router]) {
        loads.tenants.retain(|id, _| directory.tenants.contains_key(id));
    }
    LoadSample { nodes, router }
}
