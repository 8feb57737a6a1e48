//! Sessions of clients with a version before 2026-07-28.
//!
//! Such a client opens one stream for all notifications, and subscribes with other requests, which
//! must reach the same router. That router keeps nothing but the stream. Each event id encodes the
//! client's subscriptions and the revision that it has reached. A client that loses the stream
//! sends the last id back, so it can continue at any router.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http::header::{HeaderName, HeaderValue};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use ranch_proto::RequestId;
use rmcp::model::{ErrorData, JsonObject};
use tokio::sync::{Notify, watch as state};
use tokio::time::Instant;

use super::{COMMENT, Follower, Resource, StreamEvent, updated};
use crate::forwarding::request::params::path_argument;
use crate::forwarding::{ApiError, Call, Caller};
use crate::front::mcp::{protocol, required, resources};
use crate::http::response::{self, BodyError, EVENTS, Response};
use crate::notes::Notes;
use crate::notes::watcher;

const SESSION: HeaderName = HeaderName::from_static("mcp-session-id");
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// Maximum size of an event's id, in bytes. Clients return it in a header.
const EVENT_ID_MAX: usize = 4_000;
/// Maximum time until a client that subscribes has opened its stream. Clients open it first, but do
/// not wait for the response.
const OPENING_TIMEOUT: Duration = Duration::from_secs(3);

/// Characters that are encoded in the id of an event, which must fit on one line and in a header.
const ESCAPED: AsciiSet = CONTROLS.add(b' ').add(b'%');

/// The open streams of all sessions.
#[derive(Debug, Default)]
pub struct Sessions {
    streams: Mutex<HashMap<String, Arc<state::Sender<Subscriptions>>>>,
    opened: Notify,
}

/// What a session follows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Subscriptions {
    /// The client knows all changes up to this revision.
    revision: u64,
    resources: Vec<Resource>,
}

impl Subscriptions {
    fn parse(event_id: &str) -> Option<Self> {
        let mut words = event_id.split(' ');
        let revision = words.next()?.parse().ok()?;
        let resources = words.map(|word| Resource::parse(&path_argument(word).ok()?));
        Some(Self { revision, resources: resources.collect::<Option<_>>()? })
    }

    /// The id of an event after which the client knows all changes up to a revision.
    fn event_id(&self, revision: u64) -> String {
        let uris =
            self.resources.iter().map(|resource| utf8_percent_encode(&resource.uri, &ESCAPED));
        uris.fold(revision.to_string(), |id, uri| format!("{id} {uri}"))
    }
}

impl Sessions {
    /// The subscriptions of a session. Waits a moment for its stream.
    async fn find(&self, session: &str) -> Option<Arc<state::Sender<Subscriptions>>> {
        let deadline = Instant::now() + OPENING_TIMEOUT;
        loop {
            let opened = self.opened.notified();
            if let Some(found) = self.streams.lock().get(session) {
                return Some(Arc::clone(found));
            }
            tokio::time::timeout_at(deadline, opened).await.ok()?;
        }
    }
}

/// Keeps an open stream registered until it is dropped.
struct OpenStream {
    sessions: Arc<Sessions>,
    session: String,
    subscriptions: Arc<state::Sender<Subscriptions>>,
}

impl OpenStream {
    fn new(sessions: &Arc<Sessions>, session: String, begin: Option<Subscriptions>) -> Self {
        let mut streams = sessions.streams.lock();
        // The client may reconnect before the end of its last connection is noticed here.
        let last = || streams.get(&session).map(|last| last.borrow().clone());
        let begin = begin.or_else(last).unwrap_or_default();
        let subscriptions = Arc::new(state::Sender::new(begin));
        streams.insert(session.clone(), Arc::clone(&subscriptions));
        drop(streams);
        sessions.opened.notify_waiters();
        Self { sessions: Arc::clone(sessions), session, subscriptions }
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        let mut streams = self.sessions.streams.lock();
        if streams.get(&self.session).is_some_and(|now| Arc::ptr_eq(now, &self.subscriptions)) {
            streams.remove(&self.session);
        }
    }
}

/// A stream of notifications.
struct Notifications {
    follower: Follower,
    subscriptions: state::Receiver<Subscriptions>,
    /// Whether the client accepts events that have an id but no message.
    accepts_ids: bool,
    _entry: OpenStream,
}

impl Notifications {
    /// The next events; `None` at the end.
    async fn next(&mut self) -> Option<String> {
        loop {
            tokio::select! {
                biased;
                changed = self.subscriptions.changed() => {
                    changed.ok()?;
                    let Subscriptions { revision, resources } =
                        self.subscriptions.borrow_and_update().clone();
                    if self.follower.resources.is_empty() {
                        self.follower.watcher.move_to(revision);
                    }
                    self.follower.follow(resources).ok()?;
                    if self.accepts_ids {
                        return Some(format!("id: {}\ndata:\n\n", self.event_id()));
                    }
                }
                news = self.follower.next() => return match news {
                    StreamEvent::Updated(uris) => {
                        let events = uris.iter().map(|uri| updated(uri, None));
                        let events: Vec<String> = events.collect();
                        // The client is up to date only after the last notification.
                        let (last, before) = events.split_last()?;
                        Some(format!("{}id: {}\n{last}", before.concat(), self.event_id()))
                    }
                    StreamEvent::Nothing => Some(COMMENT.to_owned()),
                    StreamEvent::End => None,
                },
            }
        }
    }

    fn event_id(&self) -> String {
        self.subscriptions.borrow().event_id(self.follower.watcher.revision())
    }
}

/// Gives a client the id of a session.
pub fn begin_session(response: &mut Response) {
    let id = format!("{:032x}", u128::from_be_bytes(RequestId::random().0));
    if let Ok(id) = HeaderValue::from_maybe_shared(Bytes::from(id)) {
        response.headers_mut().insert(SESSION, id);
    }
}

/// The session key of a request. It includes the tenant and, if the API key has a scope, that key,
/// so that nobody can use another client's session.
fn session(call: &Call<'_>, caller: &Caller) -> Option<String> {
    let id = call.headers.get(SESSION)?.to_str().ok()?;
    let key = caller.shard.scoped_key().map(|hash| ranch_proto::hex::encode(&hash.0));
    Some(format!("{} {} {id}", caller.tenant, key.unwrap_or_default()))
}

/// Opens the stream of a session.
pub fn open(
    call: &Call<'_>,
    caller: &Caller,
    notes: &Notes,
    sessions: &Arc<Sessions>,
) -> Result<Response, ApiError> {
    // Clients take this to mean that there is no stream for them.
    let session = session(call, caller)
        .ok_or_else(|| ApiError::MethodNotAllowed { allowed: "POST".to_owned() })?;
    let last = call.headers.get(LAST_EVENT_ID).and_then(|id| id.to_str().ok());
    // No router issues longer ids.
    let last = last.filter(|id| id.len() <= EVENT_ID_MAX);
    let follower = Follower::new(call, caller, notes)?;
    let entry = OpenStream::new(sessions, session, last.and_then(Subscriptions::parse));
    let mut subscriptions = entry.subscriptions.subscribe();
    if !subscriptions.borrow().resources.is_empty() {
        subscriptions.mark_changed();
    }
    let notifications = Notifications {
        follower,
        subscriptions,
        accepts_ids: protocol::accepts_empty_events(call.headers),
        _entry: entry,
    };
    let events = stream::unfold(notifications, |mut notifications| async move {
        let events = notifications.next().await?;
        Some((Ok::<_, BodyError>(Bytes::from(events)), notifications))
    });
    Ok(response::live(EVENTS, Box::pin(events)))
}

/// Answers `resources/subscribe`.
pub async fn subscribe(
    call: &Call<'_>,
    caller: &Caller,
    sessions: &Arc<Sessions>,
    params: &JsonObject,
) -> Result<(), ErrorData> {
    let uri = required(params, "uri")?;
    let resource = Resource::parse(uri).ok_or_else(|| resources::not_a_resource(uri))?;
    let subscriptions = match session(call, caller) {
        Some(session) => sessions.find(&session).await,
        None => None,
    };
    let no_stream = "this router has no open stream of the session: open one with GET, and send \
                     all requests of a session to the same router";
    let subscriptions = subscriptions.ok_or_else(|| ErrorData::invalid_request(no_stream, None))?;
    let now = watcher::read_revision(call.app, caller).await;
    let now = now.map_err(|error| resources::protocol_error(&error.into()))?.revision;
    let mut fits = true;
    subscriptions.send_if_modified(|all| {
        if all.resources.iter().any(|known| known.uri == uri) {
            return false;
        }
        if all.resources.is_empty() {
            all.revision = now;
        }
        all.resources.push(Resource { since: now, ..resource });
        fits = all.event_id(u64::MAX).len() <= EVENT_ID_MAX;
        if !fits {
            all.resources.pop();
        }
        fits
    });
    let too_many = "the session has too many subscriptions: subscribe to a whole phext, such as \
                    ranch://index/";
    if fits { Ok(()) } else { Err(ErrorData::invalid_request(too_many, None)) }
}

/// Answers `resources/unsubscribe`.
pub fn unsubscribe(
    call: &Call<'_>,
    caller: &Caller,
    sessions: &Arc<Sessions>,
    params: &JsonObject,
) -> Result<(), ErrorData> {
    let uri = required(params, "uri")?;
    let session = session(call, caller).unwrap_or_default();
    if let Some(subscriptions) = sessions.streams.lock().get(&session) {
        subscriptions.send_if_modified(|all| {
            let before = all.resources.len();
            all.resources.retain(|resource| resource.uri != uri);
            all.resources.len() < before
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_ids_contain_the_subscriptions() {
        let resources = ["ranch://index/50%25", "ranch://plans/", "ranch://index/tödo list"];
        let resources = resources.map(|uri| Resource::parse(uri).unwrap()).to_vec();
        let subscriptions = Subscriptions { revision: 17, resources };
        let id = subscriptions.event_id(17);
        let expected = "17 ranch://index/50%2525 ranch://plans/ ranch://index/t%C3%B6do%20list";
        assert_eq!(id, expected);
        assert_eq!(Subscriptions::parse(&id), Some(subscriptions));
        for bad in ["", "x", "17 http://index/a"] {
            assert_eq!(Subscriptions::parse(bad), None, "{bad}");
        }
    }
}
