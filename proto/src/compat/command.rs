//! Forms of commands that only old log entries have.

use crate::CommandKind;
use crate::schema::{DropCopies, RangeOp};

/// Before cluster version 6, a command with both `expire_history` and a `range` dropped copies.
pub(crate) fn drop_copies(range: RangeOp) -> CommandKind {
    CommandKind::DropCopies(DropCopies { copies: range.dropped_copies })
}
