//! When tenants requested writes. A tenant that requested none was not denied service.

use std::collections::BTreeMap;

use crate::history::Operation;

/// The write requests of one tenant.
#[derive(Default)]
pub(super) struct WriteRequests {
    /// For each request, sorted by end time: its end (`u64::MAX` for never), and the earliest start
    /// among the requests that ended at this time or later.
    ends: Vec<(u64, u64)>,
}

impl WriteRequests {
    /// Collects the requests of all tenants.
    pub(super) fn by_tenant(history: &[Operation]) -> BTreeMap<&str, Self> {
        let mut asked = BTreeMap::<&str, Self>::new();
        for one in history.iter().filter(|one| one.action.is_write()) {
            let ended = one.returned_us.unwrap_or(u64::MAX);
            asked.entry(&one.tenant).or_default().ends.push((ended, one.invoked_us));
        }
        for Self { ends } in asked.values_mut() {
            ends.sort_unstable();
            let mut earliest = u64::MAX;
            for (_, began) in ends.iter_mut().rev() {
                earliest = earliest.min(*began);
                *began = earliest;
            }
        }
        asked
    }

    /// When the tenant began to wait for a write, at `from_us` or later; `None` if it requested no
    /// further write.
    pub(super) fn since(&self, from_us: u64) -> Option<u64> {
        let after = self.ends.partition_point(|(ended, _)| *ended < from_us);
        self.ends.get(after).map(|(_, began)| (*began).max(from_us))
    }
}
