//! Updates this node's record in the directory when its address, name, zone or binary has changed
//! since it last ran.
//!
//! Nodes may swap their names or addresses, but the directory assigns each name and address to only
//! one node. So a node whose new name or address belongs to another node waits until that node has
//! announced a new one, and serves meanwhile. Its peers reach it nevertheless: gossip tells them
//! its address.

use std::time::{Duration, Instant};

use bytes::Bytes;
use ranch_config::NodeConfig;
use ranch_proto::directory::Directory;
use ranch_proto::schema::{JoinNode, MetaStatus, NodeRecord, meta_command::Action};
use ranch_proto::versions::{SERVED_MIN, SupportedVersions};
use ranch_proto::{NodeId, ShardError};

use crate::cluster::Cluster;
use crate::error::NodeError;
use crate::membership::claims::{Claim, Claims};
use crate::replicas::proposals::MetaProposer;

/// Time between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Time after the start within which the other nodes should connect and report their names and
/// addresses.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The node gives up if its record is refused for this long and the directory shows no conflict
/// that explains it.
const REFUSED_MAX: Duration = Duration::from_secs(5);

/// The record of a node, as it describes itself.
pub(crate) fn node_record(
    node: &NodeConfig,
    incarnation: u32,
    boot_nonce: Bytes,
    version: &str,
) -> NodeRecord {
    // The meta group admits a node only if this range includes the cluster version.
    let formats = SupportedVersions::ours().opened();
    NodeRecord {
        id: node.id,
        name: node.name.clone(),
        addr: node.addr.clone(),
        zone: node.zone.clone(),
        incarnation,
        boot_nonce,
        version: version.to_owned(),
        format_min: formats.min,
        format_max: formats.max,
        ..NodeRecord::default()
    }
}

/// What this node knows about the name and address that another node claims.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ClaimStatus {
    /// The node is not connected.
    Disconnected,
    /// The node has made no claim yet.
    Unknown,
    Claimed(Claim),
}

/// Keeps this node's record in the directory up to date. Returns only when the ranch refuses the
/// record permanently.
pub(crate) async fn announce(
    cluster: &Cluster,
    claims: &Claims,
    proposer: &MetaProposer,
    record: NodeRecord,
) -> NodeError {
    let mut epochs = cluster.feed.epochs();
    let (started, mut refused_since) = (Instant::now(), None);
    loop {
        let update = {
            let directory = cluster.directory();
            next_update(&directory, &record, |node| claim_status(cluster, claims, node, started))
        };
        let is_waiting = !update.waiting_for.is_empty();
        claims.set_waiting_for(update.waiting_for);
        match update.record {
            Some(record) => match propose(proposer, record).await {
                Some(reason) => {
                    let since = *refused_since.get_or_insert_with(Instant::now);
                    if since.elapsed() >= REFUSED_MAX {
                        return NodeError::Refused { reason };
                    }
                }
                None => refused_since = None,
            },
            // Waiting cannot fail, because the feed lives as long as the node.
            None if !is_waiting => {
                let _ = epochs.changed().await;
                continue;
            }
            None => {}
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Proposes a record. Returns the reason if the ranch refuses it. Other failures are temporary.
async fn propose(proposer: &MetaProposer, record: NodeRecord) -> Option<String> {
    let join = JoinNode { node: Some(record), ..JoinNode::default() };
    match proposer.propose_anywhere(Action::Join(join)).await {
        Ok(result) if result.status() == MetaStatus::MetaInvalid => Some(result.reason),
        Err(ShardError::Invalid { detail }) => Some(detail),
        // `removed_node.rs` finds out whether this node was removed.
        Ok(_) | Err(_) => None,
    }
}

fn claim_status(cluster: &Cluster, claims: &Claims, node: NodeId, started: Instant) -> ClaimStatus {
    if !cluster.is_connected(node) {
        let is_early = started.elapsed() < CONNECT_TIMEOUT;
        return if is_early { ClaimStatus::Unknown } else { ClaimStatus::Disconnected };
    }
    claims.of(node).map_or(ClaimStatus::Unknown, ClaimStatus::Claimed)
}

/// The next step towards a directory that describes this node correctly.
#[derive(Debug, Default, PartialEq)]
struct Update {
    /// The record to propose. `None` if no further field can be updated now.
    record: Option<NodeRecord>,
    /// The conflicts that this node waits for, as messages for the operator.
    waiting_for: Vec<String>,
}

/// Compares the directory with what this node says about itself. If another node still uses the new
/// name or address, the record keeps the old one, so that its other fields can be updated.
fn next_update(
    directory: &Directory,
    wanted: &NodeRecord,
    claim_status: impl Fn(NodeId) -> ClaimStatus,
) -> Update {
    // Before this node is in the directory there is nothing to change.
    let known = directory.nodes.get(&NodeId(wanted.id));
    let Some(known) = known.filter(|known| known.boot_nonce == wanted.boot_nonce) else {
        return Update::default();
    };
    let mut waiting_for = Vec::new();
    let mut record = wanted.clone();
    let others = || directory.nodes.values().filter(|other| other.id != wanted.id);
    if let Some(other) = others().find(|other| other.name == wanted.name)
        && let Some(why) = conflict(directory, other, claim_status(NodeId(other.id)), |claim| {
            claim.name == wanted.name
        })
    {
        waiting_for.push(format!("its name {}: {why}", wanted.name));
        record.name.clone_from(&known.name);
    }
    if let Some(other) = others().find(|other| other.addr == wanted.addr)
        && let Some(why) = conflict(directory, other, claim_status(NodeId(other.id)), |claim| {
            claim.addr == wanted.addr
        })
    {
        waiting_for.push(format!("its address {}: {why}", wanted.addr));
        record.addr.clone_from(&known.addr);
    }
    let announced = |node: &NodeRecord| {
        let NodeRecord { name, addr, zone, version, .. } = node.clone();
        (name, addr, zone, version, node.format_min, node.format_max)
    };
    // An old cluster drops these fields, so the node would announce them again and again.
    let has_new_key = directory.has_machine_keys()
        && (known.machine_key != record.machine_key || known.router_url != record.router_url);
    let is_changed = has_new_key || announced(known) != announced(&record);
    Update { record: is_changed.then_some(record), waiting_for }
}

/// Why this node cannot yet have a name or address that the directory gives to another node.
fn conflict(
    directory: &Directory,
    other: &NodeRecord,
    status: ClaimStatus,
    is_same: impl Fn(&Claim) -> bool,
) -> Option<String> {
    let NodeRecord { id, name, .. } = other;
    match status {
        ClaimStatus::Claimed(claim) if is_same(&claim) => Some(format!(
            "node {id} ({name}) uses the same; give one of them another one in ranch.toml"
        )),
        // The meta group of the first release refuses an exchange.
        _ if directory.awaits_upgrade() => Some(format!(
            "the directory gives it to node {id} ({name}) until that has another one, or until \
             the ranch is at cluster version {SERVED_MIN}"
        )),
        ClaimStatus::Unknown => {
            Some(format!("node {id} ({name}) has not said whether it still uses it"))
        }
        ClaimStatus::Disconnected | ClaimStatus::Claimed(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::{ClusterRecord, Record, record};

    use super::*;

    fn node(id: u32, name: &str, addr: &str) -> NodeRecord {
        let (name, addr) = (name.to_owned(), addr.to_owned());
        NodeRecord {
            id,
            name,
            addr,
            boot_nonce: vec![id as u8; 16].into(),
            ..NodeRecord::default()
        }
    }

    fn directory(version: u32) -> Directory {
        let mut directory = Directory::default();
        let cluster = ClusterRecord { version, ..ClusterRecord::default() };
        let nodes = [node(1, "a", "A"), node(2, "b", "B")].map(record::Entity::Node);
        for entity in nodes.into_iter().chain([record::Entity::Cluster(cluster)]) {
            directory.apply(Record { entity: Some(entity), removed: false });
        }
        directory
    }

    fn claims(name: &str, addr: &str) -> ClaimStatus {
        ClaimStatus::Claimed(Claim { name: name.to_owned(), addr: addr.to_owned() })
    }

    #[test]
    fn takes_a_name_and_address_that_another_node_no_longer_uses() {
        let (directory, exchanged) = (directory(SERVED_MIN), node(1, "b", "B"));
        for status in [claims("a", "A"), ClaimStatus::Disconnected] {
            let update = next_update(&directory, &exchanged, |_| status.clone());
            let wanted = Update { record: Some(exchanged.clone()), waiting_for: Vec::new() };
            assert_eq!(update, wanted, "{status:?}");
        }
        let disconnected = |_| ClaimStatus::Disconnected;
        let unchanged = next_update(&directory, &node(1, "a", "A"), disconnected);
        assert_eq!(unchanged, Update::default());
        let other = NodeRecord { boot_nonce: vec![9; 16].into(), ..exchanged };
        let update = next_update(&directory, &other, disconnected);
        assert_eq!(update, Update::default(), "the record is of another incarnation");
    }

    #[test]
    fn waits_for_a_name_that_another_node_uses_and_updates_the_rest() {
        let wanted = NodeRecord { version: "2".to_owned(), ..node(1, "b", "C") };
        let announced = NodeRecord { name: "a".to_owned(), ..wanted.clone() };
        for (version, status, words) in [
            (
                SERVED_MIN,
                claims("b", "B"),
                "its name b: node 2 (b) uses the same; give one of them another",
            ),
            (SERVED_MIN, ClaimStatus::Unknown, "its name b: node 2 (b) has not said whether"),
            (
                2,
                ClaimStatus::Disconnected,
                "its name b: the directory gives it to node 2 (b) until",
            ),
        ] {
            let update = next_update(&directory(version), &wanted, |_| status.clone());
            assert_eq!(update.record.as_ref(), Some(&announced), "{status:?}");
            let waiting_for = update.waiting_for;
            assert!(waiting_for.len() == 1 && waiting_for[0].starts_with(words), "{waiting_for:?}");
        }
    }
}
