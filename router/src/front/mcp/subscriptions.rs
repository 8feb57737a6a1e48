//! Subscriptions to resources: clients learn that a scroll or a phext has changed.
//!
//! The response to `subscriptions/listen` is a stream of notifications about the resources that the
//! request names. Clients of earlier versions have [`sessions`].

mod sessions;

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ranch_platform::shares::Share;
use ranch_proto::phext::PhextName;
use ranch_proto::schema::ListChanges;
use ranch_proto::{Coordinate, Pattern};
use rmcp::model::{ErrorData, JsonObject, RequestId, SubscriptionFilter};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::protocol::Era;
use super::resources;
use crate::forwarding::{ApiError, App, Call, Caller};
use crate::http::response::{self, BodyError, EVENTS, Response};
use crate::notes::Notes;
use crate::notes::change_feeds::Prefix;
use crate::notes::error::ChangesGone;
use crate::notes::watcher::{Waited, Watcher};

pub use sessions::{Sessions, begin_session, open, subscribe, unsubscribe};

/// Tells clients which request a notification belongs to.
const SUBSCRIPTION_ID: &str = "io.modelcontextprotocol/subscriptionId";
/// Maximum resources of a stream.
const RESOURCES_MAX: usize = 1_000;
/// Maximum length of the id of a request for a stream, in bytes. Each notification repeats it.
const ID_BYTES_MAX: usize = 256;
/// Memory of a resource and of its notification, besides the copies of its URI, in bytes.
const RESOURCE_BYTES: usize = 1 << 10;
/// Number of copies of a URI in memory: in the session, in the stream, in prefixes and in events.
const URI_COPIES: usize = 6;
/// Interval of comments, by which clients notice a broken connection.
const COMMENT_INTERVAL: Duration = Duration::from_secs(10);
/// A server-sent event without content.
const COMMENT: &str = ":\n\n";
/// Pause after the changes could not be read.
const ERROR_PAUSE: Duration = Duration::from_millis(200);

/// A resource that a client follows.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Resource {
    uri: String,
    /// The keys of its scroll, or only the phext for the table of contents.
    prefixes: Vec<Prefix>,
    /// The changes up to this revision precede the subscription.
    since: u64,
}

impl Resource {
    fn parse(uri: &str) -> Option<Self> {
        let (phext, coordinate) = resources::parse(uri)?;
        let phext = PhextName::parse(&phext).ok()?.into_string();
        let prefixes = if coordinate.is_empty() {
            vec![Prefix::new(&phext, &[])]
        } else {
            let at = Coordinate::parse(&coordinate).ok()?;
            // Earlier releases have stored some paths with padding.
            let padded = at.to_padded().filter(|padded| *padded != at);
            padded.into_iter().chain([at]).map(|at| Prefix::new(&phext, &at.to_key())).collect()
        };
        Some(Self { uri: uri.to_owned(), prefixes, since: 0 })
    }
}

/// Watches the resources of one client.
struct Follower {
    app: App,
    watcher: Watcher,
    resources: Vec<Resource>,
    /// The memory of the resources.
    memory: Share,
    next_comment: Instant,
}

/// What a stream sends next.
enum StreamEvent {
    /// Notifications that these resources have changed.
    Updated(Vec<String>),
    /// A comment.
    Nothing,
    /// The stream ends, because the router is stopping.
    End,
}

impl Follower {
    fn new(call: &Call<'_>, caller: &Caller, notes: &Notes) -> Result<Self, ApiError> {
        Ok(Self {
            app: call.app.clone(),
            watcher: Watcher::new(
                call,
                caller,
                notes,
                0.into(),
                ListChanges::default(),
                Pattern::ALL,
            )?,
            resources: Vec::new(),
            memory: call.app.budget.requests.empty(caller.owner()),
            next_comment: Instant::now() + COMMENT_INTERVAL,
        })
    }

    /// Replaces the resources. Fails if the tenant's share of the router has no room for them.
    fn follow(&mut self, resources: Vec<Resource>) -> Result<(), ApiError> {
        let bytes = resources.iter().map(|it| RESOURCE_BYTES + URI_COPIES * it.uri.len()).sum();
        self.memory.shrink_to(0);
        self.memory = self.app.budget.lasting(self.memory.owner(), bytes)?;
        self.watcher
            .wait_only_for(resources.iter().flat_map(|it| it.prefixes.clone()).collect())?;
        self.resources = resources;
        Ok(())
    }

    /// Waits for the next event. Cancel-safe.
    async fn next(&mut self) -> StreamEvent {
        loop {
            if self.app.is_stopping() {
                return StreamEvent::End;
            }
            if self.next_comment <= Instant::now() {
                self.next_comment = Instant::now() + COMMENT_INTERVAL;
                return StreamEvent::Nothing;
            }
            let until = self.next_comment;
            if self.resources.is_empty() {
                // Without subscriptions, there is no need to read the changes of the tenant.
                let _ = tokio::time::timeout_at(until, self.app.stopped()).await;
            } else if let Some(uris) = self.updated(until).await
                && !uris.is_empty()
            {
                return StreamEvent::Updated(uris);
            }
        }
    }

    /// The resources that the next changes concern; `None` if there are no changes in time.
    async fn updated(&mut self, until: Instant) -> Option<Vec<String>> {
        if self.watcher.is_consistent() {
            match self.watcher.wait_until(until).await {
                Waited::Changes => {}
                Waited::Timeout => return None,
                Waited::End => {
                    // A new reader replaces the shared one, unless the router stops.
                    self.watcher.move_to(self.watcher.revision());
                    tokio::time::sleep(ERROR_PAUSE).await;
                }
            }
        }
        let changes = match tokio::time::timeout_at(until, self.watcher.next()).await.ok()? {
            Ok(changes) => changes,
            Err(error) if let Some(&ChangesGone { revision }) = error.part() => {
                self.watcher.move_to(revision);
                return Some(self.resources.iter().map(|resource| resource.uri.clone()).collect());
            }
            Err(_) => {
                tokio::time::sleep(ERROR_PAUSE).await;
                return None;
            }
        };
        let mut revisions = HashMap::new();
        for change in changes {
            for key in [change.coordinate.to_key(), Vec::new()] {
                revisions.insert(Prefix::new(&change.phext, &key), change.revision);
            }
        }
        let is_updated = |resource: &&Resource| {
            let mut latest = resource.prefixes.iter().filter_map(|prefix| revisions.get(prefix));
            latest.any(|revision| *revision > resource.since)
        };
        Some(self.resources.iter().filter(is_updated).map(|it| it.uri.clone()).collect())
    }
}

/// Answers `subscriptions/listen`.
pub async fn listen(
    call: &Call<'_>,
    caller: &Caller,
    notes: &Notes,
    id: &RequestId,
    params: &JsonObject,
) -> Result<Response, ErrorData> {
    let filter = params.get("notifications").cloned().map(serde_json::from_value);
    let Some(Ok(SubscriptionFilter { resource_subscriptions, .. })) = filter else {
        let message = "`params` must have the object \"notifications\", which says what to send";
        return Err(ErrorData::invalid_params(message, None));
    };
    let uris = resource_subscriptions.unwrap_or_default();
    if uris.len() > RESOURCES_MAX {
        let message = format!("a stream may have at most {RESOURCES_MAX} resources");
        return Err(ErrorData::invalid_params(message, None));
    }
    if id.to_string().len() > ID_BYTES_MAX {
        let message = format!("the id of this request may have at most {ID_BYTES_MAX} bytes");
        return Err(ErrorData::invalid_request(message, None));
    }
    let wanted: Vec<Resource> = uris.iter().filter_map(|uri| Resource::parse(uri)).collect();
    // The client is told which of its URIs are supported.
    let uris: Vec<String> = wanted.iter().map(|resource| resource.uri.clone()).collect();
    let refused = |error: ApiError| resources::protocol_error(&error);
    let mut follower = Follower::new(call, caller, notes).map_err(refused)?;
    follower.follow(wanted).map_err(refused)?;
    if !uris.is_empty() {
        follower.watcher.skip_to_now().await.map_err(refused)?;
    }
    let notifications =
        if uris.is_empty() { json!({}) } else { json!({ "resourceSubscriptions": uris }) };
    let meta = json!({ SUBSCRIPTION_ID: id });
    let accepted = json!({ "_meta": meta, "notifications": notifications });
    let accepted = notification("notifications/subscriptions/acknowledged", &accepted);
    let start = (follower, meta, ended(id));
    let rest = stream::unfold(Some(start), |state| async move {
        let (mut follower, meta, end) = state?;
        let piece = match follower.next().await {
            StreamEvent::Updated(uris) => {
                uris.iter().map(|uri| updated(uri, Some(&meta))).collect()
            }
            StreamEvent::Nothing => COMMENT.to_owned(),
            StreamEvent::End => return Some((Ok(Bytes::from(end)), None)),
        };
        Some((Ok::<_, BodyError>(Bytes::from(piece)), Some((follower, meta, end))))
    });
    let first = stream::iter([Ok(Bytes::from(accepted))]);
    Ok(response::live(EVENTS, Box::pin(first.chain(rest))))
}

/// The response that ends a subscription.
fn ended(id: &RequestId) -> String {
    let result = json!({ "resultType": "complete", "_meta": { SUBSCRIPTION_ID: id } });
    let result = super::for_era(super::members(&result), Era::Modern);
    event(&json!({ "jsonrpc": "2.0", "id": id, "result": result }))
}

/// Says that a resource has changed.
fn updated(uri: &str, meta: Option<&Value>) -> String {
    let mut params = json!({ "uri": uri });
    if let Some(meta) = meta {
        params["_meta"] = meta.clone();
    }
    notification("notifications/resources/updated", &params)
}

fn notification(method: &str, params: &Value) -> String {
    event(&json!({ "jsonrpc": "2.0", "method": method, "params": params }))
}

/// A server-sent event with a message.
fn event(message: &Value) -> String {
    format!("data: {message}\n\n")
}
