//! How one command advances an operation on many scrolls: its states and its counts.

use ranch_proto::Command;
use ranch_proto::pattern;
use ranch_proto::range::{PREVIEW_SCROLLS_MAX, atomic_scrolls_max};
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{RangeCounts, RangeOp, RangeProgress};
use ranch_proto::scope::Scope;

use super::plan::{Plan, Refusal};
use crate::history::past::Past;
use crate::shard::quota::is_over_quota;

/// One command while it is planned.
#[derive(Clone, Copy)]
pub(crate) struct Step<'a> {
    pub(crate) command: &'a Command,
    pub(crate) op: &'a RangeOp,
    pub(crate) past: &'a Past<'a>,
    /// The scrolls that the operation may change.
    pub(crate) writable: &'a Scope,
    /// Whether no earlier command has left a progress.
    pub(crate) is_first: bool,
    /// The time on the tenant's expiry clock, if it has one.
    pub(crate) expiry_ms: Option<u64>,
    /// Whether `Feature::CompleteRestores` applies.
    pub(crate) is_complete: bool,
}

/// The operation and the progress with which a command begins, at this revision of its tenant.
pub(crate) fn begin(
    op: &RangeOp,
    stored: Option<RangeProgress>,
    revision: u64,
) -> (RangeOp, RangeProgress) {
    // An operation keeps the meaning with which it was checked, also across an upgrade.
    let is_literal = stored.as_ref().map_or(pattern::is_literal(&op.from), |it| it.is_literal);
    let from = if is_literal { &op.from } else { pattern::as_given(&op.from) };
    let progress = stored.unwrap_or(RangeProgress {
        state: State::Checking.into(),
        at: op.at.min(revision),
        undo_at: revision,
        is_literal,
        ..RangeProgress::default()
    });
    (
        RangeOp { from: from.to_owned(), ..op.clone() },
        RangeProgress { pending_bytes: 0, ..progress },
    )
}

/// The result of a command whose scope is malformed.
pub(crate) fn out_of_scope() -> RangeProgress {
    RangeProgress { state: State::OutOfScope.into(), ..RangeProgress::default() }
}

/// Adds a plan or a refusal to the progress. Returns the plan if this command executes it.
pub(crate) fn decide(
    step: &Step<'_>,
    outcome: Result<Plan, Refusal>,
    progress: &mut RangeProgress,
) -> Option<Plan> {
    match outcome {
        Err((state, scroll)) => {
            progress.set_state(state);
            progress.scrolls = scroll.into_iter().collect();
            None
        }
        Ok(plan) if progress.state() == State::Checking => {
            let next = check_plan(step, &plan, progress);
            progress.set_state(next);
            let is_atomic = step.is_first && matches!(next, State::Deleting | State::Changing);
            is_atomic.then_some(plan)
        }
        Ok(plan) if exceeds_quota(step, plan.growth) => {
            progress.set_state(State::QuotaExceeded);
            None
        }
        Ok(plan) => Some(plan),
    }
}

/// Counts an executed plan, which was made in this `state`.
pub(crate) fn complete(plan: &Plan, state: State, progress: &mut RangeProgress) {
    add(progress.done.get_or_insert_default(), plan.counts);
    list_kept(plan, progress);
    progress.after = plan.next.clone().unwrap_or_default();
    if plan.next.is_none() {
        progress.set_state(if state == State::Deleting { State::Changing } else { State::Done });
    }
}

/// Adds a plan to the totals of the checking phase, and returns the next state.
fn check_plan(step: &Step<'_>, plan: &Plan, progress: &mut RangeProgress) -> State {
    let Step { op, is_first, is_complete, .. } = *step;
    if is_first && plan.next.is_some() && op.limit < atomic_scrolls_max() {
        return State::TooMany;
    }
    let planned = progress.planned.get_or_insert_default();
    add(planned, plan.counts);
    let planned = *planned;
    if is_complete && !(is_first && plan.next.is_none()) {
        let peak = plan.peak_growth.map(|peak| progress.growth + peak);
        progress.peak_growth = progress.peak_growth.max(peak);
    }
    list_kept(plan, progress);
    progress.growth += plan.growth;
    [progress.has_paths, progress.has_coordinates] = plan.kinds;
    progress.after = plan.next.clone().unwrap_or_default();
    progress.undo_at = step.past.usage.revision;
    if op.dry_run {
        let first = plan.items.iter().take(PREVIEW_SCROLLS_MAX - progress.scrolls.len());
        progress.scrolls.extend(first.map(|item| item.change.clone()));
    }
    if plan.next.is_some() {
        State::Checking
    } else if planned.scrolls() == 0 && matches!(op.kind(), Kind::Move | Kind::Copy) {
        State::NoSource
    } else if exceeds_quota(step, progress.growth) || would_stop_at_quota(step, progress) {
        State::QuotaExceeded
    } else if op.dry_run || planned.scrolls() == 0 {
        progress.done = Some(planned);
        State::Done
    } else if op.kind() == Kind::Restore
        && (planned.deleted > 0 || (is_complete && planned.replaced > 0))
    {
        State::Deleting
    } else {
        State::Changing
    }
}

/// Most scrolls are listed by the check. Clients may change further ones between two jobs.
fn list_kept(plan: &Plan, progress: &mut RangeProgress) {
    progress.may_be_incomplete |= plan.may_be_incomplete;
    for (found, list) in [(&plan.kept, &mut progress.kept), (&plan.missed, &mut progress.missed)] {
        for scroll in found {
            let mut listed = list.iter().map(|it| (&it.phext, &it.coordinate));
            let is_listed = listed.any(|it| it == (&scroll.phext, &scroll.coordinate));
            if !is_listed && list.len() < PREVIEW_SCROLLS_MAX {
                list.push(scroll.clone());
            }
        }
    }
}

/// As for any command, a tenant that is over its quota may still run operations that do not
/// increase its usage.
fn exceeds_quota(step: &Step<'_>, growth: i64) -> bool {
    growth > 0 && is_over_quota(step.command, step.past.usage.used_bytes() + growth.unsigned_abs())
}

/// Whether a later step of a checked operation would exceed the quota.
fn would_stop_at_quota(step: &Step<'_>, progress: &RangeProgress) -> bool {
    progress.peak_growth.is_some_and(|peak| {
        // A restore frees space first, so its last step needs the most.
        let growth = if step.op.kind() == Kind::Restore { progress.growth } else { peak };
        is_over_quota(step.command, step.past.usage.used_bytes().saturating_add_signed(growth))
    })
}

pub(super) fn add(sum: &mut RangeCounts, counts: RangeCounts) {
    sum.created += counts.created;
    sum.replaced += counts.replaced;
    sum.deleted += counts.deleted;
    sum.skipped += counts.skipped;
    sum.kept += counts.kept;
    sum.bytes += counts.bytes;
    sum.edited += counts.edited;
    sum.links += counts.links;
}
