//! Notes about the number of shards: that the cluster has raised it, or that it limits capacity.

use ranch_placement::{adds_shards, available_nodes};
use ranch_proto::Directory;
use ranch_router::toolkit::date;

use super::{StatusReplies, tenant_moves};

/// Time for which added shards are announced, in milliseconds.
const ANNOUNCED_MS: u64 = 7 * 86_400_000;

pub(super) fn note(directory: &Directory, replies: &StatusReplies, now_ms: u64) -> Option<String> {
    let sizing = directory.cluster.as_ref()?.sizing.as_ref();
    let (shards, nodes) = (directory.shards.len(), available_nodes(directory).len());
    if nodes > shards.max(tenant_moves::replicas(directory) as usize) {
        let is_planned = adds_shards(directory, replies.values().flatten())
            && sizing.is_some_and(|sizing| nodes > sizing.nodes as usize);
        let remedy = if is_planned {
            "it will add shards when it is healthy and has room for the moves"
        } else {
            "`ranch cluster set --auto-shards on` lets it add shards"
        };
        return Some(format!("the cluster has too few shards to fill {nodes} nodes; {remedy}"));
    }
    let sizing = sizing.filter(|it| it.grown_ms > 0 && now_ms < it.grown_ms + ANNOUNCED_MS)?;
    let at = date::rfc3339(sizing.grown_ms);
    Some(format!("at {at}, the cluster began to grow {}", sizing.note))
}
