//! Reports recoveries and restores that have not ended, and what past recoveries have left to the
//! operator.

use ranch_api::admin::{Check, Cluster};
use ranch_proto::directory::TenantKind;
use ranch_proto::schema::{RecoveryStatus, TenantRecord};
use ranch_proto::{Directory, NodeId};

use super::{StatusReplies, listed};

pub(super) fn check(directory: &Directory, replies: &StatusReplies, cluster: &mut Cluster) {
    for (node, reply) in replies {
        if let Some(status) = reply.as_ref().and_then(|reply| reply.recovery.as_ref()) {
            check_node(directory, *node, status, cluster);
        }
    }
    if directory.reconciliation().is_some() {
        let message = "a recovery is comparing the tenants of all shards, and needs their leaders";
        let tasks = replies.values().flatten().flat_map(|reply| &reply.tasks);
        let failed = tasks.filter(|task| task.name == "reconcile" && task.error.is_some());
        let error = failed.min_by_key(|task| task.error_age_ms).and_then(|it| it.error.as_ref());
        let detail = error.map_or_default(|error| format!(" ({error})"));
        cluster.report(Check::RECOVERY_PENDING, format!("{message}{detail}"));
    }
    for TenantRecord { id, .. } in
        directory.tenants.of_kind(TenantKind::Recovered).filter(|it| it.unclaimed && !it.purging)
    {
        let message = format!(
            "a recovery has found the scrolls of tenant {id} without its keys and settings: add a \
             key and run `ranch tenant restore {id}`, or run `ranch tenant purge {id} --yes`"
        );
        cluster.report(Check::TENANT_UNCLAIMED, message);
    }
    // A recovery can mark thousands of tenants, so they share a finding.
    for (empty, what) in [(true, "has emptied"), (false, "may have lost the last writes of")] {
        let is_marked =
            |it: &&TenantRecord| !it.purging && it.loss.is_some_and(|loss| loss.empty == empty);
        let ids: Vec<_> = directory
            .tenants
            .of_kind(TenantKind::Recovered)
            .filter(is_marked)
            .map(|it| &it.id)
            .collect();
        if !ids.is_empty() {
            let noun = if ids.len() == 1 { "tenant" } else { "tenants" };
            cluster
                .report(Check::TENANT_LOSS, format!("a recovery {what} {noun} {}", listed(&ids)));
        }
    }
    let restoring = directory.tenants.of_kind(TenantKind::BeingRestored);
    let ids: Vec<_> = restoring.map(|tenant| &tenant.id).collect();
    if !ids.is_empty() {
        let message = format!("a restore has not ended for: {}", listed(&ids));
        cluster.report(Check::RESTORE_UNFINISHED, message);
    }
}

fn check_node(directory: &Directory, node: NodeId, status: &RecoveryStatus, cluster: &mut Cluster) {
    let name = |id: &u32| {
        let present = directory.nodes.get(&NodeId(*id)).map(|node| &node.name);
        let name = present.or(directory.removed_nodes.get(&NodeId(*id)).map(|node| &node.name));
        name.map_or_else(|| format!("node {id}"), |name| format!("node {id} ({name})"))
    };
    let names = |ids: &[u32]| listed(&ids.iter().map(name).collect::<Vec<_>>());
    let RecoveryStatus { pending, waits_for, split_from, set_aside } = status;
    let node = name(&node.0);
    if !pending.is_empty() {
        let separator = if waits_for.is_empty() { "" } else { ": " };
        let message = format!(
            "a recovery on {node} is about to declare {} lost{separator}{waits_for}",
            names(pending)
        );
        cluster.report_about(Check::RECOVERY_PENDING, &node, message);
    } else if !waits_for.is_empty() && cluster.meta.as_ref().is_none_or(|it| it.leader.is_none()) {
        cluster.notes.push(format!("{node} has dropped its prepared recovery: {waits_for}"));
    }
    if !set_aside.is_empty() {
        let message =
            format!("a recovery has set scrolls aside on {node}, in {}", listed(set_aside));
        cluster.report_about(Check::SCROLLS_SET_ASIDE, &node, message);
    }
    if !split_from.is_empty() {
        let message = format!(
            "a recovery has split the cluster: {node} serves separately from {}",
            names(split_from)
        );
        cluster.report_about(Check::CLUSTER_SPLIT, &node, message);
    }
}
