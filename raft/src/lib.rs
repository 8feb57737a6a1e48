//! Replication and storage: the Raft log engine, the state machines of shards and of the meta
//! group, snapshots, and [`group`], the handles through which a node proposes and reads.
//!
//! Only this crate opens `RocksDB`. It knows nothing of sockets, HTTP or placement.

mod admission;
pub mod background;
mod blob_files;
mod blob_gc;
pub mod convert;
mod damage;
pub mod group;
pub mod log;
mod rocks;
mod rocks_metrics;
pub mod runtime;
pub mod state;
pub mod types;

pub use admission::Admission;
pub use blob_gc::DiskSpace;
pub use damage::DamageMarker;
pub use group::{GroupCore, MetaGroup, ShardGroup};
pub use types::TypeConfig;
