//! `phexts`: the phexts of a tenant, as lines or as JSON, with sizes and last changes.

use futures_util::stream;
use utoipa::ToSchema;

use crate::describe::{self, Description, STALE, query as parameter, text};
use crate::forwarding::response::output::Output;
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::http::negotiate;
use crate::http::response::{self, JSON, Response, TEXT};
use crate::notes::past;
use crate::notes::phexts::{Phext, PhextPages, described};
use crate::notes::source::Source;

#[derive(ToSchema)]
#[expect(dead_code, reason = "the response is streamed, one element at a time")]
struct PhextList {
    results: Vec<Phext>,
    #[schema(required)]
    next: Option<String>,
}

/// `limit` ends the list early, `after` continues after a name.
pub async fn respond(call: &Call<'_>, caller: &Caller) -> Result<Response, ApiError> {
    let limit = call.query.number("limit")?;
    let after = call.query.get("after").unwrap_or_default().to_owned();
    let is_long = call.query.flag("long")?;
    let is_json = negotiate::asks_for_json(call.headers);
    let pages = PhextPages::new(Source::as_of(call, caller).await?, after, limit);
    let mut list = List { pages, is_long, is_json, last: None };
    let mut first = Output::default();
    if is_json {
        first.extend_from_slice(br#"{"results":["#);
    }
    let first = list.add_page(first).await?;
    let (applied, content_type) = (list.pages.applied, if is_json { JSON } else { TEXT });
    let mut response = if list.pages.has_ended() {
        first.into_response(content_type)
    } else {
        let rest = stream::try_unfold(list, |mut list| async move {
            if list.pages.has_ended() {
                return Ok(None);
            }
            Ok(Some((list.add_page(Output::default()).await?, list)))
        });
        response::pieces(content_type, first.followed_by(rest))
    };
    response::mark_stale(&mut response, applied);
    Ok(response)
}

/// A response that is being sent.
struct List {
    pages: PhextPages,
    is_long: bool,
    is_json: bool,
    /// The name of the last phext in JSON.
    last: Option<String>,
}

impl List {
    async fn add_page(&mut self, mut out: Output) -> Result<Output, ForwardError> {
        for info in self.pages.next().await? {
            if self.is_json {
                if self.last.replace(info.name.clone()).is_some() {
                    out.push(b',');
                }
                let phext = described(&self.pages.source, info).await?;
                serde_json::to_writer(&mut out, &phext).map_err(|_| ForwardError::InvalidReply)?;
            } else if self.is_long {
                let Phext { p, scrolls, bytes, modified, .. } =
                    described(&self.pages.source, info).await?;
                out.extend_from_slice(format!("{p}\t{scrolls}\t{bytes}\t{modified}\n").as_bytes());
            } else {
                out.extend_from_slice(info.name.as_bytes());
                out.push(b'\n');
            }
        }
        if self.is_json && self.pages.has_ended() {
            let next = serde_json::json!(self.last.as_ref().filter(|_| self.pages.more));
            out.extend_from_slice(format!(r#"],"next":{next}}}"#).as_bytes());
        }
        Ok(out)
    }
}

pub const LIST: Description = Description::new(
    "List the tenant's phexts",
    &[
        parameter("long", describe::FLAG, "Include scrolls, bytes and times."),
        parameter("limit", describe::NUMBER, "Maximum phexts."),
        parameter("after", describe::STRING, "Continue after this name."),
        past::AS_OF,
        STALE,
        describe::ACCEPT_JSON,
    ],
    &[text("One name a line, or JSON if requested.").or_json::<PhextList>()],
);
