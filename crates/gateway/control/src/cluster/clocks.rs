//! Reports the machines whose clocks differ from the time that the cluster uses.

use std::time::Duration;

use ranch_api::admin::{Check, Cluster};
use ranch_platform::agreed_time::{self, WRONG_MS};
use ranch_proto::Directory;

use super::{StatusReplies, node_subject, roughly};

/// Any node's measurement counts, because two nodes that drift apart each keep their own time.
pub(super) fn check(directory: &Directory, replies: &StatusReplies, cluster: &mut Cluster) {
    let answers = || replies.values().flatten();
    let error_of = |node| {
        let errors = answers().filter_map(|reply| reply.clock_errors_ms.get(&node).copied());
        describe(errors.max_by_key(|ms| ms.unsigned_abs())?)
    };
    let wrong: Vec<_> = directory
        .nodes
        .values()
        .filter_map(|it| Some((node_subject(it.id, &it.name), error_of(it.id)?)))
        .collect();
    let is_minority = 2 * wrong.len() < answers().count();
    let doubt = if is_minority { "" } else { "; too few clocks are right to outvote it" };
    for (node, error) in wrong {
        let message = format!("the clock of {node} is {error}{doubt}");
        cluster.report_about(Check::CLOCK_WRONG, &node, message);
    }
}

/// Reports this router's clock, unless a node is reported, which may be on the same machine.
pub(super) fn check_own(name: &str, cluster: &mut Cluster) {
    let now = agreed_time::reading();
    if let Some(error) = describe(now.machine_ms.cast_signed() - now.time_ms.cast_signed())
        && cluster.checks.iter().all(|finding| finding.code != Check::CLOCK_WRONG.code)
    {
        cluster.report_about(
            Check::CLOCK_WRONG,
            name,
            format!("this router: its clock is {error}"),
        );
    }
}

fn describe(error_ms: i64) -> Option<String> {
    let way = if error_ms > 0 { "ahead of" } else { "behind" };
    let size = roughly(Duration::from_millis(error_ms.unsigned_abs()));
    (error_ms.unsigned_abs() >= WRONG_MS).then(|| format!("{size} {way} the cluster's time"))
}
