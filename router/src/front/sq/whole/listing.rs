//! The list that a client sends to `delta`, with a line `COORDINATE: XXH3-128` for each scroll it
//! has, and its comparison with the stored scrolls. Both are in order.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ranch_platform::shares::Share;
use ranch_proto::Coordinate;

use crate::forwarding::request::body::{self, BodyLimit};
use crate::forwarding::{ApiError, Call, Caller};
use crate::front::sq::error::SqError;
use crate::http::SMALL_BYTES;
use crate::http::body::Incoming;

/// Maximum scrolls in a list. A list with complete checksums reaches its size limit first.
const ENTRIES_MAX: usize = 1_300_000;
/// Minimum bytes of a line with a coordinate and a checksum.
const LINE_BYTES_MIN: u64 = 20;
/// Memory of an entry while the list is sorted, in bytes.
const SORTED_ENTRY_BYTES: u64 = size_of::<ListEntry>() as u64 * 3 / 2;

/// The limit of a list for `delta`.
pub const LIMIT: BodyLimit = BodyLimit {
    bytes: 64 << 20,
    memory: |length| {
        length + (length / LINE_BYTES_MIN).min(ENTRIES_MAX as u64) * SORTED_ENTRY_BYTES
    },
};

/// Parses the list in a request: `in_query` if it is given, else the body, or `s` if the body is
/// empty, as in SQ. Returns the memory of the result, too.
///
/// # Errors
/// A body over its limit, or one that is not UTF-8.
pub async fn read<T: Send + 'static>(
    call: &Call<'_>,
    caller: &Caller,
    body: Incoming,
    in_query: Option<&str>,
    limit: BodyLimit,
    parse: impl FnOnce(&str) -> Result<T, ApiError> + Send + 'static,
) -> Result<(T, Share), ApiError> {
    let mut body = body::read(call, Some(caller), body, limit).await?;
    if let Some(text) = in_query.or_else(|| call.query.get("s").filter(|_| body.bytes.is_empty())) {
        let memory = (limit.memory)(text.len() as u64);
        if memory > SMALL_BYTES {
            call.app.budget.grow(&mut body.share, memory, memory).await?;
        }
        body.bytes = Bytes::from(text.to_owned());
    }
    let parse = |bytes: Bytes| {
        parse(std::str::from_utf8(&bytes).map_err(|_| ApiError::BadEncoding { what: "the body" })?)
    };
    let (parsed, share) = body.parse(call, parse).await?;
    Ok((parsed?, share))
}

/// A scroll in a client's list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ListEntry {
    coordinate: [u32; 9],
    /// `None` for an invalid checksum, which differs from that of every scroll.
    checksum: Option<[u8; 16]>,
}

/// A client's list, in order and without duplicates.
#[derive(Clone, Debug)]
pub struct Listing {
    scrolls: Arc<Vec<ListEntry>>,
}

impl Listing {
    /// Parses a list. As in SQ, lines without a coordinate or checksum are ignored, so their
    /// scrolls count as not listed. If a coordinate is listed twice, the last line counts. Named
    /// coordinates are ignored, because phext text cannot represent them.
    pub fn parse(text: &str) -> Result<Self, ApiError> {
        let mut scrolls = Vec::with_capacity(ENTRIES_MAX.min(text.len() / LINE_BYTES_MIN as usize));
        for (coordinate, checksum) in text.lines().filter_map(|line| line.split_once(':')) {
            let checksum = checksum.trim();
            if let Ok(Coordinate::Numeric(coordinate)) = Coordinate::parse(coordinate.trim())
                && !checksum.is_empty()
            {
                if scrolls.len() == ENTRIES_MAX {
                    return Err(SqError::ListTooLong { limit: ENTRIES_MAX }.into());
                }
                let checksum = checksum_of(checksum).map(u128::to_be_bytes);
                scrolls.push(ListEntry { coordinate, checksum });
            }
        }
        // The sort is stable, so the last line for a coordinate stays last.
        scrolls.sort_by_key(|listed| listed.coordinate);
        scrolls.dedup_by(|later, earlier| {
            let is_repeated = later.coordinate == earlier.coordinate;
            if is_repeated {
                *earlier = *later;
            }
            is_repeated
        });
        Ok(Self { scrolls: scrolls.into() })
    }

    pub fn memory_bytes(&self) -> u64 {
        size_of_val(self.scrolls.as_slice()) as u64
    }

    pub fn is_empty(&self) -> bool {
        self.scrolls.is_empty()
    }

    pub fn coordinate(&self, index: usize) -> [u32; 9] {
        self.scrolls[index].coordinate
    }
}

fn checksum_of(text: &str) -> Option<u128> {
    // from_str_radix would also accept a sign.
    let hex = text.len() <= 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    hex.then(|| u128::from_str_radix(text, 16).ok()).flatten()
}

/// Compares a list with the stored scrolls, in order.
#[derive(Clone, Debug)]
pub struct Comparison {
    listing: Listing,
    /// The first entry that has not been compared.
    at: usize,
}

impl Comparison {
    pub fn new(listing: Listing) -> Self {
        Self { listing, at: 0 }
    }

    /// Advances to the next stored scroll. Returns the entries before it, which have no scroll, and
    /// whether the scroll differs from its entry or has none.
    pub fn pass(&mut self, coordinate: [u32; 9], checksum: u128) -> (Range<usize>, bool) {
        let scrolls = &self.listing.scrolls;
        let start = self.at;
        while scrolls.get(self.at).is_some_and(|listed| listed.coordinate < coordinate) {
            self.at += 1;
        }
        let missing = start..self.at;
        match scrolls.get(self.at) {
            Some(listed) if listed.coordinate == coordinate => {
                self.at += 1;
                (missing, listed.checksum != Some(checksum.to_be_bytes()))
            }
            _ => (missing, true),
        }
    }

    /// The entries after the last stored scroll.
    pub fn rest(&mut self) -> Range<usize> {
        let start = std::mem::replace(&mut self.at, self.listing.scrolls.len());
        start..self.at
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const fn at(scroll: u32) -> [u32; 9] {
        [1, 1, 1, 1, 1, 1, 1, 1, scroll]
    }

    #[test]
    fn sorts_a_list_and_keeps_the_last_of_equal_coordinates() {
        let text = "1.1.1/1.1.1/1.1.3: 0a\r\n\n 1.1.1;1.1.1;1.1.1 :0B \nnotes/todo: 1\n\
                    1.1.1/1.1.1/1.1.3: wrong";
        let listing = Listing::parse(text).unwrap();
        let expected = [
            ListEntry { coordinate: at(1), checksum: Some(11_u128.to_be_bytes()) },
            ListEntry { coordinate: at(3), checksum: None },
        ];
        assert_eq!(listing.scrolls[..], expected);
    }

    #[test]
    fn lines_without_a_coordinate_or_checksum_are_ignored() {
        let text = "5: 1\n1.1.1/1.1.1/0.1.1: 2\n1.1.1/1.1.1/1.1.1\n1.1.1/1.1.1/1.1.1:\n: 1\n\nx\n\
                    1.1.1/1.1.1/1.1.2: 2";
        let expected = [ListEntry { coordinate: at(2), checksum: Some(2_u128.to_be_bytes()) }];
        assert_eq!(Listing::parse(text).unwrap().scrolls[..], expected);
    }

    proptest! {
        #[test]
        fn parses_any_text(text in ".{0,200}|([0-9./;: ]{0,40}\n){0,5}") {
            let _ = Listing::parse(&text);
        }

        /// Every entry and every scroll is compared exactly once.
        #[test]
        fn compares_everything_once(
            listed in prop::collection::btree_map(1u32..40, 0u128..3, 0..30),
            stored in prop::collection::btree_map(1u32..40, 0u128..3, 0..30),
        ) {
            let line = |(scroll, sum)| format!("1.1.1/1.1.1/1.1.{scroll}: {sum:x}");
            let lines: Vec<String> = listed.iter().map(line).collect();
            let listing = Listing::parse(&lines.join("\n")).unwrap();
            let mut comparison = Comparison::new(listing.clone());
            let (mut missing, mut sent) = (Vec::new(), Vec::new());
            let mut take = |range: Range<usize>| {
                missing.extend(range.map(|index| listing.coordinate(index)[8]));
            };
            for (scroll, sum) in &stored {
                let (before, differs) = comparison.pass(at(*scroll), *sum);
                take(before);
                sent.extend(differs.then_some(*scroll));
            }
            take(comparison.rest());
            let expected: Vec<u32> =
                listed.keys().filter(|key| !stored.contains_key(key)).copied().collect();
            prop_assert_eq!(missing, expected);
            let expected: Vec<u32> = stored
                .iter()
                .filter(|(key, sum)| listed.get(key) != Some(sum))
                .map(|(key, _)| *key)
                .collect();
            prop_assert_eq!(sent, expected);
        }
    }
}
