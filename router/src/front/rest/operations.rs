//! `operations`: lists the operations on many scrolls, waits for one, or cancels it.

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use ranch_api::operations::{Operation, Operations};
use ranch_proto::hex;
use ranch_proto::schema::RangeProgress;

use crate::describe::{Description, NUMBER, Parameter, STRING, argument, json, query};
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::response::{self, Response};
use crate::notes::error::OperationError;
use crate::notes::{operations, range_report};

/// Maximum value of the parameter `wait`, in seconds.
const WAIT_S_MAX: u64 = 25;

pub async fn list(call: &Call<'_>, caller: &Caller) -> Result<Response, ApiError> {
    let running = operations::running(call, caller).await?;
    let operations = running.into_iter().map(range_report::operation).collect::<Result<_, _>>()?;
    Ok(response::json(StatusCode::OK, &Operations { operations }))
}

/// Shows an operation, and waits for its end if asked to.
pub async fn show(call: &Call<'_>, caller: &Caller, id: &str) -> Result<Response, ApiError> {
    let id = parse_id(id)?;
    let wait_s = call.query.number("wait")?.unwrap_or(0);
    if wait_s > WAIT_S_MAX {
        return Err(ApiError::BadParameter { field: "wait", expected: "0 to 25 seconds" });
    }
    call.app.context.trace.expect_wait(wait_s);
    report(call, caller, operations::wait(call, caller, id, Duration::from_secs(wait_s)).await?)
}

pub async fn cancel(call: &Call<'_>, caller: &Caller, id: &str) -> Result<Response, ApiError> {
    report(call, caller, operations::cancel(call, caller, parse_id(id)?).await?)
}

fn parse_id(id: &str) -> Result<Bytes, ApiError> {
    Ok(hex::decode(id).filter(|id| id.len() == 16).ok_or(OperationError::NoOperation)?.into())
}

fn report(
    call: &Call<'_>,
    caller: &Caller,
    progress: Option<RangeProgress>,
) -> Result<Response, ApiError> {
    let mut progress = progress.ok_or(OperationError::NoOperation)?;
    operations::check_retention(call, caller, &mut progress);
    Ok(response::json(StatusCode::OK, &range_report::operation(progress)?))
}

const ID: Parameter = argument("id", STRING, "The `id` from a list, or from a report with 202.");

pub const LIST: Description = Description::new(
    "List the running operations on many scrolls",
    &[],
    &[json::<Operations>(200, "For a key with a scope, only those that it has begun.")],
);

pub const SHOW: Description = Description::new(
    "Show an operation, also for ten minutes after its end",
    &[ID, query("wait", NUMBER, "Wait up to this many seconds for its end; at most 25.")],
    &[json::<Operation>(200, "The operation.")],
);

pub const CANCEL: Description = Description::new(
    "Cancel an operation after its current atomic step",
    &[ID],
    &[json::<Operation>(200, "The ended operation. It is `done` if that step was its last.")],
);
