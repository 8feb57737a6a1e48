//! Decides how many requests of one transfer are in flight, by the time that they take.
//!
//! The fastest request so far shows the delay of the path, and any time beyond that was spent in
//! queues. A window aims at queues that last as long as the delay: the path then never idles. On a
//! slow link or a busy server, it shrinks until other requests wait only briefly behind its own.

use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use futures_util::stream::{self, BoxStream, FuturesOrdered};
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Maximum requests before the first one has ended.
const FIRST_MAX: usize = 4;
/// Minimum requests, unless fewer are usual or the link is slow. The queues may be those of other
/// clients.
const SIZE_MIN: usize = 2;
/// Delay from which a window may exceed its size for a nearby server.
const DISTANT: Duration = Duration::from_millis(20);
/// Maximum delay of a path. If all requests take longer, the link is slow.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// Maximum time that requests should spend in queues.
const QUEUED_MAX: Duration = Duration::from_millis(500);

/// The number of requests that a transfer may have in flight. They should be of similar size.
/// Clones share what they learn.
#[derive(Clone, Debug)]
pub struct Window {
    usual: usize,
    nearby_max: usize,
    max: usize,
    learned: Arc<Mutex<Learned>>,
}

#[derive(Debug)]
struct Learned {
    size: usize,
    delay: Duration,
}

impl Window {
    /// A nearby server gets `usual` requests, and a distant one up to `max`.
    pub fn new(usual: usize, max: usize) -> Self {
        let first = Learned { size: usual.min(FIRST_MAX), delay: DELAY_MAX };
        Self { usual, nearby_max: usual, max, learned: Arc::new(Mutex::new(first)) }
    }

    /// Lets a nearby server get up to `nearby_max` requests, if there is memory for them.
    #[must_use]
    pub fn with_nearby_max(self, nearby_max: usize) -> Self {
        Self { nearby_max, ..self }
    }

    /// Begins with one request, for a link that may carry no more within their deadline.
    #[must_use]
    pub fn with_slow_start(self) -> Self {
        self.learned.lock().size = 1;
        self
    }

    /// At least 1.
    pub fn size(&self) -> usize {
        self.learned.lock().size
    }

    /// Records the time of a request that began as one of `in_flight`.
    pub fn record(&self, in_flight: usize, took: Duration) {
        let mut learned = self.learned.lock();
        let delay = learned.delay.min(took);
        // At the observed rate, this many requests would be queued for the given time.
        let filling = |queued: Duration| {
            let (allowed, took) = ((delay + queued).as_micros(), took.as_micros().max(1));
            ((in_flight as u128 * allowed + took / 2) / took) as usize
        };
        let distant = if delay < DISTANT { 0 } else { filling(delay.min(QUEUED_MAX)) };
        let min = if took < DELAY_MAX * in_flight as u32 { SIZE_MIN } else { 1 };
        let goal = filling(QUEUED_MAX).max(min).min(self.nearby_max).max(distant).min(self.max);
        // A request that began beside few others says nothing against a larger window.
        let size = if goal < in_flight { goal } else { goal.max(learned.size) };
        *learned = Learned { size, delay };
    }

    /// Runs the requests within the window, and yields their results in order.
    pub fn run<'a, F>(self, requests: impl Stream<Item = F> + Send + 'a) -> BoxStream<'a, F::Output>
    where
        F: Future<Output: Send> + Send + 'a,
    {
        self.run_reserving(|| Some(()), requests)
    }

    /// As [`Window::run`], but each request beyond the usual number needs memory from `reserve`.
    pub fn run_reserving<'a, F, Memory: Send + 'a>(
        self,
        mut reserve: impl FnMut() -> Option<Memory> + Send + 'a,
        requests: impl Stream<Item = F> + Send + 'a,
    ) -> BoxStream<'a, F::Output>
    where
        F: Future<Output: Send> + Send + 'a,
    {
        let mut requests = Box::pin(requests.fuse());
        let (mut running, mut reserved) = (FuturesOrdered::new(), Vec::new());
        let results = stream::poll_fn(move |context| {
            let size = if requests.is_done() { 0 } else { self.size() };
            let wanted = size.max(running.len()).saturating_sub(self.usual);
            reserved.truncate(wanted);
            reserved.extend(std::iter::from_fn(&mut reserve).take(wanted - reserved.len()));
            while running.len() < size.min(self.usual + reserved.len())
                && let Poll::Ready(Some(request)) = requests.poll_next_unpin(context)
            {
                let (in_flight, began) = (running.len() + 1, Instant::now());
                running.push_back(request.map(move |result| (in_flight, began.elapsed(), result)));
            }
            match ready!(running.poll_next_unpin(context)) {
                Some((in_flight, took, result)) => {
                    self.record(in_flight, took);
                    Poll::Ready(Some(result))
                }
                None if requests.is_done() => Poll::Ready(None),
                None => Poll::Pending,
            }
        });
        results.boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUESTS: u32 = 400;

    /// Sends requests through a window of 8 to 64, with memory for `spare` beyond the 8, to a
    /// server that works on one at a time. Returns the time of all, and that of the slowest.
    async fn transfer(delay_ms: u64, work_ms: u64, spare: usize) -> (u128, u128) {
        let (server, began) = (&tokio::sync::Mutex::new(()), Instant::now());
        let request = move |number| async move {
            let sent = Instant::now();
            let turn = server.lock().await;
            tokio::time::sleep(Duration::from_millis(work_ms)).await;
            drop(turn);
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            (number, sent.elapsed().as_millis())
        };
        let memory = tokio::sync::Semaphore::new(spare);
        let requests = stream::iter(0..REQUESTS).map(request);
        let results = Window::new(8, 64).run_reserving(|| memory.try_acquire().ok(), requests);
        let (numbers, times): (Vec<_>, Vec<_>) = results.unzip().await;
        assert!(numbers.into_iter().eq(0..REQUESTS));
        assert_eq!(memory.available_permits(), spare);
        (began.elapsed().as_millis(), times.into_iter().max().unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn a_distant_server_stays_busy() {
        for delay_ms in [2, 80, 300] {
            let (total_ms, _) = transfer(delay_ms, 10, 64).await;
            assert!(total_ms < 4_100 + 5 * u128::from(delay_ms), "{delay_ms}: {total_ms} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn queues_stay_short() {
        assert!(transfer(2, 5, 64).await.1 < 60, "the usual number for a nearby server");
        assert!(transfer(40, 150, 64).await.1 < 900, "less than that on a slow link");
    }

    #[test]
    fn the_first_request_of_a_slow_start_shows_how_many_may_follow() {
        for (took_ms, size) in [(50, 8), (900, 2), (4_000, 1)] {
            let window = Window::new(8, 64).with_slow_start();
            window.record(window.size(), Duration::from_millis(took_ms));
            assert_eq!(window.size(), size, "{took_ms} ms");
        }
    }

    #[test]
    fn one_short_request_does_not_hide_a_slow_link() {
        let window = Window::new(8, 64).with_slow_start();
        window.record(1, Duration::from_millis(600));
        window.record(window.size(), Duration::from_secs(7));
        assert_eq!(window.size(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_nearby_server_gets_extra_requests_only_with_memory() {
        for (spare, rounds) in [(0, 60), (1, 41), (9, 31)] {
            let (memory, began) = (tokio::sync::Semaphore::new(spare), Instant::now());
            let delay = Duration::from_millis(10);
            let requests = stream::repeat_with(|| tokio::time::sleep(delay)).take(120);
            let window = Window::new(2, 64).with_nearby_max(4);
            window.run_reserving(|| memory.try_acquire().ok(), requests).count().await;
            assert_eq!(began.elapsed(), delay * rounds, "{spare}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_window_grows_only_with_memory() {
        for (spare, rounds) in [(0, 50), (12, 20)] {
            let (total_ms, _) = transfer(100, 0, spare).await;
            assert!((rounds..rounds + 4).contains(&(total_ms / 100)), "{spare}: {total_ms} ms");
        }
    }
}
