//! The operations on notes that the front ends share: single scrolls, pages, files and uploads,
//! history, links, merges, search, watches, and operations on folders.
//!
//! Each is built from the reads and commands of [`forwarding`](crate::forwarding), which checks
//! them against the caller's scope. Nothing here can reach a shard in another way.

pub(crate) mod attributes;
pub(crate) mod authors;
pub mod change_feeds;
pub(crate) mod checksum_cache;
mod erasure;
pub(crate) mod error;
pub(crate) mod exclusions;
pub(crate) mod expiry;
mod feed_reader;
pub(crate) mod files;
mod followed;
pub(crate) mod history;
pub(crate) mod line_ends;
pub(crate) mod links;
pub(crate) mod merge;
pub(crate) mod operations;
pub(crate) mod pages;
pub(crate) mod past;
pub(crate) mod phext_text;
pub(crate) mod phexts;
pub(crate) mod preconditions;
pub(crate) mod range_report;
pub(crate) mod scroll_counts;
pub(crate) mod scrolls;
pub(crate) mod search;
pub(crate) mod source;
pub(crate) mod steps;
pub(crate) mod uploads;
pub(crate) mod usage;
pub(crate) mod version_info;
pub(crate) mod watcher;

use std::sync::Arc;

use change_feeds::ChangeFeeds;
use checksum_cache::ChecksumCache;
use uploads::digests::UploadDigests;
use uploads::writers::UploadWriters;

/// What these operations keep in the router's memory between requests.
#[derive(Default)]
pub struct Notes {
    /// Changes of the tenants that clients watch.
    pub feeds: Arc<ChangeFeeds>,
    pub checksums: ChecksumCache,
    pub upload_digests: UploadDigests,
    pub upload_writers: UploadWriters,
}
