//! Decides from the cluster status whether a fault may be injected. No I/O.

use ranch_api::admin::{Cluster, Node};
use ranch_machines::safety::blocking_reason;
use ranch_machines::ssh::host_and_port;

/// Why the cluster is not healthy, if it is not.
pub(super) fn health_problem(cluster: &Cluster) -> Option<String> {
    let absent = cluster.nodes.iter().find(|node| node.state != "up");
    absent
        .map(|node| format!("{} is {}", node.name, node.state))
        .or_else(|| cluster.problems.first().cloned())
        .or_else(|| blocking_reason(cluster))
}

/// Why no fault may be injected now, if there is a reason.
pub(super) fn objection(cluster: &Cluster) -> Option<String> {
    health_problem(cluster)
        .or_else(|| cluster.moves.as_ref().map(|_| "replicas are moving".to_owned()))
        .or_else(|| {
            let mut groups = cluster.shards.iter().chain(&cluster.meta);
            let is_fragile = cluster.meta.is_none() || groups.any(|it| it.voters.len() < 3);
            is_fragile.then(|| "with fewer than three replicas, no node may fail".to_owned())
        })
}

/// Two nodes on one host. A partition would cut off both.
pub(super) fn shared_host(nodes: &[Node]) -> Option<(&Node, &Node)> {
    nodes.iter().enumerate().find_map(|(index, node)| {
        let is_neighbour = |other: &&Node| host_and_port(other).0 == host_and_port(node).0;
        Some((nodes[..index].iter().find(is_neighbour)?, node))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn healthy() -> Cluster {
        let node = |id: u32| {
            let (name, addr) = (format!("n{id}"), format!("host{id}:7100"));
            json!({"id": id, "name": name, "addr": addr, "state": "up", "version": "1"})
        };
        let group = json!({
            "id": 1, "leader": 1, "replicas": [1, 2, 3], "voters": ["1.1", "2.1", "3.1"],
            "term": 1, "lag": 0,
        });
        let nodes = [1, 2, 3].map(node);
        serde_json::from_value(json!({"nodes": nodes, "shards": [group], "meta": group})).unwrap()
    }

    #[test]
    fn a_fault_needs_a_healthy_cluster_that_tolerates_it() {
        let objection_after = |change: fn(&mut Cluster)| {
            let mut cluster = healthy();
            change(&mut cluster);
            objection(&cluster).unwrap_or_default()
        };
        assert_eq!(objection_after(|_| {}), "");
        assert_eq!(objection_after(|it| it.nodes[1].state = "down".into()), "n2 is down");
        assert_eq!(objection_after(|it| it.problems.push("disk full".into())), "disk full");
        assert!(objection_after(|it| it.shards[0].lag = Some(50_000)).contains("behind"));
        assert!(objection_after(|it| it.shards[0].voters.truncate(2)).contains("fewer than three"));
    }

    #[test]
    fn nodes_on_one_host_are_found() {
        let mut nodes = healthy().nodes;
        assert!(shared_host(&nodes).is_none());
        nodes[2].addr = "host1:7101".to_owned();
        assert_eq!(shared_host(&nodes).map(|(one, other)| (one.id, other.id)), Some((1, 3)));
    }
}
