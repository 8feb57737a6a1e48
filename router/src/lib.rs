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
//! - the status and the message of every error come from one table, that of [`ApiError`].
//!
//! Each of these layers imports only those after it:
//!
//! - `server` starts a router, and `dispatch` identifies a request's caller and calls its handler.
//! - `routes` has the route table, from which `openapi` generates the API description.
//! - `front` has the front ends, none of which imports another.
//! - `notifications` sends problems to a webhook.
//! - `cluster` runs the status checks, and `tenants_file` follows a tenants file.
//! - `notes` has the operations on notes: scrolls, files, history, links, merges, search, watches.
//! - `describe` has the types with which an endpoint describes its parameters and replies.
//! - `forwarding` is the router proper: keys, namespacing, limits, and the only way to the shards.
//! - `http` has connections, deadlines, bodies and CORS.

pub mod options;
pub mod tenants_file;

mod cluster;
mod describe;
mod dispatch;
mod forwarding;
mod front;
mod http;
mod metrics;
mod notes;
mod notifications;
mod openapi;
mod paths;
mod routes;
mod server;
mod truncate;

pub use cluster::thefts::readmission_message;
pub use forwarding::ApiError;
pub use http::https::{Https, HttpsFiles};
// Public for tests with the state machine.
#[doc(hidden)]
pub use notes::change_feeds;
pub use options::{HttpsKey, Options, RouterIdentity, WatchedCertificates};
pub use server::{RouterError, Stop, serve, serve_any};
pub use tenants_file::{Summary, TenantsFile, TenantsFileError};
