//! Searches only the texts that a tenant's index selects.

use ranch_search::{AnySearch, Index, Scan, Scope, Search, SelectedText, Shortlist};

use super::candidates::{BATCH_BYTES, Batch, Batches, Candidate, ROW_COST};
use super::{Searcher, Texts};
use crate::db::caches::search_index_cache::IndexingError;
use crate::db::read::view::decode_body;
use crate::error::StateError;
use crate::value::BodyRow;

impl<'a> Searcher<'a> {
    /// The scan of the selected texts; `None` if no index helps.
    pub(super) fn indexed_scan<'s>(self, search: &'s Search, helpers: usize) -> Option<Scan<'s>>
    where
        'a: 's,
    {
        self.with_index(|index, scope| {
            let selection = index.select(search, scope)?;
            let Some(selection) = selection.filter(|selection| !selection.is_most()) else {
                return Ok(None);
            };
            let mut scan = if selection.is_page() {
                let page = selection.texts().map(|text| (text.key, text.revision));
                self.texts.scan_page(search.scan(&|| true), page)?
            } else {
                let batches = SelectedBatches(Some(selection.texts()));
                self.texts.scan(|| search.scan(self.may_continue), batches, helpers)?
            };
            selection.complete(&mut scan)?;
            Ok(Some(scan))
        })
    }

    /// The best matches of a question; `None` if no index helps.
    pub(super) fn indexed_shortlist(self, search: &AnySearch) -> Option<Shortlist<'_>> {
        self.with_index(|index, scope| Ok(index.shortlist(search, scope, self.may_continue)?))
    }

    /// Calls `search` with the index and the scope, and drops the index if that fails.
    fn with_index<T>(
        self,
        search: impl FnOnce(&Index, Option<Scope<'_>>) -> Result<Option<T>, IndexingError>,
    ) -> Option<T> {
        let scope: Scope<'_> = &|key, revision| self.selects(key, revision);
        let found = search(self.index?, (!self.selects_all()).then_some(scope));
        found.inspect_err(|error| self.indexer.cache.fail(self.indexer.key, error)).ok()?
    }
}

impl Texts<'_> {
    /// Searches the few texts of a page, by their sorted keys and their revisions. It reads them
    /// through the block cache, because they are read again for their snippets.
    pub(super) fn scan_page<'s, 'k>(
        &self,
        mut scan: Scan<'s>,
        page: impl IntoIterator<Item = (&'k [u8], u64)>,
    ) -> Result<Scan<'s>, StateError> {
        for (key, revision) in page {
            let row = self.view.get(&self.body_key(key))?.ok_or(StateError::IncompleteScroll)?;
            let body = decode_body(&row)?;
            let (BodyRow::Whole(header, _) | BodyRow::InParts(header, _)) = body;
            if header.revision != revision {
                return Err(StateError::IncompleteScroll);
            }
            if self.search_text(&mut scan, key, revision, body)?.is_break() {
                break;
            }
        }
        Ok(scan)
    }
}

/// The selected texts that are still to be searched.
pub(super) struct SelectedBatches<I>(pub(super) Option<I>);

impl<'a, I: Iterator<Item = SelectedText<'a>> + Send> Batches for SelectedBatches<I> {
    fn fill(&mut self, batch: &mut Batch) -> Result<bool, StateError> {
        batch.scrolls.clear();
        let mut filled = 0;
        for SelectedText { key, revision, bytes } in self.0.iter_mut().flatten() {
            batch.scrolls.push(Candidate { key: key.into(), revision, text: None, is_next: false });
            filled += bytes + ROW_COST;
            if filled >= BATCH_BYTES {
                break;
            }
        }
        Ok(filled > 0)
    }

    fn stop(&mut self) {
        self.0 = None;
    }
}
