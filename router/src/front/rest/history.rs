//! `history/{c}`, `read/{c}?at=` and `restore/{c}?at=`.

use bytes::Bytes;
use http::StatusCode;
use http::header::{ETAG, HeaderValue, LAST_MODIFIED};
use ranch_api::history::History;
use ranch_proto::ScrollType;
use ranch_proto::schema::{Attributes, op::Kind};

use crate::describe::{AT, Description, NUMBER, P, json, query};
use crate::forwarding::forward::{ForwardError, text_of_upload};
use crate::forwarding::response::output::Output;
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::response::{self, JSON, Response};
use crate::http::{SMALL_BYTES, date};
use crate::notes::Notes;
use crate::notes::error::{FileError, HistoryError};
use crate::notes::files::Download;
use crate::notes::history::{self, CompleteVersion, VERSIONS_MAX};
use crate::notes::scrolls::{self, Change, REVISION, ScrollAddress};
use crate::notes::source::Source;
use crate::notes::uploads::Upload;
use crate::notes::version_info;
use crate::notes::{exclusions, past, preconditions};

/// Maximum versions in a response.
const LISTED_MAX: u64 = 10_000;
/// Size from which a response takes no further page of versions, in bytes.
const LISTED_BYTES: usize = 1 << 20;

/// Lists the versions of a scroll and its deletions, newest first. The route reserves memory for
/// one page of the shard, and further pages follow only if there is spare memory.
pub async fn history(
    call: &Call<'_>,
    caller: &Caller,
    address: ScrollAddress,
) -> Result<Response, ApiError> {
    let mut left = call.query.number("limit")?.unwrap_or(LISTED_MAX).min(LISTED_MAX);
    if left == 0 {
        return Err(ApiError::BadParameter { field: "limit", expected: "at least 1" });
    }
    let mut before = call.query.number("after")?.unwrap_or(0);
    let (mut out, mut separator, mut memory) = (Output::default(), "", None);
    out.extend_from_slice(br#"{"results":["#);
    let next = loop {
        let limit = left.min(VERSIONS_MAX) as u32;
        let page = history::list(call, caller, &address, before, limit).await?;
        for change in &page.versions {
            out.extend_from_slice(std::mem::replace(&mut separator, ",").as_bytes());
            out.json(&history::described(call, caller, change))?;
        }
        let Some(last) = page.versions.last().filter(|_| page.more) else { break None };
        (before, left) = (last.revision, left - page.versions.len() as u64);
        let reserve = || call.app.budget.try_text(caller.owner(), 2 * LISTED_BYTES as u64);
        let has_room = left > 0 && out.size() < LISTED_BYTES;
        memory = memory.or_else(|| has_room.then(reserve)?);
        if !has_room || memory.is_none() {
            break Some(before.to_string());
        }
    };
    out.extend_from_slice(format!(r#"],"next":{}}}"#, serde_json::json!(next)).as_bytes());
    let mut response = out.into_response(JSON);
    if let Some(memory) = memory {
        response.body_mut().hold(memory);
    }
    Ok(response)
}

/// Reads an earlier version of a scroll.
pub async fn read(
    call: &Call<'_>,
    caller: &Caller,
    address: ScrollAddress,
) -> Result<Response, ApiError> {
    let CompleteVersion { version, text } = history::find(call, caller, &address, true).await?;
    let (revision, modified_ms) = (version.revision, version.modified_ms);
    let is_known = preconditions::is_not_modified(call, caller, &address, revision, modified_ms);
    let mut response = if is_known.await? {
        response::empty(StatusCode::NOT_MODIFIED)
    } else {
        response::text(text)
    };
    let headers = response.headers_mut();
    headers.insert(REVISION, HeaderValue::from(revision));
    headers.insert(ETAG, preconditions::etag(revision));
    if let Ok(modified) = HeaderValue::from_maybe_shared(date::http(modified_ms)) {
        headers.insert(LAST_MODIFIED, modified);
    }
    Ok(response)
}

/// Writes an earlier version of a scroll again, as a new revision with the same attributes. Long
/// contents are not copied: an upload refers to their parts.
pub async fn restore(
    call: &Call<'_>,
    caller: &Caller,
    notes: &Notes,
    address: ScrollAddress,
) -> Result<Response, ApiError> {
    let moment = call.query.get("at").unwrap_or_default();
    match write_again(call, caller, notes, &address, moment).await {
        // The first attempt of a retry may itself have pushed the version out of the history.
        Err(gone)
            if gone.part::<HistoryError>().is_some()
                || gone == ApiError::Forward(ForwardError::HistoryDropped) =>
        {
            scrolls::repeat(call, caller, &address, moment, gone, restored).await
        }
        // The client knows nothing about this upload.
        Err(error) if matches!(error.part(), Some(FileError::UploadEnded)) => {
            Err(ForwardError::Unavailable.into())
        }
        outcome => outcome,
    }
}

/// `moment` is `at` as the client gave it.
async fn write_again(
    call: &Call<'_>,
    caller: &Caller,
    notes: &Notes,
    address: &ScrollAddress,
    moment: &str,
) -> Result<Response, ApiError> {
    let at = past::parse(call, caller, "at", moment).await?;
    past::check_restorable(at)?;
    let first = history::part(call, caller, address, at, 0).await?;
    let media_type = first.version.media_type().map(str::to_owned);
    // The scroll may have been moved from a path to a numeric coordinate.
    if media_type.is_some() && address.coordinate.is_numeric() {
        return Err(FileError::FileAtCoordinate.into());
    }
    let is_own = first.address == *address;
    if !is_own {
        let version = Download::of_version(Source::new(call, caller)?, first.clone());
        exclusions::check_version(call, caller, &version, address)?;
    }
    let earlier = version_info::attributes(&first.version);
    // A write without the flag would keep that of the current version.
    let attributes = Attributes { executable: Some(earlier.executable()), ..earlier };
    let change = Change {
        scroll_type: media_type.as_deref().map_or(ScrollType::Text, ScrollType::File),
        attributes: Some(attributes),
        reference: Some(moment),
        reverts_to: if is_own { first.version.revision } else { 0 },
        ..Change::new(Kind::Write, Bytes::new())
    };
    let length = first.version.length;
    if length <= SMALL_BYTES {
        let text = history::complete(call, caller, first).await?.text;
        let change = Change { text, ..change };
        return scrolls::change(call, caller, address.clone(), change, restored).await;
    }
    let text = text_of_upload(&first.text, length);
    let version = Download::of_version(Source::new(call, caller)?.with_files(), first);
    let upload = Upload::temporary(call, caller, notes, length).await?;
    let written = async {
        upload.copy(0, &version, 0..length).await?;
        let known = version.scroll.hash.clone();
        let hash = if known.is_empty() { upload.digest().await?.hash() } else { known };
        let change = Change { text, uploaded: Some(Box::new(upload.contents(hash))), ..change };
        scrolls::change(call, caller, address.clone(), change, restored).await
    };
    let outcome = written.await;
    if outcome.is_err() || scrolls::has_idempotency_key(call) {
        upload.abandon().await;
    }
    outcome
}

fn restored(length: u64) -> String {
    format!("Restored {length} bytes")
}

pub const LIST: Description = Description::new(
    "List the versions of a scroll",
    &[
        AT,
        P,
        query("limit", NUMBER, "Maximum versions, up to 10000. A page may end earlier."),
        query("after", NUMBER, "Continue after this revision."),
    ],
    &[json::<History>(200, "Versions and deletions, newest first.")],
);
