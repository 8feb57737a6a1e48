//! Compresses responses for clients that accept gzip. A response that gets no memory or thread for
//! this is sent as it is.
//!
//! `ETag` and `X-Ranch-Hash` describe the contents, whatever their coding, because released clients
//! accept gzip and read the revision from the tag. So ranges are never compressed.
//!
//! No compressed response may contain a credential, or the data of two tenants. See decision 078.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use bytes::Bytes;
use futures_util::stream::{self, Fuse, StreamExt};
use http::header::{
    ACCEPT_ENCODING, ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderName,
    HeaderValue, RANGE, VARY,
};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode, Version};
use ranch_compression::{Encoder, compress, looks_compressible};
use ranch_platform::shares::{Owner, Share};

use crate::forwarding::App;
use crate::forwarding::auth::audit;
use crate::http::connection::Peer;
use crate::http::loopback;
use crate::http::negotiate::{self, GZIP};
use crate::http::response::{BodyError, EVENTS, Pieces, Response, ResponseBody};

/// The length of a compressed body after decoding, if its sender knows that in advance.
pub const SIZE: HeaderName = HeaderName::from_static("x-ranch-size");
/// The body sizes that are compressed. A shorter body fits in one packet.
const SIZES: RangeInclusive<u64> = 1 << 10..=u64::MAX;
/// The same for a private address. Its link is probably fast, so small requests and large transfers
/// must not wait for the CPU. But it may also be a VPN or a tunnel, which the sizes between serve.
const PRIVATE_SIZES: RangeInclusive<u64> = (4 << 10) + 1..=8 << 20;
/// Bytes of a stream that are compressed together: at least, unless it ends, and at most.
const PIECE_BYTES_MIN: usize = 16 << 10;
const PIECE_BYTES_MAX: usize = 256 << 10;
/// Largest complete body that is compressed in one step, in bytes.
const WHOLE_BYTES_MAX: usize = 1 << 20;
/// How many times longer compressing takes than parsing, for `Budget::compute`.
const COST: usize = 4;

/// Whether to offer compressed requests (RFC 7694). Only a client that knows about codings gets the
/// offer, and only if there is a network on which it could save time.
pub fn is_offered(peer: Peer, request: &Parts) -> bool {
    (request.headers.contains_key(ACCEPT_ENCODING) || request.method == Method::OPTIONS)
        && !loopback::is_direct(peer, request)
}

/// Adds `Vary` if the coding depends on the request. Returns whether to call [`apply`].
pub fn negotiate(peer: Peer, request: &Parts, response: &mut Response) -> bool {
    // Small plain reads save the cost of `Vary`. Any client could use such a response.
    let sizes = if request.headers.contains_key(ACCEPT_ENCODING) { SIZES } else { PRIVATE_SIZES };
    let varies = response.status() == StatusCode::OK
        && length_of(response).is_none_or(|length| length >= *sizes.start())
        && response.headers().get(CONTENT_TYPE).is_none_or(|found| *found != EVENTS);
    // These must have the header if the 200 has it (RFC 9110, sections 15.3.7 and 15.4.5).
    if varies || matches!(response.status(), StatusCode::PARTIAL_CONTENT | StatusCode::NOT_MODIFIED)
    {
        response.headers_mut().append(VARY, HeaderValue::from_static("Accept-Encoding"));
    }
    varies
        && request.method != Method::HEAD
        && !request.headers.contains_key(RANGE)
        && negotiate::prefers_gzip(&request.headers)
        && !loopback::is_direct(peer, request)
}

/// Compresses a response where that pays. It must have no credentials, and only one tenant's data.
pub async fn apply(
    app: &App,
    owner: Owner,
    peer: Option<IpAddr>,
    request: &Parts,
    mut response: Response,
) -> Response {
    let client = audit::forwarded_for(&request.headers).or(peer);
    let sizes = if client.is_some_and(is_private) { PRIVATE_SIZES } else { SIZES };
    let (length, whole) = (length_of(&response), response.body().whole().cloned());
    if length.is_some_and(|length| !sizes.contains(&length))
        || whole.as_ref().is_some_and(|whole| !looks_compressible(whole))
    {
        return response;
    }
    if let Some(whole) = whole.clone().filter(|whole| whole.len() <= WHOLE_BYTES_MAX) {
        if let Some(packed) = compress_whole(app, owner, whole).await {
            *response.body_mut() = packed.into();
            mark(response.headers_mut(), length);
        }
        return response;
    }
    // In HTTP/1.0, only the length shows that a response is complete.
    let may_stream = length.is_none() || request.version > Version::HTTP_10;
    let memory = app.budget.compression.try_take(owner, 2 * PIECE_BYTES_MAX as u64);
    let Some(memory) = memory.filter(|_| may_stream) else { return response };
    let (mut head, body) = response.into_parts();
    let pieces = body.into_pieces().unwrap_or_else(|_| stream::empty().boxed()).fuse();
    let is_whole = whole.is_some();
    let mut source = Source { pieces, rest: whole.unwrap_or_default() };
    let first = source.gather().await;
    let pays = first.as_ref().is_ok_and(|first| {
        // A stream without a length has many scrolls, so its beginning says little about the rest.
        sizes.contains(&(first.len() as u64))
            && (is_whole || length.is_none() || looks_compressible(first))
    });
    let pieces = stream::iter([first, Ok(source.rest)]).chain(source.pieces).boxed();
    let pieces = if pays {
        mark(&mut head.headers, length);
        compress_stream(app.clone(), memory, pieces, *sizes.end())
    } else {
        pieces
    };
    Response::from_parts(head, ResponseBody::from(pieces))
}

fn length_of(response: &Response) -> Option<u64> {
    let announced = || response.headers().get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok();
    response.body().known_length().map(|length| length as u64).or_else(announced)
}

fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(it) => it.is_loopback() || it.is_private() || it.is_link_local(),
        IpAddr::V6(it) => it.is_loopback() || it.is_unique_local() || it.is_unicast_link_local(),
    }
}

fn mark(headers: &mut HeaderMap, length: Option<u64>) {
    headers.insert(CONTENT_ENCODING, GZIP);
    headers.extend(length.map(|length| (SIZE, HeaderValue::from(length))));
    headers.remove(CONTENT_LENGTH);
    // An offset in the compressed bytes is no valid start for a range.
    headers.remove(ACCEPT_RANGES);
}

async fn compress_whole(app: &App, owner: Owner, whole: Bytes) -> Option<Bytes> {
    let memory = app.budget.compression.try_take(owner, whole.len() as u64)?;
    let cost = COST * whole.len();
    let work = move || compress(&whole).map(|packed| memory.attach(packed.into()));
    app.budget.compute(owner, cost, work).await.ok().flatten()
}

/// Compresses the first `bytes_max` bytes, and only frames the others.
fn compress_stream(app: App, memory: Share, pieces: Pieces, bytes_max: u64) -> Pieces {
    let source = Source { pieces: pieces.fuse(), rest: Bytes::new() };
    let start = (app, memory, source, Encoder::default());
    Box::pin(stream::try_unfold(Some(start), move |state| async move {
        let Some((app, memory, mut source, encoder)) = state else { return Ok(None) };
        let piece = source.gather().await?;
        if piece.is_empty() {
            return Ok(Some((Bytes::from(encoder.finish()), None)));
        }
        let (cost, pays) = (COST * piece.len(), encoder.bytes() < bytes_max);
        let work = |compress| {
            let (mut encoder, piece) = (encoder.clone(), piece.clone());
            move || (encoder.encode(&piece, compress), encoder)
        };
        let done = if pays {
            app.budget.compute(memory.owner(), cost, work(true)).await.ok()
        } else {
            None
        };
        let (packed, encoder) = done.unwrap_or_else(work(false));
        let packed = packed.map_err(|error| BodyError { reason: error.to_string() })?;
        Ok::<_, BodyError>(Some((Bytes::from(packed), Some((app, memory, source, encoder)))))
    }))
}

/// Joins short pieces, which would compress badly, and splits long ones.
struct Source {
    pieces: Fuse<Pieces>,
    rest: Bytes,
}

impl Source {
    /// The next bytes; none at the end.
    async fn gather(&mut self) -> Result<Bytes, BodyError> {
        let mut gathered = Vec::new();
        while gathered.len() < PIECE_BYTES_MIN {
            if self.rest.is_empty() {
                // Even an empty slice may hold the memory share that the next piece waits for.
                self.rest = Bytes::new();
                let Some(piece) = self.pieces.next().await else { break };
                self.rest = piece?;
            }
            let length = self.rest.len().min(PIECE_BYTES_MAX - gathered.len());
            gathered.extend_from_slice(&self.rest.split_to(length));
        }
        Ok(gathered.into())
    }
}
