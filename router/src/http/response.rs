//! Responses: a body that is complete, or one that is streamed in pieces.
//!
//! No cache may store a response. The connection adds `Cache-Control: no-store`, and only the
//! explorer's files set another value.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt};
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue};
use http_body::{Body, Frame, SizeHint};
use ranch_platform::shares::Share;
use serde::Serialize;

use crate::http::SMALL_BYTES;
use crate::http::client_timeouts::InFlight;
use crate::http::request_log::RequestLine;

/// The response to one request.
pub type Response = http::Response<ResponseBody>;

/// Why a response cannot be completed. Its connection is closed, so that no client mistakes a
/// truncated body for a complete one.
#[derive(Debug, thiserror::Error)]
#[error("the response cannot be completed: {reason}")]
pub struct BodyError {
    /// The error of the stream that produces the body.
    pub reason: String,
}

/// The pieces of a long body.
pub type Pieces = Pin<Box<dyn Stream<Item = Result<Bytes, BodyError>> + Send>>;

/// Completes when a body must end early, either with an error or as if it were complete.
pub type Cutoff = Pin<Box<dyn Future<Output = Option<BodyError>> + Send>>;

/// Content type of text.
pub const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
/// Content type of JSON.
pub const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// Server-sent events.
pub const EVENTS: HeaderValue = HeaderValue::from_static("text/event-stream");
/// JSON that describes an error (RFC 9457).
pub const PROBLEM: HeaderValue = HeaderValue::from_static("application/problem+json");

/// Forbids caching. Responses depend on the key, which a cache does not recognize in
/// `X-SQ-API-Key`, and a GET may write. Even revalidation is unsafe: tenants have equal `ETag`s.
const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");
/// Tells nginx to pass a body on at once.
const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
/// Maximum bytes that a connection receives at once.
const PIECE_BYTES: usize = 256 << 10;
/// A server-sent event that clients ignore.
const COMMENT: Bytes = Bytes::from_static(b":\n\n");

/// The body of a [`Response`]. Its request counts as running until it is sent.
pub struct ResponseBody {
    content: Content,
    in_flight: Option<InFlight>,
    line: Option<Box<RequestLine>>,
    /// The memory of the request itself.
    pub(crate) admission: Option<Share>,
    /// Whether a comment may be sent between two pieces.
    is_event_stream: bool,
    pub(crate) cutoff: Option<Cutoff>,
}

enum Content {
    Whole(Bytes),
    Pieces(Pieces),
}

impl ResponseBody {
    fn new(content: Content) -> Self {
        Self {
            content,
            in_flight: None,
            line: None,
            admission: None,
            cutoff: None,
            is_event_stream: false,
        }
    }

    /// Holds a memory share until the body has been sent. For a complete body, the share shrinks to
    /// the body's length.
    pub fn hold(&mut self, mut share: Share) {
        match &mut self.content {
            Content::Whole(bytes) if bytes.len() as u64 <= SMALL_BYTES => {}
            Content::Whole(bytes) => {
                share.shrink_to(bytes.len() as u64);
                *bytes = share.attach(std::mem::take(bytes));
            }
            Content::Pieces(pieces) => {
                let rest = std::mem::replace(pieces, Box::pin(stream::empty()));
                *pieces = Box::pin(rest.inspect(move |_| {
                    let _held = &share;
                }));
            }
        }
    }

    /// Wraps the pieces of a streamed body.
    pub(crate) fn wrap_pieces(&mut self, wrap: impl FnOnce(Pieces) -> Pieces) {
        if let Content::Pieces(pieces) = &mut self.content {
            *pieces = wrap(std::mem::replace(pieces, Box::pin(stream::empty())));
        }
    }

    /// The bytes, when they are known before sending.
    pub fn whole(&self) -> Option<&Bytes> {
        match &self.content {
            Content::Whole(bytes) => Some(bytes),
            Content::Pieces(_) => None,
        }
    }

    /// The length in bytes, when it is known before sending.
    pub fn known_length(&self) -> Option<usize> {
        self.whole().map(Bytes::len)
    }

    /// Whether the connection receives the whole body in one piece.
    pub fn is_sent_at_once(&self) -> bool {
        self.known_length().is_some_and(|length| length <= PIECE_BYTES)
    }

    /// The pieces of a body whose length is unknown.
    ///
    /// # Errors
    /// Returns the body if its length is known.
    pub fn into_pieces(self) -> Result<Pieces, Self> {
        match self.content {
            Content::Pieces(pieces) => Ok(pieces),
            Content::Whole(_) => Err(self),
        }
    }

    /// Logs the request: at once if the length of the body is known, otherwise when it has been
    /// sent.
    pub(crate) fn log(&mut self, mut line: RequestLine) {
        match self.known_length() {
            // Dropping the line here logs it.
            Some(length) => line.bytes = length as u64,
            None => self.line = Some(Box::new(line)),
        }
    }
}

impl From<Bytes> for ResponseBody {
    fn from(bytes: Bytes) -> Self {
        Self::new(Content::Whole(bytes))
    }
}

impl From<Pieces> for ResponseBody {
    fn from(pieces: Pieces) -> Self {
        Self::new(Content::Pieces(pieces))
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        if let Some(cutoff) = &mut this.cutoff
            && let Poll::Ready(error) = cutoff.as_mut().poll(cx)
        {
            (this.content, this.cutoff) = (Content::Whole(Bytes::new()), None);
            return Poll::Ready(error.map(Err));
        }
        match &mut this.content {
            Content::Whole(bytes) if bytes.is_empty() => Poll::Ready(None),
            // A large body is sent in pieces, so that it does not count as sent while most of it
            // still waits for the client.
            Content::Whole(bytes) => {
                let length = bytes.len().min(PIECE_BYTES);
                Poll::Ready(Some(Ok(Frame::data(bytes.split_to(length)))))
            }
            Content::Pieces(pieces) => {
                let mut piece = pieces.as_mut().poll_next(cx);
                if piece.is_pending()
                    && this.is_event_stream
                    && this.in_flight.as_ref().is_some_and(InFlight::take_probe_request)
                {
                    piece = Poll::Ready(Some(Ok(COMMENT)));
                }
                if let (Poll::Ready(Some(Ok(piece))), Some(line)) = (&piece, &mut this.line) {
                    line.bytes += piece.len() as u64;
                }
                piece.map_ok(Frame::data)
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(&self.content, Content::Whole(bytes) if bytes.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Content::Pieces(_) => SizeHint::default(),
        }
    }
}

/// Prepares a response for its connection. No cache may store it, unless it has its own
/// `Cache-Control`. The request counts as running until the response is sent.
pub fn begin(response: &mut Response, in_flight: InFlight) {
    in_flight.respond();
    response.headers_mut().entry(CACHE_CONTROL).or_insert(NO_STORE);
    // A stored file may have this type, too. Comments would damage it.
    let is_event_stream = response.headers().get(CONTENT_TYPE).is_some_and(|name| *name == EVENTS)
        && !response.headers().contains_key(http::header::CONTENT_LENGTH);
    let body = response.body_mut();
    (body.in_flight, body.is_event_stream) = (Some(in_flight), is_event_stream);
}

/// A 200 with this content type.
pub fn of(content_type: HeaderValue, body: impl Into<ResponseBody>) -> Response {
    let mut response = Response::new(body.into());
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

/// A 200 with a text.
pub fn text(text: impl Into<Bytes>) -> Response {
    of(TEXT, text.into())
}

/// A 200 with a streamed body.
pub fn pieces(content_type: HeaderValue, pieces: Pieces) -> Response {
    of(content_type, pieces)
}

/// A 200 with a live stream, which proxies must not buffer.
pub fn live(content_type: HeaderValue, pieces: Pieces) -> Response {
    let mut response = of(content_type, pieces);
    response.headers_mut().insert(BUFFERING, HeaderValue::from_static("no"));
    response
}

/// A JSON response. Only used for values of this crate, whose keys are all strings.
pub fn json(status: StatusCode, value: &impl Serialize) -> Response {
    // Serializing fails only for maps with non-string keys, and there are none.
    let bytes = serde_json::to_vec(value).unwrap_or_default();
    let mut response = of(JSON, Bytes::from(bytes));
    *response.status_mut() = status;
    response
}

/// A response without a body.
pub fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Bytes::new().into());
    *response.status_mut() = status;
    response
}

const APPLIED: HeaderName = HeaderName::from_static("x-ranch-applied");

/// Adds the applied index to a response that may be stale.
pub fn mark_stale(response: &mut Response, applied: Option<u64>) {
    if let Some(applied) = applied {
        response.headers_mut().insert(APPLIED, HeaderValue::from(applied));
    }
}
