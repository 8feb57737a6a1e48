//! Slow links: packets are delayed, reordered and duplicated.

use std::net::Ipv4Addr;

use super::Injection;
use crate::error::HarnessError;
use crate::ranch::Ranch;
use crate::tool;
use crate::world::network::{CLIENTS, ROUTER, ROUTER_NAME, node_ip, node_name};
use crate::world::relay::Slowness;

/// The number of links that are never healed. Faults are numbered from 1.
const PERMANENT: usize = 0;

#[derive(Debug)]
pub struct SlowLinks {
    number: usize,
    pairs: Vec<(Machine, Machine)>,
}

/// Name and address of a machine.
type Machine = (String, Ipv4Addr);

impl SlowLinks {
    /// Slows the links between the nodes and all other machines, including the router.
    pub fn begin(injection: Injection<'_>, ranch: &Ranch) -> Result<Self, HarnessError> {
        let Injection { spec, nodes, number } = injection;
        let links = Self { number, pairs: pairs(nodes, &ranch.node_ids()) };
        links.slow(spec.slowness(), ranch)?;
        Ok(links)
    }

    /// Slows the link between two nodes for the whole run.
    pub fn for_good(
        nodes: [u32; 2],
        slowness: Slowness,
        ranch: &Ranch,
    ) -> Result<(), HarnessError> {
        Self { number: PERMANENT, pairs: vec![nodes.map(node).into()] }.slow(slowness, ranch)
    }

    fn slow(&self, slowness: Slowness, ranch: &Ranch) -> Result<(), HarnessError> {
        let addresses: Vec<_> = self.pairs.iter().map(|(one, other)| (one.1, other.1)).collect();
        ranch.relay()?.slow(self.number, &addresses, slowness);
        self.route("replace", ranch)
    }

    /// Restores the links. Returns the number of delayed packets.
    pub fn heal(&self, ranch: &Ranch) -> Result<u64, HarnessError> {
        self.route("delete", ranch)?;
        Ok(ranch.relay()?.heal(self.number))
    }

    fn route(&self, verb: &str, ranch: &Ranch) -> Result<(), HarnessError> {
        let network = ranch.network()?;
        let via = CLIENTS.to_string();
        let both = |(one, other): &(Machine, Machine)| {
            [(one.0.clone(), other.1), (other.0.clone(), one.1)]
        };
        for (name, to) in self.pairs.iter().flat_map(both) {
            let mut words = network.on(&name);
            let to = to.to_string();
            words.extend(["ip", "route", verb, &to, "via", &via].map(str::to_owned));
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            tool::run(words[0], &words[1..])?;
        }
        Ok(())
    }
}

fn node(id: u32) -> Machine {
    (node_name(id), node_ip(id))
}

/// Pairs each target once with each other machine.
fn pairs(targets: &[u32], all: &[u32]) -> Vec<(Machine, Machine)> {
    let router = || (ROUTER_NAME.to_owned(), ROUTER);
    let mut pairs = Vec::new();
    for (at, &target) in targets.iter().enumerate() {
        let others = all.iter().filter(|other| !targets[..=at].contains(other));
        pairs.extend(others.map(|other| (node(target), node(*other))));
        pairs.push((node(target), router()));
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_link_of_a_target_is_listed_once() {
        let named = |targets: &[u32]| {
            let pairs = pairs(targets, &[1, 2, 3]);
            pairs.iter().map(|((a, _), (b, _))| format!("{a}-{b}")).collect::<Vec<_>>()
        };
        assert_eq!(named(&[2]), ["node2-node1", "node2-node3", "node2-router"]);
        assert_eq!(named(&[1, 2, 3]).len(), 6, "three between nodes, three to the router");
    }
}
