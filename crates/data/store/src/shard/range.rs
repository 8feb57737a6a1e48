//! Operations on many scrolls: moving, copying, deleting and restoring them.
//!
//! A command names the scrolls by a prefix or pattern, and a [plan](plan) says which of them to
//! write and to delete. The command runs as a [job](super::job), which the leader plans. For an
//! [erasure], each replica plans from its database instead. Such an entry has its own batch, and
//! the tenant's other commands in it are postponed.
//!
//! An operation that exceeds one command first checks all scrolls, and then changes them. Its
//! progress is stored under the command's idempotency key, and each command with this key continues
//! it. The leader proposes these [by itself](super::operations). See docs/decisions/038.

pub(super) mod edits;
pub(crate) mod erasure;
pub(crate) mod plan;
pub(crate) mod progress;
pub(crate) mod rename;

use std::ops::ControlFlow::{self, Break, Continue};

use progress::Step;
use prost::Message as _;
use ranch_proto::command::Reads;
use ranch_proto::ids::{GroupId, RequestId};
use ranch_proto::range::ATOMIC_SCROLLS_MAX;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{
    CancelOperation, CommandResult, OpResult, OpStatus, RangeOp, RangeProgress,
};
use ranch_proto::{Command, CommandKind};

use super::dedup::DedupWindow;
use super::idempotency_keys::{IdempotencyKeys, KeyRow, Lookup, key_of};
use super::operations::{self, ShardOperations};
use super::outcome::Outcome;
use super::scroll_executor::ScrollExecutor;
use super::{EntryTime, is_storable_phext, postponed, single_status};
use crate::compat;
use crate::db::apply::run_blocking::run_blocking;
use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::history::change_log::ChangeLog;
use crate::history::past::Past;

/// Whether a command reads its tenant's rows from the database, which lacks those of the batch.
pub(super) fn reads_rows(command: &Command) -> bool {
    command.kind.rules().reads == Reads::Database
}

/// Whether a command must be postponed because `first` is the first in its entry that reads rows.
pub(super) fn must_wait(command: &Command, first: &Command) -> bool {
    !std::ptr::eq(command, first) && (reads_rows(command) || command.tenant == first.tenant)
}

/// The state that operations on many scrolls read and change.
pub(super) struct RangeHandler<'a> {
    pub(super) store: &'a StateStore,
    pub(super) group: GroupId,
    pub(super) executor: &'a mut ScrollExecutor,
    pub(super) dedup: &'a mut DedupWindow,
    pub(super) idempotency_keys: &'a mut IdempotencyKeys,
    pub(super) operations: &'a ShardOperations,
}

impl RangeHandler<'_> {
    /// The stored progress from which a command continues, or its result if it must take no step.
    pub(super) fn resume(
        &mut self,
        command: &Command,
        op: &RangeOp,
        id: RequestId,
        time: EntryTime,
    ) -> Result<ControlFlow<CommandResult, Option<RangeProgress>>, StateError> {
        if self.executor.is_entry_full() {
            return Ok(Break(postponed()));
        }
        let Some((key, content)) = check(command, op) else {
            return Ok(Break(single_status(OpStatus::OpInvalid)));
        };
        let tenant = command.tenant.as_str();
        let stored = match self.operations.of_command(command)? {
            Some(running) if !operations::has_content(&running, &content) => {
                return Ok(Break(single_status(OpStatus::OpKeyReused)));
            }
            Some(running) => Some(running),
            // The operation has ended since the leader read its row.
            None if op.continues => return Ok(Break(single_status(OpStatus::OpOk))),
            None => match self.idempotency_keys.find(tenant, &key, time.age_ms)? {
                Lookup::Known(row) if row.content != content => {
                    return Ok(Break(single_status(OpStatus::OpKeyReused)));
                }
                Lookup::Known(row) => Some(operations::decode(&row.progress)?),
                Lookup::Free { .. } | Lookup::Unknown => None,
            },
        };
        let has_ended = |it: &&RangeProgress| matches!(it.state(), State::Done | State::Cancelled);
        if let Some(last) = stored.as_ref().filter(has_ended) {
            let last =
                operations::with_undoable(last.clone(), &self.executor.tenants.usage(tenant)?);
            return Ok(Break(CommandResult { repeated_request: true, ..answer(last) }));
        }
        // A dry run with the limit 0 only asks whether an earlier attempt has begun the operation.
        if op.limit == 0 {
            let running = self.operations.repeated_by(command)?;
            return Ok(Break(running.unwrap_or_else(|| single_status(OpStatus::OpInvalid))));
        }
        if let Some(first) = self.dedup.find(&id)?.and_then(|it| it.ops().first().copied()) {
            let first = first.result();
            let (state, revision) = (first.bytes as i32, first.revision);
            let blank = RangeProgress { revision, undo_at: revision, ..RangeProgress::default() };
            let progress = RangeProgress { state, ..stored.unwrap_or(blank) };
            return Ok(Break(CommandResult { repeated_request: true, ..answer(progress) }));
        }
        // The router cannot check this: in a retry, an age as `at` means a later revision.
        if op.until.is_some_and(|until| until < stored.as_ref().map_or(op.at, |first| first.at)) {
            return Ok(Break(single_status(OpStatus::OpInvalid)));
        }
        Ok(Continue(stored.map(operations::to_continue)))
    }

    /// Takes the next step of an operation within one entry.
    pub(super) fn run(
        &mut self,
        command: &Command,
        op: &RangeOp,
        id: RequestId,
        stored: Option<RangeProgress>,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        let mut running = self.operations.of_command(command)?;
        if running.is_none() && !command.needs_job() && self.executor.format().stores_operations() {
            running = operations::first_row(command, stored.as_ref(), time.stamp_ms);
        }
        match run_blocking(|| self.step(command, op, stored, time, batch))? {
            Some(progress) => self.end(command, id, progress, running, time, batch),
            None => Ok(postponed()),
        }
    }

    /// Stores the progress after a command, and returns its result. `running` is the operation's
    /// row from before the command, if the leader runs it.
    pub(super) fn end(
        &mut self,
        command: &Command,
        id: RequestId,
        mut progress: RangeProgress,
        running: Option<RangeProgress>,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        let Some((op, (key, content))) = command.range_op().zip(key_of(command)) else {
            return Ok(single_status(OpStatus::OpInvalid));
        };
        if op.kind() == Kind::Restore && progress.is_running() && !op.dry_run {
            self.executor.tenants.pin_history(&command.tenant, time.expiry)?;
        }
        if op.scopes().is_ok() {
            progress.revision = self.executor.tenants.usage(&command.tenant)?.revision;
        }
        if !op.dry_run {
            // A late duplicate must not succeed where its first copy was refused.
            let (revision, bytes) = (progress.revision, progress.state.unsigned_abs().into());
            self.dedup.remember(id, Outcome::of(&[OpResult { revision, bytes, ..done() }]));
        }
        let Some(mut running) = running else {
            if is_stored(&progress, op) {
                let mut row = KeyRow::new(content, Outcome::of(&[]), time.age_ms);
                row.progress =
                    RangeProgress { scrolls: Vec::new(), ..progress.clone() }.encode_to_vec();
                self.idempotency_keys.replace(command, key, row, batch)?;
            }
            return Ok(answer(progress));
        };
        progress.operation.clone_from(&running.operation);
        if progress.is_running() {
            self.operations.put(&command.tenant, &progress, batch)?;
        } else if progress.state() != State::Done {
            // The operation keeps its position, so that the same command can try again.
            (running.refusal, running.scrolls) = (progress.state, progress.scrolls.clone());
            self.finish(command, running, time, batch)?;
        } else if op.dry_run && running.state() == State::Unspecified {
            // Nobody else waits for a dry run of one command.
            self.finish(command, running, time, batch)?;
        } else {
            progress = self.finish(command, progress, time, batch)?;
            if op.erases_afterwards && !op.dry_run {
                self.begin_erasure(command, op, progress.revision, time, batch)?;
            }
        }
        Ok(answer(progress))
    }

    /// Stores the erasure that follows a deletion, so that the leader runs it without the client.
    fn begin_erasure(
        &self,
        command: &Command,
        deletion: &RangeOp,
        revision: u64,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let Some(idempotency) = &command.retry.idempotency else { return Ok(()) };
        let (op, idempotency) = deletion.following_erasure(idempotency);
        let (_, progress) = progress::begin(&op, None, revision);
        let erasure = command.with_kind(CommandKind::Range(Box::new(op)));
        let erasure = erasure.with_idempotency(Some(idempotency));
        self.operations.begin(&erasure, Some(&progress), time.stamp_ms, batch)
    }

    /// Ends an operation between two of its commands.
    pub(super) fn cancel(
        &mut self,
        command: &Command,
        cancel: &CancelOperation,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        let key_id = if cancel.only_own { command.author.key_id.as_str() } else { "" };
        let running = self.operations.get(&command.tenant, &cancel.id)?;
        let Some(mut progress) = running.filter(|it| operations::was_begun_by(it, key_id)) else {
            return Ok(single_status(OpStatus::OpOk));
        };
        if cancel.lacks_space {
            progress.set_refusal(State::NoSpace);
        } else {
            progress.set_state(State::Cancelled);
        }
        self.finish(command, progress, time, batch).map(answer)
    }

    /// Replaces the row of a running operation by its result, unless it has no progress.
    fn finish(
        &mut self,
        command: &Command,
        mut progress: RangeProgress,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<RangeProgress, StateError> {
        let (key, content) = self.operations.delete(&command.tenant, &progress, batch)?;
        if let Some(op) = progress.operation.as_mut().and_then(|it| it.op.as_mut()) {
            (op.read_scope, op.write_scope) = (Vec::new(), Vec::new());
            op.write_exceptions = Vec::new();
        }
        if progress.state() != State::Unspecified {
            let mut row = KeyRow::new(content, Outcome::of(&[]), time.age_ms);
            row.progress = progress.encode_to_vec();
            self.idempotency_keys.replace(command, key, row, batch)?;
        }
        let usage = self.executor.tenants.usage(&command.tenant)?;
        let progress = operations::with_undoable(progress, &usage);
        if progress.undoable == Some(true) && usage.contents.trim_budget.is_some() {
            // The undo must work at least until the next write.
            self.executor.tenants.update(&command.tenant, |it| it.contents.trim_budget = None)?;
        }
        Ok(progress)
    }

    /// The progress after a step; `None` if the command must be postponed.
    fn step(
        &mut self,
        command: &Command,
        op: &RangeOp,
        stored: Option<RangeProgress>,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<Option<RangeProgress>, StateError> {
        let (group, tenant) = (self.group, command.tenant.as_str());
        let view = &View::latest(self.store);
        let (changes, usage) =
            (&ChangeLog::new(view, group, tenant), self.executor.tenants.usage(tenant)?);
        let Ok((scope, writable)) = &op.scopes() else {
            return Ok(Some(progress::out_of_scope()));
        };
        let past = &Past { view, group, tenant, usage, changes, scope };
        let (is_first, expiry_ms) = (stored.is_none(), self.executor.clocks.time_ms(tenant)?);
        let is_complete = self.executor.format().restores_completely();
        let (op, mut progress) = progress::begin(op, stored, usage.revision);
        let op = &op;
        let step = Step { command, op, past, writable, is_first, expiry_ms, is_complete };
        if op.kind() == Kind::EraseHistory {
            let format = self.executor.format();
            if (!scope.is_all() && !format.erases_across_moves())
                || (op.recursive && !format.erases_recursively())
            {
                return Ok(None);
            }
            erasure::erase(self.executor, &step, &mut progress, batch)?;
        } else if !compat::ranges::advance(self.executor, &step, &mut progress, time, batch)? {
            return Ok(None);
        }
        Ok(Some(progress))
    }
}

/// The idempotency key and the hash of the request, if the command is well-formed.
fn check(command: &Command, op: &RangeOp) -> Option<([u8; 16], [u8; 16])> {
    let has_phexts = match op.kind() {
        Kind::Move | Kind::Copy => is_storable_phext(&op.phext) && is_storable_phext(&op.to_phext),
        Kind::Restore => op.phext.is_empty() || is_storable_phext(&op.phext),
        Kind::Delete => is_storable_phext(&op.phext),
        Kind::EraseHistory => is_storable_phext(&op.phext) && !op.dry_run,
        Kind::Unspecified => false,
    };
    let may_edit = (op.links.is_none() && op.listed.is_none())
        || (command.begins_job && op.kind() == Kind::Move && op.phext == op.to_phext);
    let has_limit = (op.limit > 0 || op.dry_run) && op.limit <= ATOMIC_SCROLLS_MAX;
    let is_valid = has_phexts && may_edit && has_limit;
    key_of(command).filter(|_| is_valid && !command.policy.restoring)
}

/// Whether the next command with the same key continues from this progress.
fn is_stored(progress: &RangeProgress, op: &RangeOp) -> bool {
    match progress.state() {
        State::Checking | State::Deleting | State::Changing => true,
        State::Done => !op.dry_run,
        _ => false,
    }
}

fn done() -> OpResult {
    OpResult { status: OpStatus::OpOk.into(), ..OpResult::default() }
}

pub(super) fn answer(progress: RangeProgress) -> CommandResult {
    CommandResult { range: Some(Box::new(progress)), ..single_status(OpStatus::OpOk) }
}
