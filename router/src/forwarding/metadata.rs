//! Builds records of the cluster metadata, and waits for the router's copy to follow.

pub(crate) mod tenant_records;
pub(crate) mod wait_for_directory;
