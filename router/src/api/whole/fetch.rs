//! `fetch`: scrolls for a client that already has some of them. A text is sent only if the client
//! lacks it, or has another one.

use std::collections::VecDeque;

use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::stream;
use http::Method;
use ranch_proto::phext::checksum_hex;
use ranch_proto::schema::{GetScroll, Scroll};
use ranch_proto::{Coordinate, Shards, hex};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::api::source::Source;
use crate::api::whole::text::PIECE_BYTES;
use crate::api::{Call, scrolls};
use crate::auth::Caller;
use crate::error::ApiError;
use crate::forward::ForwardError;
use crate::http::body::{self, Incoming};
use crate::http::response::{self, JSON, Response};
use crate::large::Share;

/// Maximum bytes of a list, and maximum scrolls in it.
const LIST_BYTES_MAX: u64 = 16 << 20;
const SCROLLS_MAX: usize = 100_000;
/// Scrolls that are read at once.
const SCROLLS_AT_ONCE: usize = 16;

/// A scroll in the list of a client.
#[derive(Deserialize)]
struct RequestItem {
    coordinate: String,
    /// Checksum of the text that the client has.
    hash: Option<String>,
    #[serde(default)]
    has_content: bool,
}

/// A scroll that the client asks for.
struct RequestedScroll {
    coordinate: Coordinate,
    /// Checksum of the client's text, if it has one.
    known: Option<String>,
}

#[derive(Serialize)]
struct ResponseItem<'a> {
    coordinate: String,
    hash: String,
    unchanged: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    scroll: Option<&'a str>,
}

/// GET asks for one scroll and gets an object, POST for a list and gets an array.
pub async fn respond<S: Shards>(
    call: &Call<'_, S>,
    caller: &Caller,
    phext: String,
    body: Incoming,
) -> Result<Response, ApiError> {
    let exact_paths = scrolls::has_exact_paths(call);
    let is_list = *call.method == Method::POST;
    let listed =
        if is_list { list(call, body).await? } else { vec![single(call).ok_or_else(nothing)?] };
    let wanted = listed.into_iter().map(|RequestItem { coordinate, hash, has_content }| {
        let coordinate = scrolls::stored(Coordinate::parse(&coordinate)?, exact_paths)?;
        let known = hash.filter(|_| has_content).map(|hash| hash.trim().to_ascii_lowercase());
        Ok(RequestedScroll { coordinate, known })
    });
    let wanted: Vec<RequestedScroll> = wanted.collect::<Result<_, ApiError>>()?;
    let mut fetch = Fetch {
        source: Source::new(call, caller)?,
        phext,
        wanted: wanted.into_iter(),
        read: VecDeque::new(),
        next_separator: if is_list { "[" } else { "" },
        end: if is_list { "]" } else { "" },
        share: None,
        applied: None,
    };
    // The first chunk is made before the status is decided.
    let first = fetch.next().await?;
    let applied = fetch.applied;
    let pieces = stream::try_unfold((first, fetch), |(first, mut fetch)| async move {
        let piece = if first.is_some() { first } else { fetch.next().await? };
        Ok(piece.map(|piece| (piece, (None, fetch))))
    });
    let mut response = response::pieces(JSON, Box::pin(pieces));
    scrolls::mark_stale(&mut response, applied);
    Ok(response)
}

fn nothing() -> ApiError {
    ApiError::BadQuery { reason: "fetch needs the coordinate of a scroll".to_owned() }
}

fn single<S>(call: &Call<'_, S>) -> Option<RequestItem> {
    let given = |name| call.query.get(name).map(str::trim).filter(|value| !value.is_empty());
    let has_content =
        given("has").is_some_and(|has| has == "1" || has.eq_ignore_ascii_case("true"));
    let hash = given("h").map(str::to_owned);
    Some(RequestItem { coordinate: given("c")?.to_owned(), hash, has_content })
}

async fn list<S: Shards>(call: &Call<'_, S>, body: Incoming) -> Result<Vec<RequestItem>, ApiError> {
    let body = body::read(body, LIST_BYTES_MAX, call.app.options.body_timeout).await?;
    let listed: Vec<RequestItem> = serde_json::from_slice(&body)
        .map_err(|error| ApiError::BadJson { detail: error.to_string() })?;
    match listed.len() {
        0 => Err(nothing()),
        length if length > SCROLLS_MAX => Err(ApiError::TooManyOps { limit: SCROLLS_MAX }),
        _ => Ok(listed),
    }
}

/// A response that is being sent.
struct Fetch<S> {
    source: Source<S>,
    phext: String,
    /// Scrolls that have not been read.
    wanted: std::vec::IntoIter<RequestedScroll>,
    /// Scrolls that have been read, large ones without the rest of their text.
    read: VecDeque<(RequestedScroll, Option<Scroll>)>,
    /// What precedes the next scroll.
    next_separator: &'static str,
    /// What ends the response; empty once it is sent.
    end: &'static str,
    /// Memory for a large text of the previous chunk, which has been sent when the next is
    /// requested.
    share: Option<Share>,
    /// Applied index of the first of several stale reads.
    applied: Option<u64>,
}

impl<S: Shards> Fetch<S> {
    /// The next chunk; `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, ForwardError> {
        self.share = None;
        let mut out = Vec::new();
        while out.len() < PIECE_BYTES && self.share.is_none() {
            if self.read.is_empty() {
                self.read_more().await?;
            }
            let Some((wanted, scroll)) = self.read.pop_front() else {
                out.extend_from_slice(std::mem::take(&mut self.end).as_bytes());
                break;
            };
            out.extend_from_slice(self.next_separator.as_bytes());
            self.next_separator = ",";
            self.write(&wanted, scroll, &mut out).await?;
        }
        Ok((!out.is_empty()).then(|| out.into()))
    }

    async fn read_more(&mut self) -> Result<(), ForwardError> {
        let next: Vec<_> = self.wanted.by_ref().take(SCROLLS_AT_ONCE).collect();
        let reads = next.iter().map(|wanted| {
            let phext = self.phext.clone();
            let get = GetScroll { phext, coordinate: wanted.coordinate.to_key().into() };
            self.source.scroll(get)
        });
        let scrolls = try_join_all(reads).await?;
        for (wanted, (scroll, applied)) in next.into_iter().zip(scrolls) {
            self.applied = self.applied.or(applied);
            self.read.push_back((wanted, scroll));
        }
        Ok(())
    }

    async fn write(
        &mut self,
        wanted: &RequestedScroll,
        scroll: Option<Scroll>,
        out: &mut Vec<u8>,
    ) -> Result<(), ForwardError> {
        let coordinate = wanted.coordinate.to_string();
        let is_known = |hash: &Option<String>| hash.is_some() && *hash == wanted.known;
        let is_unchanged = is_known(&hash_of(scroll.as_ref()));
        let mut whole = scroll;
        if let Some(scroll) = whole.take_if(|scroll| scroll.parts > 0 && !is_unchanged) {
            let complete = self.source.whole(&self.phext, scroll).await?;
            whole = complete.map(|complete| {
                self.share = complete.share;
                complete.scroll
            });
        }
        // A large scroll may have changed before its last part was read.
        let hash = hash_of(whole.as_ref());
        let unchanged = is_known(&hash);
        let text = whole.as_ref().and_then(|scroll| scroll.text.as_deref()).unwrap_or_default();
        let text = (!unchanged).then(|| std::str::from_utf8(text)).transpose();
        let scroll = text.map_err(|_| ForwardError::InvalidReply)?;
        let hash = hash.ok_or(ForwardError::InvalidReply)?;
        let item = ResponseItem { coordinate, hash, unchanged, scroll };
        serde_json::to_writer(out, &item).map_err(|_| ForwardError::InvalidReply)
    }
}

/// The checksum of a text; `None` if the shard stores none and parts of the text are still to be
/// read. No scroll counts as an empty one.
fn hash_of(scroll: Option<&Scroll>) -> Option<String> {
    let computed = |text: &[u8]| checksum_hex(xxh3_128(text));
    match scroll {
        None => Some(computed(b"")),
        Some(scroll) if !scroll.hash.is_empty() => Some(hex::encode(&scroll.hash)),
        Some(scroll) => scroll.text.as_deref().filter(|_| scroll.parts == 0).map(computed),
    }
}
