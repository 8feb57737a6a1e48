//! The fences of tenants that have moved from or to a shard, or have begun to.
//!
//! ```text
//! fence = 0x01, then the message TenantFence
//! ```

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use prost::Message as _;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::TenantFence;

use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::history::change_waiters::Waiters;
use crate::keys::{self, Kind};
use crate::scrolls::shard_totals::ShardTotals;

const VERSION: u8 = 1;

/// All fences of a shard. They always match the rows.
pub(super) struct Fences {
    group: GroupId,
    totals: Arc<ShardTotals>,
    by_tenant: HashMap<String, TenantFence>,
    /// Tenants whose fences the current entry has changed. That entry ends its batch.
    changed: Vec<String>,
}

impl Fences {
    pub(super) fn load(
        store: &StateStore,
        group: GroupId,
        totals: &Arc<ShardTotals>,
    ) -> Result<Self, StateError> {
        store.key_trackers.invalidate(group);
        let by_tenant: HashMap<_, _> = all_fences(store, group)?.into_iter().collect();
        totals.has_fences.store(!by_tenant.is_empty(), SeqCst);
        Ok(Self { group, totals: Arc::clone(totals), by_tenant, changed: Vec::new() })
    }

    /// The fence of a tenant. A tenant that has never moved has the default fence, which admits all
    /// requests.
    pub(super) fn get(&self, tenant: &str) -> TenantFence {
        self.by_tenant.get(tenant).copied().unwrap_or_default()
    }

    /// Whether the current entry has changed rows of the tenant that the database lacks.
    pub(super) fn is_changing(&self, tenant: &str) -> bool {
        self.changed.iter().any(|changed| changed == tenant)
    }

    pub(super) fn set(&mut self, tenant: &str, fence: TenantFence, batch: &mut ApplyBatch) {
        self.totals.has_fences.store(true, SeqCst);
        batch.put(keys::fence(self.group, tenant), [vec![VERSION], fence.encode_to_vec()].concat());
        batch.close();
        self.by_tenant.insert(tenant.to_owned(), fence);
        self.changed.push(tenant.to_owned());
    }

    /// Wakes the watches of the tenants whose fences the written batch has changed.
    pub(super) fn publish(&mut self, waiters: &Waiters) {
        for tenant in self.changed.drain(..) {
            waiters.wake(&tenant);
        }
    }
}

/// The stored fences of a shard, with the ids of their tenants.
fn all_fences(
    store: &StateStore,
    group: GroupId,
) -> Result<Vec<(String, TenantFence)>, StateError> {
    let (mut fences, prefix) = (Vec::new(), keys::fence(group, "").len());
    store.for_each(keys::kind_bounds(group, Kind::Fence), |key, row| {
        fences.push((String::from_utf8_lossy(&key[prefix..]).into_owned(), decode_fence(row)?));
        Ok(true)
    })?;
    Ok(fences)
}

pub(crate) fn decode_fence(row: &[u8]) -> Result<TenantFence, StateError> {
    let message = row.strip_prefix(&[VERSION]);
    let fence = message.and_then(|message| TenantFence::decode(message).ok());
    fence.ok_or(StateError::Row { what: "fence" })
}
