//! Restores large scrolls. Their slices arrive one by one as an upload, which the scroll adopts
//! when its chunk follows.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use ranch_platform::host;
use ranch_proto::backup;
use ranch_proto::schema::{
    AddParts, BackupScroll, ByteRange, Op, OpStatus, Part, TenantRecord, UploadedContents,
};
use ranch_proto::sizes::INLINE_MAX;
use ranch_router::toolkit::describe::{
    BINARY_BODY, Description, NUMBER, Parameter, STRING, query, reply,
};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{
    ApiError, Call, ForwardError, TenantLocation, UploadId, take_group, text_of_upload,
};

use super::{op_of, restoring};
use crate::admin::tenants::TENANT_ID;

/// Adds the contents of a slice to an upload. A repeated request adds only what is missing.
pub async fn add(call: &Call<'_>, id: &str, slice: Bytes) -> Result<Response, ApiError> {
    let missing = |field| ApiError::BadParameter { field, expected: "given" };
    let name = call.query.get("upload").ok_or_else(|| missing("upload"))?;
    let length = call.query.number("size")?.ok_or_else(|| missing("size"))?;
    let offset = call.query.number("offset")?.ok_or_else(|| missing("offset"))?;
    let upload = upload(call, &restoring(call, id).await?, name)?;
    // Use another thread: cutting and hashing would block this worker.
    let groups = host::spawn_blocking(move || cut(slice, length, offset)).await;
    let mut groups = groups.map_err(|_| ForwardError::Unavailable)?;
    let (forward, upload) = (&call.app.forward, &upload);
    if let Some(state) = forward.read_upload(upload, None).await?.upload {
        groups.retain(|add| state.length != length || !has_arrived(add, &state.received));
    }
    let adding = stream::iter(groups).map(move |parts| forward.add_parts(upload, parts));
    let results: Vec<_> =
        forward.upload_window(upload).with_slow_start().run(adding).try_collect().await?;
    let results = results.into_iter().flat_map(|result| result.results);
    match results.map(|result| result.status()).find(|status| *status != OpStatus::OpOk) {
        None => Ok(response::empty(StatusCode::NO_CONTENT)),
        Some(OpStatus::OpStagingFull) => Err(ForwardError::Overloaded.into()),
        Some(status) => Err(ApiError::NotNow {
            reason: format!("a slice of tenant {id} was refused ({status:?})"),
        }),
    }
}

fn has_arrived(add: &AddParts, received: &[ByteRange]) -> bool {
    let end = add.offset + add.parts.iter().map(|part| u64::from(part.length)).sum::<u64>();
    received.iter().any(|range| range.start <= add.offset && end <= range.end)
}

/// The commands for a slice at `offset` in contents of `length` bytes.
fn cut(mut slice: Bytes, length: u64, offset: u64) -> Vec<AddParts> {
    let end = offset.saturating_add(slice.len() as u64);
    let next = || {
        let offset = end - slice.len() as u64;
        let parts: Vec<_> = take_group(&mut slice, true).into_iter().map(Part::of).collect();
        let add = AddParts { length, offset, is_resumable: true, ..AddParts::default() };
        (!parts.is_empty()).then_some(AddParts { parts, ..add })
    };
    std::iter::from_fn(next).collect()
}

/// The write by which a scroll adopts the upload of its slices.
pub(super) async fn adoption(
    call: &Call<'_>,
    tenant: &TenantRecord,
    scroll: BackupScroll,
) -> Result<Op, ApiError> {
    let upload = upload(call, tenant, &backup::upload_name(&scroll))?;
    let length = scroll.length();
    let is_complete = |received: &[ByteRange]| received == [ByteRange { start: 0, end: length }];
    let state = call.app.forward.read_upload(&upload, None).await?.upload;
    let state = state.filter(|state| is_complete(&state.received)).ok_or_else(|| {
        let reason = format!("the slices of a scroll of tenant {} are missing", tenant.id);
        ApiError::NotNow { reason }
    })?;
    let start = Some(ByteRange { start: 0, end: length.min(INLINE_MAX) });
    let start = call.app.forward.read_upload(&upload, start).await?.bytes;
    let hash = scroll.hash.clone();
    let uploaded = UploadedContents { upload: upload.id(), number: state.number, length, hash };
    let text = text_of_upload(&start, length);
    Ok(Op { text, uploaded: Some(Box::new(uploaded)), ..op_of(scroll) })
}

fn upload(call: &Call<'_>, tenant: &TenantRecord, name: &str) -> Result<UploadId, ForwardError> {
    call.app.forward.upload(TenantLocation::from(tenant), &tenant.id, "", &[], name)
}

const UPLOAD: Parameter =
    query("upload", STRING, "BLAKE3 of the scroll's phext, a zero and its coordinate.");
const SIZE: Parameter = query("size", NUMBER, "Bytes of the whole scroll.");
const OFFSET: Parameter = query("offset", NUMBER, "Position of the slice in the scroll.");

pub const ADD: Description = Description::new(
    "Upload the contents of a slice, before the chunk with its scroll",
    &[TENANT_ID, UPLOAD, SIZE, OFFSET],
    &[reply(204, &[], "Stored.")],
)
.with_body(BINARY_BODY);
