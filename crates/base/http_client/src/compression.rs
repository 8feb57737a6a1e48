//! Decides which bodies travel as gzip.
//!
//! A request is compressed only if the route's last response has offered that (RFC 7694).

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH};
use http::{HeaderMap, Method, Request};
use ranch_compression::{Decoder, compress, looks_compressible};
use ranch_platform::host;

use crate::Call;
use crate::routers::Route;
use crate::timing::Outgoing;

/// The decoded length of a compressed body.
const SIZE: &str = "x-ranch-size";
/// Largest body that is never compressed, in bytes.
const SMALL_BYTES: usize = 4 << 10;
/// Smallest body that is worth a round trip to ask for gzip, and shows a link's speed, in bytes.
const MEDIUM_BYTES: usize = 64 << 10;
/// Largest body that is compressed even on a fast link, in bytes.
const LARGE_BYTES: usize = 4 << 20;
/// Speed from which a link counts as fast, in bytes per second.
const FAST: f64 = 12.5e6;
/// Maximum wait for a router to say whether it accepts gzip.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// What a route's latest exchanges have shown.
#[derive(Default)]
pub struct Negotiation {
    accepts_gzip: AtomicBool,
    is_fast: AtomicBool,
}

impl Negotiation {
    pub fn record(&self, response: &HeaderMap, sent_bytes: usize, took: Duration) {
        let offer = response.get(ACCEPT_ENCODING);
        self.accepts_gzip.store(offer.is_some_and(|offer| offer == "gzip"), Relaxed);
        if sent_bytes >= MEDIUM_BYTES {
            self.is_fast.store(sent_bytes as f64 > FAST * took.as_secs_f64(), Relaxed);
        }
    }
}

/// The call with a compressed body, if that pays and the route accepts it.
pub async fn compressed(route: &Route, call: &Call) -> Option<Call> {
    let (known, body) = (&route.negotiation, call.body.clone());
    let admin_path = call.path.strip_prefix("/api/v2/admin/");
    let may_have_keys = admin_path.is_some_and(|path| !path.starts_with("restore/tenants/"));
    let is_bulk = body.len() > LARGE_BYTES && known.is_fast.load(Relaxed);
    if body.len() <= SMALL_BYTES || may_have_keys || is_bulk || !looks_compressible(&body) {
        return None;
    }
    if body.len() >= MEDIUM_BYTES && !route.has_answered() {
        let probe = Request::options(format!("{}/api/v2/version", route.base));
        let probe = route.send(probe.body(Outgoing::default()).ok()?);
        let response = tokio::time::timeout(PROBE_TIMEOUT, probe).await.ok()?.ok()?;
        known.record(response.headers(), 0, Duration::ZERO);
    }
    if !known.accepts_gzip.load(Relaxed) {
        return None;
    }
    let packed = host::spawn_blocking(move || compress(&body)).await.ok()??;
    let call = call.clone().with_header(SIZE, call.body.len().to_string());
    Some(call.with_header("content-encoding", "gzip").with_body(Bytes::from(packed)))
}

/// The `Accept-Encoding` to add to a call. A compressing proxy could remove the length from the
/// response to HEAD, or shift a range.
pub fn accepted(call: &Call) -> Option<&'static str> {
    let has = |wanted| call.headers.iter().any(|(name, _)| *name == wanted);
    let needs_plain = call.method == Method::HEAD || has("range");
    (!has("accept-encoding")).then_some(if needs_plain { "identity" } else { "gzip" })
}

/// The decoder for a compressed response. `Content-Length` becomes the decoded length, if known.
pub fn decoder(response: &mut HeaderMap) -> Option<Box<Decoder>> {
    response.get(CONTENT_ENCODING).filter(|it| it.as_bytes().eq_ignore_ascii_case(b"gzip"))?;
    response.remove(CONTENT_LENGTH);
    if let Some(size) = response.remove(SIZE) {
        response.insert(CONTENT_LENGTH, size);
    }
    Some(Box::default())
}
