//! `watch`: the changes of a tenant as server-sent events, or by long polling.
//!
//! A watch may end at any time, for example because the router stops. The client continues with the
//! cursor of the last event that it received.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http::header::HeaderName;
use ranch_api::changes::PollResponse;
use ranch_proto::Pattern;
use ranch_proto::schema::ListChanges;
use tokio::time::Instant;

use crate::describe::{self, Description, header, query as parameter, reply};
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::response::{self, BodyError, EVENTS, JSON, Pieces, Response};
use crate::notes::Notes;
use crate::notes::change_feeds::{Cursor, SharedChange};
use crate::notes::scrolls;
use crate::notes::watcher::{Waited, Watcher};

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// Interval of bookmarks, by which clients notice a broken connection.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(10);
/// Sent instead of a bookmark while the client's copy of the tenant is not consistent.
const COMMENT: &str = ":\n\n";
/// Maximum duration of a long poll, in seconds.
const WAIT_S_MAX: u64 = 300;

type Changes = Vec<Arc<SharedChange>>;

pub async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    notes: &Notes,
) -> Result<Response, ApiError> {
    let expected = "a whole number of seconds, at most 300";
    let wait = call.query.number("wait")?;
    if wait.is_some_and(|seconds| seconds > WAIT_S_MAX) {
        return Err(ApiError::BadParameter { field: "wait", expected });
    }
    let expected = "the beginning of a coordinate or path, like 1.5.*/3.7.3, 2.1 or notes/";
    let pattern = Pattern::parse(call.query.get("in").unwrap_or_default());
    let pattern = pattern.map_err(|_| ApiError::BadParameter { field: "in", expected })?;
    let phext = match call.query.get("p") {
        Some(_) => scrolls::phext(call.query)?,
        None => String::new(),
    };
    let from = cursor(call)?;
    let list = ListChanges {
        phext,
        pattern: pattern.to_wire(),
        texts: call.query.flag("texts")?,
        every: call.query.flag("every")?,
        ..ListChanges::default()
    };
    let mut watcher = Watcher::new(call, caller, notes, from.unwrap_or_default(), list, pattern)?;
    // The first page decides the status.
    let changes = if from.is_some() {
        watcher.next().await?
    } else {
        watcher.skip_to_now().await?;
        Vec::new()
    };
    match wait {
        Some(seconds) => poll(watcher, changes, Duration::from_secs(seconds)).await,
        None => Ok(response::live(EVENTS, events(watcher, changes))),
    }
}

/// The cursor from which the client continues; `None` if it only wants future changes. A
/// reconnecting browser sends its original query and the id of the last event. This id is newer, so
/// it takes precedence.
fn cursor(call: &Call<'_>) -> Result<Option<Cursor>, ApiError> {
    let (field, text) = match call.headers.get(LAST_EVENT_ID).filter(|id| !id.is_empty()) {
        Some(id) => ("Last-Event-ID", Some(id.to_str().unwrap_or_default().trim())),
        None => ("from", call.query.get("from")),
    };
    let cursor = text.map(str::parse).transpose();
    cursor.map_err(|_| ApiError::BadParameter { field, expected: Cursor::EXPECTED })
}

/// A stream of server-sent events.
struct Events {
    watcher: Watcher,
    /// Changes that have been read and not sent.
    changes: Changes,
    /// `ready` or `bookmark`, sent once the client has caught up.
    due_mark: Option<&'static str>,
    next_bookmark: Instant,
}

fn events(watcher: Watcher, changes: Changes) -> Pieces {
    let next_bookmark = Instant::now() + BOOKMARK_INTERVAL;
    let events = Events { watcher, changes, due_mark: Some("ready"), next_bookmark };
    Box::pin(stream::unfold(events, |mut events| async move {
        let piece = events.next().await?;
        Some((Ok::<_, BodyError>(piece), events))
    }))
}

impl Events {
    /// The next events; `None` if the watch ends.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            match std::mem::take(&mut self.changes).as_slice() {
                [] => {}
                // All watchers share the memory of a large event.
                [change] => return Some(change.event().clone()),
                changes => {
                    let events: Vec<&[u8]> = changes.iter().map(|one| &one.event()[..]).collect();
                    return self.watcher.concat(&events).await.ok();
                }
            }
            if self.next_bookmark <= Instant::now() {
                self.next_bookmark = Instant::now() + BOOKMARK_INTERVAL;
                self.due_mark.get_or_insert("bookmark");
                if !self.watcher.is_consistent() {
                    return Some(COMMENT.into());
                }
            }
            if self.watcher.is_consistent() {
                if let Some(name) = self.due_mark.take() {
                    return Some(self.mark(name));
                }
                match self.watcher.wait_until(self.next_bookmark).await {
                    Waited::Changes => {}
                    Waited::End => return None,
                    Waited::Timeout => continue,
                }
            }
            self.changes = self.watcher.next().await.ok()?;
        }
    }

    fn mark(&self, name: &str) -> Bytes {
        let revision = self.watcher.revision();
        let event = format!("event: {name}\nid: {revision}\ndata: {{\"revision\":{revision}}}\n\n");
        event.into()
    }
}

/// Responds as soon as there is a change, or after `wait` without one.
async fn poll(
    mut watcher: Watcher,
    mut changes: Changes,
    wait: Duration,
) -> Result<Response, ApiError> {
    let deadline = Instant::now() + wait;
    while changes.is_empty() {
        if watcher.is_consistent() {
            let is_over = Instant::now() >= deadline;
            if is_over || watcher.wait_until(deadline).await != Waited::Changes {
                break;
            }
        }
        changes = watcher.next().await?;
    }
    Ok(response::live(JSON, document(watcher, changes)))
}

/// One JSON document with the changes up to a revision at which the client's mirror is consistent.
/// It is streamed, because there may be many.
fn document(watcher: Watcher, changes: Changes) -> Pieces {
    let failed = |error: ApiError| BodyError { reason: error.to_string() };
    let start = (watcher, Some(changes), true);
    Box::pin(stream::try_unfold(Some(start), move |state| async move {
        let Some((mut watcher, first, mut is_empty)) = state else { return Ok(None) };
        let (head, changes) = match first {
            Some(changes) => ("{\"changes\":[", changes),
            None => ("", watcher.next().await.map_err(failed)?),
        };
        let mut parts = vec![head.as_bytes()];
        for change in &changes {
            let comma = if std::mem::take(&mut is_empty) { "" } else { "," };
            parts.extend([comma.as_bytes(), change.json()]);
        }
        let revision = watcher.revision();
        let end = watcher.is_consistent().then(|| format!("],\"revision\":{revision}}}"));
        parts.extend(end.as_deref().map(str::as_bytes));
        let piece = watcher.concat(&parts).await.map_err(failed)?;
        Ok::<_, BodyError>(Some((piece, end.is_none().then_some((watcher, None, is_empty)))))
    }))
}

/// Schema of one event of the stream.
const EVENT: &str = r#"{
    "type": "object",
    "required": ["event", "data"],
    "properties": {
        "event": {"type": "string", "enum": ["change", "ready", "bookmark"]},
        "id": {"type": "string"},
        "data": {"type": "string", "description": "JSON; for a change as in `changes`."}
    }
}"#;
const CURSOR: &str = r#"{"type": ["integer", "string"]}"#;
const SECONDS: &str = r#"{"type": "integer", "minimum": 0, "maximum": 300}"#;

pub const FOLLOW: Description = Description::new(
    "Follow changes",
    &[
        parameter("in", describe::STRING, "A pattern: `1.5.*/3.7.3/*`, `2.1`, `notes/`."),
        parameter("p", describe::STRING, "The phext; all phexts if absent."),
        parameter("from", CURSOR, "Begin after this revision or cursor; 0 lists all scrolls."),
        parameter("texts", describe::FLAG, "Include texts of up to 1 MiB."),
        parameter("every", describe::FLAG, "Include intermediate changes that the history has."),
        parameter("wait", SECONDS, "Respond in JSON, after at most this many seconds."),
        header("Last-Event-ID", "The id of the last event, instead of `from`."),
    ],
    &[reply(
        200,
        &[("text/event-stream", EVENT)],
        "Events `change`, `ready` and `bookmark`, or JSON with `wait`.",
    )
    .or_json::<PollResponse<'_>>()],
);
