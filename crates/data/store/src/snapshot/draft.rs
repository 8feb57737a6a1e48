//! A draft is a replica's rows as they would be if its inbox were installed. A transfer compares
//! the draft with the sender's rows, and changes it until they are equal.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use ranch_platform::host;
use ranch_proto::schema::{SnapshotBlock, SnapshotRow};
use rocksdb::{DB, IteratorMode};

use super::digests::{CountedParts, Digest, Digests, Sum, overlay, read};
use crate::db::inbox::{Inbox, noted_size, table_error};
use crate::db::read::view::View;
use crate::db::store::{StateStore, crash_point};
use crate::error::{SnapshotFault, StateError};
use crate::keys::{self, Bounds};

pub(super) struct Draft {
    pub(super) inbox: Inbox,
    pub(super) counted: CountedParts,
    /// Grows with each row that is read or received.
    pub(super) steps: Arc<AtomicU64>,
}

impl Draft {
    /// Lists a range, without the changes that are not saved yet.
    fn digests<'a>(&'a self, view: &'a View<'_>, tables: &'a DB, range: &Bounds) -> Digests<'a> {
        let saved = |range, convert: fn(&[u8], &[u8]) -> Digest| -> Digests<'a> {
            let rows = tables.iterator_opt(IteratorMode::Start, StateStore::range(range));
            Box::new(rows.map(move |row| row.map(|it| convert(&it.0, &it.1)).map_err(table_error)))
        };
        let deletions = saved(keys::inbox_notes(range), |note, _| Digest {
            key: keys::noted_key(note).to_vec(),
            size: 0,
            hash: None,
        });
        let parts = read(view, keys::inbox_notes(range), |receipt, size| {
            Ok(Some(Digest::of_part(keys::noted_key(receipt).to_vec(), noted_size(size)?)))
        });
        let layers = [deletions, parts, saved(range.clone(), Digest::of_row)];
        let all = layers.into_iter().fold(self.counted.digests(view, range), overlay);
        Box::new(all.filter(|row| {
            self.steps.fetch_add(1, Relaxed);
            !matches!(row, Ok(Digest { hash: None, .. }))
        }))
    }

    /// The draft's totals for the ranges of consecutive blocks.
    pub(super) fn sums(&self, blocks: &[SnapshotBlock]) -> Result<Vec<Sum>, StateError> {
        self.inbox.check()?;
        let (Some(first), Some(last)) = (blocks.first(), blocks.last()) else {
            return Ok(Vec::new());
        };
        let (view, tables) = (View::latest(&self.inbox.store), self.inbox.saved()?);
        let (mut sums, mut at) = (vec![Sum::default(); blocks.len()], 0);
        for row in self.digests(&view, &tables, &(first.start.to_vec(), last.end.to_vec())) {
            let row = row?;
            while blocks[at].end <= row.key {
                at += 1;
            }
            sums[at].add(row);
        }
        Ok(sums)
    }

    /// Deletes the received parts of a range, and returns their bytes.
    pub(super) fn drop_received_parts(&self, range: &Bounds) -> Result<u64, StateError> {
        let mut bytes = 0;
        self.steps.fetch_add(1, Relaxed);
        self.inbox.store.for_each(keys::inbox_notes(range), |receipt, size| {
            let size = noted_size(size)?;
            bytes += size;
            self.inbox.delete(keys::noted_key(receipt), size).map(|()| true)
        })?;
        Ok(bytes)
    }

    /// Bytes of the other received rows of a range.
    pub(super) fn received_table_bytes(&self, range: Bounds) -> Result<u64, StateError> {
        let (tables, mut bytes) = (self.inbox.saved()?, 0);
        for row in tables.iterator_opt(IteratorMode::Start, StateStore::range(range)) {
            let (key, value) = row.map_err(table_error)?;
            bytes += (key.len() + value.len()) as u64;
        }
        Ok(bytes)
    }

    /// Whether the replica neither has a part, nor has received it.
    pub(super) fn lacks_part(&self, key: &[u8]) -> Result<bool, StateError> {
        self.steps.fetch_add(1, Relaxed);
        let store = &self.inbox.store;
        let own = if self.counted.contains(key) { keys::count_bound(key) } else { key.to_vec() };
        Ok(store.get(&own)?.is_none() && store.get(&keys::inbox_note(key))?.is_none())
    }

    /// Adds a part that the replica lacks. Such parts may arrive in any order.
    pub(super) fn add_part(&self, part: &SnapshotRow) -> Result<(), StateError> {
        // A part that only lacks its count would go into the tables, whose keys must ascend.
        if self.inbox.store.get(&part.key)?.is_some() {
            return Ok(());
        }
        self.inbox.put(&part.key, &part.value)
    }

    /// Makes `rows` the only rows of a range. The ranges must ascend until the tables are saved.
    pub(super) fn replace(&self, range: &Bounds, rows: &[SnapshotRow]) -> Result<(), StateError> {
        let is_inside = |row: &SnapshotRow| (&range.0[..]..&range.1[..]).contains(&&row.key[..]);
        if !rows.iter().all(is_inside) || !rows.is_sorted_by(|a, b| a.key < b.key) {
            return Err(SnapshotFault::Malformed.into());
        }
        self.steps.fetch_add(rows.len() as u64, Relaxed);
        let (view, tables) = (View::latest(&self.inbox.store), self.inbox.saved()?);
        let mut rows = rows.iter().peekable();
        for old in self.digests(&view, &tables, range) {
            let old = old?;
            while let Some(new) = rows.next_if(|new| new.key < old.key) {
                self.inbox.put(&new.key, &new.value)?;
            }
            match rows.next_if(|new| new.key == old.key) {
                Some(new) if Digest::of_row(&new.key, &new.value) == old => {}
                Some(new) => self.inbox.put(&new.key, &new.value)?,
                None => self.inbox.delete(&old.key, old.size)?,
            }
        }
        rows.try_for_each(|new| self.inbox.put(&new.key, &new.value))?;
        host::reached("a page of a snapshot is staged");
        crash_point("state-snapshot-chunk-in");
        Ok(())
    }
}
