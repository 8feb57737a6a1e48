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
pub(crate) mod key_record;
pub(crate) mod request;
pub(crate) mod response;

// What nearly every handler needs: its request, the sender, the router, and their errors.
pub use app::App;
pub use auth::Caller;
pub use error::{ApiError, PartError, Problem, Row};
pub use forward::ForwardError;
pub use request::call::Call;
