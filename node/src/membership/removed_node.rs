//! Finds out that the ranch continues without this node: it was removed while it was away, or the
//! machines at the addresses it knows belong to another ranch.
//!
//! Nobody connects to a node that is not a member, and it may keep believing in its last leader. So
//! the node probes the others in turn, and all of them while it knows no leader.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_proto::NodeId;
use ranch_proto::schema::{ProbeReply, ProbeRequest};
use ranch_proto::versions::SupportedVersions;

use crate::error::NodeError;
use crate::replicas::Replicas;

/// Time between two rounds of probes.
const INTERVAL: Duration = Duration::from_secs(2);
/// Maximum time for which a removed node continues in order to delete its replicas. No node needs
/// the data that remains after that.
pub(crate) const CLEARING_MAX: Duration = Duration::from_secs(10);
/// Time between two checks whether replicas are left.
const CLEARING_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum wait for the answer to a probe.
const PROBE_MAX: Duration = Duration::from_millis(700);

/// Returns when this node must stop, with the reason.
pub(crate) async fn watch(replicas: Arc<Replicas>) -> NodeError {
    let mut turn = fastrand::usize(..);
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(meta) = replicas.meta() else { continue };
        let mut peers = replicas.context.links.peers();
        // Without a connection this node only remembers a leader.
        let is_connected = peers.iter().any(|(node, _)| replicas.is_connected(*node));
        let has_leader = is_connected && meta.core().leader().1.is_some();
        if has_leader && !peers.is_empty() {
            peers.sort();
            turn = turn.wrapping_add(1);
            peers = vec![peers.swap_remove(turn % peers.len())];
        }
        let probes = peers.into_iter().map(|(node, addr)| {
            let replicas = &replicas;
            async move { probe(replicas, node).await.map(|reply| (addr, reply)) }
        });
        let replies: Vec<_> = join_all(probes).await.into_iter().flatten().collect();
        if let Some(reason) = reason_to_stop(&replicas, &replies, has_leader) {
            if matches!(reason, NodeError::Removed { .. }) {
                wait_until_cleared(&replicas).await;
            }
            return reason;
        }
    }
}

/// Waits for the placement loop to delete the replicas that this node still has.
async fn wait_until_cleared(replicas: &Replicas) {
    let give_up = Instant::now() + CLEARING_MAX;
    while !replicas.is_cleared() && Instant::now() < give_up {
        tokio::time::sleep(CLEARING_INTERVAL).await;
    }
}

async fn probe(replicas: &Replicas, node: NodeId) -> Option<ProbeReply> {
    let probe = async {
        let mut client = replicas.context.links.client(node).await.ok()?;
        client.probe(ProbeRequest { node: replicas.context.node.0 }).await.ok()
    };
    let reply = tokio::time::timeout(PROBE_MAX, probe).await.ok().flatten();
    reply.map(tonic::Response::into_inner)
}

fn reason_to_stop(
    replicas: &Replicas,
    replies: &[(String, ProbeReply)],
    has_leader: bool,
) -> Option<NodeError> {
    let ours = replicas.context.links.options().cluster_id.read().clone();
    let is_foreign = |reply: &ProbeReply| {
        !ours.is_empty() && !reply.cluster_id.is_empty() && reply.cluster_id != ours
    };
    let mut known = replies.iter().filter(|(_, reply)| !is_foreign(reply));
    if known.any(|(_, reply)| reply.removed) {
        return Some(NodeError::Removed { id: replicas.context.node });
    }
    // While the ranch has a leader, a foreign machine among the peers does not concern this node.
    let (addr, _) = replies.first().filter(|_| !has_leader)?;
    if let Some(reason) = no_common_protocol(replies) {
        return Some(NodeError::Refused { reason });
    }
    replies.iter().all(|(_, reply)| is_foreign(reply)).then(|| NodeError::Refused {
        reason: format!(
            "the data directory is of one ranch, and the machine at {addr} of another: correct \
             the addresses in ranch.toml, or move the data directory away to join as a new machine"
        ),
    })
}

/// Why this node shares no protocol version with any machine that answers. `None` if it shares one
/// with some.
fn no_common_protocol(replies: &[(String, ProbeReply)]) -> Option<String> {
    let errors = replies.iter().map(|(addr, reply)| {
        let theirs = SupportedVersions::from_wire(reply.versions.as_ref());
        SupportedVersions::ours().negotiate(theirs, &format!("at {addr}")).err()
    });
    let errors: Option<Vec<_>> = errors.collect();
    errors?.first().map(ToString::to_string)
}
