//! Decides from the status of a cluster whether a node may stop. No I/O.

use ranch_api::admin::{Check, Cluster, Finding, Shard};
use ranch_platform::plural::counted_as;

/// Maximum entries that a replica may lack while another node is stopped.
const LAG_MAX: u64 = 1_000;

/// The reason why no node may be stopped now, if there is one.
pub fn blocking_reason(cluster: &Cluster) -> Option<String> {
    if let Some(problem) = cluster.upgrade_blocker() {
        return Some(problem.to_owned());
    }
    let behind = |shard: &&Shard| shard.leader.is_none() || shard.lag > Some(LAG_MAX);
    let groups = cluster.shards.iter().chain(&cluster.meta);
    let behind = groups.filter(behind).count();
    let shards = counted_as(behind, "shard has", "shards have");
    (behind > 0).then(|| format!("{shards} a replica that is behind, or no leader"))
}

/// A node whose disk hangs still answers. If the operator `gives_up` its id, it counts as down.
pub fn give_up_hung_nodes(cluster: &mut Cluster, gives_up: impl Fn(u32) -> bool) {
    for node in cluster.nodes.iter_mut().filter(|node| gives_up(node.id)) {
        let subject = format!("node {} ({})", node.id, node.name);
        let is_own =
            |it: &&mut Finding| it.code == Check::DISK_HUNG.code && it.message.contains(&subject);
        if let Some(finding) = cluster.checks.iter_mut().find(is_own) {
            *finding = Check::NODE_DOWN.finding(finding.message.clone());
            "down".clone_into(&mut node.state);
        }
    }
}

/// Like [`blocking_reason`], but accepts that the `skipped` nodes are down, as long as every group
/// keeps its majority when one more node stops. Each drain checks that too, but not in a dry run.
pub fn blocking_reason_without(cluster: &Cluster, skipped: &[u32]) -> Option<String> {
    let mut rest = cluster.clone();
    give_up_hung_nodes(&mut rest, |id| skipped.contains(&id));
    let mut down = rest.nodes.iter().filter(|node| node.state != "up");
    if down.clone().next().is_none() || skipped.is_empty() {
        return blocking_reason(cluster);
    }
    if let Some(node) = down.find(|node| !skipped.contains(&node.id)) {
        return Some(format!("{} is {}", node.name, node.state));
    }
    for group in cluster.shards.iter().chain(&cluster.meta).filter(|it| it.leader.is_some()) {
        let voters = group.voters.iter().filter_map(|voter| voter.split('.').next()?.parse().ok());
        let running = voters.filter(|node| !skipped.contains(node)).count();
        if running <= group.voters.len() / 2 + 1 {
            let id = group.id;
            return Some(format!("without the skipped nodes, group {id} cannot spare another one"));
        }
    }
    let expected = [Check::NODE_DOWN.code, Check::REPLICA_BEHIND.code];
    rest.checks.retain(|finding| !expected.contains(&finding.code.as_str()));
    for group in rest.shards.iter_mut().chain(&mut rest.meta) {
        // Healing may start a long copy at any time, and the new replica does not vote yet.
        let adding = group.moving.as_ref().and_then(|it| it.to);
        if let Some(behind) = group.catching_up.iter().find(|it| Some(it.node) != adding) {
            return Some(format!("node {} is catching up", behind.node));
        }
        // The lag is the slowest replica's, which is the absent one.
        if group.replicas.iter().any(|it| skipped.contains(it)) {
            let in_place = group.backlog.iter().filter(|it| Some(it.node) != adding);
            group.lag = in_place.map(|backlog| backlog.entries).max();
        }
    }
    rest.problems.clear();
    blocking_reason(&rest)
}

#[cfg(test)]
mod tests {
    use ranch_api::admin::{CatchUp, Moving};
    use serde_json::json;

    use super::*;

    /// Five nodes, of which the last is down and far behind.
    fn cluster(replicas: &[u32]) -> Cluster {
        let nodes = [1, 2, 3, 4, 5].map(|id| {
            let state = if id == 5 { "down" } else { "up" };
            json!({"id": id, "name": format!("n{id}"), "addr": "a", "state": state, "version": "1"})
        });
        let voters: Vec<_> = replicas.iter().map(|node| format!("{node}.1")).collect();
        let lag = if replicas.contains(&5) { 90_000 } else { 0 };
        let shard = json!({
            "id": 1, "leader": 1, "replicas": replicas, "voters": voters, "term": 1, "lag": lag,
        });
        let mut cluster: Cluster =
            serde_json::from_value(json!({"nodes": nodes, "shards": [shard]})).unwrap();
        cluster.report(Check::NODE_DOWN, "n5 does not answer".to_owned());
        cluster
    }

    #[test]
    fn an_absent_node_is_skipped_only_if_every_group_can_spare_another() {
        let reason = |replicas, skipped| blocking_reason_without(&cluster(replicas), skipped);
        assert_eq!(reason(&[1, 2, 3, 4, 5], &[5]), None);
        assert_eq!(reason(&[1, 2, 3], &[5]), None);
        assert!(reason(&[1, 2, 5], &[5]).unwrap().contains("group 1 cannot spare"));
        assert_eq!(reason(&[1, 2, 3], &[]).unwrap(), "n5 does not answer");
        assert_eq!(reason(&[1, 2, 3], &[4]).unwrap(), "n5 is down");
    }

    #[test]
    fn a_node_with_a_hung_disk_can_be_skipped() {
        let mut cluster = cluster(&[1, 2, 3]);
        cluster.nodes[4].state = "up".to_owned();
        cluster.checks = vec![Check::DISK_HUNG.finding("the disk of node 5 (n5) hangs".to_owned())];
        assert_eq!(blocking_reason_without(&cluster, &[5]), None);
        assert!(blocking_reason_without(&cluster, &[4]).unwrap().contains("hangs"));
    }

    #[test]
    fn a_replica_that_is_being_added_does_not_block_a_restart() {
        let mut cluster = cluster(&[1, 2, 3]);
        cluster.shards[0].catching_up.push(CatchUp { node: 4, ..CatchUp::default() });
        assert_eq!(blocking_reason_without(&cluster, &[5]).unwrap(), "node 4 is catching up");
        cluster.shards[0].moving = Some(Moving { to: Some(4), ..Moving::default() });
        assert_eq!(blocking_reason_without(&cluster, &[5]), None);
    }
}
