//! The rankings of the searches that clients are paging through.
//!
//! A ranking may be dropped at any time, because a cursor does not refer to it. Rankings use a part
//! of the memory that the search indexes leave, and give way to them.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use ranch_proto::scope::Scope;
use ranch_search::Ranking;

use crate::db::caches::search_index_cache::IndexKey;
use crate::db::caches::search_index_space::{IndexSpace, Reservation};
use crate::db::totals::totals_rows::UsageRow;

/// Rankings may use the memory for search indexes divided by this number.
const MEMORY_DIVISOR: usize = 4;
/// Maximum number of rankings.
const COUNT_MAX: usize = 256;
/// Time without a page after which a ranking is dropped, in seconds.
const IDLE_S_MAX: u32 = 300;

/// What the pages that share a ranking have in common.
#[derive(Debug, PartialEq)]
pub(crate) struct RankingId {
    /// The hash of the request and of the cursor without its place.
    pub(crate) search: blake3::Hash,
    pub(crate) tenant: IndexKey,
    pub(crate) scope: Scope,
}

#[derive(Debug)]
struct Entry {
    id: RankingId,
    ranking: Ranking,
    /// The tenant's totals when the ranking was current.
    usage: UsageRow,
    idle_s: u32,
    _reservation: Reservation,
}

/// The least recently used ranking comes first.
#[derive(Debug, Default)]
pub(crate) struct Rankings(Mutex<Vec<Entry>>);

impl Rankings {
    /// Removes a ranking, so that a search can update it.
    pub(crate) fn take(&self, id: &RankingId) -> Option<(Ranking, UsageRow)> {
        let entry = self.0.lock().extract_if(.., |entry| entry.id == *id).next()?;
        Some((entry.ranking, entry.usage))
    }

    /// Adds a ranking if it fits. The tenant that uses the most memory makes room.
    pub(super) fn put(
        &self,
        space: &IndexSpace,
        id: RankingId,
        ranking: Ranking,
        &usage: &UsageRow,
    ) {
        let Some(reservation) = space.reserve(0, ranking.bytes()) else { return };
        let bytes_max = space.memory_bytes / MEMORY_DIVISOR;
        let cost = |entry: &Entry| entry.ranking.bytes().max(bytes_max / COUNT_MAX);
        let mut entries = self.0.lock();
        entries.retain(|entry| entry.id != id);
        entries.push(Entry { id, ranking, usage, idle_s: 0, _reservation: reservation });
        while entries.iter().map(cost).sum::<usize>() > bytes_max {
            let mut costs = BTreeMap::<_, usize>::new();
            for entry in &*entries {
                *costs.entry(&entry.id.tenant).or_default() += cost(entry);
            }
            // Of equal ones, this is the last, and so the oldest.
            let evicted = (0..entries.len()).rev().max_by_key(|at| costs[&entries[*at].id.tenant]);
            entries.remove(evicted.unwrap_or_default());
        }
    }

    /// Drops the rankings that are idle or not `is_valid`. The caller repeats this every second.
    pub(super) fn tick(&self, is_valid: impl Fn(&IndexKey, &UsageRow) -> bool) {
        self.0.lock().retain_mut(|entry| {
            entry.idle_s += 1;
            entry.idle_s < IDLE_S_MAX && is_valid(&entry.id.tenant, &entry.usage)
        });
    }

    /// Drops the rankings of some tenants. Returns whether there were any.
    pub(super) fn remove_if(&self, is_removed: impl Fn(&IndexKey) -> bool) -> bool {
        self.0.lock().extract_if(.., |entry| is_removed(&entry.id.tenant)).count() > 0
    }
}
