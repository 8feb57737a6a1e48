//! Lets concurrent requests share one lookup or health check.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::time::Instant;

type Outcome<T> = Shared<BoxFuture<'static, T>>;

/// The work runs in its own task, so it ends even if the request that started it is dropped.
pub struct SharedTask<K, T>(Arc<Mutex<Vec<Run<K, T>>>>);

struct Run<K, T> {
    subject: K,
    outcome: Outcome<T>,
    ended: Option<Instant>,
}

impl<K, T> Default for SharedTask<K, T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K, T> SharedTask<K, T>
where
    K: Clone + Eq + Send + 'static,
    T: Clone + Default + Send + Sync + 'static,
{
    /// Starts `work`, unless work on this subject is still running or ended less than `max_age`
    /// ago.
    pub fn run(
        &self,
        subject: K,
        max_age: Duration,
        work: impl FnOnce() -> BoxFuture<'static, T>,
    ) -> Outcome<T> {
        let mut runs = self.0.lock();
        runs.retain(|run| run.ended.is_none_or(|ended| ended.elapsed() < max_age));
        if let Some(run) = runs.iter().find(|run| run.subject == subject) {
            return run.outcome.clone();
        }
        let (all, own) = (Arc::clone(&self.0), subject.clone());
        let task = tokio::spawn(work().inspect(move |_| {
            if let Some(run) = all.lock().iter_mut().find(|run| run.subject == own) {
                run.ended = Some(Instant::now());
            }
        }));
        let outcome = task.map(Result::unwrap_or_default).boxed().shared();
        runs.push(Run { subject, outcome: outcome.clone(), ended: None });
        outcome
    }
}
