//! Lets concurrent requests share one lookup or health check.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::time::Instant;

type Outcome<T> = Shared<BoxFuture<'static, T>>;

/// The work runs in its own task, so it ends even if the request that started it is dropped.
#[derive(Default)]
pub struct SharedTask<T>(Arc<Mutex<Option<Run<T>>>>);

struct Run<T> {
    outcome: Outcome<T>,
    ended: Option<Instant>,
}

impl<T: Clone + Default + Send + Sync + 'static> SharedTask<T> {
    /// Starts `work`, unless earlier work is still running or ended less than `max_age` ago.
    pub fn run(
        &self,
        max_age: Duration,
        work: impl FnOnce() -> BoxFuture<'static, T>,
    ) -> Outcome<T> {
        let mut last = self.0.lock();
        if let Some(run) = &*last
            && run.ended.is_none_or(|ended| ended.elapsed() < max_age)
        {
            return run.outcome.clone();
        }
        let slot = Arc::clone(&self.0);
        let task = tokio::spawn(work().inspect(move |_| {
            if let Some(run) = &mut *slot.lock() {
                run.ended = Some(Instant::now());
            }
        }));
        let outcome = task.map(Result::unwrap_or_default).boxed().shared();
        *last = Some(Run { outcome: outcome.clone(), ended: None });
        outcome
    }
}
