//! The backlogs of replicas: entries that are committed, but not applied yet. A replica with a
//! backlog has a complete log, but would have to apply it before it could serve as a leader.

use ranch_api::admin::Backlog;
use ranch_proto::NodeId;
use ranch_proto::schema::GroupStatus;

/// A replica that has been applying entries late for this long is reported as a problem, in
/// milliseconds. The number of entries would be a poor measure, because entries differ in size.
const LATE_MS_MAX: u64 = 3_000;

/// The backlog of a replica, if its node reports one.
pub(super) fn of_replica((node, status): (NodeId, &GroupStatus)) -> Option<Backlog> {
    Some(Backlog { node: node.0, entries: status.backlog?, late_ms: status.late_ms })
}

pub(super) fn problem(group_name: &str, backlog: &Backlog) -> Option<String> {
    let Backlog { node, entries, late_ms } = *backlog;
    (entries > 0 && late_ms >= LATE_MS_MAX).then(|| {
        format!(
            "node {node} has been applying the log of {group_name} late for {} s, with a backlog \
             of {entries} entries; check its disk and processors with `ranch doctor`",
            late_ms / 1_000
        )
    })
}
