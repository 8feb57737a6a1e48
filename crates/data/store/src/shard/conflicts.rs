//! Decides which bulk operations conflict, and so must run one after the other.
//!
//! An operation has a [row](super::operations) from its first entry to its last. The leader lets a
//! new operation wait while the row of a conflicting one exists. Its view may be outdated, so the
//! [planner](super::job::planner) checks again once the job is open. That check is exact: no
//! conflicting row appears during the job, because overlapping jobs exclude each other.
//!
//! Apply knows nothing of this, and a waiting operation stores nothing. See docs/decisions/038.

use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{CommandResult, ListOperations, RangeProgress};
use ranch_proto::spans::Spans;
use ranch_proto::{Command, CommandKind};

use super::operations::{OperationId, ShardOperations};
use super::range::answer;
use crate::error::StateError;

/// The scrolls that a move, copy, deletion or restore reads and changes.
#[derive(Debug)]
pub struct Footprint {
    all: Spans,
    changed: Spans,
}

impl Footprint {
    /// `None` unless the command may begin an operation that changes scrolls.
    #[must_use]
    pub fn of(command: &Command) -> Option<Self> {
        let op = command.range_op()?;
        let changes_scrolls = !op.dry_run && op.kind() != Kind::EraseHistory;
        (changes_scrolls && !op.continues && !command.policy.restoring).then(|| {
            let all = Spans::of_command(command);
            Self { changed: all.changed(), all }
        })
    }

    /// Whether one operation may change a scroll that the other reads or changes.
    #[must_use]
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.changed.overlaps(&other.all) || other.changed.overlaps(&self.all)
    }
}

impl ShardOperations {
    /// A running operation that must end before the command's operation can begin.
    pub fn conflicting(&self, command: &Command) -> Result<Option<OperationId>, StateError> {
        let mut others = self.ids(&command.tenant);
        others.retain(|id| command.retry.idempotency.as_ref().is_none_or(|own| own.key != id[..]));
        if others.is_empty() {
            return Ok(None);
        }
        let Some(own) = Footprint::of(command) else { return Ok(None) };
        for id in others {
            let row = self.get(&command.tenant, &id)?;
            let Some(op) = row.and_then(|row| row.operation?.op) else { continue };
            let kind = CommandKind::Range(Box::new(op));
            let other = Footprint::of(&Command { kind, ..Command::default() });
            if other.is_some_and(|other| other.conflicts_with(&own)) {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// Whether a command repeats an operation that has ended, and only gets its stored result.
    pub fn has_result(&self, command: &Command) -> Result<bool, StateError> {
        let Some(idempotency) = &command.retry.idempotency else { return Ok(false) };
        let list = ListOperations { id: idempotency.key.clone(), key_id: String::new() };
        let found = self.list(&command.tenant, &list)?.operations.pop();
        Ok(found.is_some_and(|it| matches!(it.state(), State::Done | State::Cancelled)))
    }

    /// The result of a command whose operation has to wait: a progress without an `operation` and
    /// without counts. Routers of all releases send the command again after such a progress.
    #[must_use]
    pub fn waiting(&self, tenant: &str) -> CommandResult {
        // Routers give up if `pending_bytes` stays above 0, so it says that nothing is advancing.
        let pending_bytes = u64::from(!self.totals.jobs.has_any(tenant));
        answer(RangeProgress { state: State::Checking.into(), pending_bytes, ..<_>::default() })
    }
}
