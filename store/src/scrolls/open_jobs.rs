//! Tells readers which tenants of a shard have a job, and whether a read may have seen half of one.
//!
//! This works like a sequence lock. The state machine hides a tenant before it writes the first
//! changes of a job, and reveals it after it has written the last ones. A reader notes the epoch,
//! reads, and discards its result if the tenant was hidden at any time since that epoch.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The epoch at which a tenant is revealed, while that is still to come.
const NOT_YET: u64 = u64::MAX;

/// A job that has begun and not ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenJob {
    /// The index of the entry that began it.
    pub id: u64,
    pub request_id: Bytes,
}

/// The jobs of one shard. Without a job, no method takes a lock.
#[derive(Debug, Default)]
pub struct OpenJobs {
    /// Counts the changes of `state`.
    epoch: AtomicU64,
    /// Whether any tenant has a job or is hidden.
    is_busy: AtomicBool,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    open: BTreeMap<String, OpenJob>,
    /// The epoch at which each tenant was last revealed.
    revealed: BTreeMap<String, u64>,
    /// The same for all tenants, after a snapshot.
    all_revealed: u64,
}

impl OpenJobs {
    pub fn epoch(&self) -> u64 {
        self.epoch.load(SeqCst)
    }

    /// Whether a read that began at `epoch` has seen all changes of each job of a tenant, or none.
    pub fn was_visible(&self, tenant: &str, epoch: u64) -> bool {
        if !self.is_busy.load(SeqCst) && self.epoch() == epoch {
            return true;
        }
        let state = self.state.lock();
        state.all_revealed <= epoch && state.revealed.get(tenant).is_none_or(|at| *at <= epoch)
    }

    pub fn get(&self, tenant: &str) -> Option<OpenJob> {
        self.is_busy.load(SeqCst).then(|| self.state.lock().open.get(tenant).cloned())?
    }

    /// The tenants that have a job.
    pub fn tenants(&self) -> Vec<String> {
        if !self.is_busy.load(SeqCst) {
            return Vec::new();
        }
        self.state.lock().open.keys().cloned().collect()
    }

    /// Waits until a tenant is visible and has no job.
    pub async fn wait_for_end(&self, tenant: &str) {
        loop {
            let changed = self.changed.notified();
            if self.get(tenant).is_none() && self.was_visible(tenant, self.epoch()) {
                return;
            }
            changed.await;
        }
    }

    pub(crate) fn begin(&self, tenant: &str, job: OpenJob) {
        self.change(|state, _| drop(state.open.insert(tenant.to_owned(), job)));
    }

    /// Hides a tenant that has a job.
    pub(crate) fn hide(&self, tenant: &str) {
        self.change(|state, _| *state.revealed.entry(tenant.to_owned()).or_default() = NOT_YET);
    }

    pub(crate) fn end(&self, tenant: &str) {
        self.change(|state, epoch| {
            state.open.remove(tenant);
            if let Some(revealed) = state.revealed.get_mut(tenant) {
                *revealed = epoch.min(*revealed);
            }
        });
    }

    /// Forgets all jobs, and hides all tenants until [`OpenJobs::reveal_all`].
    pub(crate) fn hide_all(&self) {
        self.change(|state, _| *state = State { all_revealed: NOT_YET, ..State::default() });
    }

    /// Reveals the tenants that have not been hidden one by one.
    pub(crate) fn reveal_all(&self) {
        self.change(|state, epoch| state.all_revealed = epoch);
    }

    fn change(&self, change: impl FnOnce(&mut State, u64)) {
        let mut state = self.state.lock();
        change(&mut state, self.epoch.fetch_add(1, SeqCst) + 1);
        self.is_busy.store(!state.open.is_empty() || state.all_revealed == NOT_YET, SeqCst);
        drop(state);
        self.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_is_discarded_only_if_its_own_tenant_was_hidden() {
        let jobs = OpenJobs::default();
        let before = jobs.epoch();
        jobs.begin("a", OpenJob { id: 1, request_id: Bytes::new() });
        assert!(jobs.was_visible("a", before));
        jobs.hide("a");
        let during = jobs.epoch();
        assert!(!jobs.was_visible("a", during) && jobs.was_visible("b", before));
        jobs.end("a");
        assert!(!jobs.was_visible("a", before) && !jobs.was_visible("a", during));
        assert!(jobs.was_visible("a", jobs.epoch()));

        jobs.hide_all();
        let during = jobs.epoch();
        assert!(!jobs.was_visible("b", during));
        jobs.reveal_all();
        assert!(!jobs.was_visible("b", during) && jobs.was_visible("b", jobs.epoch()));
    }
}
