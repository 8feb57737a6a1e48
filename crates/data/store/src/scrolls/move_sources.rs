//! The addresses from which a tenant's scrolls have moved since its last erasure.
//!
//! A move leaves its scrolls' old rows in the tables, possibly for longer than the history
//! remembers it. An erasure must compact these rows, but not all of the tenant's tables. So each
//! tenant has one small row with ranges that cover them. The ranges only grow until an erasure.

use prost::Message;

use crate::db::disk::range_compaction::join_ranges;
use crate::db::write::batch::ApplyBatch;
use crate::db::write::pending_rows::{PendingRows, ReadRows};
use crate::error::StateError;
use crate::keys::{Bounds, ContentsKeys, Kind};
use crate::scrolls::contents::rows::{decode_row, encode_row};

/// Maximum ranges of a tenant. Like the next limit, this is part of the format.
const RANGES_MAX: usize = 16;
/// Maximum size of a bound, in bytes.
const BOUND_BYTES_MAX: usize = 128;

#[derive(Message)]
struct Row {
    /// The lower and the exclusive upper bound of each range, in order.
    #[prost(bytes = "vec", repeated, tag = "1")]
    bounds: Vec<Vec<u8>>,
}

/// One tenant's row. An address is the part of a scroll's key after the tenant.
pub(crate) struct MoveSources<'a> {
    pub(crate) rows: &'a mut PendingRows,
    pub(crate) keys: ContentsKeys<'a>,
}

impl MoveSources<'_> {
    /// Adds the addresses from `first` to `last`, both included.
    pub(crate) fn add(
        self,
        first: &[u8],
        last: &[u8],
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let before = self.ranges()?;
        let after = widened(before.clone(), first, last);
        if after != before {
            let row = Row { bounds: after.into_iter().flat_map(<[_; 2]>::from).collect() };
            self.rows.put(self.keys.bounds(Kind::MoveSources).0, encode_row(&row), batch);
        }
        Ok(())
    }

    /// Marks the scrolls' rows in all ranges for erasure, and forgets the ranges.
    pub(crate) fn erase(self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        let ranges = self.ranges()?;
        for (low, high) in &ranges {
            for kind in [Kind::Header, Kind::Body] {
                let start = self.keys.bounds(kind).0;
                let key = |address: &[u8]| [&start[..], address].concat();
                batch.mark_for_erasure((key(low), key(high)));
            }
        }
        // A tenant move passes on even the deletion of a missing row, which older nodes reject.
        if !ranges.is_empty() {
            let own = self.keys.bounds(Kind::MoveSources);
            self.rows.delete(own.0.clone(), batch);
            // The row contains paths.
            batch.mark_for_erasure(own);
        }
        Ok(())
    }

    fn ranges(&self) -> Result<Vec<Bounds>, StateError> {
        let row = self.rows.read_row(&self.keys.bounds(Kind::MoveSources).0, decode_row::<Row>)?;
        let bounds = row.unwrap_or_default().bounds;
        Ok(bounds.as_chunks::<2>().0.iter().cloned().map(Bounds::from).collect())
    }
}

/// Adds a range, rounded outwards. If that exceeds the limit, the closest neighbours are joined.
fn widened(mut ranges: Vec<Bounds>, first: &[u8], last: &[u8]) -> Vec<Bounds> {
    let low = first[..first.len().min(BOUND_BYTES_MAX)].to_vec();
    let mut high = [last, &[0]].concat();
    if high.len() > BOUND_BYTES_MAX {
        // An address begins with UTF-8, so some byte can be raised.
        let raised = high[..BOUND_BYTES_MAX].iter().rposition(|byte| *byte < u8::MAX).unwrap_or(0);
        high.truncate(raised + 1);
        high[raised] += 1;
    }
    ranges.push((low, high));
    let mut ranges = join_ranges(ranges, |end, next| next <= end);
    let shared_bytes = |next: &usize| {
        ranges[next - 1].1.iter().zip(&ranges[*next].0).take_while(|(a, b)| a == b).count()
    };
    if ranges.len() > RANGES_MAX
        && let Some(next) = (1..ranges.len()).max_by_key(shared_bytes)
    {
        ranges[next - 1].1 = ranges.remove(next).1;
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_short_ranges_cover_all_addresses() {
        let (mut ranges, mut all) = (vec![], vec![]);
        for number in 0..200 {
            let hash = |at: u8| xxhash_rust::xxh3::xxh3_64(&[number, at]) as usize;
            let rest = (0..120 + number % 20).map(|at| [0, 1, 0xFF][hash(at) % 3]);
            let address: Vec<u8> = b"p\0".iter().copied().chain(rest).collect();
            ranges = widened(ranges, &address, &address);
            all.push(address);
            assert!(all.iter().all(|it| ranges.iter().any(|(low, high)| low <= it && it < high)));
        }
        assert_eq!(ranges.len(), RANGES_MAX);
        assert!(ranges.iter().all(|(low, high)| low.len().max(high.len()) <= BOUND_BYTES_MAX));
    }

    #[test]
    fn a_busy_folder_does_not_widen_the_other_ranges() {
        let queue = (0..1_000).map(|number| format!("queue/{number}"));
        let addresses = ["a".to_owned(), "z".to_owned()].into_iter().chain(queue);
        let ranges = addresses.fold(vec![], |all, it| widened(all, it.as_bytes(), it.as_bytes()));
        assert_eq!([&ranges[0].1[..], &ranges[RANGES_MAX - 1].0], [&b"a\0"[..], b"z"]);
    }

    #[test]
    fn the_row_matches_the_golden_bytes() {
        let row = Row { bounds: vec![b"a".to_vec(), b"b".to_vec()] };
        assert_eq!(encode_row(&row), b"\x01\x0A\x01a\x0A\x01b"[..]);
    }
}
