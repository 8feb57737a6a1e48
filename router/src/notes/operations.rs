//! Finds, awaits and cancels the operations that the leader of a tenant's shard runs.

use std::time::Duration;

use bytes::Bytes;
use ranch_proto::Command;
use ranch_proto::schema::{ListOperations, RangeProgress, ReadRequest, read_reply, read_request};
use tokio::time::Instant;

use crate::forwarding::{ApiError, Call, Caller};
use crate::notes::scrolls;

/// Pause before an operation that has not advanced is read again.
const POLL_PAUSE: Duration = Duration::from_millis(50);

/// The running operations that a caller may see, oldest first.
pub async fn running(call: &Call<'_>, caller: &Caller) -> Result<Vec<RangeProgress>, ApiError> {
    let mut running = read(call, caller, Bytes::new()).await?;
    running.sort_by_key(|progress| progress.operation.as_ref().map(|it| it.started_ms));
    Ok(running)
}

/// An operation after its end, or after some time; `None` if the caller has no such operation.
pub async fn wait(
    call: &Call<'_>,
    caller: &Caller,
    id: Bytes,
    time: Duration,
) -> Result<Option<RangeProgress>, ApiError> {
    let (deadline, mut last) = (Instant::now() + time, None);
    loop {
        let found = read(call, caller, id.clone()).await?.pop();
        let is_over = Instant::now() >= deadline || call.app.is_stopping();
        if is_over || !found.as_ref().is_some_and(RangeProgress::is_running) {
            return Ok(found);
        }
        if found == last {
            tokio::time::sleep(POLL_PAUSE).await;
        }
        last = found;
    }
}

/// Ends an operation after its current job, and returns its last progress.
pub async fn cancel(
    call: &Call<'_>,
    caller: &Caller,
    id: Bytes,
) -> Result<Option<RangeProgress>, ApiError> {
    // The command waits for all jobs of the tenant, so it is only sent if it can have an effect.
    let found = read(call, caller, id.clone()).await?.pop();
    if !found.as_ref().is_some_and(RangeProgress::is_running) {
        return Ok(found);
    }
    let command = Command::cancel(&caller.tenant, id.clone());
    let result = call.app.forward.command(caller.shard, command).await?;
    scrolls::check(result.results.first().ok_or(ApiError::InvalidReply)?)?;
    match result.range {
        Some(progress) => Ok(Some(*progress)),
        None => Ok(read(call, caller, id).await?.pop()),
    }
}

/// Withdraws the promise of an undo if the tenant keeps no history. Its shard drops the versions
/// only a moment later.
pub fn check_retention(call: &Call<'_>, caller: &Caller, progress: &mut RangeProgress) {
    let directory = call.app.directory().read();
    if directory.tenants.get(&caller.tenant).is_some_and(|tenant| tenant.history_s == Some(0)) {
        progress.undoable = progress.undoable.and(Some(false));
    }
}

async fn read(call: &Call<'_>, caller: &Caller, id: Bytes) -> Result<Vec<RangeProgress>, ApiError> {
    let kind = Some(read_request::Kind::Operations(ListOperations { id, key_id: String::new() }));
    let request = ReadRequest { tenant: caller.tenant.clone(), kind, ..ReadRequest::default() };
    match call.app.forward.read(caller.shard, request).await?.kind {
        Some(read_reply::Kind::Operations(reply)) => Ok(reply.operations),
        _ => Err(ApiError::InvalidReply),
    }
}
