//! Reads request bodies within limits of size and time, and handles the unread rest of a body,
//! because the next request on the connection follows it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;

use crate::error::ApiError;
use crate::large::{Budget, SMALL_BYTES, Share};

/// Minimum average rate of a body after the first timeout, in bytes per second.
const RATE_MIN: u64 = 1024;

/// Maximum unread bytes of a body that are discarded so that the connection can be reused.
const REST_MAX: u64 = 64 << 10;
/// Maximum wait for these bytes. Clients have usually sent them by the time they get a response.
const REST_TIME_MAX: Duration = Duration::from_millis(250);

/// A request body. If it is dropped before its end, its [`Rest`] gets what is unread.
pub struct Incoming {
    /// Present until this is dropped.
    body: Option<hyper::body::Incoming>,
    /// Set when nothing more arrives.
    end: Option<End>,
    rest: Arc<Mutex<Remainder>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Read,
    Broken,
}

/// The unread rest of a body, after the response.
pub struct Rest(Arc<Mutex<Remainder>>);

#[derive(Default)]
enum Remainder {
    #[default]
    Nothing,
    Unread(hyper::body::Incoming),
    /// The start of the next request cannot be determined.
    Broken,
}

impl Incoming {
    /// Wraps a body, and returns what will remain of it.
    pub fn new(body: hyper::body::Incoming) -> (Self, Rest) {
        let rest = Arc::default();
        let end = body.is_end_stream().then_some(End::Read);
        (Self { body: Some(body), end, rest: Arc::clone(&rest) }, Rest(rest))
    }
}

impl Body for Incoming {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = Pin::new(body).poll_frame(cx);
        match &frame {
            Poll::Ready(None) => self.end = self.end.or(Some(End::Read)),
            Poll::Ready(Some(Err(_))) => self.end = Some(End::Broken),
            _ => {}
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(SizeHint::default, Body::size_hint)
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        *self.rest.lock() = match self.end {
            Some(End::Broken) => Remainder::Broken,
            Some(End::Read) => Remainder::Nothing,
            None if self.is_end_stream() => Remainder::Nothing,
            None => self.body.take().map_or(Remainder::Nothing, Remainder::Unread),
        };
    }
}

impl Rest {
    /// Whether the next request on this connection can be read. If `may`, discards a short rest of
    /// the body.
    pub async fn discard(self, may: bool) -> bool {
        let left = std::mem::take(&mut *self.0.lock());
        let mut body = match left {
            Remainder::Nothing => return true,
            Remainder::Unread(body) if may && body.size_hint().lower() <= REST_MAX => body,
            Remainder::Unread(_) | Remainder::Broken => return false,
        };
        let reading = async {
            let mut left = REST_MAX;
            while let Some(frame) = body.frame().await {
                let Ok(frame) = frame else { return false };
                let length = frame.data_ref().map_or(0, Bytes::len) as u64;
                let Some(still) = left.checked_sub(length) else { return false };
                left = still;
            }
            true
        };
        tokio::time::timeout(REST_TIME_MAX, reading).await.unwrap_or(false)
    }
}

/// Reads a whole body, as [`read`] does, and takes memory from `budget` if it is large.
///
/// # Errors
/// As [`read`]; [`ForwardError::Overloaded`](crate::forward::ForwardError) without memory.
pub async fn read_large(
    body: Incoming,
    limit: u64,
    wait_max: Duration,
    budget: &Budget,
) -> Result<(Bytes, Option<Share>), ApiError> {
    collect(body, limit, wait_max, Some(budget)).await
}

/// Reads a whole body. If it arrives in one piece, as most do, it is not copied.
///
/// # Errors
/// [`ApiError::BodyTooLarge`] as soon as more than `limit` bytes are announced or arrive,
/// [`ApiError::SlowBody`] if no byte arrives for `wait_max` or the average rate is below
/// [`RATE_MIN`], [`ApiError::BrokenBody`] if the client stops in the middle.
pub async fn read(body: Incoming, limit: u64, wait_max: Duration) -> Result<Bytes, ApiError> {
    Ok(collect(body, limit, wait_max, None).await?.0)
}

/// Reads a body. With a budget, a large one takes memory from it.
async fn collect(
    mut body: Incoming,
    limit: u64,
    wait_max: Duration,
    budget: Option<&Budget>,
) -> Result<(Bytes, Option<Share>), ApiError> {
    if body.is_end_stream() {
        return Ok((Bytes::new(), None));
    }
    let announced = body.size_hint();
    if announced.lower() > limit {
        return Err(ApiError::BodyTooLarge { limit });
    }
    let expected = announced.exact().unwrap_or(limit);
    let mut share = None;
    if announced.lower() > SMALL_BYTES
        && let Some(budget) = budget
    {
        share = Some(budget.take(expected).await?);
    }
    let started = Instant::now();
    let mut first = Bytes::new();
    let mut all = BytesMut::new();
    loop {
        let frame = tokio::time::timeout(wait_max, body.frame());
        let Some(frame) = frame.await.map_err(|_| ApiError::SlowBody)? else { break };
        let Ok(data) = frame.map_err(|_| ApiError::BrokenBody)?.into_data() else { continue };
        let received = (first.len() + all.len() + data.len()) as u64;
        if received > limit {
            return Err(ApiError::BodyTooLarge { limit });
        }
        if started.elapsed() > wait_max + Duration::from_secs(received / RATE_MIN) {
            return Err(ApiError::SlowBody);
        }
        if received > SMALL_BYTES
            && share.is_none()
            && let Some(budget) = budget
        {
            share = Some(budget.take(expected).await?);
        }
        if first.is_empty() && all.is_empty() {
            first = data;
            continue;
        }
        if all.is_empty() {
            let expected = announced.exact().unwrap_or(received);
            all.reserve(expected.min(limit) as usize);
            all.extend_from_slice(&std::mem::take(&mut first));
        }
        all.extend_from_slice(&data);
    }
    Ok((if all.is_empty() { first } else { all.freeze() }, share))
}
