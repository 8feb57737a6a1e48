//! Plans one command of an operation on many scrolls in slices, so that no whole plan is in memory.
//!
//! A first walk checks all scrolls of the command and computes its result. A second walk turns them
//! into steps. It finds the same scrolls, because no target is a source, and no step is applied if
//! another command has written within the spans.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message as _;
use ranch_proto::job::{change_work, step_work};
use ranch_proto::range::PREVIEW_SCROLLS_MAX;
use ranch_proto::rename::Rename;
use ranch_proto::schema::job::Phase;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::step_plan::Action;
use ranch_proto::schema::{
    CarriedVersion, Difference, Job, JobCursor, PlannedChanges, PlannedItem, RangeOp,
    RangeProgress, StepPlan, TextEdit,
};
use ranch_proto::{Command, Coordinate};

use super::MALFORMED;
use super::planner::Planned;
use super::rows::JobRows;
use crate::db::read::view::View;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::history::change_log::ChangeLog;
use crate::history::past::Past;
use crate::keys;
use crate::shard::range::plan::{self, Item, Plan, Planner, Refusal, Slice};
use crate::shard::range::progress::{self, Step};
use crate::shard::range::{edits, erasure, rename};

pub(super) struct RangePlanner {
    /// The command without its links and its list, and the operation with them.
    command: Command,
    op: RangeOp,
    phases: Phases,
}

struct Phases {
    cursor: JobCursor,
    check: Check,
}

/// The sums of the first walk.
#[derive(Default)]
struct Check {
    /// `None` before the first slice.
    position: Option<RangeProgress>,
    /// Has only the items for the preview and for the edits.
    plan: Plan,
    /// The check of the erasure that follows a deletion, which also covers deleted scrolls.
    erasure: Option<RangeProgress>,
}

/// What the planner decides of a step: its changes, their work, and the result if it is the last.
type Changes = (Option<PlannedChanges>, u64, Option<RangeProgress>);

impl RangePlanner {
    pub(super) fn new(
        mut command: Command,
        job: &Job,
        mut cursor: JobCursor,
    ) -> Result<Self, StateError> {
        let given = command.range_op_mut().ok_or(MALFORMED)?;
        let revision = UsageRow::decode(&job.usage)?.revision;
        let (op, position) = progress::begin(given, cursor.stored.clone(), revision);
        (given.links, given.listed) = (None, None);
        if cursor.result.is_none() {
            cursor.position = Some(position);
        }
        Ok(Self { command, op, phases: Phases { cursor, check: Check::default() } })
    }

    /// The next step; `None` if this slice has not found one.
    pub(super) fn plan(
        &mut self,
        view: &View<'_>,
        job: &Job,
        rows: &JobRows,
    ) -> Result<Option<Planned>, StateError> {
        let Self { command, op, phases } = self;
        let (group, tenant, mut usage) = (rows.group, &rows.tenant, UsageRow::decode(&job.usage)?);
        if job.phase() == Phase::DryRun
            && let Some(now) = view.get(&keys::usage(group, tenant))?
        {
            // The history may drop versions during a dry run.
            let now = UsageRow::decode(&now)?;
            (usage.changes, usage.contents) = (now.changes, now.contents);
        }
        let changes = &ChangeLog::new(view, group, tenant);
        if op.kind() == Kind::Restore {
            changes.cache_lookups();
        }
        let next = match &op.scopes() {
            Ok((scope, writable)) => {
                let past = &Past { view, group, tenant, usage, changes, scope };
                let (is_first, expiry_ms) = (phases.cursor.stored.is_none(), job.expiry_ms);
                let is_complete = true;
                phases.next(&Step {
                    command,
                    op,
                    past,
                    writable,
                    is_first,
                    expiry_ms,
                    is_complete,
                })?
            }
            Err(_) => Some((None, 0, Some(progress::out_of_scope()))),
        };
        let Some((changes, work, range_end)) = next else { return Ok(None) };
        // Until a scroll changes, the next leader begins again with the check.
        let is_changing = changes.is_some();
        let plan = StepPlan {
            command: Some(command.clone()),
            cursor: if is_changing { phases.cursor.encode_to_vec().into() } else { Bytes::new() },
            used_after: phases.cursor.used_after,
            action: changes.map(Action::Changes),
            range_end,
            batch_end: None,
        };
        Ok(Some((plan, work.min(step_work()))))
    }
}

impl Phases {
    fn next(&mut self, step: &Step<'_>) -> Result<Option<Changes>, StateError> {
        if self.cursor.result.is_none() {
            return Ok(self.check_slice(step)?.map(|result| (None, 0, Some(result))));
        }
        let mut changes = PlannedChanges::default();
        let edits = step.op.links.as_ref().map_or(&[][..], |links| &links.edits);
        let work = if self.cursor.position.is_some() {
            self.add_items(step, &mut changes)?
        } else {
            self.add_edits(step.op, edits, &mut changes)
        };
        changes.pins_history = step.op.kind() == Kind::Restore && !step.is_first;
        let is_last = self.cursor.position.is_none() && self.cursor.edits as usize == edits.len();
        let result = self.cursor.result.clone().filter(|_| is_last);
        Ok((is_last || work > 0).then_some((Some(changes), work, result)))
    }

    /// Checks the next scrolls. Returns the result of a job that changes nothing.
    fn check_slice(&mut self, step: &Step<'_>) -> Result<Option<RangeProgress>, StateError> {
        let start = self.cursor.position.as_mut().ok_or(MALFORMED)?;
        if step.is_first && step.op.erases_afterwards {
            let checked = self.check.erasure.get_or_insert_with(|| start.clone());
            if checked.state() == State::Checking {
                erasure::check_folder(step, checked)?;
                let is_refused = matches!(checked.state(), State::OutOfScope | State::Ambiguous);
                return Ok(
                    is_refused.then(|| RangeProgress { state: checked.state, ..start.clone() })
                );
            }
        }
        if step.is_first && self.check.position.is_none() {
            start.into_folder = rename::enters_folder(step.past, step.op)?;
        }
        let mut result = start.clone();
        let mut checked = self.check.add_slice(step, start)?;
        if checked.is_ok() && self.check.plan.is_cut {
            return Ok(None);
        }
        let mut plan = std::mem::take(&mut self.check).plan;
        if let (Ok(()), Some(links)) = (&checked, &step.op.links) {
            checked = edits::add(step, links, start, &mut plan)?;
            let rename = plan::parse(step.op, start).and_then(|(_, rename)| rename);
            for (edit, write) in links.edits.iter().zip(&plan.edits) {
                let (source, coordinate) = (edit.coordinate.clone(), write.coordinate.clone());
                if coordinate != usual_target(rename.as_ref(), &source) {
                    self.cursor.renamed.push(Difference {
                        coordinate,
                        source,
                        ..Difference::default()
                    });
                }
            }
        }
        let state = start.state();
        let Some(plan) = progress::decide(step, checked.map(|()| plan), &mut result) else {
            return Ok(Some(result));
        };
        [start.has_paths, start.has_coordinates] = plan.kinds;
        progress::complete(&plan, state, &mut result);
        self.cursor.used_after = step.past.usage.used_bytes().saturating_add_signed(plan.growth);
        (self.cursor.last, self.cursor.result) = (plan.next.unwrap_or_default(), Some(result));
        Ok(None)
    }

    /// Adds the next checked scrolls to a step, and returns their work.
    fn add_items(
        &mut self,
        step: &Step<'_>,
        changes: &mut PlannedChanges,
    ) -> Result<u64, StateError> {
        let mut position = self.cursor.position.take().ok_or(MALFORMED)?;
        let slice = Slice::Changing { last: &self.cursor.last };
        let plan = Planner::new(step, &position, slice).plan()?.map_err(|_| MALFORMED)?;
        let mut work = 0;
        for item in plan.items {
            work += item.work(step.op, &step.past.usage);
            let Item { change, source, expires_ms, moved_at, merged } = item;
            let carried = moved_at.map(|moved_at| CarriedVersion {
                scroll: source
                    .map_or_default(|(key, _)| Bytes::copy_from_slice(step.past.scroll_part(&key))),
                moved_at,
            });
            let merged = merged.map(|merged| *merged);
            changes.items.push(PlannedItem { change: Some(change), expires_ms, carried, merged });
        }
        if plan.is_cut {
            position.after = plan.next.unwrap_or_default();
            self.cursor.position = Some(position);
        }
        Ok(work)
    }

    /// Adds the next edits to a step, and returns their work.
    fn add_edits(&mut self, op: &RangeOp, edits: &[TextEdit], changes: &mut PlannedChanges) -> u64 {
        let cursor = &mut self.cursor;
        let rename = cursor.result.as_ref().and_then(|result| plan::parse(op, result)?.1);
        let mut work = 0;
        while work < step_work()
            && let Some(edit) = edits.get(cursor.edits as usize)
        {
            let coordinate = match cursor.renamed.iter().find(|it| it.source == edit.coordinate) {
                Some(renamed) => renamed.coordinate.clone(),
                None => usual_target(rename.as_ref(), &edit.coordinate),
            };
            work += change_work(coordinate.len() + edit.encoded_len(), edit.length.into());
            changes.edits.push(TextEdit { coordinate, ..edit.clone() });
            cursor.edits += 1;
        }
        work
    }
}

impl Check {
    fn add_slice(
        &mut self,
        step: &Step<'_>,
        start: &RangeProgress,
    ) -> Result<Result<(), Refusal>, StateError> {
        let position = self.position.get_or_insert_with(|| start.clone());
        let mut kept = std::mem::take(&mut self.plan.items);
        let planner = Planner::new(step, position, Slice::Checking);
        self.plan = match planner.continue_plan(std::mem::take(&mut self.plan))? {
            Ok(plan) => plan,
            Err(refusal) => return Ok(Err(refusal)),
        };
        position.after = self.plan.next.clone().unwrap_or_default();
        [position.has_paths, position.has_coordinates] = self.plan.kinds;
        let edits = step.op.links.iter().flat_map(|links| &links.edits);
        let edited: BTreeSet<&[u8]> = edits.map(|edit| &edit.coordinate[..]).collect();
        for item in self.plan.items.drain(..) {
            let Item { change: Difference { source, coordinate, .. }, .. } = &item;
            let is_edited = edited.contains(&source[..]) || edited.contains(&coordinate[..]);
            if is_edited || kept.len() < PREVIEW_SCROLLS_MAX {
                kept.push(Item { merged: None, ..item });
            }
        }
        self.plan.items = kept;
        Ok(Ok(()))
    }
}

/// The address of a note after a move, unless an earlier version has stored the note.
fn usual_target(rename: Option<&Rename>, source: &Bytes) -> Bytes {
    let moved = rename.zip(Coordinate::from_key(source).ok());
    let moved = moved.filter(|(rename, at)| rename.selects(at, false));
    let target = moved.and_then(|(rename, at)| rename.target(&at));
    target.map_or_else(|| source.clone(), |target| target.to_key().into())
}
