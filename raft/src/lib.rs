//! Replicates any state machine with Raft, on top of openraft.
//!
//! - A [`StateMachine`] applies committed entries, and builds and installs snapshots.
//! - A [`Core`] is a running replica: it elects leaders, changes members, and makes reads
//!   linearizable. Its [`Network`](group::Network) reaches the other replicas.
//! - A [`Proposer`](group::Proposer) packs commands into entries, and shares the group fairly.
//! - A [`LogStore`](log::LogStore) keeps the logs of all groups of a node, with shared fsyncs.
//!
//! `tests/counter/` puts these together for a replicated counter.
//!
//! Deliberately absent: the meaning of entries, sockets, and the placement of replicas.

mod applied_position;
pub mod convert;
pub mod group;
pub mod log;
mod responder;
pub mod state_adapter;
mod state_machine;
pub mod types;

pub use applied_position::AppliedPosition;
pub use group::Core;
pub use state_machine::{Entry, Snapshot, StateMachine};
pub use types::TypeConfig;
