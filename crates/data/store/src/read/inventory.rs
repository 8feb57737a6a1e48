//! Lists the tenants of which a shard has any row, so that a recovery can compare them with the
//! directory.

use std::collections::BTreeMap;

use ranch_proto::ids::GroupId;
use ranch_proto::schema::{Inventory, InventoryItem};

use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::keys::{self, Kind};
use crate::shard::decode_fence;

pub(super) fn page(
    store: &StateStore,
    group: GroupId,
    after: &str,
    limit: usize,
) -> Result<Inventory, StateError> {
    let mut items: BTreeMap<String, InventoryItem> = BTreeMap::new();
    // The keys of these kinds end with the id of their tenant.
    for kind in [Kind::Usage, Kind::Calls, Kind::Fence] {
        let (prefix, high) = keys::kind_bounds(group, kind);
        let low = [&prefix[..], after.as_bytes(), &[0]].concat();
        // One more than the limit shows whether another page follows.
        let mut left = limit.saturating_add(1);
        store.for_each((low, high), |key, row| {
            let id = String::from_utf8_lossy(&key[prefix.len()..]).into_owned();
            let item = items.entry(id).or_default();
            match kind {
                Kind::Usage => {
                    let usage = UsageRow::decode(row)?;
                    item.generation = usage.generation;
                    item.is_written = usage.is_written();
                }
                Kind::Calls => item.has_calls = true,
                _ => item.fence = Some(decode_fence(row)?),
            }
            left -= 1;
            Ok(left > 0)
        })?;
    }
    let more = items.len() > limit;
    let tenants = items.into_iter().take(limit).map(|(id, item)| InventoryItem { id, ..item });
    Ok(Inventory { tenants: tenants.collect(), more })
}
