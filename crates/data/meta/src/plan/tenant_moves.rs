//! Moves of tenants between shards.
//!
//! The directory decides the outcome of each attempt: it leaves the phase `COPYING` once, either by
//! the switch or by a rollback. The shards delete nothing before that decision.

use ranch_proto::directory::Directory;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::meta_refusal::{Code, NoTarget, TenantTarget};
use ranch_proto::schema::{
    AdvanceTenantMove, MoveReason, MoveTenant, Record, TenantMove, TenantRecord,
    advance_tenant_move::Step, record::Entity, tenant_move::Phase,
};

use super::tenants::find_usable;
use super::{Plan, Refusal, put};

/// Records a move, which the leader of the tenant's shard then carries out.
pub(super) fn begin(
    directory: &Directory,
    request: &MoveTenant,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let (id, to) = (&request.tenant, request.to);
    let tenant = find_usable(directory, id)?;
    if !directory.shards.contains_key(&GroupId(to)) {
        let shards = directory.shards.len() as u32;
        return Err(Refusal::not_found(Code::NoTargetShard(NoTarget { shard: to, shards })));
    }
    if tenant.is_restoring() {
        return Err(Refusal::exists(Code::MoveDuringRestore(id.clone())));
    }
    // The proposer may not know yet that an administrator has placed the tenant.
    let may_move = match request.reason() {
        MoveReason::Manual => true,
        MoveReason::Balance => tenant.placed_by() != MoveReason::Manual,
        MoveReason::Growth => tenant.placed_by() == MoveReason::Growth,
    };
    match directory.tenant_moves.get(id) {
        Some(known) if known.to == to && !known.cancelled => {
            Ok(Plan::unchanged(Entity::TenantMove(known.clone())))
        }
        Some(known) => Err(Refusal::exists(Code::TenantMoving(target(known)))),
        None if tenant.shard == to || !may_move => Ok(Plan::default()),
        None => Ok(store(TenantMove {
            tenant: id.clone(),
            generation: tenant.generation,
            from: tenant.shard,
            to,
            reason: request.reason,
            started_ms: stamp_ms,
            ..TenantMove::default()
        })),
    }
}

/// Cancels a move that has not switched. If the cluster had begun it, the tenant stays where it is
/// from now on, as if an administrator had placed it there.
pub(super) fn cancel(directory: &Directory, id: &str) -> Result<Plan, Refusal> {
    let tenant = find_usable(directory, id)?;
    let Some(known) = directory.tenant_moves.get(id) else {
        return Err(Refusal::exists(Code::TenantNotMoving(id.to_owned())));
    };
    let Some(record) = cancelled(known) else {
        return Err(Refusal::exists(Code::TenantHasMoved(target(known))));
    };
    let mut records = vec![record];
    if known.reason() != MoveReason::Manual {
        let pinned = TenantRecord { placed_by: MoveReason::Manual.into(), ..tenant.clone() };
        records.push(put(Entity::Tenant(pinned)));
    }
    Ok(Plan { records, answer: None })
}

/// The record that cancels a move; `None` if it has switched.
pub(super) fn cancelled(known: &TenantMove) -> Option<Record> {
    match known.phase() {
        Phase::Waiting => Some(removal(known)),
        Phase::Copying | Phase::RollingBack => Some(put(Entity::TenantMove(TenantMove {
            phase: Phase::RollingBack.into(),
            cancelled: true,
            ..known.clone()
        }))),
        Phase::Switched => None,
    }
}

/// Records a step that the leader of the source has taken.
pub(super) fn advance(
    directory: &Directory,
    request: AdvanceTenantMove,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let known = directory.tenant_moves.get(&request.tenant);
    let current = known.filter(|known| {
        (known.attempt, known.from, known.to) == (request.attempt, request.from, request.to)
    });
    let in_phase =
        |phase: Phase, known: &TenantMove| TenantMove { phase: phase.into(), ..known.clone() };
    Ok(match (request.step(), current.map(|known| (known.phase(), known))) {
        (Step::Claim, Some((Phase::Waiting, known))) => {
            store(TenantMove { attempt: directory.epoch + 1, ..in_phase(Phase::Copying, known) })
        }
        (Step::Claim, _) => return Err(Refusal::exists(Code::MoveNotWaiting(()))),
        (Step::Switch, Some((Phase::Copying, known))) => {
            switch(directory, in_phase(Phase::Switched, known), stamp_ms)
        }
        (Step::Fail, Some((Phase::Copying, known))) => store(TenantMove {
            failures: known.failures.saturating_add(1),
            error: request.error,
            ..in_phase(Phase::RollingBack, known)
        }),
        (Step::End, Some((Phase::RollingBack, known))) if !known.cancelled => {
            store(TenantMove { attempt: 0, ..in_phase(Phase::Waiting, known) })
        }
        (Step::End, Some((Phase::RollingBack | Phase::Switched, known))) => {
            Plan { records: vec![removal(known)], answer: None }
        }
        _ => known.cloned().map(Entity::TenantMove).map_or_default(Plan::unchanged),
    })
}

fn switch(directory: &Directory, switched: TenantMove, stamp_ms: u64) -> Plan {
    let tenant = directory.tenants.get(&switched.tenant).map(|tenant| TenantRecord {
        shard: switched.to,
        arrived: switched.attempt,
        placed_by: match switched.reason() {
            // The ring of its home zone has chosen the shard, and may later choose an added one.
            MoveReason::Balance if !tenant.home_zone.is_empty() => MoveReason::Growth.into(),
            _ => switched.reason,
        },
        moved_ms: stamp_ms,
        ..tenant.clone()
    });
    let cluster = directory.cluster.clone().filter(|_| switched.reason() == MoveReason::Growth);
    let cluster = cluster.and_then(|mut cluster| {
        cluster.growth.as_mut()?.moved += 1;
        Some(cluster)
    });
    let mut plan = store(switched);
    plan.records.extend(tenant.map(Entity::Tenant).map(put));
    plan.records.extend(cluster.map(Entity::Cluster).map(put));
    plan
}

fn target(known: &TenantMove) -> TenantTarget {
    TenantTarget { id: known.tenant.clone(), shard: known.to }
}

fn store(record: TenantMove) -> Plan {
    Plan::single(put(Entity::TenantMove(record)))
}

pub(super) fn removal(known: &TenantMove) -> Record {
    Record { entity: Some(Entity::TenantMove(known.clone())), removed: true }
}
