//! Reads of a shard. They use the database directly, and never involve the state machine.
//!
//! - A page ends after a slice of work, and advances by at least one row. Its cursor can name a
//!   scroll outside the key's scope, so routers never pass it to a client.
//! - A file's bytes reach only requests that ask for files. See decision 031.

mod abandoned;
pub(crate) mod appended_texts;
mod cached_blocks;
pub(crate) mod changes;
pub(crate) mod expired_history;
pub(crate) mod expiry;
pub(crate) mod export;
mod inventory;
pub(crate) mod past;
mod phext_filter;
pub(crate) mod phext_size;
pub(crate) mod reader;
pub(crate) mod scan;
pub(crate) mod scroll_counts;
pub(crate) mod scroll_history;
pub(crate) mod search;
mod uploads;
pub(crate) mod usage_page;
pub(crate) mod vectors;
