//! The two kinds of Raft groups in a cluster: [`ShardGroup`] has the scrolls of tenants, and
//! [`MetaGroup`] has the cluster metadata.
//!
//! `ranch-raft` replicates the state machines of `ranch-store`. This crate adds what a leader
//! decides before it proposes or reads: the [`Admission`] of each tenant's work, the steps of jobs,
//! the order of conflicting operations, and the threads for pages and searches.
//!
//! Deliberately absent: sockets, HTTP and placement.

mod admission;
mod entry_codec;
mod job_queue;
mod jobs;
mod meta;
mod operation_queue;
mod options;
mod proposer;
mod reads;
mod requester;
mod shard;

pub use admission::Admission;
pub use meta::MetaGroup;
pub use options::GroupOptions;
pub use ranch_raft::group::AccessCheck;
pub use requester::{BRIEF_WAIT, Requester};
pub use shard::ShardGroup;

/// The part of a replica that shards and the meta group share.
pub type GroupCore = ranch_raft::Core<ranch_store::StateMachine>;
