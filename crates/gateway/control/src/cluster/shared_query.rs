//! Queries the nodes for health checks. These need no key, so any number of them must cause only a
//! limited load.
//!
//! One query runs at a time, and serves all callers that arrived before it began. A query begins at
//! once, unless queries have recently taken more than their share of the time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

/// In the long run, queries take one part in this many of the time.
const TIME_DIVISOR: u32 = 5;
/// Maximum idle time that is saved for later queries.
const SAVED_MAX: Duration = Duration::from_secs(1);
/// Maximum pause after a query.
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Duration from which a query also serves the callers that arrived while it ran. Such a query has
/// waited for a node, and a second one would outlast the timeouts of load balancers.
const SLOW_QUERY: Duration = Duration::from_millis(500);

pub struct SharedQuery<T>(Mutex<Option<(Timing, Arc<T>)>>);

#[derive(Clone, Copy, Debug)]
struct Timing {
    /// The query serves the callers that arrived before this time.
    serves_before: Instant,
    /// The earliest start of the next query. It is in the past while time is saved.
    next: Instant,
}

impl<T> Default for SharedQuery<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> SharedQuery<T> {
    /// Returns the result of `query`, or that of a concurrent caller's query.
    pub async fn run(&self, query: impl Future<Output = T>) -> Arc<T> {
        let arrived = Instant::now();
        let mut last = self.0.lock().await;
        if let Some((timing, result)) = &*last {
            if arrived < timing.serves_before {
                return Arc::clone(result);
            }
            if timing.next > Instant::now() {
                tokio::time::sleep_until(timing.next.into()).await;
            }
        }
        let began = Instant::now();
        let result = Arc::new(query.await);
        let timing = Timing::new(last.as_ref().map(|(timing, _)| *timing), began, Instant::now());
        *last = Some((timing, Arc::clone(&result)));
        result
    }
}

impl Timing {
    fn new(previous: Option<Self>, began: Instant, ended: Instant) -> Self {
        let took = ended - began;
        let oldest = began.checked_sub(SAVED_MAX).unwrap_or(began);
        let due = previous.map_or(oldest, |previous| previous.next.max(oldest));
        Self {
            serves_before: if took < SLOW_QUERY { began } else { ended },
            next: (due + took * TIME_DIVISOR).min(ended + PAUSE_MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;
    use ranch_api::admin::Cluster;
    use tokio::sync::oneshot;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The pause after each of a series of queries that begin as early as they may.
    fn pauses(queries: usize, took: Duration) -> Vec<Duration> {
        let (mut now, mut previous) = (Instant::now() + SAVED_MAX, None);
        let pause_after = |_| {
            let ended = now + took;
            let timing = Timing::new(previous, now, ended);
            (now, previous) = (timing.next.max(ended), Some(timing));
            now - ended
        };
        (0..queries).map(pause_after).collect()
    }

    #[test]
    fn queries_pause_only_after_they_have_used_their_share_of_the_time() {
        let quick = pauses(1_000, MS);
        assert_eq!(quick[..200], [Duration::ZERO; 200]);
        assert_eq!(quick[900..], [4 * MS; 100]);
        assert_eq!(pauses(2, 1_000 * MS), [PAUSE_MAX; 2]);
    }

    #[test]
    fn only_a_slow_query_serves_callers_that_arrived_while_it_ran() {
        let began = Instant::now();
        assert_eq!(Timing::new(None, began, began + MS).serves_before, began);
        let ended = began + SLOW_QUERY;
        assert_eq!(Timing::new(None, began, ended).serves_before, ended);
    }

    #[tokio::test]
    async fn callers_that_wait_share_the_next_query() {
        let shared = SharedQuery::default();
        let status = |scrolls| async move { Cluster { scrolls, ..Cluster::default() } };
        let (finish, finished) = oneshot::channel();
        let mut first = pin!(shared.run(async { status(finished.await.unwrap()).await }));
        let (mut second, mut third) = (pin!(shared.run(status(2))), pin!(shared.run(status(3))));
        assert!(first.as_mut().now_or_never().is_none());
        assert!(
            second.as_mut().now_or_never().is_none() && third.as_mut().now_or_never().is_none()
        );
        finish.send(1).unwrap();
        assert_eq!([first.await.scrolls, second.await.scrolls, third.await.scrolls], [1, 2, 2]);
        assert_eq!(shared.run(status(4)).await.scrolls, 4);
    }
}
