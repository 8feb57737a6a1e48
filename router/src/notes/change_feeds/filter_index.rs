//! Finds the filters that a change may concern, by its phext and the beginning of its coordinate.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use ranch_proto::schema::Change;

use super::filter::{Filter, Prefix};

/// Identifies a filter within its feed. No id is used twice.
pub(super) type FilterId = u64;

#[derive(Debug, Default)]
pub(super) struct FilterIndex {
    by_prefix: BTreeMap<Arc<[u8]>, BTreeSet<FilterId>>,
}

impl FilterIndex {
    pub(super) fn insert(&mut self, id: FilterId, filter: &Filter) {
        for Prefix(prefix) in &filter.prefixes {
            self.by_prefix.entry(Arc::clone(prefix)).or_default().insert(id);
        }
    }

    pub(super) fn remove(&mut self, id: FilterId, filter: &Filter) {
        for Prefix(prefix) in &filter.prefixes {
            if self.by_prefix.get_mut(prefix).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
                self.by_prefix.remove(prefix);
            }
        }
    }

    /// The filters with a prefix of the changed scroll, in order.
    pub(super) fn find(&self, change: &Change) -> Vec<FilterId> {
        let mut found = Vec::new();
        for phext in ["", change.phext.as_str()] {
            let Prefix(key) = Prefix::new(phext, &change.coordinate);
            let mut rest = &key[..];
            // All prefixes of a key sort before it, and no prefix is empty.
            while let Some((prefix, ids)) = self.last_up_to(rest) {
                let common =
                    prefix.iter().zip(rest).take_while(|(one, other)| one == other).count();
                let is_prefix = common == prefix.len();
                if is_prefix {
                    found.extend(ids);
                }
                rest = &rest[..common - usize::from(is_prefix)];
            }
        }
        found.sort_unstable();
        found.dedup();
        found
    }

    fn last_up_to(&self, key: &[u8]) -> Option<(&Arc<[u8]>, &BTreeSet<FilterId>)> {
        self.by_prefix.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()
    }
}
