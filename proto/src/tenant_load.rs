//! Counts the work, waiting time and rejections of each tenant in one process, so that an operator
//! can see which tenants cause the load. Also defines the weights by which tenants share a node.
//!
//! Only tenants that were active recently have counters. Besides its totals, each has a recent work
//! and waiting time, which decay. These values rank the tenants, and a tenant is forgotten when
//! both are 0.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::schema::{LoadCounters, TenantLoads, TenantRecord};

/// The largest weight of a tenant.
pub const WEIGHT_MAX: u32 = 1_000;

/// Maximum tenants with counters. Their [`TenantLoads`] take about 1 MiB.
const TENANTS_MAX: usize = 8_192;
/// Time in which recent work and waiting time are halved. A second of work is forgotten after 15
/// minutes.
const HALF_LIFE: Duration = Duration::from_secs(30);
/// Recent work that is counted for a rejection, so that a tenant whose requests are all rejected
/// still ranks as busy.
const REJECTION_WORK: Duration = Duration::from_millis(1);

impl TenantRecord {
    /// The tenant's weight, from 1 to [`WEIGHT_MAX`].
    #[must_use]
    pub fn effective_weight(&self) -> u32 {
        self.weight.clamp(1, WEIGHT_MAX)
    }
}

impl LoadCounters {
    /// Adds the counters of another tenant or process.
    pub fn add(&mut self, other: &Self) {
        self.work_ns = self.work_ns.saturating_add(other.work_ns);
        self.wait_ns = self.wait_ns.saturating_add(other.wait_ns);
        self.rejections = self.rejections.saturating_add(other.rejections);
        self.recent_work_ns = self.recent_work_ns.saturating_add(other.recent_work_ns);
        self.recent_wait_ns = self.recent_wait_ns.saturating_add(other.recent_wait_ns);
    }

    /// The constant rate of work that would result in this recent work, in microseconds per second.
    pub fn recent_work_us_per_s(&self) -> u64 {
        // The mean lifetime is the half-life divided by ln 2.
        self.recent_work_ns / (HALF_LIFE.as_secs() * 1_443)
    }

    /// Sort key that is larger for a tenant that has caused more load recently.
    #[must_use]
    pub fn loudness(&self) -> (u64, u64) {
        (self.recent_work_ns, self.recent_wait_ns)
    }
}

/// The counters of all tenants in this process. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct TenantLoad(Arc<Mutex<Table>>);

impl TenantLoad {
    /// Records a request that took `work` to execute, after it had `waited` for its turn.
    pub fn record(&self, tenant: &str, work: Duration, waited: Duration) {
        let (work_ns, wait_ns) = (nanoseconds(work), nanoseconds(waited));
        let (recent_work_ns, recent_wait_ns) = (work_ns, wait_ns);
        let load = LoadCounters { work_ns, wait_ns, rejections: 0, recent_work_ns, recent_wait_ns };
        self.add(tenant, &load);
    }

    /// Records a request that was rejected because the tenant had used up its share.
    pub fn reject(&self, tenant: &str) {
        let recent_work_ns = nanoseconds(REJECTION_WORK);
        self.add(tenant, &LoadCounters { rejections: 1, recent_work_ns, ..<_>::default() });
    }

    /// The counters of the tenants that were active recently.
    #[must_use]
    pub fn snapshot(&self) -> TenantLoads {
        let now = Instant::now();
        let mut table = self.0.lock();
        table.decay(now);
        TenantLoads { tenants: table.tenants.clone() }
    }

    fn add(&self, tenant: &str, load: &LoadCounters) {
        let now = Instant::now();
        self.0.lock().add(tenant, load, now);
    }
}

fn nanoseconds(duration: Duration) -> u64 {
    duration.as_nanos().try_into().unwrap_or(u64::MAX)
}

#[derive(Debug)]
struct Table {
    tenants: HashMap<String, LoadCounters>,
    decayed_at: Instant,
}

impl Default for Table {
    fn default() -> Self {
        Self { tenants: HashMap::new(), decayed_at: Instant::now() }
    }
}

impl Table {
    fn add(&mut self, tenant: &str, load: &LoadCounters, now: Instant) {
        self.decay(now);
        if let Some(counters) = self.tenants.get_mut(tenant) {
            return counters.add(load);
        }
        if self.tenants.len() >= TENANTS_MAX {
            self.forget_quieter_half();
        }
        self.tenants.insert(tenant.to_owned(), *load);
    }

    fn decay(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.decayed_at);
        let halvings = (elapsed.as_secs() / HALF_LIFE.as_secs()) as u32;
        if halvings == 0 {
            return;
        }
        self.decayed_at += HALF_LIFE * halvings;
        self.tenants.retain(|_, counters| {
            for recent in [&mut counters.recent_work_ns, &mut counters.recent_wait_ns] {
                *recent = recent.checked_shr(halvings).unwrap_or(0);
            }
            counters.loudness() != (0, 0)
        });
        self.tenants.shrink_to_fit();
    }

    /// Makes space for many tenants at once, so that a new tenant takes constant time on average.
    fn forget_quieter_half(&mut self) {
        let mut tenants: Vec<_> = self.tenants.drain().collect();
        let half = tenants.len() / 2;
        tenants.select_nth_unstable_by_key(half, |(_, counters)| Reverse(counters.loudness()));
        self.tenants.extend(tenants.into_iter().take(half));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;

    fn work(work_ns: u64) -> LoadCounters {
        LoadCounters { work_ns, recent_work_ns: work_ns, ..LoadCounters::default() }
    }

    #[test]
    fn clones_add_to_the_same_counters() {
        let load = TenantLoad::default();
        load.record("a", Duration::from_nanos(5), Duration::from_nanos(70));
        load.clone().record("a", Duration::from_nanos(2), Duration::ZERO);
        load.reject("b");
        let tenants = load.snapshot().tenants;
        let totals = |id: &str| (tenants[id].work_ns, tenants[id].wait_ns, tenants[id].rejections);
        assert_eq!((totals("a"), totals("b")), ((7, 70, 0), (0, 0, 1)));
    }

    #[test]
    fn recent_work_ranks_tenants_and_idle_ones_are_forgotten() {
        let mut table = Table::default();
        let start = table.decayed_at;
        table.add("earlier", &work(100 * SECOND_NS), start);
        table.add("now", &work(SECOND_NS), start + Duration::from_mins(5));
        assert!(table.tenants["now"].loudness() > table.tenants["earlier"].loudness());
        assert_eq!(table.tenants["earlier"].work_ns, 100 * SECOND_NS, "totals do not decay");
        table.decay(start + Duration::from_hours(1));
        assert_eq!(table.tenants.capacity(), 0);
    }

    #[test]
    fn a_full_table_keeps_loud_tenants_and_accepts_new_ones() {
        let mut table = Table::default();
        let now = table.decayed_at;
        table.add("loud", &work(SECOND_NS), now);
        for number in 0..3 * TENANTS_MAX {
            let tenant = number.to_string();
            table.add(&tenant, &work(1), now);
            assert!(table.tenants.len() <= TENANTS_MAX && table.tenants.contains_key(&tenant));
        }
        assert_eq!(table.tenants["loud"].work_ns, SECOND_NS);
    }
}
