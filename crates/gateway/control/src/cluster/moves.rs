//! Progress of the moves of replicas, with an estimate of the remaining time.

use ranch_api::admin::{Moves, Moving};
use ranch_proto::schema::{GroupStatus, NodeRecord, ShardRecord};
use ranch_proto::{Directory, ReplicaId};

use super::StatusReplies;

/// The duty of a node.
pub(super) fn duty(directory: &Directory, node: &NodeRecord) -> &'static str {
    // A node is marked as lost before any replica has moved, even if none can.
    let has_replica = |shard: &ShardRecord| shard.nodes().iter().any(|it| it.0 == node.id);
    let is_replaced = node.lost && !directory.shards.values().any(has_replica);
    match (node.leaving, node.draining, is_replaced) {
        (true, ..) => "leaving",
        (_, true, _) => "draining",
        (.., true) => "replaced",
        _ => "serving",
    }
}

/// The move of one of a shard's replicas, according to the leader.
pub(super) fn moving(shard: &ShardRecord, leader: Option<&GroupStatus>) -> Option<Moving> {
    if shard.move_ms == 0 {
        return None;
    }
    let node = |replica: u64| (replica != 0).then(|| ReplicaId(replica).node().0);
    let total_bytes = leader.map_or(0, |leader| leader.bytes);
    let (sent_bytes, _) = sent(shard, leader);
    let (to, from) = (node(shard.adding), node(shard.removing));
    Some(Moving { to, from, sent_bytes, total_bytes })
}

/// Bytes copied to a new replica, and the time this has taken in milliseconds. Counts all bytes as
/// copied once the new replica keeps up with the others.
fn sent(shard: &ShardRecord, leader: Option<&GroupStatus>) -> (u64, u64) {
    let Some(leader) = leader else { return (0, 0) };
    if let Some(sending) = leader.sending.iter().find(|sending| sending.to == shard.adding) {
        return (sending.sent.min(leader.bytes), sending.elapsed_ms);
    }
    let matched = leader.progress.iter().find(|progress| progress.replica == shard.adding);
    let is_there = shard.adding == 0 || matched.is_some_and(|progress| progress.matched > 0);
    (if is_there { leader.bytes } else { 0 }, 0)
}

/// The sum of all moves; `None` if there is none.
pub(super) fn summarize(directory: &Directory, replies: &StatusReplies) -> Option<Moves> {
    let mut moves = Moves::default();
    // Bytes per second, over all moves.
    let mut rate = 0.0;
    for (id, shard) in &directory.shards {
        let leader = replies.values().flatten().flat_map(|reply| &reply.groups);
        let leader = leader.filter(|group| group.group == id.0 && group.state == "leader");
        let leader = leader.max_by_key(|group| group.term);
        let bytes = leader.map_or(0, |leader| leader.bytes);
        let here: Vec<u32> = shard.replicas.iter().map(|r| ReplicaId(*r).node().0).collect();
        let coming = |node: &&u32| !here.contains(node);
        let mut waiting = shard.goal.iter().filter(coming).count();
        let goal = if shard.goal.is_empty() { shard.replicas.len() } else { shard.goal.len() };
        moves.wanted += goal as u64;
        moves.placed += (goal - waiting) as u64;
        if shard.move_ms != 0 {
            moves.running += 1;
            waiting = waiting.saturating_sub(usize::from(shard.adding != 0));
            let (sent, ms) = sent(shard, leader);
            moves.bytes_left += bytes.saturating_sub(sent);
            if ms > 0 {
                rate += sent as f64 * 1_000.0 / ms as f64;
            }
        }
        let is_removing = shard.move_ms != 0 && shard.adding == 0;
        moves.waiting += here.len().saturating_sub(goal + usize::from(is_removing)) as u64;
        moves.waiting += waiting as u64;
        moves.bytes_left += bytes * waiting as u64;
    }
    if moves.running + moves.waiting == 0 {
        return None;
    }
    #[allow(clippy::cast_sign_loss)] // neither is below 0
    let eta = (rate > 0.0).then(|| (moves.bytes_left as f64 / rate).ceil() as u64);
    moves.eta_s = eta;
    Some(moves)
}
