//! `markdown`: parses the body for the explorer. It reads no scroll, so the same endpoint serves
//! notes, their earlier versions and drafts.

use bytes::Bytes;
use ranch_markdown::{Complexity, tree};

use crate::describe::{self, Description, SCROLL, reply};
use crate::forwarding::accounting::call_accounting;
use crate::forwarding::request::body::{self, BodyLimit, Received};
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::body::Incoming;
use crate::http::response::{self, JSON, Response};
use crate::notes::line_ends::with_line_feeds;

/// Maximum text of one request, in bytes. The explorer sends longer notes in pieces.
const TEXT_BYTES_MAX: u64 = 256 << 10;

pub async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    body: Incoming,
) -> Result<Response, ApiError> {
    let limit = BodyLimit::plain(TEXT_BYTES_MAX);
    let Received { bytes, mut share } = body::read(call, Some(caller), body, limit).await?;
    call_accounting::check_limits(call.app, caller).await?;
    let complexity = Complexity::of(&bytes);
    let (budget, memory) = (&call.app.budget, tree::memory_bytes(complexity));
    budget.grow(&mut share, memory, memory).await?;
    let parse = move || {
        let text = std::str::from_utf8(&bytes)
            .map_err(|error| ApiError::NotUtf8 { at: error.valid_up_to() })?;
        Ok::<_, ApiError>((tree::to_json(&with_line_feeds(text), complexity), share))
    };
    let (json, share) = budget.on_thread(caller.owner(), parse).await??;
    let mut response = response::of(JSON, Bytes::from(json));
    response.body_mut().hold(share);
    Ok(response)
}

pub const PARSE: Description = Description::new(
    "Parse up to 256 KiB of Markdown, for the explorer",
    &[],
    &[reply(200, &[("application/json", describe::OBJECT)], "The tree of the text.")],
)
.with_body(SCROLL);
