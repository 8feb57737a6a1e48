//! What routers and their clients share: the JSON of requests and responses, the parser of
//! tenants files, and the rules that recognize secrets.
//!
//! This crate does no I/O. The command line depends on it, so a client needs no router.

pub mod admin;
pub mod batch;
pub mod changes;
mod contents;
mod cursor;
pub mod history;
pub mod identity;
pub mod keys;
pub mod list;
pub mod logins;
pub mod meaning;
pub mod operations;
pub mod phext;
pub mod ranges;
pub mod search;
pub mod secrets;
pub mod tenants_file;
pub mod theft;
pub mod uploads;
pub mod usage;

pub use contents::Contents;
pub use cursor::{Cursor, CursorError};

/// Bytes of a megabyte, as in every quota.
pub const MB: f64 = 1_048_576.0;
