//! Reports divergent replicas and wrong counts as a problem, according to the leaders' comparisons.
//! Warns if these are overdue.

use std::time::Duration;

use ranch_proto::schema::{GroupStatus, ReplicaHash, verify_result::Verdict};
use ranch_proto::{GroupId, ReplicaId};

use super::{StatusReplies, roughly, statuses_of};

/// A comparison is overdue after this many periods, plus [`GRACE_MS`].
const OVERDUE_PERIODS: u64 = 3;
const GRACE_MS: u64 = 120_000;

/// Describes a comparison that is overdue for a whole group, or for a replica whose node has been
/// running long enough to take part.
pub(super) fn overdue(id: GroupId, replies: &StatusReplies, now_ms: u64) -> Option<String> {
    let reply = |node| replies.get(&node).and_then(Option::as_ref);
    let replicas = || statuses_of(replies, id).filter_map(|(node, it)| Some((reply(node)?, it)));
    let period_ms = replicas().map(|(node, _)| node.verify_period_ms).max().filter(|ms| *ms > 0)?;
    let limit_ms = period_ms * OVERDUE_PERIODS + GRACE_MS;
    let newest_ms = replicas().map(|(_, status)| status.unverified_ms).min()?;
    let (what, age_ms) = if newest_ms > limit_ms {
        (name(id), newest_ms)
    } else {
        let (node, status) = replicas().find(|(node, status)| {
            status.unverified_ms.min(now_ms.saturating_sub(node.started_ms)) > limit_ms
        })?;
        (format!("node {}'s replica of {}", node.node, name(id)), status.unverified_ms)
    };
    let [age, period] = [age_ms, period_ms].map(|ms| roughly(Duration::from_millis(ms)));
    Some(format!("{what} has not been verified for {age}, although that is due every {period}"))
}

/// Describes the divergence of a group's replicas, if the latest comparison found one and it still
/// applies.
pub(super) fn problem<'a>(
    name: &str,
    members: &[ReplicaId],
    statuses: impl Iterator<Item = &'a GroupStatus>,
) -> Option<String> {
    let last = statuses.filter_map(|status| status.verified.as_ref());
    let last = last.max_by_key(|verified| verified.at_ms)?;
    if last.verdict() != Verdict::Divergent {
        return last.miscounted.first().map(|problem| {
            format!(
                "the counts of parts in {name} are wrong ({problem}): see \
                 \"Wrong counts of parts\" in docs/how-to/troubleshooting.md"
            )
        });
    }
    let index = last.index;
    if last.majority.is_empty() {
        return Some(format!(
            "the replicas of {name} differ at entry {index}, and no majority of them agrees: see \
             \"Replicas that differ\" in docs/how-to/troubleshooting.md"
        ));
    }
    let divergent = |one: &&ReplicaHash| !one.hash.is_empty() && one.hash != last.majority;
    let divergent = last.replicas.iter().filter(divergent).map(|one| ReplicaId(one.replica));
    // Replicas that have been replaced do not matter. Without a leader, the members are unknown.
    let left = divergent.filter(|one| members.is_empty() || members.contains(one));
    let left: Vec<_> = left.map(|one| format!("node {}'s", one.node())).collect();
    (!left.is_empty()).then(|| {
        format!(
            "the replicas of {name} differ at entry {index}: {} differs from the majority. It \
             serves no requests, and is replaced as soon as the others can serve without it",
            left.join(" and ")
        )
    })
}

/// The name of a group in a problem.
pub(super) fn name(id: GroupId) -> String {
    if id == GroupId::META { "the meta group".to_owned() } else { format!("shard {id}") }
}
