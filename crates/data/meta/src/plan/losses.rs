//! The marks of tenants that a recovery has left empty or possibly incomplete.
//!
//! A tenant is marked in the entry that restarts its shard, so it never serves without its mark.

use std::collections::BTreeMap;

use ranch_proto::directory::Directory;
use ranch_proto::schema::meta_refusal::Code;
use ranch_proto::schema::{ClearLoss, GroupRecovery, Loss, Record, TenantRecord, record::Entity};

use super::recovery::check_reconciled;
use super::tenants::find_usable;
use super::{Plan, Refusal, put};

/// Marks all tenants of the shards that restart, and those that were moving there: lost entries of
/// the directory may have completed such a move.
pub(super) fn mark_shards(
    directory: &Directory,
    shards: &[GroupRecovery],
    stamp_ms: u64,
) -> Vec<Record> {
    let restarting: BTreeMap<u32, &GroupRecovery> =
        shards.iter().filter(|shard| shard.restarts).map(|shard| (shard.group, shard)).collect();
    let mark = |tenant: &TenantRecord| {
        let mut loss = Loss { recovered_ms: stamp_ms, ..Loss::default() };
        if let Some(shard) = restarting.get(&tenant.shard) {
            (loss.since_ms, loss.empty) = (shard.last_entry_ms, !shard.has_data);
        } else {
            restarting.get(&directory.tenant_moves.get(&tenant.id)?.to)?;
        }
        Some(put(Entity::Tenant(marked(tenant, loss))))
    };
    directory.tenants.values().filter(|tenant| !tenant.purging).filter_map(mark).collect()
}

/// A tenant with a mark that covers both `loss` and the loss that it already has.
pub(super) fn marked(tenant: &TenantRecord, loss: Loss) -> TenantRecord {
    let earlier = tenant.loss.unwrap_or(Loss { recovered_ms: 0, ..loss });
    let empty = earlier.empty || loss.empty;
    let loss = Loss {
        // Differs from the earlier mark even if the clock has been set back.
        recovered_ms: loss.recovered_ms.max(earlier.recovered_ms + 1),
        since_ms: if empty { 0 } else { earlier.since_ms.min(loss.since_ms) },
        empty,
    };
    TenantRecord { loss: Some(loss), ..tenant.clone() }
}

pub(super) fn clear(directory: &Directory, request: &ClearLoss) -> Result<Plan, Refusal> {
    let known = find_usable(directory, &request.id)?;
    let Some(loss) = known.loss else { return Ok(Plan::unchanged(Entity::Tenant(known.clone()))) };
    check_reconciled(directory)?;
    if (known.generation, loss.recovered_ms) != (request.generation, request.recovered_ms) {
        return Err(Refusal::exists(Code::AnotherLoss(known.id.clone())));
    }
    Ok(Plan::single(put(Entity::Tenant(TenantRecord { loss: None, ..known.clone() }))))
}
