//! Repeats the first answer to a command.
//!
//! Its reads return their first texts: from the scrolls while these have the same revisions, and
//! then from [`super::kept_reads`]. If a text is gone, its read answers `OP_ABORTED` rather than a
//! later text.

use ranch_proto::Command;
use ranch_proto::schema::{CommandResult, Op, OpResult, OpStatus, op::Kind as OpKind};

use super::outcome::Outcome;
use super::scroll_executor::ScrollExecutor;
use super::{OK, refuse, repeated_answer};
use crate::error::StateError;

pub(super) fn repeat_answer(
    executor: &mut ScrollExecutor,
    command: &Command,
    outcome: &Outcome,
) -> Result<CommandResult, StateError> {
    if outcome.ops().len() != command.ops().len() {
        // A different command with the same request id, so not a retry.
        return Ok(refuse(command, OpStatus::OpInvalid));
    }
    let mut results = Vec::with_capacity(command.ops().len());
    for (op, first) in command.ops().iter().zip(outcome.ops()) {
        let mut result = first.result();
        let read = op.kind == i32::from(OpKind::Read) && result.status == OK;
        if read && result.revision != 0 {
            match executor.read_again(&command.tenant, op, result.revision)? {
                Some(OpResult { text, media_type, attributes, .. }) => {
                    result = OpResult { text, media_type, attributes, ..result };
                }
                None => result.status = OpStatus::OpAborted.into(),
            }
        }
        if result.status == OK {
            result = with_ttl(executor, &command.tenant, op, result)?;
        }
        results.push(result);
    }
    Ok(repeated_answer(results))
}

/// Adds the time until the scroll expires to a result, if the scroll still has its revision. A read
/// also gets the attributes.
fn with_ttl(
    executor: &mut ScrollExecutor,
    tenant: &str,
    op: &Op,
    result: OpResult,
) -> Result<OpResult, StateError> {
    if !executor.format().has_text_rows() {
        return Ok(result);
    }
    let Some((_, scroll)) = executor.find_version(tenant, op, result.revision)? else {
        return Ok(result);
    };
    let attributes = scroll.attributes.to_wire().filter(|_| op.kind() == OpKind::Read);
    let ttl_ms = executor.clocks.ttl_ms(tenant, scroll.expires_ms)?;
    Ok(OpResult { ttl_ms, attributes, ..result })
}
