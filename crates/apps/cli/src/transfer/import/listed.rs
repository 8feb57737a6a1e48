//! The scrolls that the ranch has before an import. Their hashes show which files need no transfer.

use std::collections::HashMap;

use ranch_api::list::{Entry, EntryPage};
use ranch_http_client::ClientError;
use ranch_http_client::api::{Metadata, PAGE, Page, SMALL_BYTES, Transfers};
use ranch_proto::phext::DEFAULT_PHEXT;
use ranch_proto::{Coordinate, Pattern};

use super::source::{Scroll, Source, SourceFormat};

/// Scrolls that are listed for each imported one. Listing more would cost more than it saves.
const LISTED_PER_SCROLL: u64 = 4;
const LISTED_MIN: u64 = 1_000;

/// Some or all scrolls of one phext.
#[derive(Default)]
pub struct Listed {
    phext: String,
    versions: HashMap<String, Entry>,
    /// Whether these are all scrolls that the source may have.
    is_complete: bool,
    /// The coordinates of the large scrolls, by their hashes.
    large: HashMap<String, String>,
}

impl Listed {
    /// Lists the scrolls that a source with `count` scrolls may have, too.
    pub async fn of(
        transfers: &Transfers,
        source: &Source,
        count: u64,
    ) -> Result<Self, ClientError> {
        let pattern = match &source.form {
            SourceFormat::Folder(folder) => Some(folder.coverage.scope.pattern()),
            SourceFormat::Lines => Some(Pattern::ALL),
            // The checksum compares phext text, and one scroll is compared by itself.
            SourceFormat::Phext | SourceFormat::Text(_) => None,
        };
        let client = &transfers.client;
        let phext = client.phext.as_deref().unwrap_or(DEFAULT_PHEXT).to_owned();
        let mut listed = Self { phext, ..Self::default() };
        let Some(pattern) = pattern else { return Ok(listed) };
        let (mut left, mut after) = (LISTED_MIN.max(count * LISTED_PER_SCROLL), None);
        while left > 0 {
            let page = Page { limit: left.min(PAGE), after, json: true, ..Page::default() };
            let json = match client.list(&pattern, &page).await {
                Err(error) if error.is_transient() => return Err(error),
                json => json.unwrap_or_default(),
            };
            // The import also works without the list.
            let Ok(EntryPage { results, next }) = serde_json::from_slice(&json) else { break };
            for entry in results {
                if let Some(hash) = entry.hash.clone().filter(|_| entry.size > SMALL_BYTES) {
                    listed.large.insert(hash, entry.coordinate.clone());
                }
                listed.versions.insert(entry.coordinate.clone(), entry);
            }
            left = if next.is_some() { left - page.limit } else { 0 };
            (listed.is_complete, after) = (next.is_none(), next);
        }
        Ok(listed)
    }

    /// The version that was listed at an address.
    pub fn at(&self, phext: &str, at: &Coordinate) -> Option<Metadata> {
        let may_have = !self.versions.is_empty() && phext == self.phext;
        may_have.then(|| self.versions.get(&at.to_string()).map(Metadata::from))?
    }

    /// The listed scrolls, if they are complete.
    pub fn into_entries(self) -> Option<Vec<Entry>> {
        self.is_complete.then(|| self.versions.into_values().collect())
    }

    /// A large scroll with this hash in the phext of `scroll`.
    pub fn with_hash(&self, scroll: &Scroll, hash: &str) -> Option<&str> {
        self.large.get(hash).filter(|_| *scroll.phext == *self.phext).map(String::as_str)
    }
}
