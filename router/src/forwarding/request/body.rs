//! Reads request bodies within limits of size, time and memory. The limits apply to the decoded
//! bytes of a compressed body.

mod gzip;

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use http_body::Body;
use http_body_util::BodyExt;
use ranch_platform::shares::{Owner, Share};

use self::gzip::Gzip;
use crate::forwarding::accounting::call_accounting;
use crate::forwarding::request::body_hash;
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::SMALL_BYTES;
use crate::http::body::Incoming;
use crate::http::stalls::Client;

/// Minimum average rate of a body after the first timeout, in bytes per second.
const RATE_MIN: u64 = 1024;

/// Assumed length of a body without `Content-Length` until more has arrived, in bytes.
const ASSUMED_BYTES: u64 = 1 << 20;

/// Factor by which the buffer of a body grows. So a client holds at most this multiple of the bytes
/// that it has sent.
const GROWTH_FACTOR: u64 = 4;

/// Maximum size of a buffer that grows on a thread which serves connections, in bytes.
const COPIED_INLINE_BYTES_MAX: usize = 1 << 20;

/// The size that an endpoint allows for its body, and the memory that it needs.
#[derive(Clone, Copy)]
pub struct BodyLimit {
    pub bytes: u64,
    /// Maximum memory of a body of this length together with its parsed form.
    pub memory: fn(u64) -> u64,
}

impl BodyLimit {
    /// For a body that is not parsed into other data.
    pub const fn plain(bytes: u64) -> Self {
        Self { bytes, memory: |length| length }
    }
}

/// A complete body.
pub struct Received {
    pub bytes: Bytes,
    /// The memory of the body and of its parsed form.
    pub share: Share,
}

impl Received {
    /// Converts the body to bytes that hold the memory share until they are dropped.
    pub fn into_bytes(self) -> Bytes {
        if self.bytes.len() as u64 <= SMALL_BYTES {
            self.bytes
        } else {
            self.share.attach(self.bytes)
        }
    }

    /// Parses the body, on another thread if it is large. Also returns the memory share of the
    /// result.
    pub async fn parse<T: Send + 'static>(
        self,
        call: &Call<'_>,
        parse: impl FnOnce(Bytes) -> T + Send + 'static,
    ) -> Result<(T, Share), ApiError> {
        let Self { bytes, share } = self;
        let (owner, length) = (share.owner(), bytes.len());
        Ok(call.app.budget.compute(owner, length, move || (parse(bytes), share)).await?)
    }
}

/// Reads a whole body. `caller` is `None` for an administrator. Reserves memory as the bytes
/// arrive. A body that arrives in one piece, as most do, is not copied.
///
/// # Errors
/// [`ApiError::BodyTooLarge`] as soon as too many bytes are announced or arrive,
/// [`ApiError::SlowBody`] if no byte arrives in time or the average rate is below [`RATE_MIN`],
/// [`ApiError::BrokenBody`] if the client stops in the middle, [`ApiError::BodyHash`] if the body
/// was damaged. A large body is also rejected if the tenant is over its limits on calls, or if its
/// share of the memory does not become free.
pub async fn read(
    call: &Call<'_>,
    caller: Option<&Caller>,
    body: Incoming,
    BodyLimit { bytes: limit, memory }: BodyLimit,
) -> Result<Received, ApiError> {
    let (app, announced) = (call.app, body.size_hint());
    let mut share = app.budget.empty_text(caller.map_or(Owner::Admin, Caller::owner));
    if announced.lower() > limit {
        return Err(ApiError::BodyTooLarge { limit });
    }
    let wait_max = app.options.body_timeout;
    let mut started = Instant::now();
    let (mut first, mut all) = (Bytes::new(), Vec::new());
    let mut body = Contents::new(call, share.owner(), body);
    while let Some(data) = body.next(wait_max).await? {
        let received = (first.len() + all.len() + data.len()) as u64;
        check_progress(received, limit, started.elapsed().saturating_sub(wait_max))?;
        let assumed = if received <= ASSUMED_BYTES { ASSUMED_BYTES.min(limit) } else { limit };
        let expected = announced.exact().unwrap_or(assumed);
        let capacity = capacity(received, expected);
        if memory(capacity) > SMALL_BYTES {
            let paused = Instant::now();
            if let Some(caller) = caller.filter(|caller| caller.limited && received > SMALL_BYTES) {
                Box::pin(call_accounting::check_limits(app, caller)).await?;
            }
            Box::pin(app.budget.grow(&mut share, memory(capacity), memory(expected))).await?;
            // This wait is not the client's fault.
            started += paused.elapsed();
        }
        if first.is_empty() && all.is_empty() {
            first = data;
            continue;
        }
        if all.capacity() < capacity as usize {
            let (length, more) = (all.len(), capacity as usize - all.len());
            let grow = move || {
                all.reserve_exact(more);
                all
            };
            // Growing can copy the whole buffer.
            let copied = if length > COPIED_INLINE_BYTES_MAX { length } else { 0 };
            all = app.budget.compute(share.owner(), copied, grow).await?;
        }
        all.extend_from_slice(&std::mem::take(&mut first));
        all.extend_from_slice(&data);
    }
    let received = Received { bytes: if all.is_empty() { first } else { all.into() }, share };
    body_hash::check(call, &received).await?;
    Ok(received)
}

/// The pieces of a body as they arrive, for a caller that reserves their memory. The stream fails
/// as [`read`] does if the body is too large, too slow or broken.
pub fn pieces(
    call: &Call<'_>,
    caller: &Caller,
    body: Incoming,
    limit: u64,
) -> BoxStream<'static, Result<Bytes, ApiError>> {
    let (wait_max, started) = (call.app.options.body_timeout, Instant::now());
    let next = move |(mut body, received): (Contents, u64)| async move {
        let Some(data) = body.next(wait_max).await? else { return Ok(None) };
        let received = received + data.len() as u64;
        check_progress(received, limit, started.elapsed().saturating_sub(wait_max))?;
        Ok::<_, ApiError>(Some((data, (body, received))))
    };
    stream::try_unfold((Contents::new(call, caller.owner(), body), 0), next).boxed()
}

/// Refuses a body that is not empty. `expected` completes the sentence "body must be".
pub async fn refuse(
    call: &Call<'_>,
    caller: &Caller,
    body: Incoming,
    expected: &'static str,
) -> Result<(), ApiError> {
    match read(call, Some(caller), body, BodyLimit::plain(0)).await {
        Err(ApiError::BodyTooLarge { .. }) => {
            Err(ApiError::BadParameter { field: "body", expected })
        }
        outcome => outcome.map(drop),
    }
}

/// A body without its content coding.
struct Contents {
    body: Incoming,
    gzip: Option<Box<Gzip>>,
    /// Absent for a small body, which holds no share.
    client: Option<Arc<Client>>,
}

impl Contents {
    fn new(call: &Call<'_>, owner: Owner, body: Incoming) -> Self {
        let is_large = body.size_hint().exact().is_none_or(|length| length > SMALL_BYTES);
        let client =
            is_large.then(|| call.app.budget.stalls.add(owner, Arc::default(), Arc::default()));
        Self { gzip: body.is_gzip().then(|| Box::new(Gzip::new(call.app, owner))), body, client }
    }

    /// The next bytes, which may be empty; `None` at the end.
    async fn next(&mut self, wait_max: Duration) -> Result<Option<Bytes>, ApiError> {
        let Self { body, gzip, client } = self;
        let data = pin!(async {
            let Some(gzip) = gzip else { return next_data(body, wait_max).await };
            Box::pin(gzip.next(body, wait_max)).await
        });
        let Some(client) = client else { return data.await };
        let _waiting = client.wait();
        tokio::select! {
            biased;
            data = data => data,
            () = client.ended() => Err(ApiError::SlowBody),
        }
    }
}

/// The next bytes of a body; `None` at its end.
async fn next_data(body: &mut Incoming, wait_max: Duration) -> Result<Option<Bytes>, ApiError> {
    while !body.is_end_stream() {
        let frame = tokio::time::timeout(wait_max, body.frame());
        let Some(frame) = frame.await.map_err(|_| ApiError::SlowBody)? else { break };
        if let Ok(data) = frame.map_err(|_| ApiError::BrokenBody)?.into_data() {
            if data.len() as u64 > SMALL_BYTES {
                // A worker that always finds more of a body would rarely poll other connections.
                // This task cannot yield by itself, because taking a piece has woken it again.
                let _ = tokio::spawn(tokio::task::yield_now()).await;
            }
            return Ok(Some(data));
        }
    }
    if body.is_cut_off() { Err(ApiError::BrokenBody) } else { Ok(None) }
}

/// Checks the bytes that have arrived. `overtime` is the time since the first timeout.
fn check_progress(received: u64, limit: u64, overtime: Duration) -> Result<(), ApiError> {
    if received > limit {
        return Err(ApiError::BodyTooLarge { limit });
    }
    if overtime > Duration::from_secs(received / RATE_MIN) {
        return Err(ApiError::SlowBody);
    }
    Ok(())
}

/// The size of a buffer for `received` bytes, in steps that end exactly at the `expected` length.
fn capacity(received: u64, expected: u64) -> u64 {
    let mut capacity = expected;
    while capacity / GROWTH_FACTOR >= received.max(1) {
        capacity /= GROWTH_FACTOR;
    }
    capacity
}
