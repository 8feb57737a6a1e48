//! REST endpoints with a coordinate or a pattern in their path.

use http::StatusCode;
use http::header::{ETAG, HeaderValue, LAST_MODIFIED};
use ranch_proto::{Coordinate, Shards};

use crate::api::describe::{
    self, AT, HttpMethod, IDEMPOTENCY_KEY, IF_MATCH, IF_NONE_MATCH, Operation, P, Parameter, Reply,
    S, SCROLL, STALE, argument, json, operation, query, reply, text,
};
use crate::api::expiry::{self, KEEP_TTL, TTL_S};
use crate::api::scrolls::{self, ScrollAddress};
use crate::api::{Call, Methods, list, sq, versions};
use crate::auth::Caller;
use crate::error::ApiError;
use crate::http::body::Incoming;
use crate::http::params::{self, path_argument};
use crate::http::response::{self, Response};
use crate::http::{date, preconditions};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// Reads a scroll.
    Read,
    /// Replaces a scroll.
    Write,
    /// Lists the coordinates that match a pattern.
    List,
    /// Removes a scroll.
    Delete,
    /// Lists the versions of a scroll.
    History,
    /// Writes an earlier version of a scroll again.
    Restore,
    /// Sets the expiry of a scroll.
    Touch,
}

impl Endpoint {
    pub fn find(name: &str) -> Option<Self> {
        Some(match name {
            "read" => Self::Read,
            "write" => Self::Write,
            "list" => Self::List,
            "delete" => Self::Delete,
            "history" => Self::History,
            "restore" => Self::Restore,
            "touch" => Self::Touch,
            _ => return None,
        })
    }

    pub fn methods(self) -> Methods {
        match self {
            Self::Read | Self::List | Self::History => Methods::READ,
            Self::Write => Methods::PUT,
            Self::Delete => Methods::DELETE,
            Self::Restore | Self::Touch => Methods::POST,
        }
    }

    /// Whether errors are in JSON, and unknown parameters of a read are refused. Requests of the
    /// released API are lenient.
    pub fn is_strict(self, query: Option<&str>) -> bool {
        match self {
            Self::Read => params::is_given(query, "at"),
            Self::List => params::is_given(query, "group"),
            Self::Write | Self::Delete => false,
            Self::History | Self::Restore | Self::Touch => true,
        }
    }
}

pub async fn respond<S: Shards>(
    call: &Call<'_, S>,
    caller: &Caller,
    endpoint: Endpoint,
    argument: &str,
    body: Incoming,
) -> Result<Response, ApiError> {
    let argument = path_argument(argument)?;
    if endpoint == Endpoint::List {
        return Box::pin(list::respond(call, caller, &argument)).await;
    }
    let coordinate = Coordinate::parse(&argument)?;
    let address = ScrollAddress { phext: scrolls::phext(call.query)?, coordinate };
    match endpoint {
        Endpoint::Write => sq::update(call, caller, address, body).await,
        Endpoint::Delete => sq::delete(call, caller, address).await,
        Endpoint::Touch => Box::pin(expiry::touch(call, caller, address)).await,
        Endpoint::History => Box::pin(versions::history(call, caller, address)).await,
        Endpoint::Restore => Box::pin(versions::restore(call, caller, address)).await,
        Endpoint::Read if call.query.get("at").is_some() => {
            Box::pin(versions::read(call, caller, address)).await
        }
        Endpoint::Read | Endpoint::List => read(call, caller, address).await,
    }
}

async fn read<S: Shards>(
    call: &Call<'_, S>,
    caller: &Caller,
    address: ScrollAddress,
) -> Result<Response, ApiError> {
    let ScrollAddress { phext, coordinate } = address.clone();
    let found = scrolls::read(call, caller, address).await?;
    let applied = found.applied;
    let none = || ApiError::NoScroll { coordinate: coordinate.to_string(), applied };
    let scroll = found.scroll.ok_or_else(none)?;
    let (revision, modified_ms, ttl_ms, mut response);
    if preconditions::is_known(call.headers, scroll.revision) {
        (revision, modified_ms, ttl_ms) = (scroll.revision, scroll.modified_ms, scroll.ttl_ms);
        response = response::empty(StatusCode::NOT_MODIFIED);
    } else {
        let whole = scrolls::whole(call, caller, &phext, scroll).await?.ok_or_else(none)?;
        (revision, modified_ms, ttl_ms) = (whole.revision, whole.modified_ms, whole.ttl_ms);
        response = response::text(whole.text.unwrap_or_default());
    }
    let headers = response.headers_mut();
    headers.insert(ETAG, preconditions::etag(revision));
    if let Ok(modified) = HeaderValue::from_maybe_shared(date::http(modified_ms)) {
        headers.insert(LAST_MODIFIED, modified);
    }
    expiry::add_header(&mut response, ttl_ms);
    scrolls::mark_stale(&mut response, applied);
    Ok(response)
}

const WRITE: &[Parameter] = &[AT, P, S, TTL_S, KEEP_TTL, IDEMPOTENCY_KEY, IF_MATCH, IF_NONE_MATCH];
const UPDATED: &[Reply] = &[text("`Updated N bytes`.")];
const LISTED: &[Reply] = &[text("One coordinate a line, or JSON if requested or with `group`.")
    .or_json::<list::ListResponse<'_>>()];
const LONG: Parameter = query("long", describe::FLAG, "Include sizes, revisions and times.");
const GROUP: Parameter = query(
    "group",
    r#"{"type": "integer", "enum": [3, 6, 9]}"#,
    "Count scrolls by this many components, and paths by folder.",
);
const LIMIT: Parameter = query("limit", describe::NUMBER, "Maximum coordinates or groups.");
const AFTER: Parameter = query("after", describe::STRING, "Continue after this coordinate.");
const MOMENT: &str = r#"{"type":"string","examples":["17","2026-01-02T03:04:05Z"]}"#;
const PREFIX: Parameter =
    argument("prefix", describe::STRING, "A pattern: `1.5.*/3.7.3/*`, `2.1`, `notes/`.");

pub static OPERATIONS: &[Operation] = &[
    operation(
        HttpMethod::Get,
        "read/{c}",
        "Read a scroll",
        &[
            AT,
            P,
            query("at", MOMENT, "Read the scroll as it was at this revision or time."),
            IF_NONE_MATCH,
            STALE,
        ],
        &[text("The text."), reply(304, &[], "The scroll still has this revision.")],
    ),
    operation(HttpMethod::Post, "write/{c}", "Replace a scroll", WRITE, UPDATED).with_body(SCROLL),
    operation(HttpMethod::Put, "write/{c}", "Replace a scroll", WRITE, UPDATED).with_body(SCROLL),
    operation(
        HttpMethod::Delete,
        "delete/{c}",
        "Delete a scroll",
        &[AT, P, IDEMPOTENCY_KEY, IF_MATCH, IF_NONE_MATCH],
        &[text("`Removed N bytes`.")],
    ),
    expiry::TOUCH,
    operation(
        HttpMethod::Get,
        "history/{c}",
        "List the versions of a scroll",
        &[
            AT,
            P,
            query("limit", describe::NUMBER, "Maximum versions."),
            query("after", describe::NUMBER, "Continue after this revision."),
        ],
        &[json::<versions::History>(200, "Versions and deletions, newest first.")],
    ),
    operation(
        HttpMethod::Post,
        "restore/{c}",
        "Write an earlier version of a scroll again",
        &[
            AT,
            P,
            query("at", MOMENT, "The revision or time whose text is restored."),
            TTL_S,
            KEEP_TTL,
            IDEMPOTENCY_KEY,
            IF_MATCH,
            IF_NONE_MATCH,
        ],
        &[text("`Restored N bytes`.")],
    ),
    operation(
        HttpMethod::Get,
        "list",
        "List all coordinates",
        &[P, LONG, GROUP, LIMIT, AFTER, STALE],
        LISTED,
    ),
    operation(
        HttpMethod::Get,
        "list/{prefix}",
        "List the coordinates that match a pattern",
        &[PREFIX, P, LONG, GROUP, LIMIT, AFTER, STALE],
        LISTED,
    ),
];
