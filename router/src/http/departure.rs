//! Detects an HTTP/1 client that has closed its connection while its request runs.
//!
//! A client that has left looks like one that has only closed its sending side and waits for the
//! response. The difference shows when the router sends something: only a client that has left
//! resets the connection. So the router sends the next byte of the status line ahead of time, or a
//! comment in an event stream. Other responses need no probe once they have begun, because they
//! send data anyway.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use ranch_net::tls::Stream;
use tokio::io::AsyncWrite;
use tokio::time::{Instant, Sleep};

use crate::http::client_timeouts::Activity;

/// Minimum age of a request that is checked, and interval of the checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Interval of probes to a client that has only closed its sending side. It may leave later.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// The beginning of every response.
const STATUS_LINE_START: &[u8] = b"HTTP/1.";

pub struct Departure {
    timer: Pin<Box<Sleep>>,
    /// The number of the request that ran at the last check.
    request: u64,
    next_probe: Instant,
    /// Bytes of the next response that have been sent as probes.
    sent_ahead: usize,
}

impl Departure {
    pub fn new() -> Self {
        let now = Instant::now();
        let timer = Box::pin(tokio::time::sleep_until(now));
        Self { timer, request: 0, next_probe: now, sent_ahead: 0 }
    }

    /// Called before a write of `length` bytes. Returns how many of them have been sent already.
    pub fn before_write(&mut self, length: usize) -> usize {
        let sent = self.sent_ahead.min(length);
        self.sent_ahead -= sent;
        sent
    }

    /// Called before a flush, which hyper attempts whenever it has nothing left to write. Arranges
    /// for the task to be woken for the next check.
    ///
    /// # Errors
    /// If the client has left.
    pub fn check(
        &mut self,
        stream: &mut Stream,
        activity: &Activity,
        cx: &mut Context<'_>,
    ) -> io::Result<()> {
        let Some(request) = activity.cancellable_request() else { return Ok(()) };
        while self.timer.as_mut().poll(cx).is_ready() {
            if std::mem::replace(&mut self.request, request) == request {
                // While nothing has arrived, the socket itself wakes the task, so no timer is
                // needed.
                let Poll::Ready(peeked) = stream.tcp().poll_peek(cx) else {
                    return Ok(());
                };
                peeked?;
                self.probe_if_closed(stream, activity, cx)?;
            }
            self.timer.as_mut().reset(Instant::now() + CHECK_INTERVAL);
        }
        Ok(())
    }

    fn probe_if_closed(
        &mut self,
        stream: &mut Stream,
        activity: &Activity,
        cx: &mut Context<'_>,
    ) -> io::Result<()> {
        if !stream.tcp().is_read_closed()? {
            return Ok(());
        }
        let now = Instant::now();
        if now < self.next_probe {
            return Ok(());
        }
        self.next_probe = now + PROBE_INTERVAL;
        if activity.has_responded() {
            activity.request_probe();
            cx.waker().wake_by_ref();
        } else if let Some(next) = STATUS_LINE_START.get(self.sent_ahead..=self.sent_ahead)
            && let Poll::Ready(written) = Pin::new(stream).poll_write(cx, next)
        {
            self.sent_ahead += written?;
        }
        Ok(())
    }
}
