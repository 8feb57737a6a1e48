//! `search`: the parameters of a search, and its results as JSON.

use bytes::Bytes;
use http::{Method, StatusCode};
use ranch_api::meaning::{Meaning, Passage};
use ranch_api::search::{Hit, SearchPage};
use ranch_proto::schema::search_scrolls::Query;
use ranch_proto::schema::{SearchHit, SearchOrder, SearchReply, SearchScrolls};
use ranch_search::{LIMIT_MAX, QUESTION_BYTES_MAX};

use crate::describe::{
    self, Description, Parameter, Reply, SCROLL, STALE, json, query as parameter,
};
use crate::forwarding::request::body::{self, BodyLimit};
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::http::body::Incoming;
use crate::http::date;
use crate::http::response::{self, Response};
use crate::notes::past::printed;
use crate::notes::scrolls;
use crate::notes::search::{self, find};

/// Number of results if the request specifies none.
const LIMIT: u32 = 20;

pub async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    body: Incoming,
) -> Result<Response, ApiError> {
    let query = query(call, caller, body).await?;
    let has_kinds = matches!(query, Query::Any(_) | Query::Auto(_));
    let match_case = call.query.flag("case")?;
    if match_case && has_kinds {
        let expected = "false, unless match is all";
        return Err(ApiError::BadParameter { field: "case", expected });
    }
    let titles = call.query.flag("titles")?;
    if titles && !matches!(query, Query::Words(_)) {
        let expected = "false, unless q is given and match is all";
        return Err(ApiError::BadParameter { field: "titles", expected });
    }
    let phext = match call.query.get("p") {
        Some(_) => scrolls::phext(call.query)?,
        None => String::new(),
    };
    let order = match call.query.get("order") {
        None | Some("rank") => SearchOrder::Rank,
        Some("coordinate") => SearchOrder::Coordinate,
        Some("newest") => SearchOrder::Newest,
        Some("similarity") => SearchOrder::Similarity,
        Some(_) => {
            let expected = "rank, coordinate or newest; or similarity, with match=any";
            return Err(ApiError::BadParameter { field: "order", expected });
        }
    };
    let expected = "a whole number from 1 to 100";
    let limit = match call.query.number("limit")? {
        None => LIMIT,
        Some(limit @ 1..) if limit <= LIMIT_MAX as u64 => limit as u32,
        Some(_) => return Err(ApiError::BadParameter { field: "limit", expected }),
    };
    let min_similarity = call.query.get("min_similarity").map(str::parse).transpose();
    let expected = "a number from -1 to 1";
    let min_similarity =
        min_similarity.map_err(|_| ApiError::BadParameter { field: "min_similarity", expected })?;
    let request = SearchScrolls {
        query: Some(query),
        match_case,
        phext,
        pattern: call.query.get("in").unwrap_or_default().to_owned(),
        order: order.into(),
        limit,
        after: call.query.get("after").unwrap_or_default().to_owned(),
        time_ms: 0,
        language: call.query.get("language").unwrap_or_default().to_owned(),
        prefix: call.query.flag("prefix")?,
        field: call.query.get("field").unwrap_or_default().to_owned(),
        titles,
        meaning: call.query.get("meaning").is_none() || call.query.flag("meaning")?,
        query_vector: None,
        min_similarity,
    };
    let (found, applied) = find(call, caller, request).await?;
    let results =
        found.hits.into_iter().map(|found| hit(found, has_kinds)).collect::<Result<_, _>>()?;
    let SearchReply { next, revision, complete, meaning, .. } = found;
    let page =
        SearchPage { results, next, revision, complete, meaning: meaning.map(Meaning::from) };
    let mut response = response::json(StatusCode::OK, &page);
    response::mark_stale(&mut response, applied);
    Ok(response)
}

/// The query from `re`, `q`, or the body of a POST.
async fn query(call: &Call<'_>, caller: &Caller, body: Incoming) -> Result<Query, ApiError> {
    let posted = if call.method == Method::POST {
        let limit = BodyLimit::plain(QUESTION_BYTES_MAX as u64);
        body::read(call, Some(caller), body, limit).await?.into_bytes()
    } else {
        Bytes::new()
    };
    let posted =
        str::from_utf8(&posted).map_err(|error| ApiError::NotUtf8 { at: error.valid_up_to() })?;
    let mode = call.query.get("match").unwrap_or("all");
    let text = match (call.query.get("q"), call.query.get("re"), posted) {
        (Some(text), None, "") => text.to_owned(),
        (None, None, text) if call.method == Method::POST => text.to_owned(),
        (None, Some(expression), "") if mode == "all" => {
            return Ok(Query::Regex(expression.to_owned()));
        }
        (None, Some(_), "") => {
            return Err(ApiError::BadParameter {
                field: "match",
                expected: "all, or absent with re",
            });
        }
        _ => {
            let expected = "given, or re instead, but not both; the body of a POST replaces q";
            return Err(ApiError::BadParameter { field: "q", expected });
        }
    };
    match mode {
        "all" => Ok(Query::Words(text)),
        "any" => Ok(Query::Any(text)),
        "auto" => Ok(Query::Auto(text)),
        _ => Err(ApiError::BadParameter { field: "match", expected: "all, any or auto" }),
    }
}

fn hit(hit: SearchHit, has_kind: bool) -> Result<Hit, ForwardError> {
    let kind = has_kind.then(|| search::kind_of(&hit).to_owned());
    let media_type = hit.scroll_type().media_type().map(str::to_owned);
    let SearchHit { phext: p, coordinate, revision, score, offset, parts, passage, .. } = hit;
    let (passage, similarity) = (passage.map(Passage::from), hit.similarity);
    let coordinate = printed(&coordinate)?;
    let modified = hit.modified_ms.map(date::rfc3339);
    Ok(Hit {
        p,
        coordinate,
        score,
        similarity,
        revision,
        modified,
        offset,
        parts,
        kind,
        media_type,
        passage,
    })
}

const FOUND: &[Reply] = &[json::<SearchPage>(200, "The results and how to continue.")];

const ORDER: &str = r#"{"type": "string", "enum": ["rank", "coordinate", "newest", "similarity"]}"#;

const COSINE: &str = r#"{"type": "number", "minimum": -1, "maximum": 1}"#;

const MATCH: &str = r#"{"type": "string", "enum": ["all", "any", "auto"]}"#;

const UP_TO_100: &str = r#"{"type": "integer", "minimum": 1, "maximum": 100}"#;

const PARAMETERS: &[Parameter] = &[
    parameter("q", describe::STRING, "Words, \"phrases\", -exclusions and prefix*; or plain text."),
    parameter("match", MATCH, "All words, any word of plain text, or first all and then any."),
    parameter("language", describe::STRING, "For stems and stop words; the tenant's if absent."),
    parameter(
        "meaning",
        describe::FLAG,
        "Rank by meaning, too; true if the tenant has embeddings.",
    ),
    parameter("min_similarity", COSINE, "In a search by meaning, omit less similar scrolls."),
    parameter("prefix", describe::FLAG, "The last word may be incomplete."),
    parameter("titles", describe::FLAG, "With `match=all`, words may also be in the file name."),
    parameter("re", describe::STRING, "A regular expression, instead of `q`."),
    parameter("case", describe::FLAG, "Distinguish case and accents."),
    parameter("in", describe::STRING, "A pattern: `1.5.*/3.7.3/*`, `notes/`, `**/*.md`."),
    parameter("p", describe::STRING, "The phext; all phexts if absent."),
    parameter("field", describe::STRING, "Search only this member of JSON objects."),
    parameter("order", ORDER, "Best match first, by coordinate, newest or most similar first."),
    parameter("limit", UP_TO_100, "Maximum results; 20 if absent."),
    parameter("after", describe::STRING, "Continue with the `next` of the previous page."),
    STALE,
];

pub const BY_QUERY: Description = Description::new("Find scrolls by their text", PARAMETERS, FOUND);

pub const BY_BODY: Description =
    Description::new("Search with `q` in the body", PARAMETERS, FOUND).with_body(SCROLL);
