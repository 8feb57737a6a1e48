//! Sends one attempt of a request and reads its response, for as long as its router is alive.
//!
//! An attempt moves to another router by itself only if that cannot apply a change twice. All other
//! repetitions are left to [`Attempts`](crate::Attempts), which tracks unknown outcomes.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, AUTHORIZATION};
use http::response::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::{Frame, Incoming};
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use ranch_compression::Decoder;
use ranch_platform::host;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::routers::{Probe, Route};
use crate::silence::{Traffic, with_buffers};
use crate::timing::Outgoing;
use crate::{Call, ClientError, Http, compression, root_cause};

/// The part of the idle timeout after which a silence is reported.
const NOTICE_DIVISOR: u32 = 4;
/// Silence after which a request has its router checked.
const SUSPICIOUS: Duration = Duration::from_millis(300);
/// The same for watches and long polls, and the longest time between two checks.
const SUSPICIOUS_IF_HELD: Duration = Duration::from_secs(3);
/// The reason in the error of a request whose router was replaced.
const REPLACED: &str = "the router is silent, or cut off from its cluster";
/// The reason in the error of a retry that was not sent.
const TOO_LATE: &str = "this process was suspended, and it is too late to repeat the request";

/// A decoded response body, which [`Http::piece`] reads.
pub struct Body {
    incoming: Incoming,
    decoder: Option<Box<Decoder>>,
    route: Arc<Route>,
    /// See [`Call::tenant`].
    tenant: Option<Arc<str>>,
}

impl std::fmt::Debug for Body {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a body from {}", self.route.base)
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        let Self { incoming, decoder, .. } = self.get_mut();
        let mut poll = || {
            hyper::body::Body::poll_frame(Pin::new(&mut *incoming), cx).map_err(io::Error::other)
        };
        let Some(decoder) = decoder else { return poll() };
        loop {
            if decoder.needs_input() {
                let Some(frame) = ready!(poll()) else {
                    return Poll::Ready(decoder.finish().err().map(io::Error::other).map(Err));
                };
                decoder.feed(frame?.into_data().unwrap_or_default());
            }
            let data = decoder.step().map_err(io::Error::other)?;
            if !data.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(data.into()))));
            }
        }
    }
}

impl Http {
    /// Tries each route at most once.
    pub(crate) async fn exchange(
        &self,
        call: &Call,
        idle_timeout: Duration,
    ) -> Result<Response<Body>, ClientError> {
        self.routers().resolve().await;
        let mut route = self.routers().routes().swap_remove(0);
        let (mut tried, mut untrusted) = (Vec::new(), None);
        let error = loop {
            let error = match self.exchange_on(&route, call, idle_timeout).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            self.routers().leave(&route);
            match &error {
                ClientError::Untrusted { .. } => untrusted = Some(error.clone()),
                ClientError::Unreachable { .. } => {}
                ClientError::Broken { .. } if !call.changes => {}
                _ => return Err(error),
            }
            tried.push((route, error.clone()));
            let mut untried = self.routers().routes();
            untried.retain(|it| !tried.iter().any(|(route, _)| Arc::ptr_eq(route, it)));
            let Some(next) = untried.into_iter().next() else { break error };
            route = next;
        };
        // One bad certificate must not end the wait for a router that has worked before.
        // A login's routers count as having worked.
        let has_worked = |route: &Route| route.has_answered() || self.follower.is_some();
        tried.retain(|(route, error)| has_worked(route) && error.is_transient());
        let error = tried.pop().map(|(_, error)| error).or(untrusted).unwrap_or(error);
        if let (ClientError::Unreachable { .. }, Some(route)) =
            (&error, &self.routers().out_of_sandbox)
        {
            match self.exchange_on(route, call, idle_timeout).await {
                Err(ClientError::Unreachable { .. } | ClientError::Untrusted { .. }) => {}
                outcome => return outcome,
            }
        }
        Err(error)
    }

    /// Sends a call compressed if possible. Repeats it as it is after a refusal that its coding may
    /// have caused, which has changed nothing.
    async fn exchange_on(
        &self,
        route: &Arc<Route>,
        call: &Call,
        idle_timeout: Duration,
    ) -> Result<Response<Body>, ClientError> {
        self.admit(route, idle_timeout).await?;
        if self.compresses
            && let Some(packed) = compression::compressed(route, call).await
        {
            let response = self.send_on(route, &packed, idle_timeout).await?;
            if !matches!(
                response.status(),
                StatusCode::BAD_REQUEST | StatusCode::UNSUPPORTED_MEDIA_TYPE
            ) {
                return Ok(response);
            }
        }
        self.send_on(route, call, idle_timeout).await
    }

    pub(crate) async fn send_on(
        &self,
        route: &Arc<Route>,
        call: &Call,
        idle_timeout: Duration,
    ) -> Result<Response<Body>, ClientError> {
        let mut request = self.request(route, call)?;
        let (connection, started) = (capture_connection(&mut request), Instant::now());
        let is_connected = || connection.connection_metadata().is_some();
        let last_byte = || is_connected().then(|| Traffic::of(&connection, started).last);
        // It needs no waker, because it is polled before each step towards a connection.
        let too_late = poll_fn(|_| {
            if call.timing.is_too_late() && !is_connected() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        });
        let error = tokio::select! {
            biased;
            () = too_late => {
                host::reached("a retry is dropped after a hang of its client");
                route.broken(&call.what, TOO_LATE.to_owned())
            }
            response = route.send(request) => {
                let mut response = response.map_err(|error| route.error(&call.what, &error))?;
                response.extensions_mut().insert(Arc::clone(route));
                let (headers, route) = (response.headers_mut(), Arc::clone(route));
                route.negotiation.record(headers, call.body.len(), started.elapsed());
                let decoder = self.compresses.then(|| compression::decoder(headers)).flatten();
                let tenant = call.tenant().map(Arc::from);
                return Ok(response.map(|incoming| Body { incoming, decoder, route, tenant }));
            }
            limit = self.silence(route, &connection, idle_timeout) => {
                route.timed_out(&call.what, limit)
            }
            () = self.replacement(route, call.tenant(), last_byte) => if is_connected() {
                route.broken(&call.what, REPLACED.to_owned())
            } else {
                ClientError::Unreachable { url: route.base.clone(), reason: REPLACED.to_owned() }
            },
        };
        Traffic::abandon(&connection);
        Err(error)
    }

    fn request(&self, route: &Route, call: &Call) -> Result<Request<Outgoing>, ClientError> {
        let url = format!("{}{}", route.base, call.path);
        let mut request = Request::builder().method(&call.method).uri(&url);
        if let Some(key) = &self.authorization {
            request = request.header(AUTHORIZATION, key);
        }
        if self.compresses
            && let Some(coding) = compression::accepted(call)
        {
            request = request.header(ACCEPT_ENCODING, coding);
        }
        for (name, value) in &call.headers {
            request = request.header(*name, value.as_bytes());
        }
        if call.has_idempotency_key() {
            // After a refusal, the ranch stops the earlier attempts, however late they arrive.
            request = request.header("x-ranch-attempt", self.attempts.fetch_add(1, Relaxed) + 1);
        }
        let request = request.body(call.timing.body(call.body.clone()));
        request.map_err(|_| ClientError::Url { url, reason: "it is malformed" })
    }

    /// Waits as long as bytes move on a connection. Returns the limit that its silence has reached.
    async fn silence(
        &self,
        route: &Route,
        connection: &CaptureConnection,
        idle_timeout: Duration,
    ) -> Duration {
        let (started, mut is_reported) = (Instant::now(), false);
        loop {
            let traffic = Traffic::of(connection, started);
            let silence = traffic.last.elapsed();
            let allowed = with_buffers(idle_timeout, traffic.unanswered_bytes);
            let (notice, limit) = (self.hold + allowed / NOTICE_DIVISOR, self.hold + allowed);
            if silence >= limit {
                return limit;
            }
            if silence >= notice && !is_reported {
                self.notices.offer(&format!("waiting for a response from {}", route.base));
                is_reported = true;
            }
            sleep_until(traffic.last + if is_reported { limit } else { notice }).await;
        }
    }

    /// Returns once a route has been replaced while this request was silent. `last_byte` is `None`
    /// until the request has a connection.
    async fn replacement(
        &self,
        route: &Arc<Route>,
        tenant: Option<&str>,
        last_byte: impl Fn() -> Option<Instant>,
    ) {
        if self.follower.is_none() && !self.routers.may_fail_over() {
            return std::future::pending().await;
        }
        let suspicious = if self.hold.is_zero() { SUSPICIOUS } else { SUSPICIOUS_IF_HELD };
        sleep(SUSPICIOUS).await;
        loop {
            let last = last_byte();
            if let Some(last) = last.filter(|last| last.elapsed() < suspicious) {
                sleep_until(last + suspicious).await;
                continue;
            }
            if self.has_dropped(route) {
                return;
            }
            let silence = || last.map_or(Duration::ZERO, |last| last.elapsed());
            let probe = Probe {
                authorization: self.authorization.clone(),
                tenant: tenant.map(str::to_owned),
                // While silence is normal, large probes would only multiply a watch's idle traffic.
                is_large: silence() >= self.hold,
            };
            if self.routers().check(route, probe, last.is_some()).await && last_byte() == last {
                return;
            }
            sleep((silence() / 2).clamp(suspicious, SUSPICIOUS_IF_HELD)).await;
        }
    }

    /// Changes to a router that serves this client's key, if the current one does not. Returns
    /// whether it did.
    pub async fn leave_cut_off_router(&self) -> bool {
        let probe = Probe { authorization: self.authorization.clone(), ..Probe::default() };
        self.routers().may_fail_over()
            && self.routers().check(&self.routers().routes()[0], probe, true).await
    }

    /// Reads the next piece of a streamed body; `None` at its end.
    pub async fn piece(&self, body: &mut Body, what: &str) -> Result<Option<Bytes>, ClientError> {
        let (route, tenant) = (&Arc::clone(&body.route), body.tenant.clone());
        let (limit, started) = (self.hold + self.idle_timeout, Instant::now());
        let last_byte = move || Some(started);
        let error = loop {
            let frame = tokio::select! {
                biased;
                frame = timeout(limit, body.frame()) => frame,
                () = Box::pin(self.replacement(route, tenant.as_deref(), last_byte)) => {
                    break route.broken(what, REPLACED.to_owned());
                }
            };
            match frame {
                Ok(None) => return Ok(None),
                Ok(Some(Ok(frame))) => {
                    // Trailers are ignored.
                    if let Ok(data) = frame.into_data() {
                        return Ok(Some(data));
                    }
                }
                Ok(Some(Err(error))) => break route.broken(what, root_cause(&error)),
                Err(_) => break route.timed_out(what, limit),
            }
        };
        self.routers().leave(route);
        Err(error)
    }

    /// Leaves the router that has sent a response, if it is to blame for `error`. Returns whether
    /// the next attempt goes to another one.
    pub fn fail_over(&self, head: &Parts, error: &ClientError) -> bool {
        let blamed = head.extensions.get::<Arc<Route>>().filter(|_| error.blames_router());
        let Some(route) = blamed else { return false };
        self.routers().leave(route);
        self.routers().routes().len() > 1
    }
}
