//! `search`: finds scrolls by their text. A shard searches for a limited time, and `next` continues
//! from there.

use std::time::Duration;

use http::StatusCode;
use ranch_proto::schema::{
    SearchHit, SearchOrder, SearchReply, SearchScrolls, read_reply, read_request, search_scrolls,
};
use ranch_proto::versions::Feature;
use ranch_proto::{Coordinate, Pattern, Shards};
use ranch_search::{Case, LIMIT_MAX, Order, Query, Search};
use serde::Serialize;
use utoipa::ToSchema;

use crate::api::describe::{
    self, HttpMethod, Operation, Reply, STALE, json, operation, query as parameter,
};
use crate::api::source::Source;
use crate::api::{Call, scrolls};
use crate::auth::Caller;
use crate::call_accounting;
use crate::error::ApiError;
use crate::forward::ForwardError;
use crate::http::response::{self, Response};

/// Number of results if the request specifies none.
const LIMIT: u32 = 20;
/// Maximum time of a search.
const TIME_MAX: Duration = Duration::from_secs(2);
/// Maximum time of a search for the next page of texts that were searched before. Without all of
/// them, that page would be empty.
const REPEATED_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Serialize, ToSchema)]
struct Page {
    results: Vec<Hit>,
    #[schema(required)]
    next: Option<String>,
    revision: u64,
    /// False if time ran out.
    complete: bool,
}

#[derive(Serialize, ToSchema)]
struct Hit {
    p: String,
    coordinate: String,
    score: f64,
    revision: u64,
    /// The first match, in bytes.
    offset: u64,
    /// An excerpt; every second part is a match.
    parts: Vec<String>,
}

pub async fn respond<S: Shards>(call: &Call<'_, S>, caller: &Caller) -> Result<Response, ApiError> {
    let query = match (call.query.get("q"), call.query.get("re")) {
        (Some(words), None) => search_scrolls::Query::Words(words.to_owned()),
        (None, Some(expression)) => search_scrolls::Query::Regex(expression.to_owned()),
        _ => {
            let expected = "given, or re instead, but not both";
            return Err(ApiError::BadParameter { field: "q", expected });
        }
    };
    let phext = match call.query.get("p") {
        Some(_) => scrolls::phext(call.query)?,
        None => String::new(),
    };
    let order = match call.query.get("order") {
        None | Some("rank") => SearchOrder::Rank,
        Some("coordinate") => SearchOrder::Coordinate,
        Some("newest") => SearchOrder::Newest,
        Some(_) => {
            let expected = "rank, coordinate or newest";
            return Err(ApiError::BadParameter { field: "order", expected });
        }
    };
    let expected = "a whole number from 1 to 100";
    let limit = match call.query.number("limit")? {
        None => LIMIT,
        Some(limit @ 1..) if limit <= LIMIT_MAX as u64 => limit as u32,
        Some(_) => return Err(ApiError::BadParameter { field: "limit", expected }),
    };
    let request = SearchScrolls {
        query: Some(query),
        match_case: call.query.flag("case")?,
        phext,
        pattern: call.query.get("in").unwrap_or_default().to_owned(),
        order: order.into(),
        limit,
        after: call.query.get("after").unwrap_or_default().to_owned(),
        time_ms: 0,
    };
    let (found, applied) = find(call, caller, request).await?;
    let results = found.hits.into_iter().map(hit).collect::<Result<_, _>>()?;
    let SearchReply { next, revision, complete, .. } = found;
    let mut response = response::json(StatusCode::OK, &Page { results, next, revision, complete });
    scrolls::mark_stale(&mut response, applied);
    Ok(response)
}

/// Checks a request and has the tenant's shard search. The second value is the applied index of a
/// stale read.
pub async fn find<S: Shards>(
    call: &Call<'_, S>,
    caller: &Caller,
    request: SearchScrolls,
) -> Result<(SearchReply, Option<u64>), ApiError> {
    if !call.app.shards.directory().read().allows(Feature::Search) {
        let meaning = "the upgrade of all nodes must be finished first";
        return Err(ApiError::NotImplemented { endpoint: "search", meaning });
    }
    let deadline = call.app.options.request_deadline;
    let is_regex = matches!(request.query, Some(search_scrolls::Query::Regex(_)));
    let check = move || {
        let time = if is_repeated(&request)? { REPEATED_TIME_MAX } else { TIME_MAX };
        // The rest is for waiting and sending.
        let time_ms = time.min(deadline / 2).as_millis() as u32;
        Ok::<_, ApiError>(SearchScrolls { time_ms, ..request })
    };
    // A regular expression can take a second to compile.
    let request = if is_regex {
        call_accounting::check_limits(call.app, caller).await?;
        call.app.budget.on_thread(caller.owner(), check).await??
    } else {
        check()?
    };
    match Source::new(call, caller)?.ask(read_request::Kind::Search(request)).await? {
        (Some(read_reply::Kind::Search(found)), applied) => Ok((found, applied)),
        _ => Err(ForwardError::InvalidReply.into()),
    }
}

/// Whether the texts were searched for an earlier page. Validates the request here, because a
/// refusal by the shard would not include the reason.
fn is_repeated(request: &SearchScrolls) -> Result<bool, ApiError> {
    let invalid = |field, reason: String| ApiError::BadSearch { field, reason };
    Pattern::parse(&request.pattern).map_err(|error| invalid("in", error.to_string()))?;
    let case = if request.match_case { Case::Match } else { Case::Ignore };
    let query = match &request.query {
        Some(search_scrolls::Query::Regex(expression)) => {
            Query::regex(expression, case).map_err(|error| invalid("re", error.to_string()))?
        }
        Some(search_scrolls::Query::Words(words)) => {
            Query::words(words, case).map_err(|error| invalid("q", error.to_string()))?
        }
        None => return Err(ApiError::InvalidReply),
    };
    let search = Search::new(query, Order::default(), LIMIT_MAX);
    if request.after.is_empty() {
        return Ok(false);
    }
    let search = search.after(&request.after);
    Ok(search.map_err(|error| invalid("after", error.to_string()))?.is_repeated())
}

fn hit(hit: SearchHit) -> Result<Hit, ForwardError> {
    let SearchHit { phext: p, coordinate, revision, score, offset, parts } = hit;
    let coordinate = Coordinate::from_key(&coordinate).map_err(|_| ForwardError::InvalidReply)?;
    Ok(Hit { p, coordinate: coordinate.to_string(), score, revision, offset, parts })
}

const FOUND: &[Reply] = &[json::<Page>(200, "The results and how to continue.")];
const ORDER: &str = r#"{"type": "string", "enum": ["rank", "coordinate", "newest"]}"#;
const UP_TO_100: &str = r#"{"type": "integer", "minimum": 1, "maximum": 100}"#;

pub static OPERATIONS: &[Operation] = &[operation(
    HttpMethod::Get,
    "search",
    "Find scrolls by their text",
    &[
        parameter("q", describe::STRING, "Words, \"phrases\", -exclusions and prefix*."),
        parameter("re", describe::STRING, "A regular expression, instead of `q`."),
        parameter("case", describe::FLAG, "Distinguish case and accents."),
        parameter("in", describe::STRING, "A pattern: `1.5.*/3.7.3/*`, `2.1`, `notes/`."),
        parameter("p", describe::STRING, "The phext; all phexts if absent."),
        parameter("order", ORDER, "Best match first, by coordinate, or newest first."),
        parameter("limit", UP_TO_100, "Maximum results; 20 if absent."),
        parameter("after", describe::STRING, "Continue with the `next` of the previous page."),
        STALE,
    ],
    FOUND,
)];
