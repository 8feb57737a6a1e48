//! The operations on many scrolls that a leader runs to their end.
//!
//! ```text
//! operation = 0x01, then the message RangeProgress with its Operation
//! ```
//!
//! The row belongs to the tenant, so it follows a move to another shard. It has no state until the
//! first job ends. At the end of the operation, the progress moves to its idempotency key. Each
//! change of a row ends its write batch, so the next command finds the row in the database.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use ranch_proto::Command;
use ranch_proto::command::Author;
use ranch_proto::ids::{GroupId, RequestId, is_tenant_id};
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{
    CommandResult, Idempotency, LinkEdits, ListOperations, Operation, OperationsReply, RangeOp,
    RangeProgress, range_op,
};

use super::idempotency_keys::{IdempotencyKeys, Lookup};
use super::range::answer;
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::keys::{self, Kind};
use crate::scrolls::shard_totals::ShardTotals;

const VERSION: u8 = 1;
const MALFORMED: StateError = StateError::Row { what: "operation" };

/// The id of an operation within its tenant: the hash of its idempotency key.
pub type OperationId = [u8; 16];

/// The running operations of one shard; cheap to clone.
#[derive(Clone, Debug)]
pub struct ShardOperations {
    pub(crate) store: Arc<StateStore>,
    pub(crate) group: GroupId,
    pub(crate) totals: Arc<ShardTotals>,
}

impl ShardOperations {
    /// The tenants and ids of all running operations.
    pub fn all(&self) -> Vec<(String, OperationId)> {
        self.totals.operations.lock().iter().cloned().collect()
    }

    /// The ids of the running operations of a tenant.
    pub fn ids(&self, tenant: &str) -> Vec<OperationId> {
        let all = (tenant.to_owned(), [0; 16])..=(tenant.to_owned(), [u8::MAX; 16]);
        self.totals.operations.lock().range(all).map(|(_, id)| *id).collect()
    }

    /// The progress of a running operation.
    pub fn get(&self, tenant: &str, id: &[u8]) -> Result<Option<RangeProgress>, StateError> {
        let Some(id) = id.try_into().ok().filter(|_| is_tenant_id(tenant)) else { return Ok(None) };
        let row = self.store.get(&keys::operation(self.group, tenant, id))?;
        row.map(|row| decode(row.strip_prefix(&[VERSION]).ok_or(MALFORMED)?)).transpose()
    }

    /// The progress of the running operation that has the idempotency key of a command.
    pub(super) fn of_command(
        &self,
        command: &Command,
    ) -> Result<Option<RangeProgress>, StateError> {
        command.retry.idempotency.as_ref().map_or(Ok(None), |it| self.get(&command.tenant, &it.key))
    }

    /// The result of a client's command that repeats a running operation.
    pub fn repeated_by(&self, command: &Command) -> Result<Option<CommandResult>, StateError> {
        let content = command.retry.idempotency.as_ref().map_or(&[][..], |it| &it.content[..]);
        let running = self.of_command(command)?.filter(|it| has_content(it, content));
        Ok(running.map(|it| CommandResult { repeated_request: true, ..answer(as_running(it)) }))
    }

    /// The command that takes the next step of an operation; `None` if it has ended or has a job.
    pub fn next_command(
        &self,
        tenant: &str,
        id: &OperationId,
        request_id: RequestId,
    ) -> Result<Option<Command>, StateError> {
        let has_job = self.totals.jobs.of(tenant).iter().any(|job| job.has_key(id));
        let running = self.get(tenant, id)?.filter(|it| !has_job && it.is_running());
        let Some(progress) = running else { return Ok(None) };
        let state = progress.state();
        let Operation { id, content, op, key_id, ancestors, .. } =
            *progress.operation.ok_or(MALFORMED)?;
        let op = op.ok_or(MALFORMED)?;
        let op = RangeOp { limit: op.limit_after(state), continues: true, ..op };
        Ok(Some(Command {
            request_id: Bytes::copy_from_slice(&request_id.0),
            author: Author { key_id, ancestors },
            ..Command::range(tenant, op, Idempotency { key: id, content })
        }))
    }

    /// Answers a request of a valid tenant.
    pub fn list(&self, tenant: &str, list: &ListOperations) -> Result<OperationsReply, StateError> {
        let mut found = Vec::new();
        if list.id.is_empty() {
            for id in self.ids(tenant) {
                found.extend(self.get(tenant, &id)?);
            }
        } else if let Some(running) = self.get(tenant, &list.id)? {
            found.push(running);
        } else if let Ok(id) = list.id[..].try_into()
            && let keys = IdempotencyKeys::new(Arc::clone(&self.store), self.group)
            && let Lookup::Known(row) = keys.find(tenant, id, 0)?
        {
            found.push(decode(&row.progress)?);
        }
        let usage = self.store.get(&keys::usage(self.group, tenant))?;
        let usage = usage.map(|row| UsageRow::decode(&row)).transpose()?.unwrap_or_default();
        let visible = found.into_iter().filter(|it| was_begun_by(it, &list.key_id));
        let operations = visible.map(|it| with_undoable(as_running(it), &usage)).collect();
        Ok(OperationsReply { operations })
    }

    /// Finds the running operations among the rows.
    pub(super) fn load(&self) -> Result<(), StateError> {
        let mut found = BTreeSet::new();
        self.store.for_each(keys::kind_bounds(self.group, Kind::Operation), |key, _| {
            found.insert(tenant_and_id(key)?);
            Ok(true)
        })?;
        // Replaced in one go, because a planner must never miss a running operation.
        *self.totals.operations.lock() = found;
        Ok(())
    }

    /// Records whether the row with this key exists.
    pub(super) fn note_row(&self, key: &[u8], exists: bool) -> Result<(), StateError> {
        let operation = tenant_and_id(key)?;
        let mut operations = self.totals.operations.lock();
        if exists {
            operations.insert(operation);
        } else {
            operations.remove(&operation);
        }
        Ok(())
    }

    /// Forgets the operations of a tenant whose rows the batch deletes.
    pub(super) fn forget_tenant(&self, tenant: &str) {
        self.totals.operations.lock().retain(|(of, _)| of != tenant);
    }

    /// Stores the operation of a job's command, unless it is running or the command is a batch.
    pub(super) fn begin(
        &self,
        command: &Command,
        stored: Option<&RangeProgress>,
        stamp_ms: u64,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        match first_row(command, stored, stamp_ms) {
            Some(row) if self.of_command(command)?.is_none() => {
                self.put(&command.tenant, &row, batch)
            }
            _ => Ok(()),
        }
    }

    pub(super) fn put(
        &self,
        tenant: &str,
        progress: &RangeProgress,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let key = keys::operation(self.group, tenant, &hashes(progress)?.0);
        batch.put(&key, [vec![VERSION], progress.encode_to_vec()].concat());
        self.note_row(&key, true)
    }

    /// Returns the id of the deleted operation, and the hash of its request.
    pub(super) fn delete(
        &self,
        tenant: &str,
        progress: &RangeProgress,
        batch: &mut ApplyBatch,
    ) -> Result<(OperationId, [u8; 16]), StateError> {
        let (id, content) = hashes(progress)?;
        let key = keys::operation(self.group, tenant, &id);
        batch.delete(&key);
        self.note_row(&key, false).map(|()| (id, content))
    }
}

/// The row with which the operation of a command begins, after the progress that is `stored`.
pub(super) fn first_row(
    command: &Command,
    stored: Option<&RangeProgress>,
    started_ms: u64,
) -> Option<RangeProgress> {
    let (op, Idempotency { key, content }) =
        command.range_op().zip(command.retry.idempotency.clone())?;
    // A move with links or with a list takes a single job, so no later command needs them.
    let links = op.links.as_ref().map(|_| LinkEdits::default());
    let op = RangeOp { links, listed: op.listed.as_ref().map(|_| <_>::default()), ..op.clone() };
    let Author { key_id, ancestors } = command.author.clone();
    let operation = Operation { id: key, content, op: Some(op), key_id, started_ms, ancestors };
    let operation = Some(Box::new(operation));
    Some(RangeProgress { operation, ..stored.cloned().unwrap_or_default() })
}

/// The progress from which a command continues.
pub(super) fn to_continue(mut stored: RangeProgress) -> RangeProgress {
    if std::mem::take(&mut stored.refusal) != 0 {
        stored.scrolls.clear();
    }
    RangeProgress { operation: None, ..stored }
}

/// Says whether an operation that has ended has a promised undo. `usage` has the tenant's totals.
pub(super) fn with_undoable(progress: RangeProgress, usage: &UsageRow) -> RangeProgress {
    let has_changed = progress.done.is_some_and(|done| done.scrolls() > 0);
    let is_known = has_changed && progress.mark > 0 && !progress.is_running();
    let op = progress.operation.as_ref().and_then(|operation| operation.op.as_ref());
    let is_deletion = op.is_some_and(|op| op.kind() == range_op::Kind::Delete);
    let totals = usage.contents.protected.filter(|_| is_deletion);
    let is_protected = totals.is_some_and(|it| it.broken_operation < progress.mark);
    let is_crowded = totals.is_some_and(|it| it.crowded_operation == progress.mark);
    let is_complete = usage.history_complete_from() <= progress.undo_at;
    let undoable = is_known.then_some(!is_crowded && (is_protected || is_complete));
    RangeProgress { undoable, ..progress }
}

/// Gives a state to an operation whose first job has not ended.
fn as_running(mut progress: RangeProgress) -> RangeProgress {
    if progress.state() == State::Unspecified {
        progress.set_state(State::Checking);
    }
    progress
}

pub(super) fn has_content(progress: &RangeProgress, content: &[u8]) -> bool {
    progress.operation.as_ref().is_some_and(|operation| operation.content == content)
}

/// Whether the key with this id has begun an operation. An empty id stands for any key.
pub(super) fn was_begun_by(progress: &RangeProgress, key_id: &str) -> bool {
    progress.operation.as_ref().is_some_and(|it| key_id.is_empty() || it.key_id == key_id)
}

fn tenant_and_id(key: &[u8]) -> Result<(String, OperationId), StateError> {
    let ((_, tenant), id) = keys::tenant_of(key).zip(key.last_chunk()).ok_or(MALFORMED)?;
    Ok((String::from_utf8_lossy(tenant).into_owned(), *id))
}

fn hashes(progress: &RangeProgress) -> Result<(OperationId, [u8; 16]), StateError> {
    let operation = progress.operation.as_ref().ok_or(MALFORMED)?;
    let hash = |bytes: &Bytes| <[u8; 16]>::try_from(&bytes[..]).map_err(|_| MALFORMED);
    Ok((hash(&operation.id)?, hash(&operation.content)?))
}

pub(super) fn decode(progress: &[u8]) -> Result<RangeProgress, StateError> {
    RangeProgress::decode(progress).map_err(|_| MALFORMED)
}
