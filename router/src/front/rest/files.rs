//! `files/{c}`: downloads and uploads of any bytes.

use futures_util::{StreamExt, TryStreamExt, stream};
use http::header::{
    ACCEPT_RANGES, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_SECURITY_POLICY,
    CONTENT_TYPE, ETAG, HeaderMap, HeaderName, HeaderValue, LAST_MODIFIED, X_CONTENT_TYPE_OPTIONS,
};
use http::{Method, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ranch_proto::hex;
use ranch_proto::media_type::{self, ScrollType};
use ranch_proto::schema::op::Kind;

use crate::describe::{
    self, AT, BINARY, Body, Description, IDEMPOTENCY_KEY, IF_MATCH, IF_MODIFIED_SINCE,
    IF_NONE_MATCH, IF_UNMODIFIED_SINCE, P, S, STALE, header, query, reply, text,
};
use crate::forwarding::request::body;
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::body::Incoming;
use crate::http::date;
use crate::http::range::{self, Requested};
use crate::http::response::{self, BodyError, Response, ResponseBody};
use crate::notes::Notes;
use crate::notes::attributes::{self, EXECUTABLE, MTIME_MS};
use crate::notes::error::FileError;
use crate::notes::expiry::{self, KEEP_TTL, TTL_S};
use crate::notes::files::{self, Download};
use crate::notes::past::{self, AS_OF};
use crate::notes::preconditions;
use crate::notes::scrolls::{self, Change, REVISION, ScrollAddress};
use crate::notes::uploads::{self, Upload};
use crate::notes::version_info;

/// The headers of every download. If a browser shows it anyway, the sandbox gives it an origin of
/// its own and no scripts. Pages of other origins cannot embed it without CORS.
const FIXED_HEADERS: [(HeaderName, &str); 4] = [
    (CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'; media-src 'self'"),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    (ACCEPT_RANGES, "bytes"),
];
/// The media types that a browser may show instead of saving them. None of them has scripts.
const INLINE: [&str; 6] =
    ["image/avif", "image/gif", "image/jpeg", "image/png", "image/webp", "text/plain"];
/// Content types that clients send when their user has named none.
const UNSPECIFIC: [&str; 2] = [media_type::UNKNOWN, "application/x-www-form-urlencoded"];
/// The parameters that identify a commit under its idempotency key, instead of its contents.
const COMMIT_PARAMETERS: [&str; 5] = ["upload", "hash", "media_type", "mtime_ms", "executable"];
/// Characters that are encoded in a file name (RFC 8187).
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');

/// Stores the body, or else the contents of an upload.
pub async fn store(
    call: &Call<'_>,
    caller: &Caller,
    notes: &Notes,
    address: ScrollAddress,
    body: Incoming,
) -> Result<Response, ApiError> {
    if call.query.get("upload").is_some() {
        commit(call, caller, notes, &address, body).await
    } else {
        upload(call, caller, address, body).await
    }
}

/// Stores the body of the request.
async fn upload(
    call: &Call<'_>,
    caller: &Caller,
    address: ScrollAddress,
    body: Incoming,
) -> Result<Response, ApiError> {
    if call.query.get("hash").is_some() {
        return Err(ApiError::BadParameter { field: "hash", expected: "given with upload" });
    }
    let (given, attributes) = (given_type(call)?, attributes::of_query(call)?);
    let bytes = scrolls::contents(call, caller, body).await?;
    let (length, checked) = (bytes.len(), bytes.clone());
    let is_text = move || media_type::is_text(&checked);
    let media_type =
        if given.is_none() && call.app.budget.compute(caller.owner(), length, is_text).await? {
            None
        } else {
            Some(file_type(call, &address, given, length as u64)?)
        };
    let scroll_type = media_type.as_deref().map_or(ScrollType::Text, ScrollType::File);
    let change = Change { scroll_type, attributes, ..Change::new(Kind::Write, bytes) };
    scrolls::change(call, caller, address, change, |_| updated(length as u64)).await
}

/// Stores the contents of a complete upload.
async fn commit(
    call: &Call<'_>,
    caller: &Caller,
    notes: &Notes,
    address: &ScrollAddress,
    body: Incoming,
) -> Result<Response, ApiError> {
    let id = uploads::named(call, caller, address)?;
    let (given, attributes) = (given_type(call)?, attributes::of_query(call)?);
    let expected = expected_hash(call)?;
    if call.query.get("s").is_some() {
        return Err(ApiError::BadParameter { field: "s", expected: "omitted with upload" });
    }
    body::refuse(call, caller, body, "omitted with upload; send the bytes to uploads/").await?;
    let reference = COMMIT_PARAMETERS.map(|name| call.query.get(name).unwrap_or("-")).join("\n");
    let committed = async {
        let upload = Upload::find(call, notes, id).await?.ok_or(FileError::UploadEnded)?;
        let digest = upload.digest().await?;
        let (hash, length) = (digest.hash(), upload.length());
        if expected.is_some_and(|expected| hash != expected) {
            upload.abandon().await;
            return Err(FileError::UploadHash { found: hex::encode(&hash) }.into());
        }
        let is_text =
            given.is_none() && digest.is_text() && length <= call.app.options.scroll_max_bytes;
        let media_type = (!is_text).then(|| file_type(call, address, given, length)).transpose()?;
        let change = Change {
            scroll_type: media_type.as_deref().map_or(ScrollType::Text, ScrollType::File),
            attributes,
            uploaded: Some(Box::new(upload.contents(hash))),
            reference: Some(&reference),
            ..Change::new(Kind::Write, digest.text())
        };
        scrolls::change(call, caller, address.clone(), change, updated).await
    };
    match committed.await {
        Err(gone)
            if matches!(
                gone.part(),
                Some(FileError::UploadEnded | FileError::UploadIncomplete { .. })
            ) =>
        {
            scrolls::repeat(call, caller, address, &reference, gone, updated).await
        }
        outcome => outcome,
    }
}

fn updated(length: u64) -> String {
    format!("Updated {length} bytes")
}

/// The XXH3-128 that the client expects its upload to have.
fn expected_hash(call: &Call<'_>) -> Result<Option<Vec<u8>>, ApiError> {
    let Some(given) = call.query.get("hash") else { return Ok(None) };
    let hash = hex::decode(given).filter(|hash| hash.len() == size_of::<u128>());
    let expected = "the XXH3-128 of the contents, in 32 hexadecimal digits";
    hash.map(Some).ok_or(ApiError::BadParameter { field: "hash", expected })
}

/// The media type in the parameter `media_type`. Without it, a form is refused.
fn given_type(call: &Call<'_>) -> Result<Option<String>, ApiError> {
    if let Some(given) = call.query.get("media_type") {
        return files::parse_type("media_type", given).map(Some);
    }
    let is_form = |declared: String| media_type::essence(&declared) == "multipart/form-data";
    if declared_type(call.headers).is_ok_and(|declared| declared.is_some_and(is_form)) {
        let expected = "the type of the file: send its bytes as the body, not in a form";
        return Err(ApiError::BadParameter { field: "Content-Type", expected });
    }
    Ok(None)
}

/// The media type of a new file, if a file of this length may be stored at the address.
fn file_type(
    call: &Call<'_>,
    address: &ScrollAddress,
    given: Option<String>,
    length: u64,
) -> Result<String, ApiError> {
    let given = if given.is_some() { given } else { declared_type(call.headers)? };
    let media_type = files::type_at(&address.coordinate, given)?;
    files::check_size(length, call.app.options.file_max_bytes)?;
    Ok(media_type)
}

/// The media type in `Content-Type`, if it says anything about the contents.
fn declared_type(headers: &HeaderMap) -> Result<Option<String>, ApiError> {
    let Some(value) = headers.get(CONTENT_TYPE).filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    let declared = files::parse_type("Content-Type", value.to_str().unwrap_or_default())?;
    Ok(Some(declared).filter(|declared| !UNSPECIFIC.contains(&media_type::essence(declared))))
}

pub async fn download(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
) -> Result<Response, ApiError> {
    let at = match call.query.get("at") {
        Some(at) => Some(past::parse(call, caller, "at", at).await?),
        None => None,
    };
    let found = Download::open(call, caller, address, at).await?;
    let (revision, length) = (found.scroll.revision, found.scroll.length);
    let modified_ms = found.scroll.modified_ms;
    let is_known =
        preconditions::is_not_modified(call, caller, address, revision, modified_ms).await?;
    let mut response = describe_version(&found, &address.coordinate.name());
    if is_known {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        return Ok(response);
    }
    let requested = match *call.method {
        Method::GET => range::requested(call.headers, length, &preconditions::etag(revision)),
        _ => Requested::All,
    };
    let range = match requested {
        Requested::All => 0..length,
        Requested::Unsatisfiable => return Err(FileError::RangeBeyondEnd { length }.into()),
        Requested::Part(range) => {
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
            let sent = format!("bytes {}-{}/{length}", range.start, range.end - 1);
            insert(response.headers_mut(), CONTENT_RANGE, sent);
            range
        }
    };
    response.headers_mut().insert(CONTENT_LENGTH, (range.end - range.start).into());
    *response.body_mut() = if let Some(all) = found.small() {
        all.slice(range.start as usize..range.end as usize).into()
    } else if call.method == Method::HEAD {
        ResponseBody::from(stream::empty().boxed())
    } else {
        found.read(range).await?.map_err(BodyError::from).boxed().into()
    };
    Ok(response)
}

/// A response with the headers of a version, and no body yet.
fn describe_version(found: &Download, path: &str) -> Response {
    let scroll = &found.scroll;
    let content_type = match media_type::of_path(path).unwrap_or("text/plain") {
        _ if scroll.is_file() => scroll.media_type.clone(),
        text if text.starts_with("text/") => format!("{text}; charset=utf-8"),
        other => other.to_owned(),
    };
    let is_inline = INLINE.contains(&media_type::essence(&content_type));
    let name = utf8_percent_encode(path.rsplit('/').next().unwrap_or_default(), ENCODED);
    let disposition = if is_inline { "inline" } else { "attachment" };
    let mut response = response::empty(StatusCode::OK);
    let headers = response.headers_mut();
    headers.extend(FIXED_HEADERS.map(|(name, value)| (name, HeaderValue::from_static(value))));
    insert(headers, CONTENT_TYPE, content_type);
    insert(headers, CONTENT_DISPOSITION, format!("{disposition}; filename*=UTF-8''{name}"));
    headers.insert(ETAG, preconditions::etag(scroll.revision));
    headers.insert(REVISION, scroll.revision.into());
    if let Ok(modified) = HeaderValue::from_maybe_shared(date::http(scroll.modified_ms)) {
        headers.insert(LAST_MODIFIED, modified);
    }
    version_info::add_headers(headers, scroll);
    files::add_header(&mut response, scroll.scroll_type());
    expiry::add_header(&mut response, scroll.ttl_ms);
    response::mark_stale(&mut response, found.applied);
    response
}

/// Sets a header whose value is printable ASCII.
fn insert(headers: &mut HeaderMap, name: HeaderName, value: String) {
    headers.extend(HeaderValue::try_from(value).map(|value| (name, value)));
}

const BYTES: &[(&str, &str)] = &[(media_type::UNKNOWN, BINARY), ("*/*", BINARY)];

pub const DOWNLOAD: Description = Description::new(
    "Download a file or a text",
    &[
        AT,
        P,
        AS_OF,
        IF_MATCH,
        IF_NONE_MATCH,
        IF_MODIFIED_SINCE,
        IF_UNMODIFIED_SINCE,
        header("Range", "One range of bytes, such as `bytes=0-1023`."),
        header("If-Range", "The `ETag` that the scroll must have for `Range` to apply."),
        STALE,
    ],
    &[
        reply(200, BYTES, "The bytes, with their media type."),
        reply(206, BYTES, "The requested range."),
        reply(304, &[], "The scroll still has this revision."),
    ],
)
.with_hash();

pub const STORE: Description = Description::new(
    "Store any bytes: as a text if they are one, otherwise as a file",
    &[
        AT,
        P,
        S,
        query("media_type", describe::STRING, "Store a file of this type, whatever the bytes."),
        query("upload", describe::STRING, "Store the bytes of this upload instead of a body."),
        query("hash", describe::STRING, "With `upload`: the XXH3-128 that its bytes must have."),
        MTIME_MS,
        EXECUTABLE,
        TTL_S,
        KEEP_TTL,
        IDEMPOTENCY_KEY,
        IF_MATCH,
        IF_NONE_MATCH,
    ],
    &[text("`Updated N bytes`.")],
)
.with_body(Body { content_type: media_type::UNKNOWN, schema: BINARY, required: false });
