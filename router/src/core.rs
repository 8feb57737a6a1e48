//! What every front end needs: the caller, its scope and limits, forwarding, and errors.
//!
//! Only this module can send requests to shards, so a front end cannot bypass a scope or a limit.

pub(crate) mod body;
pub(crate) mod call;
pub mod change_feeds;
pub mod error;
pub mod forward;
pub(crate) mod hash;

pub(crate) mod access;
pub(crate) mod admission;
pub(crate) mod app;
pub(crate) mod audit;
pub(crate) mod auth;
pub(crate) mod body_hash;
pub(crate) mod budget;
pub(crate) mod call_accounting;
pub(crate) mod call_token;
pub(crate) mod checksum_cache;
pub(crate) mod compression;
pub(crate) mod confirmations;
pub(crate) mod cutting;
pub(crate) mod describe;
pub(crate) mod known_length;
pub(crate) mod open_tenant;
pub(crate) mod output;
pub(crate) mod params;
pub(crate) mod pending_calls;
pub(crate) mod schema;
pub(crate) mod scrolls;
pub(crate) mod spool;
pub(crate) mod tenant_loads;
pub(crate) mod tenant_records;
pub(crate) mod tokens;
pub(crate) mod upload_digests;
pub(crate) mod upload_writers;
pub(crate) mod version_info;
pub(crate) mod wait_for_directory;
