//! `diff/{pattern}`: the scrolls that differ between two moments.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::StatusCode;
use ranch_api::ranges::{ComparedVersion, Differences, ScrollDifference};
use ranch_proto::schema::get_version::At;
use ranch_proto::schema::{Difference, ListDifferences, VersionInfo, read_reply, read_request};
use ranch_proto::{Pattern, ScrollType};

use crate::describe::{Description, NUMBER, Parameter, Reply, STRING, argument, json, query};
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::http::date;
use crate::http::response::{self, Response};
use crate::notes::authors::{self, BY};
use crate::notes::exclusions;
use crate::notes::past::{self, MOMENT, effect, phext_or_all, printed};
use crate::notes::source::Source;

/// Maximum differences in a response.
const DIFFERENCES_MAX: u64 = 1_000;
/// A shard resolves this to the tenant's last revision.
const NOW: At = At::Revision(u64::MAX);

/// Lists the scrolls whose texts differ between two moments.
pub async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    pattern: &str,
) -> Result<Response, ApiError> {
    let (phext, pattern) = (phext_or_all(call.query)?, Pattern::parse(pattern)?.to_wire());
    let limit = call.query.number("limit")?.unwrap_or(DIFFERENCES_MAX).min(DIFFERENCES_MAX);
    let after = URL_SAFE_NO_PAD.decode(call.query.get("after").unwrap_or_default());
    let expected = "the `next` of the previous page";
    let after = after.map_err(|_| ApiError::BadParameter { field: "after", expected })?.into();
    let authors = call.query.get("by").map(|by| authors::key_ids(call, caller, by));
    let authors = authors.transpose()?.unwrap_or_default();
    let at = match call.query.get("at").unwrap_or_default() {
        // `ranch export` asks for the latest revision in this way.
        at if limit == 0 && at.parse() == Ok(u64::MAX) => NOW,
        at => past::parse(call, caller, "at", at).await?,
    };
    let until = match call.query.get("until") {
        Some(until) => past::parse(call, caller, "until", until).await?,
        None => NOW,
    };
    let source = Source::new(call, caller)?;
    let at = source.resolve(at).await?.ok_or(ForwardError::HistoryDropped)?;
    let until = source.resolve(until).await?.ok_or(ForwardError::HistoryDropped)?;
    let list = ListDifferences {
        phext,
        pattern,
        at,
        until,
        after,
        limit: 0,
        authors,
        undoes_completely: true,
        returns_edited: exclusions::may_return_edited(call, caller),
    };
    let mut found = differences(&source, list, limit as usize).await?;
    let is_cut = found.len() as u64 > limit;
    found.truncate(limit as usize);
    let cursor = |last: &Difference| [last.phext.as_bytes(), &[0], &last.coordinate].concat();
    let next = found.last().filter(|_| is_cut).map(|last| URL_SAFE_NO_PAD.encode(cursor(last)));
    let results = found.into_iter().map(described).collect::<Result<_, _>>()?;
    Ok(response::json(StatusCode::OK, &Differences { at, until, results, next }))
}

/// Up to `limit` differences, and one more if there is one. A page of the shard can end early at
/// scrolls outside the scope of the key, which the response must not reveal.
async fn differences(
    source: &Source,
    mut list: ListDifferences,
    limit: usize,
) -> Result<Vec<Difference>, ApiError> {
    let mut found = Vec::new();
    while limit > 0 && found.len() <= limit {
        list.limit = (limit + 1 - found.len()) as u32;
        let (Some(read_reply::Kind::Differences(page)), _) =
            source.ask(read_request::Kind::Differences(list.clone())).await?
        else {
            return Err(ApiError::InvalidReply);
        };
        found.extend(page.differences);
        if page.next.is_empty() {
            break;
        }
        list.after = page.next;
    }
    Ok(found)
}

fn described(scroll: Difference) -> Result<ScrollDifference, ForwardError> {
    let version =
        |VersionInfo { revision, length, modified_ms }, media_type: &str| ComparedVersion {
            revision,
            bytes: Some(length),
            size: length,
            modified: date::rfc3339(modified_ms),
            media_type: ScrollType::from_wire(media_type).media_type().map(str::to_owned),
        };
    let (c, change) = (printed(&scroll.coordinate)?, effect(&scroll));
    let kept = authors::obstacle(&scroll);
    let before = scroll.before.map(|before| version(before, &scroll.before_type));
    let after = scroll.after.map(|after| version(after, &scroll.after_type));
    Ok(ScrollDifference { p: scroll.phext, coordinate: c.clone(), c, change, before, after, kept })
}

const PHEXT: Parameter = query("p", STRING, "The phext, or `*` for all; the default if absent.");

const FROM: Parameter = query("at", MOMENT, "The earlier revision, time or age.");

const UNTIL: Parameter = query("until", MOMENT, "The later one; now if absent.");

const LIMIT: Parameter = query("limit", NUMBER, "Maximum results, up to 1000.");

const AFTER: Parameter = query("after", STRING, "The `next` of the previous page.");

const PREFIX: Parameter = argument("prefix", STRING, "A pattern, as for `list`.");

const DIFFERENT: &[Reply] = &[json::<Differences>(200, "The scrolls that differ, in order.")];

pub const ALL: Description = Description::new(
    "List the scrolls that differ between two moments",
    &[PHEXT, FROM, UNTIL, BY, LIMIT, AFTER],
    DIFFERENT,
);

pub const MATCHING: Description = Description::new(
    "List the scrolls of a pattern that differ between two moments",
    &[PREFIX, PHEXT, FROM, UNTIL, BY, LIMIT, AFTER],
    DIFFERENT,
);
