//! `list/{prefix}`: the coordinates that match a pattern, as lines or as JSON, optionally with
//! sizes, revisions and times.

use ranch_api::changes::ChangeCause;
use ranch_proto::schema::get_version::At;
use ranch_proto::schema::{ScanScrolls, Scroll};
use ranch_proto::{Coordinate, Pattern};
use serde::Serialize;
use utoipa::ToSchema;

use crate::describe::{
    ACCEPT_JSON, Description, FLAG, NUMBER, P, Parameter, Reply, STALE, STRING, argument, query,
    text,
};
use crate::forwarding::response::output::Output;
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::front::rest::groups;
use crate::http::response::{JSON, Response, TEXT};
use crate::http::{date, negotiate};
use crate::notes::pages;
use crate::notes::past::AS_OF;
use crate::notes::scrolls;
use crate::notes::source::Source;
use crate::notes::version_info;
use crate::notes::{expiry, past};

/// `limit` ends the list early, `after` continues after a coordinate.
pub async fn respond(call: &Call<'_>, caller: &Caller, prefix: &str) -> Result<Response, ApiError> {
    let pattern = Pattern::parse(prefix)?;
    let after = call.query.get("after").map(Coordinate::parse).transpose()?;
    let deleted = call.query.flag("deleted")?;
    if call.query.get("group").is_some() {
        if deleted {
            return Err(ApiError::BadParameter {
                field: "deleted",
                expected: "omitted with group",
            });
        }
        let after = after.map(|coordinate| coordinate.to_key());
        return groups::respond(call, caller, pattern, after.unwrap_or_default()).await;
    }
    let long = call.query.flag("long")?;
    let scan = ScanScrolls {
        with_details: long,
        phext: scrolls::phext(call.query)?,
        after: after.map_or_default(|coordinate| coordinate.to_key()).into(),
        pattern: pattern.to_wire(),
        deleted,
        hashes: Some(call.query.flag("hashes")?),
        ..ScanScrolls::default()
    };
    let (source, after_ms) = if deleted {
        deleted_since(call, caller).await?
    } else {
        (Source::as_of(call, caller).await?, None)
    };
    // Otherwise, a scan for hashes would omit files.
    let pages =
        source.clone().with_files().pages(scan, call.query.number("limit")?).after_time(after_ms);
    let mut response = if negotiate::asks_for_json(call.headers) {
        let tail = |_, next| format!(r#"],"next":{}}}"#, serde_json::json!(next));
        pages::respond(pages, JSON, r#"{"results":["#.to_owned(), item, tail).await?
    } else {
        let line = move |scroll: &Scroll, coordinate: String, out: &mut Output| {
            out.extend_from_slice(coordinate.as_bytes());
            if long {
                out.extend_from_slice(details(scroll).as_bytes());
            }
            out.push(b'\n');
            Ok(())
        };
        pages::respond(pages, TEXT, String::new(), line, |_, _| String::new()).await?
    };
    if let Some(revision) = source.at() {
        response.headers_mut().insert(scrolls::REVISION, revision.into());
    }
    Ok(response)
}

/// The reader for the deletions after the moment in `at`. Protected deletions can precede the start
/// of the history, where a time has no revision. Such a time is returned as a filter.
async fn deleted_since(
    call: &Call<'_>,
    caller: &Caller,
) -> Result<(Source, Option<u64>), ApiError> {
    let source = Source::new(call, caller)?;
    let Some(moment) = past::moment(call, caller).await? else { return Ok((source, None)) };
    Ok(match (source.resolve(moment).await?, moment) {
        (Some(revision), _) | (None, At::Revision(revision)) => (source.pinned(revision), None),
        (None, At::TimeMs(time_ms)) => (source.pinned(0), Some(time_ms)),
    })
}

/// What the long form adds to a line: the size, the revision and the time of the last change, and
/// the seconds left if the scroll expires.
fn details(scroll: &Scroll) -> String {
    let modified = date::rfc3339(scroll.modified_ms);
    let ttl = expiry::ttl_s(scroll.ttl_ms).map_or_default(|seconds| format!("\t{seconds}"));
    format!("\t{}\t{}\t{modified}{ttl}", scroll.length, scroll.revision)
}

#[derive(Serialize, ToSchema)]
struct Item<'a> {
    coordinate: String,
    bytes: u64,
    /// The same as `bytes`.
    size: u64,
    revision: u64,
    modified: String,
    /// Present for a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    media_type: Option<&'a str>,
    /// The XXH3-128 of the contents in hexadecimal, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    hash: Option<String>,
    /// The time of modification that the writer has stated, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    mtime_ms: Option<i64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    executable: bool,
    /// Seconds until the scroll expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    ttl_s: Option<u64>,
    /// Why the scroll is gone, in a list of deleted scrolls.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    cause: Option<ChangeCause>,
}

#[derive(ToSchema)]
#[expect(dead_code, reason = "the response is streamed, one element at a time")]
pub(super) struct ListResponse<'a> {
    results: Vec<Entry<'a>>,
    #[schema(required)]
    next: Option<String>,
}

/// A scroll, or with `group` the scrolls of a group.
#[derive(ToSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "a response has only one kind of element")]
enum Entry<'a> {
    Scroll(Item<'a>),
    Group(groups::Group<'a>),
}

fn item(scroll: &Scroll, coordinate: String, out: &mut Output) -> Result<(), ForwardError> {
    let attributes = scroll.attributes.unwrap_or_default();
    out.json(&Item {
        coordinate,
        bytes: scroll.length,
        size: scroll.length,
        revision: scroll.revision,
        modified: date::rfc3339(scroll.modified_ms),
        media_type: scroll.scroll_type().media_type(),
        hash: version_info::printed_hash(&scroll.hash),
        mtime_ms: attributes.mtime_ms,
        executable: attributes.executable(),
        ttl_s: expiry::ttl_s(scroll.ttl_ms),
        cause: ChangeCause::new(scroll.cause()),
    })
}

const LISTED: &[Reply] = &[text("One coordinate a line, or JSON if requested or with `group`.")
    .or_json::<ListResponse<'_>>()];
const LONG: Parameter =
    query("long", FLAG, "Include sizes, revisions and times, and with `at` also TTLs.");
const HASHES: Parameter =
    query("hashes", FLAG, "Also compute the hashes of texts that were appended to.");
const GROUP: Parameter = query(
    "group",
    r#"{"type": "integer", "enum": [3, 6, 9]}"#,
    "Count scrolls by this many components, and paths by folder.",
);
const LIMIT: Parameter = query("limit", NUMBER, "Maximum coordinates or groups.");
const AFTER: Parameter = query("after", STRING, "Continue after this coordinate.");
const DELETED: Parameter =
    query("deleted", FLAG, "List the scrolls that were deleted, after `at` if given.");
const PREFIX: Parameter =
    argument("prefix", STRING, "A pattern: `1.5.*/3.7.3/*`, `2.1`, `notes/`.");

pub const ALL: Description = Description::new(
    "List all coordinates",
    &[P, LONG, HASHES, GROUP, LIMIT, AFTER, AS_OF, DELETED, STALE, ACCEPT_JSON],
    LISTED,
);

pub const MATCHING: Description = Description::new(
    "List the coordinates that match a pattern",
    &[PREFIX, P, LONG, HASHES, GROUP, LIMIT, AFTER, AS_OF, DELETED, STALE, ACCEPT_JSON],
    LISTED,
);
