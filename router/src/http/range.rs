//! Requests for a range of bytes (RFC 9110, section 14).

use std::ops::Range;

use http::header::{HeaderMap, HeaderValue, IF_RANGE, RANGE};

/// The bytes that a request asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Requested {
    All,
    Part(Range<u64>),
    /// A range that begins after the end.
    Unsatisfiable,
}

/// Evaluates `Range` and `If-Range` for contents with this length and entity tag. As the RFC
/// allows, several ranges and malformed ones are ignored. A date in `If-Range` never matches,
/// because a scroll can change twice within a second. Neither does a tag that a proxy has changed,
/// because the client's range may then refer to compressed bytes.
pub fn requested(headers: &HeaderMap, length: u64, etag: &HeaderValue) -> Requested {
    let is_current = headers.get_all(IF_RANGE).iter().all(|known| known == etag);
    let range = headers.get(RANGE).filter(|_| is_current).and_then(|it| it.to_str().ok());
    range.and_then(|range| parse(range, length)).unwrap_or(Requested::All)
}

fn parse(header: &str, length: u64) -> Option<Requested> {
    let (_, range) = header.split_once('=').filter(|it| it.0.eq_ignore_ascii_case("bytes"))?;
    let range = match range.trim().split_once('-')? {
        // An empty file satisfies a request for its end, but has no byte to name.
        ("", suffix) if length == 0 && number(suffix)? > 0 => return None,
        ("", suffix) => length.saturating_sub(number(suffix)?)..length,
        (first, "") => number(first)?..length,
        (first, last) if number(first)? <= number(last)? => {
            number(first)?..length.min(number(last)?.saturating_add(1))
        }
        _ => return None,
    };
    Some(if range.is_empty() { Requested::Unsatisfiable } else { Requested::Part(range) })
}

/// Parses digits. A number that overflows lies beyond the end of every scroll.
fn number(digits: &str) -> Option<u64> {
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| digits.parse().unwrap_or(u64::MAX))
}
