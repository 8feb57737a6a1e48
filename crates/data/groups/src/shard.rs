//! A replica of a shard, and the way of a command to its proposer.
//!
//! Bulk [`operations`] and the [`expiry`] of scrolls take further steps before they are proposed.
//! [`reading`] and [`long_poll`] answer reads.

mod codec;
mod expiry;
mod long_poll;
mod operations;
mod reading;

use std::sync::Arc;

pub(crate) use codec::ShardCodec;
use ranch_proto::schema::{CommandResult, GroupStatus};
use ranch_proto::versions::ClusterVersion;
use ranch_proto::{Command, CommandKind, ReplicaId, ShardError};
use ranch_raft::group::{GroupError, Network, TransferError, Urgency};
use ranch_raft::log::GroupLog;
use ranch_store::{Footprint, ShardReader, StateMachine, is_postponed, moving_error};

use crate::GroupCore;
use crate::jobs::Jobs;
use crate::operation_queue::OperationQueue;
use crate::options::GroupOptions;
use crate::proposer::TenantProposer;
use crate::reads::Reads;
use crate::requester::Requester;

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

    /// Turns the result of an applied command into the reply.
    fn finish(&self, mut result: CommandResult) -> Result<CommandResult, ShardError> {
        // The router has waited for the commit too, and compares its wait with this time.
        if let Some(overtaken) = result.overtaken.as_mut().filter(|it| it.ago_ms > 0) {
            overtaken.ago_ms += self.0.reader.expiry().since_entry_ms();
        }
        moving_error(&result).map_or(Ok(result), Err)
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
