//! REST endpoints with a coordinate or a pattern in their path.

pub(crate) mod batch;
pub(crate) mod diff;
pub(crate) mod files;
mod groups;
pub(crate) mod history;
pub(crate) mod identity;
pub(crate) mod list;
pub(crate) mod operations;
pub(crate) mod parts;
pub(crate) mod phexts;
pub(crate) mod ranges;
pub(crate) mod search;
pub(crate) mod touch;
pub(crate) mod uploads;
pub(crate) mod usage;
pub(crate) mod watch;

use std::pin::pin;

use http::StatusCode;
use http::header::{ETAG, HeaderValue, LAST_MODIFIED};
use ranch_api::ranges::RangeReport;
use ranch_proto::Coordinate;
use ranch_proto::schema::Scroll;

use crate::describe::{
    AT, Description, IDEMPOTENCY_KEY, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH,
    IF_UNMODIFIED_SINCE, P, S, SCROLL, STALE, query, reply, text, text_or_json,
};
use crate::forwarding::request::params::path_argument;
use crate::forwarding::{ApiError, Call, Caller};
use crate::front::rest::ranges::{
    CONTINUES, DRY_RUN, ONLY_OPERATION, PROGRESS, RECURSIVE, SKIP_LOST, UNTIL,
};
use crate::http::body::Incoming;
use crate::http::date;
use crate::http::response::{self, Response};
use crate::notes::Notes;
use crate::notes::attributes::{EXECUTABLE, MTIME_MS};
use crate::notes::authors::BY;
use crate::notes::expiry::{self, KEEP_TTL, TTL_S};
use crate::notes::merge::{self, MERGE_BASE};
use crate::notes::past::{self, AS_OF, MOMENT};
use crate::notes::preconditions;
use crate::notes::scrolls::{self, ScrollAddress};

/// The scroll that a path argument and the parameter `p` name.
pub fn address(call: &Call<'_>, argument: &str) -> Result<ScrollAddress, ApiError> {
    decoded_address(call, &path_argument(argument)?)
}

fn decoded_address(call: &Call<'_>, coordinate: &str) -> Result<ScrollAddress, ApiError> {
    let coordinate = Coordinate::parse(coordinate)?;
    Ok(ScrollAddress { phext: scrolls::phext(call.query)?, coordinate })
}

pub async fn write(
    call: &Call<'_>,
    caller: &Caller,
    argument: &str,
    body: Incoming,
) -> Result<Response, ApiError> {
    let address = address(call, argument)?;
    if call.query.get("merge_base").is_some() {
        return Box::pin(merge::respond(call, caller, address, body)).await;
    }
    let text = scrolls::text(call, caller, body).await?;
    scrolls::update(call, caller, address, text).await
}

pub async fn delete(
    call: &Call<'_>,
    caller: &Caller,
    argument: &str,
) -> Result<Response, ApiError> {
    let argument = path_argument(argument)?;
    if ranges::is_recursive(call.query)? {
        return Box::pin(ranges::delete(call, caller, &argument)).await;
    }
    scrolls::delete(call, caller, decoded_address(call, &argument)?).await
}

pub async fn restore(
    call: &Call<'_>,
    caller: &Caller,
    notes: &Notes,
    argument: &str,
) -> Result<Response, ApiError> {
    let argument = path_argument(argument)?;
    if ranges::is_recursive(call.query)? {
        return Box::pin(ranges::restore(call, caller, &argument)).await;
    }
    history::restore(call, caller, notes, decoded_address(call, &argument)?).await
}

pub async fn read(call: &Call<'_>, caller: &Caller, argument: &str) -> Result<Response, ApiError> {
    let address = address(call, argument)?;
    if call.query.get("at").is_some() {
        return Box::pin(history::read(call, caller, address)).await;
    }
    let found = pin!(scrolls::read(call, caller, address.clone())).await?;
    let applied = found.applied;
    let none = || ApiError::NoScroll { coordinate: address.coordinate.to_string(), applied };
    let scroll = found.scroll.ok_or_else(none)?;
    let is_known = |revision, modified_ms| {
        preconditions::is_not_modified(call, caller, &address, revision, modified_ms)
    };
    let Scroll { mut revision, mut modified_ms, mut ttl_ms, .. } = scroll;
    let mut text = None;
    if !is_known(revision, modified_ms).await? {
        let whole = scrolls::whole(call, caller, &address.phext, scroll).await?.ok_or_else(none)?;
        // A long text may have been replaced while it was read.
        let is_replaced = whole.revision != revision;
        (revision, modified_ms, ttl_ms) = (whole.revision, whole.modified_ms, whole.ttl_ms);
        if !(is_replaced && is_known(revision, modified_ms).await?) {
            text = Some(whole.text.unwrap_or_default());
        }
    }
    let mut response =
        text.map_or_else(|| response::empty(StatusCode::NOT_MODIFIED), response::text);
    let headers = response.headers_mut();
    headers.insert(ETAG, preconditions::etag(revision));
    if let Ok(modified) = HeaderValue::from_maybe_shared(date::http(modified_ms)) {
        headers.insert(LAST_MODIFIED, modified);
    }
    expiry::add_header(&mut response, ttl_ms);
    response::mark_stale(&mut response, applied);
    Ok(response)
}

pub const READ: Description = Description::new(
    "Read a scroll",
    &[AT, P, AS_OF, IF_NONE_MATCH, STALE, IF_MATCH, IF_MODIFIED_SINCE, IF_UNMODIFIED_SINCE],
    &[text("The text."), reply(304, &[], "The scroll still has this revision.")],
)
.with_hash();

pub const WRITE: Description = Description::new(
    "Replace a scroll",
    &[
        AT,
        P,
        S,
        MERGE_BASE,
        TTL_S,
        KEEP_TTL,
        MTIME_MS,
        EXECUTABLE,
        IDEMPOTENCY_KEY,
        IF_MATCH,
        IF_NONE_MATCH,
    ],
    &[text("`Updated N bytes`.")],
)
.with_body(SCROLL);

pub const DELETE: Description = Description::new(
    "Delete a scroll, or all that match a pattern",
    &[
        AT,
        P,
        RECURSIVE,
        ranges::ERASE_TOO,
        DRY_RUN,
        PROGRESS,
        IDEMPOTENCY_KEY,
        IF_MATCH,
        IF_NONE_MATCH,
    ],
    &[text_or_json::<RangeReport>("`Removed N bytes`; JSON if recursive."), CONTINUES],
);

pub const RESTORE: Description = Description::new(
    "Write an earlier version of a scroll again, or put back all that match a pattern",
    &[
        AT,
        P,
        query("at", MOMENT, "The revision, time or age that is restored."),
        TTL_S,
        KEEP_TTL,
        RECURSIVE,
        DRY_RUN,
        PROGRESS,
        SKIP_LOST,
        UNTIL,
        ONLY_OPERATION,
        BY,
        IDEMPOTENCY_KEY,
        IF_MATCH,
        IF_NONE_MATCH,
    ],
    &[text_or_json::<RangeReport>("`Restored N bytes`; JSON if recursive."), CONTINUES],
);
