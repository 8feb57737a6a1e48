//! The receiving end of a link: one task for each link reads frames and runs their requests.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use ranch_net::link::{Envelope, Flow, FrameSender, Inbound, LagProbe, Outgoing};
use ranch_proto::schema::{Frame, Reply, Request, frame, reply, request};
use ranch_proto::{GroupId, ReplicaId};
use ranch_store::MetaFeed;

use crate::membership::removed_node::CLEARING_MAX;
use crate::server::caller_role::CallerRole;
use crate::server::link_budget::LinkBudget;
use crate::server::link_requests::LinkRequests;
use crate::server::raft_requests::still_follows;
use crate::server::request_handler::RequestHandler;
use crate::server::revocation::{Peer, check_member};

/// Grace period for requests in flight at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(200);

/// Minimum time between two records that the caller is alive. They stop a mistaken recovery.
const WITNESS_INTERVAL: Duration = Duration::from_millis(100);

/// Time for which the link of a removed node stays open. The node uses it to ask whether it may
/// delete its replicas.
const REMOVED_GRACE: Duration = CLEARING_MAX.saturating_add(Duration::from_secs(5));

/// Serves a link until either side ends it. `node` is the caller's id, or 0 for a router.
pub(super) async fn serve(
    handler: Arc<RequestHandler>,
    peer: Peer,
    node: u32,
    mut inbound: Inbound,
    out: FrameSender,
    budget: Arc<LinkBudget>,
) {
    let mut requests = LinkRequests::new(out.clone(), &budget);
    let mut removed = pin!(grace_of_removed_node(&handler.cluster.feed, peer.role));
    let mut closing = pin!(closing(&handler));
    let (mut noted, mut probe) = (Instant::now(), LagProbe::start());
    let mut unreported_lag = None;
    while !out.is_closed() {
        let may_read = requests.accepts_more();
        tokio::select! {
            biased;
            Some(()) = requests.finish_next() => {}
            message = inbound.next(), if may_read => {
                let Some(Ok(envelope)) = message else { return };
                let now = Instant::now();
                if envelope == Envelope::default() {
                    // A message is arriving slowly, and the caller's pings wait behind it.
                    requests.reply_at_once(0, reply::Body::Pong(true));
                } else {
                    requests.record_arrival(now);
                }
                if node != 0 && now - noted >= WITNESS_INTERVAL {
                    noted = now;
                    handler.witness.note_node(node);
                }
                if receive(&handler, peer, envelope, &mut requests, &out).await.is_err() {
                    return;
                }
                // Never sent unasked: the caller would take it as proof that its messages arrive.
                if let Some(lag) = unreported_lag.take() {
                    report_lag(&out, lag);
                }
                // Only the caller knows the distance, so its wish applies to both directions.
                out.negotiate_compression(out.compresses(), now);
            }
            lag = probe.late() => unreported_lag = unreported_lag.max(Some(lag)),
            () = &mut removed => return,
            () = &mut closing => break,
        }
    }
    let remaining = async { while requests.finish_next().await.is_some() {} };
    // Closing the link tells the peer that the remaining requests will get no reply.
    let _ = tokio::time::timeout(SHUTDOWN_GRACE, remaining).await;
}

/// Starts and cancels the requests of a message.
async fn receive(
    handler: &Arc<RequestHandler>,
    peer: Peer,
    envelope: Envelope,
    requests: &mut LinkRequests,
    out: &FrameSender,
) -> Result<(), prost::DecodeError> {
    for frame in envelope.frames() {
        // Stop replying to a peer that does not read its replies.
        out.room(Flow::LINK).await;
        let Frame { id, body } = frame?;
        match body {
            // Every round of reads asks this. Any peer may ask it, and the answer needs no future.
            Some(frame::Body::Request(Request {
                group,
                target,
                body: Some(request::Body::StillFollows(leader)),
                ..
            })) => {
                let (group, target) = (GroupId(group), ReplicaId(target));
                let follows = still_follows(&handler.groups, group, target, &leader);
                requests.reply_at_once(id, reply::Body::StillFollows(follows));
            }
            Some(frame::Body::Request(request)) => match requests.admit(id, &request) {
                Ok(admitted) => {
                    let answer = answer(Arc::clone(handler), peer, Box::new(request));
                    requests.start(admitted, Box::pin(answer));
                }
                Err(error) => requests.reply_at_once(id, handler.refuse(error)),
            },
            Some(frame::Body::Cancel(_)) => requests.cancel(id),
            Some(frame::Body::Compress(compresses)) => out.set_compresses(compresses),
            _ => {}
        }
    }
    Ok(())
}

/// Keeps the caller from blaming the network for a wait.
fn report_lag(out: &FrameSender, lag: Duration) {
    if out.has_room(Flow::LINK) {
        out.push(Outgoing::small(Flow::LINK, 0, frame::Body::LagUs(lag.as_micros() as u64)));
    }
}

/// Completes when the node stops.
async fn closing(handler: &RequestHandler) {
    // Waiting cannot fail, because the sender lives as long as the handler.
    let _ = handler.closing.subscribe().wait_for(|closing| *closing).await;
}

/// Completes when [`REMOVED_GRACE`] has passed since the peer was removed from the ranch.
async fn grace_of_removed_node(feed: &MetaFeed, caller: CallerRole) {
    let CallerRole::Node(node) = caller else { return std::future::pending().await };
    let mut epochs = feed.epochs();
    loop {
        if feed.directory().read().removed_nodes.contains_key(&node) {
            return tokio::time::sleep(REMOVED_GRACE).await;
        }
        if epochs.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

async fn answer(handler: Arc<RequestHandler>, peer: Peer, request: Box<Request>) -> Reply {
    let is_member = check_member(&handler.cluster.feed, peer, &request);
    match peer.role.authorize(&request).and(is_member) {
        Ok(()) => pin!(handler.handle(request)).await,
        Err(error) => {
            tracing::debug!("refused a request: {error}");
            Reply { body: Some(handler.refuse(error)) }
        }
    }
}
