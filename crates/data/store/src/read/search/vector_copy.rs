//! Makes and reads the packed copy of a tenant's vectors. Like a search index, it is made after a
//! search has been answered.

use std::collections::BTreeSet;

use crate::db::caches::packed_rows::{PackedReader, PackedRows, Packer, Visit};
use crate::db::caches::search_index_cache::{IndexCache, IndexKey, IndexingError};
use crate::db::caches::vector_copies::{CHANGED_BYTES_MAX, VectorVersion};
use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::error::StateError;
use crate::keys::{self, Bounds, Kind};
use crate::read::reader::usage_row;
use crate::scrolls::vector_rows::VectorRows;

/// Visits rows of the database from a key on.
pub(super) type ScanRows<'a> = &'a mut dyn FnMut(&[u8], Visit<'_>) -> Result<(), StateError>;

impl StateStore {
    /// Number of tenants with a packed copy of their vectors.
    pub fn vector_copy_count(&self) -> usize {
        self.search_indexes.vectors.count()
    }
}

pub(super) fn version(view: &View<'_>, (group, tenant): &IndexKey) -> Option<VectorVersion> {
    // Searches report the errors of the database.
    let generation = usage_row(view, *group, tenant).ok()?.generation;
    let sequence = VectorRows { view, group: *group, tenant }.state().ok()?.sequence;
    Some(VectorVersion { generation, sequence })
}

/// Copies the vectors of a tenant if a search has asked for that and no other thread builds.
pub(super) fn maintain(store: &StateStore, key: &IndexKey) {
    let cache = &store.search_indexes;
    let Some(_permit) = cache.begin_copy(key) else { return };
    let view = View::snapshot(store);
    let Some(version) = version(&view, key) else { return };
    cache.vectors.begin(key, version);
    match pack(cache, &view, key) {
        Ok(rows) => cache.vectors.finish(key, rows),
        Err(error) => cache.vectors.fail(key, &error),
    }
}

fn pack(cache: &IndexCache, view: &View<'_>, key: &IndexKey) -> Result<PackedRows, IndexingError> {
    let mut for_changes = CHANGED_BYTES_MAX;
    let mut packer = Packer::new(|bytes, memory| {
        cache.store_copy(key, bytes, memory + std::mem::take(&mut for_changes))
    });
    let mut added = Ok(());
    view.for_each_uncached(keys::tenant_bounds(Kind::Vector, key.0, &key.1), |key, row| {
        added = packer.add(key, row);
        Ok(added.is_ok())
    })?;
    added.and_then(|()| packer.finish())
}

/// Visits the vectors from the key `start` on, in order. Those of `changed` scrolls come from the
/// database, and all others from the copy.
pub(super) fn scan(
    (copy, changed): (&mut PackedReader<'_>, &BTreeSet<Bounds>),
    database: ScanRows<'_>,
    start: &[u8],
    visit: Visit<'_>,
) -> Result<(), IndexingError> {
    let (mut from, mut continues) = (start, true);
    for (low, high) in changed.iter().skip_while(|(_, high)| high.as_slice() <= start) {
        let mut until = |end: &[u8], key: &[u8], row: &[u8]| {
            let is_visited = continues && key < end;
            if is_visited {
                continues = visit(key, row)?;
            }
            Ok(is_visited && continues)
        };
        copy.scan(from, &mut |key, row| until(low, key, row))?;
        database(from.max(low), &mut |key, row| until(high, key, row))?;
        if !continues {
            return Ok(());
        }
        from = high;
    }
    copy.scan(from, visit)
}
