//! Maintenance that an operator has begun, and may have forgotten: drains and upgrades.

use std::collections::BTreeMap;

use ranch_api::admin::{Check, Cluster};

use super::{listed, node_subject};

pub(super) fn check(cluster: &mut Cluster) {
    let drained = cluster.nodes.iter().filter(|node| node.duty == "draining");
    let drained: Vec<_> = drained.map(|node| node_subject(node.id, &node.name)).collect();
    for node in drained {
        let message = format!("{node} is drained, so the other nodes lead its shards");
        cluster.report_about(Check::NODE_DRAINED, &node, message);
    }
    let mut builds = BTreeMap::<String, Vec<String>>::new();
    // A node that is down may start with another binary than it last ran.
    for node in cluster.nodes.iter().filter(|node| node.pid.is_some()) {
        builds.entry(node.build()).or_default().push(node.name.clone());
    }
    for router in &cluster.routers {
        builds.entry(router.build()).or_default().push(format!("the router at {}", router.host));
    }
    if builds.len() > 1 {
        let builds: Vec<_> =
            builds.iter().map(|(build, names)| format!("{build} on {}", listed(names))).collect();
        let message = format!("the versions differ: {}", builds.join("; "));
        cluster.report(Check::UPGRADE_UNFINISHED, message);
    }
}
