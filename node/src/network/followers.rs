//! What a leader knows about its followers, and the confirmation that it requests from them before
//! a read.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_net::link::{Lane, PendingReply};
use ranch_proto::ReplicaId;
use ranch_proto::schema::{Reply, reply, request};
use ranch_raft::convert::vote_to_wire;
use ranch_raft::group::{Backlogs, Followers, Heartbeats, Members, READ_ROUNDS_MAX};
use ranch_raft::types::{LogId, Vote};
use rustc_hash::FxHashMap;

use super::Network;

/// The requests in flight to one follower, which use the slots in turn. Without this limit,
/// thousands might queue up at a slow follower, in front of heartbeats.
struct RequestSlots {
    slots: [tokio::sync::Mutex<Option<PendingReply>>; READ_ROUNDS_MAX],
    next: AtomicUsize,
}

impl Default for RequestSlots {
    fn default() -> Self {
        let slots = std::array::from_fn(|_| tokio::sync::Mutex::default());
        Self { slots, next: AtomicUsize::new(0) }
    }
}

impl RequestSlots {
    fn next(&self) -> &tokio::sync::Mutex<Option<PendingReply>> {
        &self.slots[self.next.fetch_add(1, Ordering::Relaxed) % READ_ROUNDS_MAX]
    }
}

/// State that the connections of this replica to its followers share.
#[derive(Default)]
pub(super) struct FollowerState {
    /// The highest commit index that was sent to any follower.
    announced_commit: AtomicU64,
    requests: Mutex<FxHashMap<ReplicaId, Arc<RequestSlots>>>,
    /// The followers that apply entries late.
    apply_lagging: Mutex<BTreeSet<ReplicaId>>,
    pub(super) backlogs: Backlogs,
    pub(super) heartbeats: Heartbeats,
}

impl FollowerState {
    /// Records a commit index before it is sent.
    pub(super) fn announce_commit(&self, committed: Option<&LogId>) {
        self.announced_commit.fetch_max(committed.map_or(0, |id| id.index), Ordering::AcqRel);
    }

    /// Records what a follower's reply to an append says about it.
    pub(super) fn record_reply(&self, from: ReplicaId, reply: &Reply) {
        let Some(reply::Body::Append(append)) = &reply.body else { return };
        if let Some(progress) = append.progress {
            self.backlogs.record_progress(from, progress, Instant::now());
        }
        if append.apply_lagging {
            self.apply_lagging.lock().insert(from);
        } else {
            self.apply_lagging.lock().remove(&from);
        }
    }

    fn request_slots(&self, at: ReplicaId) -> Arc<RequestSlots> {
        Arc::clone(self.requests.lock().entry(at).or_default())
    }
}

impl Followers for Network {
    async fn still_follows(&self, leader: Vote, at: ReplicaId) -> bool {
        let slots = self.followers.request_slots(at);
        let mut in_flight = slots.next().lock().await;
        if let Some(earlier) = &mut *in_flight {
            // The caller of the earlier request has stopped waiting, and its reply is too old for
            // this call.
            let _ = earlier.await;
            *in_flight = None;
        }
        let Some(link) = self.links.get(at.node(), Lane::Control) else { return false };
        let body = request::Body::StillFollows(vote_to_wire(&leader));
        let Ok(sent) = link.send(self.request(at, body)) else { return false };
        let reply = in_flight.insert(sent).await;
        *in_flight = None;
        matches!(reply, Ok(Reply { body: Some(reply::Body::StillFollows(true)) }))
    }
}

impl Members for Network {
    fn round_trip(&self, replica: ReplicaId) -> Option<Duration> {
        self.links.round_trip(replica.node())
    }

    fn response_time(&self, replica: ReplicaId) -> Option<Duration> {
        self.links.response_time(replica.node())
    }

    fn round_trip_max(&self, replica: ReplicaId) -> Option<Duration> {
        self.links.round_trip_max(replica.node())
    }

    fn is_apply_lagging(&self, replica: ReplicaId) -> bool {
        self.followers.apply_lagging.lock().contains(&replica)
    }

    fn is_node_lagging(&self, replica: ReplicaId) -> bool {
        let is_reachable = |node| node == self.from.node() || self.links.is_connected(node);
        self.lagging.contains(replica.node(), is_reachable)
    }

    fn announced_commit(&self) -> u64 {
        self.followers.announced_commit.load(Ordering::Acquire)
    }

    fn backlogs(&self) -> &Backlogs {
        &self.followers.backlogs
    }

    fn heartbeats(&self) -> &Heartbeats {
        &self.followers.heartbeats
    }

    fn is_connected(&self, replica: ReplicaId) -> bool {
        self.links.is_connected(replica.node())
    }
}
