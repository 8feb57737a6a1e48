//! Timeouts that are too short for the distance between the nodes.
//!
//! Only the shortest round trips count, and only if both ends confirm them. So neither a busy
//! cluster nor a node that has paused raises a warning.

use std::time::Duration;

use ranch_api::admin::{Check, Cluster, Node, ShortTimeout};

pub(super) fn check(cluster: &mut Cluster) {
    for message in messages(&cluster.nodes) {
        cluster.report(Check::TIMEOUT_SHORT, message);
    }
}

/// A message for each setting and value. Any node can become a leader, so the longest path applies
/// to all of them.
fn messages(nodes: &[Node]) -> Vec<String> {
    let pairs = nodes.iter().enumerate().flat_map(|(at, one)| {
        nodes[at + 1..].iter().filter_map(move |other| Some((between(one, other)?, one, other)))
    });
    let Some((round_trip, one, other)) = pairs.max_by_key(|(round_trip, ..)| *round_trip) else {
        return Vec::new();
    };
    let (one, other, ms) = (&one.name, &other.name, round_trip.as_millis());
    let mut messages = Vec::new();
    for short in nodes.iter().flat_map(|node| ShortTimeout::all(&node.settings, round_trip)) {
        let message = format!("a round trip between {one} and {other} takes {ms} ms: {short}");
        if !messages.contains(&message) {
            messages.push(message);
        }
    }
    messages
}

fn between(one: &Node, other: &Node) -> Option<Duration> {
    let (there, back) = (one.round_trip_to(other.id)?, other.round_trip_to(one.id)?);
    Some(Duration::from_micros(there.min_us.min(back.min_us)))
}

#[cfg(test)]
mod tests {
    use ranch_api::admin::RoundTrip;
    use ranch_config::Config;

    use super::*;

    /// Nodes with default settings. Each row has the shortest round trips of one node in
    /// milliseconds, with 0 for none. The long round trips are those of an overloaded machine.
    fn nodes(rows: [[u64; 3]; 3]) -> Vec<Node> {
        let node = |(id, row): (u32, [u64; 3])| {
            let measured = (1..).zip(row).filter(|(_, ms)| *ms > 0);
            let trip = |(node, ms)| RoundTrip { node, min_us: ms * 1_000, high_us: 2_000_000 };
            Node {
                id,
                name: format!("node{id}"),
                settings: Config::default().node_settings(),
                round_trips: measured.map(trip).collect(),
                ..Node::default()
            }
        };
        (1..).zip(rows).map(node).collect()
    }

    #[test]
    fn each_short_timeout_is_named_once_with_its_value() {
        let mut cluster = Cluster {
            nodes: nodes([[0, 20, 400], [20, 0, 700], [400, 710, 0]]),
            ..Cluster::default()
        };
        check(&mut cluster);
        let found: Vec<_> = cluster.checks.iter().map(|it| it.message.as_str()).collect();
        let expected = [
            "[cluster] election_max_ms from 600 to 2800",
            "[limits] request_deadline_ms from 10000 to 14000",
        ]
        .map(|end| format!("a round trip between node2 and node3 takes 700 ms: raise {end}"));
        assert_eq!(found, expected);
        assert!(cluster.problems.is_empty());
    }

    #[test]
    fn load_pauses_and_older_nodes_raise_no_warning() {
        for rows in [
            [[0, 1, 1], [1, 0, 1], [1, 1, 0]],
            [[0, 20, 80], [20, 0, 150], [80, 150, 0]],
            [[0, 1, 3_000], [1, 0, 3_000], [1, 1, 0]],
            [[0, 1, 3_000], [1, 0, 3_000], [0, 0, 0]],
            [[0; 3]; 3],
        ] {
            assert!(messages(&nodes(rows)).is_empty(), "{rows:?}");
        }
    }
}
