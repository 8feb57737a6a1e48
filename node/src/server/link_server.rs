//! The receiving end of a link: one task for each link reads requests and writes replies.
//!
//! Each request is polled once in the order of arrival, which queues appends at their replica in
//! that order. Requests without an immediate answer then wait together. Requests are polled outside
//! of tokio's task budget: once the budget is used up, a poll returns before it has queued
//! anything, and a later append would overtake it.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use ranch_proto::link::Inbound;
use ranch_proto::schema::{Frame, Reply, frame};
use tokio::sync::mpsc;

use crate::membership::removed_node::CLEARING_MAX;
use crate::replicas::Replicas;
use crate::server::caller_role::CallerRole;
use crate::server::request_handler::RequestHandler;
use crate::server::revocation::check_member;

/// Maximum pending requests of one link. Beyond that the link is not read, and the peer's queue
/// fills up.
const PENDING_MAX: usize = 8_192;

/// Grace period for requests in flight at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(200);

/// Time for which the link of a removed node stays open. The node uses it to ask whether it may
/// delete its replicas.
const REMOVED_GRACE: Duration = CLEARING_MAX.saturating_add(Duration::from_secs(5));

type PendingReply = Pin<Box<dyn Future<Output = Frame> + Send>>;

/// Serves a link until either side ends it.
pub(crate) async fn serve(
    handler: Arc<RequestHandler>,
    caller: CallerRole,
    mut inbound: Inbound,
    out: mpsc::Sender<Frame>,
) {
    let mut pending: FuturesUnordered<PendingReply> = FuturesUnordered::new();
    let mut removed = std::pin::pin!(grace_of_removed_node(&handler.replicas, caller));
    let mut closing = std::pin::pin!(handler.replicas.closing());
    loop {
        tokio::select! {
            biased;
            Some(frame) = pending.next() => {
                if out.send(frame).await.is_err() {
                    return;
                }
            }
            message = inbound.next(), if pending.len() < PENDING_MAX => {
                let Some(Ok(envelope)) = message else { return };
                for frame in envelope.frames {
                    let Some(mut reply) = begin(&handler, caller, frame) else { continue };
                    let Some(frame) = reply.as_mut().now_or_never() else {
                        pending.push(reply);
                        continue;
                    };
                    if out.send(frame).await.is_err() {
                        return;
                    }
                }
            }
            () = &mut removed => return,
            () = &mut closing => break,
        }
    }
    let remaining = async {
        while let Some(frame) = pending.next().await {
            if out.send(frame).await.is_err() {
                return;
            }
        }
    };
    // The end of the link tells the peer that the other requests were not answered.
    let _ = tokio::time::timeout(SHUTDOWN_GRACE, remaining).await;
}

/// Returns [`REMOVED_GRACE`] after the node at the other end was removed from the ranch.
async fn grace_of_removed_node(replicas: &Replicas, caller: CallerRole) {
    let CallerRole::Node(node) = caller else { return std::future::pending().await };
    let mut epochs = replicas.context.feed.epochs();
    loop {
        if replicas.context.feed.directory().read().removed_nodes.contains_key(&node) {
            return tokio::time::sleep(REMOVED_GRACE).await;
        }
        if epochs.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Starts to handle a request. Other frames are ignored.
fn begin(handler: &Arc<RequestHandler>, caller: CallerRole, frame: Frame) -> Option<PendingReply> {
    let Some(frame::Body::Request(request)) = frame.body else { return None };
    let (handler, id) = (Arc::clone(handler), frame.id);
    Some(in_order(async move {
        let is_member = check_member(&handler.replicas.context.feed, caller, &request);
        let reply = match caller.authorize(&request).and(is_member) {
            Ok(()) => handler.handle(request).await,
            Err(error) => {
                tracing::debug!("refused a request: {error}");
                Reply { body: Some(handler.refuse(error)) }
            }
        };
        Frame { id, body: Some(frame::Body::Reply(reply)) }
    }))
}

/// Exempts a reply from the task budget, so that every poll makes progress.
fn in_order(reply: impl Future<Output = Frame> + Send + 'static) -> PendingReply {
    Box::pin(tokio::task::unconstrained(reply))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// R1: appends are queued in the order of arrival, even if the task has used up its budget.
    #[tokio::test]
    async fn requests_are_queued_in_order_without_a_task_budget() {
        const REQUESTS: u64 = 8;

        let (fill, mut work) = mpsc::channel(1_000);
        while fill.try_send(()).is_ok() {}
        let (queue, mut queued) = mpsc::channel(REQUESTS as usize);
        // A non-empty channel returns nothing only when the budget is used up.
        while work.recv().now_or_never().is_some() {}
        assert!(!work.is_empty(), "the budget lasts for more than {} steps", work.max_capacity());
        let mut pending: Vec<PendingReply> = Vec::new();
        for id in 0..REQUESTS {
            let queue = queue.clone();
            let mut reply = in_order(async move {
                queue.send(id).await.expect("the replica runs");
                std::future::pending().await
            });
            assert!(reply.as_mut().now_or_never().is_none(), "it waits for its answer");
            pending.push(reply);
            assert_eq!(queued.try_recv(), Ok(id), "a later request would overtake it");
        }
    }
}
