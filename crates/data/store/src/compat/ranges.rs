//! Steps of bulk operations that each replica planned from its own rows.

use std::collections::BTreeSet;

use bytes::Bytes;
use ranch_proto::range::step_copy_bytes;
use ranch_proto::schema::RangeProgress;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;

use super::copies;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::history::erase_versions::Eraser;
use crate::shard::EntryTime;
use crate::shard::range::erasure::Found;
use crate::shard::range::plan::{Planner, Slice};
use crate::shard::range::progress::{self, Step};
use crate::shard::range::rename;
use crate::shard::scroll_executor::ScrollExecutor;

/// Checks or changes the next scrolls in one entry, as shards do before `Feature::Jobs`.
/// Returns false if the command must be postponed.
pub(crate) fn advance(
    executor: &mut ScrollExecutor,
    step: &Step<'_>,
    progress: &mut RangeProgress,
    time: EntryTime,
    batch: &mut ApplyBatch,
) -> Result<bool, StateError> {
    let Step { command, op, past, is_first, .. } = *step;
    if is_first {
        progress.into_folder = rename::enters_folder(past, op)?;
    }
    let (state, outcome) = (progress.state(), Planner::new(step, progress, Slice::Whole).plan()?);
    let Some(plan) = progress::decide(step, outcome, progress) else { return Ok(true) };
    let (room, tenants) = (step_copy_bytes(op.limit), &mut executor.tenants);
    let copies = copies::advance(past, &plan, room, time.stamp_ms, tenants, batch)?;
    progress.pending_bytes = copies.pending_bytes;
    if copies.pending_bytes > 0 {
        progress.set_state(if is_first { State::Copying } else { state });
        return Ok(true);
    }
    if op.kind() == Kind::Restore && !is_first {
        executor.tenants.pin_history(past.tenant, time.expiry)?;
    }
    progress::complete(&plan, state, progress);
    executor.run_plan(command, (past, &plan), copies.texts, None, time, batch)
}

/// Erases the next versions at one address, newest first, as shards do before
/// `Feature::ErasureAcrossMoves`. `after` is the revision of the last one, and 0 at the end.
pub(crate) fn erase_at_address(
    step: &Step<'_>,
    scroll: &[u8],
    after: &mut Bytes,
    batch: &mut ApplyBatch,
) -> Result<Found, StateError> {
    let before = after[..].try_into().map_or(u64::MAX, u64::from_be_bytes);
    let (mut eraser, mut visited, mut last, mut next) = (Eraser::default(), 0, before, None);
    step.past.versions(scroll).for_each_before(before, |version| {
        if visited == step.op.limit || eraser.is_full() {
            next = Some(last);
            return Ok(false);
        }
        (visited, last) = (visited + 1, version.revision);
        eraser.erase(scroll, version, batch);
        Ok(true)
    })?;
    *after = Bytes::copy_from_slice(&next.unwrap_or(0).to_be_bytes());
    Ok(Found { eraser, scrolls: BTreeSet::new(), is_last: next.is_none() })
}
