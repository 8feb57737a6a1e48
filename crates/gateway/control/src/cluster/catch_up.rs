//! Reports the replicas that their leader considers behind, and those that are not gaining.

use std::time::Duration;

use ranch_api::admin::{CatchUp, Check, Cluster};
use ranch_proto::ReplicaId;
use ranch_proto::schema::{self, GroupStatus};

use super::{StatusReplies, report_on_node, roughly};

const TOO_SLOW: &str = "its disk or link is too slow, and every write would wait for its vote";

/// Checks a group's members. The replica that a move is `adding` is a problem only if it is stuck.
pub(super) fn check(
    name: &str,
    leader: &GroupStatus,
    adding: u64,
    replies: &StatusReplies,
    cluster: &mut Cluster,
) -> Vec<CatchUp> {
    let mut all = Vec::new();
    for member in &leader.catch_ups {
        let node = ReplicaId(member.replica).node();
        // A node that does not answer is reported once, not for each of its replicas.
        let Some(Some(reply)) = replies.get(&node) else { continue };
        let replica = format!("node {node}'s replica of {name}");
        // Also while it is stuck, so that an alert outlasts short bursts of progress.
        if member.replica != adding {
            report_on_node(
                cluster,
                Check::REPLICA_BEHIND,
                node.0,
                format!("{replica} {}", progress(member)),
            );
        }
        if member.stuck {
            let reason = match member.missing_bytes {
                0 if reply.disk.is_some_and(|disk| disk.full) => "its disk is full".to_owned(),
                0 if member.too_slow => TOO_SLOW.to_owned(),
                0 => "it is not gaining on its leader".to_owned(),
                bytes => format!("it needs {} more disk space", mib(bytes)),
            };
            report_on_node(
                cluster,
                Check::REPLICA_STUCK,
                node.0,
                format!("{replica} cannot catch up: {reason}"),
            );
        }
        all.push(CatchUp {
            node: node.0,
            bytes_left: member.left_bytes,
            eta_s: member.remaining_s,
            stuck: member.stuck,
            missing_bytes: member.missing_bytes,
        });
    }
    all
}

fn progress(member: &schema::CatchUp) -> String {
    let state = if member.stuck { "is behind" } else { "is catching up" };
    match (member.left_bytes.map(mib), member.remaining_s.map(Duration::from_secs)) {
        (Some(left), Some(time)) => format!("{state}: {left} left, about {}", roughly(time)),
        (Some(left), None) => format!("{state}: {left} left"),
        (None, _) => state.to_owned(),
    }
}

pub fn mib(bytes: u64) -> String {
    format!("{} MiB", bytes.div_ceil(1 << 20))
}
