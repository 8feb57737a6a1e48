//! Searches only the texts that a tenant's index selects.

use std::sync::Arc;

use ranch_proto::coordinate::Coordinate;
use ranch_proto::keys;
use ranch_proto::pattern::Pattern;
use ranch_proto::schema::SearchScrolls;
use ranch_proto::scope;
use ranch_proto::value::BodyRow;
use ranch_search::{Scan, Scope, Search, SelectedText, Selection};

use super::Texts;
use super::candidates::{BATCH_BYTES, Batch, Batches, Candidate, ROW_COST, is_in_pattern};
use super::indexer::Indexer;
use crate::db::search_index_cache::{IndexingError, TenantIndex};
use crate::db::view::decode_body;
use crate::error::StateError;

/// The scan of the selected texts; `None` if the index does not help.
pub(super) fn scan<'s>(
    indexer: &Indexer<'_>,
    known: Arc<TenantIndex>,
    request: &SearchScrolls,
    key_scope: &scope::Scope,
    search: &'s Search,
    helpers: usize,
    may_continue: &'s (dyn Fn() -> bool + Sync),
) -> Result<Option<Scan<'s>>, IndexingError> {
    // The scan of all texts reports a malformed pattern.
    let Ok(pattern) = Pattern::parse(&request.pattern) else { return Ok(None) };
    let Some(current) = indexer.catch_up(known)? else { return Ok(None) };
    let (any_phext, any_coordinate) = (request.phext.is_empty(), pattern == Pattern::ALL);
    let scope: Scope<'_> = &|key, revision| {
        let matches = |at| is_in_pattern(&pattern, &indexer.usage, &at, revision);
        keys::split_scroll_part(key).is_ok_and(|(phext, coordinate)| {
            (any_phext || phext == request.phext)
                && (any_coordinate || Coordinate::from_key(coordinate).is_ok_and(matches))
                && key_scope.contains(phext, coordinate)
        })
    };
    let scope = (!any_phext || !any_coordinate || !key_scope.is_all()).then_some(scope);
    let selection = current.index.select(search, scope)?;
    let Some(selection) = selection.filter(|selection| !selection.is_most()) else {
        return Ok(None);
    };
    let mut scan = if selection.is_page() {
        scan_page(indexer.texts, search, &selection)?
    } else {
        let batches = SelectedBatches(Some(selection.texts()));
        indexer.texts.scan(search, batches, helpers, may_continue)?
    };
    selection.complete(&mut scan)?;
    Ok(Some(scan))
}

/// Reads the few texts of a page through the cache, where their snippets find them again.
fn scan_page<'s>(
    texts: &Texts<'_>,
    search: &'s Search,
    selection: &Selection<'_>,
) -> Result<Scan<'s>, IndexingError> {
    let mut scan = search.scan(&|| true);
    for SelectedText { key, revision, .. } in selection.texts() {
        let row = texts.view.get(&texts.body_key(key))?.ok_or(IndexingError::Mismatch)?;
        let flow = match decode_body(&row)? {
            BodyRow::Whole(header, _) | BodyRow::InParts(header, _)
                if header.revision != revision =>
            {
                return Err(IndexingError::Mismatch);
            }
            body => texts.search_text(&mut scan, key, revision, body)?,
        };
        if flow.is_break() {
            break;
        }
    }
    Ok(scan)
}

/// The selected texts that are still to be searched.
struct SelectedBatches<I>(Option<I>);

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
