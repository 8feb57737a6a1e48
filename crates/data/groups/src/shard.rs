//! A replica of a shard, with writes and reads of scrolls.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use ranch_platform::host;
use ranch_proto::command::{Author, Role};
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::read_request::Kind;
use ranch_proto::schema::{
    CommandResult, GroupStatus, ReadReply, ReadRequest, ShardEntry, read_reply,
};
use ranch_proto::stage::COMMAND_BYTES_MAX;
use ranch_proto::timeline::Phase;
use ranch_proto::versions::ClusterVersion;
use ranch_proto::{Command, CommandKind, ReplicaId, RequestId, ShardError};
use ranch_raft::group::{Flow, GroupError, Network, TransferError, Urgency};
use ranch_raft::log::GroupLog;
use ranch_store::{
    ApplyResult, Footprint, OperationId, ReadError, ShardExpiry, ShardReader, StateError,
    StateMachine, dedup_id, is_postponed, moving_error,
};

use crate::GroupCore;
use crate::admission::work;
use crate::entry_codec::EntryCodec;
use crate::jobs::Jobs;
use crate::operation_queue::{OperationQueue, Place};
use crate::options::GroupOptions;
use crate::proposer::TenantProposer;
use crate::reads::Reads;
use crate::requester::Requester;

/// Maximum running operations of a tenant.
const OPERATIONS_MAX: usize = 32;
/// Maximum time that one request waits for a conflicting operation. Together with a read barrier,
/// it is shorter than a router's first attempt.
const CONFLICT_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct ShardCodec(ShardExpiry);

impl EntryCodec for ShardCodec {
    type Command = Command;
    type Outcome = CommandResult;

    const COMMAND_BYTES_MAX: usize = COMMAND_BYTES_MAX;

    fn size(command: &Command) -> usize {
        command.encoded_len()
    }

    fn is_continuation(command: &Command) -> bool {
        command.kind.rules().role == Role::OfJob
    }

    fn ends_entry(command: &Command) -> bool {
        match command.kind.rules().role {
            Role::OfJob => true,
            // The short steps of small moves still share entries.
            Role::OfMove => Self::work(command) > work::LIGHT_MAX,
            Role::Plain | Role::Change | Role::Transfer => false,
        }
    }

    fn is_transfer(command: &Command) -> bool {
        command.kind.rules().role == Role::Transfer
    }

    fn is_expiry(command: &Command) -> bool {
        command.is_expiry()
    }

    fn is_of_job(command: &Command) -> bool {
        command.begins_job || command.kind.rules().role == Role::OfJob
    }

    fn is_awaited(command: &Command) -> bool {
        matches!(command.kind.rules().role, Role::OfJob | Role::OfMove) || command.is_expiry()
    }

    fn work(command: &Command) -> Duration {
        work::of_command(command)
    }

    fn retry_id(command: &Command) -> Option<u128> {
        // A list without operations only sets the totals of a restored tenant.
        let is_empty = matches!(&command.kind, CommandKind::Ops(list) if list.ops.is_empty());
        let has_effect = command.kind.rules().role == Role::Change && !is_empty;
        dedup_id(command).filter(|_| has_effect).map(|id| u128::from_be_bytes(id.0))
    }

    fn tenant(command: &Command) -> &str {
        &command.tenant
    }

    fn encode(&self, version: u32, stamp_ms: u64, commands: Vec<Command>) -> Bytes {
        let clock = Some(self.0.entry_clock());
        ShardEntry { version, stamp_ms, commands, clock }.encode_to_vec().into()
    }

    fn outcomes(applied: ApplyResult) -> Option<Vec<CommandResult>> {
        match applied {
            ApplyResult::Commands(results) => Some(results),
            ApplyResult::Nothing | ApplyResult::Meta(_) => None,
        }
    }
}

/// A running replica of a shard. Cheap to clone.
#[derive(Clone)]
pub struct ShardGroup(Arc<Inner>);

struct Inner {
    core: GroupCore,
    proposer: Arc<TenantProposer<ShardCodec>>,
    reader: ShardReader,
    reads: Reads,
    jobs: Arc<Jobs>,
    queue: OperationQueue,
    version: ClusterVersion,
}

/// A conflicting operation that goes first.
#[derive(Clone, Copy)]
enum Obstacle {
    /// It has the place with this number in the queue.
    Waiting(u64),
    Running(OperationId),
}

impl ShardGroup {
    /// Builds the replica. It is idle until [`GroupCore::run`] is called.
    ///
    /// # Errors
    /// When its stores cannot be read.
    pub async fn build(
        options: &GroupOptions,
        log: GroupLog,
        machine: StateMachine,
        reader: ShardReader,
        network: impl Network<StateMachine>,
    ) -> Result<Self, GroupError> {
        let core = GroupCore::build(&options.core, log, machine, network).await?;
        let proposer = TenantProposer::start(options, &core, ShardCodec(reader.expiry()));
        let (admission, load) = (Arc::clone(&options.admission), options.tenant_load.clone());
        let reads = Reads::new(reader.clone(), admission, load);
        let jobs = Jobs::new(options, &core, &proposer, &reader, &reads);
        let (queue, version) = (OperationQueue::default(), options.version.clone());
        Ok(Self(Arc::new(Inner { core, proposer, reader, reads, jobs, queue, version })))
    }

    /// The part that all groups share.
    #[must_use]
    pub fn core(&self) -> &GroupCore {
        &self.0.core
    }

    /// Proposes a command, and waits until it is applied.
    ///
    /// # Errors
    /// - [`ShardError::Overloaded`]: the tenant has too much work waiting, and nothing was done.
    /// - [`ShardError::NotLeader`]: this replica does not lead, and nothing was done.
    /// - [`ShardError::Unavailable`]: the command could not be proposed in time, or the cluster
    ///   version is not served yet. Nothing was done.
    /// - [`ShardError::Moving`]: the fence of the tenant has refused the command.
    /// - [`ShardError::Unknown`]: the outcome is unknown, for example after a loss of leadership.
    pub async fn propose(
        &self,
        mut command: Command,
        requester: Requester<'_>,
    ) -> Result<CommandResult, ShardError> {
        self.0.version.check_served()?;
        if command.kind.rules().feature.is_some_and(|feature| !self.0.version.allows(feature)) {
            return Err(ShardError::unavailable("the command needs a newer cluster version"));
        }
        command.begins_job = command.needs_job();
        if let Some(result) = self.admit_operation(&command)? {
            return Ok(result);
        }
        if let Some(footprint) = Footprint::of(&command) {
            return Box::pin(self.begin_operation(command, footprint, requester)).await;
        }
        if command.is_expiry() {
            return Box::pin(self.expire(command, requester)).await;
        }
        if let Some(expiry) = self.expiry_before(&command) {
            Box::pin(self.expire(expiry, requester)).await?;
        }
        self.propose_between_jobs(&command, requester).await
    }

    /// Runs the first job of an operation after all conflicting operations. If these take long, the
    /// result says that the operation is still waiting, and the router sends the command again.
    async fn begin_operation(
        &self,
        mut command: Command,
        footprint: Footprint,
        requester: Requester<'_>,
    ) -> Result<CommandResult, ShardError> {
        let (place, now) = (self.0.queue.enter(&mut command, footprint), Instant::now());
        let left = requester.deadline.map_or(Duration::MAX, |it| it.saturating_duration_since(now));
        let answer_at = now + CONFLICT_TIMEOUT.min(left / 2);
        let (tenant, mut is_confirmed) = (command.tenant.as_str(), false);
        let result = loop {
            let obstacle = self.obstacle(&command, &place).map_err(|it| self.state_error(it))?;
            match obstacle {
                None => {
                    let result = self.0.jobs.run(&command, requester).await?;
                    if !is_postponed(&result) {
                        break result;
                    }
                }
                Some(obstacle) if Instant::now() < answer_at => {
                    requester.enter(Phase::Job);
                    let ended = self.0.core.while_leading(self.wait_for(tenant, obstacle));
                    // After a timeout or a change of leader, the obstacle is determined again.
                    let _ = tokio::time::timeout_at(answer_at.into(), ended).await;
                }
                // An outdated leader would miss that the operation has begun, or that it could.
                Some(_) if !is_confirmed => {
                    self.0.core.scoped_read_barrier(tenant, None).await?;
                    is_confirmed = true;
                }
                Some(_) => {
                    host::reached("an operation waits for a conflicting one");
                    place.keep(tenant);
                    return Ok(self.0.reader.operations().waiting(tenant));
                }
            }
            if let Some(result) = self.admit_operation(&command)? {
                break result;
            }
        };
        // A move with outdated link edits returns with new ones.
        if result.range.as_ref().is_none_or(|progress| progress.state() != State::Outdated) {
            place.release();
        }
        self.finish(result)
    }

    /// What keeps the operation of a command from beginning. A command that cannot begin one here
    /// has no obstacle, because its result says why.
    fn obstacle(
        &self,
        command: &Command,
        place: &Place<'_>,
    ) -> Result<Option<Obstacle>, StateError> {
        if !self.0.core.is_leader()
            || command.tenure.superseded
            || self.0.jobs.job_of(command).is_some()
        {
            return Ok(None);
        }
        let operations = self.0.reader.operations();
        let obstacle = match place.predecessor() {
            Some(number) => Some(Obstacle::Waiting(number)),
            None => operations.conflicting(command)?.map(Obstacle::Running),
        };
        Ok(if obstacle.is_some() && operations.has_result(command)? { None } else { obstacle })
    }

    /// Waits until an obstacle is gone. A cancellation or an expired place may go unnoticed.
    async fn wait_for(&self, tenant: &str, obstacle: Obstacle) {
        let (queue, reader) = (&self.0.queue, &self.0.reader);
        loop {
            let (places, jobs) = (queue.changed(), reader.jobs().changed());
            match obstacle {
                Obstacle::Waiting(number) if queue.contains(number) => places.await,
                Obstacle::Running(id) if reader.operations().ids(tenant).contains(&id) => {
                    jobs.await;
                }
                _ => return,
            }
        }
    }

    /// Turns the result of an applied command into the reply.
    fn finish(&self, mut result: CommandResult) -> Result<CommandResult, ShardError> {
        // The router has waited for the commit too, and compares its wait with this time.
        if let Some(overtaken) = result.overtaken.as_mut().filter(|it| it.ago_ms > 0) {
            overtaken.ago_ms += self.0.reader.expiry().since_entry_ms();
        }
        moving_error(&result).map_or(Ok(result), Err)
    }

    fn state_error(&self, error: StateError) -> ShardError {
        self.0.reads.read_error(&error.into())
    }

    /// Proposes a command until it is not postponed.
    async fn propose_between_jobs(
        &self,
        command: &Command,
        requester: Requester<'_>,
    ) -> Result<CommandResult, ShardError> {
        let (jobs, mut ticket) = (&self.0.jobs, None);
        loop {
            let result = if command.begins_job {
                Box::pin(jobs.run(command, requester)).await?
            } else {
                let may_disturb = self.0.reader.jobs().has_any(&command.tenant)
                    && self.0.core.is_leader()
                    && Box::pin(jobs.wait_to_propose(command, &mut ticket, requester)).await?;
                let command = Command { may_disturb, ..command.clone() };
                self.0.proposer.propose(command, requester).await?
            };
            if !is_postponed(&result) {
                return self.finish(result);
            }
        }
    }

    /// Deletes expired scrolls. The result may be a postponement: the next attempt leaves out
    /// the scrolls that a job holds, so that the others do not wait.
    async fn expire(
        &self,
        mut command: Command,
        requester: Requester<'_>,
    ) -> Result<CommandResult, ShardError> {
        if let CommandKind::Ops(list) = &mut command.kind {
            list.ops.retain(|op| !self.0.jobs.awaits_renewal(&command.tenant, op));
        }
        if command.ops().is_empty() {
            return Ok(CommandResult::default());
        }
        if command.begins_job {
            return self.propose_between_jobs(&command, requester).await;
        }
        command.may_disturb = true;
        let result = self.0.proposer.propose(command, requester).await?;
        self.finish(result)
    }

    /// The progress of the running operation that a client's command repeats. Refuses a new
    /// operation if the tenant has too many.
    fn admit_operation(&self, command: &Command) -> Result<Option<CommandResult>, ShardError> {
        let is_from_client = command.range_op().is_some_and(|op| !op.continues);
        if !is_from_client || !self.0.core.is_leader() || self.0.jobs.job_of(command).is_some() {
            return Ok(None);
        }
        let operations = self.0.reader.operations();
        let repeated = operations.repeated_by(command).map_err(|it| self.state_error(it))?;
        if repeated.is_none() && operations.ids(&command.tenant).len() >= OPERATIONS_MAX {
            let detail = format!("the tenant has {OPERATIONS_MAX} running operations");
            return Err(ShardError::Overloaded { detail });
        }
        Ok(repeated)
    }

    /// The command that deletes the expired lock which a command wants to take. Otherwise, its
    /// client would wait for all scrolls that have expired earlier.
    fn expiry_before(&self, command: &Command) -> Option<Command> {
        let [op] = command.ops() else { return None };
        if op.if_revision != Some(0) || op.ttl_ms.is_none() || command.policy.restoring {
            return None;
        }
        let expire = self.0.reader.expiry().overdue(&command.tenant, op).ok()??;
        let deletion =
            command.with_kind(CommandKind::ops(vec![expire], true)).with_idempotency(None);
        Some(Command {
            request_id: RequestId::random_bytes(),
            author: Author::default(),
            ..deletion
        })
    }

    /// Continues the jobs that an earlier leader or a cancelled request has left.
    pub fn resume_jobs(&self) {
        self.0.jobs.resume();
    }

    /// Begins no further job of a tenant until the result is dropped. Open jobs continue.
    pub async fn delay_jobs<'a>(&'a self, tenant: &'a str) -> impl Sized + 'a {
        self.0.jobs.delay(tenant).await
    }

    /// Transfers leadership to the replica `to` if that is ready, and returns when it leads.
    /// Commands that arrive during the transfer wait, or fail with [`ShardError::NotLeader`].
    ///
    /// # Errors
    /// When `to` cannot lead or did not take over. A retry may succeed.
    pub async fn transfer_leadership(
        &self,
        to: ReplicaId,
        urgency: Urgency,
    ) -> Result<(), TransferError> {
        self.0.proposer.transfer_leadership(self.0.jobs.pause(), to, urgency).await
    }

    /// Reads a tenant's scrolls. Waits for the read barrier first, unless the request allows stale
    /// results.
    ///
    /// # Errors
    /// As [`GroupCore::read_barrier`]; [`ShardError::Invalid`] for a malformed request;
    /// [`ShardError::Overloaded`] if the tenant has too many reads waiting.
    pub async fn read(
        &self,
        request: &ReadRequest,
        requester: Requester<'_>,
    ) -> Result<ReadReply, ShardError> {
        self.barrier(request, requester).await?;
        self.read_after_barrier(request, requester).await
    }

    /// The first half of [`ShardGroup::read`].
    pub async fn barrier(
        &self,
        request: &ReadRequest,
        requester: Requester<'_>,
    ) -> Result<(), ShardError> {
        if request.stale {
            return Ok(());
        }
        requester.enter(Phase::Confirmation);
        self.0.core.scoped_read_barrier(&request.tenant, request.confirmation.as_ref()).await
    }

    /// The second half of [`ShardGroup::read`].
    pub async fn read_after_barrier(
        &self,
        request: &ReadRequest,
        requester: Requester<'_>,
    ) -> Result<ReadReply, ShardError> {
        if let Some(Kind::Changes(list)) = &request.kind
            && list.wait_ms > 0
        {
            let wait = Duration::from_millis(list.wait_ms.into());
            return Box::pin(self.read_changes(request.clone(), requester, wait)).await;
        }
        self.read_whole(request, requester).await
    }

    /// Reads a state that has all changes of each job, or none.
    async fn read_whole(
        &self,
        request: &ReadRequest,
        requester: Requester<'_>,
    ) -> Result<ReadReply, ShardError> {
        let (open, mut ticket) = (self.0.reader.jobs(), None);
        loop {
            let epoch = open.epoch();
            if !self.0.jobs.hides(request, epoch) {
                requester.enter(Phase::Read);
                let reply = self.0.reads.read(request, requester.weight).await;
                if open.was_visible(request, epoch) {
                    return reply;
                }
            }
            // Only the leader can keep the next job from beginning.
            if ticket.is_some() && !self.0.core.is_leader() {
                return Err(ShardError::unavailable("the scrolls change during each attempt"));
            }
            Box::pin(self.0.jobs.wait_to_read(request, &mut ticket, requester)).await?;
        }
    }

    /// Reads the applied state for a background task, among the bulk reads of a tenant.
    pub async fn read_in_background<T: Send + 'static>(
        &self,
        tenant: &str,
        read: impl FnOnce(&ShardReader) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ShardError> {
        self.0.reads.in_turn(Flow::new(tenant, 1), tenant.to_owned(), read).await
    }

    /// Answers as [`ShardGroup::read`] does. While there is no change, waits for one for up to the
    /// request's `wait_ms`.
    async fn read_changes(
        &self,
        mut request: ReadRequest,
        requester: Requester<'_>,
        wait: Duration,
    ) -> Result<ReadReply, ShardError> {
        /// Interval at which a waiting read checks whether this replica still leads.
        const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

        let deadline = Instant::now() + wait;
        let waiter = self.0.reader.waiter(&request.tenant);
        let fence = |tenant: &str| {
            let stored = self.0.reader.has_fences().then(|| self.0.reader.fence(tenant));
            stored.and_then(Result::ok).unwrap_or_default()
        };
        let first_fence = fence(&request.tenant);
        loop {
            let mut notified = std::pin::pin!(waiter.notified());
            notified.as_mut().enable();
            let reply = self.read_whole(&request, requester).await?;
            let Some(read_reply::Kind::Changes(changes)) = &reply.kind else { return Ok(reply) };
            let is_complete = changes.complete_to >= changes.revision;
            if !changes.changes.is_empty() || changes.too_old || !is_complete {
                return Ok(reply);
            }
            if fence(&request.tenant) != first_fence {
                // The tenant is moving, and its next change may happen on another shard.
                return Ok(reply);
            }
            if let Some(Kind::Changes(list)) = &mut request.kind {
                // None of the examined changes matches the request, so continue after them.
                list.after = changes.complete_to;
            }
            requester.enter(Phase::Other);
            loop {
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    return Ok(reply);
                }
                if tokio::time::timeout(left.min(LEADER_CHECK_INTERVAL), notified.as_mut())
                    .await
                    .is_ok()
                {
                    break;
                }
                if !request.stale && !self.0.core.is_leader() {
                    let (term, leader) = self.0.core.leader();
                    return Err(ShardError::NotLeader { leader, term });
                }
            }
        }
    }

    /// Backfills change rows for the next scrolls that were stored before changes were recorded.
    /// Returns whether there may be more of them. Only a leader can do this.
    ///
    /// # Errors
    /// As [`ShardGroup::propose`].
    pub async fn prepare_changes(&self) -> Result<bool, ShardError> {
        if self.0.reader.is_prepared().map_err(|error| self.0.reads.read_error(&error))? {
            return Ok(false);
        }
        let command = Command::upkeep("", CommandKind::PrepareChanges);
        self.propose(command, Requester::BACKGROUND).await.map(|_| true)
    }

    /// Reads the applied state without a barrier.
    #[must_use]
    pub fn reader(&self) -> &ShardReader {
        &self.0.reader
    }

    /// Whether this replica has data of this generation of a tenant, or no data of the tenant at
    /// all.
    #[must_use]
    pub fn has_generation(&self, tenant: &str, generation: u64) -> bool {
        self.0.reader.generation(tenant).is_ok_and(|found| found == 0 || found == generation)
    }

    /// Status of the replica.
    #[must_use]
    pub fn status(&self) -> GroupStatus {
        GroupStatus {
            durable_applied: self.0.reader.durable_applied(),
            scrolls: self.0.reader.scrolls(),
            bytes: self.0.reader.bytes(),
            history_bytes: self.0.reader.history_bytes(),
            unfreed_parts: self.0.reader.unfreed_parts(),
            last_write_ms: self.0.reader.last_write_ms(),
            ..self.0.core.status()
        }
    }
}
