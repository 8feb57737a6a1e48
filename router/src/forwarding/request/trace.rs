//! Follows an HTTP request: passes its id to the nodes, and logs where it waited if it was slow or
//! failed. The functions do nothing outside a request, as in a background task.

use std::pin::pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use http::StatusCode;
use http::header::CONTENT_TYPE;
use ranch_proto::schema::{KeyRecord, Request};
use ranch_proto::timeline::{Phase, Timeline};
use ranch_proto::{NodeId, ShardError};
use tracing::{Instrument as _, Level, Span, field};

use crate::forwarding::error::ApiError;
use crate::forwarding::request::context::{self, RequestContext};
use crate::http::response::{EVENTS, Pieces, Response};

/// Wait for the cluster from which a request is logged.
const SLOW: Duration = Duration::from_secs(1);

/// Writes its line when it is dropped, so a request whose client has left has one too.
pub struct RequestTrace {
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

/// Runs a request in a new [context], beginning with its admission. Also returns the id of its key,
/// which is empty if there is no valid key, and whether it was a long poll.
pub async fn follow(
    id: Bytes,
    started: Instant,
    served: impl Future<Output = Result<Response, ApiError>>,
) -> (Result<Response, ApiError>, (Bytes, bool)) {
    let span = if tracing::enabled!(Level::DEBUG) { span_of(&id) } else { Span::none() };
    let trace = RequestTrace::new(id, span.clone(), started);
    let mut scoped = pin!(trace.into_context().scope(served));
    let mut outcome = if span.is_disabled() {
        scoped.as_mut().await
    } else {
        scoped.as_mut().instrument(span).await
    };
    let summary = scoped.take_value().and_then(|mut context| {
        let context = context.get_mut();
        if let Ok(response) = &mut outcome
            && response.body().whole().is_none()
        {
            let is_logged = response.headers().get(CONTENT_TYPE).is_none_or(|name| *name != EVENTS);
            let (number, trace) = (context.number(), context.trace.as_ref()?);
            response.body_mut().wrap_pieces(|pages| follow_pages(trace, number, pages, is_logged));
        }
        let trace = context.trace.as_mut()?;
        Some((trace.finish(outcome.as_ref().err()), trace.is_long_poll))
    });
    (outcome, summary.unwrap_or_default())
}

/// Gives each page its own timeline, so that length alone does not make a response slow.
fn follow_pages(request: &RequestTrace, number: u64, pages: Pieces, is_logged: bool) -> Pieces {
    let id = request.id.clone();
    let sender = (request.tenant.clone(), request.key_id.clone(), request.access.clone());
    let followed = stream::unfold(pages, move |mut pages| {
        let mut trace = RequestTrace::new(id.clone(), Span::none(), Instant::now());
        (trace.tenant, trace.key_id, trace.access) = sender.clone();
        trace.is_logged = is_logged;
        trace.count(Phase::Admission, -1);
        RequestContext { number, ..trace.into_context() }.scope(async move {
            let page = pages.next().await;
            let has_failed = matches!(page, Some(Err(_)));
            let outcome = if has_failed { "the response was cut short" } else { "sent a page" };
            with(|trace| (trace.outcome, trace.has_failed) = (outcome, has_failed));
            page.map(|page| (page, pages))
        })
    });
    Box::pin(followed.fuse())
}

/// Records who has sent the request. `tenant` is empty for the cluster's own routes.
pub fn identify(tenant: &str, key: Option<&KeyRecord>, epoch: u64) {
    with(|trace| {
        tenant.clone_into(&mut trace.tenant);
        if let Some(key) = key {
            trace.key_id = key.key_id.clone().into();
        }
        let acts_for = if key.is_some_and(|key| key.tenant == tenant) { "" } else { tenant };
        let hash = key.map_or_default(|key| key.hash.clone());
        trace.access = (hash, acts_for.to_owned(), epoch);
        if !trace.span.is_disabled() {
            trace.record_sender(&trace.span);
        }
    });
}

/// Records that the client has asked to wait for an event, so that a late response is not slow.
pub fn expect_wait(seconds: u64) {
    with(|trace| trace.is_long_poll = seconds > 0);
}

/// Ends the admission with which the request began.
pub fn end_admission() {
    with(|trace| trace.count(Phase::Admission, -1));
}

/// Adds the request's id to a message for a node, and what the node needs to check its access.
pub fn label(request: &mut Request) {
    with(|trace| {
        request.http_id = trace.id.clone();
        (request.key_hash, request.acts_for, request.key_epoch) = trace.access.clone();
    });
}

/// Records that an attempt begins; `node` is `None` if no replica is known.
pub fn begin_attempt(node: Option<NodeId>) {
    with(|trace| trace.node = node);
}

/// Records why an attempt must be repeated.
pub fn note_retry(cause: &ShardError) {
    with(|trace| (trace.retries, trace.last_error) = (trace.retries + 1, Some(cause.clone())));
}

/// Counts the time until it is dropped. Several parts of a request may wait concurrently.
pub struct Wait(Phase);

impl Wait {
    pub fn for_admission() -> Self {
        Self::begin(Phase::Admission)
    }

    pub fn for_node() -> Self {
        Self::begin(Phase::Forwarding)
    }

    fn begin(phase: Phase) -> Self {
        with(|trace| trace.count(phase, 1));
        Self(phase)
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        with(|trace| trace.count(self.0, -1));
    }
}

fn with<T>(change: impl FnOnce(&mut RequestTrace) -> T) -> Option<T> {
    context::with(|context| context.trace.as_mut().map(change))?
}

fn span_of(id: &[u8]) -> Span {
    let id = &*String::from_utf8_lossy(id);
    tracing::error_span!(parent: None, "request", id, tenant = field::Empty, key = field::Empty)
}

impl RequestTrace {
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

    fn into_context(self) -> RequestContext {
        RequestContext { trace: Some(self), ..RequestContext::default() }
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

impl Drop for RequestTrace {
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
        let pages: Pieces = Box::pin(stream::iter(0..2).map(|_| {
            let mut request = Request::default();
            label(&mut request);
            Ok(Bytes::from([request.http_id, request.key_hash].concat()))
        }));
        let served = async {
            identify("will", Some(&KeyRecord { hash: "key".into(), ..KeyRecord::default() }), 1);
            Ok(Response::new(pages.into()))
        };
        let (response, _) = follow(Bytes::from_static(b"id "), Instant::now(), served).await;
        let Ok(pages) = response.unwrap().into_body().into_pieces() else { panic!("not streamed") };
        assert_eq!(pages.map(Result::unwrap).collect::<Vec<_>>().await, ["id key"; 2]);
    }
}
