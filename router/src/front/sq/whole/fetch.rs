//! `fetch`: scrolls for a client that already has some of them. A text is sent only if the client
//! lacks it, or has a different version. A list omits files, as `seed` does.

use bytes::Bytes;
use futures_util::stream;
use http::Method;
use ranch_api::phext::KnownScroll;
use ranch_proto::phext::checksum_hex;
use ranch_proto::schema::{GetScroll, Scroll};
use ranch_proto::{Coordinate, hex};
use xxhash_rust::xxh3::xxh3_128;

use crate::forwarding::request::body::{self, BodyLimit};
use crate::forwarding::response::output::Output;
use crate::forwarding::response::streamed;
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::front::sq::error::SqError;
use crate::http::body::Incoming;
use crate::http::response::{self, JSON, Response};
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
    if *call.method != Method::POST {
        return respond_with_one(call, caller, &phext).await;
    }
    let body = body::read(call, Some(caller), body, LIMIT).await?;
    let parse = |body: Bytes| list(&body)?.into_iter().map(requested).collect();
    let (wanted, share): (Result<Vec<_>, ApiError>, _) = body.parse(call, parse).await?;
    let (wanted, source) = (wanted?, Source::new(call, caller)?.with_files().in_series());
    let mut response = streamed::respond(JSON, |mut body| async move {
        body.write("[");
        for wanted in wanted.chunks(SCROLLS_AT_ONCE) {
            let addresses: Vec<_> =
                wanted.iter().map(|it| address(&phext, &it.coordinate)).collect();
            let (scrolls, applied) = source.many(&addresses, BYTES_AT_ONCE).await?;
            body.applied = body.applied.or(applied);
            for (wanted, scroll) in wanted.iter().zip(scrolls) {
                let scroll = wanted.complete(&source, &phext, scroll).await?;
                if !scroll.as_ref().is_some_and(Scroll::is_file) {
                    wanted.write(scroll, body.element())?;
                }
                body.send_if_full().await;
            }
        }
        body.write("]");
        body.send().await;
        Ok(())
    })
    .await?;
    response.body_mut().hold(share);
    Ok(response)
}

async fn respond_with_one(
    call: &Call<'_>,
    caller: &Caller,
    phext: &str,
) -> Result<Response, ApiError> {
    let wanted = requested(single(call).ok_or_else(nothing)?)?;
    let source = Source::new(call, caller)?.with_files().in_series();
    let (mut scrolls, applied) =
        source.many(&[address(phext, &wanted.coordinate)], BYTES_AT_ONCE).await?;
    let scroll = wanted.complete(&source, phext, scrolls.pop().flatten()).await?;
    if scroll.as_ref().is_some_and(Scroll::is_file) {
        return Err(ApiError::IsFile);
    }
    let mut out = Output::default();
    wanted.write(scroll, &mut out)?;
    let mut response = response::pieces(JSON, out.followed_by(stream::empty()));
    response::mark_stale(&mut response, applied);
    Ok(response)
}

pub(super) fn address(phext: &str, coordinate: &Coordinate) -> GetScroll {
    GetScroll { phext: phext.to_owned(), coordinate: coordinate.to_key().into() }
}

fn requested(scroll: KnownScroll) -> Result<RequestedScroll, ApiError> {
    let KnownScroll { coordinate, hash, has_content } = scroll;
    let known = hash.filter(|_| has_content).map(|hash| hash.trim().to_ascii_lowercase());
    Ok(RequestedScroll { coordinate: Coordinate::parse(&coordinate)?, known })
}

fn nothing() -> ApiError {
    SqError::BadQuery { reason: "fetch needs the coordinate of a scroll".to_owned() }.into()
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

impl RequestedScroll {
    /// Reads the rest of a large text, unless the client has it. The scroll may change meanwhile.
    async fn complete(
        &self,
        source: &Source,
        phext: &str,
        scroll: Option<Scroll>,
    ) -> Result<Option<Scroll>, ForwardError> {
        let is_known = self.known.is_some() && hash_of(scroll.as_ref()) == self.known;
        match scroll {
            Some(scroll) if scroll.parts > 0 && !is_known && !scroll.is_file() => {
                source.whole(phext, scroll).await
            }
            scroll => Ok(scroll),
        }
    }

    fn write(&self, scroll: Option<Scroll>, out: &mut Output) -> Result<(), ForwardError> {
        let hash = hash_of(scroll.as_ref()).ok_or(ForwardError::InvalidReply)?;
        let is_unchanged = self.known.as_ref() == Some(&hash);
        let coordinate = serde_json::Value::from(self.coordinate.to_string());
        let start =
            format!(r#"{{"coordinate":{coordinate},"hash":"{hash}","unchanged":{is_unchanged}"#);
        out.extend_from_slice(start.as_bytes());
        if !is_unchanged {
            out.extend_from_slice(br#","scroll":"#);
            out.json_string(scroll.and_then(|scroll| scroll.text).as_ref())?;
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
