//! `phexts`: the phexts of a tenant, as lines or as JSON, with sizes and last changes.

use utoipa::ToSchema;

use crate::describe::{self, Description, STALE, query as parameter, text};
use crate::forwarding::response::streamed;
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::negotiate;
use crate::http::response::{JSON, Response, TEXT};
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
    let mut pages = PhextPages::new(Source::as_of(call, caller).await?, after, limit);
    streamed::respond(if is_json { JSON } else { TEXT }, move |mut body| async move {
        if is_json {
            body.write(r#"{"results":["#);
        }
        let mut last = None;
        loop {
            for info in pages.next().await? {
                last = Some(info.name.clone());
                if is_json {
                    let phext = described(&pages.source, info).await?;
                    body.element().json(&phext)?;
                } else if is_long {
                    let Phext { p, scrolls, bytes, modified, .. } =
                        described(&pages.source, info).await?;
                    body.write(&format!("{p}\t{scrolls}\t{bytes}\t{modified}\n"));
                } else {
                    body.write(&(info.name + "\n"));
                }
            }
            body.applied = pages.applied;
            if pages.has_ended() {
                break;
            }
            body.send().await;
        }
        if is_json {
            let next = serde_json::json!(last.filter(|_| pages.more));
            body.write(&format!(r#"],"next":{next}}}"#));
        }
        body.finish().await;
        Ok(())
    })
    .await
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
