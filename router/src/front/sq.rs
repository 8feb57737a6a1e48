//! SQ's endpoints for single scrolls, with the exact texts of SQ 0.6.

pub(crate) mod coordinate_for_text;
mod error;
pub(crate) mod whole;

use bytes::Bytes;
use http::StatusCode;
use ranch_proto::schema::{Profile, op::Kind};
use serde::Serialize;
use utoipa::ToSchema;

use crate::describe::{
    self, C, Description, IDEMPOTENCY_KEY, IF_MATCH, IF_NONE_MATCH, P, Parameter, S, SCROLL, STALE,
    query, text,
};
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::body::Incoming;
use crate::http::negotiate;
use crate::http::response::{self, Response};
use crate::notes::error::{HistoryError, OperationError};
use crate::notes::expiry::{self, KEEP_TTL, TTL_S};
use crate::notes::scrolls::{self, Change, ScrollAddress};
use crate::notes::{history, past};

#[derive(Serialize, ToSchema)]
struct Version {
    version: &'static str,
}

const ROUTER_VERSION: &str = env!("CARGO_PKG_VERSION");

pub fn version(call: &Call<'_>) -> Response {
    if negotiate::admits_json(call.headers) {
        response::json(StatusCode::OK, &Version { version: ROUTER_VERSION })
    } else {
        response::text(ROUTER_VERSION)
    }
}

/// Confirms that a phext is loaded. Here, all phexts always are.
pub fn load(call: &Call<'_>) -> Result<Response, ApiError> {
    let phext = scrolls::phext(call.query)?;
    Ok(response::text(format!("Loaded {phext}.phext")))
}

pub async fn select(call: &Call<'_>, caller: &Caller) -> Result<Response, ApiError> {
    let address = ScrollAddress::of_query(call.query)?;
    if call.query.get("at").is_some_and(|at| !at.is_empty()) {
        return Box::pin(select_earlier(call, caller, address)).await;
    }
    let printed = (caller.profile == Profile::Memory).then(|| address.coordinate.to_string());
    let phext = address.phext.clone();
    let found = scrolls::read(call, caller, address).await?;
    let whole = match found.scroll {
        Some(scroll) => scrolls::whole(call, caller, &phext, scroll).await?,
        None => None,
    };
    let ttl_ms = whole.as_ref().map_or(0, |whole| whole.ttl_ms);
    let text = match (whole, printed) {
        (Some(whole), _) => whole.text.unwrap_or_default(),
        (None, Some(coordinate)) => {
            return Err(ApiError::NoScroll { coordinate, applied: found.applied });
        }
        (None, None) => Bytes::new(),
    };
    let mut response = response::text(text);
    expiry::add_header(&mut response, ttl_ms);
    response::mark_stale(&mut response, found.applied);
    Ok(response)
}

/// Appends to a scroll. With the profile `memory`, replaces it.
pub async fn insert(
    call: &Call<'_>,
    caller: &Caller,
    body: Incoming,
) -> Result<Response, ApiError> {
    let address = ScrollAddress::of_query(call.query)?;
    let new_line = call.query.flag("new_line")?;
    let text = scrolls::text(call, caller, body).await?;
    // A client that adds a line never means to replace the text.
    let kind = if caller.profile == Profile::Sq || new_line { Kind::Append } else { Kind::Write };
    let length = text.len();
    let sentence = |_| format!("Inserted {length} bytes");
    let change = Change { new_line, ..Change::new(kind, text) };
    scrolls::change(call, caller, address, change, sentence).await
}

pub async fn update(
    call: &Call<'_>,
    caller: &Caller,
    body: Incoming,
) -> Result<Response, ApiError> {
    let address = ScrollAddress::of_query(call.query)?;
    let text = scrolls::text(call, caller, body).await?;
    scrolls::update(call, caller, address, text).await
}

pub async fn delete(call: &Call<'_>, caller: &Caller) -> Result<Response, ApiError> {
    scrolls::delete(call, caller, ScrollAddress::of_query(call.query)?).await
}

/// `select?at=`: what a `select` would have returned then.
async fn select_earlier(
    call: &Call<'_>,
    caller: &Caller,
    address: ScrollAddress,
) -> Result<Response, ApiError> {
    match history::find(call, caller, &address, false).await {
        Err(error)
            if caller.profile == Profile::Sq
                && matches!(error.part(), Some(HistoryError::NoVersion { .. })) =>
        {
            Ok(response::text(""))
        }
        found => Ok(response::text(found?.text)),
    }
}

const NEW_LINE: Parameter = query(
    "new_line",
    describe::FLAG,
    "Add a line break first, unless the scroll is empty or ends with one.",
);

pub const VERSION: Description = Description::new(
    "Show the version",
    &[],
    &[text("JSON if `Accept` allows it.").or_json::<Version>()],
);

pub const LOAD: Description =
    Description::new("Confirm that a phext is loaded", &[P], &[text("`Loaded P.phext`.")]);

pub const SELECT: Description = Description::new(
    "Read a scroll; empty if there is none",
    &[P, C, past::AS_OF, STALE],
    &[text("The text.")],
)
.with_hash();

pub const INSERT: Description = Description::new(
    "Append to a scroll",
    &[P, C, S, NEW_LINE, TTL_S, KEEP_TTL, IDEMPOTENCY_KEY, IF_MATCH, IF_NONE_MATCH],
    &[text("`Inserted N bytes`.")],
)
.with_body(SCROLL);

pub const UPDATE: Description = Description::new(
    "Replace a scroll",
    &[P, C, S, TTL_S, KEEP_TTL, IDEMPOTENCY_KEY, IF_MATCH, IF_NONE_MATCH],
    &[text("`Updated N bytes`.")],
)
.with_body(SCROLL);

pub const DELETE: Description = Description::new(
    "Delete a scroll",
    &[P, C, IDEMPOTENCY_KEY, IF_MATCH, IF_NONE_MATCH],
    &[text("`Removed N bytes`.")],
)
.with_mistake("recursive", || OperationError::NoPattern.into());

pub const WHERE: Description = Description::new(
    "Calculate a coordinate from a text",
    &[
        P,
        S,
        query(
            "algo",
            r#"{"type": "string", "enum":["xor","checksum"]}"#,
            "The algorithm (default: `xor`).",
        ),
        query("limit", describe::NUMBER, "For `xor`: minimum bytes of a scroll (default: 100)."),
    ],
    &[text("`Calculated coordinate C for input (algo=A, limit=N).`")],
)
.with_body(SCROLL);
