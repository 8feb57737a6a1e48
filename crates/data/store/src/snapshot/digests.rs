//! Lists the rows of a key range as digests, which two replicas compare.
//!
//! The key of a part contains its hash, so its digest needs only the key and the length. Both come
//! from the part's count, because an iterator over the parts would read all their bytes.

use std::cmp::Ordering;
use std::iter;

use ranch_proto::ids::GroupId;
use ranch_proto::schema::SnapshotBlock;
use ranch_proto::schema::tenant_fence::State;

use crate::db::inbox::is_part;
use crate::db::read::view::View;
use crate::error::StateError;
use crate::keys::{self, Bounds, Kind};
use crate::scrolls::contents::rows::{PartCount, decode_row};
use crate::shard::decode_fence;

/// Digests in key order.
pub(super) type Digests<'a> = Box<dyn Iterator<Item = Result<Digest, StateError>> + 'a>;

/// Identifies a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Digest {
    pub(super) key: Vec<u8>,
    /// Bytes of the value.
    pub(super) size: u64,
    /// `None` for a deletion.
    pub(super) hash: Option<u128>,
}

impl Digest {
    pub(super) fn of_row(key: &[u8], value: &[u8]) -> Self {
        let size = value.len() as u64;
        if is_part(key) {
            return Self::of_part(key.to_vec(), size);
        }
        Self::new(key.to_vec(), size, value)
    }

    pub(super) fn of_part(key: Vec<u8>, size: u64) -> Self {
        Self::new(key, size, &[])
    }

    pub(super) fn is_only_row_of(&self, block: &SnapshotBlock) -> bool {
        block.rows == 1 && self.hash.is_some_and(|hash| block.hash == hash.to_be_bytes()[..])
    }

    /// The hash is cryptographic, because tenants choose the bytes.
    fn new(key: Vec<u8>, size: u64, value: &[u8]) -> Self {
        let hash =
            blake3::Hasher::new().update(&size.to_be_bytes()).update(&key).update(value).finalize();
        Self { key, size, hash: hash.as_bytes().first_chunk().copied().map(u128::from_be_bytes) }
    }
}

/// The totals of some digests.
#[derive(Clone, Default)]
pub(super) struct Sum {
    pub(super) rows: u64,
    pub(super) bytes: u64,
    hash: u128,
    pub(super) last: Option<Digest>,
}

impl Sum {
    pub(super) fn add(&mut self, row: Digest) {
        self.rows += 1;
        self.bytes += row.key.len() as u64 + row.size;
        self.hash = self.hash.wrapping_add(row.hash.unwrap_or(0));
        self.last = Some(row);
    }

    pub(super) fn matches(&self, block: &SnapshotBlock) -> bool {
        self.rows == block.rows && block.hash == self.hash.to_be_bytes()[..]
    }

    /// The block that ends with the last row.
    pub(super) fn into_block(self) -> SnapshotBlock {
        let end = self.last.map_or_default(|row| after(&row.key));
        let (end, hash) = (end.into(), self.hash.to_be_bytes().to_vec().into());
        SnapshotBlock { end, hash, rows: self.rows, bytes: self.bytes, ..SnapshotBlock::default() }
    }
}

/// The ranges of parts that each have a count, in order. The default has none.
#[derive(Default)]
pub(super) struct CountedParts(Vec<Bounds>);

impl CountedParts {
    /// All parts, except those of incoming tenants: their parts and counts arrive separately.
    pub(super) fn of(view: &View<'_>, group: GroupId) -> Result<Self, StateError> {
        let (mut start, end) = keys::kind_bounds(group, Kind::Part);
        let fences = keys::kind_bounds(group, Kind::Fence);
        let (tenant_at, mut ranges) = (fences.0.len(), Vec::new());
        view.for_each(fences, |key, row| {
            if decode_fence(row)?.state() == State::Incoming {
                let tenant = String::from_utf8_lossy(&key[tenant_at..]);
                let (low, high) = keys::tenant_bounds(Kind::Part, group, &tenant);
                ranges.push((std::mem::replace(&mut start, high), low));
            }
            Ok(true)
        })?;
        ranges.push((start, end));
        Ok(Self(ranges))
    }

    pub(super) fn contains(&self, part: &[u8]) -> bool {
        self.0.iter().any(|(low, high)| (&low[..]..&high[..]).contains(&part))
    }

    /// The digests of all rows in a range.
    pub(super) fn digests<'a>(&self, view: &'a View<'_>, (start, end): &Bounds) -> Digests<'a> {
        let of_rows = |range| read(view, range, |key, value| Ok(Some(Digest::of_row(key, value))));
        let (mut pieces, mut next) = (Vec::new(), start);
        for (low, high) in &self.0 {
            let (low, high) = (low.max(start), high.min(end));
            if low < high {
                pieces.push(of_rows((next.clone(), low.clone())));
                pieces.push(read(view, (keys::count_bound(low), keys::count_bound(high)), counted));
                next = high;
            }
        }
        pieces.push(of_rows((next.clone(), end.clone())));
        Box::new(pieces.into_iter().flatten())
    }
}

fn counted(key: &[u8], count: &[u8]) -> Result<Option<Digest>, StateError> {
    let size = decode_row::<PartCount>(count)?.length;
    Ok(keys::counted_part(key).map(|part| Digest::of_part(part, size)))
}

/// Converts the rows of a range to digests.
pub(super) fn read<'a>(
    view: &'a View<'_>,
    range: Bounds,
    convert: impl Fn(&[u8], &[u8]) -> Result<Option<Digest>, StateError> + 'a,
) -> Digests<'a> {
    if range.0 >= range.1 {
        return Box::new(iter::empty());
    }
    let mut rows = view.rows(range);
    rows.seek_to_first();
    let converted = iter::from_fn(move || {
        let Some((key, value)) = rows.item() else {
            return rows.status().map_err(StateError::engine("read rows")).err().map(Err);
        };
        let digest = convert(key, value);
        rows.next();
        Some(digest)
    });
    Box::new(converted.filter_map(Result::transpose))
}

/// Merges two lists. Where both have a key, `upper` hides `lower`.
pub(super) fn overlay<'a>(lower: Digests<'a>, upper: Digests<'a>) -> Digests<'a> {
    let (mut lower, mut upper) = (lower.peekable(), upper.peekable());
    Box::new(iter::from_fn(move || {
        let order = match (lower.peek(), upper.peek()) {
            (Some(Ok(below)), Some(Ok(above))) => below.key.cmp(&above.key),
            (Some(Err(_)), _) | (_, None) => Ordering::Less,
            _ => Ordering::Greater,
        };
        match order {
            Ordering::Less => lower.next(),
            Ordering::Equal => lower.next().and(upper.next()),
            Ordering::Greater => upper.next(),
        }
    }))
}

/// The smallest key after `key`.
pub(super) fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
