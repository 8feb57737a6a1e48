//! Network faults: all or some packets are dropped, in one direction or both.
//!
//! Each fault has its own table of `nft` rules, which is created and removed in one step, so faults
//! can overlap. Rules that drop packets apply at the bridge between the machines, so no machine can
//! tell them from a cut cable. Only resets are generated on the machine that they appear to come
//! from.

use std::net::Ipv4Addr;

use fastrand::Rng;

use super::{FaultKind, Injection};
use crate::error::HarnessError;
use crate::tool;
use crate::world::network::{CLIENTS, Network, ROUTER, node_ip, node_name};

type Direction = (Ipv4Addr, Ipv4Addr);

/// The `nft` rules of a fault.
#[derive(Debug)]
pub struct PacketFilter {
    /// Family and name of the table.
    table: [String; 2],
    /// The command prefix of each machine that has the table; empty for the bridge.
    places: Vec<Vec<String>>,
}

impl PacketFilter {
    /// Installs the rules.
    pub fn begin(
        injection: Injection<'_>,
        network: Network,
        rng: &mut Rng,
    ) -> Result<Self, HarnessError> {
        let Injection { spec, nodes, number } = injection;
        let mut all = network.nodes();
        rng.shuffle(&mut all);
        if spec.kind == FaultKind::Resets {
            let table = ["inet".to_owned(), format!("fault{number}")];
            let rules = resets(&table.join(" "));
            let places = nodes.iter().map(|node| network.on(&node_name(*node))).collect();
            return Self { table, places }.set(&rules);
        }
        let table = ["bridge".to_owned(), format!("fault{number}")];
        let condition = match spec.kind {
            FaultKind::Loss => format!("numgen random mod 100 < {}", spec.loss_percent),
            FaultKind::BlackHole => "ip length > 1280".to_owned(),
            _ => String::new(),
        };
        let rules = drops(&table.join(" "), &directions(spec.kind, nodes, &all), &condition);
        Self { table, places: vec![Vec::new()] }.set(&rules)
    }

    fn set(self, rules: &str) -> Result<Self, HarnessError> {
        for place in &self.places {
            nft(place, &["-f", "-"], rules)?;
        }
        Ok(self)
    }

    /// Removes the rules. Returns the number of packets that matched.
    pub fn heal(self) -> Result<u64, HarnessError> {
        let mut packets = 0;
        for place in &self.places {
            // In separate commands, because nft 1.0.6 crashes if one file lists and deletes a
            // table.
            let [family, name] = &self.table;
            packets += counted(&nft(place, &["list", "table", family, name], "")?);
            nft(place, &["delete", "table", family, name], "")?;
        }
        Ok(packets)
    }
}

/// Runs `nft` with a command prefix and optional input.
fn nft(place: &[String], args: &[&str], input: &str) -> Result<String, HarnessError> {
    let words: Vec<&str> = place.iter().map(String::as_str).chain(["nft"]).collect();
    tool::feed(words[0], &[&words[1..], args].concat(), input)
}

/// The directions that a fault blocks.
fn directions(kind: FaultKind, targets: &[u32], all: &[u32]) -> Vec<Direction> {
    let others = || all.iter().filter(|node| !targets.contains(node));
    let out: Vec<Direction> = targets
        .iter()
        .flat_map(|target| others().map(|other| (node_ip(*target), node_ip(*other))))
        .collect();
    let outside = |ip| targets.iter().map(move |target| (node_ip(*target), ip));
    match kind {
        FaultKind::OneWayOut => out,
        FaultKind::OneWayIn => reversed(&out),
        FaultKind::Isolate => {
            both_directions(&[out, outside(ROUTER).collect(), outside(CLIENTS).collect()])
        }
        FaultKind::RouterCut => both_directions(&[outside(ROUTER).collect()]),
        FaultKind::Bridge => both_directions(&[halves(targets, all)]),
        FaultKind::Star => both_directions(&[spokes(targets, all)]),
        FaultKind::Loss | FaultKind::BlackHole => {
            both_directions(&[out, outside(ROUTER).collect()])
        }
        _ => both_directions(&[out]),
    }
}

fn reversed(directions: &[Direction]) -> Vec<Direction> {
    directions.iter().map(|(from, to)| (*to, *from)).collect()
}

fn both_directions<const N: usize>(directions: &[Vec<Direction>; N]) -> Vec<Direction> {
    let directions = directions.concat();
    [reversed(&directions), directions].concat()
}

/// The directions between two halves. The first half has the targets, and the last node belongs to
/// neither.
fn halves(targets: &[u32], all: &[u32]) -> Vec<Direction> {
    let others = all.iter().filter(|node| !targets.contains(node));
    let order: Vec<u32> = targets.iter().chain(others).copied().collect();
    let sides = order.split_last().map_or(&[][..], |(_, sides)| sides);
    let (left, right) = sides.split_at(sides.len() / 2);
    let across = |one: &u32| {
        let one = node_ip(*one);
        right.iter().map(move |other| (one, node_ip(*other)))
    };
    left.iter().flat_map(across).collect()
}

/// The directions between all nodes except the hub, which is the last node that is not a target.
fn spokes(targets: &[u32], all: &[u32]) -> Vec<Direction> {
    let hub = all.iter().rfind(|node| !targets.contains(node));
    let rest: Vec<u32> = all.iter().filter(|node| Some(*node) != hub).copied().collect();
    let later = |at: usize| rest[at + 1..].iter();
    let from = |(at, one): (usize, &u32)| {
        let one = node_ip(*one);
        later(at).map(|other| (one, node_ip(*other))).collect::<Vec<_>>()
    };
    rest.iter().enumerate().flat_map(from).collect()
}

/// Rules that drop packets in these directions if they meet the condition.
fn drops(table: &str, directions: &[Direction], condition: &str) -> String {
    let pairs: Vec<_> = directions.iter().map(|(from, to)| format!("{from} . {to}")).collect();
    // Packets between machines pass the prerouting hook. Packets of clients, which run in this
    // namespace, pass the output hook.
    format!(
        "table {table} {{\n\
         chain cut {{\nip saddr . ip daddr {{ {} }} {condition} counter drop\n}}\n\
         chain arriving {{\ntype filter hook prerouting priority 0\njump cut\n}}\n\
         chain leaving {{\ntype filter hook output priority 0\n\
         ip saddr {CLIENTS} jump cut\n}}\n}}\n",
        pairs.join(", ")
    )
}

/// Rules that answer every packet from another machine with a TCP reset.
fn resets(table: &str) -> String {
    format!(
        "table {table} {{\nchain arriving {{\ntype filter hook input priority 0\n\
         iifname \"eth0\" tcp flags & rst == 0 counter reject with tcp reset\n}}\n}}\n"
    )
}

/// The number of packets in a listing of rules.
fn counted(listing: &str) -> u64 {
    let after = listing.split("counter packets ").skip(1);
    after.filter_map(|rest| rest.split_whitespace().next()?.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(kind: FaultKind, targets: &[u32], all: &[u32]) -> Vec<String> {
        let last = |ip: Ipv4Addr| u32::from(ip.octets()[3]);
        let mut directions: Vec<_> = directions(kind, targets, all)
            .into_iter()
            .map(|(from, to)| format!("{}-{}", last(from), last(to)))
            .collect();
        directions.sort_unstable();
        directions
    }

    #[test]
    fn each_kind_blocks_its_directions() {
        let all = [1, 2, 3];
        let of = |kind| named(kind, &[2], &all).join(" ");
        assert_eq!(of(FaultKind::OneWayOut), "12-11 12-13");
        assert_eq!(of(FaultKind::OneWayIn), "11-12 13-12");
        assert_eq!(of(FaultKind::Partition), "11-12 12-11 12-13 13-12");
        assert_eq!(of(FaultKind::RouterCut), "12-200 200-12");
        assert_eq!(of(FaultKind::Isolate), "1-12 11-12 12-1 12-11 12-13 12-200 13-12 200-12");
        // 2 and 1 cannot reach each other; 3 reaches both.
        assert_eq!(of(FaultKind::Bridge), "11-12 12-11");
    }

    #[test]
    fn a_bridge_connects_two_halves_through_one_node() {
        let directions = named(FaultKind::Bridge, &[4], &[1, 2, 3, 4, 5]);
        let expected = ["11-12", "11-13", "12-11", "12-14", "13-11", "13-14", "14-12", "14-13"];
        assert_eq!(directions, expected, "4 and 1 on one side, 2 and 3 on the other");
    }

    #[test]
    fn a_star_connects_all_nodes_through_one_that_is_no_target() {
        let directions = named(FaultKind::Star, &[4], &[1, 2, 3, 4]);
        assert_eq!(
            directions,
            ["11-12", "11-14", "12-11", "12-14", "14-11", "14-12"],
            "3 reaches all"
        );
    }

    #[test]
    fn targets_stay_connected_to_each_other() {
        let directions = named(FaultKind::Partition, &[1, 2], &[1, 2, 3]);
        assert_eq!(directions, ["11-13", "12-13", "13-11", "13-12"]);
    }

    #[test]
    fn packets_are_counted_over_all_rules() {
        let listing = "ip saddr x counter packets 12 bytes 720 drop\ncounter packets 3 bytes 1";
        assert_eq!(counted(listing), 15);
        assert_eq!(counted("nothing"), 0);
    }
}
