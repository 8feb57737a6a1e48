//! Shows [`Stalls`] how a client reads a response, and lets it end the response.
//!
//! hyper does not poll a body while its client reads nothing. So the pieces report their progress,
//! and a response ends with its connection's or HTTP/2 stream's task.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::http::SMALL_BYTES;
use crate::http::connection_limit::Slot;
use crate::http::response::{BodyError, ResponseBody};
use crate::http::stalls::{Client, Stalls, Waiting};

/// Runs the tasks of one connection's HTTP/2 streams. A proxy may send other tenants' requests on
/// the same connection, so each stream can end alone.
///
/// hyper calls the service for a new stream, and then passes the stream's task to the executor,
/// before it accepts the next one. So the signal that the service has just made belongs to that
/// task.
#[derive(Clone, Default)]
pub struct StreamExecutor(Arc<Mutex<Option<Arc<Notify>>>>);

impl StreamExecutor {
    /// Returns the signal that resets the stream for which hyper is calling the service.
    pub fn announce_stream(&self) -> Arc<Notify> {
        Arc::clone(self.0.lock().insert(Arc::default()))
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        let (reset, stream) = (self.0.lock().take().unwrap_or_default(), Box::pin(stream));
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = stream => {}
                () = reset.notified() => {}
            }
        });
    }
}

pub struct WatchedBody(ResponseBody, Option<Arc<Client>>);

pub struct Piece(Bytes, Option<Waiting>);

impl WatchedBody {
    /// `stream` resets the request's HTTP/2 stream. A small response fits into the socket's buffer,
    /// unless the flow control of HTTP/2 holds it back.
    pub fn new(
        body: ResponseBody,
        stalls: &Stalls,
        slot: &Slot,
        stream: Option<Arc<Notify>>,
    ) -> Self {
        let is_large = body.known_length().is_none_or(|length| length as u64 > SMALL_BYTES);
        let client =
            body.admission.as_ref().filter(|_| is_large || stream.is_some()).map(|share| {
                stalls.add(
                    share.owner(),
                    stream.unwrap_or_else(|| slot.eviction()),
                    slot.eviction(),
                )
            });
        Self(body, client)
    }
}

impl Body for WatchedBody {
    type Data = Piece;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Piece>, BodyError>>> {
        let Self(body, client) = self.get_mut();
        let piece = |bytes| Piece(bytes, client.as_ref().map(Client::wait));
        Pin::new(body).poll_frame(cx).map_ok(|frame| frame.map_data(piece))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

impl Buf for Piece {
    fn remaining(&self) -> usize {
        self.0.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.0
    }

    fn advance(&mut self, count: usize) {
        self.0.advance(count);
        self.1.iter().for_each(Waiting::note_progress);
    }
}
