//! Divides the memory and the processors of a router among tenants, with one [`Shares`] for each
//! resource.
//!
//! A request first takes a share of `requests`, or is rejected at once. This limits the number of
//! requests that wait for the other resources. It then takes memory for pages, and last for its
//! body and for large texts. Small requests need only the first share, so they never wait.
//!
//! Memory is reserved before it is allocated, and large input is parsed on other threads.

use std::num::NonZero;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_platform::host;
use ranch_platform::shares::{Owner, Share, Shares};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::forwarding::ForwardError;
use crate::forwarding::request::context::RequestContext;
use crate::http::SMALL_BYTES;
use crate::http::stalls::Stalls;
use crate::options::Options;

/// Memory for reading and rendering one page of a shard, in bytes.
pub const PAGE_MEMORY_BYTES: u64 = 2 << 20;
/// Memory for requests of administrators and health checks beyond that of tenants, in bytes.
const REQUESTS_RESERVE_BYTES: u64 = 4 << 20;
/// Maximum responses in temporary files, of all tenants. Slow clients could fill the disk.
const FILES_MAX: u64 = 12;
/// Memory of the router for each thread that computes, in bytes.
const THREAD_MEMORY_BYTES: u64 = 64 << 20;

/// Takes resources for one request, and charges its tenant for the time.
pub struct Budget {
    resources: Arc<Resources>,
    context: Arc<RequestContext>,
}

/// The resources that all requests share.
#[derive(Debug)]
pub struct Resources {
    /// Memory for the state of running requests, including watches and HTTP/2 streams.
    pub requests: Shares,
    /// Memory for the read buffers of connections that have received a large burst.
    pub read_buffers: Shares,
    /// Memory for request bodies, their parsed form, and assembled texts.
    texts: Shares,
    /// Use of `texts` up to which transfers may widen their windows, in bytes.
    spare_bytes: u64,
    /// Memory for the recent changes that watchers share.
    pub changes: Shares,
    /// Memory for compressed responses. Nothing waits for it.
    pub compression: Shares,
    /// Temporary files with responses.
    pub files: Shares,
    /// Memory for responses that are made page by page.
    pages: Shares,
    /// Threads for computations that take more than a fraction of a millisecond.
    threads: Shares,
    /// The clients for which requests wait while they hold these resources.
    pub stalls: Stalls,
    memory_mb: u64,
    wait_max: Duration,
}

/// A tenant's share did not become free in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the tenant's share of this router did not become free in time")]
pub struct BudgetExhausted;

impl Resources {
    /// Divides nine tenths of the router's memory. The rest is for the program, its connections
    /// and the allocator.
    pub fn new(options: &Options) -> Self {
        let sixteenths = |count: u64| options.memory_bytes / 16 * count;
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get) as u64;
        let processors = processors.min(options.memory_bytes / THREAD_MEMORY_BYTES);
        Self {
            requests: Shares::new(sixteenths(2), REQUESTS_RESERVE_BYTES, 7),
            read_buffers: Shares::new(sixteenths(3) / 2, 0, 7),
            changes: Shares::new(sixteenths(1) / 2, 0, 3),
            // A tenant may take two thirds. With 512 MiB, the remaining third has room for the
            // largest scroll.
            texts: Shares::new(sixteenths(7), 0, 2),
            spare_bytes: sixteenths(7) / 4,
            compression: Shares::new(sixteenths(1) / 2, 0, 3),
            files: Shares::new(FILES_MAX, 0, 2),
            pages: Shares::new(sixteenths(3), PAGE_MEMORY_BYTES, 3),
            threads: Shares::new(processors.max(2), 1, 7),
            stalls: Stalls::default(),
            memory_mb: options.memory_bytes >> 20,
            wait_max: options.request_deadline,
        }
    }

    /// The resources without which a request fails, and which stalled clients can hold.
    pub fn essentials(&self) -> Vec<Shares> {
        [&self.requests, &self.texts, &self.files, &self.pages].map(Shares::clone).into()
    }
}

impl Deref for Budget {
    type Target = Resources;

    fn deref(&self) -> &Resources {
        &self.resources
    }
}

impl Budget {
    pub fn new(resources: Resources) -> Self {
        Self { resources: Arc::new(resources), context: Arc::default() }
    }

    pub(in crate::forwarding) fn with_context(&self, context: Arc<RequestContext>) -> Self {
        Self { resources: Arc::clone(&self.resources), context }
    }

    /// An empty share of the memory for texts, which can [grow](Self::grow).
    pub fn empty_text(&self, owner: Owner) -> Share {
        self.texts.empty_in(self.context.number, owner)
    }

    /// As [`Budget::text`], but returns `None` instead of waiting.
    pub fn try_text(&self, owner: Owner, bytes: u64) -> Option<Share> {
        self.texts.try_take_in(self.context.number, owner, bytes)
    }

    /// Takes memory for a text.
    pub async fn text(&self, owner: Owner, bytes: u64) -> Result<Share, ForwardError> {
        let mut share = self.empty_text(owner);
        self.grow(&mut share, bytes, bytes).await?;
        Ok(share)
    }

    /// Returns a function that takes memory for one more part in flight, as long as most memory
    /// for texts is free. So wide windows never use up the memory, even if their clients stall.
    pub fn spare(&self, owner: Owner, bytes: usize) -> impl Fn() -> Option<Share> + use<> {
        let (texts, limit, bytes) = (self.texts.clone(), self.spare_bytes, bytes as u64);
        let request = self.context.number;
        move || (texts.used() + bytes <= limit).then(|| texts.try_take_in(request, owner, bytes))?
    }

    /// Takes memory for the pages of a response.
    pub async fn pages(&self, owner: Owner, bytes: u64) -> Result<Share, ForwardError> {
        let mut share = self.pages.empty_in(self.context.number, owner);
        self.grow(&mut share, bytes, bytes).await?;
        Ok(share)
    }

    /// As [`Budget::pages`], but returns `None` instead of waiting.
    pub fn try_pages(&self, owner: Owner, bytes: u64) -> Option<Share> {
        self.pages.try_take_in(self.context.number, owner, bytes)
    }

    /// Takes further memory for the state of a request, or rejects the request.
    pub fn lasting(&self, owner: Owner, bytes: usize) -> Result<Share, ForwardError> {
        self.requests.try_take(owner, bytes as u64).ok_or(ForwardError::Overloaded)
    }

    /// Grows a share, see [`Share::grow`]. Refuses a request whose shares can never fit together.
    pub async fn grow(&self, share: &mut Share, bytes: u64, goal: u64) -> Result<(), ForwardError> {
        if let Some((needed, largest)) = share.excess(bytes) {
            let needed_mb = (self.memory_mb * needed).div_ceil(largest) as u32;
            return Err(ForwardError::TooLittleMemory { needed_mb });
        }
        Ok(self.in_time(share.grow(bytes, goal)).await?)
    }

    /// Processes `bytes` of input: inline if the input is small, otherwise with
    /// [`Budget::on_thread`].
    pub async fn compute<T: Send + 'static>(
        &self,
        owner: Owner,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, BudgetExhausted> {
        if bytes as u64 <= SMALL_BYTES {
            return Ok(work());
        }
        Box::pin(self.on_thread(owner, work)).await
    }

    /// Runs `work` on a thread that serves no connections. Work that has begun cannot be
    /// cancelled, so it should own the shares of its memory.
    pub async fn on_thread<T: Send + 'static>(
        &self,
        owner: Owner,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, BudgetExhausted> {
        let (done, result) = oneshot::channel();
        self.run_on_thread(owner, Box::new(move || drop(done.send(work())))).await?;
        result.await.map_err(|_| BudgetExhausted)
    }

    /// Not generic, so that tokio's task code is compiled once, not for each caller.
    async fn run_on_thread(
        &self,
        owner: Owner,
        work: Box<dyn FnOnce() + Send>,
    ) -> Result<(), BudgetExhausted> {
        let start = move |thread: Share| {
            let began = Instant::now();
            let running = host::spawn_blocking(move || {
                let _thread = thread;
                work();
            });
            (began, running)
        };
        let (began, running) = if let Some(thread) = self.threads.try_take(owner, 1) {
            start(thread)
        } else {
            // Wait in another task, which ends with this future. A stream may leave this future
            // unpolled, and an unused grant would block all other work of the owner.
            let (threads, mut waiting) = (self.threads.clone(), JoinSet::new());
            waiting.spawn(async move { start(threads.take(owner, 1).await) });
            self.in_time(waiting.join_next()).await?.and_then(Result::ok).ok_or(BudgetExhausted)?
        };
        let result = running.await;
        self.context.charge(began.elapsed(), Duration::ZERO);
        result.map_err(|error| match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(_) => BudgetExhausted,
        })
    }

    async fn in_time<T>(&self, waiting: impl Future<Output = T>) -> Result<T, BudgetExhausted> {
        let (began, _wait) = (Instant::now(), self.context.trace.wait_for_admission());
        let result = tokio::time::timeout(self.wait_max, waiting).await;
        self.context.charge(Duration::ZERO, began.elapsed());
        result.map_err(|_| BudgetExhausted)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    /// An upload does not poll its next group while its window is full, and the groups in that
    /// window need a thread to finish.
    #[tokio::test]
    async fn work_that_is_not_polled_keeps_no_thread() {
        let threads = Shares::new(1, 0, 1);
        let budget = Budget::new(Resources { threads, ..Resources::new(&Options::default()) });
        let owner = Owner::tenant("will");
        let busy = budget.threads.take(owner, 1).await;
        let mut paused = pin!(budget.on_thread(owner, || "paused"));
        assert_eq!(paused.as_mut().now_or_never(), None);
        tokio::task::yield_now().await;
        drop(busy);
        assert_eq!(budget.on_thread(owner, || "later").await, Ok("later"));
        assert_eq!(paused.await, Ok("paused"));
    }
}
