//! The HTTP front end of a cluster: authenticates requests and forwards them to the leaders of
//! shards.
//!
//! Only this crate and the command line know HTTP and JSON. It reaches replicas only through
//! [`ranch_proto::Shards`], so the same router runs inside a node and on its own. Invariants:
//!
//! - the tenant of a request is determined by its key only;
//! - a write succeeds only if its shard says so, and is retried under one request id, so that it is
//!   applied once;
//! - all memory is charged to a tenant's share of one budget;
//! - the status and the message of every error come from one table, [`error`].

// Public for tests with the state machine.
#[doc(hidden)]
pub mod change_feeds;
pub mod error;
pub mod forward;
pub mod options;
pub mod tenants_file;

mod access;
mod admission;
mod api;
mod app;
mod audit;
mod auth;
mod budget;
mod call_accounting;
mod call_token;
mod checksum_cache;
mod cluster;
mod dispatch;
mod http;
mod markdown;
mod mcp;
mod metrics;
mod open_tenant;
mod paths;
mod pending_calls;
mod request_log;
mod spool;
mod tenant_loads;
mod tenant_records;
mod truncate;
mod wait_for_directory;

pub use http::https::{Https, HttpsFiles};
pub use http::server::{RouterError, serve};
pub use options::{HttpsKey, Options, WatchedCertificates};
pub use request_log::TARGET as REQUEST_LOG;
pub use tenants_file::{Summary, TenantsFile, TenantsFileError};
