//! What the parts of the router must know about the request for which they work.
//!
//! The dispatcher makes an [`App`](crate::forwarding::App) with a new context for each
//! request, and handlers have no other. So an endpoint cannot forget to pass the context on. The
//! default context is that of the router's own work: it is not traced, counted or charged.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ranch_proto::tenant_load::TenantLoad;

use crate::forwarding::accounting::call_token::CallToken;
use crate::forwarding::request::trace::Trace;
use crate::http::sender::Sender;

#[derive(Default)]
pub struct RequestContext {
    /// Distinguishes this request's shares of memory from those of other requests; 0 for none.
    pub number: u64,
    /// The client, and its number for this attempt. Work without a client is always wanted.
    pub sender: Option<(Sender, u64)>,
    pub trace: Trace,
    pub token: CallToken,
    /// The counters of this router, and the tenant that is charged.
    account: Mutex<Option<(TenantLoad, String)>>,
    has_written: AtomicBool,
}

impl RequestContext {
    pub fn new(sender: Option<(Sender, u64)>) -> Self {
        static LAST: AtomicU64 = AtomicU64::new(0);
        Self { number: LAST.fetch_add(1, Relaxed) + 1, sender, ..Self::default() }
    }

    /// Charges all further work to a tenant. Administrators have no account.
    pub fn open_account(&self, load: &TenantLoad, tenant: &str) {
        *self.account.lock() = Some((load.clone(), tenant.to_owned()));
    }

    /// Charges the tenant for work and waiting time in this router.
    pub fn charge(&self, work: Duration, waited: Duration) {
        if let Some((load, tenant)) = &*self.account.lock() {
            load.record(tenant, work, waited);
        }
    }

    /// Records that the request may have changed something.
    pub fn note_write(&self) {
        self.has_written.store(true, Relaxed);
    }

    pub fn has_written(&self) -> bool {
        self.has_written.load(Relaxed)
    }
}
