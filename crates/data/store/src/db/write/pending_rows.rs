//! Rows that apply reads again before their batch is written.
//!
//! Replicas end their batches at different entries. So a count must read the same whether the
//! database has its last change, or only the current batch.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::keys::{self, Bounds};

/// The rows of a reader's view, or those that apply sees.
pub(crate) trait ReadRows {
    /// Calls `read` with the row under a key, if there is one.
    fn read_row<T>(
        &self,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> Result<T, StateError>,
    ) -> Result<Option<T>, StateError>;

    /// Calls `visit` with each row of `bounds`, in order, until it returns false.
    fn read_each(
        &self,
        bounds: Bounds,
        visit: impl FnMut(&[u8], &[u8]) -> Result<bool, StateError>,
    ) -> Result<(), StateError>;
}

impl ReadRows for View<'_> {
    fn read_row<T>(
        &self,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> Result<T, StateError>,
    ) -> Result<Option<T>, StateError> {
        self.get(key)?.map(|row| read(&row)).transpose()
    }

    fn read_each(
        &self,
        bounds: Bounds,
        visit: impl FnMut(&[u8], &[u8]) -> Result<bool, StateError>,
    ) -> Result<(), StateError> {
        self.for_each(bounds, visit)
    }
}

/// The database, with the changes that were added to the current batch through this type.
pub(crate) struct PendingRows {
    store: Arc<StateStore>,
    /// `None` for a deleted row.
    changed: BTreeMap<Vec<u8>, Option<Bytes>>,
}

impl PendingRows {
    pub(crate) fn new(store: &Arc<StateStore>) -> Self {
        Self { store: Arc::clone(store), changed: BTreeMap::new() }
    }

    pub(crate) fn store(&self) -> &StateStore {
        &self.store
    }

    pub(crate) fn put(&mut self, key: Vec<u8>, row: Bytes, batch: &mut ApplyBatch) {
        batch.put(&key, &row);
        self.changed.insert(key, Some(row));
    }

    /// Puts an empty row, unless the batch has it. Repeating a put costs less than a lookup.
    pub(crate) fn put_once(&mut self, key: Vec<u8>, batch: &mut ApplyBatch) {
        if self.changed.get(&key).is_none_or(Option::is_none) {
            self.put(key, Bytes::new(), batch);
        }
    }

    pub(crate) fn delete(&mut self, key: Vec<u8>, batch: &mut ApplyBatch) {
        batch.delete(&key);
        self.changed.insert(key, None);
    }

    /// Forgets the changes of a tenant whose rows the batch deletes.
    pub(crate) fn forget_tenant(&mut self, tenant: &str) {
        let is_own = |key: &[u8]| keys::tenant_of(key).is_some_and(|it| it.1 == tenant.as_bytes());
        self.changed.retain(|key, _| !is_own(key));
    }

    /// Forgets all changes, because their batch is written next.
    pub(crate) fn clear(&mut self) {
        self.changed.clear();
    }
}

impl ReadRows for PendingRows {
    fn read_row<T>(
        &self,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> Result<T, StateError>,
    ) -> Result<Option<T>, StateError> {
        match self.changed.get(key) {
            Some(row) => row.as_deref().map(read).transpose(),
            None => View::latest(&self.store).read_row(key, read),
        }
    }

    fn read_each(
        &self,
        bounds: Bounds,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool, StateError>,
    ) -> Result<(), StateError> {
        let mut changed = self.changed.range(bounds.0.clone()..bounds.1.clone()).peekable();
        let mut continues = true;
        self.store.for_each(bounds, |key, stored| {
            let mut is_changed = false;
            while continues && let Some((next, row)) = changed.next_if(|it| it.0[..] <= *key) {
                is_changed = next == key;
                continues = row.as_deref().map_or(Ok(true), |row| visit(next, row))?;
            }
            continues = continues && (is_changed || visit(key, stored)?);
            Ok(continues)
        })?;
        while continues && let Some((key, row)) = changed.next() {
            continues = row.as_deref().map_or(Ok(true), |row| visit(key, row))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::options::StateOptions;

    #[test]
    fn the_changes_of_the_batch_replace_the_stored_rows() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(dir.path(), StateOptions::default()).unwrap();
        for key in [2, 4, 6] {
            store.db().put([key], "old").unwrap();
        }
        let (mut rows, mut batch) = (PendingRows::new(&store), ApplyBatch::default());
        for key in [1, 4, 7, 9] {
            rows.put(vec![key], "new".into(), &mut batch);
        }
        rows.delete(vec![2], &mut batch);
        let all = [(1, *b"new"), (4, *b"new"), (6, *b"old"), (7, *b"new")];
        for limit in 1..=5 {
            let mut found = Vec::new();
            let collect = |key: &[u8], row: &[u8]| {
                found.push((key[0], <[u8; 3]>::try_from(row).unwrap()));
                Ok(found.len() < limit)
            };
            rows.read_each((vec![0], vec![9]), collect).unwrap();
            assert_eq!(found, all[..limit.min(4)]);
        }
        assert_eq!(rows.read_row(&[2], |_| Ok(())).unwrap(), None);
    }
}
