//! `uploads/{c}`: brings the contents of a scroll to its shard in several requests. `files/{c}`
//! then commits them.

use std::ops::Range;

use futures_util::{StreamExt, TryStreamExt};
use http::StatusCode;
use http_body::Body as _;
use ranch_api::uploads::UploadState;
use ranch_proto::phext::PhextName;
use ranch_proto::schema::get_version::At;
use ranch_proto::{Coordinate, media_type};

use crate::describe::{
    AT, BINARY, Body, Description, NUMBER, P, Parameter, Reply, STRING, json, query, text,
};
use crate::forwarding::request::body;
use crate::forwarding::request::params::Query;
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::body::Incoming;
use crate::http::response::{self, Response};
use crate::notes::error::FileError;
use crate::notes::files::Download;
use crate::notes::scrolls::ScrollAddress;
use crate::notes::uploads::{self, Upload};
use crate::notes::{Notes, exclusions};

/// A request without bytes waits for those with bytes for the request deadline divided by this.
const WAIT_DIVISOR: u32 = 4;

const BEYOND_END: ApiError =
    ApiError::BadParameter { field: "size", expected: "at least offset plus the bytes to add" };

/// A range of a version that a request copies.
struct CopiedRange {
    address: ScrollAddress,
    revision: u64,
    range: Range<u64>,
}

pub async fn show(
    call: &Call<'_>,
    caller: &Caller,
    notes: &Notes,
    address: &ScrollAddress,
) -> Result<Response, ApiError> {
    let upload = Upload::find(call, notes, uploads::named(call, caller, address)?).await?;
    Ok(response::json(StatusCode::OK, &upload.ok_or(FileError::NoUpload)?.state()))
}

pub async fn abandon(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
) -> Result<Response, ApiError> {
    call.app.forward.abandon(&uploads::named(call, caller, address)?, 0).await?;
    Ok(response::text("Abandoned"))
}

pub async fn put(
    call: &Call<'_>,
    caller: &Caller,
    notes: &Notes,
    address: &ScrollAddress,
    body: Incoming,
) -> Result<Response, ApiError> {
    Ok(response::json(StatusCode::OK, &add(call, caller, notes, address, body).await?))
}

/// Adds the body or a range of a version. The size and the quota are checked before the body is
/// read.
async fn add(
    call: &Call<'_>,
    caller: &Caller,
    notes: &Notes,
    address: &ScrollAddress,
    body: Incoming,
) -> Result<UploadState, ApiError> {
    let id = uploads::named(call, caller, address)?;
    let (size, offset) = (size(call, address)?, call.query.number("offset")?.unwrap_or(0));
    let copied = CopiedRange::parse(call.query, &address.phext)?;
    let announced = match &copied {
        Some(copied) => Some(copied.range.end - copied.range.start),
        None => body.size_hint().exact(),
    };
    let end = announced.map_or(size.max(offset), |length| offset.saturating_add(length));
    if end > size {
        return Err(BEYOND_END);
    }
    let Some(CopiedRange { address: source, revision, range }) = copied else {
        let writers = &notes.upload_writers;
        let writer = (announced != Some(0)).then(|| writers.enter(&id));
        if writer.is_some() {
            body.outlast_client();
        } else {
            writers.wait(&id, call.app.options.request_deadline / WAIT_DIVISOR).await;
        }
        let upload = Upload::open(call, caller, notes, address, id, size).await?;
        let is_gzip = body.is_gzip();
        let pieces = body::pieces(call, caller, body, end - offset).map_err(|error| match error {
            ApiError::BodyTooLarge { .. } => BEYOND_END,
            other => other,
        });
        let written = upload.write(offset..end, pieces.boxed()).await;
        if is_gzip && (written == Err(ApiError::DamagedGzip) || written == Err(BEYOND_END)) {
            // gzip's checksum comes last, so wrong bytes may already be stored.
            upload.abandon().await;
        }
        return written.map(|()| upload.state());
    };
    body::refuse(call, caller, body, "omitted with from").await?;
    let version = Download::open(call, caller, &source, Some(At::Revision(revision))).await?;
    exclusions::check_version(call, caller, &version, address)?;
    if range.end > version.scroll.length {
        let expected = "at most the bytes that the version has after from_offset";
        return Err(ApiError::BadParameter { field: "length", expected });
    }
    let upload = Upload::open(call, caller, notes, address, id, size).await?;
    upload.copy(offset, &version, range).await?;
    Ok(upload.state())
}

/// The size of the whole contents, if a text or a file at this address may have it.
fn size(call: &Call<'_>, address: &ScrollAddress) -> Result<u64, ApiError> {
    let expected = "given: the bytes of the whole contents";
    let size = call.query.number("size")?;
    let size = size.ok_or(ApiError::BadParameter { field: "size", expected })?;
    let options = &call.app.options;
    let file_max = if address.coordinate.is_numeric() { 0 } else { options.file_max_bytes };
    let limit = file_max.max(options.scroll_max_bytes);
    if size > limit { Err(ApiError::ScrollTooLarge { limit }) } else { Ok(size) }
}

impl CopiedRange {
    /// `None` if the request has no `from`. `phext` is that of the upload.
    fn parse(query: &Query<'_>, phext: &str) -> Result<Option<Self>, ApiError> {
        let Some(from) = query.get("from") else {
            let mut others = ["from_p", "from_revision", "from_offset", "length"].into_iter();
            return match others.find(|name| query.get(name).is_some()) {
                Some(field) => Err(ApiError::BadParameter { field, expected: "given with from" }),
                None => Ok(None),
            };
        };
        let required = |field: &'static str| {
            let missing = ApiError::BadParameter { field, expected: "given with from" };
            query.number(field).and_then(|number| number.ok_or(missing))
        };
        let phext = query.get("from_p").unwrap_or(phext);
        let phext = PhextName::parse(phext)?.into_string();
        let address = ScrollAddress { phext, coordinate: Coordinate::parse(from)? };
        let start = query.number("from_offset")?.unwrap_or(0);
        let range = start..start.saturating_add(required("length")?);
        Ok(Some(Self { address, revision: required("from_revision")?, range }))
    }
}

const NAME: Parameter = query("upload", STRING, "The name of the upload. Required.");
const STATE: &[Reply] = &[json::<UploadState>(200, "The bytes that the upload has.")];

pub const ADD: Description = Description::new(
    "Begin an upload, or add bytes to it",
    &[
        AT,
        P,
        NAME,
        query("size", NUMBER, "The bytes of the whole contents. Required."),
        query("offset", NUMBER, "The position of the added bytes; 0 if absent."),
        query("from", STRING, "Copy the bytes from a version of this scroll, without a body."),
        query("from_p", STRING, "The phext of `from`; the same phext if absent."),
        query("from_revision", NUMBER, "The revision of that version."),
        query("from_offset", NUMBER, "The position of the bytes in that version; 0 if absent."),
        query("length", NUMBER, "The number of bytes to copy."),
    ],
    STATE,
)
.with_body(Body { content_type: media_type::UNKNOWN, schema: BINARY, required: false })
.without_hash();

pub const SHOW: Description = Description::new("Show an upload", &[AT, P, NAME], STATE);

pub const ABANDON: Description = Description::new(
    "Abandon an upload",
    &[AT, P, NAME],
    &[text("`Abandoned`, also if there was no such upload.")],
);
