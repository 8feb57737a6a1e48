//! Runs the jobs of a shard on its leader, and lets the requests for their scrolls wait.
//!
//! A task plans and proposes the steps of a job, each in a turn of the tenant. It outlives its
//! request, because the job holds its spans until it ends. A waiting request occupies no turn.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared, join_all};
use parking_lot::Mutex;
use prost::Message as _;
use ranch_platform::host;
use ranch_platform::round_trip::is_distant;
use ranch_proto::schema::{CommandResult, JobState, Op, ReadRequest};
use ranch_proto::spans::Spans;
use ranch_proto::timeline::Phase;
use ranch_proto::versions::ClusterVersion;
use ranch_proto::{Command, ShardError};
use ranch_raft::group::Flow;
use ranch_store::{JobAction, JobPlanner, OpenJob, ShardReader, is_postponed};
use tokio::sync::{RwLock, RwLockWriteGuard};
use tokio::time::timeout;

use crate::GroupCore;
use crate::admission::Admission;
use crate::job_queue::{JobQueue, Purpose, Ticket};
use crate::options::GroupOptions;
use crate::proposer::TenantProposer;
use crate::reads::Reads;
use crate::requester::{BRIEF_WAIT, DEFAULT_TIMEOUT, Requester};
use crate::shard::ShardCodec;

/// Pause before a step asks again for a turn that it was refused.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// Maximum number of steps that travel to a distant majority together: about 70 ms of work.
const STEPS_AHEAD_MAX: usize = 24;
/// A batch waits while this many jobs of its tenant hold their spans. They change scrolls one at a
/// time, so a further batch would only hold its scrolls, and might outlast its request.
const HOLDING_MAX: usize = 2;

/// The result of a job; `None` if its task has stopped early, or has not taken all steps.
type JobResult = Shared<BoxFuture<'static, Option<Arc<CommandResult>>>>;

pub(super) struct Jobs {
    core: GroupCore,
    admission: Arc<Admission>,
    proposer: Arc<TenantProposer<ShardCodec>>,
    reader: ShardReader,
    reads: Reads,
    version: ClusterVersion,
    queue: JobQueue,
    /// The results of the running tasks, by the tenant and the id of their jobs.
    tasks: Mutex<BTreeMap<(String, u64), JobResult>>,
    /// Jobs share this lock while they begin, and a transfer or a move takes it alone.
    transfer: RwLock<()>,
}

impl Jobs {
    pub(super) fn new(
        options: &GroupOptions,
        core: &GroupCore,
        proposer: &Arc<TenantProposer<ShardCodec>>,
        reader: &ShardReader,
        reads: &Reads,
    ) -> Arc<Self> {
        Arc::new(Self {
            core: core.clone(),
            admission: Arc::clone(&options.admission),
            proposer: Arc::clone(proposer),
            reader: reader.clone(),
            reads: reads.clone(),
            version: options.version.clone(),
            queue: JobQueue::default(),
            tasks: Mutex::default(),
            transfer: RwLock::default(),
        })
    }

    /// Runs a command as a job. The command may be postponed, or answered without a job.
    pub(super) async fn run(
        self: &Arc<Self>,
        command: &Command,
        requester: Requester<'_>,
    ) -> Result<CommandResult, ShardError> {
        requester.enter(Phase::Job);
        let (tenant, request_id) = (command.tenant.as_str(), command.request_id.clone());
        let patience = requester.deadline.unwrap_or_else(|| Instant::now() + DEFAULT_TIMEOUT);
        let _awaited = self.queue.take(tenant, Purpose::Awaits { request_id, deadline: patience });
        if let Some(id) = self.job_of(command).filter(|_| self.core.is_leader())
            && let Some(result) = self.task(tenant, id, requester.weight).await
        {
            return Ok(Arc::unwrap_or_clone(result));
        }
        let spans = Arc::new(Spans::of_command(command));
        let ticket = self.queue.take(tenant, Purpose::Begins(Arc::clone(&spans)));
        let (is_batch, opening) =
            (command.range_op().is_none() && !command.is_expiry(), OnceLock::new());
        let finds_room = || {
            let holding = self.reader.jobs().of(tenant).iter().filter(|it| it.is_holding()).count();
            let found = self.queue.try_open(tenant, HOLDING_MAX.saturating_sub(holding));
            found.is_some_and(|found| opening.set(found).is_ok())
        };
        let may_begin = || {
            ticket.is_next(&spans) && !self.blocks(command, &spans) && (!is_batch || finds_room())
        };
        let turn = async {
            self.until(|| may_begin() || !self.core.is_leader()).await;
            self.transfer.read().await
        };
        let turn = self.keep_queued(command, requester, turn).await?;
        let begun = self.proposer.propose(command.clone(), requester).await?;
        if begun.job() != JobState::JobOpen {
            return Ok(begun);
        }
        let result = self.task(tenant, begun.index, requester.weight);
        drop((turn, ticket, opening));
        let detail = "the leader has begun the command, and could not finish it";
        let result = result.await.ok_or_else(|| ShardError::Unknown { detail: detail.into() })?;
        Ok(Arc::unwrap_or_clone(result))
    }

    /// The id of the open job that a command has begun.
    pub(super) fn job_of(&self, command: &Command) -> Option<u64> {
        let jobs = self.reader.jobs().of(&command.tenant);
        jobs.iter().find(|job| job.has_request_id(&command.request_id)).map(OpenJob::id)
    }

    /// Waits until no job is in the way of a command, and returns its `may_disturb`. If one was,
    /// `ticket` keeps the next job from beginning.
    pub(super) async fn wait_to_propose<'a>(
        &'a self,
        command: &'a Command,
        ticket: &mut Option<Ticket<'a>>,
        requester: Requester<'_>,
    ) -> Result<bool, ShardError> {
        requester.enter(Phase::Job);
        let (tenant, spans) = (&command.tenant, Arc::new(Spans::of_command(command)));
        if self.blocks(command, &spans) {
            let passes = || Purpose::Passes(Arc::clone(&spans));
            ticket.get_or_insert_with(|| self.queue.take(tenant, passes()));
            host::reached("a request waits for a job");
            let unblocked = self.until(|| !self.blocks(command, &spans));
            self.keep_queued(command, requester, unblocked).await?;
        }
        Ok(self
            .reader
            .jobs()
            .of(tenant)
            .iter()
            .any(|job| job.is_checking() && job.overlaps(&spans)))
    }

    /// Whether the renewal of a scroll has just met a job, so that the scroll must not expire yet.
    pub(super) fn awaits_renewal(&self, tenant: &str, op: &Op) -> bool {
        self.queue.awaits_renewal(tenant, op)
    }

    /// Waits until no job hides the scrolls of a read, and keeps the next one from beginning with
    /// `ticket`.
    pub(super) async fn wait_to_read<'a>(
        &'a self,
        request: &'a ReadRequest,
        ticket: &mut Option<Ticket<'a>>,
        requester: Requester<'_>,
    ) -> Result<(), ShardError> {
        requester.enter(Phase::Job);
        let passes = || Purpose::Reads(Arc::new(Spans::of_read(request)));
        ticket.get_or_insert_with(|| self.queue.take(&request.tenant, passes()));
        host::reached("a request waits for a job");
        let visible = self.until(|| !self.hides(request, self.reader.jobs().epoch()));
        timeout(BRIEF_WAIT, visible).await.map_err(|_| self.busy())
    }

    /// Whether a read that begins at `epoch` must wait for a job.
    pub(super) fn hides(&self, request: &ReadRequest, epoch: u64) -> bool {
        let (jobs, tenant) = (self.reader.jobs(), request.tenant.as_str());
        if !jobs.was_visible(request, epoch) {
            return true;
        }
        // An abandoned job will take effect, and its client may be checking for that.
        !request.stale && jobs.has_any(tenant) && {
            let spans = Spans::of_read(request);
            let holds = |job: &OpenJob| job.has_taken_effect() || self.is_abandoned(tenant, job);
            jobs.of(tenant).iter().any(|job| holds(job) && job.changes(&spans))
        }
    }

    fn blocks(&self, command: &Command, spans: &Spans) -> bool {
        let (jobs, tenant) = (self.reader.jobs().of(&command.tenant), &command.tenant);
        OpenJob::any_blocks(&jobs, command, spans, true)
            || jobs.iter().any(|job| self.is_abandoned(tenant, job) && job.overlaps(spans))
    }

    /// Whether a job has yet to take effect, although its client may have given up. Later requests
    /// must run after it.
    fn is_abandoned(&self, tenant: &str, job: &OpenJob) -> bool {
        job.is_pending() && !self.queue.is_awaited(tenant, job)
    }

    /// Lets a command wait for its `turn` while its requester is patient, and while it has memory.
    /// An expiry waits only briefly, because its next attempt leaves out the scrolls of jobs.
    async fn keep_queued<T>(
        &self,
        command: &Command,
        requester: Requester<'_>,
        turn: impl Future<Output = T>,
    ) -> Result<T, ShardError> {
        let (mut turn, mut memory) = (pin!(self.core.while_leading(turn)), None);
        let is_patient = requester.is_patient() && !command.is_expiry();
        loop {
            if let [op] = command.ops()
                && op.ttl_ms.is_some()
                && op.if_revision != Some(0)
            {
                self.queue.note_renewal(&command.tenant, op);
            }
            if let Ok(turn) = timeout(requester.patience().min(BRIEF_WAIT), &mut turn).await {
                return turn;
            }
            if !is_patient || requester.patience().is_zero() || !self.can_finish_jobs() {
                return Err(self.busy());
            }
            let reserve = || self.admission.reserve_blocked(&command.tenant, command.encoded_len());
            memory = Some(memory.or_else(reserve).ok_or_else(|| self.busy())?);
        }
    }

    /// Waits until a condition on the jobs and their queue is true.
    async fn until(&self, condition: impl Fn() -> bool) {
        loop {
            let (jobs, queue) = (self.reader.jobs().changed(), self.queue.changed());
            if condition() {
                return;
            }
            tokio::select! {
                biased;
                () = jobs => {}
                () = queue => {}
            }
        }
    }

    /// Begins no further job until the result is dropped, and waits briefly for the open ones. The
    /// next leader could finish them, but would not have the texts that they have read.
    pub(super) async fn pause(&self) -> Option<RwLockWriteGuard<'_, ()>> {
        let paused = async {
            let alone = self.transfer.write().await;
            self.until(|| self.reader.jobs().tenants().is_empty()).await;
            alone
        };
        timeout(BRIEF_WAIT, paused).await.ok()
    }

    /// Begins no further job of a tenant until the result is dropped. Waits briefly for the jobs
    /// that are just beginning, so that the caller sees them as open.
    pub(super) async fn delay<'a>(&'a self, tenant: &'a str) -> Ticket<'a> {
        let ticket = self.queue.take(tenant, Purpose::Passes(Arc::new(Spans::all())));
        drop(timeout(BRIEF_WAIT, self.transfer.write()).await);
        ticket
    }

    /// Starts a task for each job that has none, if this replica leads.
    pub(super) fn resume(self: &Arc<Self>) {
        for tenant in self.reader.jobs().tenants().iter().filter(|_| self.core.is_leader()) {
            for job in self.reader.jobs().of(tenant) {
                drop(self.task(tenant, job.id(), 1));
            }
        }
    }

    /// The result of a job's task. Starts the task, unless it runs.
    fn task(self: &Arc<Self>, tenant: &str, id: u64, weight: u32) -> JobResult {
        let mut tasks = self.tasks.lock();
        let start = || {
            let (jobs, tenant) = (Arc::clone(self), tenant.to_owned());
            let running = tokio::spawn(async move {
                let result = jobs.take_steps(&tenant, id, weight).await;
                if let Err(error) = &result {
                    tracing::debug!(tenant, "a job is interrupted: {error}");
                }
                jobs.tasks.lock().remove(&(tenant, id));
                result.ok()?.map(Arc::new)
            });
            running.map(|result| result.ok()?).boxed().shared()
        };
        tasks.entry((tenant.to_owned(), id)).or_insert_with(start).clone()
    }

    async fn take_steps(
        &self,
        tenant: &str,
        id: u64,
        weight: u32,
    ) -> Result<Option<CommandResult>, ShardError> {
        self.version.check_served()?;
        let planner = Arc::new(Mutex::new(self.reader.job_planner(tenant, id)));
        let (flow, mut steps) = (Flow::new(tenant, weight).sibling(), VecDeque::new());
        loop {
            let plans_ahead = is_distant(self.core.majority_round_trip())
                && steps.len() < STEPS_AHEAD_MAX
                && planner.lock().may_plan_ahead();
            let action = if steps.is_empty() || plans_ahead {
                let (planner, waiting) = (Arc::clone(&planner), steps.len() as u32);
                let plan = move |_: &ShardReader| Ok(planner.lock().plan_ahead(waiting)?);
                self.reads.in_turn(flow, tenant.to_owned(), plan).await
            } else {
                self.propose_steps((tenant, id), &mut steps, &planner, weight).await
            };
            match action {
                Ok(JobAction::Plan) => {}
                Ok(JobAction::Propose(step)) => steps.push_back(*step),
                Ok(JobAction::End(result)) => return Ok(result),
                Err(ShardError::Overloaded { .. }) if self.core.is_leader() => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Proposes the waiting steps of a job together, and removes those that were applied.
    async fn propose_steps(
        &self,
        (tenant, id): (&str, u64),
        steps: &mut VecDeque<Command>,
        planner: &Mutex<JobPlanner>,
        weight: u32,
    ) -> Result<JobAction, ShardError> {
        // Otherwise, a step would never outwait its tenant's patient commands.
        let requester = Requester::BACKGROUND.with_weight(weight).patient(None);
        let proposals: Vec<_> =
            steps.iter().map(|step| self.proposer.propose(step.clone(), requester)).collect();
        for (position, result) in join_all(proposals).await.into_iter().enumerate() {
            let result = result?;
            if is_postponed(&result) {
                self.wait_for_other_changes(tenant, id).await;
                break;
            }
            // A step that overtakes its predecessor has no effect.
            if position > 0 && result.job() == JobState::JobNone {
                break;
            }
            steps.pop_front();
            let action = planner.lock().applied(result);
            if matches!(action, JobAction::End(_)) {
                return Ok(action);
            }
        }
        Ok(JobAction::Plan)
    }

    /// Waits briefly until no other job of a tenant is in the middle of its changes, and the reads
    /// that have waited for those changes are done.
    async fn wait_for_other_changes(&self, tenant: &str, id: u64) {
        let is_obstacle = |job: &OpenJob| {
            if job.id() != id {
                return job.is_changing();
            }
            // Reads wait for an abandoned job, so it must not wait for them.
            job.is_pending()
                && self.queue.is_awaited(tenant, job)
                && self.queue.has_read_of(tenant, job)
        };
        let ended = self.until(|| !self.reader.jobs().of(tenant).iter().any(is_obstacle));
        // After a timeout, the next proposal finds out whether this replica still leads.
        let _ = timeout(BRIEF_WAIT, ended).await;
    }

    fn can_finish_jobs(&self) -> bool {
        self.core.is_leader() && self.core.is_connected_to_majority()
    }

    /// The error after a long wait for a job. Unless this replica can finish the job, the router
    /// should try another one.
    fn busy(&self) -> ShardError {
        let detail = "a large command is changing these scrolls".to_owned();
        if self.can_finish_jobs() {
            ShardError::Overloaded { detail }
        } else {
            ShardError::Unavailable { detail }
        }
    }
}
