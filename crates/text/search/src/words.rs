//! Which bytes of a searched text belong to words, and how many words there are.
//!
//! Texts outside of ASCII are folded first, which replaces all their separators by spaces. So every
//! byte outside of ASCII that is left belongs to a word.

use std::ops::Range;

/// Bytes counted at a time: few enough for the number of word starts to fit into a byte, which lets
/// the compiler count 16 bytes in one instruction.
const BLOCK: usize = 256;

pub(crate) const fn is_word_byte(byte: u8) -> bool {
    // Has no branches, so that the compiler can vectorize the loop that counts words.
    (byte | 0x20).wrapping_sub(b'a') < 26 || byte.wrapping_sub(b'0') < 10 || byte >= 0x80
}

/// Number of words that start in a range.
pub(crate) fn count_starts(text: &[u8], range: Range<usize>) -> u64 {
    let Range { start, end } = range;
    if start >= end {
        return 0;
    }
    let is_start = |before: u8, byte: u8| is_word_byte(byte) & !is_word_byte(before);
    let before_first = if start == 0 { b' ' } else { text[start - 1] };
    let mut count = u64::from(is_start(before_first, text[start]));
    let (before, bytes) = (&text[start..end - 1], &text[start + 1..end]);
    for (before, bytes) in before.chunks(BLOCK).zip(bytes.chunks(BLOCK)) {
        let starts = before.iter().zip(bytes).map(|(&before, &byte)| is_start(before, byte));
        // At most every second byte starts a word.
        count += u64::from(starts.map(u8::from).sum::<u8>());
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starts_are_counted_within_the_range() {
        let text = b"one two-three  4 ".repeat(100);
        assert_eq!(count_starts(&text, 0..text.len()), 400);
        assert_eq!(count_starts(&text, 0..0), 0);
        assert_eq!(count_starts(&text, 1..5), 1);
        assert_eq!(count_starts(&text, 4..5), 1);
        assert_eq!(count_starts(&text, 5..7), 0);
        assert_eq!(count_starts(&b"a ".repeat(1000), 0..2000), 1000);
    }
}
