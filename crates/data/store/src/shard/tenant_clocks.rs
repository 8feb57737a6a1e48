//! The clocks by which the scrolls of tenants expire, and the deadlines that operations set.

use std::sync::Arc;

use ranch_proto::ids::GroupId;
use ranch_proto::schema::{Op, op::Kind};
use ranch_proto::{Command, CommandKind};

use crate::db::apply::component::Component;
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::keys::{self, Kind as RowKind};
use crate::scrolls::batch_scrolls::ScrollMeta;
use crate::scrolls::expiry_schedule::{Check, ExpirySchedule};
use crate::scrolls::shard_timer::ShardTimer;
use crate::scrolls::tenant_clock::{TenantClock, due_in_ms, ttl_ms};
use crate::scrolls::totals_table::{TotalsRow as _, TotalsTable};

/// The clocks of a shard's tenants, as the current batch has left them.
pub(super) struct TenantClocks {
    store: Arc<StateStore>,
    group: GroupId,
    rows: TotalsTable<TenantClock>,
    /// The shard's timer at the current entry.
    timer: ShardTimer,
    /// Whether the current entry has advanced the timer.
    has_time: bool,
    /// The checks that the expiry schedule needs for the deadlines that the current batch has set.
    checks: Vec<(String, Check)>,
}

impl TenantClocks {
    /// Schedules a check of each tenant that has used expiry.
    pub(super) fn schedule_all(
        store: &Arc<StateStore>,
        group: GroupId,
        schedule: &ExpirySchedule,
    ) -> Result<(), StateError> {
        store.for_each(keys::kind_bounds(group, RowKind::ExpiryClock), |key, _| {
            let malformed = |source| StateError::Key { what: "expiry clock", source };
            schedule.add(keys::read_expiry_clock(key).map_err(malformed)?, Check::default());
            Ok(true)
        })
    }

    pub(super) fn new(store: &Arc<StateStore>, group: GroupId, timer: ShardTimer) -> Self {
        Self {
            store: Arc::clone(store),
            group,
            rows: TotalsTable::default(),
            timer,
            has_time: false,
            checks: Vec::new(),
        }
    }

    fn find(&mut self, tenant: &str) -> Result<(usize, TenantClock), StateError> {
        let slot = self.rows.find(&self.store, &keys::expiry_clock(self.group, tenant))?;
        Ok((slot, self.rows.get(slot)))
    }

    /// The tenant's time at the current entry.
    pub(super) fn now_ms(&mut self, tenant: &str) -> Result<u64, StateError> {
        Ok(self.find(tenant)?.1.time_ms(self.timer.elapsed_ms))
    }

    /// The time until a scroll with this deadline expires; 0 if the deadline is 0.
    pub(super) fn ttl_ms(&mut self, tenant: &str, expires_ms: u64) -> Result<u64, StateError> {
        Ok(if expires_ms > 0 { ttl_ms(expires_ms, self.now_ms(tenant)?) } else { 0 })
    }

    /// Records that a scroll has a new deadline, or no deadline any more. This need not be
    /// reverted.
    pub(super) fn record(&mut self, tenant: &str, expires_ms: u64) -> Result<(), StateError> {
        let (slot, clock) = self.find(tenant)?;
        self.rows.set(slot, TenantClock { changes: clock.changes + 1, ..clock });
        if expires_ms > 0 {
            let shard_ms = self.timer.elapsed_ms;
            let due_ms = shard_ms.saturating_add(due_in_ms(expires_ms, clock.time_ms(shard_ms)));
            self.schedule(tenant, Check { due_ms, from_ms: expires_ms });
        }
        Ok(())
    }

    /// Records that a command has shortened a scroll's life at this revision of its tenant. This
    /// need not be reverted either, because it only makes an undo list more scrolls.
    pub(super) fn add_touch(&mut self, command: &Command, revision: u64) -> Result<(), StateError> {
        let (slot, mut clock) = self.find(&command.tenant)?;
        let ancestors = command.author.ancestors.iter().flat_map(|it| &it.key_ids);
        ancestors.chain([&command.author.key_id]).for_each(|id| clock.add_touch(id, revision));
        self.rows.set(slot, clock);
        Ok(())
    }

    fn schedule(&mut self, tenant: &str, check: Check) {
        match self.checks.last_mut() {
            Some((last, earlier)) if last == tenant => *earlier = earlier.merged(check),
            _ => self.checks.push((tenant.to_owned(), check)),
        }
    }

    /// Sets the timer for the current entry. `has_time` says whether this entry has advanced the
    /// timer.
    pub(super) fn set_timer(&mut self, timer: ShardTimer, has_time: bool) {
        (self.timer, self.has_time) = (timer, has_time);
    }

    /// Whether a command must wait for an entry with a clock. A router may learn the cluster
    /// version before the leader does.
    pub(super) fn lacks_time(&self, command: &Command) -> bool {
        let needs_time = |op: &Op| {
            op.ttl_ms.is_some()
                || op.expires_ms > 0
                || matches!(op.kind(), Kind::Touch | Kind::Expire)
        };
        let CommandKind::Ops(list) = &command.kind else { return false };
        !self.has_time
            && (list.expiry_clock_ms.is_some_and(|ms| ms > 0) || list.ops.iter().any(needs_time))
    }

    /// Makes the expiry clock of a tenant from another shard continue at `time_ms`, the value that
    /// it had reached on that shard.
    pub(super) fn continue_at(&mut self, tenant: &str, time_ms: u64) -> Result<(), StateError> {
        let (slot, clock) = self.find(tenant)?;
        if !clock.is_empty() {
            let offset_ms = time_ms.wrapping_sub(self.timer.elapsed_ms);
            self.rows.set(slot, TenantClock { offset_ms, ..clock });
            self.schedule(tenant, Check::default());
        }
        Ok(())
    }

    /// Adopts the clock row of a tenant that moves to this shard. The row's offset still refers to
    /// the source shard.
    pub(super) fn adopt(&mut self, tenant: &str, row: &[u8]) -> Result<(), StateError> {
        let (slot, _) = self.find(tenant)?;
        self.rows.set(slot, TenantClock::decode(row)?);
        Ok(())
    }

    /// Whether the current entry has advanced the timer.
    pub(super) fn has_time(&self) -> bool {
        self.has_time
    }

    /// The time on a tenant's clock, if it has ever used expiry.
    pub(super) fn time_ms(&mut self, tenant: &str) -> Result<Option<u64>, StateError> {
        let (_, clock) = self.find(tenant)?;
        Ok((!clock.is_empty()).then(|| clock.time_ms(self.timer.elapsed_ms)))
    }

    /// The deadline of a scroll after an operation; 0 if it has none.
    pub(super) fn deadline(
        &mut self,
        tenant: &str,
        op: &Op,
        before: Option<ScrollMeta>,
    ) -> Result<u64, StateError> {
        Ok(match op.ttl_ms {
            Some(0) => 0,
            Some(ttl_ms) => self.now_ms(tenant)?.saturating_add(ttl_ms),
            None if op.kind() == Kind::Write && !op.keeps_expiry => op.expires_ms,
            None => before.map_or(0, |scroll| scroll.expires_ms),
        })
    }

    /// After a batch has been written, passes its time and its deadlines to the leader's schedule.
    pub(super) fn publish(&mut self, schedule: &ExpirySchedule) {
        schedule.set_timer(self.timer);
        for (tenant, check) in self.checks.drain(..) {
            schedule.add(&tenant, check);
        }
        self.rows.end_batch();
    }
}

impl Component for TenantClocks {
    fn forget_tenant(&mut self, tenant: &str) {
        self.rows.forget_range(&keys::tenant_bounds(RowKind::ExpiryClock, self.group, tenant));
    }

    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        self.rows.finish_batch(batch, |_, _, _| ());
        Ok(())
    }
}
