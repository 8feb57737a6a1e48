//! Which commands are too large for one log entry's time, and so run as jobs.

use crate::limit::Limit;
use crate::schema::{op, range_op};
use crate::sizes::INLINE_MAX;
use crate::{Command, CommandKind};

/// The work of one step, in the unit of the store's meter: about three milliseconds.
const STEP_WORK: u64 = 3 << 20;
/// The work of changing a scroll, without its name and text: about eight rows.
const CHANGE_WORK: u64 = 8 << 10;
/// The work of a byte of a name, which is in most of these rows.
const NAME_BYTE_WORK: u64 = 12;
const TEXT_BYTE_WORK: u64 = 3;

#[must_use]
pub fn step_work() -> u64 {
    Limit::StepWork.of(STEP_WORK)
}

/// The bytes of text that fill one step.
#[must_use]
pub fn step_text_bytes() -> u64 {
    (step_work() / TEXT_BYTE_WORK).max(INLINE_MAX)
}

/// The work of applying the change of one scroll.
#[must_use]
pub fn change_work(name_bytes: usize, text_bytes: u64) -> u64 {
    CHANGE_WORK + NAME_BYTE_WORK * name_bytes as u64 + TEXT_BYTE_WORK * text_bytes
}

impl Command {
    /// Whether the command deletes expired scrolls.
    #[must_use]
    pub fn is_expiry(&self) -> bool {
        self.ops().first().is_some_and(|op| op.kind() == op::Kind::Expire)
    }

    /// The account that pays for the versions that the command replaces; 0 if it has none.
    #[must_use]
    pub fn undo_account(&self) -> u64 {
        self.author.ancestors.as_ref().map_or(0, |ancestors| ancestors.undo_account)
    }

    /// Whether the leader should set `begins_job`, if the cluster version allows it.
    #[must_use]
    pub fn needs_job(&self) -> bool {
        let are_many = |ops: usize| ops > 1 && ops as u64 * CHANGE_WORK > step_work();
        match &self.kind {
            CommandKind::Ops(list) => are_many(list.ops.len()),
            CommandKind::Commit(commit) if commit.write.is_none() => {
                are_many(commit.operations as usize) || commit.length > 2 * step_text_bytes()
            }
            CommandKind::Range(range) => range.kind() != range_op::Kind::EraseHistory,
            _ => false,
        }
    }
}
