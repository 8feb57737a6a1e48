//! The caller's end of a connection: queues requests, and cancels those that nobody waits for.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Instant;

use parking_lot::Mutex;
use ranch_platform::host;
use ranch_proto::ids::NodeId;
use ranch_proto::refusal::ShardError;
use ranch_proto::schema::{Reply, Request, frame, request};
use tokio::sync::oneshot;

use super::clock::PeerClock;
use super::flow::Flow;
use super::frame_queue::{FrameSender, Outgoing};
use super::pending_requests::PendingRequests;
use super::pings::Pings;
use super::{Lane, not_connected, unknown};

/// A connection on which the peer's hello has arrived.
pub(super) struct ActiveConnection {
    pub(super) queue: FrameSender,
    pub(super) pending: PendingRequests,
    pub(super) clock: PeerClock,
    pub(super) pings: Mutex<Pings>,
    peer: NodeId,
    /// Number of [bulk](Flow::is_bulk) requests whose callers wait.
    bulk_requests: AtomicUsize,
}

/// A request that has been queued. The future resolves to its reply. Dropping the future earlier
/// cancels the request, if the request is a tenant's read or command.
pub struct PendingReply {
    id: u64,
    flow: Flow,
    connection: Weak<ActiveConnection>,
    reply: oneshot::Receiver<Result<Reply, ShardError>>,
}

impl ActiveConnection {
    pub(super) fn new(queue: FrameSender, peer: NodeId, lane: Lane) -> Arc<Self> {
        let (pending, clock) = (PendingRequests::default(), PeerClock::default());
        let pings = Mutex::new(Pings::new(lane, Instant::now()));
        Arc::new(Self { queue, pending, clock, pings, peer, bulk_requests: AtomicUsize::new(0) })
    }

    pub(super) fn carries_bulk(&self) -> bool {
        self.bulk_requests.load(Relaxed) > 0
    }

    /// Queues a request, whether or not its flow has room.
    pub(super) fn send(
        self: &Arc<Self>,
        flow: Flow,
        mut request: Request,
    ) -> Result<PendingReply, ShardError> {
        self.clock.translate(&mut request);
        let is_lost = host::simulator().is_some_and(|network| network.loses(self.peer, &request));
        let (waiter, reply) = oneshot::channel();
        let id = self.pending.add(waiter).ok_or_else(not_connected)?;
        let outgoing = Outgoing::new(flow, id, frame::Body::Request(request)).map_err(|error| {
            self.pending.forget(id);
            ShardError::invalid(format!("the request is too large: {error}"))
        })?;
        if !is_lost {
            self.ping_if(Pings::before_request);
            self.queue.push(outgoing);
        }
        if flow.is_bulk() {
            self.bulk_requests.fetch_add(1, Relaxed);
        }
        Ok(PendingReply { id, flow, connection: Arc::downgrade(self), reply })
    }

    /// Sends the ping that `decide` asks for. No caller waits for its reply.
    pub(super) fn ping_if(&self, decide: impl FnOnce(&mut Pings, Instant) -> Option<u64>) {
        let Some(id) = decide(&mut self.pings.lock(), Instant::now()) else { return };
        // At most one ping with an id is queued.
        if id != 0 || self.queue.has_room(Flow::LINK) {
            let request = Request { body: Some(request::Body::Ping(true)), ..Request::default() };
            self.queue.push(Outgoing::small(Flow::LINK, id, frame::Body::Request(request)));
        }
    }

    /// Ends the connection and all requests on it.
    pub(super) fn close(&self, reason: &str) {
        self.pending.close(reason);
        self.queue.abandon();
    }

    fn cancel(&self, flow: Flow, id: u64) {
        let is_unanswered = self.pending.forget(id) && flow.is_tenant();
        if is_unanswered && !self.queue.remove(id) {
            self.queue.push(Outgoing::small(flow, id, frame::Body::Cancel(true)));
        }
    }
}

impl Future for PendingReply {
    type Output = Result<Reply, ShardError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.reply)
            .poll(cx)
            .map(|result| result.unwrap_or_else(|_| Err(unknown("the link was closed"))))
    }
}

impl Drop for PendingReply {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.upgrade() {
            if self.flow.is_bulk() {
                connection.bulk_requests.fetch_sub(1, Relaxed);
            }
            connection.cancel(self.flow, self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;

    use super::*;
    use crate::link::{FrameReceiver, MESSAGE_BYTES_MAX, frame_queue};
    use ranch_proto::schema::{AppendRequest, Frame, ReadRequest};

    fn connect() -> (Arc<ActiveConnection>, FrameReceiver) {
        let (queue, sent) = frame_queue();
        (ActiveConnection::new(queue, NodeId(1), Lane::Data), sent)
    }

    fn send(
        connection: &Arc<ActiveConnection>,
        body: request::Body,
    ) -> Result<PendingReply, ShardError> {
        let request = Request { body: Some(body), ..Request::default() };
        connection.send(Flow::of(&request), request)
    }

    fn read(tenant: &str) -> request::Body {
        request::Body::Read(ReadRequest { tenant: tenant.to_owned(), ..ReadRequest::default() })
    }

    /// The frames that the link sends when the caller stops waiting for a request that was already
    /// sent.
    async fn after_leaving(body: request::Body, is_answered: bool) -> Vec<Frame> {
        let (connection, mut sent) = connect();
        let pending = send(&connection, body).unwrap();
        assert_eq!(sent.next().await.unwrap().frames().count(), 1);
        if is_answered {
            connection.pending.complete(pending.id, Reply::default());
        }
        drop(pending);
        drop(connection);
        let rest: Vec<_> = sent.collect().await;
        rest.into_iter().flat_map(crate::link::Envelope::frames).map(Result::unwrap).collect()
    }

    #[tokio::test]
    async fn only_unanswered_requests_of_tenants_are_cancelled() {
        let cancel = Frame { id: 1, body: Some(frame::Body::Cancel(true)) };
        assert_eq!(after_leaving(read("a"), false).await, [cancel]);
        assert_eq!(after_leaving(read("a"), true).await, []);
        let append = request::Body::Append(AppendRequest::default());
        assert_eq!(after_leaving(append, false).await, []);
    }

    #[tokio::test]
    async fn oversized_request_fails_only_itself() {
        let (connection, mut sent) = connect();
        let oversized = send(&connection, read(&"a".repeat(MESSAGE_BYTES_MAX)));
        assert!(matches!(oversized, Err(ShardError::Invalid { .. })));
        let next = send(&connection, read("a")).unwrap();
        assert_eq!(sent.next().await.unwrap().frames().next().unwrap().unwrap().id, next.id);
    }
}
