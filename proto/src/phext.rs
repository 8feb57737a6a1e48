//! Names of phexts, and the phext text format of libphext 0.4.
//!
//! Phext text contains the scrolls in coordinate order, separated by nine delimiters. Each
//! delimiter increments one component of the coordinate and resets the following ones to 1. Readers
//! and writers work on pieces of text, so that a phext never has to be in memory as a whole.

mod checksum;
mod name;
mod reader;
mod writer;

pub use checksum::{Checksum, checksum_hex};
pub use name::{DEFAULT_PHEXT, PHEXT_NAME_BYTES_MAX, PhextName, PhextNameError, PhextNameFault};
pub use reader::{PhextReadError, PhextReader};
pub use writer::{PhextWriteError, PhextWriter, delimiters_between};

/// The delimiters in the order of the components that they increment: library, shelf, series,
/// collection, volume, book, chapter, section, scroll.
pub const DELIMITERS: [u8; 9] = [0x01, 0x1F, 0x1E, 0x1D, 0x1C, 0x1A, 0x19, 0x18, 0x17];

/// Maximum size of a scroll, in bytes.
pub const SCROLL_BYTES_MAX: usize = 64 << 20;

/// The delimiters as a bit set. All are below 32.
const DELIMITER_BITS: u32 = {
    let mut bits = 0;
    let mut index = 0;
    while index < DELIMITERS.len() {
        bits |= 1 << DELIMITERS[index];
        index += 1;
    }
    bits
};

/// Whether `byte` is a delimiter. Scrolls cannot contain delimiters. In UTF-8, these bytes never
/// occur within other characters.
#[must_use]
pub fn is_delimiter(byte: u8) -> bool {
    byte < 32 && DELIMITER_BITS >> byte & 1 == 1
}

/// The position of the first delimiter.
#[must_use]
#[expect(clippy::needless_bitwise_bool, reason = "a branch would prevent SIMD instructions")]
pub fn find_delimiter(bytes: &[u8]) -> Option<usize> {
    // A test without branches and early exits lets the compiler use SIMD instructions.
    let may_have = |block: &[u8; 32]| {
        block.iter().fold(false, |any, byte| any | (*byte == 0x01) | (0x17..=0x1F).contains(byte))
    };
    let (blocks, _) = bytes.as_chunks();
    let start = 32 * blocks.iter().position(may_have).unwrap_or(blocks.len());
    bytes[start..].iter().position(|byte| is_delimiter(*byte)).map(|at| start + at)
}

/// Advances `at` over a delimiter; `None` if the component would overflow.
fn step(at: &mut [u32; 9], delimiter: u8) -> Option<()> {
    let dimension = DELIMITERS.iter().position(|&known| known == delimiter)?;
    at[dimension] = at[dimension].checked_add(1)?;
    at[dimension + 1..].fill(1);
    Some(())
}
