//! Deadlines of a client connection, enforced on its byte stream. They apply to clients that send a
//! head slowly, that do not read a response, and that are idle.
//!
//! hyper's own `header_read_timeout` is not used: it does not distinguish a slow head from an idle
//! connection, closes both without a response, and costs a timer per request. Here a timer is
//! touched only when it fires or when a head arrives in pieces.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::rt::TokioIo;
use ranch_net::tls::{Stream, tcp_of};
use tokio::time::{Instant, Sleep};

use crate::http::connection_limit::Slot;
use crate::http::departure::{Departure, Presence};
use crate::http::linger::Linger;
use crate::http::oversized_head;

/// hyper's read buffer counts against the budget when it has more free bytes than this.
const SMALL_BUFFER_BYTES: usize = 32 << 10;

/// The activity that the requests of a connection report to its [`DeadlineStream`].
#[derive(Debug, Default)]
pub struct Activity {
    running: AtomicUsize,
    begun: AtomicU64,
    multiplexed: AtomicBool,
    unread: AtomicBool,
    responded: AtomicBool,
    probe_requested: AtomicBool,
    /// The running request continues if its client leaves.
    outlasts_client: AtomicBool,
    /// The read buffer has grown, and the budget has no room for it.
    oversized: AtomicBool,
    /// The client has closed at least its sending side.
    closed: AtomicBool,
    /// A probe has shown that the client still receives.
    half_closed: AtomicBool,
}

/// A guard that marks a request as running until it is dropped.
#[derive(Debug)]
pub struct InFlight(Arc<Activity>);

impl Activity {
    /// Records a request whose head has been read.
    pub fn begin(self: &Arc<Self>, multiplexed: bool) -> InFlight {
        self.running.fetch_add(1, Ordering::Relaxed);
        self.begun.fetch_add(1, Ordering::Relaxed);
        if multiplexed {
            self.multiplexed.store(true, Ordering::Relaxed);
        }
        self.unread.store(false, Ordering::Relaxed);
        self.responded.store(false, Ordering::Relaxed);
        self.outlasts_client.store(false, Ordering::Relaxed);
        InFlight(Arc::clone(self))
    }

    /// The number of the running request if it ends when its client leaves. `None` for a
    /// multiplexed connection.
    pub fn cancellable_request(&self) -> Option<u64> {
        let is_cancellable = self.running.load(Ordering::Relaxed) > 0
            && !self.multiplexed.load(Ordering::Relaxed)
            && !self.outlasts_client.load(Ordering::Relaxed);
        is_cancellable.then(|| self.begun.load(Ordering::Relaxed))
    }

    pub fn is_multiplexed(&self) -> bool {
        self.multiplexed.load(Ordering::Relaxed)
    }

    pub fn presence(&self) -> Presence {
        match () {
            () if !self.closed.load(Ordering::Relaxed) => Presence::Open,
            () if self.half_closed.load(Ordering::Relaxed) => Presence::HalfClosed,
            () => Presence::Closed,
        }
    }

    /// Records a presence. It never returns to an earlier one.
    pub fn note(&self, presence: Presence) {
        self.closed.fetch_or(presence != Presence::Open, Ordering::Relaxed);
        self.half_closed.fetch_or(presence == Presence::HalfClosed, Ordering::Relaxed);
    }

    /// Exempts the running request from the checks of [`Departure`].
    pub fn outlast_client(&self) {
        self.outlasts_client.store(true, Ordering::Relaxed);
    }

    /// Whether the response to the last request has begun.
    pub fn has_responded(&self) -> bool {
        self.responded.load(Ordering::Relaxed)
    }

    /// Asks the running response to send something, see [`Departure`].
    pub fn request_probe(&self) {
        self.probe_requested.store(true, Ordering::Relaxed);
    }

    /// Whether the connection must end after this response to free its memory.
    pub fn must_close(&self) -> bool {
        self.oversized.load(Ordering::Relaxed)
    }

    /// Records that a request was answered, perhaps before all of its body was read.
    pub fn leave_unread(&self) {
        self.unread.store(true, Ordering::Relaxed);
    }
}

impl InFlight {
    /// Records that the response begins.
    pub fn respond(&self) {
        self.0.responded.store(true, Ordering::Relaxed);
    }

    /// Whether a probe has been requested since the last call.
    pub fn take_probe_request(&self) -> bool {
        self.0.probe_requested.swap(false, Ordering::Relaxed)
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The timeouts of a connection.
#[derive(Clone, Debug)]
pub struct Timeouts {
    /// From the first byte of a head, or the connection's start, to the head's end.
    pub head: Duration,
    /// While there is no request.
    pub idle: Duration,
    /// Maximum time for which the client may read nothing of a response.
    pub write: Duration,
    /// Sent to a client whose head is too slow: a complete HTTP/1.1 response.
    pub too_slow: Bytes,
}

/// A connection with deadlines.
pub struct DeadlineStream {
    io: TokioIo<Stream>,
    activity: Arc<Activity>,
    slot: Arc<Slot>,
    departure: Departure,
    timeouts: Timeouts,
    /// Number of requests when the current quiet period started.
    seen: u64,
    quiet_since: Instant,
    /// Whether bytes of the next head have arrived in this quiet period.
    head_begun: bool,
    quiet_timer: Pin<Box<Sleep>>,
    stalled: Option<Pin<Box<Sleep>>>,
    linger: Option<Linger>,
}

impl DeadlineStream {
    /// Guards a connection that was accepted at `since`.
    pub fn new(
        stream: Stream,
        since: Instant,
        activity: Arc<Activity>,
        slot: Arc<Slot>,
        timeouts: Timeouts,
    ) -> Self {
        Self {
            io: TokioIo::new(stream),
            activity,
            slot,
            departure: Departure::new(),
            quiet_timer: Box::pin(tokio::time::sleep_until(since + timeouts.head)),
            timeouts,
            seen: 0,
            quiet_since: since,
            head_begun: false,
            stalled: None,
            linger: None,
        }
    }

    /// Charges a grown read buffer to the budget. If the budget has no room, the connection closes
    /// after the running request, or fails if a head is still incomplete.
    fn count_buffer(&self, free_bytes: usize) -> io::Result<()> {
        let activity = &self.activity;
        if free_bytes <= SMALL_BUFFER_BYTES || activity.multiplexed.load(Ordering::Relaxed) {
            return Ok(());
        }
        let is_counted = self.slot.count_read_buffer();
        activity.oversized.store(!is_counted, Ordering::Relaxed);
        if self.is_in_head() && !is_counted {
            Err(io::ErrorKind::OutOfMemory.into())
        } else {
            Ok(())
        }
    }

    /// Whether bytes of a head have arrived that have not become a request.
    fn is_in_head(&self) -> bool {
        self.head_begun && self.activity.begun.load(Ordering::Relaxed) == self.seen
    }

    /// Writes an explanation instead of hyper's refusal of a head. It fits into any socket buffer.
    fn write_refusal(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Option<Poll<io::Result<usize>>> {
        let response = oversized_head::explain(self.is_in_head().then_some(bytes)?)?;
        let outcome = Pin::new(&mut self.io).poll_write(cx, response.as_bytes());
        Some(self.watched(outcome.map_ok(|_| bytes.len()), cx))
    }

    /// Records that bytes arrived.
    fn received(&mut self) {
        self.slot.set_idle(None);
        // After a delay, the end of the stream arrives together with the request. Tokio reads from
        // a new connection before it has any event for it, so only the kernel knows then.
        let is_new = self.activity.begun.load(Ordering::Relaxed) <= 1;
        let tcp = tcp_of(self.io.inner_mut());
        if self.activity.presence() == Presence::Open
            && (tcp.is_read_closed().unwrap_or(true) || (is_new && tcp.is_at_end()))
        {
            self.activity.note(Presence::Closed);
        }
        if self.activity.running.load(Ordering::Relaxed) == 0 && !self.head_begun {
            self.head_begun = true;
            if self.seen > 0 {
                self.quiet_since = Instant::now();
            }
        }
    }

    /// Whether the client may have sent bytes that nobody has read: the rest of a body, or a head
    /// that never became a request.
    fn has_unread(&self) -> bool {
        self.is_in_head() || self.activity.unread.load(Ordering::Relaxed)
    }

    /// Whether the client has been quiet for too long. If not, the timer wakes the task in time.
    fn is_overdue(&mut self, cx: &mut Context<'_>) -> bool {
        if self.activity.running.load(Ordering::Relaxed) > 0 {
            return false;
        }
        let begun = self.activity.begun.load(Ordering::Relaxed);
        if begun != self.seen {
            self.seen = begun;
            self.head_begun = false;
            self.quiet_since = Instant::now();
        }
        // On a multiplexed connection bytes may be pings and window updates, not heads.
        let multiplexed = self.activity.multiplexed.load(Ordering::Relaxed);
        let in_head = begun == 0 || (self.head_begun && !multiplexed);
        self.slot.set_idle((!in_head && self.stalled.is_none()).then_some(self.quiet_since));
        let allowed = if in_head { self.timeouts.head } else { self.timeouts.idle };
        let deadline = self.quiet_since + allowed;
        if self.quiet_timer.deadline() > deadline {
            self.quiet_timer.as_mut().reset(deadline);
        }
        while self.quiet_timer.as_mut().poll(cx).is_ready() {
            if self.quiet_timer.deadline() >= deadline {
                return true;
            }
            self.quiet_timer.as_mut().reset(deadline);
        }
        false
    }

    /// Ends a connection whose client has been quiet for too long. If a part of a head has arrived,
    /// the client gets a response first.
    fn close_overdue(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.head_begun || self.activity.multiplexed.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(()));
        }
        // Best effort: the response fits into any socket buffer, and a client that is gone needs
        // none.
        let response = self.timeouts.too_slow.clone();
        let _ = Pin::new(&mut self.io).poll_write(cx, &response);
        let _ = Pin::new(&mut self.io).poll_flush(cx);
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    /// Applies the write timeout to the result of a write.
    fn watched<T>(
        &mut self,
        outcome: Poll<io::Result<T>>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        if outcome.is_ready() {
            // A client that still reads the end of a response is not idle.
            if self.stalled.take().is_some() && !self.head_begun {
                self.quiet_since = Instant::now();
                // The next read finds out whether the connection is idle now.
                cx.waker().wake_by_ref();
            }
            return outcome;
        }
        self.slot.set_idle(None);
        let allowed = self.timeouts.write;
        let timer = self.stalled.get_or_insert_with(|| Box::pin(tokio::time::sleep(allowed)));
        if timer.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        Poll::Pending
    }
}

impl Read for DeadlineStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        self.count_buffer(buffer.remaining())?;
        match Pin::new(&mut self.io).poll_read(cx, buffer) {
            Poll::Pending if self.is_overdue(cx) => self.close_overdue(cx),
            Poll::Pending => Poll::Pending,
            ready @ Poll::Ready(_) => {
                self.received();
                ready
            }
        }
    }
}

impl Write for DeadlineStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if let sent @ 1.. = self.departure.before_write(bytes.len()) {
            return Poll::Ready(Ok(sent));
        }
        if let Some(outcome) = self.write_refusal(cx, bytes) {
            return outcome;
        }
        let outcome = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.watched(outcome, cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length = slices.iter().map(|slice| slice.len()).sum();
        if let sent @ 1.. = self.departure.before_write(length) {
            return Poll::Ready(Ok(sent));
        }
        if let [only] = slices
            && let Some(outcome) = self.write_refusal(cx, only)
        {
            return outcome;
        }
        let outcome = Pin::new(&mut self.io).poll_write_vectored(cx, slices);
        self.watched(outcome, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { io, activity, departure, .. } = &mut *self;
        departure.check(io.inner_mut(), activity, cx)?;
        let outcome = Pin::new(&mut self.io).poll_flush(cx);
        self.watched(outcome, cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.linger.is_none() {
            let outcome = Pin::new(&mut self.io).poll_shutdown(cx);
            ready!(self.watched(outcome, cx))?;
        }
        if !self.has_unread() {
            return Poll::Ready(Ok(()));
        }
        let Self { io, linger, .. } = &mut *self;
        // With TLS, the end of the stream has been sent. Bytes that still arrive are discarded.
        linger.get_or_insert_with(Linger::new).poll(tcp_of(io.inner_mut()), cx).map(Ok)
    }
}
