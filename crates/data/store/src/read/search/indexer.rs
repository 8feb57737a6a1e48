//! Builds the search index of a tenant, and updates it from the change feed.
//!
//! Writes never touch an index. A search first adds the changes up to its own view, if they are
//! small, and otherwise scans the changed texts. All longer work is done after a search has been
//! answered.

use std::sync::Arc;

use ranch_proto::schema::SearchOverflow;
use ranch_search::{Index, SegmentBuilder, cut};

use super::changed::Changed;
use super::link_keys::GROWN;
use super::{Texts, file_name, name, vector_copy};
use crate::db::caches::search_index_cache::{IndexCache, IndexKey, IndexingError, TenantIndex};
use crate::db::read::view::{View, decode_body};
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::keys::{self, Kind};
use crate::read::reader::usage_row;
use crate::value::BodyRow;

/// Stored bytes from which a tenant gets an index. A scan of a smaller tenant takes about a
/// millisecond.
const TENANT_BYTES_MIN: u64 = 1 << 20;
/// Memory at which the builder of a segment is full, in bytes.
const BUILDER_BYTES: usize = 16 << 20;
/// Maximum work of an update during a search, in bytes of texts.
const SEARCH_UPDATE_BYTES_MAX: u64 = 2 << 20;
/// Scanning a text is about this many times faster than indexing it.
const SCAN_SPEEDUP: u64 = 24;
/// Maximum work of any update, in bytes of texts. It limits the memory for the changed keys.
const UPDATE_BYTES_MAX: u64 = 128 << 20;
/// The work of reading a change, in bytes of texts that could be indexed in that time.
const CHANGE_COST: u64 = 1 << 10;
/// Maximum tenants without an index that the status names.
const REPORTED_MAX: usize = 5;

impl StateStore {
    /// Drops the search indexes of idle and purged tenants, and all of them if the disk has no
    /// `spare_bytes` for optional work. The caller repeats this every second.
    pub fn expire_search_indexes(&self, spare_bytes: u64) {
        self.search_indexes.tick(spare_bytes, |(group, tenant), usage| {
            usage_row(&View::latest(self), *group, tenant).is_ok_and(|now| usage.precedes(&now))
        });
        let version = |key: &IndexKey| vector_copy::version(&View::latest(self), key);
        self.search_indexes.vectors.tick(|key| version(key).filter(|_| spare_bytes > 0));
    }

    /// The tenants that are searched without an index for lack of space, if there are any.
    pub fn search_overflow(&self) -> Option<SearchOverflow> {
        let needs_index = |(group, tenant): &IndexKey| {
            usage_row(&View::latest(self), *group, tenant)
                .is_ok_and(|usage| usage.storage_bytes >= TENANT_BYTES_MIN)
        };
        let keys = self.search_indexes.overflows().into_iter().filter(needs_index);
        let tenants: Vec<_> = keys.take(REPORTED_MAX).map(|(_, tenant)| tenant).collect();
        let limit_mb = self.search_indexes.memory_bytes() as u64 >> 20;
        (!tenants.is_empty()).then_some(SearchOverflow { tenants, limit_mb })
    }

    /// Number of tenants with a search index.
    pub fn search_index_count(&self) -> usize {
        self.search_indexes.count()
    }
}

/// Builds, updates or merges the index of a tenant if it needs that and no other thread builds.
pub(crate) fn maintain_index(store: &StateStore, key: &IndexKey) {
    let cache = &store.search_indexes;
    let known = cache.get(key);
    let view = View::snapshot(store);
    // The error is ignored here, because the search itself reports errors of the database.
    let Ok(usage) = usage_row(&view, key.0, &key.1) else { return };
    let is_needed = known.as_ref().map_or(usage.storage_bytes >= TENANT_BYTES_MIN, |known| {
        known.usage != usage || known.index.needs_merge()
    });
    if is_needed && let Some(_permit) = cache.begin_build(key) {
        let bounds = keys::tenant_bounds(Kind::Body, key.0, &key.1);
        let texts = Texts { view: &view, bounds, field: "" };
        match (Indexer { cache, key, texts: &texts, usage }).renew(known) {
            Ok(index) => cache.set(key, Some(TenantIndex { index, usage })),
            Err(error) => cache.fail(key, &error),
        }
    }
    vector_copy::maintain(store, key);
}

/// Indexes the texts that a tenant has in one view.
pub(super) struct Indexer<'a> {
    pub(super) cache: &'a IndexCache,
    pub(super) key: &'a IndexKey,
    pub(super) texts: &'a Texts<'a>,
    pub(super) usage: UsageRow,
}

impl Indexer<'_> {
    /// The index as of the view; `None` if the update would take too long for a search. If
    /// `may_lack_texts`, the index instead lets the search read the changed texts.
    pub(super) fn catch_up(
        &self,
        known: Arc<TenantIndex>,
        may_lack_texts: bool,
    ) -> Result<Option<Arc<TenantIndex>>, IndexingError> {
        if known.usage == self.usage {
            return Ok(Some(known));
        }
        let Some(changed) = self.changed_since(&known.usage, self.search_changes_max())? else {
            return Ok(None);
        };
        let current = |index| Arc::new(TenantIndex { index, usage: self.usage });
        let bytes_max = SEARCH_UPDATE_BYTES_MAX.min(self.usage.storage_bytes / SCAN_SPEEDUP);
        if let Some(updated) = self.update(&known, &changed, bytes_max)?.map(current) {
            self.cache.advance(self.key, &known, &updated);
            return Ok(Some(updated));
        }
        may_lack_texts.then(|| self.list_unread(&known, &changed).map(current)).transpose()
    }

    /// An index for one search, which has only the keys of the changed texts.
    fn list_unread(
        &self,
        known: &TenantIndex,
        changed: &[Changed],
    ) -> Result<Index, IndexingError> {
        let (mut index, mut builder) = (known.index.clone(), SegmentBuilder::new(BUILDER_BYTES));
        for Changed { key, revision, bytes } in changed {
            index.remove(key);
            if let Some(bytes) = bytes {
                builder.add_unread(key, *revision, *bytes as u32);
            }
        }
        index.add(builder.finish::<IndexingError>(|bytes, _| Ok(Box::new(bytes)))?);
        self.checked(index)
    }

    fn renew(&self, known: Option<Arc<TenantIndex>>) -> Result<Index, IndexingError> {
        let update = |known: Arc<TenantIndex>| {
            let changed = self.changed_since(&known.usage, UPDATE_BYTES_MAX / CHANGE_COST)?;
            changed.map_or(Ok(None), |changed| self.update(&known, &changed, UPDATE_BYTES_MAX))
        };
        let updated = known.map(update).transpose()?;
        let Some(updated) = updated.flatten() else {
            // The new index may need the space of the old one.
            self.cache.set(self.key, None);
            return self.build();
        };
        let (kept, keys) = updated.split_for_merge();
        self.extend(kept, keys)
    }

    fn build(&self) -> Result<Index, IndexingError> {
        let (mut index, mut builder) = (Index::default(), SegmentBuilder::new(BUILDER_BYTES));
        let mut rows = self.texts.view.rows(self.texts.bounds.clone());
        rows.seek_to_first();
        while let Some((key, row)) = rows.item() {
            self.add(&mut index, &mut builder, &key[self.texts.bounds.0.len()..], row)?;
            rows.next();
        }
        rows.status().map_err(StateError::engine("read rows"))?;
        self.finish(index, builder)
    }

    /// Applies the changes since an index was made; `None` if that means more than `bytes_max`.
    fn update(
        &self,
        known: &TenantIndex,
        changed: &[Changed],
        bytes_max: u64,
    ) -> Result<Option<Index>, IndexingError> {
        let (mut index, mut work) = (known.index.clone(), 0);
        for Changed { key, bytes, .. } in changed {
            work += CHANGE_COST + bytes.unwrap_or(0);
            if self.has_grown(&index, key)? {
                work = work.saturating_sub(index.remove_end(key));
            } else {
                index.remove(key);
            }
            if work > bytes_max {
                return Ok(None);
            }
        }
        let written = changed.iter().filter(|text| text.bytes.is_some());
        self.extend(index, written.map(|text| &text.key[..])).map(Some)
    }

    /// Whether a long text still begins with what an index has of it.
    fn has_grown(&self, index: &Index, key: &[u8]) -> Result<bool, StateError> {
        let Some(known) = index.source(key) else { return Ok(false) };
        let row = self.texts.view.get(&self.texts.body_key(key))?;
        Ok(row.as_deref().map(decode_body).transpose()?.and_then(source) == Some(known))
    }

    /// Adds the texts that an index lacks, by their sorted keys.
    fn extend<'k>(
        &self,
        mut index: Index,
        keys: impl IntoIterator<Item = &'k [u8]>,
    ) -> Result<Index, IndexingError> {
        let mut builder = SegmentBuilder::new(BUILDER_BYTES);
        let mut rows = self.texts.view.rows(self.texts.bounds.clone());
        for key in keys {
            rows.seek(self.texts.body_key(key));
            rows.status().map_err(StateError::engine("read rows"))?;
            let row = rows.item().filter(|(found, _)| self.texts.is_body(found, key));
            self.add(&mut index, &mut builder, key, row.ok_or(IndexingError::Mismatch)?.1)?;
        }
        self.finish(index, builder)
    }

    fn add(
        &self,
        index: &mut Index,
        builder: &mut SegmentBuilder,
        key: &[u8],
        row: &[u8],
    ) -> Result<(), IndexingError> {
        if !self.cache.is_wanted(self.key) {
            return Err(IndexingError::Cancelled);
        }
        if builder.is_full() {
            self.flush(index, std::mem::replace(builder, SegmentBuilder::new(BUILDER_BYTES)))?;
        }
        self.add_text(index, builder, key, row)?;
        // Finding the links of a text that has grown would read all of it.
        let has_grown = index.source(key).is_some();
        builder.label(&if has_grown {
            vec![GROWN]
        } else {
            self.texts.link_keys(key, Some(row))?
        });
        Ok(())
    }

    fn add_text(
        &self,
        index: &Index,
        builder: &mut SegmentBuilder,
        key: &[u8],
        row: &[u8],
    ) -> Result<(), IndexingError> {
        let body = decode_body(row)?;
        match body {
            BodyRow::Whole(header, _) | BodyRow::InParts(header, _) if header.is_file => {
                let text = file_name(key);
                builder.add(key, &name(key), header.revision, |range| Ok(cut(&text, &range)))
            }
            BodyRow::Whole(header, text) => {
                builder.add(key, &name(key), header.revision, |range| Ok(cut(text, &range)))
            }
            BodyRow::InParts(header, _) => {
                let (name, read) = (name(key), |range| self.texts.read(key, range));
                Ok(builder.add_growing(index, key, &name, header.revision, source(body), read)?)
            }
        }
    }

    fn flush(&self, index: &mut Index, builder: SegmentBuilder) -> Result<(), IndexingError> {
        if !builder.is_empty() {
            index.add(builder.finish(|bytes, memory| self.cache.store(bytes, memory))?);
        }
        Ok(())
    }

    fn finish(&self, mut index: Index, builder: SegmentBuilder) -> Result<Index, IndexingError> {
        self.flush(&mut index, builder)?;
        self.checked(index)
    }

    fn checked(&self, index: Index) -> Result<Index, IndexingError> {
        if index.texts() == self.usage.scrolls { Ok(index) } else { Err(IndexingError::Mismatch) }
    }
}

/// What the versions of a text share as long as it only grows: any other change gives it new rows.
fn source(body: BodyRow<'_>) -> Option<u64> {
    match body {
        BodyRow::InParts(header, rows) if !header.is_file && rows.since > 0 => Some(rows.since),
        _ => None,
    }
}
