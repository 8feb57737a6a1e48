//! The round trips between nodes: a table for distant nodes, and otherwise one line.

use std::time::Duration;

use ranch_api::admin::{Node, RoundTrip};
use ranch_terminal::text;

use super::or_dash;
use crate::output::human_ms;

/// Nodes with a shorter round trip count as being at one site.
const DISTANT: Duration = Duration::from_millis(5);
/// Maximum nodes in the table, which has a column for each.
const TABLE_NODES_MAX: usize = 8;

/// Empty if no node reports a round trip, as in a cluster of one node.
pub(super) fn text(nodes: &[Node]) -> String {
    let all = nodes.iter().flat_map(|node| &node.round_trips);
    let all = all.map(|trip| Duration::from_micros(trip.min_us));
    let Some((shortest, longest)) = all.clone().min().zip(all.max()) else { return String::new() };
    if longest < DISTANT || nodes.len() > TABLE_NODES_MAX {
        let (shortest, longest) = (human_ms(shortest), human_ms(longest));
        return format!("round trips between nodes: {shortest} to {longest}\n");
    }
    let names = nodes.iter().map(|node| node.name.as_str());
    let heading: Vec<_> = std::iter::once("ROUND TRIP").chain(names).collect();
    let row = |from: &Node| -> Vec<String> {
        let cells = nodes.iter().map(|to| or_dash(from.round_trip_to(to.id).map(cell)));
        std::iter::once(from.name.clone()).chain(cells).collect()
    };
    text::headed_table(&heading, nodes.iter().map(row)) + "\n"
}

fn cell(RoundTrip { min_us, high_us, .. }: RoundTrip) -> String {
    let [min, high] = [min_us, high_us].map(Duration::from_micros).map(human_ms);
    format!("{min} (high {high})")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The third node reports nothing.
    fn nodes(min_us: u64) -> [Node; 3] {
        let trip = |node, min_us| RoundTrip { node, min_us, high_us: 90_000 };
        let node = |id, name: &str, round_trips| Node {
            id,
            name: name.to_owned(),
            round_trips,
            ..Node::default()
        };
        [
            node(1, "house", vec![trip(2, 310), trip(3, min_us)]),
            node(2, "barn", vec![trip(1, 250)]),
            node(3, "server", Vec::new()),
        ]
    }

    #[test]
    fn only_distant_nodes_get_a_table() {
        assert_eq!(text(&nodes(1_500)), "round trips between nodes: 0.25 ms to 1.50 ms\n");
        let table = [
            "ROUND TRIP  house                 barn                  server",
            "house       -                     0.31 ms (high 90 ms)  80 ms (high 90 ms)",
            "barn        0.25 ms (high 90 ms)  -                     -",
            "server      -                     -                     -",
            "",
        ];
        assert_eq!(text(&nodes(80_000)).lines().collect::<Vec<_>>(), table);
        assert_eq!(text(&nodes(80_000)[2..]), "");
    }
}
