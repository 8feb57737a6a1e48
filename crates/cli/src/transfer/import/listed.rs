//! The scrolls that the ranch has before an import. Their hashes show which files need no transfer.

use std::collections::HashMap;

use ranch_api::list::EntryPage;
use ranch_http_client::ClientError;
use ranch_http_client::api::{Metadata, PAGE, Page, SMALL_BYTES, Transfers};
use ranch_proto::Pattern;
use ranch_proto::coordinate::PATH_MARK;
use ranch_proto::phext::DEFAULT_PHEXT;

use super::source::{Scroll, Source, SourceFormat};

/// Scrolls that are listed for each imported one. Listing more would cost more than it saves.
const LISTED_PER_SCROLL: u64 = 4;
const LISTED_MIN: u64 = 1_000;

/// Some or all scrolls of one phext.
#[derive(Default)]
pub struct Listed {
    phext: String,
    versions: HashMap<String, Metadata>,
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
            SourceFormat::Folder(folder) if !folder.coverage.scope.below().is_empty() => {
                Pattern::parse(&format!("{PATH_MARK}{}", folder.coverage.scope.below())).ok()
            }
            SourceFormat::Folder(_) | SourceFormat::Lines => Pattern::parse("*").ok(),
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
                let version = Metadata::from(&entry);
                listed.versions.insert(entry.coordinate, version);
            }
            left = if next.is_some() { left - page.limit } else { 0 };
            after = next;
        }
        Ok(listed)
    }

    /// The version that was listed at the address of a scroll.
    pub fn at(&self, scroll: &Scroll) -> Option<&Metadata> {
        let may_have = !self.versions.is_empty() && *scroll.phext == *self.phext;
        may_have.then(|| self.versions.get(&scroll.at.to_string()))?
    }

    /// A large scroll with this hash in the phext of `scroll`.
    pub fn with_hash(&self, scroll: &Scroll, hash: &str) -> Option<&str> {
        self.large.get(hash).filter(|_| *scroll.phext == *self.phext).map(String::as_str)
    }
}
