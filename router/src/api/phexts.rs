//! `phexts`: the phexts of a tenant, as lines or as JSON, with sizes and last changes.

use http::StatusCode;
use ranch_proto::Shards;
use ranch_proto::schema::{CountScrolls, ListPhexts, PhextInfo, read_reply, read_request};
use ranch_proto::value::SCROLL_COST;
use serde::Serialize;

use crate::api::describe::{
    self, HttpMethod, Operation, Reply, STALE, operation, query as parameter, reply,
};
use crate::api::source::Source;
use crate::api::{Call, scroll_counts, scrolls};
use crate::auth::Caller;
use crate::error::ApiError;
use crate::forward::ForwardError;
use crate::http::response::{self, Response};
use crate::http::{date, negotiate};

#[derive(Serialize)]
struct Phexts {
    results: Vec<Phext>,
    next: Option<String>,
}

#[derive(Serialize)]
pub struct Phext {
    pub p: String,
    pub scrolls: u64,
    pub bytes: u64,
    pub revision: u64,
    pub modified: String,
}

/// `limit` ends the list early, `after` continues after a name.
pub async fn respond<S: Shards>(call: &Call<'_, S>, caller: &Caller) -> Result<Response, ApiError> {
    let limit = call.query.number("limit")?;
    let limit = limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    let after = call.query.get("after").unwrap_or_default();
    let long = call.query.flag("long")?;
    let json = negotiate::asks_for_json(call.headers);
    let source = Source::new(call, caller)?;
    let (Some(read_reply::Kind::Phexts(list)), applied) =
        source.ask(read_request::Kind::Phexts(ListPhexts {})).await?
    else {
        return Err(ForwardError::InvalidReply.into());
    };
    let mut infos = list.phexts;
    infos.retain(|info| info.name.as_str() > after);
    let cut = infos.len() > limit;
    infos.truncate(limit);
    let next = infos.last().filter(|_| cut).map(|info| info.name.clone());
    let mut response = if json || long {
        let mut results = Vec::with_capacity(infos.len());
        for info in infos {
            results.push(described(&source, info).await?);
        }
        if json {
            response::json(StatusCode::OK, &Phexts { results, next })
        } else {
            let line = |Phext { p, scrolls, bytes, modified, .. }: &Phext| {
                format!("{p}\t{scrolls}\t{bytes}\t{modified}")
            };
            response::text(lines(results.iter().map(line)))
        }
    } else {
        response::text(lines(infos.into_iter().map(|info| info.name)))
    };
    scrolls::mark_stale(&mut response, applied);
    Ok(response)
}

fn lines(lines: impl Iterator<Item = String>) -> String {
    lines.flat_map(|line| [line, "\n".to_owned()]).collect()
}

/// The properties of a phext. Shards record its last change from cluster version 3 on. For older
/// ones, it is that of the newest scroll.
pub async fn described<S: Shards>(
    source: &Source<S>,
    info: PhextInfo,
) -> Result<Phext, ForwardError> {
    let PhextInfo { name, scrolls, storage_bytes, mut revision, mut modified_ms } = info;
    if revision == 0 {
        let request = CountScrolls { phext: name.clone(), ..CountScrolls::default() };
        let counts = scroll_counts::count(source, request, 1).await?.list;
        (revision, modified_ms) =
            counts.first().map_or((0, 0), |count| (count.revision, count.modified_ms));
    }
    Ok(Phext {
        p: name,
        scrolls,
        bytes: storage_bytes.saturating_sub(scrolls * SCROLL_COST),
        revision,
        modified: date::rfc3339(modified_ms),
    })
}

const PHEXTS: &str = r#"{
    "type": "object",
    "required": ["results", "next"],
    "properties": {
        "results": {
            "type": "array",
            "items": {
                "type": "object",
                "required": ["p", "scrolls", "bytes", "revision", "modified"],
                "properties": {
                    "p": {"type": "string"},
                    "scrolls": {"type": "integer"},
                    "bytes": {"type": "integer"},
                    "revision": {"type": "integer"},
                    "modified": {"type": "string"}
                }
            }
        },
        "next": {"type": ["string", "null"]}
    }
}"#;
const LISTED: &[Reply] = &[reply(
    200,
    &[("text/plain", describe::STRING), ("application/json", PHEXTS)],
    "One name a line, or JSON if requested.",
)];

pub static OPERATIONS: &[Operation] = &[operation(
    HttpMethod::Get,
    "phexts",
    "List the tenant's phexts",
    &[
        parameter("long", describe::FLAG, "Include scrolls, bytes and times."),
        parameter("limit", describe::NUMBER, "Maximum phexts."),
        parameter("after", describe::STRING, "Continue after this name."),
        STALE,
    ],
    LISTED,
)];
