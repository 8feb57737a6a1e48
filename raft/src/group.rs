//! Running replicas of groups: proposals, reads, membership changes and shutdown.
//!
//! A [`Core`] is one replica. Each group has two queues: the [`Proposer`] packs waiting commands
//! into one log entry, and the [`barrier`] confirms leadership once for all waiting reads.
//!
//! A slow disk neither delays heartbeats nor prevents elections.

mod apply_lag;
mod barrier;
mod batching;
mod command_queue;
mod core;
mod distances;
mod election_timer;
mod fair_queue;
mod flow_control;
mod heartbeats;
mod members;
mod options;
mod pending_proposals;
mod pipeline;
mod proposal_pause;
mod proposer;
mod read_rounds;
mod readiness;
mod recovery;
mod retention;
mod retries;
mod transfer_leadership;

pub use self::barrier::Followers;
pub use self::core::{Core, GroupError, next_era};
pub use self::members::{Members, Network};
pub use batching::{AccessCheck, Batching, QueuedCommand};
pub use command_queue::{ENTRY_WORK_TARGET, SMALL_WORK_MAX};
pub use fair_queue::{FairQueue, Flow};
pub use flow_control::Backlogs;
pub use heartbeats::{HeartbeatTick, Heartbeats};
pub use options::{CoreOptions, Timers, config};
pub use proposer::Proposer;
pub use read_rounds::READ_ROUNDS_MAX;
pub use readiness::Urgency;
pub use retention::{Retention, RetentionLimits, SnapshotTransfer};
pub use transfer_leadership::TransferError;
