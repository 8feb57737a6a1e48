//! Progress of the moves of tenants, with estimates of the remaining time.

use ranch_api::admin::{Check, Cluster, Growth, MovePhase, MoveReason, TenantMove};
use ranch_placement::tenants_to_grow;
use ranch_proto::schema::{self, MoveProgress, move_progress::Stage, tenant_move::Phase};
use ranch_proto::{Directory, GroupId};

use super::StatusReplies;

/// Number of failed attempts after which a move is reported as a problem. A change of leader also
/// counts as a failed attempt.
const FAILURES_MAX: u32 = 5;
/// Time after which an added shard that has not started is a problem, in milliseconds.
const START_TIMEOUT_MS: u64 = 30_000;
/// The comparison takes about the time of the copy divided by this number.
const COMPARING_DIVISOR: u64 = 8;

pub(super) fn describe(
    directory: &Directory,
    replies: &StatusReplies,
    now_ms: u64,
    cluster: &mut Cluster,
) {
    for record in directory.tenant_moves.values() {
        let reports = replies.values().flatten().flat_map(|reply| &reply.tenant_moves);
        cluster.tenant_moves.push(of_tenant(record, reports, now_ms));
        if record.failures >= FAILURES_MAX && !record.cancelled && record.phase() != Phase::Switched
        {
            let schema::TenantMove { tenant, to, failures, error, .. } = record;
            cluster.report(Check::TENANT_MOVE_FAILING, format!(
                "the move of tenant {tenant} to shard {to} has failed {failures} times: {error}; \
                 `ranch tenant move {tenant} --cancel` ends it"
            ));
        }
    }
    let Some(record) = &directory.cluster else { return };
    (cluster.replicas, cluster.balance_tenants) = (replicas(directory), record.balance_tenants);
    cluster.growth = record.growth.map(|growth| {
        let left = tenants_to_grow(directory).len() as u64;
        let elapsed_ms = now_ms.saturating_sub(growth.started_ms);
        Growth {
            from_shards: growth.from_shards,
            to_shards: directory.shards.len() as u32,
            tenants_left: left,
            tenants_moved: growth.moved,
            remaining_s: remaining_s(elapsed_ms, growth.moved, left),
        }
    });
}

/// Whether a shard has been added and has not elected its first leader yet. The status leaves it
/// out, because load balancers would otherwise consider all routers not ready.
pub(super) fn is_starting(
    directory: &Directory,
    shard: GroupId,
    now_ms: u64,
    cluster: &mut Cluster,
) -> bool {
    let growth = directory.cluster.as_ref().and_then(|cluster| cluster.growth);
    let record = directory.shards.get(&shard).filter(|record| !record.initialized);
    let Some((growth, record)) = growth.zip(record) else { return false };
    if now_ms.saturating_sub(growth.started_ms) > START_TIMEOUT_MS {
        let nodes: Vec<String> = record.nodes().iter().map(ToString::to_string).collect();
        cluster.report(
            Check::SHARD_NOT_STARTED,
            format!(
                "the added shard {shard} has not started: it needs a majority of the nodes {}",
                nodes.join(", ")
            ),
        );
    }
    true
}

/// The number of replicas that each shard should have.
pub fn replicas(directory: &Directory) -> u32 {
    // Records of early versions lack the number of replicas.
    let recorded = directory.cluster.as_ref().map(|it| it.replicas).filter(|count| *count > 0);
    let largest = || directory.shards.values().map(|shard| shard.replicas.len() as u32).max();
    recorded.or_else(largest).unwrap_or(1)
}

/// A move, with its progress if one of the `reports` has it.
pub fn of_tenant<'a>(
    record: &schema::TenantMove,
    mut reports: impl Iterator<Item = &'a MoveProgress>,
    now_ms: u64,
) -> TenantMove {
    let progress = reports.find(|it| it.tenant == record.tenant && it.attempt == record.attempt);
    let phase = match (record.phase(), progress.map(MoveProgress::stage)) {
        (Phase::Waiting, _) => MovePhase::Waiting,
        (Phase::Copying, None | Some(Stage::Copying)) => MovePhase::Copying,
        (Phase::Copying, Some(Stage::Comparing)) => MovePhase::Comparing,
        (Phase::Copying, Some(Stage::CatchingUp)) => MovePhase::CatchingUp,
        (Phase::Copying, Some(Stage::Switching)) => MovePhase::Switching,
        (Phase::Switched, _) => MovePhase::CleaningUp,
        (Phase::RollingBack, _) => MovePhase::RollingBack,
    };
    TenantMove {
        tenant: record.tenant.clone(),
        from: record.from,
        to: record.to,
        reason: match record.reason() {
            schema::MoveReason::Manual => MoveReason::Manual,
            schema::MoveReason::Growth => MoveReason::Growth,
            schema::MoveReason::Balance => MoveReason::Balance,
        },
        phase,
        copied_bytes: progress.map_or(0, |it| it.copied_bytes),
        total_bytes: progress.map_or(0, |it| it.total_bytes),
        elapsed_s: now_ms.saturating_sub(record.started_ms) / 1_000,
        remaining_s: progress.and_then(|it| {
            let left = it.total_bytes.saturating_sub(it.copied_bytes);
            let to_compare = if it.stage <= Stage::Comparing as i32 { it.total_bytes } else { 0 };
            remaining_s(it.elapsed_ms, it.copied_bytes, left + to_compare / COMPARING_DIVISOR)
        }),
        error: Some(record.error.clone()).filter(|error| !error.is_empty()),
    }
}

/// Estimates the seconds for `left` units of work, given that `done` units took `elapsed_ms`.
fn remaining_s(elapsed_ms: u64, done: u64, left: u64) -> Option<u64> {
    let ms = (u128::from(elapsed_ms) * u128::from(left)).checked_div(done.into())?;
    Some(ms.div_ceil(1_000) as u64)
}
