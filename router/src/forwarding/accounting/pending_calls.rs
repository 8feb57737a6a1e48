//! Calls that were served without asking a leader. They are collected for a second and then sent,
//! in one message per shard.

use std::collections::HashMap;

use parking_lot::Mutex;
use ranch_proto::GroupId;
use ranch_proto::calls::METHODS;
use ranch_proto::schema::{CallMethod, MethodCalls, TenantCalls};

/// Maximum tenants whose calls are kept while their shards cannot be reached.
const TENANTS_MAX: usize = 100_000;

#[derive(Debug, Default)]
pub struct PendingCalls {
    tenants: Mutex<HashMap<String, TenantCounts>>,
}

#[derive(Debug)]
struct TenantCounts {
    shard: GroupId,
    counts: [u64; METHODS],
}

impl PendingCalls {
    /// Records one call.
    pub fn add(&self, shard: GroupId, tenant: &str, method: CallMethod) {
        self.put(shard, tenant, method, 1);
    }

    fn put(&self, shard: GroupId, tenant: &str, method: CallMethod, count: u64) {
        let mut tenants = self.tenants.lock();
        if let Some(known) = tenants.get_mut(tenant) {
            known.counts[method.index()] += count;
        } else if tenants.len() < TENANTS_MAX {
            let mut known = TenantCounts { shard, counts: [0; METHODS] };
            known.counts[method.index()] = count;
            tenants.insert(tenant.to_owned(), known);
        }
    }

    /// Removes and returns all calls, by shard.
    pub fn take(&self) -> HashMap<GroupId, Vec<TenantCalls>> {
        let mut shards: HashMap<GroupId, Vec<TenantCalls>> = HashMap::new();
        for (tenant, known) in std::mem::take(&mut *self.tenants.lock()) {
            let counts = CallMethod::all().map(|method| (method, known.counts[method.index()]));
            let calls = counts.filter(|(_, count)| *count > 0);
            let calls = calls.map(|(method, count)| MethodCalls { method: method.into(), count });
            let calls = TenantCalls { tenant, calls: calls.collect(), ..TenantCalls::default() };
            shards.entry(known.shard).or_default().push(calls);
        }
        shards
    }

    /// Records calls again that could not be sent.
    pub fn put_back(&self, shard: GroupId, tenants: &[TenantCalls]) {
        for TenantCalls { tenant, calls, .. } in tenants {
            for calls in calls {
                self.put(shard, tenant, calls.method(), calls.count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_calls_by_shard_and_keeps_those_put_back() {
        let pending = PendingCalls::default();
        let (one, two) = (GroupId(1), GroupId(2));
        pending.add(one, "will", CallMethod::Load);
        pending.add(one, "will", CallMethod::Load);
        pending.add(two, "ann", CallMethod::Version);
        let taken = pending.take();
        let calls = |count, method: CallMethod| MethodCalls { method: method.into(), count };
        assert_eq!(taken[&one][0].calls, [calls(2, CallMethod::Load)]);
        assert_eq!(taken[&two][0].tenant, "ann");
        assert!(pending.take().is_empty());
        pending.put_back(one, &taken[&one]);
        pending.add(one, "will", CallMethod::Select);
        let again = pending.take();
        assert_eq!(
            again[&one][0].calls,
            [calls(2, CallMethod::Load), calls(1, CallMethod::Select)]
        );
    }
}
