//! The requests that one link is serving.
//!
//! Each request is first polled in the order of arrival, which queues appends at their replica in
//! that order. Requests without an immediate answer then wait together. Requests are polled outside
//! of tokio's task budget: once the budget is used up, a poll returns before it has queued
//! anything, and a later append would overtake it.
//!
//! The reads and commands of tenants start after their whole message is decoded. They have further
//! rules, so that no tenant blocks the link. Each flow has a share of the memory for pending
//! requests. A request makes no progress while earlier replies of its flow fill their share of the
//! outgoing queue. It is dropped when its caller cancels it, or no longer waits for it.
//!
//! Raft's messages are never dropped in this way.

use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_util::future::{AbortHandle, Abortable, BoxFuture};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use prost::Message as _;
use ranch_net::link::{Flow, FlowShares, FrameSender, Outgoing, PROGRESS_INTERVAL};
use ranch_proto::ShardError;
use ranch_proto::schema::{Reply, Request, frame, op, reply, request};
use rustc_hash::FxHashMap;

use crate::server::link_budget::LinkBudget;

/// Maximum pending requests that are not those of tenants. Beyond that the link is not read, and
/// the peer's queue fills up.
const INTERNAL_MAX: usize = 8_192;
/// Memory of the largest request that may use the reserve, in bytes.
const SMALL_BYTES_MAX: usize = 32 << 10;
/// Memory that larger requests leave free, in bytes. A few of them could otherwise fill the budget.
const RESERVE_BYTES: usize = 2 << 20;
/// Memory of a pending request besides its encoded size, in bytes.
const REQUEST_BYTES: usize = 4 << 10;

/// A request that counts against the limits of its link.
#[derive(Clone, Copy)]
pub(super) struct Admitted {
    id: u64,
    flow: Flow,
    bytes: usize,
    /// How long its caller waits.
    timeout: Option<Duration>,
    is_read_only: bool,
}

/// Dropping this drops all its requests.
pub(super) struct LinkRequests {
    out: FrameSender,
    /// A request that was dropped has no reply.
    pending: FuturesUnordered<BoxFuture<'static, (Admitted, Option<Reply>)>>,
    cancellable: FxHashMap<u64, AbortHandle>,
    internal: usize,
    work: FlowShares,
    watches: FlowShares,
    /// When the first message arrived after the last reply.
    unanswered_since: Option<Instant>,
}

impl LinkRequests {
    pub(super) fn new(out: FrameSender, budget: &LinkBudget) -> Self {
        Self {
            out,
            pending: FuturesUnordered::new(),
            cancellable: FxHashMap::default(),
            internal: 0,
            work: budget.work.for_another_link(),
            watches: budget.watches.for_another_link(),
            unanswered_since: None,
        }
    }

    /// Whether further messages may be read.
    pub(super) fn accepts_more(&self) -> bool {
        self.internal < INTERNAL_MAX
    }

    /// Records that a message has arrived. If messages keep arriving while no reply is sent, sends
    /// a pong: the caller's pings may be waiting behind its other messages.
    pub(super) fn record_arrival(&mut self, now: Instant) {
        if now - *self.unanswered_since.get_or_insert(now) >= PROGRESS_INTERVAL {
            self.reply_at_once(0, reply::Body::Pong(true));
        }
    }

    /// Counts a request, which must then be started.
    pub(super) fn admit(&mut self, id: u64, request: &Request) -> Result<Admitted, ShardError> {
        let flow = Flow::of(request);
        let mut bytes = 0;
        if let Some(shares) = self.shares(flow) {
            bytes = request.encoded_len() + REQUEST_BYTES;
            let reserve = if bytes > SMALL_BYTES_MAX { RESERVE_BYTES } else { 0 };
            if !shares.has_room(flow) || shares.free_bytes() < bytes + reserve {
                let detail = "the tenant has too many pending requests on this link".to_owned();
                return Err(ShardError::Overloaded { detail });
            }
            shares.hold(flow, bytes);
        } else {
            self.internal += 1;
        }
        let deadline_ms = request.deadline_ms;
        let timeout = (deadline_ms > 0).then(|| Duration::from_millis(deadline_ms.into()));
        Ok(Admitted { id, flow, bytes, timeout, is_read_only: is_read_only(request) })
    }

    /// Polls a request for the first time. That of a tenant starts in [`Self::finish_next`]: it
    /// rarely ends at once, and would be polled again only to register its waker.
    pub(super) fn start(&mut self, admitted: Admitted, answer: BoxFuture<'static, Reply>) {
        let answer = tokio::task::unconstrained(answer);
        if admitted.flow.is_tenant() {
            let (handle, registration) = AbortHandle::new_pair();
            self.cancellable.insert(admitted.id, handle);
            let limited = within_limits(self.out.clone(), admitted, answer);
            let reply = Abortable::new(limited, registration);
            self.pending.push(reply.map(move |reply| (admitted, reply.ok().flatten())).boxed());
            return;
        }
        let mut running = answer.map(move |reply| (admitted, Some(reply))).boxed();
        match running.as_mut().now_or_never() {
            Some((admitted, reply)) => self.finish(admitted, reply),
            None => self.pending.push(running),
        }
    }

    /// Drops the request of a tenant, or its reply if that has not been sent yet.
    pub(super) fn cancel(&mut self, id: u64) {
        match self.cancellable.remove(&id) {
            Some(handle) => handle.abort(),
            None => _ = self.out.remove(id),
        }
    }

    /// Runs the pending requests until one ends, and queues its reply. `None` if there are none.
    /// Can be cancelled without losing a reply.
    pub(super) async fn finish_next(&mut self) -> Option<()> {
        // Lets other tasks run, such as the one that writes the replies.
        tokio::task::coop::consume_budget().await;
        let (admitted, reply) = self.pending.next().await?;
        self.finish(admitted, reply);
        Some(())
    }

    /// Queues a small reply that belongs to no admitted request.
    pub(super) fn reply_at_once(&mut self, id: u64, body: reply::Body) {
        let reply = frame::Body::Reply(Reply { body: Some(body) });
        self.out.push(Outgoing::small(Flow::LINK, id, reply));
        self.unanswered_since = None;
    }

    fn finish(&mut self, admitted: Admitted, reply: Option<Reply>) {
        let Admitted { id, flow, bytes, is_read_only, .. } = admitted;
        if let Some(shares) = self.shares(flow) {
            shares.release(flow, bytes);
            let has_caller = self.cancellable.remove(&id).is_some();
            if has_caller && is_read_only && reply.is_none() {
                // On a slow link, the caller would otherwise keep waiting for the dropped read.
                let error = ShardError::Unknown { detail: "the read has timed out".to_owned() };
                self.reply_at_once(id, reply::Body::Refusal(error.into()));
            }
        } else {
            self.internal -= 1;
        }
        let Some(reply) = reply else { return };
        match Outgoing::new(flow, id, frame::Body::Reply(reply)) {
            Ok(outgoing) => {
                self.out.push(outgoing);
                self.unanswered_since = None;
            }
            Err(error) => {
                let detail = format!("the reply is too large: {error}");
                let error = if is_read_only {
                    ShardError::Invalid { detail }
                } else {
                    ShardError::Unknown { detail }
                };
                self.reply_at_once(id, reply::Body::Refusal(error.into()));
            }
        }
    }

    fn shares(&mut self, flow: Flow) -> Option<&mut FlowShares> {
        let shares = if let Flow::Watch(_) = flow { &mut self.watches } else { &mut self.work };
        flow.is_tenant().then_some(shares)
    }
}

/// Polls `answer` only while its flow has room for the reply, and only as long as the caller waits.
async fn within_limits(
    out: FrameSender,
    admitted: Admitted,
    mut answer: impl Future<Output = Reply> + Unpin,
) -> Option<Reply> {
    let with_room = async {
        loop {
            out.room(admitted.flow).await;
            let mut is_polled = false;
            // Polls the request once. When the request wakes this task, the future returns `None`.
            let polled = poll_fn(|cx| {
                if std::mem::replace(&mut is_polled, true) {
                    Poll::Ready(None)
                } else {
                    answer.poll_unpin(cx).map(Some)
                }
            });
            if let Some(reply) = polled.await {
                return reply;
            }
        }
    };
    tokio::time::timeout(admitted.timeout.unwrap_or(Duration::MAX), with_room).await.ok()
}

/// Whether a request certainly changes nothing.
fn is_read_only(request: &Request) -> bool {
    match &request.body {
        Some(request::Body::Read(_) | request::Body::Export(_)) => true,
        Some(request::Body::Command(command)) => {
            !command.ops().is_empty() && command.ops().iter().all(|op| op.kind() == op::Kind::Read)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests;
