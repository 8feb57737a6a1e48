//! What every front end needs: the caller, its scope and limits, forwarding, and errors.
//!
//! Only this module can send requests to shards, so a front end cannot bypass a scope or a limit.

pub(crate) mod accounting;
pub(crate) mod app;
pub(crate) mod auth;
pub mod change_feeds;
pub(crate) mod describe;
pub mod error;
pub mod forward;
pub(crate) mod line_ends;
pub(crate) mod metadata;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod scrolls;
pub(crate) mod transfers;
