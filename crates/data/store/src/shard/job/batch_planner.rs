//! Checks all operations of a job before the first one runs, and collects their results.

use std::collections::VecDeque;
use std::sync::Arc;

use prost::Message as _;
use ranch_proto::Command;
use ranch_proto::schema::{BatchEnd, CommandResult, Job, JobCursor, OpResult, OpStatus, StepPlan};

use super::MALFORMED;
use super::batch_slices::{self, Slice, detached};
use super::planner::Planned;
use super::rows::JobRows;
use crate::db::apply::request_ids::Answer as _;
use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::shard::idempotency_keys::{IdempotencyKeys, Lookup, key_of};
use crate::shard::outcome::Outcome;
use crate::shard::scroll_executor::ScrollExecutor;
use crate::shard::{Clock, first_answer, refuse, refuse_unkept, repeat_answer, writes};

pub(super) struct BatchPlanner {
    /// Without its operations.
    command: Command,
    slices: VecDeque<Slice>,
    used_after: u64,
    end: BatchEnd,
    /// The answer so far; `None` if another planner has the first results.
    answer: Option<CommandResult>,
}

impl BatchPlanner {
    pub(super) fn new(
        store: &Arc<StateStore>,
        (job, rows, cursor): (&Job, &JobRows, &JobCursor),
        mut command: Command,
        encoded: &[u8],
    ) -> Result<Self, StateError> {
        let (mut used_after, is_remembered) = (cursor.used_after, writes(&command));
        let is_first = cursor.offset == 0;
        if is_first {
            match check(store, job, rows, &command)? {
                Ok(used) => used_after = used,
                Err(answer) => {
                    return Ok(Self::answering(command, answer, is_remembered && !job.is_repeated));
                }
            }
        }
        let ops = command.take_ops();
        Ok(Self {
            command: detached(&command),
            slices: batch_slices::divide(encoded, &ops, cursor.offset).ok_or(MALFORMED)?,
            used_after,
            end: BatchEnd { is_remembered, ..BatchEnd::default() },
            answer: is_first.then(CommandResult::default),
        })
    }

    /// Ends a job without running an operation.
    pub(super) fn answering(
        mut command: Command,
        answer: CommandResult,
        is_remembered: bool,
    ) -> Self {
        let mut refusal = Vec::new();
        if is_remembered {
            Outcome::of(&answer.results).encode(&mut refusal);
        }
        command.take_ops();
        Self {
            command: detached(&command),
            slices: VecDeque::new(),
            used_after: 0,
            end: BatchEnd { is_remembered, refusal: refusal.into() },
            answer: Some(answer),
        }
    }

    pub(super) fn plan(&mut self) -> Planned {
        let (slice, used_after) = (self.slices.pop_front(), self.used_after);
        let (offset, work) = slice.as_ref().map_or((0, 0), |it| (it.offset, it.work));
        let plan = StepPlan {
            command: Some(self.command.clone()),
            cursor: JobCursor { offset, used_after, ..JobCursor::default() }.encode_to_vec().into(),
            used_after,
            action: slice.map(|slice| slice.action),
            range_end: None,
            batch_end: self.slices.is_empty().then(|| self.end.clone()),
        };
        (plan, work)
    }

    pub(super) fn add_results(&mut self, results: Vec<OpResult>) {
        if let Some(answer) = &mut self.answer {
            answer.results.extend(results);
        }
    }

    pub(super) fn finish(&mut self, last: CommandResult) -> Option<CommandResult> {
        self.add_results(last.results);
        Some(CommandResult { index: last.index, ..self.answer.take()? })
    }
}

/// The tenant's usage after a command, or the answer to a command that must not run.
fn check(
    store: &Arc<StateStore>,
    job: &Job,
    rows: &JobRows,
    command: &Command,
) -> Result<Result<u64, CommandResult>, StateError> {
    let timer = Clock::load(store, rows.group)?.timer();
    let mut executor = ScrollExecutor::for_checks(store, rows.group, timer);
    // The tenant's other commands go on, so the stored totals may differ by now.
    let usage = UsageRow::decode(&job.usage)?;
    executor.tenants.update(&rows.tenant, |totals| *totals = usage)?;
    let keys = IdempotencyKeys::new(Arc::clone(store), rows.group);
    let first = match key_of(command) {
        _ if job.is_repeated => Some(Outcome::of(&rows.results(&View::latest(store))?)),
        Some((key, content)) => match keys.find(&rows.tenant, &key, job.age_ms)? {
            Lookup::Known(row) if row.content == content => Some(row.outcome),
            Lookup::Known(_) => return Ok(Err(refuse(command, OpStatus::OpKeyReused))),
            Lookup::Free { .. } | Lookup::Unknown => None,
        },
        None if command.retry.idempotency.is_some() => {
            return Ok(Err(refuse(command, OpStatus::OpInvalid)));
        }
        None => None,
    };
    if let Some(first) = first {
        return repeat_answer(&mut executor, command, &first).map(Err);
    }
    match refuse_unkept(&mut executor, command)? {
        Some(refusal) => Ok(Err(refusal)),
        None => Ok(executor.check(command, job.stamp_ms)?.map_err(first_answer)),
    }
}
