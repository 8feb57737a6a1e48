//! Keeps the rows that a reader of the history has just looked up.
//!
//! An undo asks dozens of questions about each scroll and the other ends of its moves, and all
//! concern the same few rows. A cached row charges the meter less than a lookup does. So only
//! snapshots may use the cache, and never an entry, whose steps must end alike on all replicas.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::Arc;

use crate::db::read::meter::ROW_WORK;
use crate::db::read::view::View;
use crate::error::StateError;
use crate::history::earlier_versions::EarlierVersion;
use crate::keys;

/// Bytes at which the cache starts again. The questions about a scroll follow each other.
const BYTES_MAX: usize = 1 << 20;
/// Memory of an element besides its key and its value, in bytes.
const ELEMENT_BYTES: usize = 96;
/// Maximum version rows of a scroll that are read together.
const VERSIONS_MAX: usize = 16;
/// The work of using a cached row.
const HIT_WORK: u64 = ROW_WORK / 8;

type Cached<T> = Option<Arc<[T]>>;

#[derive(Default)]
pub(crate) struct LookupCache {
    rows: RefCell<HashMap<Vec<u8>, Cached<u8>>>,
    versions: RefCell<HashMap<Vec<u8>, Cached<EarlierVersion>>>,
    bytes: Cell<usize>,
}

impl LookupCache {
    pub(super) fn row(&self, view: &View<'_>, key: &[u8]) -> Result<Cached<u8>, StateError> {
        self.find(&self.rows, view, key, || Ok(view.get(key)?.map(|row| row[..].into())))
    }

    /// All versions of a scroll that have a row, oldest first; `None` if there are too many.
    pub(super) fn versions(
        &self,
        view: &View<'_>,
        scroll: &[u8],
    ) -> Result<Cached<EarlierVersion>, StateError> {
        self.find(&self.versions, view, scroll, || {
            let mut versions = Vec::new();
            view.for_each(keys::version_bounds(scroll, 0, u64::MAX), |key, row| {
                versions.push(EarlierVersion::from_row(key, row)?);
                Ok(versions.len() <= VERSIONS_MAX)
            })?;
            Ok((versions.len() <= VERSIONS_MAX).then(|| versions.into()))
        })
    }

    fn find<T>(
        &self,
        map: &RefCell<HashMap<Vec<u8>, Cached<T>>>,
        view: &View<'_>,
        key: &[u8],
        read: impl FnOnce() -> Result<Cached<T>, StateError>,
    ) -> Result<Cached<T>, StateError> {
        if let Some(known) = map.borrow().get(key) {
            view.meter().charge_bytes(HIT_WORK);
            return Ok(known.clone());
        }
        let value = read()?;
        if self.bytes.get() >= BYTES_MAX {
            self.rows.borrow_mut().clear();
            self.versions.borrow_mut().clear();
            self.bytes.set(0);
        }
        let added = ELEMENT_BYTES + key.len() + value.as_deref().map_or(0, size_of_val);
        self.bytes.update(|bytes| bytes + added);
        map.borrow_mut().insert(key.to_vec(), value.clone());
        Ok(value)
    }
}
