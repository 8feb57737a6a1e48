//! `list/{prefix}?group=N`: numbers and sizes of scrolls, grouped by coordinate prefix.

use http::StatusCode;
use ranch_proto::Pattern;
use ranch_proto::schema::CountScrolls;
use serde::Serialize;
use utoipa::ToSchema;

use crate::forwarding::{ApiError, Call, Caller};
use crate::http::response::{self, Response};
use crate::notes::past::printed;
use crate::notes::scroll_counts::{Counts, count};
use crate::notes::scrolls;
use crate::notes::source::Source;

/// Default and maximum number of groups in a response.
const GROUPS: u64 = 1_000;

const GROUPS_MAX: u64 = 10_000;

#[derive(Serialize)]
struct Groups<'a> {
    results: Vec<Group<'a>>,
    next: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub struct Group<'a> {
    #[serde(rename = "group")]
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    folder: Option<bool>,
    scrolls: u64,
    bytes: u64,
}

/// Responds with the groups of the scrolls that match `pattern`. `after` is an encoded coordinate.
pub async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    pattern: Pattern,
    after: Vec<u8>,
) -> Result<Response, ApiError> {
    let components = call.query.number("group")?;
    let components = components.and_then(|number| u32::try_from(number).ok());
    let components = components
        .filter(|components| matches!(components, 3 | 6 | 9))
        .ok_or(ApiError::BadParameter { field: "group", expected: "3, 6 or 9" })?;
    let limit = call.query.number("limit")?.unwrap_or(GROUPS).min(GROUPS_MAX);
    let request = CountScrolls {
        phext: scrolls::phext(call.query)?,
        after: after.into(),
        pattern: pattern.to_wire(),
        components,
        limit: 0,
    };
    let Counts { list, next, applied, share } =
        count(&Source::as_of(call, caller).await?, request, limit as usize).await?;
    let next = next.as_ref().map(printed).transpose()?;
    let results = list.iter().map(|count| Group {
        name: &count.name,
        folder: count.folder.then_some(true),
        scrolls: count.scrolls,
        bytes: count.bytes,
    });
    let mut response = response::json(StatusCode::OK, &Groups { results: results.collect(), next });
    response.body_mut().hold(share);
    response::mark_stale(&mut response, applied);
    Ok(response)
}
