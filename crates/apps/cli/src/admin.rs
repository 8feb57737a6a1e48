//! Commands for administrators: tenants, keys, backups, nodes and shards.

pub mod admin_key;
pub mod backup;
pub mod cluster;
pub mod ineffective;
pub mod lifecycle;
pub mod notify;
pub mod recover;
pub mod restart;
pub mod status;
pub mod tenant;
pub mod verify_state;
