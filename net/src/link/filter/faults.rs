//! Filters that drop and delay frames where they enter and leave a process.
//!
//! A filter belongs to one process and affects its own links only: the requests that it sends
//! ([`Filter::verdict`]) and the replies that it receives ([`Filter::receives_from`]). To lose all
//! messages from A to B, A's filter must drop requests to B, and B's filter must drop replies from
//! A. Doing so in both directions is a partition. TCP needs packets in both directions, so while
//! either is blocked, [`Filter::can_connect`] must refuse new connections, including those for
//! single calls such as snapshots. Calls that are already running continue.
//!
//! Frames keep their order on a connection, even if some are delayed. A dropped request counts as
//! sent: its caller gets `Unknown` when the link breaks, and nothing before that. Pings are
//! requests too, so the link considers a peer dead if its replies are dropped.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use ranch_proto::ids::NodeId;
use ranch_proto::schema::{Frame, Request, frame};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::link::{FrameSender, Lane, Outgoing};

/// Maximum delayed frames of one connection. Further ones are lost.
const DELAYED_FRAMES_MAX: usize = 16_384;

/// What to do with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Send it.
    Pass,
    Drop,
    /// Send it after this time. Later frames on the connection wait for it.
    Delay(Duration),
}

/// The state of the network around one process.
pub trait Filter: Send + Sync {
    /// What to do with a request of this process, including pings of its links.
    fn verdict(&self, to: NodeId, lane: Lane, request: &Request) -> Verdict;

    /// Whether replies of `from` reach this process.
    fn receives_from(&self, from: NodeId) -> bool;

    /// Whether this process can open new connections to `to`.
    fn can_connect(&self, to: NodeId) -> bool;
}

/// Holds the filter of a process, if a test has installed one.
#[derive(Clone, Default)]
pub(in crate::link) struct FilterSlot(Arc<RwLock<Option<Arc<dyn Filter>>>>);

impl FilterSlot {
    /// Installs a filter. It affects existing connections, too.
    pub(in crate::link) fn set(&self, filter: Arc<dyn Filter>) {
        *self.0.write() = Some(filter);
    }

    /// The filter of the link to `peer` on `lane`.
    pub(in crate::link) fn link(&self, peer: NodeId, lane: Lane) -> LinkFilter {
        LinkFilter { slot: self.clone(), peer, lane }
    }

    fn filter(&self) -> Option<Arc<dyn Filter>> {
        self.0.read().clone()
    }
}

/// The installed filter, applied to one link.
#[derive(Clone)]
pub(in crate::link) struct LinkFilter {
    slot: FilterSlot,
    peer: NodeId,
    lane: Lane,
}

impl LinkFilter {
    /// Filters the frames that are sent to the queue of a connection.
    pub(in crate::link) fn outgoing(&self, queue: FrameSender) -> OutgoingQueue {
        let (delayed, receiver) = mpsc::channel(DELAYED_FRAMES_MAX);
        tokio::spawn(send_when_due(receiver, queue));
        OutgoingQueue { filter: self.clone(), delayed }
    }

    /// Whether messages of the peer arrive.
    pub(in crate::link) fn receives(&self) -> bool {
        self.slot.filter().is_none_or(|filter| filter.receives_from(self.peer))
    }

    pub(in crate::link) fn can_connect(&self) -> bool {
        self.slot.filter().is_none_or(|filter| filter.can_connect(self.peer))
    }

    fn verdict(&self, frame: &Frame) -> Verdict {
        match (&frame.body, self.slot.filter()) {
            (Some(frame::Body::Request(request)), Some(filter)) => {
                filter.verdict(self.peer, self.lane, request)
            }
            _ => Verdict::Pass,
        }
    }
}

/// The filtered queue of a connection. Dropping the queue ends the connection.
pub(in crate::link) struct OutgoingQueue {
    filter: LinkFilter,
    /// Frames with the time at which to send them.
    delayed: mpsc::Sender<(Instant, Outgoing)>,
}

impl OutgoingQueue {
    /// Queues a frame, unless the filter drops it.
    pub(in crate::link) fn push(&self, outgoing: Outgoing) {
        let delay = match self.filter.verdict(&outgoing.frame) {
            Verdict::Drop => return,
            Verdict::Pass => Duration::ZERO,
            Verdict::Delay(delay) => delay,
        };
        let _ = self.delayed.try_send((Instant::now() + delay, outgoing));
    }
}

/// Moves frames to the queue of the connection, in order, each not before its time.
async fn send_when_due(mut delayed: mpsc::Receiver<(Instant, Outgoing)>, queue: FrameSender) {
    while let Some((due, outgoing)) = delayed.recv().await {
        if due > Instant::now() {
            tokio::time::sleep_until(due).await;
        }
        queue.push(outgoing);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;

    use super::*;
    use crate::link::{Flow, frame_queue};
    use ranch_proto::schema::request;

    /// Drops pings with the value `false` and delays all other requests on the data lane. Loses
    /// replies of node 2 and blocks connections to node 3.
    struct TestFilter;

    impl Filter for TestFilter {
        fn verdict(&self, _to: NodeId, lane: Lane, request: &Request) -> Verdict {
            match (&request.body, lane) {
                (Some(request::Body::Ping(false)), _) => Verdict::Drop,
                (_, Lane::Data) => Verdict::Delay(Duration::from_millis(30)),
                (_, Lane::Control) => Verdict::Pass,
            }
        }

        fn receives_from(&self, from: NodeId) -> bool {
            from != NodeId(2)
        }

        fn can_connect(&self, to: NodeId) -> bool {
            to != NodeId(3)
        }
    }

    fn ping(id: u64, value: bool) -> Outgoing {
        let request = Request { body: Some(request::Body::Ping(value)), ..Request::default() };
        Outgoing::small(Flow::LINK, id, frame::Body::Request(request))
    }

    #[tokio::test]
    async fn frames_keep_their_order_while_some_are_delayed() {
        let slot = FilterSlot::default();
        let (queue, mut sent) = frame_queue();
        let out = slot.link(NodeId(1), Lane::Data).outgoing(queue);
        slot.set(Arc::new(TestFilter));
        let begun = Instant::now();
        for (id, value) in [(1, true), (2, false), (3, true)] {
            out.push(ping(id, value));
        }
        // Not a request, so the filter does not delay it, but it waits for the frames before it.
        out.push(Outgoing::small(Flow::LINK, 4, frame::Body::Cancel(true)));
        drop(out);
        let mut ids = Vec::new();
        while let Some(message) = sent.next().await {
            ids.extend(message.frames().map(|frame| frame.unwrap().id));
        }
        assert_eq!(ids, [1, 3, 4]);
        assert!(begun.elapsed() >= Duration::from_millis(30));
    }

    #[test]
    fn a_filter_applies_once_installed_and_to_its_peer_only() {
        let slot = FilterSlot::default();
        let (two, three) = (slot.link(NodeId(2), Lane::Data), slot.link(NodeId(3), Lane::Data));
        assert!(two.receives() && three.can_connect());
        slot.set(Arc::new(TestFilter));
        assert!(!two.receives() && two.can_connect());
        assert!(three.receives() && !three.can_connect());
    }
}
