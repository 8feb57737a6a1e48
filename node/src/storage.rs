//! The data directory of a node: its identity, its databases, the list of its replicas, and the
//! free space on its disk.

pub(crate) mod disk;
pub(crate) mod dump;
pub(crate) mod erasure;
pub(crate) mod identity;
pub(crate) mod open;
pub(crate) mod recovery;
pub(crate) mod replica_manifest;
pub(crate) mod salvage;
pub(crate) mod stopped;
