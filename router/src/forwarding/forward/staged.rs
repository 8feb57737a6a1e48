//! Commands that are too large for a log entry. Their parts are sent as ordinary requests, and then
//! one small command executes them under the request id of the whole. A trial without the texts
//! comes first, so that a command over the quota or the size limit is refused before any part is
//! sent.
//!
//! Each part has its own deadline and finds the leader on its own, so a slow link and a change of
//! the leader need no handling here. If the parts are gone when they are to be executed, all are
//! sent again.
//!
//! A command with many small writes is staged too, because replicas store a part without decoding
//! it. A command with a single write is sent as an upload instead.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use prost::Message as _;
use ranch_platform::host;
use ranch_proto::schema::{CommandResult, Op, OpStatus, Trial, op, reply, request};
use ranch_proto::stage::{CommandParts, STAGE_PIECE_BYTES, STAGED_BYTES_MAX};
use ranch_proto::versions::Feature;
use ranch_proto::{Command, CommandKind, RequestId, Shards};

use super::{Forward, ForwardError, RequestKind, TenantLocation, invalid_reply, jittered};

/// Maximum operations of a command that gets a trial.
const TRIAL_OPS_MAX: usize = 1_024;
/// Maximum texts of a command that is not staged. While a replica decodes them, which takes about a
/// millisecond, the other tenants of the shard wait.
const TEXTS_MAX: usize = 1_024;
/// Parts that are sent at once to a nearby leader.
const IN_FLIGHT: usize = 8;
/// Maximum parts that are sent at once to a distant leader. Each is a copy.
const IN_FLIGHT_MAX: usize = 16;
/// Maximum number of times that all parts are sent.
const ROUNDS: u32 = 3;
/// Additional time that a part waits for room, for each MiB of its command.
const TIME_PER_MIB: Duration = Duration::from_millis(250);
/// Wait between attempts while the shard has no room for more parts.
const WAIT: Duration = Duration::from_millis(100);

impl<S: Shards> Forward<S> {
    /// Executes a large command exactly once.
    pub(super) async fn staged(
        &self,
        location: TenantLocation,
        command: Command,
    ) -> Result<CommandResult, ForwardError> {
        if let Some(refusal) = self.try_out(location, &command).await? {
            return Ok(refusal);
        }
        let header = command.with_kind(CommandKind::default());
        // Use another thread: encoding and hashing would block this worker.
        let cut = host::spawn_blocking(move || CommandParts::new(command)).await;
        let cut = cut.map_err(|_| ForwardError::Unavailable)?;
        if cut.length() > STAGED_BYTES_MAX {
            return Err(ForwardError::Invalid);
        }
        for _ in 0..ROUNDS {
            host::reached("a command is sent in parts");
            self.stage(location, &cut).await?;
            let until = Instant::now() + self.deadline;
            let result = self.commit(location, &cut, &header, until).await?;
            if !is(&result, OpStatus::OpNotStaged) {
                return Ok(result);
            }
            tracing::debug!(shard = %location.shard, "staged parts were gone before their commit");
        }
        Err(ForwardError::Unavailable)
    }

    /// Whether a command of this size should be staged, although it fits into an entry.
    pub(super) fn is_worth_staging(&self, command: &Command, bytes: usize) -> bool {
        // Deletions do not count, because a full disk takes them, but no parts.
        let texts = command.ops().iter().filter(|op| !op.text.is_empty()).count();
        // The answer to a repeated commit has neither texts nor lifetimes.
        let has_plain_result = |op: &Op| {
            matches!(op.kind(), op::Kind::Write | op::Kind::Delete)
                && op.ttl_ms.is_none()
                && !op.keeps_expiry
        };
        texts > TEXTS_MAX
            && bytes <= STAGE_PIECE_BYTES
            && command.ops().iter().all(has_plain_result)
            && self.shards.directory().read().allows(Feature::ErasedStaging)
    }

    /// Executes a command that fits into one part, within one request deadline. If the shard does
    /// not keep the part, it gets the command itself.
    pub(super) async fn staged_if_possible(
        &self,
        location: TenantLocation,
        command: Command,
    ) -> Result<CommandResult, ForwardError> {
        let until = Instant::now() + self.deadline;
        let cut = host::spawn_blocking(move || (CommandParts::new(command.clone()), command)).await;
        let (cut, mut command) = cut.map_err(|_| ForwardError::Unavailable)?;
        let stored = self.command_by(location, cut.part(0), RequestKind::Write, until).await;
        if is(&stored.map_err(without_effect)?, OpStatus::OpOk) {
            let result = self.commit(location, &cut, &command, until).await?;
            if !is(&result, OpStatus::OpNotStaged) {
                return Ok(result);
            }
        }
        command.retry.sent_after = Some(self.sent_after(location.shard).await);
        self.command_by(location, command, RequestKind::Write, until).await
    }

    /// Executes the staged parts, with the author and the idempotency key of `header`.
    async fn commit(
        &self,
        location: TenantLocation,
        cut: &CommandParts,
        header: &Command,
        until: Instant,
    ) -> Result<CommandResult, ForwardError> {
        // With the key, the commit takes its place in the order of attempts.
        let commit = cut.commit().with_idempotency(header.retry.idempotency.clone());
        let mut commit = Command { author: header.author.clone(), ..commit };
        // Read the index only now, because staging takes a long time. That is safe, because any
        // earlier commit was refused.
        commit.retry.sent_after = Some(self.sent_after(location.shard).await);
        self.command_by(location, commit, RequestKind::Write, until).await
    }

    /// The time until which a part of a command with this many bytes waits for room in its shard.
    pub(super) fn staging_deadline(&self, length: u64) -> Instant {
        let mib = (length.min(STAGED_BYTES_MAX) >> 20) as u32;
        Instant::now() + self.deadline + TIME_PER_MIB * mib
    }

    /// Asks the shard whether it would refuse a command, and returns the refusal.
    pub(super) async fn try_out(
        &self,
        location: TenantLocation,
        command: &Command,
    ) -> Result<Option<CommandResult>, ForwardError> {
        let Some(trial) = trial_of(command) else { return Ok(None) };
        let until = Instant::now() + self.deadline;
        let sent = self.command_by(location, trial, RequestKind::Write, until).await;
        let result = sent.map_err(without_effect)?;
        Ok((!result.results.is_empty()).then_some(result))
    }

    async fn stage(
        &self,
        location: TenantLocation,
        cut: &CommandParts,
    ) -> Result<(), ForwardError> {
        let send = move |part| self.stage_part(location, cut, part);
        let parts = stream::iter(0..cut.parts()).map(send);
        let window = self.window(location.shard, IN_FLIGHT, IN_FLIGHT_MAX);
        window.run(parts).try_collect().await
    }

    async fn stage_part(
        &self,
        location: TenantLocation,
        cut: &CommandParts,
        part: u32,
    ) -> Result<(), ForwardError> {
        let until = self.staging_deadline(cut.length());
        let result = self.send_part(location, cut.part(part), until).await?;
        // If the tenant is gone, the commit reports it.
        if is(&result, OpStatus::OpOk) || is(&result, OpStatus::OpTenantGone) {
            return Ok(());
        }
        Err(invalid_reply(location.shard))
    }

    /// Sends a command that stores a part, and repeats it while the shard has no room.
    pub(super) async fn send_part(
        &self,
        location: TenantLocation,
        part: Command,
        until: Instant,
    ) -> Result<CommandResult, ForwardError> {
        loop {
            let request_id = RequestId::random_bytes();
            let attempt = Command { request_id, ..part.clone() };
            let sent = self.command_by(location, attempt, RequestKind::Write, until).await;
            let result = sent.map_err(without_effect)?;
            if !is(&result, OpStatus::OpStagingFull) {
                return Ok(result);
            }
            if Instant::now() + WAIT >= until {
                return Err(ForwardError::Overloaded);
            }
            tokio::time::sleep(jittered(WAIT)).await;
        }
    }

    /// Sends a command with the usual request deadline, or with `until` if that is earlier.
    pub(super) async fn command_by(
        &self,
        location: TenantLocation,
        command: Command,
        kind: RequestKind,
        until: Instant,
    ) -> Result<CommandResult, ForwardError> {
        let limit = self.deadline.min(until.saturating_duration_since(Instant::now()));
        let body = request::Body::Command(command);
        match self.send(location, body, kind, limit).await? {
            reply::Body::Command(result) => Ok(result),
            _ => Err(invalid_reply(location.shard)),
        }
    }
}

/// The trial of a command; `None` if it is not worth its cost, which grows with the operations.
fn trial_of(command: &Command) -> Option<Command> {
    // No limit applies to a restore.
    if command.ops().len() > TRIAL_OPS_MAX || command.ops().iter().any(|op| op.restored.is_some()) {
        return None;
    }
    let ops = command.ops().iter().map(|op| Op { text: Bytes::new(), ..op.clone() });
    // Bodies are far below 4 GiB.
    let text_bytes = command.ops().iter().map(|op| op.text.len() as u32);
    let trial =
        Command::trial(command, Trial { ops: ops.collect(), text_bytes: text_bytes.collect() });
    (trial.encoded_len() <= STAGE_PIECE_BYTES).then_some(trial)
}

/// Converts the error of a part or a trial. Neither has an effect on its own, so its outcome is
/// never unknown.
pub(super) fn without_effect(error: ForwardError) -> ForwardError {
    match error {
        ForwardError::OutcomeUnknown => ForwardError::Unavailable,
        other => other,
    }
}

/// Whether a reply says that the parts of a command were gone before its commit.
pub(super) fn lacks_parts(reply: &reply::Body) -> bool {
    matches!(reply, reply::Body::Command(result) if is(result, OpStatus::OpNotStaged))
}

/// Whether the command has a single result with this status.
pub(super) fn is(result: &CommandResult, status: OpStatus) -> bool {
    matches!(&result.results[..], [only] if only.status() == status)
}
