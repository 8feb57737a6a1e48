//! Detects an HTTP/1 client that has closed its connection while its request runs.
//!
//! A client that has left looks like one that has only closed its sending side and waits for the
//! response. The difference shows when the router sends something: only a client that has left
//! resets the connection. So the router sends the next byte of the status line ahead of time, or a
//! comment in an event stream. Other responses need no probe once they have begun, because they
//! send data anyway. A request on a closed connection [changes nothing](super::sender) until the
//! client has accepted a probe.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use ranch_net::tls::{Stream, tcp_of};
use tokio::io::AsyncWrite;
use tokio::time::{Instant, Sleep};

use crate::http::client_timeouts::Activity;

/// Minimum age of a request that is checked, and interval of the checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Interval of probes to a client that has only closed its sending side. It may leave later.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// The beginning of every response.
const STATUS_LINE_START: &[u8] = b"HTTP/1.";

/// What the socket shows about the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Open,
    /// It has left, or has only closed its sending side.
    Closed,
    /// It has not reset the connection after a probe.
    HalfClosed,
}

pub struct Departure {
    timer: Pin<Box<Sleep>>,
    /// The number of the request that ran at the last check.
    request: u64,
    last_probe: Option<Instant>,
    /// Bytes of the next response that have been sent as probes.
    sent_ahead: usize,
}

impl Departure {
    pub fn new() -> Self {
        let timer = Box::pin(tokio::time::sleep(Duration::ZERO));
        Self { timer, request: 0, last_probe: None, sent_ahead: 0 }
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
            let is_old = std::mem::replace(&mut self.request, request) == request;
            if is_old || activity.presence() == Presence::Closed {
                // While nothing has arrived, the socket itself wakes the task, so no timer is
                // needed.
                let Poll::Ready(peeked) = tcp_of(stream).poll_peek(cx) else {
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
        if !tcp_of(stream).is_read_closed()? {
            return Ok(());
        }
        // A reset would have arrived since the last check.
        let has_accepted = self.last_probe.is_some();
        activity.note(if has_accepted { Presence::HalfClosed } else { Presence::Closed });
        if self.last_probe.is_some_and(|probed| probed.elapsed() < PROBE_INTERVAL) {
            return Ok(());
        }
        self.last_probe = Some(Instant::now());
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
