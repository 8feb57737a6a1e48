//! `list` in JSON, as far as clients read it.

use serde::Deserialize;

/// One page of the scrolls of a phext, in order.
#[derive(Debug, Deserialize)]
pub struct EntryPage {
    pub results: Vec<Entry>,
    /// The last coordinate if more scrolls follow.
    pub next: Option<String>,
}

/// A scroll without its text.
#[derive(Debug, Default, Deserialize)]
pub struct Entry {
    pub coordinate: String,
    /// Length of its text in bytes.
    pub size: u64,
    pub revision: u64,
    /// Seconds until it expires.
    pub ttl_s: Option<u64>,
    /// Present if it is a file.
    pub media_type: Option<String>,
    /// The XXH3-128 of its contents in hexadecimal, if it is known.
    pub hash: Option<String>,
    /// The time of modification that the writer has stated, in milliseconds since the Unix epoch.
    pub mtime_ms: Option<i64>,
    #[serde(default)]
    pub executable: bool,
}
