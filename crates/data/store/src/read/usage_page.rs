//! Pages with the storage and call counts of a shard's tenants, for metrics.

use std::collections::BTreeMap;

use ranch_proto::ids::GroupId;
use ranch_proto::schema::{ListUsages, TenantUsageRow, Usage, UsagesReply};

use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::keys::{self, Bounds, KeyError, Kind};
use crate::shard::CallsRow;

/// Maximum tenants on a page.
const PAGE_TENANTS: usize = 2_000;

/// Reads one page. A tenant has a row of usage, a row of calls, or both, so two ranges are merged
/// by tenant. The first tenants of each range suffice for a page.
pub(crate) fn page(
    store: &StateStore,
    group: GroupId,
    list: &ListUsages,
) -> Result<UsagesReply, StateError> {
    let requested = list.limit as usize;
    let limit = if requested == 0 { PAGE_TENANTS } else { requested.min(PAGE_TENANTS) };
    let mut tenants: BTreeMap<String, Usage> = BTreeMap::new();
    let mut collect = |kind, tenant_of: fn(&[u8]) -> Result<&str, KeyError>, fill: Fill| {
        // One more than the limit shows whether another page follows.
        let mut left = limit + 1;
        store.for_each(bounds(group, kind, &list.after), |key, row| {
            let tenant =
                tenant_of(key).map_err(|source| StateError::Key { what: "usage", source })?;
            fill(row, tenants.entry(tenant.to_owned()).or_default())?;
            left -= 1;
            Ok(left > 0)
        })
    };
    collect(Kind::Usage, keys::read_usage, |row, usage| {
        UsageRow::decode(row).map(|row| {
            row.fill(usage);
            row.fill_history(usage);
        })
    })?;
    collect(Kind::Calls, keys::read_calls, |row, usage| {
        CallsRow::decode(row).map(|row| row.fill(usage))
    })?;
    let more = tenants.len() > limit;
    let rows = tenants.into_iter().take(limit);
    let rows = rows.map(|(tenant, usage)| TenantUsageRow { tenant, usage: Some(usage) });
    Ok(UsagesReply { tenants: rows.collect(), more })
}

type Fill = fn(&[u8], &mut Usage) -> Result<(), StateError>;

/// The rows of one kind after those of the tenant `after`.
fn bounds(group: GroupId, kind: Kind, after: &str) -> Bounds {
    let (low, high) = keys::kind_bounds(group, kind);
    if after.is_empty() {
        return (low, high);
    }
    (keys::tenant_bounds(kind, group, after).1, high)
}
