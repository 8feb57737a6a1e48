//! Reports members whose node runs without its router. A router may follow any node, so all nodes
//! must agree. They measure the time, so the first request for the status gets it right.

use ranch_api::admin::{Check, Cluster};
use ranch_proto::{Directory, NodeId};

use super::{StatusReplies, node_subject};

/// Time in which the routers of a silent node switch to another, in milliseconds.
const SWITCH_MS: u64 = 60_000;

pub(super) fn check(directory: &Directory, replies: &StatusReplies, cluster: &mut Cluster) {
    // A router with a certificate from a CA could be on any machine.
    let mut keys = cluster.routers.iter().filter_map(|router| router.certificate.as_deref());
    if keys.any(|key| directory.owner_of_machine_key(key).is_none()) {
        return;
    }
    for (id, record) in &directory.nodes {
        let is_expected = matches!(replies.get(id), Some(Some(_)))
            && !directory.is_draining(*id)
            && !directory.is_revoked_machine(&record.machine_key);
        if is_expected && is_absent(replies, *id) {
            let node = node_subject(record.id, &record.name);
            let message = format!("the router of {node} has been disconnected for over a minute");
            cluster.report_about(Check::ROUTER_DOWN, &node, message);
        }
    }
}

/// Whether a member's router follows no node.
fn is_absent(replies: &StatusReplies, member: NodeId) -> bool {
    let is_gone = |node: NodeId| {
        let silences = replies.values().flatten().filter_map(|it| it.silence_ms.get(&node.0));
        silences.min().is_some_and(|ms| *ms >= SWITCH_MS)
    };
    replies.iter().all(|(node, reply)| match reply {
        Some(reply) => reply.absent_routers.contains(&member.0),
        None => is_gone(*node),
    })
}
