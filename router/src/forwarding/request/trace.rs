//! Follows an HTTP request: passes its id to the nodes, and logs where it waited if it was slow or
//! failed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use http::StatusCode;
use http::header::CONTENT_TYPE;
use parking_lot::Mutex;
use ranch_proto::schema::{KeyRecord, Request};
use ranch_proto::timeline::{Phase, Timeline};
use ranch_proto::{NodeId, ShardError};
use tracing::{Instrument as _, Level, Span, field};

use crate::forwarding::ApiError;
use crate::forwarding::request::context::RequestContext;
use crate::http::response::{EVENTS, Pieces, Response};

/// Wait for the cluster from which a request is logged.
const SLOW: Duration = Duration::from_secs(1);

/// Records only while [`follow`] runs a request or a page of its response.
#[derive(Default)]
pub struct Trace(Mutex<Option<Record>>);

/// Writes its line when it is dropped, so a request whose client has left has one too.
struct Record {
    id: Bytes,
    tenant: String,
    key_id: Bytes,
    /// The hash of the key, the tenant unless the key implies it, and the epoch at which the router
    /// has accepted them.
    access: (Bytes, String, u64),
    /// False for an event stream, which is slow by design.
    is_logged: bool,
    /// Whether the client has asked to wait for an event.
    is_long_poll: bool,
    /// Disabled, unless the level is `debug`: a span costs about as much as a line.
    span: Span,
    timeline: Timeline,
    /// How many parts of the request wait for admission, and how many for a node.
    admissions: u32,
    forwards: u32,
    retries: u32,
    /// The node of the last attempt.
    node: Option<NodeId>,
    last_error: Option<ShardError>,
    /// `done`, or the kind of the error.
    outcome: &'static str,
    has_failed: bool,
}

/// Traces a request, beginning with its admission. Also returns the id of its key, which is empty
/// if there is no valid key, and whether it was a long poll.
pub async fn follow(
    context: &Arc<RequestContext>,
    id: Bytes,
    started: Instant,
    served: impl Future<Output = Result<Response, ApiError>>,
) -> (Result<Response, ApiError>, (Bytes, bool)) {
    let span = if tracing::enabled!(Level::DEBUG) { span_of(&id) } else { Span::none() };
    let _recording = context.trace.begin(Record::new(id, span.clone(), started));
    let mut outcome = if span.is_disabled() { served.await } else { served.instrument(span).await };
    let summary = context.trace.with(|record| {
        if let Ok(response) = &mut outcome
            && response.body().whole().is_none()
        {
            let is_logged = response.headers().get(CONTENT_TYPE).is_none_or(|name| *name != EVENTS);
            let follow = |pages| follow_pages(Arc::clone(context), record, pages, is_logged);
            response.body_mut().wrap_pieces(follow);
        }
        (record.finish(outcome.as_ref().err()), record.is_long_poll)
    });
    (outcome, summary.unwrap_or_default())
}

/// Gives each page its own timeline, so that length alone does not make a response slow.
fn follow_pages(
    context: Arc<RequestContext>,
    request: &Record,
    pages: Pieces,
    is_logged: bool,
) -> Pieces {
    let id = request.id.clone();
    let sender = (request.tenant.clone(), request.key_id.clone(), request.access.clone());
    let followed = stream::unfold((context, pages), move |(context, mut pages)| {
        let mut record = Record::new(id.clone(), Span::none(), Instant::now());
        (record.tenant, record.key_id, record.access) = sender.clone();
        record.is_logged = is_logged;
        record.count(Phase::Admission, -1);
        async move {
            let recording = context.trace.begin(record);
            let page = pages.next().await;
            let has_failed = matches!(page, Some(Err(_)));
            let outcome = if has_failed { "the response was cut short" } else { "sent a page" };
            context.trace.with(|it| (it.outcome, it.has_failed) = (outcome, has_failed));
            drop(recording);
            page.map(|page| (page, (context, pages)))
        }
    });
    Box::pin(followed.fuse())
}

impl Trace {
    /// Records who has sent the request. `tenant` is empty for the cluster's own routes.
    pub fn identify(&self, tenant: &str, key: Option<&KeyRecord>, epoch: u64) {
        self.with(|record| {
            tenant.clone_into(&mut record.tenant);
            if let Some(key) = key {
                record.key_id = key.key_id.clone().into();
            }
            let acts_for = if key.is_some_and(|key| key.tenant == tenant) { "" } else { tenant };
            let hash = key.map_or_default(|key| key.hash.clone());
            record.access = (hash, acts_for.to_owned(), epoch);
            if !record.span.is_disabled() {
                record.record_sender(&record.span);
            }
        });
    }

    /// Records that the client has asked to wait for an event, so that a late response is not slow.
    pub fn expect_wait(&self, seconds: u64) {
        self.with(|record| record.is_long_poll = seconds > 0);
    }

    /// Ends the admission with which the request began.
    pub fn end_admission(&self) {
        self.with(|record| record.count(Phase::Admission, -1));
    }

    /// Adds the request's id to a message for a node, and what the node needs to check its access.
    pub fn label(&self, request: &mut Request) {
        self.with(|record| {
            request.http_id = record.id.clone();
            (request.key_hash, request.acts_for, request.key_epoch) = record.access.clone();
        });
    }

    /// Records that an attempt begins; `node` is `None` if no replica is known.
    pub fn begin_attempt(&self, node: Option<NodeId>) {
        self.with(|record| record.node = node);
    }

    /// Records why an attempt must be repeated.
    pub fn note_retry(&self, cause: &ShardError) {
        self.with(|it| (it.retries, it.last_error) = (it.retries + 1, Some(cause.clone())));
    }

    pub fn wait_for_admission(&self) -> Wait<'_> {
        self.wait(Phase::Admission)
    }

    pub fn wait_for_node(&self) -> Wait<'_> {
        self.wait(Phase::Forwarding)
    }

    fn wait(&self, phase: Phase) -> Wait<'_> {
        self.with(|record| record.count(phase, 1));
        Wait(self, phase)
    }

    fn begin(&self, record: Record) -> Recording<'_> {
        *self.0.lock() = Some(record);
        Recording(self)
    }

    fn with<T>(&self, change: impl FnOnce(&mut Record) -> T) -> Option<T> {
        self.0.lock().as_mut().map(change)
    }
}

/// Counts the time until it is dropped. Several parts of a request may wait concurrently.
pub struct Wait<'a>(&'a Trace, Phase);

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.0.with(|record| record.count(self.1, -1));
    }
}

/// Ends a record when it is dropped, even if something still holds the request's context.
struct Recording<'a>(&'a Trace);

impl Drop for Recording<'_> {
    fn drop(&mut self) {
        *self.0.0.lock() = None;
    }
}

fn span_of(id: &[u8]) -> Span {
    let id = &*String::from_utf8_lossy(id);
    tracing::error_span!(parent: None, "request", id, tenant = field::Empty, key = field::Empty)
}

impl Record {
    fn new(id: Bytes, span: Span, started: Instant) -> Self {
        Self {
            id,
            tenant: String::new(),
            key_id: Bytes::new(),
            access: (Bytes::new(), String::new(), 0),
            is_logged: true,
            is_long_poll: false,
            span,
            timeline: Timeline::new(started),
            admissions: 1,
            forwards: 0,
            retries: 0,
            node: None,
            last_error: None,
            outcome: "the client stopped waiting",
            has_failed: false,
        }
    }

    fn count(&mut self, phase: Phase, change: i32) {
        let waits =
            if phase == Phase::Admission { &mut self.admissions } else { &mut self.forwards };
        *waits = waits.saturating_add_signed(change);
        let current = match (self.forwards, self.admissions) {
            (0, 0) => Phase::Other,
            (0, _) => Phase::Admission,
            _ => Phase::Forwarding,
        };
        self.timeline.enter(current, Instant::now());
    }

    fn finish(&mut self, error: Option<&ApiError>) -> Bytes {
        self.outcome = error.map_or("done", ApiError::kind);
        // The response explains a full quota or a missing feature.
        let explained = [StatusCode::INSUFFICIENT_STORAGE, StatusCode::NOT_IMPLEMENTED];
        let status = error.map(ApiError::status);
        self.has_failed = status.is_some_and(|it| it.is_server_error() && !explained.contains(&it));
        self.key_id.clone()
    }

    fn record_sender(&self, span: &Span) {
        span.record("tenant", &*self.tenant);
        span.record("key", &*String::from_utf8_lossy(&self.key_id));
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        self.timeline.enter(Phase::Other, Instant::now());
        let is_notable = self.has_failed || self.timeline.waited() >= SLOW;
        if !self.is_logged || (!is_notable && self.span.is_disabled()) {
            return;
        }
        let span = span_of(&self.id);
        self.record_sender(&span);
        let _span = span.entered();
        let (waited_in, phases) = (self.timeline.longest(), self.timeline.to_string());
        let (retries, node, outcome) = (self.retries, self.node.map(|it| it.0), self.outcome);
        let cause = self.last_error.as_ref().map(ToString::to_string);
        if self.has_failed {
            tracing::warn!(waited_in, phases, retries, node, cause, outcome, "failed request");
        } else if is_notable {
            tracing::warn!(waited_in, phases, retries, node, cause, outcome, "slow request");
        } else {
            tracing::debug!(phases, retries, node, cause, outcome, "handled request");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn streamed_pages_carry_the_ids_of_their_request() {
        let context = Arc::<RequestContext>::default();
        let held = Arc::clone(&context);
        let pages: Pieces = Box::pin(stream::iter(0..2).map(move |_| {
            let mut request = Request::default();
            held.trace.label(&mut request);
            Ok(Bytes::from([request.http_id, request.key_hash].concat()))
        }));
        let served = async {
            let key = KeyRecord { hash: "key".into(), ..KeyRecord::default() };
            context.trace.identify("will", Some(&key), 1);
            Ok(Response::new(pages.into()))
        };
        let (response, _) =
            follow(&context, Bytes::from_static(b"id "), Instant::now(), served).await;
        let Ok(pages) = response.unwrap().into_body().into_pieces() else { panic!("not streamed") };
        assert_eq!(pages.map(Result::unwrap).collect::<Vec<_>>().await, ["id key"; 2]);
    }
}
