//! Decides from the status whether a deployment must still wait for its cluster. No I/O.

use ranch_api::admin::{Check, Cluster, Finding, Moves, Node, Shard};
use ranch_cli::output;
use ranch_machines::safety::{self, blocking_reason};

use super::plan::Wanted;
use super::survey::entry;

/// Begins a reason to wait whose every change is progress.
pub const MOVING: &str = "replicas are moving";

/// The skipped nodes that do not run.
fn absent<'a>(cluster: &'a Cluster, skipped: &[u32]) -> Vec<&'a Node> {
    cluster.nodes.iter().filter(|it| it.state != "up" && skipped.contains(&it.id)).collect()
}

/// Counts a node whose disk hangs as down, if the operator skips or removes it.
pub fn give_up_hung_nodes(cluster: &mut Cluster, wanted: &Wanted) {
    safety::give_up_hung_nodes(cluster, |id| wanted.nodes().all(|it| it.id != id));
}

/// The progress of the moves that can end without the `skipped` nodes.
pub fn moving(cluster: &Cluster, skipped: &[u32]) -> Option<String> {
    // A replaced node that has returned keeps its remaining replicas until it is taken back.
    let healing = cluster.healing.iter().flat_map(|it| &it.nodes);
    let kept: u32 = healing.filter(|it| it.step == "returning").map(|it| it.replicas).sum();
    let absent = absent(cluster, skipped);
    let can_end = |moves: &&Moves| {
        if absent.iter().all(|it| it.duty == "replaced") {
            return moves.running > 0 || moves.waiting > u64::from(kept);
        }
        let mut running = cluster.shards.iter().filter_map(|it| it.moving.as_ref());
        running.any(|moving| absent.iter().all(|it| moving.to.or(moving.from) != Some(it.id)))
    };
    let moves = cluster.moves.as_ref().filter(can_end)?;
    let left = output::human_bytes(moves.bytes_left);
    Some(format!("{MOVING}: {} of {} in place, {left} left", moves.placed, moves.wanted))
}

/// Problems that a deployment cannot solve, such as a failed backup, do not count. Neither does
/// what follows from the absence of a `skipped` node.
pub fn unhealthy(cluster: &Cluster, skipped: &[u32]) -> Option<String> {
    let down = cluster.nodes.iter().find(|it| it.state != "up" && !skipped.contains(&it.id));
    let absent = absent(cluster, skipped).len();
    let replicas = (cluster.nodes.len() - absent).min(cluster.replicas as usize);
    let is_whole = |shard: &Shard| shard.voters.len() >= replicas;
    let blocking = || {
        let expected = [Check::NODE_DOWN, Check::REPLICA_BEHIND, Check::META_VOTERS_MISSING];
        let counts =
            |it: &&Finding| it.blocks_upgrade && expected.iter().all(|e| e.code != it.code);
        match absent {
            0 => blocking_reason(cluster),
            _ => cluster.checks.iter().find(counts).map(|it| it.message.clone()),
        }
    };
    let lacks_replicas = !cluster.is_ready() || !cluster.shards.iter().all(is_whole);
    down.map(|node| format!("{} is {}", node.name, node.state))
        .or_else(|| moving(cluster, skipped))
        .or_else(blocking)
        .or_else(|| lacks_replicas.then(|| "a shard lacks replicas".to_owned()))
}

/// How the cluster's members differ from the file's. Another command may have changed them.
pub fn other_members(cluster: &Cluster, wanted: &Wanted) -> Option<String> {
    let extra = cluster.nodes.iter().find(|it| entry(&wanted.config, it.id).is_none());
    let leaving = cluster.nodes.iter().find(|it| it.duty == "leaving");
    let missing = wanted.nodes().find(|it| cluster.node(&it.name).is_none());
    let extra = extra.map(|it| format!("the file does not list {}", it.name));
    extra
        .or_else(|| leaving.map(|it| format!("{} is leaving", it.name)))
        .or_else(|| missing.map(|it| format!("{} is not a member", it.name)))
}

#[cfg(test)]
mod tests {
    use ranch_api::admin::{Healing, Moving, NodeHealing};

    use super::*;

    #[test]
    fn a_deployment_does_not_wait_until_a_returned_node_is_taken_back() {
        let waits = |step: &str, running, waiting| {
            let (step, message) = (step.to_owned(), String::new());
            let node = NodeHealing { node: 4, step, replace_in_s: None, replicas: 2, message };
            let healing = Some(Healing { delay_s: 600, paused_s: 0, nodes: vec![node] });
            let moves = Some(Moves { running, waiting, ..Moves::default() });
            moving(&Cluster { healing, moves, ..Cluster::default() }, &[]).is_some()
        };
        assert!(!waits("returning", 0, 2));
        assert!(waits("returning", 1, 1) && waits("returning", 0, 3) && waits("moving", 0, 2));
    }

    #[test]
    fn a_hung_disk_stops_a_deployment_unless_its_node_is_skipped() {
        let obstacle = |skipped: &[String]| {
            let file = "[[node]]\nid = 4\nname = 'd'\naddr = '10.0.0.4:7100'\ndata_dir = '/d'";
            let wanted = Wanted::new(file, <_>::default(), skipped).unwrap();
            let (name, state) = ("d".to_owned(), "up".to_owned());
            let mut cluster = Cluster {
                name: Some("north".to_owned()),
                nodes: vec![Node { id: 4, name, state, ..Node::default() }],
                shards: vec![Shard { leader: Some(1), ..Shard::default() }],
                ..Cluster::default()
            };
            cluster.report(Check::DISK_HUNG, "the disk of node 4 (d) hangs".to_owned());
            give_up_hung_nodes(&mut cluster, &wanted);
            unhealthy(&cluster, &wanted.skipped)
        };
        assert!(obstacle(&[]).unwrap().contains("hangs"));
        assert_eq!(obstacle(&["d".to_owned()]), None);
    }

    #[test]
    fn a_deployment_does_not_wait_for_a_move_to_a_skipped_node() {
        let waits = |to, skipped| {
            let moving_to = Some(Moving { to: Some(to), ..Moving::default() });
            let cluster = Cluster {
                nodes: vec![Node { id: 4, state: "down".to_owned(), ..Node::default() }],
                shards: vec![Shard { moving: moving_to, ..Shard::default() }],
                moves: Some(Moves { running: 1, waiting: 1, ..Moves::default() }),
                ..Cluster::default()
            };
            moving(&cluster, skipped).is_some()
        };
        assert!(!waits(4, &[4]));
        assert!(waits(5, &[4]) && waits(4, &[]));
    }
}
