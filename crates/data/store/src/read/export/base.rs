//! Finds the chunks of an earlier backup that a tenant still has, without reading their scrolls.
//!
//! The change feed names every scroll that was written or deleted since. Renewals are not in the
//! feed, so the deadlines of a chunk are compared with the expiry queue. In any doubt, no chunk
//! counts as unchanged, and the export reads all scrolls.

use ranch_proto::backup::{deadline_hash, scroll_key};
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{ChunkOutline, ExportBase, ExportedTenant, ListChanges};
use ranch_proto::scope::Scope;

use crate::db::read::view::View;
use crate::error::StateError;
use crate::history::change_log::ChangeLog;
use crate::keys::{self, Kind};
use crate::read::changes;

/// The work of reading a change, in bytes of scrolls that could be exported in that time.
const CHANGE_COST: u64 = 1 << 10;

/// For each chunk of `base`, whether it is unchanged; `None` if that is unknown.
pub(super) fn unchanged_chunks(
    view: &View<'_>,
    group: GroupId,
    exported: &ExportedTenant,
    base: &ExportBase,
) -> Option<Vec<bool>> {
    let (tenant, totals) = (exported.tenant.as_str(), exported.totals.as_ref()?);
    let changes_max = totals.scrolls + totals.storage_bytes / CHANGE_COST;
    if base.generation != exported.generation
        || base.revision == 0
        || totals.revision.checked_sub(base.revision)? > changes_max
    {
        return None;
    }
    // A cluster that was started from old copies of its disks has used the revision again.
    let last_change = ChangeLog::new(view, group, tenant).get(base.revision).ok()?;
    if last_change.is_some_and(|(_, stamp_ms)| stamp_ms > base.last_write_ms) {
        return None;
    }
    let mut unchanged = vec![true; base.chunks.len()];
    let mut list = ListChanges { after: base.revision, ..ListChanges::default() };
    while list.after < totals.revision {
        let page = changes::page(view, group, tenant, &list, false, &Scope::ALL).ok()?;
        if page.too_old || page.complete_to <= list.after {
            return None;
        }
        for change in &page.changes {
            let key = scroll_key(&change.phext, &change.coordinate);
            for position in affected(&base.chunks, &key) {
                unchanged[position] = false;
            }
        }
        list.after = page.complete_to;
    }
    if base.expiry_changes != totals.expiry_changes {
        let current = deadlines(view, group, tenant, &base.chunks).ok()?;
        for ((is_unchanged, chunk), current) in unchanged.iter_mut().zip(&base.chunks).zip(current)
        {
            *is_unchanged &= chunk.deadlines == current;
        }
    }
    Some(unchanged)
}

/// The position of the first chunk that does not end before a key, and of the chunk with that key.
fn locate(chunks: &[ChunkOutline], key: &[u8]) -> (usize, Option<usize>) {
    let next = chunks.partition_point(|chunk| chunk.last[..] < *key);
    (next, chunks.get(next).is_some_and(|chunk| chunk.first[..] <= *key).then_some(next))
}

/// The positions of the chunks that a change of this scroll may alter. The chunk before the scroll
/// is among them if it is open, because it may now continue.
fn affected(chunks: &[ChunkOutline], key: &[u8]) -> impl Iterator<Item = usize> + use<> {
    let (next, containing) = locate(chunks, key);
    let before = next.checked_sub(1).filter(|before| chunks[*before].is_open);
    before.into_iter().chain(containing)
}

/// What [`ChunkOutline::deadlines`] of each chunk would be now.
fn deadlines(
    view: &View<'_>,
    group: GroupId,
    tenant: &str,
    chunks: &[ChunkOutline],
) -> Result<Vec<u64>, StateError> {
    let mut sums = vec![0_u64; chunks.len()];
    view.for_each_uncached(keys::tenant_bounds(Kind::ExpiryQueue, group, tenant), |key, _| {
        let (scroll, expires_ms) = keys::read_queued(key)
            .map_err(|source| StateError::Key { what: "expiry queue", source })?;
        let key = scroll_key(scroll.phext, scroll.coordinate);
        if let (_, Some(position)) = locate(chunks, &key) {
            sums[position] = sums[position].wrapping_add(deadline_hash(&key, expires_ms));
        }
        Ok(true)
    })?;
    Ok(sums)
}
