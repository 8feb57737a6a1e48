//! Executes a large batch that is not atomic as several commands, each of which a shard applies in
//! a few milliseconds. So other tenants of the shard wait for one command, not for the whole batch.
//!
//! Several commands are in flight, except where their order could change a result: if they have a
//! scroll in common, or if the tenant is close to its quota. Each command has an idempotency key
//! that is derived from the batch's, so a retry of the batch executes only the missing commands.

use std::collections::HashMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use prost::Message as _;
use ranch_proto::schema::{Idempotency, Op, OpResult, OpStatus, op::Kind};
use ranch_proto::sizes::SCROLL_COST;
use ranch_proto::{Command, Coordinate};

use crate::forwarding::request::hash::hash;
use crate::forwarding::{App, Call, Caller, ForwardError};

/// Maximum operations and bytes of one command. A single operation may exceed the byte limit.
const OPS_MAX: usize = 256;
const BYTES_MAX: usize = 256 << 10;
/// Maximum commands of one batch in flight.
const IN_FLIGHT: usize = 8;
/// Time that each command adds to the deadline of the batch.
const TIME_PER_COMMAND: Duration = Duration::from_millis(250);
/// Maximum wait on a LAN for the usage of the tenant, which any of its jobs delays.
const USAGE_TIMEOUT: Duration = Duration::from_millis(100);

/// The result of an operation, or why its command failed.
pub type Outcome = Result<OpResult, ForwardError>;

/// The operations of one command.
#[derive(Debug, PartialEq, Eq)]
struct Part {
    ops: Range<usize>,
    /// Number of parts that must have been executed before this one is sent.
    after: usize,
}

/// Executes a command, in parts if it is large and its operations are independent.
pub async fn execute(
    call: &Call<'_>,
    caller: &Caller,
    command: Command,
) -> Result<Vec<Outcome>, ForwardError> {
    let parts = plan(&command);
    if parts.len() > 1 {
        return execute_parts(call, caller, &command, &parts).await;
    }
    Ok(call.app.forward.command(caller.shard, command).await?.results.into_iter().map(Ok).collect())
}

/// Splits a command into parts. An empty result means that it must not be split.
fn plan(command: &Command) -> Vec<Part> {
    let ops = command.ops();
    // The limit on the texts that a command reads applies to the whole batch.
    if !command.is_independent() || ops.iter().any(|op| op.kind() == Kind::Read) {
        return Vec::new();
    }
    // The parts have equal sizes, because a node would let a small last part overtake the others.
    let ops_max = ops.len().div_ceil(ops.len().div_ceil(OPS_MAX).max(1));
    let (mut parts, mut bytes) = (Vec::<Part>::new(), 0);
    let mut last_part_of = HashMap::with_capacity(ops.len());
    for (index, op) in ops.iter().enumerate() {
        bytes += op.encoded_len();
        if parts.last().is_none_or(|part| part.ops.len() == ops_max || bytes > BYTES_MAX) {
            parts.push(Part { ops: index..index, after: 0 });
            bytes = op.encoded_len();
        }
        let number = parts.len() - 1;
        parts[number].ops.end += 1;
        // Paths that were stored by an earlier version can share a scroll.
        let stored = Coordinate::legacy_key(&op.coordinate);
        let scroll = (&op.phext, stored.map_or_else(|| op.coordinate.clone(), Bytes::from));
        if let Some(earlier) = last_part_of.insert(scroll, number).filter(|part| *part < number) {
            parts[number].after = parts[number].after.max(earlier + 1);
        }
    }
    // A shard keeps no key for a command that changed nothing. A retry executes that command
    // again, which must not happen after a later operation on the same scroll.
    if command.retry.idempotency.is_some() && parts.iter().any(|part| part.after > 0) {
        return Vec::new();
    }
    parts
}

async fn execute_parts(
    call: &Call<'_>,
    caller: &Caller,
    whole: &Command,
    parts: &[Part],
) -> Result<Vec<Outcome>, ForwardError> {
    let (app, forward) = (call.app, &call.app.forward);
    let time = app.options.request_deadline + TIME_PER_COMMAND * parts.len() as u32;
    let deadline = Instant::now() + time;
    let send = |number: usize| async move {
        let ops = parts[number].ops.clone();
        let command = part_of(whole, number, ops.clone());
        let results = forward.command(caller.shard, command).await.map(|done| done.results);
        (ops.len(), results)
    };
    // The first command runs alone: it checks the call limits and the idempotency key for the whole
    // batch.
    let first = send(0).await.1?;
    let status = first.first().map(OpResult::status);
    if matches!(status, Some(OpStatus::OpKeyReused | OpStatus::OpTenantGone)) {
        return Ok(first.into_iter().map(Ok).collect());
    }
    let mut outcomes: Vec<Outcome> = first.into_iter().map(Ok).collect();
    let is_pipelined = parts.len() > 2 && fits_quota(app, caller, whole.ops()).await;
    let window = if is_pipelined { IN_FLIGHT } else { 1 };
    let (mut in_flight, mut done, mut failure) = (FuturesOrdered::new(), 1, None);
    loop {
        while failure.is_none()
            && in_flight.len() < window
            && parts.get(done + in_flight.len()).is_some_and(|part| part.after <= done)
            && Instant::now() < deadline
        {
            in_flight.push_back(send(done + in_flight.len()));
        }
        let Some((count, results)) = in_flight.next().await else { break };
        done += 1;
        match results {
            Ok(results) if results.len() == count => outcomes.extend(results.into_iter().map(Ok)),
            failed => {
                let error = failed.err().unwrap_or(ForwardError::InvalidReply);
                failure = failure.or(Some(error));
                outcomes.extend(std::iter::repeat_n(Err(error), count));
            }
        }
    }
    let unsent = match failure {
        Some(ForwardError::OutcomeUnknown) => ForwardError::Unavailable,
        failure => failure.unwrap_or(ForwardError::Overloaded),
    };
    outcomes.resize(whole.ops().len(), Err(unsent));
    // Clients retry a 503 with the same key, which completes the batch.
    let is_temporary = matches!(
        unsent,
        ForwardError::Unavailable | ForwardError::Overloaded | ForwardError::TooManyRefusals
    );
    if whole.retry.idempotency.is_some() && is_temporary && outcomes.iter().any(Result::is_err) {
        return Err(ForwardError::OutcomeUnknown);
    }
    Ok(outcomes)
}

fn part_of(whole: &Command, number: usize, ops: Range<usize>) -> Command {
    let idempotency = whole.retry.idempotency.clone().map(|Idempotency { key, content }| {
        // The first part uses the batch's own key, so that a reuse of this key for another request
        // is detected.
        let key = if number == 0 { key } else { hash([&key, &(number as u64).to_be_bytes()]) };
        Idempotency { key, content }
    });
    Command::independent(&whole.tenant, whole.ops()[ops].to_vec()).with_idempotency(idempotency)
}

/// Whether the quota has room for all operations, so that their order does not matter.
async fn fits_quota(app: &App, caller: &Caller, ops: &[Op]) -> bool {
    let quota =
        app.directory().read().tenants.get(&caller.tenant).and_then(|tenant| tenant.quota_bytes);
    let Some(quota) = quota else { return true };
    let limit = app.forward.timeout(caller.shard.shard, USAGE_TIMEOUT);
    let usage = app.forward.usage(caller.shard, &caller.tenant);
    let Ok(Ok(usage)) = tokio::time::timeout(limit, usage).await else { return false };
    let added: u64 = ops.iter().map(|op| op.encoded_len() as u64 + SCROLL_COST).sum();
    usage.storage_bytes + added <= quota
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(scrolls: impl Iterator<Item = u32>, text_bytes: usize) -> Command {
        let write = |scroll| Op {
            kind: Kind::Write.into(),
            coordinate: Coordinate::Numeric([1, 1, 1, 1, 1, 1, 1, 1, scroll]).to_key().into(),
            text: vec![b'x'; text_bytes].into(),
            ..Op::default()
        };
        Command::independent("t", scrolls.map(write).collect())
    }

    #[test]
    fn parts_are_limited_by_operations_and_bytes() {
        let sizes = |command| plan(&command).iter().map(|part| part.ops.len()).collect::<Vec<_>>();
        assert_eq!(sizes(command(1..=513, 1)), [171, 171, 171]);
        assert_eq!(sizes(command(1..=5, 100_000)), [2, 2, 1]);
        assert_eq!(sizes(command(1..=2, 1 << 20)), [1, 1]);
        assert!(sizes(Command::atomic("t", command(1..=513, 1).take_ops())).is_empty());
    }

    #[test]
    fn a_part_waits_for_earlier_ones_with_the_same_scroll() {
        let mut command = command([1, 2, 1, 3, 2, 2].into_iter(), BYTES_MAX);
        let after: Vec<_> = plan(&command).iter().map(|part| part.after).collect();
        assert_eq!(after, [0, 0, 1, 0, 2, 5]);
        command.retry.idempotency = Some(Idempotency::default());
        assert!(plan(&command).is_empty());
    }
}
