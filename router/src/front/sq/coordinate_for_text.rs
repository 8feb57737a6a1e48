//! `where`: calculates a coordinate from a text, with SQ's two algorithms. The result depends on
//! the text alone; nothing is stored or read.
//!
//! - `xor` (the default): parses the text as phext text and combines the coordinates of all scrolls
//!   of at least `limit` bytes (default 100), component by component, with exclusive or, starting
//!   from the origin.
//! - `checksum`: the 32 hex digits of the text's XXH3-128, as ASCII, are read as nine big-endian
//!   numbers of two bytes, from library to scroll; the rest is not used. A component is its number
//!   modulo 999. `limit` is only repeated in the response.
//!
//! A component that would be 0 becomes 1, so that the result is a valid coordinate. SQ responds
//! with 0 after `xor`.

use ranch_proto::Coordinate;
use ranch_proto::phext::{
    DELIMITERS, SCROLL_BYTES_MAX, checksum_hex, find_delimiter, is_delimiter,
};
use xxhash_rust::xxh3::xxh3_128;

use crate::forwarding::request::body::{self, BodyLimit};
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::body::Incoming;
use crate::http::response::{self, Response};
use crate::notes::scrolls;

/// Default of `limit`, in bytes.
const LIMIT: u64 = 100;

type Algorithm = fn(&[u8], u64) -> [u32; 9];

pub async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    body: Incoming,
) -> Result<Response, ApiError> {
    // `p` has no effect here, but an invalid one is refused.
    scrolls::phext(call.query)?;
    let given = |name| call.query.get(name).filter(|value| !value.is_empty());
    // As in SQ, anything but a number means the default.
    let limit = given("limit").and_then(|limit| limit.parse().ok()).unwrap_or(LIMIT);
    let (algorithm, calculate): (_, Algorithm) = match given("algo") {
        Some("checksum") => ("checksum", |text, _| by_checksum(text)),
        // As in SQ, an unknown algorithm means the default.
        _ => ("xor", by_xor),
    };
    let body_limit = BodyLimit::plain(SCROLL_BYTES_MAX as u64);
    let mut text = body::read(call, Some(caller), body, body_limit).await?.into_bytes();
    if text.is_empty() {
        text = call.query.get("s").unwrap_or_default().to_owned().into();
    }
    let calculated = call.app.budget.compute(caller.owner(), text.len(), move || {
        std::str::from_utf8(&text).map(|text| calculate(text.as_bytes(), limit))
    });
    let coordinate =
        calculated.await?.map_err(|error| ApiError::NotUtf8 { at: error.valid_up_to() })?;
    let coordinate = Coordinate::Numeric(coordinate.map(|component| component.max(1)));
    Ok(response::text(format!(
        "Calculated coordinate {coordinate} for input (algo={algorithm}, limit={limit})."
    )))
}

/// The exclusive or of the coordinates of all scrolls with at least `limit` bytes.
///
/// Parses phext text as libphext does: consecutive delimiters separate no scrolls, and if the text
/// ends with several delimiters, the last scroll is an empty one before them.
fn by_xor(text: &[u8], limit: u64) -> [u32; 9] {
    let mut composite = [1; 9];
    let mut at = [1; 9];
    let mut rest = text;
    loop {
        let begin = at;
        while let Some((delimiter, after)) = rest.split_first().filter(|(b, _)| is_delimiter(**b)) {
            step(&mut at, *delimiter);
            rest = after;
        }
        let length = find_delimiter(rest).unwrap_or(rest.len());
        let place = if length == 0 { begin } else { at };
        if length as u64 >= limit {
            composite.iter_mut().zip(place).for_each(|(sum, component)| *sum ^= component);
        }
        rest = &rest[length..];
        let Some((delimiter, after)) = rest.split_first() else { break };
        step(&mut at, *delimiter);
        rest = after;
        if rest.is_empty() {
            break;
        }
    }
    composite
}

/// Advances over one delimiter. The text is far too short for a component to overflow.
fn step(at: &mut [u32; 9], delimiter: u8) {
    if let Some(dimension) = DELIMITERS.iter().position(|known| *known == delimiter) {
        at[dimension] = at[dimension].saturating_add(1);
        at[dimension + 1..].fill(1);
    }
}

fn by_checksum(text: &[u8]) -> [u32; 9] {
    let digits = checksum_hex(xxh3_128(text)).into_bytes();
    let mut components = [0; 9];
    for (component, pair) in components.iter_mut().zip(digits.as_chunks().0) {
        *component = u32::from(u16::from_be_bytes(*pair)) % 999;
    }
    components
}

#[cfg(test)]
mod tests {
    use libphext::phext;

    use super::*;

    /// The result according to libphext's parser.
    fn expected(text: &str, limit: usize) -> [u32; 9] {
        let mut composite = [1; 9];
        for scroll in phext::phokenize(text) {
            if scroll.scroll.len() >= limit {
                let Coordinate::Numeric(at) = scroll.coord.to_string().parse().unwrap() else {
                    panic!("libphext makes numeric coordinates");
                };
                composite.iter_mut().zip(at).for_each(|(sum, component)| *sum ^= component);
            }
        }
        composite
    }

    #[test]
    fn xor_parses_texts_as_libphext_does() {
        for text in [
            "",
            "one",
            "one\u{17}two\u{17}three",
            "\u{17}\u{17}late",
            "a\u{17}",
            "a\u{17}\u{17}",
            "\u{1}",
            "\u{1}\u{1f}\u{1e}x\u{1d}\u{1c}\u{1a}yy\u{19}\u{18}\u{17}zzz",
            "grüße\u{18}\u{18}a\nb",
        ] {
            for limit in [0, 1, 2, 3, 100] {
                assert_eq!(
                    by_xor(text.as_bytes(), limit),
                    expected(text, limit as usize),
                    "{text:?} {limit}"
                );
            }
        }
    }

    #[test]
    fn checksum_components_come_from_the_digits() {
        // XXH3-128 of the empty text is 99aa06d3014798d86001c324468d497f; "99" is 0x3939, and so
        // on.
        let digits = b"99aa06d3014798d860";
        let numbers: Vec<u32> = digits
            .chunks(2)
            .map(|pair| (u32::from(pair[0]) * 256 + u32::from(pair[1])) % 999)
            .collect();
        assert_eq!(by_checksum(b"").to_vec(), numbers);
        assert_eq!(by_checksum(b"")[0], 663);
    }
}
