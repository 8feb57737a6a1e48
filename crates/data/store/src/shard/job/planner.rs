//! The leader's part of a job: reads the tenant, and decides the steps. Nothing here changes a row,
//! so another version of Ranch may divide a job differently.

use std::sync::Arc;

use prost::Message as _;
use ranch_platform::host;
use ranch_proto::schema::job::Phase;
use ranch_proto::schema::{
    CommandResult, Job, JobState, JobStep, OpStatus, RangeProgress, Span, StepPlan,
};
use ranch_proto::{Command, CommandKind};
use xxhash_rust::xxh3::xxh3_128;

use super::MALFORMED;
use super::batch_planner::BatchPlanner;
use super::range_planner::RangePlanner;
use super::rows::{JobRows, read_jobs};
use crate::db::read::meter::ROW_WORK;
use crate::db::read::view::View;
use crate::error::StateError;
use crate::shard::operations::ShardOperations;
use crate::shard::quota::without_growth;
use crate::shard::{assembled, is_postponed, postponed, single_status};

/// Size of a command from which a node checks only one at a time, in bytes.
const LARGE_BYTES: u64 = 2 << 20;

/// What the leader does next for a job.
#[derive(Debug)]
pub enum JobAction {
    /// Plan again in the tenant's next turn.
    Plan,
    /// Propose this step until it is not postponed, and pass its result to the planner.
    Propose(Box<Command>),
    /// Nothing. The job has no result if another planner has taken some of its steps.
    End(Option<CommandResult>),
}

/// A step, with its work in the unit of the meter.
pub(super) type Planned = (StepPlan, u64);

enum Steps {
    Batch(Box<BatchPlanner>),
    Range(Box<RangePlanner>),
    /// The job of this command ends without any effect, because a conflicting operation is running.
    Withdrawal(Box<Command>),
}

/// Plans the remaining steps of one job.
pub struct JobPlanner {
    operations: ShardOperations,
    tenant: String,
    id: u64,
    /// The number of the next step, and its planner; `None` before the first plan.
    next: Option<(u32, Steps)>,
    may_plan_ahead: bool,
}

impl JobPlanner {
    pub(crate) fn new(operations: ShardOperations, tenant: &str, id: u64) -> Self {
        Self { operations, tenant: tenant.to_owned(), id, next: None, may_plan_ahead: false }
    }

    /// Plans for one slice of work. Blocks on the disk.
    pub fn plan(&mut self) -> Result<JobAction, StateError> {
        self.plan_ahead(0)
    }

    /// Whether another step can be planned before the last one is proposed. This is so once the job
    /// is changing scrolls, because no step can then make the plan outdated.
    #[must_use]
    pub const fn may_plan_ahead(&self) -> bool {
        self.may_plan_ahead
    }

    /// As [`JobPlanner::plan`], after a number of `waiting` steps that are not proposed yet. Each
    /// step needs an entry of its own, because it reads what the previous one has written.
    pub fn plan_ahead(&mut self, waiting: u32) -> Result<JobAction, StateError> {
        let store = Arc::clone(&self.operations.store);
        let view = &View::snapshot(&store);
        let next = self.next.as_ref().map(|(next, _)| *next);
        let Some(job) = self.read_job(view, next)? else { return Ok(JobAction::End(None)) };
        let rows = JobRows::new(self.operations.group, &self.tenant, &job)?;
        let mut steps = if let Some((_, steps)) = self.next.take() {
            steps
        } else {
            let steps = open(&self.operations, view, &job, &rows);
            // The check of a batch reads the latest rows, which another leader may have changed.
            if self.read_job(&View::latest(&store), Some(job.steps))?.is_none() {
                return Ok(JobAction::End(None));
            }
            steps?
        };
        let planned = match &mut steps {
            Steps::Batch(batch) => Some(batch.plan()),
            Steps::Range(range) => range.plan(view, &job, &rows)?,
            Steps::Withdrawal(command) => Some((withdrawal(command), 0)),
        };
        self.next = Some((job.steps, steps));
        let Some((plan, work)) = planned else { return Ok(JobAction::Plan) };
        let is_last = plan.range_end.is_some() || plan.batch_end.is_some();
        self.may_plan_ahead = job.phase() == Phase::Changing && !is_last;
        let (plan, work_us) = (plan.encode_to_vec().into(), work / ROW_WORK);
        let number = job.steps + waiting;
        let step = Box::new(JobStep { job: job.id, number, plan, work_us });
        let command = Command::upkeep(rows.tenant, CommandKind::JobStep(step));
        Ok(JobAction::Propose(Box::new(command)))
    }

    /// The row of the job, if it is open and has taken this number of steps.
    fn read_job(&self, view: &View<'_>, steps: Option<u32>) -> Result<Option<Job>, StateError> {
        let is_expected = |job: &Job| job.id == self.id && steps.is_none_or(|it| it == job.steps);
        let jobs = read_jobs(view, self.operations.group, &self.tenant)?;
        Ok(jobs.into_iter().find(is_expected))
    }

    /// Takes the result of the oldest waiting step.
    pub fn applied(&mut self, mut result: CommandResult) -> JobAction {
        let state = result.job();
        if state == JobState::JobOutdated {
            self.next = None;
            return JobAction::Plan;
        }
        let Some((next, steps)) = self.next.as_mut().filter(|_| state != JobState::JobNone) else {
            return JobAction::End(None);
        };
        *next += 1;
        result.set_job(JobState::JobNone);
        match (steps, state) {
            (Steps::Batch(batch), JobState::JobEnded) => JobAction::End(batch.finish(result)),
            (Steps::Range(_), JobState::JobEnded) => JobAction::End(Some(result)),
            (Steps::Batch(batch), _) => {
                batch.add_results(result.results);
                JobAction::Plan
            }
            (Steps::Range(_), _) => JobAction::Plan,
            (Steps::Withdrawal(_), _) => JobAction::End(Some(postponed())),
        }
    }

    /// Runs the job to its end outside of Raft, for tools and tests. `apply` applies one command.
    pub fn finish(
        mut self,
        mut apply: impl FnMut(&Command) -> Result<CommandResult, StateError>,
    ) -> Result<Option<CommandResult>, StateError> {
        let mut action = JobAction::Plan;
        loop {
            action = match action {
                JobAction::Plan => self.plan()?,
                JobAction::Propose(step) => match apply(&step)? {
                    result if is_postponed(&result) => JobAction::Propose(step),
                    result => self.applied(result),
                },
                JobAction::End(result) => return Ok(result),
            };
        }
    }
}

/// Reads the command of a job.
fn open(
    operations: &ShardOperations,
    view: &View<'_>,
    job: &Job,
    rows: &JobRows,
) -> Result<Steps, StateError> {
    let store = &operations.store;
    let _permit = (job.length >= LARGE_BYTES).then(|| store.large_commands().acquire());
    let (first, cursor) = (job.command.as_ref().ok_or(MALFORMED)?, rows.cursor(view)?);
    let encoded = rows.command(view, Span { start: 0, end: job.length })?.unwrap_or_default();
    let command = match &first.kind {
        CommandKind::Commit(commit)
            if commit.hash != xxh3_128(&encoded).to_be_bytes().as_slice() =>
        {
            Err(OpStatus::OpNotStaged)
        }
        CommandKind::Commit(_) => assembled(first, encoded.clone()).ok_or(OpStatus::OpInvalid),
        _ => Ok(Command::decode(encoded.clone()).map_err(|_| MALFORMED)?),
    };
    let batch = match command.map(|command| without_growth(command, job.others_growth)) {
        Ok(command) if command.range_op().is_some() => {
            let is_unapplied =
                matches!(job.phase(), Phase::Checking | Phase::Disturbed | Phase::Holding);
            if is_unapplied && operations.conflicting(&command)?.is_some() {
                host::reached("a job is withdrawn for a conflicting operation");
                return Ok(Steps::Withdrawal(Box::new(command)));
            }
            return Ok(Steps::Range(Box::new(RangePlanner::new(command, job, cursor)?)));
        }
        Ok(command) => BatchPlanner::new(store, (job, rows, &cursor), command, &encoded)?,
        Err(status) => BatchPlanner::answering(first.clone(), single_status(status), false),
    };
    Ok(Steps::Batch(Box::new(batch)))
}

/// The step that ends a job and deletes its operation. Its result has no state, so none is stored.
/// It is a dry run, so the shard does not remember the request id, and the command can run later.
fn withdrawal(command: &Command) -> StepPlan {
    let mut command = command.clone();
    if let Some(op) = command.range_op_mut() {
        (op.dry_run, op.links, op.listed) = (true, None, None);
    }
    let range_end = Some(RangeProgress::default());
    StepPlan { command: Some(command), range_end, ..StepPlan::default() }
}
