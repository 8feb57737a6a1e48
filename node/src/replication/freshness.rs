//! Decides when routers may use the directory of a node that has started.
//!
//! The stored directory can lack any number of changes, and a node without data replays all of
//! them. Such a directory would reject valid keys and accept revoked ones.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::select_all;
use ranch_proto::directory::Freshness;
use ranch_proto::schema::{Request, reply, request};
use ranch_proto::{GroupId, NodeId, ReplicaId, ShardError};

use crate::server::request_handler::RequestHandler;

/// Time without a leader of the meta group after which routers may use the stored directory, so
/// that shards with a majority are served.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between two requests to one node.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Raises the freshness of the directory, and returns when it is current.
pub(crate) async fn confirm(handler: Arc<RequestHandler>, own_replica: ReplicaId) {
    let feed = &handler.replicas.context.feed;
    let epoch = loop {
        if let Ok(epoch) = tokio::time::timeout(LEADER_TIMEOUT, current_epoch(&handler)).await {
            break epoch;
        }
        // A directory from before this node's admission is the middle of a replay.
        let is_admitted =
            feed.directory().read().replica_on(own_replica.node()) == Some(own_replica);
        if is_admitted && handler.replicas.meta().is_some() {
            feed.set_freshness(Freshness::Unconfirmed);
        }
    };
    if feed.epochs().wait_for(|applied| *applied >= epoch).await.is_ok() {
        feed.set_freshness(Freshness::Current);
    }
}

/// An epoch that includes every change acknowledged before. Asks all nodes until one leads.
async fn current_epoch(handler: &RequestHandler) -> u64 {
    let context = &handler.replicas.context;
    let nodes = context.links.peers().into_iter().map(|(node, _)| node).chain([context.node]);
    let ask = |node| async move {
        loop {
            // The first reply confirms the leader, which has then applied all earlier entries.
            if leader_epoch(handler, node).await.is_ok()
                && let Ok(epoch) = leader_epoch(handler, node).await
            {
                return epoch;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    };
    select_all(nodes.map(|node| Box::pin(ask(node)))).await.0
}

async fn leader_epoch(handler: &RequestHandler, node: NodeId) -> Result<u64, ShardError> {
    let body = Some(request::Body::Members(true));
    let request = Request { group: GroupId::META.0, body, ..Request::default() };
    match handler.call(node, request, Instant::now() + LEADER_TIMEOUT).await? {
        reply::Body::Members(members) => Ok(members.epoch),
        _ => Err(ShardError::invalid("not a list of members")),
    }
}
