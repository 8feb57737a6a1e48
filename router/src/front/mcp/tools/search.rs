//! The tool that searches.

use ranch_api::meaning::{Meaning, Passage};
use ranch_proto::schema::{SearchHit, SearchReply, SearchScrolls, search_scrolls};
use ranch_search::{QUESTION_BYTES_MAX, has_exclusion};
use rmcp::model::{CallToolResult, ContentBlock};
use serde::{Deserialize, Serialize};

use super::ToolError;
use crate::forwarding::{Call, Caller, ForwardError};
use crate::http::date;
use crate::notes::past::printed;
use crate::notes::search;

/// Maximum results in a response. This keeps the response below its size limit.
const LIMIT_MAX: u32 = 25;
const NO_RESULT_HINT: &str = "Nothing matches. Try synonyms, the beginning of a word (hors*), no \
    quotation marks or -exclusions, and no phext or pattern. phext_toc lists the scrolls.";
const NOT_SIMILAR_HINT: &str =
    "Nothing reaches min_similarity. Omit it to see the closest scrolls.";

/// Arguments of `search_scrolls`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Arguments {
    query: String,
    phext: Option<String>,
    pattern: Option<String>,
    limit: Option<u32>,
    after: Option<String>,
    min_similarity: Option<f32>,
}

#[derive(Serialize)]
struct SearchOutput {
    results: Vec<Hit>,
    next: Option<String>,
    /// Whether everything was searched. If not, `next` continues.
    complete: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    meaning: Option<Meaning>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hint: Option<&'static str>,
}

#[derive(Serialize)]
struct Hit {
    phext: String,
    coordinate: String,
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    modified: Option<String>,
    excerpt: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    similarity: Option<f32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    media_type: Option<String>,
    /// `any` for a result that matches only some of the words, and `meaning` for one that only its
    /// vector has found.
    #[serde(rename = "match", skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    passage: Option<Passage>,
}

pub async fn search_scrolls(
    call: &Call<'_>,
    caller: &Caller,
    Arguments { mut query, phext, pattern, limit, after, min_similarity }: Arguments,
) -> Result<CallToolResult, ToolError> {
    let phext = phext.map(|name| super::phext(Some(&name))).transpose()?;
    query.truncate(query.floor_char_boundary(QUESTION_BYTES_MAX));
    let is_first = after.is_none();
    // Models that must send every argument send 0 for one that they do not need.
    let min_similarity = min_similarity.filter(|minimum| *minimum != 0.0);
    let (query, no_result) = match min_similarity {
        // As plain text, an excluded word would be searched for.
        Some(_) if !has_exclusion(&query) => (search_scrolls::Query::Any(query), NOT_SIMILAR_HINT),
        _ => (search_scrolls::Query::Auto(query), NO_RESULT_HINT),
    };
    let request = SearchScrolls {
        query: Some(query),
        min_similarity,
        phext: phext.unwrap_or_default(),
        pattern: pattern.unwrap_or_default(),
        limit: limit.unwrap_or(LIMIT_MAX).clamp(1, LIMIT_MAX),
        after: after.unwrap_or_default(),
        meaning: true,
        ..SearchScrolls::default()
    };
    let (SearchReply { hits, next, complete, meaning, .. }, _) =
        search::find(call, caller, request).await?;
    let hint = (is_first && hits.is_empty() && next.is_none()).then_some(no_result);
    let results = hits.into_iter().map(hit).collect::<Result<_, _>>()?;
    let output =
        SearchOutput { results, next, complete, meaning: meaning.map(Meaning::from), hint };
    // Serializing fails only for maps with non-string keys, and there are none.
    let found = serde_json::to_string(&output).unwrap_or_default();
    Ok(CallToolResult::success(vec![ContentBlock::text(found)]))
}

fn hit(hit: SearchHit) -> Result<Hit, ForwardError> {
    let kind = Some(search::kind_of(&hit)).filter(|kind| *kind != "all");
    let media_type = hit.scroll_type().media_type().map(str::to_owned);
    let SearchHit { phext, coordinate, revision, parts, passage, .. } = hit;
    Ok(Hit {
        phext,
        coordinate: printed(&coordinate)?,
        revision,
        modified: hit.modified_ms.map(date::rfc3339),
        excerpt: parts.concat(),
        similarity: hit.similarity,
        media_type,
        kind,
        passage: passage.map(Passage::from),
    })
}
