//! The memory that all links of a node share for the requests of tenants and their replies.
//!
//! No link waits for another one: a request without room is refused, and a reply waits only for
//! earlier replies on its own link. Raft's messages need no room in this budget.

use ranch_net::link::{FlowShares, QueueBudget};

pub(crate) struct LinkBudget {
    /// For pending requests. One flow may use half of it.
    pub(super) work: FlowShares,
    /// Watches have a separate part, because they wait for a long time.
    pub(super) watches: FlowShares,
    pub(super) replies: QueueBudget,
}

impl LinkBudget {
    pub(crate) fn new(bytes: usize) -> Self {
        Self {
            work: FlowShares::new(bytes / 2, 1),
            watches: FlowShares::new(bytes / 4, 1),
            replies: QueueBudget::new(bytes / 4),
        }
    }
}
