//! Running replicas of groups: proposals, reads, membership changes and shutdown.
//!
//! [`GroupCore`] has what shards and the meta group have in common. [`ShardGroup`] and
//! [`MetaGroup`] add the commands of their state machines. Each group has two queues: the
//! [`proposer`] packs waiting commands into one log entry, and the [`barrier`] confirms leadership
//! once for all waiting reads.
//!
//! A slow disk neither delays heartbeats nor prevents elections.

mod apply_lag;
mod barrier;
mod command_queue;
mod core;
mod distances;
mod election_timer;
mod flow_control;
mod heartbeats;
mod job_queue;
mod jobs;
mod members;
mod meta;
mod operation_queue;
mod options;
mod pending_proposals;
mod pipeline;
mod proposal_pause;
mod proposer;
mod read_rounds;
mod readiness;
mod reads;
mod recovery;
mod retention;
mod retries;
mod shard;
mod transfer_leadership;

pub use self::barrier::Followers;
pub use self::core::{GroupCore, GroupError};
pub use self::members::Members;
pub use flow_control::Backlogs;
pub use heartbeats::{HeartbeatTick, Heartbeats};
pub use meta::MetaGroup;
pub use options::{GroupOptions, Timers, config};
pub use read_rounds::READ_ROUNDS_MAX;
pub use readiness::Urgency;
pub use retention::{Retention, RetentionLimits, SnapshotTransfer};
pub use shard::ShardGroup;
pub use transfer_leadership::TransferError;
