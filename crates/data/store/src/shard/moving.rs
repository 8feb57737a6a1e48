//! Applies the steps of a tenant's move, and refuses the commands that its fence excludes.
//!
//! Request ids stay in the shard that applied them. The source answers a retry from its window even
//! after the tenant has left, and answers any other command with the guarantee that it will never
//! apply it. Only then does the router send the command to the target. See decision 041.

use ranch_platform::host;
use ranch_proto::ids::is_tenant_id;
use ranch_proto::schema::{
    CommandResult, MoveStep, MovedRow, MovedRows, OpStatus, TenantFence, move_step::Step, op,
    tenant_fence::State,
};
use ranch_proto::{Command, CommandKind, ShardError};
use xxhash_rust::xxh3::Xxh3Default;

use super::scroll_executor::generation_of;
use super::staging::first_text_number;
use super::{
    EntryTime, OK, ShardMachine, dedup_id, postponed, repeated_answer_without_texts, single_status,
};
use crate::db::totals::totals_rows::UsageRow;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::keys::{self, Kind, Transfer};

impl ShardMachine {
    /// The result of a command that must not run because its tenant is moving.
    pub(super) fn intercept_for_move(
        &mut self,
        command: &Command,

        time: EntryTime,
    ) -> Result<Option<CommandResult>, StateError> {
        match command.kind {
            CommandKind::Calls(_) | CommandKind::SkipRevisions | CommandKind::JobStep(_) => {
                return Ok(None);
            }
            _ if self.fences.is_changing(&command.tenant) => return Ok(Some(postponed())),
            CommandKind::MoveStep(_) => return Ok(None),
            _ => {}
        }
        let fence = self.fences.get(&command.tenant);
        self.staging.begin_command(fence.upload_offset);
        // The leader's own commands name no generation. They apply to whichever tenant's rows the
        // shard has.
        let tenure = command.tenure.generation.map_or(u64::MAX, |_| tenure_of(command));
        let is_final = match fence.check(tenure) {
            _ if matches!(command.kind, CommandKind::Purge) => return Ok(None),
            _ if command.tenure.superseded => true,
            Ok(()) => return Ok(None),
            Err(error) => error == ShardError::Moving { is_final: true },
        };
        host::reached("a command meets the fence of a move");
        Ok(Some(if is_final {
            self.answer_after_move(command, time)?
        } else {
            single_status(OpStatus::OpHeld)
        }))
    }

    /// Tells the router whether this shard has applied a command before its tenant left.
    fn answer_after_move(
        &self,
        command: &Command,
        time: EntryTime,
    ) -> Result<CommandResult, StateError> {
        // The progress of an operation on many scrolls has moved with the tenant, so its steps can
        // be sent again.
        let id = dedup_id(command).filter(|_| command.range_op().is_none());
        if let Some(id) = id
            && let Some(first) = self.dedup.find(&id)?
        {
            let mut repeated = repeated_answer_without_texts(&first);
            for (op, result) in command.ops().iter().zip(&mut repeated.results) {
                // The text has moved to another shard with the tenant.
                if op.kind() == op::Kind::Read && result.status == OK && result.revision != 0 {
                    result.set_status(OpStatus::OpAborted);
                }
            }
            host::reached("a retry gets its first result after its tenant has moved");
            return Ok(repeated);
        }
        let forgotten = |after| self.dedup.may_have_forgotten(after, time.index);
        let is_too_old = command.retry.sent_after.is_some_and(forgotten);
        Ok(single_status(if is_too_old { OpStatus::OpTooOld } else { OpStatus::OpMoved }))
    }

    pub(super) fn apply_step(
        &mut self,
        command: &Command,
        step: &MoveStep,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<OpStatus, StateError> {
        let (tenant, attempt) = (command.tenant.as_str(), step.attempt);
        let Some(step) = step.step.as_ref().filter(|_| is_tenant_id(tenant) && attempt > 0) else {
            return Ok(OpStatus::OpInvalid);
        };
        // Both shards must store rows in the same form, and deadlines need the current time.
        if !self.executor.clocks.has_time() || !self.changes_state.is_done() {
            return Ok(OpStatus::OpHeld);
        }
        let fence = self.fences.get(tenant);
        let (state, is_new) = (fence.state(), attempt > fence.attempt);
        let is_current = attempt == fence.attempt;
        let fresh = TenantFence { floor: attempt, attempt, ..TenantFence::default() };
        let next = match step {
            Step::Prepare(_) | Step::Hold(_) if tenure_of(command) < fence.floor => {
                return Ok(OpStatus::OpMoved);
            }
            Step::Prepare(_) if state != State::Incoming => {
                // Ends the batch, which may have begun before the move started to track changed
                // keys.
                batch.close();
                fence
            }
            Step::Hold(_) if is_current && state == State::Held => fence,
            Step::Hold(_) if is_new && state != State::Incoming => {
                TenantFence { state: State::Held.into(), attempt, ..fence }
            }
            Step::Begin(_) if is_current && state == State::Incoming => fence,
            Step::Begin(_) if is_new => {
                self.remove_tenant(tenant, true, batch)?;
                TenantFence { state: State::Incoming.into(), ..fresh }
            }
            Step::Rows(rows) if is_current && fence.floor == attempt => {
                let Some(next) = self.receive_rows(command, fence, rows, time, batch)? else {
                    return Ok(OpStatus::OpInvalid);
                };
                next
            }
            Step::Prepare(_) | Step::Hold(_) | Step::Begin(_) | Step::Rows(_) => {
                return Ok(OpStatus::OpInvalid);
            }
            Step::Reopen(_) if is_new => {
                if state == State::Incoming || self.has_earlier_writes(command)? {
                    self.remove_tenant(tenant, state == State::Incoming, batch)?;
                }
                if !self.is_purged(command)? {
                    self.executor.tenants.skip_revisions(
                        tenant,
                        generation_of(command),
                        time.stamp_ms,
                    )?;
                }
                let (floor, upload_offset) = (tenure_of(command), fence.upload_offset);
                TenantFence { floor, upload_offset, ..fresh }
            }
            Step::Release(target) if fence.floor < attempt => {
                self.remove_tenant(tenant, state == State::Held, batch)?;
                TenantFence { target: *target, attempt: attempt.max(fence.attempt), ..fresh }
            }
            Step::Resume(_) if (is_new || is_current) && state != State::Incoming => {
                TenantFence { state: State::Open.into(), attempt, ..fence }
            }
            Step::Discard(_)
                if fence.floor == attempt
                    || (fence.floor < attempt && state == State::Incoming) =>
            {
                self.remove_tenant(tenant, true, batch)?;
                // Refuse all tenures up to this attempt. The next epoch must stay open, because it
                // may be the tenure of the next tenant with this id.
                TenantFence { floor: attempt + 1, ..fresh }
            }
            Step::Discard(_) if is_new => TenantFence { attempt, ..fence },
            Step::Release(_) | Step::Resume(_) | Step::Discard(_) | Step::Reopen(_) => fence,
        };
        if next != fence {
            self.fences.set(tenant, next, batch);
        }
        Ok(OpStatus::OpOk)
    }

    /// Stores moved rows, and returns the updated fence. `None` if the rows do not follow the last
    /// ones received.
    fn receive_rows(
        &mut self,
        command: &Command,
        fence: TenantFence,
        moved: &MovedRows,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<Option<TenantFence>, StateError> {
        if moved.sequence <= fence.sequence {
            return Ok(Some(fence));
        }
        let tenant = command.tenant.as_str();
        let locate = |row: &MovedRow| {
            let key = keys::moved_key(self.group, &row.key);
            let (kind, owner) = keys::tenant_of(&key)?;
            let is_valid = match kind.transfer() {
                Transfer::Verbatim => true,
                Transfer::Rebased => !row.continues,
                Transfer::Last => !row.continues && moved.last.is_some(),
            };
            (is_valid && owner == tenant.as_bytes()).then_some(kind).zip(Some(key))
        };
        let located: Option<Vec<_>> = moved.rows.iter().map(locate).collect();
        let is_next = fence.state() == State::Incoming
            && moved.sequence == fence.sequence + 1
            && moved.digest == digest_after(fence.digest, &moved.rows);
        let Some(located) = located.filter(|_| is_next) else { return Ok(None) };
        for ((kind, key), row) in located.into_iter().zip(&moved.rows) {
            if kind == Kind::Operation {
                self.operations.note_row(&key, row.value.is_some())?;
            }
            match (kind, &row.value) {
                (_, None) => batch.delete(key),
                (_, Some(value)) if row.continues => batch.append(key, value),
                (Kind::Usage, Some(value)) => {
                    self.executor.tenants.replace(tenant, &UsageRow::decode(value)?)?;
                }
                (Kind::Upload, Some(value)) => {
                    self.staging.adopt(&key, value, time.age_ms, batch)?;
                }
                (Kind::ExpiryClock, Some(value)) => {
                    self.executor.clocks.adopt(tenant, value)?;
                }
                (Kind::Idempotent, Some(value)) => {
                    let (owner, row) = ((tenant, generation_of(command)), (&key[..], &value[..]));
                    let ages = (moved.source_age_ms, time.age_ms);
                    self.idempotency_keys.adopt(owner, row, ages, batch)?;
                }
                (_, Some(value)) => batch.put(key, value),
            }
        }
        if moved.erases {
            keys::tenant_rows(self.group, tenant).for_each(|range| batch.mark_for_erasure(range));
        }
        let mut fence = TenantFence { sequence: moved.sequence, digest: moved.digest, ..fence };
        if let Some(handover) = moved.last {
            if !self.executor.format().records_move_sources() {
                // Scrolls may have been renamed between two passes, and no row says where.
                let (first, last) = keys::tenant_bounds(Kind::Header, self.group, tenant);
                batch.mark_moved(&first, &last);
            }
            fence.set_state(State::Open);
            self.executor.clocks.continue_at(tenant, handover.expiry_clock_ms)?;
            fence.upload_offset =
                handover.next_upload.saturating_sub(first_text_number(time.index));
        }
        Ok(Some(fence))
    }

    /// Deletes all rows of a tenant. `is_stored` says that the batch has added no rows of the
    /// tenant.
    fn remove_tenant(
        &mut self,
        tenant: &str,
        is_stored: bool,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let usage = self.executor.tenants.replace(tenant, &UsageRow::default())?;
        let had_rows = usage.revision > 0 || self.fences.get(tenant).state() != State::Open;
        for bounds in keys::tenant_rows(self.group, tenant) {
            if is_stored {
                batch.delete_stored(&self.store, bounds, had_rows)?;
            } else {
                batch.delete_range(bounds);
            }
        }
        batch.count_removed_bytes(usage.storage_bytes + usage.history_bytes());
        for component in self.components() {
            component.forget_tenant(tenant);
        }
        self.operations.forget_tenant(tenant);
        Ok(())
    }
}

fn tenure_of(command: &Command) -> u64 {
    generation_of(command).max(command.tenure.arrived.unwrap_or(0))
}

/// The hash of all rows of an attempt so far. `before` is the hash of the rows that precede `rows`.
pub(crate) fn digest_after(before: u64, rows: &[MovedRow]) -> u64 {
    let mut hash = Xxh3Default::new();
    hash.update(&before.to_be_bytes());
    for MovedRow { key, value, continues } in rows {
        hash.update(&[u8::from(value.is_some()), u8::from(*continues)]);
        for part in [&key[..], value.as_deref().unwrap_or_default()] {
            hash.update(&(part.len() as u32).to_be_bytes());
            hash.update(part);
        }
    }
    hash.digest()
}

/// The error for a result that says that the tenant is moving.
pub fn moving_error(result: &CommandResult) -> Option<ShardError> {
    let [only] = &result.results[..] else { return None };
    match only.status() {
        OpStatus::OpHeld => Some(ShardError::Moving { is_final: false }),
        OpStatus::OpMoved => Some(ShardError::Moving { is_final: true }),
        _ => None,
    }
}
