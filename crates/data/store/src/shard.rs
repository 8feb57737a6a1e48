//! The state machine of a shard: commands that change and read the scrolls of its tenants.
//!
//! A command that the fence of its tenant admits (see [`moving`]) is checked in this order:
//! 1. A command for a purged generation of a tenant is refused. A purge deletes all rows of its
//!    tenant.
//! 2. If its request id was seen within the window, the command [repeats] its first answer.
//!    Refusals are remembered too: an answer must stay true, so a late duplicate in the log must
//!    not succeed where its first copy was refused. Commands that only read are not remembered. A
//!    command older than the window is refused, because it may have been applied; see [`dedup`].
//! 3. If its idempotency key was used before, the command gets the stored answer, or
//!    `OP_KEY_REUSED` if its content differs. A key is used only when a command changes something.
//!    A refusal only stops the key's earlier [attempts](idempotency_keys::attempts).
//! 4. [`scroll_executor`] runs its operations.
//!
//! A command that would take its entry beyond [`ENTRY_LOAD_BYTES_MAX`] is postponed before step 2.
//! That answer is not remembered, and no client gets it.
//!
//! A command too large for one log entry arrives in parts, see [`staging`]. The entry that commits
//! it applies these rules to the whole command, under the command's original request id. A command
//! that would take more than a few milliseconds runs as a [`job`], with the same rules.
//!
//! # Kinds of rows
//!
//! A new kind of row gets a `Kind` in [`keys`], whose owner says whether a purge deletes
//! it. Snapshots, the comparison of replicas and the removal of a group cover all rows of a group.
//! The state machine writes the rows in a [`Component`], which is listed in
//! [`ShardMachine::components`]; what follows from a change of a scroll is written in
//! [`scroll_executor`]. Backups contain scrolls and the totals of tenants, nothing else.
//!
//! # Invariants
//!
//! - An entry's work and memory are bounded, whatever it touches and however much has expired. A
//!   write neither reads nor copies a stored text over 4 KiB, and no new entry, row or reply for a
//!   scroll exceeds 1 MiB.
//! - Rows that no client sees, such as uploads and staged commands, have a limit for each tenant.
//!   They are dropped after their client has left.
//! - Revisions are unique within a tenant and grow, wherever the tenant lives. They can have large
//!   gaps, so no code may loop over a range of them.

mod calls;
mod clock;
mod conflicts;
mod dedup;
mod fences;
pub(crate) mod idempotency_keys;
mod job;
mod kept_reads;
mod moving;
mod operations;
pub(crate) mod outcome;
mod quota;
pub(crate) mod range;
mod recovery;
mod repeats;
pub(crate) mod scroll_executor;
pub(crate) mod staging;
mod tenant_clocks;
pub(crate) mod tenant_totals;
mod vectors;

use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;

use bytes::Bytes;
use calls::CallCounters;
pub(crate) use calls::CallsRow;
pub(crate) use clock::Clock;
pub use clock::STEP_MAX_MS;
pub use conflicts::Footprint;
use dedup::DedupWindow;
pub use dedup::{DEDUP_OPS_MAX, DEDUP_WINDOW_MS};
use fences::Fences;
pub(crate) use fences::decode_fence;
pub use idempotency_keys::IDEMPOTENCY_MS;
use idempotency_keys::attempts::KeyedAttempt;
use idempotency_keys::{IdempotencyKeys, KeyRow, Lookup, key_of};
use job::JobHandler;
pub use job::planner::{JobAction, JobPlanner};
use job::rows::Jobs;
pub(crate) use job::rows::read_jobs;
pub(crate) use kept_reads::expired_reads;
pub(crate) use moving::digest_after;
pub use moving::moving_error;
pub use operations::{OperationId, ShardOperations};
use outcome::Outcome;
use prost::Message;
use ranch_platform::host;
use ranch_proto::Command;
use ranch_proto::CommandKind::{
    self, AddParts, Calls, Cancel, Commit, DropCopies, ExpireHistory, Generated, JobStep, MoveStep,
    Ops, PrepareChanges, Purge, Range, SkipRevisions, Stage, Trial, Vectors,
};
use ranch_proto::command::{Refusal, Repeats, entry_reads_database};
use ranch_proto::ids::{GroupId, RequestId, is_tenant_id};
use ranch_proto::phext::PHEXT_NAME_BYTES_MAX;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{
    self, CommandResult, OpResult, OpStatus, Overtaken, RangeOp, ShardEntry, StageCommit,
    TenantCalls, generated_kind, op::Kind as OpKind,
};
use range::RangeHandler;
use repeats::repeat_answer;
pub use scroll_executor::{ENTRY_LOAD_BYTES_MAX, READ_BYTES_MAX};
use scroll_executor::{ScrollExecutor, generation_of};
use staging::Staging;
pub use staging::{STAGED_MS, STAGED_TENANT_MAX};
pub(crate) use staging::{first_text_number, tenants_with_abandoned_commands};
use vectors::VectorWriter;
use xxhash_rust::xxh3::xxh3_128;

use crate::compat::change_backfill::ChangesState;
use crate::compat::{entries, staged_texts};
use crate::db::apply::component::Component;
use crate::db::apply::machine::{ApplyResult, BATCH_ALIGNMENT, Machine, check_entry};
use crate::db::apply::run_blocking::run_blocking;
use crate::db::disk::last_marks::LastMarks;
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::format::Format;
use crate::history::change_waiters::Waiters;
use crate::history::clock::Expiry;
use crate::keys;
use crate::scrolls::shard_totals::ShardTotals;

/// Commands with at least this many operations take milliseconds. Heartbeats of other groups must
/// not wait for them, or a busy leader would lose its leadership.
const MANY_OPS: usize = 256;

/// Applies the entries of one shard.
pub(crate) struct ShardMachine {
    pub(crate) store: Arc<StateStore>,
    pub(crate) group: GroupId,
    pub(crate) executor: ScrollExecutor,
    pub(crate) changes_state: ChangesState,
    pub(crate) clock: Clock,
    calls: CallCounters,
    pub(crate) dedup: DedupWindow,
    idempotency_keys: IdempotencyKeys,
    pub(crate) staging: Staging,
    fences: Fences,
    last_marks: LastMarks,
    pub(crate) jobs: Jobs,
    operations: ShardOperations,
    vectors: VectorWriter,
    waiters: Arc<Waiters>,
    /// Whether no batch was applied since the rows were read.
    is_fresh: bool,
}

/// The position of an entry in the log and in time.
#[derive(Clone, Copy)]
pub(crate) struct EntryTime {
    index: u64,
    /// The leader's clock, which may be wrong: for display.
    pub(crate) stamp_ms: u64,
    /// The shard's age: decides which keys and staged commands have expired.
    age_ms: u64,
    /// Decides which earlier versions have expired.
    pub(crate) expiry: Expiry,
}

impl ShardMachine {
    /// Opens the state of a shard, and sets `totals` from its rows.
    pub(crate) fn open(
        store: &Arc<StateStore>,
        group: GroupId,
        totals: &Arc<ShardTotals>,
        waiters: &Arc<Waiters>,
    ) -> Result<Self, StateError> {
        let clock = Clock::load(store, group)?;
        totals.expiry.set_timer(clock.timer());
        let operations =
            ShardOperations { store: Arc::clone(store), group, totals: Arc::clone(totals) };
        operations.load()?;
        Ok(Self {
            store: Arc::clone(store),
            group,
            executor: ScrollExecutor::open(store, group, totals)?,
            changes_state: ChangesState::load(store, group)?,
            clock,
            calls: CallCounters::new(Arc::clone(store), group),
            dedup: DedupWindow::load(store, group)?,
            idempotency_keys: IdempotencyKeys::new(Arc::clone(store), group),
            staging: Staging::load(store, group)?,
            fences: Fences::load(store, group, totals)?,
            last_marks: LastMarks::load(store, group)?,
            jobs: Jobs::load(store, group, totals)?,
            operations,
            vectors: VectorWriter::new(Arc::clone(store), group),
            waiters: Arc::clone(waiters),
            is_fresh: true,
        })
    }

    /// Everything that has rows of its own.
    fn components(&mut self) -> [&mut dyn Component; 7] {
        [
            &mut self.executor,
            &mut self.changes_state,
            &mut self.clock,
            &mut self.calls,
            &mut self.dedup,
            &mut self.idempotency_keys,
            &mut self.staging,
        ]
    }

    fn range_handler(&mut self) -> RangeHandler<'_> {
        let Self { store, group, executor, dedup, idempotency_keys, operations, .. } = self;
        RangeHandler { store, group: *group, executor, dedup, idempotency_keys, operations }
    }

    fn job_handler(&mut self) -> JobHandler<'_> {
        JobHandler {
            store: &self.store,
            group: self.group,
            jobs: &mut self.jobs,
            executor: &mut self.executor,
            dedup: &mut self.dedup,
            idempotency_keys: &mut self.idempotency_keys,
            staging: &mut self.staging,
            fences: &self.fences,
            operations: &self.operations,
        }
    }

    /// Applies a command of the current entry, unless it must be refused or postponed.
    fn handle_command(
        &mut self,
        command: &Command,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        let id = dedup_id(command);
        if let Some(result) = self.intercept(command, id, time)? {
            return Ok(result);
        }
        let attempt = self.attempt_of(command, time)?;
        // `run_with_key` records the attempt of any other command, and only if it is refused.
        let is_large = command.begins_job || !matches!(command.kind, Ops(_));
        if let Some(attempt) = &attempt {
            if let Some(overtaken) = self.idempotency_keys.overtaken(attempt)? {
                return Ok(stopped(overtaken));
            }
            if is_large && !self.idempotency_keys.has_room(attempt, true)? {
                return Ok(stopped(Overtaken::default()));
            }
        }
        self.jobs.note_write(command, batch);
        self.executor.retention.is_history_needed = self.jobs.need_history(command);
        if let ExpireHistory { confirmed_time_ms: Some(confirmed_ms) } = command.kind {
            self.clock.confirm(confirmed_ms);
        }
        if self.executor.format().is_old() {
            return self.apply_old_command(command, id, time, batch);
        }
        let result = self.apply_command(command, id, time, batch)?;
        // This includes the start of a job, which may be refused in a later entry.
        if let Some(attempt) = attempt.filter(|_| is_large && !is_postponed(&result)) {
            self.idempotency_keys.record(&attempt, batch)?;
        }
        Ok(result)
    }

    /// The client's attempt, if the command must keep its place among the attempts of its key.
    fn attempt_of<'a>(
        &self,
        command: &'a Command,
        EntryTime { age_ms, .. }: EntryTime,
    ) -> Result<Option<KeyedAttempt<'a>>, StateError> {
        let tenant = command.tenant.as_str();
        let keyed = command.retry.order.as_deref().zip(key_of(command));
        let Some((&order, (mut key, _))) = keyed.filter(|_| is_tenant_id(tenant)) else {
            return Ok(None);
        };
        if command.range_op().is_some() {
            if let Lookup::Known(row) = self.idempotency_keys.find(tenant, &key, age_ms)?
                && let State::Done | State::Cancelled = operations::decode(&row.progress)?.state()
            {
                return Ok(None);
            }
            // The key's own row may hold the progress of an operation that was refused halfway.
            key = xxh3_128(&key).to_be_bytes();
        }
        let (generation, timer_ms) = (generation_of(command), self.clock.timer().elapsed_ms);
        Ok(Some(KeyedAttempt { tenant, generation, key, order, age_ms, timer_ms }))
    }

    /// Passes a command to the function that applies its kind.
    pub(crate) fn apply_command(
        &mut self,
        command: &Command,
        id: Option<RequestId>,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        let tenant = command.tenant.as_str();
        let empty = |()| CommandResult::default();
        match (&command.kind, id) {
            (Calls(calls), _) => self.record_calls(calls, time.stamp_ms).map(first_answer),
            (SkipRevisions, _) => self.skip_revisions(command, time.stamp_ms, batch).map(empty),
            (MoveStep(step), _) => self.apply_step(command, step, time, batch).map(single_status),
            (JobStep(step), _) => self.job_handler().apply_step(tenant, step, time, batch),
            (PrepareChanges, _) => Ok(self.changes_state.request_step(batch)),
            (DropCopies(drop), _) => {
                self.drop_abandoned(tenant, &drop.copies, time, batch).map(empty)
            }
            (ExpireHistory { .. }, _) => {
                self.executor.expire_history(command, time, batch).map(empty)
            }
            (Generated(generated), _) => match &generated.kind {
                None | Some(generated_kind::Kind::Unspecified(_)) => {
                    Ok(single_status(OpStatus::OpInvalid))
                }
            },
            (_, None) => Ok(refuse(command, OpStatus::OpInvalid)),
            (Purge, _) => self.purge(tenant, generation_of(command), batch).map(empty),
            (Vectors(vectors), _) => self.vectors.apply(tenant, vectors, batch),
            (Stage(part), _) => {
                Ok(single_status(self.staging.stage(tenant, part, time.age_ms, batch)))
            }
            (AddParts(add), Some(id)) => self.add_parts(command, id, add, time, batch),
            (Trial { trial, independent }, _) => {
                self.try_out(command, trial, *independent, time, batch)
            }
            (Cancel(cancel), _) => self.range_handler().cancel(command, cancel, time, batch),
            (Range(op), Some(id)) => self.run_range(command, id, op, time, batch),
            (Commit(_) | Ops(_), Some(id)) if command.begins_job => {
                self.job_handler().begin(command, id, None, time, batch)
            }
            (Commit(commit), Some(id)) => self.run_staged(command, id, commit, time, batch),
            (Ops(_), Some(id)) => self.run(command, id, time, batch),
        }
    }

    /// The result of a command that must not run: a job holds its scrolls, its tenant is moving or
    /// gone, or the command is too old.
    fn intercept(
        &mut self,
        command: &Command,
        id: Option<RequestId>,
        time: EntryTime,
    ) -> Result<Option<CommandResult>, StateError> {
        if self.jobs.holds(command) {
            return Ok(Some(postponed()));
        }
        if let Some(result) = self.intercept_for_move(command, time)? {
            return Ok(Some(result));
        }
        let repeats = command.kind.rules().repeats;
        let Some(id) = id.filter(|_| repeats != Repeats::Unchecked) else { return Ok(None) };
        if !self.executor.tenants.is_current(&command.tenant, generation_of(command))? {
            return Ok(Some(refuse(command, OpStatus::OpTenantGone)));
        }
        let forgotten = |after| self.dedup.may_have_forgotten(after, time.index);
        if repeats == Repeats::Once
            && command.retry.sent_after.is_some_and(forgotten)
            && self.dedup.find(&id)?.is_none()
        {
            // Checked before the staged parts are taken: the router may need them to resend the
            // command with a new request id.
            host::reached("a command is older than the window of request ids");
            let status = OpStatus::OpTooOld;
            // A command without operations also needs one result, to report the status to its
            // router.
            let no_ops = command.ops().is_empty();
            return Ok(Some(if no_ops { single_status(status) } else { refuse(command, status) }));
        }
        Ok(None)
    }

    /// Begins or continues a bulk operation.
    fn run_range(
        &mut self,
        command: &Command,
        id: RequestId,
        op: &RangeOp,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        match self.range_handler().resume(command, op, id, time)? {
            Break(result) => Ok(result),
            Continue(stored) if command.begins_job => {
                self.job_handler().begin(command, id, stored, time, batch)
            }
            Continue(stored) => self.range_handler().run(command, op, id, stored, time, batch),
        }
    }

    /// Runs a trial: returns the refusal that the large command would get now, or no result if it
    /// would be accepted.
    fn try_out(
        &mut self,
        command: &Command,
        trial: &schema::Trial,
        independent: bool,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        // A retry under an idempotency key gets its first answer, even if the quota is used up.
        let key = command.retry.idempotency.as_ref().and_then(|it| it.key.as_ref().try_into().ok());
        let find = |key: [u8; 16]| self.idempotency_keys.find(&command.tenant, &key, time.age_ms);
        let is_known = matches!(key.map(find).transpose()?, Some(Lookup::Known(_)));
        if is_known {
            return Ok(CommandResult::default());
        }
        let outline = command.with_kind(CommandKind::ops(trial.ops.clone(), independent));
        if !self.executor.prepare(&outline, batch)? {
            return Ok(postponed());
        }
        Ok(first_answer(self.executor.try_out(&outline, &trial.text_bytes, None, time.stamp_ms)?))
    }

    /// Runs a command of an upload. Only those with `sent_after` are remembered. The others may be
    /// repeated, because an upload takes each byte only once.
    fn add_parts(
        &mut self,
        command: &Command,
        id: RequestId,
        add: &schema::AddParts,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        if let Some(outcome) = self.dedup.find(&id)? {
            return Ok(repeated_answer_without_texts(&outcome));
        }
        let result = self.executor.add_parts(command, add, time.stamp_ms, batch)?;
        if command.retry.sent_after.is_some() {
            self.dedup.remember(id, Outcome::of(&result.results));
        }
        Ok(result)
    }

    /// Runs a command whose parts have been staged.
    pub(crate) fn run_staged(
        &mut self,
        command: &Command,
        id: RequestId,
        commit: &StageCommit,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        if self.executor.is_entry_full() {
            return Ok(postponed());
        }
        if commit.write.is_some() {
            return staged_texts::commit(self, command, id, commit, time, batch);
        }
        let Some(parts) = self.staging.assemble(&command.tenant, commit, batch)? else {
            return answer_without_parts(&self.dedup, command);
        };
        let result = match assembled(command, parts) {
            Some(whole) => self.run(&whole, id, time, batch)?,
            None => single_status(OpStatus::OpInvalid),
        };
        self.executor.count_load(commit.length);
        if !is_postponed(&result) {
            self.staging.remove(&command.tenant, commit, false, batch);
        }
        Ok(result)
    }

    pub(crate) fn run(
        &mut self,
        command: &Command,
        id: RequestId,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        if command.ops().len() < MANY_OPS {
            return self.run_once(command, id, time, batch);
        }
        run_blocking(|| self.run_once(command, id, time, batch))
    }

    /// Runs a command, unless its request id is known.
    fn run_once(
        &mut self,
        command: &Command,
        id: RequestId,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        if !self.executor.prepare(command, batch)? {
            return Ok(postponed());
        }
        if let Some(outcome) = self.dedup.find(&id)? {
            host::reached("a known request id gets its first result");
            return repeat_answer(&mut self.executor, command, &outcome);
        }
        let result = match &command.retry.idempotency {
            Some(_) => self.run_with_key(command, time, batch)?,
            None => first_answer(self.execute(command, time, batch)?),
        };
        if writes(command) && result.overtaken.is_none() {
            self.dedup.remember(id, Outcome::of(&result.results));
        }
        Ok(result)
    }

    /// Runs a command, unless its idempotency key has been used.
    fn run_with_key(
        &mut self,
        command: &Command,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        let Some((key, content)) = key_of(command) else {
            return Ok(refuse(command, OpStatus::OpInvalid));
        };
        let tenant = command.tenant.as_str();
        let expired = match self.idempotency_keys.find(tenant, &key, time.age_ms)? {
            Lookup::Known(row) if row.content == content => {
                return repeat_answer(&mut self.executor, command, &row.outcome);
            }
            Lookup::Known(_) => return Ok(refuse(command, OpStatus::OpKeyReused)),
            Lookup::Free { expires_ms } => Some(expires_ms),
            Lookup::Unknown => None,
        };
        let results = self.execute(command, time, batch)?;
        if has_changed_something(command, &results, self.executor.format()) {
            if let Some(expires_ms) = expired {
                self.idempotency_keys.delete(tenant, &key, expires_ms, batch);
            }
            let row = KeyRow::new(content, Outcome::of(&results), time.age_ms);
            self.idempotency_keys.remember(tenant, generation_of(command), key, row, batch);
        } else if let Some(attempt) = self.attempt_of(command, time)? {
            if !self.idempotency_keys.has_room(&attempt, false)? {
                return Ok(stopped(Overtaken::default()));
            }
            self.idempotency_keys.record(&attempt, batch)?;
        }
        Ok(first_answer(results))
    }

    /// Runs a command for the first time.
    fn execute(
        &mut self,
        command: &Command,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<Vec<OpResult>, StateError> {
        if let Some(refusal) = refuse_unkept(&mut self.executor, command)? {
            return Ok(refusal.results);
        }
        let results = self.executor.run(command, time, batch)?;
        if writes(command) {
            self.executor.kept_reads(&command.tenant).keep(&results, time.age_ms, batch)?;
        }
        Ok(results)
    }

    /// Counts calls. Calls of purged tenants are dropped. Returns a result for each tenant whose
    /// calls were not counted because it is moving, with the tenant's position in the list as the
    /// result's revision.
    fn record_calls(
        &mut self,
        calls: &[TenantCalls],
        stamp_ms: u64,
    ) -> Result<Vec<OpResult>, StateError> {
        let mut moving = Vec::new();
        for (revision, calls) in (0..).zip(calls).filter(|(_, it)| is_tenant_id(&it.tenant)) {
            let (tenant, tenure) = (&calls.tenant, calls.generation.max(calls.arrived));
            if self.fences.is_changing(tenant) || self.fences.get(tenant).check(tenure).is_err() {
                let status = OpStatus::OpAborted.into();
                moving.push(OpResult { status, revision, ..OpResult::default() });
            } else if self.executor.tenants.is_current(tenant, calls.generation)? {
                self.calls.record(calls, stamp_ms)?;
            }
        }
        Ok(moving)
    }

    /// Deletes the copies and uploads of a tenant that no command has adopted in time, and its
    /// expired kept reads. Also frees parts.
    fn drop_abandoned(
        &mut self,
        tenant: &str,
        ids: &[u64],
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        if !is_tenant_id(tenant) {
            return Ok(());
        }
        self.executor.clean_up(tenant, time, batch)?;
        if self.executor.format().drops_abandoned_parts() {
            self.staging.drop_abandoned(tenant, time.age_ms, batch);
        }
        if !self.executor.is_entry_full() && !self.executor.tenants.is_purged(tenant) {
            self.executor.kept_reads(tenant).drop_expired(time.age_ms, batch)?;
        }
        self.drop_copies(tenant, ids, time.stamp_ms, batch)
    }

    /// Deletes all rows of a tenant, unless its id has been given to another tenant in the
    /// meantime.
    fn purge(
        &mut self,
        tenant: &str,
        generation: u64,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let format = self.executor.format();
        let Some(usage) = self.executor.tenants.end_generation(tenant, generation, format)? else {
            return Ok(());
        };
        for bounds in keys::tenant_rows(self.group, tenant) {
            batch.delete_range(bounds);
        }
        batch.count_removed_bytes(usage.storage_bytes + usage.history_bytes());
        for component in self.components() {
            component.forget_tenant(tenant);
        }
        self.jobs.remove_all(tenant, batch);
        self.operations.forget_tenant(tenant);
        // The next entry must not find the rows in the database.
        batch.close();
        Ok(())
    }
}

impl Machine for ShardMachine {
    fn apply(
        &mut self,
        index: u64,
        payload: Bytes,
        batch: &mut ApplyBatch,
    ) -> Result<ApplyResult, StateError> {
        let entry = ShardEntry::decode(payload)
            .map_err(|source| StateError::MalformedEntry { index, source })?;
        check_entry(index, entry.version)?;
        batch.track_keys(&self.store, self.group);
        self.vectors.begin_entry();
        let (format, stamp_ms) = (self.begin_format(&entry, batch)?, entry.stamp_ms);
        self.staging.begin_entry(index, format);
        self.executor.begin_entry(format);
        let now = self.clock.advance(stamp_ms, format);
        let has_time = self.clock.advance_timer(entry.clock);
        self.executor.clocks.set_timer(self.clock.timer(), has_time);
        let time = EntryTime { index, stamp_ms, age_ms: now.age_ms, expiry: now.expiry };
        self.dedup.begin_refusing(index, format);
        self.idempotency_keys.begin_entry(index, format, time.age_ms, batch)?;
        if index.is_multiple_of(BATCH_ALIGNMENT) {
            for component in self.components() {
                component.delete_expired(time.age_ms, batch)?;
            }
        }
        let mut results = Vec::with_capacity(entry.commands.len());
        let first_range = entry.commands.iter().find(|it| range::reads_rows(it) && !it.begins_job);
        if first_range.is_some() {
            batch.close();
        }
        for command in &entry.commands {
            let must_wait = first_range.is_some_and(|first| range::must_wait(command, first));
            let command = &self.jobs.within_quota(command);
            let result =
                if must_wait { postponed() } else { self.handle_command(command, time, batch)? };
            results.push(CommandResult { index, ..result });
        }
        self.last_marks.end_entry(index, format, batch);
        self.dedup.end_entry(index, format, stamp_ms, batch);
        batch.count_held_bytes(self.executor.take_loaded_bytes());
        Ok(ApplyResult::Commands(results))
    }

    /// A new batch is needed when the cluster version changes the format of scrolls, and for a
    /// range operation, which reads from the database.
    fn begins_batch(&self, payload: &Bytes) -> bool {
        if self.clock.has_text_rows() {
            return entry_reads_database(payload);
        }
        entries::begins_text_rows(payload)
    }

    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        for component in self.components() {
            component.finish_batch(batch)?;
        }
        Ok(())
    }

    fn before_snapshot(&self) {
        self.jobs.hide_all();
    }

    fn publish(&mut self) {
        self.jobs.publish();
        if std::mem::take(&mut self.is_fresh) {
            // Wake all waiting readers, because a snapshot may have changed any scroll.
            self.waiters.wake_all();
        }
        self.fences.publish(&self.waiters);
        self.executor.publish(&self.waiters);
    }
}

const OK: i32 = OpStatus::OpOk as i32;

/// Whether a phext name can be part of keys: not empty, not too long, and without the terminator
/// 0x00.
pub(crate) fn is_storable_phext(name: &str) -> bool {
    (1..=PHEXT_NAME_BYTES_MAX).contains(&name.len()) && !name.as_bytes().contains(&0)
}

/// The id under which a command is remembered: its request id mixed with its tenant, so that no
/// tenant gets another tenant's answer. `None` if the request id or tenant is malformed.
pub fn dedup_id(command: &Command) -> Option<RequestId> {
    let RequestId(id) = RequestId::from_slice(&command.request_id)?;
    if !is_tenant_id(&command.tenant) {
        return None;
    }
    let mixed = u128::from_be_bytes(id) ^ xxh3_128(command.tenant.as_bytes());
    Some(RequestId(mixed.to_be_bytes()))
}

/// Whether a command must not be applied twice. Repeating an expiry does no harm, and a million of
/// them must not push the request ids of clients out of the window.
fn writes(command: &Command) -> bool {
    command.ops().iter().any(|op| !matches!(op.kind(), OpKind::Read | OpKind::Expire))
}

/// The refusal of a command whose changes could not be kept for an undo, or whose read texts could
/// not be kept for a retry.
fn refuse_unkept(
    executor: &mut ScrollExecutor,
    command: &Command,
) -> Result<Option<CommandResult>, StateError> {
    if command.undo_account() > 0 && writes(command) && executor.is_undo_full(command)? {
        return Ok(Some(refuse(command, OpStatus::OpUndoFull)));
    }
    let is_refused = command.ops().iter().any(|op| op.kind() == OpKind::Read)
        && writes(command)
        && executor.kept_reads(&command.tenant).is_full(command.policy.quota_bytes)?;
    Ok(is_refused.then(|| refuse(command, OpStatus::OpKeptReadsFull)))
}

/// Decodes a staged command, and gives it the limits of the `command` that commits it.
fn assembled(command: &Command, encoded: Bytes) -> Option<Command> {
    let mut whole = Command::decode(encoded).ok().filter(|whole| {
        let plain = matches!(whole.kind, Ops(_));
        plain && (&whole.tenant, &whole.request_id) == (&command.tenant, &command.request_id)
    })?;
    whole.tenure.generation = command.tenure.generation;
    whole.policy = command.policy;
    Some(whole)
}

/// Answers a commit whose parts are missing. The read operations were in those parts, so a repeated
/// result has no texts.
pub(crate) fn answer_without_parts(
    dedup: &DedupWindow,
    command: &Command,
) -> Result<CommandResult, StateError> {
    if let Some(id) = dedup_id(command)
        && let Some(first) = dedup.find(&id)?
    {
        return Ok(repeated_answer_without_texts(&first));
    }
    Ok(single_status(OpStatus::OpNotStaged))
}

fn has_changed_something(command: &Command, results: &[OpResult], format: Format) -> bool {
    command.ops().iter().zip(results).any(|(op, result)| {
        // The router answers this with 404.
        let is_missing = op.kind == i32::from(OpKind::Touch) && result.revision == 0;
        let is_refused = result.status != OK || is_missing && format.refuses_missing_touches();
        op.kind != i32::from(OpKind::Read) && !is_refused
    })
}

/// The result of an attempt that has no effect and settles nothing.
fn stopped(overtaken: Overtaken) -> CommandResult {
    CommandResult { overtaken: Some(Box::new(overtaken)), ..single_status(OpStatus::OpAborted) }
}

fn first_answer(results: Vec<OpResult>) -> CommandResult {
    CommandResult { results, ..CommandResult::default() }
}

fn repeated_answer(results: Vec<OpResult>) -> CommandResult {
    CommandResult { results, repeated_request: true, ..CommandResult::default() }
}

fn repeated_answer_without_texts(outcome: &Outcome) -> CommandResult {
    repeated_answer(outcome.ops().iter().map(|op| op.result()).collect())
}

/// Answers a command whose operations are not known, such as a staged part.
pub(crate) fn single_status(status: OpStatus) -> CommandResult {
    first_answer(vec![OpResult { status: status.into(), ..OpResult::default() }])
}

pub(crate) fn postponed() -> CommandResult {
    host::reached("a command is postponed to a later entry");
    single_status(OpStatus::OpPostponed)
}

/// Whether a command had no effect because its entry had loaded too much, or a job is in the way.
/// It must be proposed again.
pub fn is_postponed(result: &CommandResult) -> bool {
    matches!(&result.results[..], [only] if only.status() == OpStatus::OpPostponed)
}

/// Refuses all operations of a command.
fn refuse(command: &Command, status: OpStatus) -> CommandResult {
    if command.kind.rules().refusal == Refusal::Status {
        return single_status(status);
    }
    let refused = OpResult { status: status.into(), ..OpResult::default() };
    first_answer(vec![refused; command.ops().len()])
}
