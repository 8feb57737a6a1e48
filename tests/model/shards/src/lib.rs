//! A stand-in for the nodes of a cluster: the real state machine of a shard, without Raft, and with
//! a script of faults. The router's tests and the driver of the model serve from it.

// The crate is part of tests, which fail by panicking.
#![allow(clippy::unwrap_used, clippy::missing_panics_doc)]

pub mod applied;
mod meta;
mod script;
mod shards;
mod state;

pub use ranch_meta::apply_to_directory;
pub use script::{Fault, Script, Trigger};
pub use shards::{MemoryShards, RecordedCall};
pub use state::{EPOCH_MS, OLD_PHEXT, State};
