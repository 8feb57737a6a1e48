//! Begins a client's upload. If other uploads have reserved its room, it waits briefly: their
//! clients may have just left, and the shard evicts them once they are idle.

use std::time::Duration;

use ranch_proto::parts::upload_idle_ms;
use ranch_proto::schema::{self, AddParts, CommandResult, OpStatus};
use tokio::time::Instant;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::forwarding::forward::{ForwardError, UploadId};
use crate::forwarding::{ApiError, Call, Caller};
use crate::notes::history;
use crate::notes::scrolls::{self, ScrollAddress};

/// Wait between attempts.
const PAUSE: Duration = Duration::from_millis(400);

pub(super) async fn resumable(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
    id: &UploadId,
    length: u64,
) -> Result<schema::Upload, ApiError> {
    // Buffers still deliver the bytes of an interrupted upload for a while.
    let patience = Duration::from_millis(2 * upload_idle_ms());
    let until = Instant::now() + patience.min(call.app.options.request_deadline);
    let target = xxh3_64_with_seed(&address.key(), xxh3_64(address.phext.as_bytes()));
    let mut first = AddParts { length, target, is_resumable: true, ..AddParts::default() };
    first.replaced_bytes = current_size(call, caller, address).await?;
    loop {
        let result = call.app.forward.add_parts(id, first.clone()).await?;
        let Some(refusal) = result.results.first().filter(|_| result.upload.is_none()) else {
            return state_of(result);
        };
        let (status, is_temporary) = (refusal.status(), refusal.bytes > 0);
        let replaced_bytes = if is_temporary && !caller.counted {
            // An administrator does without a reservation, so that no client can stop a restore.
            length
        } else {
            // A concurrent upload of the same file may have been committed meanwhile.
            current_size(call, caller, address).await?
        };
        if replaced_bytes.min(length) > first.replaced_bytes && Instant::now() < until + PAUSE {
            first.replaced_bytes = replaced_bytes;
        } else if is_temporary && Instant::now() + 2 * PAUSE < until {
            tokio::time::sleep(PAUSE).await;
        } else if is_temporary && status == OpStatus::OpStagingFull {
            return Err(ForwardError::Overloaded.into());
        } else {
            return state_of(result);
        }
    }
}

/// The upload that a command has begun, or its refusal.
pub(super) fn state_of(result: CommandResult) -> Result<schema::Upload, ApiError> {
    if let Some(state) = result.upload {
        return Ok(*state);
    }
    scrolls::check(result.results.first().ok_or(ApiError::InvalidReply)?)?;
    Err(ApiError::InvalidReply)
}

async fn current_size(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
) -> Result<u64, ApiError> {
    let newest = history::list(call, caller, address, 0, 1).await?.versions;
    Ok(newest.first().map_or(0, |version| version.length))
}
