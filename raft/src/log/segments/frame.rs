//! The format of a segment: frames, each with one batch of operations.
//!
//! ```text
//! frame     = checksum u64 | length u32 | sequence u64 | oldest u64 | operation* | link | padding
//! operation = kind u8 | key_length u8 | value_length u32 | key | value
//! ```
//!
//! Numbers are big-endian, `length` counts the bytes of the operations, and the padding fills the
//! last block. The checksum is the XXH3 of everything between it and the link. Its seed is the salt
//! of the segment XOR the checksum of the previous frame in the segment. So frames that remain from
//! an earlier use of the file are invalid, as are all frames after one that was replaced.
//!
//! The link repeats that previous checksum, so that a frame can be recognized after a damaged one.
//! It is absent if the last block has no room for it, and 0 in frames of version 0.2.0.

use bytes::{Buf as _, BufMut as _};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Alignment of frames, in bytes: the largest common size of a disk's sectors.
pub(super) const BLOCK_BYTES: usize = 4096;
const CHECKSUM_BYTES: usize = 8;
const HEADER_BYTES: usize = 28;
/// Bytes of an operation before its key.
pub(super) const OPERATION_HEADER_BYTES: usize = 6;

const PUT: u8 = 1;
const DELETE: u8 = 2;
const DELETE_RANGE: u8 = 3;

/// A change of rows. Keys have at most 255 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation<'a> {
    Put { key: &'a [u8], value: &'a [u8] },
    Delete { key: &'a [u8] },
    DeleteRange { from: &'a [u8], to: &'a [u8] },
}

impl<'a> Operation<'a> {
    /// Takes the first operation from `bytes`; `None` if it is malformed.
    fn decode(bytes: &mut &'a [u8]) -> Option<Self> {
        let mut header = bytes.split_off(..OPERATION_HEADER_BYTES)?;
        let kind = header.get_u8();
        let key = bytes.split_off(..usize::from(header.get_u8()))?;
        let value = bytes.split_off(..header.get_u32() as usize)?;
        match kind {
            PUT => Some(Self::Put { key, value }),
            DELETE => Some(Self::Delete { key }),
            DELETE_RANGE => Some(Self::DeleteRange { from: key, to: value }),
            _ => None,
        }
    }
}

/// Encoded operations.
#[derive(Default)]
pub(super) struct Batch(Vec<u8>);

impl Batch {
    pub(super) fn push(&mut self, operation: Operation<'_>) {
        let (kind, key, value) = match operation {
            Operation::Put { key, value } => (PUT, key, value),
            Operation::Delete { key } => (DELETE, key, &[][..]),
            Operation::DeleteRange { from, to } => (DELETE_RANGE, from, to),
        };
        self.0.put_slice(&[kind, key.len() as u8]);
        self.0.put_u32(value.len() as u32);
        self.0.put_slice(key);
        self.0.put_slice(value);
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

/// A batch with its place in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Frame<'a> {
    /// One more than the sequence number of the previous frame.
    pub(super) sequence: u64,
    /// Number of the oldest segment of the log.
    pub(super) oldest: u64,
    /// The encoded operations.
    pub(super) body: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Bytes of the frame with its padding.
    pub(super) fn size(&self) -> usize {
        (HEADER_BYTES + self.body.len()).next_multiple_of(BLOCK_BYTES)
    }

    /// Fills `out` with the frame and zeros. Returns the checksum.
    pub(super) fn encode(&self, seed: u64, out: &mut [u8]) -> u64 {
        let mut rest = &mut out[CHECKSUM_BYTES..];
        rest.put_u32(self.body.len() as u32);
        rest.put_u64(self.sequence);
        rest.put_u64(self.oldest);
        rest.put_slice(self.body);
        rest.fill(0);
        let checksum = self.checksum(out, seed);
        out[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_be_bytes());
        checksum
    }

    /// Adds the link to the encoded frame.
    pub(super) fn put_link(&self, link: u64, encoded: &mut [u8]) {
        if let Some(place) = encoded[HEADER_BYTES + self.body.len()..self.size()].first_chunk_mut()
        {
            *place = link.to_be_bytes();
        }
    }

    /// The link of the encoded frame.
    pub(super) fn link(&self, encoded: &[u8]) -> Option<u64> {
        let padding = encoded.get(HEADER_BYTES + self.body.len()..self.size())?;
        padding.first_chunk().copied().map(u64::from_be_bytes)
    }

    /// The frame at the beginning of `bytes` and its checksum; `None` if there is no intact one.
    pub(super) fn decode(bytes: &'a [u8], seed: u64) -> Option<(Self, u64)> {
        Self::decode_unchecked(bytes)
            .filter(|(frame, checksum)| frame.checksum(bytes, seed) == *checksum)
    }

    /// As [`Frame::decode`], without comparing the checksum.
    pub(super) fn decode_unchecked(bytes: &'a [u8]) -> Option<(Self, u64)> {
        let (mut header, rest) = bytes.split_at_checked(HEADER_BYTES)?;
        let checksum = header.get_u64();
        let body = rest.get(..header.get_u32() as usize)?;
        Some((Self { sequence: header.get_u64(), oldest: header.get_u64(), body }, checksum))
    }

    fn checksum(&self, encoded: &[u8], seed: u64) -> u64 {
        xxh3_64_with_seed(&encoded[CHECKSUM_BYTES..HEADER_BYTES + self.body.len()], seed)
    }

    /// Visits each operation with the offset of its end within the frame. Returns `None` if one is
    /// malformed.
    pub(super) fn for_each(&self, mut visit: impl FnMut(Operation<'a>, usize)) -> Option<()> {
        let mut rest = self.body;
        while !rest.is_empty() {
            let operation = Operation::decode(&mut rest)?;
            visit(operation, HEADER_BYTES + self.body.len() - rest.len());
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_matches_the_golden_bytes() {
        let operations = [
            Operation::Put { key: b"k", value: b"hay" },
            Operation::Delete { key: b"d" },
            Operation::DeleteRange { from: b"a", to: b"z" },
        ];
        let mut batch = Batch::default();
        for operation in operations {
            batch.push(operation);
        }
        let frame = Frame { sequence: 7, oldest: 2, body: batch.bytes() };
        let mut bytes = vec![0xFF; frame.size()];
        let checksum = frame.encode(5, &mut bytes);
        let golden = b"\0\0\0\x19\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x02\
                       \x01\x01\0\0\0\x03khay\x02\x01\0\0\0\0d\x03\x01\0\0\0\x01az";
        let golden_checksum = xxh3_64_with_seed(golden, 5).to_be_bytes();
        assert_eq!(bytes, [&golden_checksum[..], golden, &[0; 4043]].concat());
        assert_eq!(Frame::decode(&bytes, 5), Some((frame, checksum)));
        assert_eq!(Frame::decode(&bytes, 6), None);
        let mut found = Vec::new();
        frame.for_each(|operation, end| found.push((operation, end))).unwrap();
        assert!(found.into_iter().eq(operations.into_iter().zip([38, 45, 53])));
    }
}
