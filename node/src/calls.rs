//! Counts the calls of tenants and enforces their limits, on the leader of each shard.
//!
//! Counts accumulate in memory and are written to the shard's log about once a second (`flush.rs`).
//! So a crash loses the counts of a second at most, and a shard without calls costs nothing. A
//! deposed leader sends its unwritten counts to its successor. Limits are checked nowhere else, so
//! they hold across all routers.

pub(crate) mod flush;
mod rate_window;
mod requests;
mod tenant_counter;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use ranch_platform::host;
use ranch_proto::calls::day_of;
use ranch_proto::schema::{CallMethod, MethodCalls, OriginCalls, TenantCalls, TenantRecord, Usage};
use ranch_proto::{GroupId, ShardError};

use tenant_counter::TenantCounter;

/// How often a tenant may call. An absent limit is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct CallLimits {
    pub(crate) rate_per_s: Option<f64>,
    pub(crate) calls_per_day: Option<u64>,
}

impl CallLimits {
    pub(crate) fn of(tenant: &TenantRecord) -> Self {
        Self { rate_per_s: tenant.rate_per_s, calls_per_day: tenant.calls_per_day }
    }
}

/// The counters of all shards that this node has led.
#[derive(Default)]
pub(crate) struct CallCounters {
    shards: RwLock<BTreeMap<GroupId, Arc<ShardCounters>>>,
}

/// Calls on one shard that are not in its log yet.
#[derive(Default)]
pub(crate) struct ShardCounters {
    /// Held while counts are moved from memory to rows, so that every call is counted exactly once.
    /// Readers that add up memory and rows share it, because each may wait for a job.
    flushing: tokio::sync::RwLock<()>,
    tenants: Mutex<HashMap<Box<str>, TenantCounter>>,
    /// Tenants for which a quota warning was logged, until they are well below their quota again.
    warned: Mutex<HashSet<String>>,
    /// All calls since the start of the process, by their origin. They are never written.
    origins: Mutex<BTreeMap<u32, u64>>,
}

impl CallCounters {
    pub(crate) fn shard(&self, group: GroupId) -> Arc<ShardCounters> {
        if let Some(counters) = self.shards.read().get(&group) {
            return Arc::clone(counters);
        }
        Arc::clone(self.shards.write().entry(group).or_default())
    }

    /// Where the calls of each shard have come from.
    pub(crate) fn origins(&self) -> Vec<OriginCalls> {
        let mut all = Vec::new();
        for (GroupId(shard), counters) in self.all() {
            let origins = counters.origins.lock();
            all.extend(origins.iter().map(|(&origin, &calls)| OriginCalls {
                shard,
                origin,
                calls,
            }));
        }
        all
    }

    fn all(&self) -> Vec<(GroupId, Arc<ShardCounters>)> {
        let shards = self.shards.read();
        shards.iter().map(|(group, counters)| (*group, Arc::clone(counters))).collect()
    }
}

impl ShardCounters {
    fn with<T>(&self, tenant: &str, act: impl FnOnce(&mut TenantCounter) -> T) -> T {
        let mut tenants = self.tenants.lock();
        if let Some(counter) = tenants.get_mut(tenant) {
            return act(counter);
        }
        act(tenants.entry(tenant.into()).or_default())
    }

    /// Counts one call of a tenant, unless it is over the limits. `written_today` reads the number
    /// of today's calls from the tenant's row, and is only called if that number is needed.
    fn record(
        &self,
        tenant: &str,
        method: CallMethod,
        limits: CallLimits,
        now_ms: u64,
        written_today: impl FnOnce() -> u64,
    ) -> Result<(), ShardError> {
        self.with(tenant, |counter| counter.record(method, limits, now_ms, written_today))
    }

    /// Removes a tenant that is being purged.
    pub(crate) fn remove(&self, tenant: &str) {
        self.tenants.lock().remove(tenant);
        self.warned.lock().remove(tenant);
    }

    /// Adds calls that were answered without asking this shard.
    pub(crate) fn add(&self, calls: &TenantCalls) {
        self.with(&calls.tenant, |counter| {
            for MethodCalls { method, count } in &calls.calls {
                counter.add(CallMethod::from_number(*method), *count);
            }
        });
    }

    fn add_all(&self, tenants: &[TenantCalls]) {
        for calls in tenants {
            self.add(calls);
        }
    }

    /// Adds the counts in memory to the usage that was read from a tenant's rows, and updates
    /// `calls_today` to the current day. The caller must have locked `flushing` before it read the
    /// rows.
    fn add_pending(&self, tenant: &str, now_ms: u64, usage: &mut Usage) {
        if !counts_today(usage, now_ms) {
            usage.calls_today = 0;
        }
        usage.calls_day = day_of(now_ms);
        if let Some(counter) = self.tenants.lock().get(tenant) {
            counter.add_pending(now_ms, usage);
        }
    }

    /// Takes all calls out of memory, to be written. Drops counters that are no longer needed.
    fn take(&self, now_ms: u64) -> Vec<TenantCalls> {
        let mut taken = Vec::new();
        self.tenants.lock().retain(|tenant, counter| {
            let calls = counter.take();
            if !calls.is_empty() {
                taken.push(TenantCalls {
                    tenant: tenant.to_string(),
                    calls,
                    ..TenantCalls::default()
                });
            }
            counter.is_needed(now_ms)
        });
        taken
    }

    /// Corrects today's count from the tenant's row after a flush.
    fn correct(&self, tenant: &str, written_today: u64) {
        if let Some(counter) = self.tenants.lock().get_mut(tenant) {
            counter.correct(written_today);
        }
    }
}

/// Whether a tenant's row counts today's calls. After a clock was set back across midnight, the row
/// keeps the later day, and adds today's calls to it.
fn counts_today(usage: &Usage, now_ms: u64) -> bool {
    matches!(usage.calls_day.checked_sub(day_of(now_ms)), Some(0 | 1))
}

/// The current time, in milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> u64 {
    host::unix_time().as_millis() as u64
}

#[cfg(test)]
mod tests {
    use ranch_proto::calls::DAY_MS;

    use super::*;

    #[test]
    fn the_daily_count_survives_a_clock_that_is_set_back_across_midnight() {
        for (calls_day, expected) in [(9, 0), (10, 7), (11, 7), (12, 0)] {
            let mut usage = Usage { calls_day, calls_today: 7, ..Usage::default() };
            ShardCounters::default().add_pending("will", 10 * DAY_MS, &mut usage);
            assert_eq!((usage.calls_day, usage.calls_today), (10, expected));
        }
    }
}
