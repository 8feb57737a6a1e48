//! Computes the remaining lifetime of scrolls, and finds the expired scrolls that the leader should
//! delete.
//!
//! Apply checks each deadline again, and reads never use a clock to hide a scroll.

use std::sync::Arc;

use bytes::Bytes;
use ranch_proto::ids::{GroupId, is_tenant_id};
use ranch_proto::schema::job::Phase;
use ranch_proto::schema::{Cause, EntryClock, Op, Scroll, Usage, op, read_reply};
use ranch_proto::spans::Spans;

use crate::db::read::view::{View, decode_header};
use crate::db::store::StateStore;
use crate::error::StateError;
use crate::keys;
use crate::scrolls::expiry_schedule::Check;
use crate::scrolls::open_jobs::OpenJob;
use crate::scrolls::shard_totals::ShardTotals;
use crate::scrolls::tenant_clock::{EXPIRY_GRACE_MS, TenantClock, due_in_ms, ttl_ms};
use crate::shard::is_storable_phext;
use crate::value::ScrollHeader;

/// Maximum scrolls that one command deletes, and the maximum bytes of their names.
const SCROLLS_MAX: usize = 128;
const NAME_BYTES_MAX: usize = 32 << 10;
/// Maximum rows that a check passes over because a job holds their scrolls.
const HELD_MAX: usize = 1_024;
/// While older scrolls wait, a command also deletes this many that have just expired.
const RECENT_MAX: usize = 32;
/// Time for which a scroll counts as just expired.
const RECENT_MS: u64 = 1_000;
/// Time after which a tenant is checked again whose expired scrolls are held by a job.
const HELD_RETRY_MS: u64 = 50;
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

    /// A lower bound of the time since the last applied entry was proposed, in milliseconds.
    pub fn since_entry_ms(&self) -> u64 {
        let timer = self.totals.expiry.timer();
        timer.now_ms(self.store.clocks()) - timer.elapsed_ms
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

    /// The operation that deletes the scroll which `op` names, if that is past its deadline.
    pub fn overdue(&self, tenant: &str, op: &Op) -> Result<Option<Op>, StateError> {
        if !is_tenant_id(tenant) || !is_storable_phext(&op.phext) {
            return Ok(None);
        }
        let key = keys::header(self.group, tenant, &op.phext, &op.coordinate);
        let Some(row) = self.store.get(&key)? else { return Ok(None) };
        let ScrollHeader { expires_ms, .. } = decode_header(&row)?;
        let is_due = expires_ms > 0 && due_in_ms(expires_ms, self.tenant_ms(tenant)?) == 0;
        Ok(is_due.then(|| expire(&op.phext, &op.coordinate)))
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

    /// The operations that delete the tenant's first expired scrolls. If there are many, the latest
    /// ones are among them, so that a lock does not wait for all others. Blocks on the disk.
    pub fn operations(&mut self) -> Result<Vec<Op>, StateError> {
        let ShardExpiry { store, group, totals } = &self.shard;
        let (view, shard_ms) = (View::latest(store), self.shard.now_ms());
        let now_ms = TenantClock::read(&view, *group, &self.tenant)?.time_ms(shard_ms);
        let queue_from = |ms| keys::expiry_queue_from(*group, &self.tenant, ms);
        let mut due = DueScrolls { jobs: totals.jobs.of(&self.tenant), ..DueScrolls::default() };
        let (mut first, mut last) = (None, Vec::new());
        view.for_each(queue_from(self.next.map_or(0, |check| check.from_ms)), |key, _| {
            let (_, expires_ms) = keys::read_queued(key).map_err(malformed)?;
            first.get_or_insert(expires_ms);
            if due_in_ms(expires_ms, now_ms) > 0 {
                return Ok(false);
            }
            due.add(key)?;
            if due.is_full(SCROLLS_MAX, HELD_MAX) || due.bytes >= NAME_BYTES_MAX {
                last = [key, &[0]].concat();
            }
            Ok(last.is_empty())
        })?;
        if !last.is_empty() {
            let due_ms = now_ms.saturating_sub(EXPIRY_GRACE_MS);
            let recent = last.max(queue_from(due_ms.saturating_sub(RECENT_MS)).0);
            let (end, ops_max) = (queue_from(due_ms + 1).0, due.ops.len() + RECENT_MAX);
            view.for_each_reverse((recent.min(end.clone()), end), |key, _| {
                due.add(key).map(|()| !due.is_full(ops_max, 2 * HELD_MAX))
            })?;
        }
        // The next check begins at the same row, in case these operations are lost.
        self.next = first.map(|from_ms| {
            let wait_ms = match (due.ops.len(), due.held) {
                (0, 0) => due_in_ms(from_ms, now_ms),
                (0, _) => HELD_RETRY_MS,
                _ => RETRY_MS,
            };
            Check { due_ms: shard_ms.saturating_add(wait_ms), from_ms }
        });
        Ok(due.ops)
    }

    /// Schedules the next check behind those of the other tenants that are due.
    pub fn continue_at_once(mut self) {
        let due_ms = self.shard.now_ms();
        self.next = self.next.map(|check| Check { due_ms, ..check });
    }
}

/// The expired scrolls that a check has found.
#[derive(Default)]
struct DueScrolls {
    jobs: Vec<OpenJob>,
    ops: Vec<Op>,
    /// Bytes of the names in `ops`.
    bytes: usize,
    /// Number of scrolls that a job holds. With one of them, the whole command would wait.
    held: usize,
}

impl DueScrolls {
    /// Adds the scroll of a row of the queue.
    fn add(&mut self, key: &[u8]) -> Result<(), StateError> {
        let (scroll, _) = keys::read_queued(key).map_err(malformed)?;
        let op = expire(scroll.phext, scroll.coordinate);
        let holds = |job: &OpenJob| {
            matches!(job.row.phase(), Phase::Holding | Phase::Changing)
                && job.overlaps(&Spans::of_ops([&op]))
        };
        if self.jobs.iter().any(holds) {
            self.held += 1;
        } else {
            self.bytes += key.len();
            self.ops.push(op);
        }
        Ok(())
    }

    fn is_full(&self, ops_max: usize, held_max: usize) -> bool {
        self.ops.len() >= ops_max || self.held >= held_max
    }
}

fn expire(phext: &str, coordinate: &[u8]) -> Op {
    Op {
        kind: op::Kind::Expire.into(),
        phext: phext.to_owned(),
        coordinate: Bytes::copy_from_slice(coordinate),
        cause: Cause::Expiry.into(),
        ..Op::default()
    }
}

fn malformed(source: keys::KeyError) -> StateError {
    StateError::Key { what: "expiry queue", source }
}

impl Drop for DueTenant {
    fn drop(&mut self) {
        if let Some(check) = self.next {
            self.shard.totals.expiry.add(&self.tenant, check);
        }
    }
}
