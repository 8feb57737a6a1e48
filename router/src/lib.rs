//! The HTTP front end of a cluster: authenticates requests and forwards them to the leaders of
//! shards.
//!
//! The router reaches replicas only through [`ranch_proto::Shards`], so the same code runs inside a
//! node and on its own. Invariants:
//!
//! - the tenant of a request is determined by its key only;
//! - a write succeeds only if its shard says so, and is retried under one request id, so that it is
//!   applied once;
//! - all memory is charged to a tenant's share of one budget;
//! - every error becomes a response through [`ApiError`](toolkit::ApiError).
//!
//! Administration, health checks, tenants files and notifications belong to the [`ControlPlane`],
//! which is another crate. It builds on [`routes`] and the [`toolkit`].
//!
//! Each of these layers imports only those after it:
//!
//! - `server` starts a router, and `dispatch` identifies a request's caller and calls its handler.
//! - `routes` has the route table.
//! - `front` has the front ends, none of which imports another.
//! - `notes` has the operations on notes: scrolls, files, history, links, merges, search, watches.
//! - `describe` has the types with which an endpoint describes its parameters and replies.
//! - `forwarding` is the router proper: keys, namespacing, limits, and the only way to the shards.
//! - `http` has connections, deadlines, bodies and CORS.

pub mod options;
pub mod routes;
pub mod toolkit;

mod control_plane;
mod describe;
mod dispatch;
mod forwarding;
mod front;
mod http;
mod metrics;
mod notes;
mod paths;
mod server;
mod truncate;

pub use control_plane::{ControlPlane, StartControlPlane};
pub use http::https::{Https, HttpsFiles};
// Public for tests with the state machine.
#[doc(hidden)]
pub use notes::change_feeds;
pub use options::{HttpsKey, Options, RouterIdentity, WatchedCertificates};
pub use server::{RouterError, Stop, serve, serve_any};
