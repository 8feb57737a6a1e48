//! A replica of a shard, with writes and reads of scrolls.

use std::time::{Duration, Instant};

use bytes::Bytes;
use openraft::RaftNetworkFactory;
use prost::Message as _;
use ranch_proto::schema::read_request::Kind;
use ranch_proto::schema::{
    Command, CommandResult, GroupStatus, ReadReply, ReadRequest, ShardEntry, read_reply,
};
use ranch_proto::stage::COMMAND_BYTES_MAX;
use ranch_proto::versions::Feature;
use ranch_proto::{ReplicaId, ShardError};
use xxhash_rust::xxh3::xxh3_64;

use super::barrier::Followers;
use super::core::{GroupCore, GroupError};
use super::members::Members;
use super::options::GroupOptions;
use super::proposer::{EntryCodec, Proposer};
use super::search::search;
use super::transfer_leadership::{TransferError, transfer_leadership};
use crate::log::GroupLog;
use crate::state::{ReadError, ShardReader, SnapshotHandle, StateMachine, dedup_id, is_postponed};
use crate::types::{ApplyResult, TypeConfig};

struct ShardCodec;

impl EntryCodec for ShardCodec {
    type Command = Command;
    type Outcome = CommandResult;

    const COMMAND_BYTES_MAX: usize = COMMAND_BYTES_MAX;

    fn size(command: &Command) -> usize {
        command.encoded_len()
    }

    fn operations(command: &Command) -> usize {
        command.ops.len()
    }

    fn retry_id(command: &Command) -> Option<u128> {
        // Parts of a large command and internal commands have no operations.
        dedup_id(command).filter(|_| !command.ops.is_empty()).map(|id| u128::from_be_bytes(id.0))
    }

    fn tenant_hash(command: &Command) -> u64 {
        xxh3_64(command.tenant.as_bytes())
    }

    fn encode(version: u32, stamp_ms: u64, mut commands: Vec<Command>) -> Bytes {
        if version < Feature::CommandAge.since() {
            for command in &mut commands {
                command.sent_after = None;
            }
        }
        ShardEntry { version, stamp_ms, commands }.encode_to_vec().into()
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
pub struct ShardGroup {
    core: GroupCore,
    proposer: Proposer<ShardCodec>,
    reader: ShardReader,
}

impl ShardGroup {
    /// Builds the replica. It is idle until [`GroupCore::run`] is called.
    ///
    /// # Errors
    /// When its stores cannot be read.
    pub async fn build<N>(
        options: &GroupOptions,
        log: GroupLog,
        machine: StateMachine,
        reader: ShardReader,
        network: N,
    ) -> Result<Self, GroupError>
    where
        N: RaftNetworkFactory<TypeConfig> + Followers + Members,
        N::Network: openraft::network::NetSnapshot<TypeConfig, SnapshotData = SnapshotHandle>,
    {
        let core = GroupCore::build(options, log, machine, network).await?;
        let proposer = Proposer::start(options, &core);
        Ok(Self { core, proposer, reader })
    }

    /// The part that all groups share.
    #[must_use]
    pub fn core(&self) -> &GroupCore {
        &self.core
    }

    /// Proposes a command and waits until it is applied. The client gets an answer at the
    /// `deadline` in any case.
    ///
    /// # Errors
    /// - [`ShardError::NotLeader`]: this replica does not lead, and nothing was done.
    /// - [`ShardError::Unavailable`]: the command could not be proposed in time, and nothing was
    ///   done.
    /// - [`ShardError::Unknown`]: the outcome is unknown, for example after a loss of leadership.
    pub async fn propose(
        &self,
        command: Command,
        deadline: Option<Instant>,
    ) -> Result<CommandResult, ShardError> {
        loop {
            let result = self.proposer.propose(command.clone(), deadline).await?;
            if !is_postponed(&result) {
                return Ok(result);
            }
        }
    }

    /// Transfers leadership to the replica `to` when it has all entries, and returns when it leads.
    /// Commands that arrive during the transfer wait, or fail with [`ShardError::NotLeader`].
    ///
    /// # Errors
    /// When `to` cannot lead or did not take over. A retry may succeed.
    pub async fn transfer_leadership(&self, to: ReplicaId) -> Result<(), TransferError> {
        transfer_leadership(&self.core, self.proposer.pause(), to).await
    }

    /// Reads scrolls. Waits for the read barrier first, unless the request allows stale results.
    ///
    /// # Errors
    /// As [`GroupCore::read_barrier`]; [`ShardError::Invalid`] for a malformed request.
    pub async fn read(&self, request: ReadRequest) -> Result<ReadReply, ShardError> {
        if !request.stale {
            self.core.read_barrier().await?;
        }
        if is_lookup(&request) {
            return self.reader.read(&request).map_err(|error| self.read_error(&error));
        }
        if let Some(Kind::Changes(list)) = &request.kind
            && list.wait_ms > 0
        {
            let wait = Duration::from_millis(list.wait_ms.into());
            return self.read_changes(request, wait).await;
        }
        if let Some(Kind::Search(asked)) = request.kind {
            let found = search(&self.reader, request.tenant, asked).await?;
            return found.map_err(|error| self.read_error(&error));
        }
        self.read_blocking(request).await
    }

    /// Answers as [`ShardGroup::read`] does. While there is no change, waits for one as long as the
    /// request says.
    async fn read_changes(
        &self,
        mut request: ReadRequest,
        wait: Duration,
    ) -> Result<ReadReply, ShardError> {
        /// Time after which a replica that no longer leads is noticed.
        const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

        let deadline = Instant::now() + wait;
        let waiter = self.reader.waiter(&request.tenant);
        loop {
            let mut notified = std::pin::pin!(waiter.notified());
            notified.as_mut().enable();
            let reply = if self.has_few_changes(&request) {
                self.reader.read(&request).map_err(|error| self.read_error(&error))?
            } else {
                self.read_blocking(request.clone()).await?
            };
            let Some(read_reply::Kind::Changes(changes)) = &reply.kind else { return Ok(reply) };
            let is_complete = changes.complete_to >= changes.revision;
            if !changes.changes.is_empty() || changes.too_old || !is_complete {
                return Ok(reply);
            }
            if let Some(Kind::Changes(list)) = &mut request.kind {
                // The examined changes do not match the request.
                list.after = changes.complete_to;
            }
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
                if !request.stale && !self.core.is_leader() {
                    let (term, leader) = self.core.leader();
                    return Err(ShardError::NotLeader { leader, term });
                }
            }
        }
    }

    /// Whether the requested changes take less time to read than a switch to another thread.
    fn has_few_changes(&self, request: &ReadRequest) -> bool {
        /// Maximum number of such changes.
        const CHANGES_MAX: u64 = 8;

        let Some(Kind::Changes(list)) = &request.kind else { return false };
        let usage = self.reader.usage(&request.tenant);
        usage.is_ok_and(|usage| usage.revision.saturating_sub(list.after) <= CHANGES_MAX)
    }

    async fn read_blocking(&self, request: ReadRequest) -> Result<ReadReply, ShardError> {
        let reader = self.reader.clone();
        let reading = tokio::task::spawn_blocking(move || reader.read(&request)).await;
        let read =
            reading.map_err(|error| ShardError::Unavailable { detail: error.to_string() })?;
        read.map_err(|error| self.read_error(&error))
    }

    fn read_error(&self, error: &ReadError) -> ShardError {
        self.reader.record_damage(error);
        let detail = error.to_string();
        if error.is_invalid_request() {
            ShardError::Invalid { detail }
        } else {
            ShardError::Unavailable { detail }
        }
    }

    /// Gives change rows to further scrolls that were stored before changes were recorded. Returns
    /// whether there may be more of them. Only a leader can do this, and only from the cluster
    /// version of [`Feature::Changes`] on.
    ///
    /// # Errors
    /// As [`ShardGroup::propose`].
    pub async fn prepare_changes(&self) -> Result<bool, ShardError> {
        if self.reader.is_prepared().map_err(|error| self.read_error(&error))? {
            return Ok(false);
        }
        let command = Command { prepare_changes: true, ..Command::default() };
        self.propose(command, None).await.map(|_| true)
    }

    /// Reads the applied state without a barrier.
    #[must_use]
    pub fn reader(&self) -> &ShardReader {
        &self.reader
    }

    /// Whether this replica has data of this generation of a tenant, or no data of the tenant at
    /// all.
    #[must_use]
    pub fn has_generation(&self, tenant: &str, generation: u64) -> bool {
        self.reader.generation(tenant).is_ok_and(|found| found == 0 || found == generation)
    }

    /// Status of the replica.
    #[must_use]
    pub fn status(&self) -> GroupStatus {
        GroupStatus {
            durable_applied: self.reader.durable_applied(),
            scrolls: self.reader.scrolls(),
            bytes: self.reader.bytes(),
            history_bytes: self.reader.history_bytes(),
            last_write_ms: self.reader.last_write_ms(),
            ..self.core.status()
        }
    }
}

/// Whether a read is a single lookup, which takes less time than a switch to another thread.
fn is_lookup(request: &ReadRequest) -> bool {
    matches!(request.kind, Some(Kind::Get(_) | Kind::Part(_) | Kind::Usage(_)) | None)
}
