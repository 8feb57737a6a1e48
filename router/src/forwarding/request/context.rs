//! The state of the current request. It is task-local instead of an argument of every function, so
//! that no endpoint can forget to pass it on. A background task has none.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use ranch_proto::tenant_load::TenantLoad;
use tokio::task::futures::TaskLocalFuture;

use crate::forwarding::accounting::call_token::CallToken;
use crate::forwarding::request::trace::RequestTrace;

tokio::task_local! {
    static CURRENT: RefCell<RequestContext>;
}

#[derive(Default)]
pub struct RequestContext {
    pub trace: Option<RequestTrace>,
    /// Present while a tenant's call runs.
    pub token: Option<CallToken>,
    /// The counters of this router, and the tenant that is charged.
    pub account: Option<(TenantLoad, String)>,
    /// Whether the request has sent a command.
    pub has_written: bool,
    /// See [`RequestContext::number`]; 0 until it is needed.
    pub number: u64,
}

impl RequestContext {
    /// Distinguishes this request's shares of memory from those of other requests.
    pub fn number(&mut self) -> u64 {
        static LAST: AtomicU64 = AtomicU64::new(0);
        if self.number == 0 {
            self.number = LAST.fetch_add(1, Relaxed) + 1;
        }
        self.number
    }

    /// Makes this the current context while `future` runs.
    pub fn scope<F: Future>(self, future: F) -> TaskLocalFuture<RefCell<Self>, F> {
        CURRENT.scope(RefCell::new(self), future)
    }
}

/// Reads or changes the current context, if there is one.
pub fn with<T>(change: impl FnOnce(&mut RequestContext) -> T) -> Option<T> {
    CURRENT.try_with(|context| change(&mut context.borrow_mut())).ok()
}
