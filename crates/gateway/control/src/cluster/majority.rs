//! Reports groups whose majority has been gone for so long that the operator should know about
//! `ranch recover`. The nodes measure the time, so the first request for the status gets it right.

use std::collections::BTreeSet;

use ranch_api::admin::{Check, Cluster, Shard};
use ranch_proto::schema::NodeRecord;
use ranch_proto::{Directory, GroupId, NodeId};

use super::voters::Voters;
use super::{StatusReplies, listed, statuses_of};

/// Time after which a replica counts as gone, in milliseconds. Elections and restarts take less.
pub(super) const GONE_AFTER_MS: u64 = 15_000;

pub(super) fn check(
    directory: &Directory,
    replies: &StatusReplies,
    now_ms: u64,
    cluster: &mut Cluster,
) {
    // A certificate from a CA may only have expired. A machine key changes with a new disk.
    let has_key = |node| directory.nodes.get(&node).is_some_and(|it| !it.machine_key.is_empty());
    let is_gone = |node: NodeId, voters: Option<&Voters<'_>>| {
        (has_key(node) || !cluster.is_unknown(node.0))
            && gone_for_ms(replies, node, voters, now_ms) >= GONE_AFTER_MS
    };
    let (mut groups, mut gone) = (Vec::new(), BTreeSet::new());
    let is_leaderless = |group: &&Shard| group.leader.is_none();
    for group in cluster.meta.iter().chain(&cluster.shards).filter(is_leaderless) {
        let voters = Voters::of(directory, replies, GroupId(group.id));
        let missing = voters.nodes.iter().copied().filter(|node| is_gone(*node, Some(&voters)));
        let missing: Vec<_> = missing.collect();
        if !missing.is_empty() && missing.len() * 2 >= voters.nodes.len() {
            groups.push(group.id);
            gone.extend(missing);
        }
    }
    let subject = match groups[..] {
        [] => return,
        [0, ..] => "the meta group".to_owned(),
        [id] => format!("shard {id}"),
        _ => format!("shards {}", listed(&groups)),
    };
    // A recovery waits for every node that it does not declare lost, even for one without a vote.
    let lost: Vec<_> = directory.nodes.values().filter(|it| is_gone(NodeId(it.id), None)).collect();
    let survivor = (groups[0] == GroupId::META.0).then(|| most_advanced(directory, replies));
    let advice = advice(survivor, &lost, replies, cluster);
    let names = gone.iter().filter_map(|node| directory.nodes.get(node)).map(|node| &node.name);
    let (names, seconds) = (listed(&names.collect::<Vec<_>>()), GONE_AFTER_MS / 1_000);
    cluster.report(
        Check::MAJORITY_LOST,
        format!(
            "the majority of {subject} has been gone for more than {seconds} s, with the replicas \
             on {names}; {advice}"
        ),
    );
}

/// The name of the running node with the newest cluster metadata, or a placeholder.
fn most_advanced<'a>(directory: &'a Directory, replies: &StatusReplies) -> &'a str {
    let logs = statuses_of(replies, GroupId::META).filter(|(_, it)| !it.voters.is_empty());
    let newest = logs.max_by_key(|(_, status)| status.last_index);
    newest.and_then(|(node, _)| directory.nodes.get(&node)).map_or("NAME", |it| it.name.as_str())
}

/// The command that plans the recovery. `survivor` is set if the meta group has no majority.
fn advice(
    survivor: Option<&str>,
    lost: &[&NodeRecord],
    replies: &StatusReplies,
    cluster: &Cluster,
) -> String {
    let names = |matches: &dyn Fn(NodeId) -> bool| -> Vec<&str> {
        lost.iter().filter(|it| matches(NodeId(it.id))).map(|it| it.name.as_str()).collect()
    };
    let (all, mut stopped) = (names(&|_| true).join(","), names(&|id| cluster.is_unknown(id.0)));
    let empty = names(&|id| matches!(replies.get(&id), Some(Some(_))));
    // This form finds the silent nodes by itself.
    if survivor.is_some() && empty.is_empty() && stopped.is_empty() {
        let command = "`ranch recover --name NAME` on a stopped survivor";
        return format!("{command} shows what a recovery would lose");
    }
    let mut command = "ranch recover".to_owned();
    if let Some(name) = survivor {
        command = format!("{command} --name {name}");
        stopped.push(name);
    }
    if !all.is_empty() {
        command = format!("{command} --lost {all}");
    }
    let place = survivor.map_or_default(|name| format!(" on the machine of {name}"));
    let mut advice = format!("`{command}`{place} shows what a recovery would lose");
    if !stopped.is_empty() {
        advice = format!("{advice}, after you stop {}", listed(&stopped));
    }
    if !empty.is_empty() {
        advice = format!("{advice}. Running without data: {}", listed(&empty));
    }
    advice
}

/// For how long a node has been silent, or has been running without any data, or without its
/// replica among `voters`.
fn gone_for_ms(
    replies: &StatusReplies,
    node: NodeId,
    voters: Option<&Voters<'_>>,
    now_ms: u64,
) -> u64 {
    let Some(Some(reply)) = replies.get(&node) else {
        // Another node may still hear from a node that this router cannot reach.
        let silences = replies.values().flatten().filter_map(|it| it.silence_ms.get(&node.0));
        return silences.min().copied().unwrap_or(0);
    };
    // A starting node may not have opened its replicas yet.
    let lacks_log =
        |voters: &Voters<'_>| voters.replica_on(reply).is_none_or(|it| it.voters.is_empty());
    let lacks_replica = !reply.starting && voters.is_some_and(lacks_log);
    if reply.lacks_data || lacks_replica { now_ms.saturating_sub(reply.started_ms) } else { 0 }
}
