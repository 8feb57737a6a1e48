//! Repairs fences whose move the directory does not know. This only happens after `ranch recover`,
//! which may roll back the meta group or a shard.

use std::sync::Arc;

use ranch_proto::directory::Directory;
use ranch_proto::schema::{
    TenantFence, TenantMove, advance_tenant_move::Step as Advance, move_step::Step,
    tenant_fence::State,
};
use ranch_proto::{GroupId, ShardError};
use ranch_raft::ShardGroup;

use super::mover::Mover;
use super::unavailable;
use crate::server::request_handler::RequestHandler;

#[derive(Debug, PartialEq)]
enum Repair {
    /// The shard applies a step.
    Step(Step),
    /// The directory learns that the tenant has moved.
    Relocate,
}

/// Repairs the shards that this node leads.
pub(super) async fn repair_all(handler: &Arc<RequestHandler>) {
    for shard in handler.replicas.shards() {
        if shard.reader().has_fences()
            && shard.core().is_leader()
            && let Err(error) = repair_shard(handler, &shard).await
        {
            tracing::debug!(group = %shard.core().group(), "cannot check the fences: {error}");
        }
    }
}

async fn repair_shard(handler: &Arc<RequestHandler>, shard: &ShardGroup) -> Result<(), ShardError> {
    let group = shard.core().group();
    let directory = handler.replicas.context.feed.directory();
    for (tenant, fence) in shard.reader().fences().map_err(unavailable)? {
        let Some(repair) = choose(&directory.read(), group, &tenant, &fence) else { continue };
        // The directory shows the end of a move only after its last steps. If the fence is
        // unchanged after that, the shard has lost these steps.
        shard.core().read_barrier().await?;
        if shard.reader().fence(&tenant).map_err(unavailable)? != fence {
            continue;
        }
        tracing::warn!(%group, tenant, ?repair, "repairing a move that a recovery has interrupted");
        let attempt = if repair == Repair::Relocate { fence.floor } else { fence.attempt };
        let arrived = directory.read().tenants.get(&tenant).map(|record| record.arrived);
        let record =
            TenantMove { tenant, attempt, from: group.0, to: fence.target, ..<_>::default() };
        let mover = Mover::new(Arc::clone(handler), shard.clone(), record);
        if let Repair::Step(Step::Release(target)) = repair
            && arrived == Some(attempt)
        {
            mover.step(GroupId(target), Step::Confirm(true)).await.map_err(unavailable)?;
        }
        match repair {
            Repair::Step(step) => mover.step(group, step).await,
            Repair::Relocate => mover.advance(Advance::Relocate, String::new()).await.map(drop),
        }
        .map_err(unavailable)?;
    }
    Ok(())
}

fn choose(
    directory: &Directory,
    group: GroupId,
    tenant: &str,
    fence: &TenantFence,
) -> Option<Repair> {
    let is_known = directory.tenant_moves.get(tenant).is_some_and(|it| it.attempt == fence.attempt);
    if is_known || directory.epoch < fence.attempt {
        return None;
    }
    let record = directory.tenants.get(tenant);
    let is_here = record.is_some_and(|record| record.shard == group.0);
    let tenure = record.map_or(0, ranch_proto::schema::TenantRecord::tenure);
    match fence.state() {
        State::Held if !is_here && tenure >= fence.attempt => {
            record.map(|record| Repair::Step(Step::Release(record.shard)))
        }
        State::Held => Some(Repair::Step(Step::Resume(true))),
        State::Incoming => (tenure != fence.attempt).then_some(Repair::Step(Step::Discard(true))),
        State::Open => {
            (is_here && fence.target != 0 && tenure < fence.floor).then_some(Repair::Relocate)
        }
    }
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::TenantRecord;

    use super::*;

    /// The repair on shard 1 of a fence of attempt 50, for a tenant on `shard`.
    fn repair(
        state: State,
        floor: u64,
        (shard, arrived): (u32, u64),
        epoch: u64,
    ) -> Option<Repair> {
        let mut directory = Directory::default();
        directory.epoch = epoch;
        let record = TenantRecord { shard, arrived, generation: 7, ..TenantRecord::default() };
        directory.tenants.insert("will".into(), record);
        let target = if state == State::Open { 2 } else { 0 };
        let fence =
            TenantFence { state: state.into(), floor, attempt: 50, target, ..<_>::default() };
        choose(&directory, GroupId(1), "will", &fence)
    }

    #[test]
    fn fences_without_a_move_follow_whoever_knows_of_the_switch() {
        let step = |step| Some(Repair::Step(step));
        assert_eq!(repair(State::Held, 0, (1, 0), 99), step(Step::Resume(true)));
        assert_eq!(repair(State::Held, 0, (2, 50), 99), step(Step::Release(2)));
        assert_eq!(repair(State::Incoming, 50, (2, 0), 99), step(Step::Discard(true)));
        assert_eq!(repair(State::Open, 50, (1, 0), 99), Some(Repair::Relocate));
    }

    #[test]
    fn nothing_is_repaired_after_a_complete_move_or_by_an_older_directory() {
        assert_eq!(repair(State::Open, 50, (2, 50), 99), None);
        assert_eq!(repair(State::Incoming, 50, (1, 50), 99), None);
        assert_eq!(repair(State::Held, 0, (1, 0), 49), None);
    }
}
