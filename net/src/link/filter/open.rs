//! The filter of builds without the feature `faults`: it allows everything.

use ranch_proto::ids::NodeId;

use crate::link::{FrameSender, Lane};

/// Holds no filter.
#[derive(Debug, Default)]
pub(in crate::link) struct FilterSlot(());

impl FilterSlot {
    /// The filter of the link to `peer` on `lane`.
    pub(in crate::link) fn link(&self, _peer: NodeId, _lane: Lane) -> LinkFilter {
        let Self(()) = self;
        LinkFilter
    }
}

/// Allows everything.
#[derive(Debug)]
pub(in crate::link) struct LinkFilter;

/// The unfiltered queue of a connection.
pub(in crate::link) type OutgoingQueue = FrameSender;

impl LinkFilter {
    /// Filters the frames that are sent to the queue of a connection.
    pub(in crate::link) fn outgoing(&self, queue: FrameSender) -> OutgoingQueue {
        let Self = self;
        queue
    }

    /// Whether messages of the peer arrive.
    pub(in crate::link) fn receives(&self) -> bool {
        matches!(self, Self)
    }

    pub(in crate::link) fn can_connect(&self) -> bool {
        matches!(self, Self)
    }
}
