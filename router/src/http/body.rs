//! The body of a request. Its unread rest is discarded, so that the next request on the connection
//! can be read.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http::header::TRANSFER_ENCODING;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;

use crate::http::sender::Sender;
use crate::http::wakeups;

/// Maximum unread bytes of a body that are discarded so that the connection can be reused.
const REST_MAX: u64 = 64 << 10;
/// Maximum wait for these bytes. Clients have usually sent them by the time they get a response.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(250);

/// Whether the frames of a request's body still have a transfer coding. hyper requires that the
/// last coding is `chunked`, and removes only that one.
pub fn has_transfer_coding(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(TRANSFER_ENCODING).into_iter();
    let codings = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    let changes_bytes = |it: &&[u8]| !it.is_empty() && !it.eq_ignore_ascii_case(b"identity");
    codings.map(<[u8]>::trim_ascii).filter(changes_bytes).count() > 1
}

/// A request body. If it is dropped before its end, its [`Rest`] receives the unread remainder.
pub struct Incoming {
    /// Present until this is dropped.
    body: Option<hyper::body::Incoming>,
    /// Set when nothing more arrives.
    end: Option<End>,
    rest: Arc<Mutex<Remainder>>,
    sender: Sender,
    /// The decoded size, if the frames are gzip.
    gzip: Option<SizeHint>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Read,
    Broken,
}

/// The unread rest of a body, after the response.
pub struct Rest(Arc<Mutex<Remainder>>);

#[derive(Default)]
enum Remainder {
    #[default]
    Nothing,
    Unread(hyper::body::Incoming),
    /// The start of the next request cannot be determined.
    Broken,
}

impl Incoming {
    /// Wraps a body. Also returns the handle to its unread remainder.
    pub fn new(body: hyper::body::Incoming, sender: Sender) -> (Self, Rest) {
        let rest = Arc::default();
        let end = body.is_end_stream().then_some(End::Read);
        (Self { body: Some(body), end, rest: Arc::clone(&rest), sender, gzip: None }, Rest(rest))
    }

    pub fn sender(&self) -> Sender {
        self.sender.clone()
    }

    /// Marks the frames as gzip. The size hint then refers to the decoded bytes.
    pub fn set_gzip(&mut self, decoded_bytes: Option<u64>) {
        self.gzip = Some(decoded_bytes.map_or_default(SizeHint::with_exact));
    }

    pub fn is_gzip(&self) -> bool {
        self.gzip.is_some()
    }

    /// After the last frame: whether the client has cancelled the body. hyper reports no error if
    /// an HTTP/2 stream is reset with `NO_ERROR`.
    pub fn is_cut_off(&self) -> bool {
        self.sender.connection.activity.is_multiplexed() && !self.is_end_stream()
    }

    /// Keeps the request running if its HTTP/1 client leaves, so that it can use all bytes that
    /// have arrived.
    pub fn outlast_client(&self) {
        self.sender.connection.activity.outlast_client();
    }
}

impl Body for Incoming {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let is_multiplexed = self.sender.connection.activity.is_multiplexed();
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let (frame, connection) = wakeups::hold(|| Pin::new(&mut *body).poll_frame(cx));
        // An HTTP/2 connection must update its window even after the last piece.
        if let Some(connection) = connection.filter(|_| is_multiplexed || !body.is_end_stream()) {
            connection.wake();
        }
        match &frame {
            Poll::Ready(None) => self.end = self.end.or(Some(End::Read)),
            Poll::Ready(Some(Err(_))) => self.end = Some(End::Broken),
            _ => {}
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.gzip
            .as_ref()
            .map_or_else(|| self.body.as_ref().map_or_default(Body::size_hint), Clone::clone)
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        *self.rest.lock() = match self.end {
            Some(End::Broken) => Remainder::Broken,
            Some(End::Read) => Remainder::Nothing,
            None if self.is_end_stream() => Remainder::Nothing,
            None => self.body.take().map_or(Remainder::Nothing, Remainder::Unread),
        };
    }
}

impl Rest {
    /// Whether the next request on this connection can be read. If `may` is true, first discards a
    /// short rest of the body.
    pub async fn discard(self, may: bool) -> bool {
        let left = std::mem::take(&mut *self.0.lock());
        let mut body = match left {
            Remainder::Nothing => return true,
            Remainder::Unread(body) if may && body.size_hint().lower() <= REST_MAX => body,
            Remainder::Unread(_) | Remainder::Broken => return false,
        };
        let reading = async {
            let mut left = REST_MAX;
            while let Some(frame) = body.frame().await {
                let Ok(frame) = frame else { return false };
                let length = frame.data_ref().map_or(0, Bytes::len) as u64;
                let Some(still) = left.checked_sub(length) else { return false };
                left = still;
            }
            true
        };
        tokio::time::timeout(DISCARD_TIMEOUT, reading).await.unwrap_or(false)
    }
}
