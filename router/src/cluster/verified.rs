//! Reports divergent replicas and wrong counts as a problem, according to the leaders' comparisons.

use ranch_proto::schema::{GroupStatus, ReplicaHash, verify_result::Verdict};
use ranch_proto::{GroupId, ReplicaId};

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
