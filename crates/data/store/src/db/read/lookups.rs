//! Looks up many rows at once.
//!
//! A single lookup asks the filter of each file, which takes as long as about ten steps of an
//! iterator. The keys of a large command are usually neighbours, so one iterator finds them all.

use rocksdb::ErrorKind;

use crate::db::read::meter::ROW_WORK;
use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::error::StateError;

/// Number of keys from which it pays to create an iterator.
pub(crate) const ITERATED_MIN: usize = 32;
/// For each key: the work that the iterator may spend on other rows, and the consecutive deleted or
/// replaced rows that it may skip. Beyond either limit, the remaining keys are looked up singly.
const WASTED_WORK: u64 = ROW_WORK / 2;
const SKIPPED_ROWS: u64 = 8;

impl View<'_> {
    /// Calls `visit` with the position and the row of each key, in the order of the keys' bytes.
    /// The work depends on the files of this replica, so it must not decide what an entry does.
    pub(crate) fn get_each(
        &self,
        keys: &[Vec<u8>],
        mut visit: impl FnMut(usize, Option<&[u8]>) -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        let mut sorted: Vec<_> = keys.iter().map(Vec::as_slice).zip(0..).collect();
        sorted.sort_unstable();
        let found = if keys.len() < ITERATED_MIN { 0 } else { self.iterate(&sorted, &mut visit)? };
        sorted[found..].iter().try_for_each(|(key, at)| visit(*at, self.get(key)?.as_deref()))
    }

    /// Visits the first keys with an iterator, and returns their number.
    fn iterate(
        &self,
        sorted: &[(&[u8], usize)],
        visit: &mut impl FnMut(usize, Option<&[u8]>) -> Result<(), StateError>,
    ) -> Result<usize, StateError> {
        let (low, high) = (sorted[0].0.to_vec(), [sorted[sorted.len() - 1].0, &[0]].concat());
        let mut options = StateStore::range((low, high));
        options.set_max_skippable_internal_keys(SKIPPED_ROWS * sorted.len() as u64);
        let (mut found, mut wasted, wasted_max) = (0, 0, WASTED_WORK * sorted.len() as u64);
        let ended = self.rows_with(options).for_each(|key, row| {
            let mut is_wanted = false;
            while let Some((wanted, at)) = sorted.get(found).filter(|(wanted, _)| *wanted <= key) {
                is_wanted = *wanted == key;
                visit(*at, is_wanted.then_some(row))?;
                found += 1;
            }
            wasted += if is_wanted { 0 } else { ROW_WORK + (key.len() + row.len()) as u64 };
            Ok(found < sorted.len() && wasted <= wasted_max)
        });
        match ended {
            Err(StateError::Engine { source, .. }) if source.kind() == ErrorKind::Incomplete => {
                Ok(found)
            }
            Ok(()) if wasted <= wasted_max => {
                sorted[found..].iter().try_for_each(|(_, at)| visit(*at, None))?;
                Ok(sorted.len())
            }
            ended => ended.map(|()| found),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::options::StateOptions;

    #[test]
    fn finds_the_same_rows_as_single_lookups_with_limited_work() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(dir.path(), StateOptions::default()).unwrap();
        for number in (0..20_000_u32).filter(|number| number % 7 != 0) {
            store.db().put(number.to_be_bytes(), number.to_string()).unwrap();
        }
        store.flush().unwrap();
        for number in 5_000..15_000_u32 {
            store.db().delete(number.to_be_bytes()).unwrap();
        }
        for first in [0, 4_990, 6_000, 14_990, 19_990, 30_000_u32] {
            for distance in [0, 1, 2, 50, 300] {
                let key = |at: u32| (first + at * distance).to_be_bytes().to_vec();
                let keys: Vec<_> = (0..64).rev().map(key).collect();
                let (view, mut visits) = (View::latest(&store), [0; 64]);
                let compare = |at: usize, row: Option<&[u8]>| {
                    assert_eq!(row, store.get(&keys[at])?.as_deref(), "{first}, {distance}");
                    visits[at] += 1;
                    Ok(())
                };
                view.get_each(&keys, compare).unwrap();
                assert_eq!(visits, [1; 64]);
                assert!(view.meter().work() < 2 * 64 * ROW_WORK, "{first}, {distance}");
            }
        }
    }
}
