//! Cuts contents into parts at positions that depend only on the nearby bytes. An insertion
//! therefore changes one or two parts, and all later parts stay the same.
//!
//! Routers, shards and clients in three languages must find the same positions, so the function is
//! part of the format and of the HTTP API. It is a gear hash with 32 bits, which JavaScript can
//! compute without big integers.

use bytes::Bytes;

use crate::limit::Limit;
use crate::schema::Part;

/// Minimum size of all parts except the last one, in bytes. The average is twice as large.
pub const PART_BYTES_MIN: usize = 32 << 10;
/// Maximum size of a part, in bytes.
pub const PART_BYTES_MAX: usize = 256 << 10;
/// Maximum size of a file that is uploaded in parts, in bytes. Rows store sizes in 32 bits.
pub const FILE_BYTES_MAX: u64 = 2 << 30;
/// Maximum parts that one command adds, or one reply lists.
pub const COMMAND_PARTS_MAX: usize = 256;

/// A part ends where the hash is below this value, which happens once in 32 KiB.
const THRESHOLD: u32 = 1 << 17;
/// A random number for each byte: the finalizer of `MurmurHash3`, applied to the byte plus one.
const GEAR: [u32; 256] = {
    let (mut table, mut byte) = ([0; 256], 0);
    while byte < table.len() {
        let mut mixed = byte as u32 + 1;
        mixed = (mixed ^ (mixed >> 16)).wrapping_mul(0x85eb_ca6b);
        mixed = (mixed ^ (mixed >> 13)).wrapping_mul(0xc2b2_ae35);
        table[byte] = mixed ^ (mixed >> 16);
        byte += 1;
    }
    table
};

/// The name of a part within its tenant.
pub type PartHash = [u8; 32];

/// Time without a new part after which an upload yields its room, in milliseconds.
#[must_use]
pub fn upload_idle_ms() -> u64 {
    Limit::UploadIdleMs.of(5_000)
}

/// [`PART_BYTES_MIN`], unless it is lowered.
#[must_use]
pub fn part_bytes_min() -> usize {
    Limit::PartBytes.of(PART_BYTES_MIN)
}

#[must_use]
pub fn hash(bytes: &[u8]) -> PartHash {
    blake3::hash(bytes).into()
}

/// The size of the first part of `bytes`. `None` if it depends on the bytes that follow; at the end
/// of the contents, all remaining bytes are the last part.
#[must_use]
pub fn first_length(bytes: &[u8]) -> Option<usize> {
    // The simulation lowers all sizes, so that short texts have several parts.
    let divisor = PART_BYTES_MIN / part_bytes_min();
    let (min, max) = (PART_BYTES_MIN / divisor, PART_BYTES_MAX / divisor);
    let threshold = THRESHOLD.saturating_mul(divisor as u32);
    let mut hash = 0_u32;
    let found = bytes.get(min..bytes.len().min(max))?.iter().position(|&byte| {
        hash = (hash << 1).wrapping_add(GEAR[usize::from(byte)]);
        hash < threshold
    });
    found.map(|at| min + at + 1).or((bytes.len() >= max).then_some(max))
}

/// The parts of whole contents, which share their buffer.
pub fn cut(mut contents: Bytes) -> impl Iterator<Item = Part> {
    std::iter::from_fn(move || {
        let length = first_length(&contents).unwrap_or(contents.len());
        (length > 0).then(|| Part::of(contents.split_to(length)))
    })
}

impl Part {
    /// The part with these bytes, of which there must be at most [`PART_BYTES_MAX`].
    #[must_use]
    pub fn of(bytes: Bytes) -> Self {
        Self { hash: Bytes::copy_from_slice(&hash(&bytes)), length: bytes.len() as u32, bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes of a linear congruential generator, which the tests of the clients also use.
    fn noise(length: usize) -> Vec<u8> {
        let mut state = 1_u32;
        let next = || {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (state >> 24) as u8
        };
        std::iter::repeat_with(next).take(length).collect()
    }

    fn lengths(contents: Vec<u8>) -> Vec<u32> {
        cut(contents.into()).map(|part| part.length).collect()
    }

    #[test]
    fn positions_match_the_golden_ones() {
        assert_eq!(lengths(noise(400_000)), [84_832, 56_512, 47_292, 37_670, 127_552, 46_142]);
        assert_eq!(lengths(vec![0; 600_000]), [262_144, 262_144, 75_712]);
        assert!(lengths(Vec::new()).is_empty());
    }

    #[test]
    fn an_insertion_changes_only_its_own_part() {
        let before = noise(1 << 20);
        let after = [&before[..500_000], b"a new line\n", &before[500_000..]].concat();
        let known: Vec<_> = cut(before.into()).collect();
        assert_eq!(cut(after.into()).filter(|part| !known.contains(part)).count(), 1);
    }
}
