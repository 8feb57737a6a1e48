//! `fetch`: scrolls for a client that already has some of them. A text is sent only if the client
//! lacks it, or has a different version. A list omits files, as `seed` does.

use std::collections::VecDeque;

use futures_util::stream;
use http::Method;
use ranch_api::phext::KnownScroll;
use ranch_proto::phext::checksum_hex;
use ranch_proto::schema::{GetScroll, Scroll};
use ranch_proto::{Coordinate, hex};
use xxhash_rust::xxh3::xxh3_128;

use crate::forwarding::request::body::{self, BodyLimit};
use crate::forwarding::response::output::Output;
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::http::body::Incoming;
use crate::http::response::{self, JSON, Response};
use crate::notes::phext_text::PIECE_BYTES;
use crate::notes::source::Source;

/// Parsed, a short name takes up to 32 times its length in memory.
const LIMIT: BodyLimit =
    BodyLimit { bytes: 16 << 20, memory: |length| 5 * length + (32 * length).min(48 << 20) };
/// Maximum scrolls in a list.
const SCROLLS_MAX: usize = 100_000;
/// Scrolls that are read at once.
pub(super) const SCROLLS_AT_ONCE: usize = 16;
/// Maximum bytes of their texts in one reply.
pub(super) const BYTES_AT_ONCE: u32 = 1 << 20;

/// A scroll that the client asks for.
struct RequestedScroll {
    coordinate: Coordinate,
    /// Checksum of the client's text, if it has one.
    known: Option<String>,
}

/// GET asks for one scroll and gets an object, POST for a list and gets an array.
pub async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    phext: String,
    body: Incoming,
) -> Result<Response, ApiError> {
    let is_list = *call.method == Method::POST;
    let (wanted, share) = if is_list {
        let body = body::read(call, Some(caller), body, LIMIT).await?;
        let (wanted, share) = body.parse(call, move |body| requested(list(&body)?)).await?;
        (wanted?, Some(share))
    } else {
        (requested(vec![single(call).ok_or_else(nothing)?])?, None)
    };
    let mut fetch = Fetch {
        source: Source::new(call, caller)?.with_files().in_series(),
        phext,
        wanted: wanted.into_iter(),
        read: VecDeque::new(),
        start: if is_list { "[" } else { "" },
        next_separator: "",
        end: if is_list { "]" } else { "" },
        applied: None,
    };
    // The first chunk is made before the status is decided.
    let first = fetch.next().await?.unwrap_or_default();
    if first.size() == 0 {
        return Err(ApiError::IsFile);
    }
    let applied = fetch.applied;
    let rest = stream::try_unfold(fetch, |mut fetch| async move {
        Ok(fetch.next().await?.map(|output| (output, fetch)))
    });
    let mut response = response::pieces(JSON, first.followed_by(rest));
    if let Some(share) = share {
        response.body_mut().hold(share);
    }
    response::mark_stale(&mut response, applied);
    Ok(response)
}

fn requested(listed: Vec<KnownScroll>) -> Result<Vec<RequestedScroll>, ApiError> {
    let wanted = listed.into_iter().map(|KnownScroll { coordinate, hash, has_content }| {
        let coordinate = Coordinate::parse(&coordinate)?;
        let known = hash.filter(|_| has_content).map(|hash| hash.trim().to_ascii_lowercase());
        Ok(RequestedScroll { coordinate, known })
    });
    wanted.collect()
}

fn nothing() -> ApiError {
    ApiError::BadQuery { reason: "fetch needs the coordinate of a scroll".to_owned() }
}

fn single(call: &Call<'_>) -> Option<KnownScroll> {
    let given = |name| call.query.get(name).map(str::trim).filter(|value| !value.is_empty());
    let has_content =
        given("has").is_some_and(|has| has == "1" || has.eq_ignore_ascii_case("true"));
    let hash = given("h").map(str::to_owned);
    Some(KnownScroll { coordinate: given("c")?.to_owned(), hash, has_content })
}

fn list(body: &[u8]) -> Result<Vec<KnownScroll>, ApiError> {
    let listed: Vec<KnownScroll> = serde_json::from_slice(body)
        .map_err(|error| ApiError::BadJson { detail: error.to_string() })?;
    match listed.len() {
        0 => Err(nothing()),
        length if length > SCROLLS_MAX => Err(ApiError::TooManyOps { limit: SCROLLS_MAX }),
        _ => Ok(listed),
    }
}

/// A response that is being sent.
struct Fetch {
    source: Source,
    phext: String,
    /// Scrolls that have not been read.
    wanted: std::vec::IntoIter<RequestedScroll>,
    /// Scrolls that have been read, large ones without the rest of their text.
    read: VecDeque<(RequestedScroll, Option<Scroll>)>,
    /// What begins the response; empty once it is sent.
    start: &'static str,
    /// What precedes the next scroll.
    next_separator: &'static str,
    /// What ends the response; empty once it is sent.
    end: &'static str,
    /// Applied index of the first of several stale reads.
    applied: Option<u64>,
}

impl Fetch {
    /// The next chunk; `None` at the end.
    async fn next(&mut self) -> Result<Option<Output>, ForwardError> {
        let mut out = Output::default();
        out.extend_from_slice(std::mem::take(&mut self.start).as_bytes());
        while out.size() < PIECE_BYTES {
            if self.read.is_empty() {
                self.read_more().await?;
            }
            let Some((wanted, scroll)) = self.read.pop_front() else {
                out.extend_from_slice(std::mem::take(&mut self.end).as_bytes());
                break;
            };
            self.write(&wanted, scroll, &mut out).await?;
        }
        Ok((out.size() > 0).then_some(out))
    }

    async fn read_more(&mut self) -> Result<(), ForwardError> {
        let next: Vec<_> = self.wanted.by_ref().take(SCROLLS_AT_ONCE).collect();
        if next.is_empty() {
            return Ok(());
        }
        let address = |wanted: &RequestedScroll| GetScroll {
            phext: self.phext.clone(),
            coordinate: wanted.coordinate.to_key().into(),
        };
        let addresses: Vec<_> = next.iter().map(address).collect();
        let (scrolls, applied) = self.source.many(&addresses, BYTES_AT_ONCE).await?;
        self.applied = self.applied.or(applied);
        self.read.extend(next.into_iter().zip(scrolls));
        Ok(())
    }

    async fn write(
        &mut self,
        wanted: &RequestedScroll,
        scroll: Option<Scroll>,
        out: &mut Output,
    ) -> Result<(), ForwardError> {
        let is_known = |hash: &Option<String>| hash.is_some() && *hash == wanted.known;
        let is_unchanged = is_known(&hash_of(scroll.as_ref()));
        let mut whole = scroll;
        if let Some(scroll) =
            whole.take_if(|scroll| scroll.parts > 0 && !is_unchanged && !scroll.is_file())
        {
            whole = self.source.whole(&self.phext, scroll).await?;
        }
        if whole.iter().any(Scroll::is_file) {
            return Ok(());
        }
        out.extend_from_slice(std::mem::replace(&mut self.next_separator, ",").as_bytes());
        // A large scroll may have changed before its last part was read.
        let hash = hash_of(whole.as_ref());
        let is_unchanged = is_known(&hash);
        let hash = hash.ok_or(ForwardError::InvalidReply)?;
        let coordinate = serde_json::Value::from(wanted.coordinate.to_string());
        let start =
            format!(r#"{{"coordinate":{coordinate},"hash":"{hash}","unchanged":{is_unchanged}"#);
        out.extend_from_slice(start.as_bytes());
        if !is_unchanged {
            out.extend_from_slice(br#","scroll":"#);
            out.json_string(whole.as_ref().and_then(|scroll| scroll.text.as_ref()))?;
        }
        out.push(b'}');
        Ok(())
    }
}

/// The checksum of a text; `None` if the shard stores none and parts of the text are still to be
/// read. A missing scroll counts as an empty text.
fn hash_of(scroll: Option<&Scroll>) -> Option<String> {
    let computed = |text: &[u8]| checksum_hex(xxh3_128(text));
    match scroll {
        None => Some(computed(b"")),
        Some(scroll) if !scroll.hash.is_empty() => Some(hex::encode(&scroll.hash)),
        Some(scroll) => scroll.text.as_deref().filter(|_| scroll.parts == 0).map(computed),
    }
}
