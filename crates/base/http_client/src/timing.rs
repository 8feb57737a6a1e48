//! Keeps a change from being sent again after the ranch may have forgotten its idempotency key.
//!
//! The process may hang at any point, so a long attempt does not show that bytes were moving. The
//! body of a request therefore records when it leaves.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use ranch_platform::host;
use ranch_proto::limit::Limit;
use tokio::time::Instant;

/// Time for which a ranch promises to recognize a repeated change.
const IDEMPOTENCY_WINDOW: Duration = Duration::from_mins(10);
/// Maximum bytes of a body that a connection takes at a time.
const PIECE_BYTES: usize = 64 << 10;

/// When the ranch can have applied a change.
#[derive(Clone, Default)]
pub struct Timing {
    /// The earliest time at which it may have applied an earlier attempt.
    applied_since: Option<Moment>,
    /// When the current attempt began, or its latest piece left. It cannot have been applied
    /// sooner.
    last_piece: Option<Arc<Mutex<Moment>>>,
}

impl Timing {
    /// For a change that continues what a request of this moment may have begun.
    pub(crate) fn applied_since(moment: Option<Moment>) -> Self {
        Self { applied_since: moment, last_piece: None }
    }

    pub(crate) fn begin_attempt(&mut self) {
        self.last_piece = Some(Arc::new(Mutex::new(Moment::now())));
    }

    /// Records that the current attempt may have been applied.
    pub(crate) fn record_unknown_outcome(&mut self) {
        self.applied_since = self.applied_since.or(self.last_piece.as_ref().map(|it| *it.lock()));
    }

    /// Whether another attempt could apply the change twice.
    pub(crate) fn is_too_late(&self) -> bool {
        self.applied_since.is_some_and(|since| since.elapsed() >= idempotency_window())
    }

    /// The body of the current attempt.
    pub(crate) fn body(&self, bytes: Bytes) -> Outgoing {
        Outgoing { rest: bytes, last_piece: self.last_piece.clone() }
    }
}

/// [`IDEMPOTENCY_WINDOW`], unless a simulation has shortened it.
fn idempotency_window() -> Duration {
    IDEMPOTENCY_WINDOW.min(Duration::from_millis(Limit::IdempotencyMs.of(u64::MAX) / 2))
}

/// A time on two clocks: the monotonic one stops while a laptop sleeps, and the wall clock can be
/// set back.
#[derive(Clone, Copy)]
pub(crate) struct Moment(Instant, Duration);

impl Moment {
    pub fn now() -> Self {
        Self(Instant::now(), host::unix_time())
    }

    fn elapsed(self) -> Duration {
        self.0.elapsed().max(host::unix_time().saturating_sub(self.1))
    }
}

/// The body of a request.
#[derive(Default)]
pub(crate) struct Outgoing {
    rest: Bytes,
    last_piece: Option<Arc<Mutex<Moment>>>,
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.rest.is_empty() {
            return Poll::Ready(None);
        }
        if let Some(last_piece) = &self.last_piece {
            *last_piece.lock() = Moment::now();
        }
        let length = self.rest.len().min(PIECE_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use tokio::time::{advance, pause, resume};

    use super::*;
    use crate::{Attempts, Call, Http, PATIENCE, test_server};

    const DONE: &str = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{\"done\":false}";

    async fn client() -> Http {
        test_server::start(vec![DONE]).await.with_patience(PATIENCE)
    }

    async fn hang() {
        pause();
        advance(IDEMPOTENCY_WINDOW).await;
        resume();
    }

    #[tokio::test]
    async fn a_change_is_not_repeated_after_a_hang_during_its_attempt() {
        let http = client().await;
        let mut attempts = Attempts::new(&http, &Call::post("/x", "asking").with_body("hay"));
        http.ask_once(attempts.call()).await.unwrap();
        hang().await;
        let error = attempts.retry(http.broken("asking", &std::fmt::Error)).await.unwrap_err();
        assert!(error.to_string().ends_with("may have been applied"), "{error}");
    }

    #[tokio::test]
    async fn a_retry_is_not_sent_after_a_hang_while_it_connects() {
        let http = client().await;
        let mut attempts = Attempts::new(&http, &Call::post("/x", "asking"));
        attempts.retry(http.broken("asking", &std::fmt::Error)).await.unwrap();
        let mut retry = http.send_within(attempts.call(), Duration::from_hours(1));
        assert!(futures_util::FutureExt::now_or_never(&mut retry).is_none());
        hang().await;
        assert!(retry.await.unwrap_err().to_string().contains("too late"));
    }

    #[test]
    fn the_wall_clock_counts_the_sleep_of_a_laptop() {
        let Moment(instant, unix_time) = Moment::now();
        let asleep = Moment(instant, unix_time.saturating_sub(IDEMPOTENCY_WINDOW));
        assert!(Timing::applied_since(Some(asleep)).is_too_late());
    }

    #[tokio::test]
    async fn a_long_upload_may_be_repeated() {
        let mut timing = Timing::default();
        timing.begin_attempt();
        let mut body = timing.body(vec![0; 2 * PIECE_BYTES].into());
        body.frame().await;
        hang().await;
        body.frame().await;
        timing.record_unknown_outcome();
        assert!(!timing.is_too_late());
    }
}
