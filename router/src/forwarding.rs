//! The router proper: finds the tenant and the scope of a key, admits and counts the request, and
//! forwards its reads and commands to the tenant's shard.
//!
//! Only this module can send requests to shards, so neither a front end nor an operation on notes
//! can bypass a scope or a limit. It treats the contents of scrolls as bytes.

pub(crate) mod accounting;
mod app;
pub(crate) mod auth;
pub(crate) mod cutting;
mod error;
pub(crate) mod forward;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod tenant_records;

// What nearly every handler needs: its request, the sender, the router, and their errors.
pub(crate) use app::App;
pub(crate) use auth::Caller;
pub use error::ApiError;
pub(crate) use error::Problem;
pub(crate) use forward::ForwardError;
pub(crate) use request::call::Call;
