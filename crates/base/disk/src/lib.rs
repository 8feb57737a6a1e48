//! What a node's Raft log and its state database share: the free space of their disk, the marker
//! for damaged data, and the options and metrics of `RocksDB`.

mod damage_marker;
mod disk_space;
pub mod rocks;

pub use damage_marker::DamageMarker;
pub use disk_space::DiskSpace;
