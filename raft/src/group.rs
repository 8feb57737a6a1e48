//! Running replicas of groups: proposals, reads, membership changes and shutdown.
//!
//! [`GroupCore`] has what shards and the meta group have in common. [`ShardGroup`] and
//! [`MetaGroup`] add the commands of their state machines. Each group has two queues: the
//! [`proposer`] packs waiting commands into one log entry, and the [`barrier`] confirms leadership
//! once for all waiting reads.

mod barrier;
mod core;
mod election_timer;
mod meta;
mod options;
mod pending_proposals;
mod proposal_pause;
mod proposer;
mod retention;
mod search;
mod shard;
mod transfer_leadership;

pub use self::barrier::Followers;
pub use self::core::{GroupCore, GroupError, LogProgress};
pub use meta::MetaGroup;
pub use options::{GroupOptions, Timers, config};
pub use retention::{Retention, RetentionLimits, SnapshotTransfer};
pub use shard::ShardGroup;
pub use transfer_leadership::TransferError;
