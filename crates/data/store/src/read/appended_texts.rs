//! Caches the texts that result from consecutive appends, while one page of changes is read.
//!
//! The text of a version that was appended to is a prefix of a later text. Finding that later text
//! takes one step for each append in between, so a page does this once for all these versions.

use std::collections::HashMap;
use std::ops::Range;

use bytes::Bytes;

/// Bytes of text that take as long to load as following one append.
const APPEND_BYTES: usize = 64;
/// Maximum cost of following the appends to one scroll, in bytes. Without this cap, a page would
/// end after the first version of a very long series, and the next page would follow it again.
const APPENDS_BYTES_MAX: usize = 5 << 20;

/// For each scroll, a text and the revisions of the versions that are prefixes of it.
#[derive(Default)]
pub(crate) struct AppendedTexts {
    by_scroll: HashMap<Vec<u8>, (Range<u64>, Bytes)>,
}

impl AppendedTexts {
    /// A cached text of which this version's text is a prefix.
    pub(crate) fn get(&self, scroll: &[u8], revision: u64) -> Option<Bytes> {
        let (revisions, text) = self.by_scroll.get(scroll)?;
        revisions.contains(&revision).then(|| text.clone())
    }

    pub(crate) fn insert(&mut self, scroll: &[u8], revisions: Range<u64>, text: Bytes) {
        self.by_scroll.insert(scroll.to_vec(), (revisions, text));
    }

    /// The work that a page is charged for following this number of appends to one scroll.
    pub(crate) fn work(appends: usize) -> u64 {
        (appends * APPEND_BYTES).min(APPENDS_BYTES_MAX) as u64
    }
}
