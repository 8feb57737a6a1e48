//! The gRPC server of a node: connections, the roles of callers, and the requests they make.

pub(crate) mod caller_role;
pub(crate) mod client;
mod incoming;
mod lifecycle;
mod link_budget;
mod link_requests;
mod link_server;
pub(crate) mod local_shards;
mod majority_guard;
mod metrics;
mod raft_requests;
mod request_handler;
mod request_trace;
pub(crate) mod revocation;
mod service;
mod status;
pub(crate) mod tenant_admission;
mod watch_stream;

pub(crate) use self::lifecycle::{Loopback, Server};
