//! Host name faults. The world has its own hosts file, which stands in for a DNS server.
//!
//! The cluster must become healthy while such a fault lasts, because real ones can last for good.

use std::net::Ipv4Addr;

use super::{FaultKind, Injection};
use crate::error::HarnessError;
use crate::nemesis::is_healthy;
use crate::ranch::{Ranch, START_LIMIT};
use crate::tool;
use crate::world::network::{NODES_MAX, Network, node_ip, node_name};

/// Both files are in the world's private `/run`.
const HOSTS: &str = "/run/hosts";
const SWITCH: &str = "/run/nsswitch.conf";

/// Gives the world's nodes their host names.
pub fn prepare(network: Network) -> Result<(), HarnessError> {
    publish(&network.nodes(), &[])?;
    std::fs::write(SWITCH, "hosts: files\n").map_err(HarnessError::io("writing nsswitch.conf"))?;
    tool::run("mount", &["--bind", SWITCH, "/etc/nsswitch.conf"])?;
    tool::run("mount", &["--bind", HOSTS, "/etc/hosts"]).map(drop)
}

#[derive(Debug)]
pub struct NameFault {
    /// The nodes that have their second address.
    moved: Vec<u32>,
}

impl NameFault {
    pub fn begin(injection: Injection<'_>, ranch: &mut Ranch) -> Result<Self, HarnessError> {
        let Injection { spec, nodes, .. } = injection;
        if spec.kind == FaultKind::DnsDown {
            publish(&[], &[])?;
            for &node in nodes {
                ranch.node(node)?.kill()?;
                ranch.node(node)?.start()?;
            }
            return Ok(Self { moved: Vec::new() });
        }
        nodes.iter().try_for_each(|node| set_address(*node, second_ip(*node)))?;
        publish(&ranch.network()?.nodes(), nodes)?;
        Ok(Self { moved: nodes.to_vec() })
    }

    /// Waits until the cluster is healthy, and then restores all names and addresses.
    pub async fn heal(self, ranch: &Ranch) -> Result<(), HarnessError> {
        ranch.wait_cluster("the nodes to find each other", START_LIMIT, is_healthy).await?;
        self.moved.iter().try_for_each(|node| set_address(*node, node_ip(*node)))?;
        publish(&ranch.network()?.nodes(), &[])
    }
}

fn second_ip(node: u32) -> Ipv4Addr {
    node_ip(NODES_MAX + node)
}

fn set_address(node: u32, ip: Ipv4Addr) -> Result<(), HarnessError> {
    let batch = format!("address flush dev eth0\naddress add {ip}/24 dev eth0\n");
    tool::feed("ip", &["-netns", &node_name(node), "-batch", "-"], &batch).map(drop)
}

/// Makes exactly the names of `nodes` resolve.
fn publish(nodes: &[u32], moved: &[u32]) -> Result<(), HarnessError> {
    let line = |&node: &u32| {
        let ip = if moved.contains(&node) { second_ip(node) } else { node_ip(node) };
        format!("{ip} {}\n", node_name(node))
    };
    let text = nodes.iter().map(line).collect::<Vec<_>>().concat();
    std::fs::write(HOSTS, text).map_err(HarnessError::io("writing the hosts file"))
}
