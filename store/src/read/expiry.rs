//! Computes the remaining lifetime of scrolls, and finds the expired scrolls that the leader should
//! delete.

use std::sync::Arc;

use bytes::Bytes;
use ranch_proto::ids::GroupId;
use ranch_proto::keys;
use ranch_proto::schema::{Cause, EntryClock, Op, Scroll, Usage, op, read_reply};

use crate::db::store::StateStore;
use crate::db::view::View;
use crate::error::StateError;
use crate::scrolls::expiry_schedule::Check;
use crate::scrolls::shard_totals::ShardTotals;
use crate::scrolls::tenant_clock::{TenantClock, due_in_ms, ttl_ms};

/// Maximum scrolls that one command deletes, and the maximum bytes of their names.
const SCROLLS_MAX: usize = 128;
const NAME_BYTES_MAX: usize = 32 << 10;
/// Time after which a tenant is checked again if none of its expired scrolls could be deleted.
const RETRY_MS: u64 = 250;
/// Maximum time without an entry while scrolls wait to expire. If all machines of a shard reboot
/// together, its timer loses the time since the last entry.
const IDLE_MS: u64 = 10 * 60_000;

/// The expiring scrolls of one shard; cheap to clone.
#[derive(Clone, Debug)]
pub struct ShardExpiry {
    pub(crate) store: Arc<StateStore>,
    pub(crate) group: GroupId,
    pub(super) totals: Arc<ShardTotals>,
}

/// A tenant that may have expired scrolls. It returns to the schedule when it is dropped.
#[derive(Debug)]
pub struct DueTenant {
    shard: ShardExpiry,
    tenant: String,
    /// `None` once it is known that no scroll has a deadline.
    next: Option<Check>,
}

impl ShardExpiry {
    /// The clock of an entry that this node proposes now.
    pub fn entry_clock(&self) -> EntryClock {
        self.totals.expiry.timer().entry_clock(self.store.clocks())
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.totals.expiry.timer().now_ms(self.store.clocks())
    }

    /// Whether the leader should propose an entry only to record its clock. This is the case if the
    /// timer is out of date, or if it still refers to another machine's clock, which later leaders
    /// may not know.
    pub fn needs_entry(&self) -> bool {
        let (last, now) = (self.totals.expiry.timer().last, self.store.clocks().now());
        self.totals.expiry.next_due_ms().is_some()
            && (last.boot != now.boot || now.ms.saturating_sub(last.ms) >= IDLE_MS)
    }

    /// Whether [`ShardExpiry::take_due`] would return a tenant.
    pub fn is_due(&self) -> bool {
        self.totals.expiry.next_due_ms().is_some_and(|due_ms| due_ms <= self.now_ms())
    }

    /// The tenant whose check has been due for the longest time.
    pub fn take_due(&self) -> Option<DueTenant> {
        let now_ms = self.now_ms();
        let (tenant, check) = self.totals.expiry.take_due(now_ms)?;
        let next = Some(Check { due_ms: now_ms + RETRY_MS, ..check });
        Some(DueTenant { shard: self.clone(), tenant, next })
    }

    /// The current time on the clock of a tenant.
    pub(crate) fn tenant_ms(&self, tenant: &str) -> Result<u64, StateError> {
        let clock = TenantClock::read(&View::latest(&self.store), self.group, tenant)?;
        Ok(clock.time_ms(self.now_ms()))
    }

    /// Sets the time until each scroll of a reply expires.
    pub(super) fn fill_ttls(
        &self,
        tenant: &str,
        reply: &mut read_reply::Kind,
    ) -> Result<(), StateError> {
        let now_ms = self.tenant_ms(tenant)?;
        for scroll in expiring_scrolls(reply) {
            scroll.ttl_ms = ttl_ms(scroll.expires_ms, now_ms);
        }
        Ok(())
    }
}

/// The scrolls of a reply that have a deadline.
pub(super) fn expiring_scrolls(reply: &mut read_reply::Kind) -> impl Iterator<Item = &mut Scroll> {
    let (gets, scanned) = match reply {
        read_reply::Kind::Get(get) => (Some(std::slice::from_mut(get)), None),
        read_reply::Kind::Many(many) => (Some(&mut many.scrolls[..]), None),
        read_reply::Kind::Scan(scan) => (None, Some(&mut scan.scrolls)),
        _ => (None, None),
    };
    let found = gets.into_iter().flatten().filter_map(|get| get.scroll.as_mut());
    found.chain(scanned.into_iter().flatten()).filter(|scroll| scroll.expires_ms > 0)
}

/// Adds the clock of a tenant to its usage. The timer of the shard shows `shard_ms`.
pub(super) fn fill_usage(clock: TenantClock, shard_ms: u64, usage: &mut Usage) {
    usage.expiry_clock_ms = (clock.changes > 0).then(|| clock.time_ms(shard_ms));
    usage.expiry_changes = clock.changes;
}

impl DueTenant {
    pub fn id(&self) -> &str {
        &self.tenant
    }

    /// The operations that delete the tenant's first expired scrolls. Blocks on the disk.
    pub fn operations(&mut self) -> Result<Vec<Op>, StateError> {
        let ShardExpiry { store, group, .. } = &self.shard;
        let (view, shard_ms) = (View::latest(store), self.shard.now_ms());
        let now_ms = TenantClock::read(&view, *group, &self.tenant)?.time_ms(shard_ms);
        let from_ms = self.next.map_or(0, |check| check.from_ms);
        let (mut ops, mut bytes, mut first) = (Vec::new(), 0, None);
        view.for_each(keys::expiry_queue_from(*group, &self.tenant, from_ms), |key, _| {
            let (scroll, expires_ms) = keys::read_queued(key)
                .map_err(|source| StateError::Key { what: "expiry queue", source })?;
            first.get_or_insert(expires_ms);
            if due_in_ms(expires_ms, now_ms) > 0 {
                return Ok(false);
            }
            bytes += key.len();
            ops.push(Op {
                kind: op::Kind::Expire.into(),
                phext: scroll.phext.to_owned(),
                coordinate: Bytes::copy_from_slice(scroll.coordinate),
                cause: Cause::Expiry.into(),
                ..Op::default()
            });
            Ok(ops.len() < SCROLLS_MAX && bytes < NAME_BYTES_MAX)
        })?;
        // The next check begins at the same row, in case these operations are lost.
        self.next = first.map(|from_ms| {
            let wait_ms = if ops.is_empty() { due_in_ms(from_ms, now_ms) } else { RETRY_MS };
            Check { due_ms: shard_ms.saturating_add(wait_ms), from_ms }
        });
        Ok(ops)
    }

    /// Schedules the next check behind those of the other tenants that are due.
    pub fn continue_at_once(mut self) {
        let due_ms = self.shard.now_ms();
        self.next = self.next.map(|check| Check { due_ms, ..check });
    }
}

impl Drop for DueTenant {
    fn drop(&mut self) {
        if let Some(check) = self.next {
            self.shard.totals.expiry.add(&self.tenant, check);
        }
    }
}
