//! The accents that folding has removed from words, so that a word as typed can rank first.
//!
//! Precomposed letters and combining marks give the same accents, in any order of the marks.
//!
//! ```text
//! accents = (offset code code)*      for each letter with accents; every byte has its high bit set
//! ```
//! `offset` is the end of the letter in the folded word.

use std::ops::Range;

use crate::tokens::TOKEN_BYTES_MAX;

const HIGH_BIT: u8 = 0x80;
const LETTER_BYTES: usize = 3;

/// The accents of a folded text.
#[derive(Debug, Default)]
pub(crate) struct Accents {
    /// The end of each letter with accents, and the sum of their codes.
    letters: Vec<(usize, u16)>,
}

impl Accents {
    pub(crate) fn clear(&mut self) {
        self.letters.clear();
    }

    /// Adds accents to the letter that ends at a position. The code 0 adds none.
    #[inline]
    pub(crate) fn add(&mut self, end: usize, code: u16) {
        match self.letters.last_mut() {
            _ if code == 0 => {}
            Some((last, sum)) if *last == end => *sum = sum.wrapping_add(code),
            _ => self.letters.push((end, code)),
        }
    }

    /// The encoded accents of a word, up to the length of a token. Empty if it has none.
    pub(crate) fn of(&self, word: Range<usize>) -> Vec<u8> {
        let first = self.letters.partition_point(|(end, _)| *end <= word.start);
        let last_end = word.end.min(word.start + TOKEN_BYTES_MAX);
        let letters = self.letters[first..].iter().take_while(|(end, _)| *end <= last_end);
        let encode = |&(end, code): &(usize, u16)| {
            [end.saturating_sub(word.start) as u8, (code >> 7) as u8, code as u8]
        };
        letters.flat_map(encode).map(|byte| byte | HIGH_BIT).collect()
    }
}

/// The encoded accents of the first `bytes` of a word.
pub(crate) fn of_prefix(accents: &[u8], bytes: usize) -> &[u8] {
    let is_within = |letter: &&[u8; LETTER_BYTES]| usize::from(letter[0] & !HIGH_BIT) <= bytes;
    &accents[..accents.as_chunks().0.iter().take_while(is_within).count() * LETTER_BYTES]
}
