//! Finds a byte string, ignoring the case of ASCII letters if asked to.
//!
//! Two bytes of the string, the least common ones, are compared at 64 positions at a time. The loop
//! has no branches, so the compiler turns it into vector instructions. Only positions where both
//! bytes match are looked at one by one.

use std::ops::Range;

use crate::chars::Case;

/// Positions compared at a time: one bit each.
const BLOCK: usize = 64;

#[derive(Debug)]
pub(crate) struct Needle {
    bytes: Box<[u8]>,
    case: Case,
    probes: [Probe; 2],
}

/// A byte of the needle that is used to find candidate positions.
#[derive(Clone, Copy, Debug)]
struct Probe {
    offset: usize,
    byte: u8,
    /// The ASCII case bit. Setting it in each byte before the comparison makes letters lowercase.
    case_bit: u8,
}

impl Needle {
    /// `bytes` must not be empty, and must be lowercase if case is ignored.
    pub(crate) fn new(bytes: &[u8], case: Case) -> Self {
        let probe = |offset: usize| {
            let byte = bytes[offset];
            let ignores_case = case == Case::Ignore && byte.is_ascii_lowercase();
            Probe { offset, byte, case_bit: if ignores_case { 0x20 } else { 0 } }
        };
        let mut offsets: Vec<_> = (0..bytes.len()).collect();
        offsets.sort_by_key(|&offset| frequency(bytes[offset]));
        let rarest = probe(offsets[0]);
        let second = offsets.get(1).map_or(rarest, |&offset| probe(offset));
        Self { bytes: bytes.into(), case, probes: [rarest, second] }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Whether the string is at a position of the text.
    pub(crate) fn is_at(&self, text: &[u8], position: usize) -> bool {
        let found = text.get(position..position + self.bytes.len());
        found.is_some_and(|found| match self.case {
            Case::Ignore => found.eq_ignore_ascii_case(&self.bytes),
            Case::Match => found == &*self.bytes,
        })
    }

    /// The first result of `check` for a position in the range where the string may be.
    pub(crate) fn find_map<T>(
        &self,
        text: &[u8],
        range: Range<usize>,
        mut check: impl FnMut(usize) -> Option<T>,
    ) -> Option<T> {
        let end = range.end.min((text.len() + 1).saturating_sub(self.bytes.len()));
        let mut start = range.start;
        while start < end {
            let mut candidates = self.candidates(text, start);
            while candidates != 0 {
                let position = start + candidates.trailing_zeros() as usize;
                if position >= end {
                    return None;
                }
                if let Some(result) = check(position) {
                    return Some(result);
                }
                candidates &= candidates - 1;
            }
            start += BLOCK;
        }
        None
    }

    /// A bit for each of the next positions where both probes match.
    fn candidates(&self, text: &[u8], start: usize) -> u64 {
        let [first, second] = self.probes.map(|probe| text[start + probe.offset..].first_chunk());
        match (first, second) {
            (Some(first), Some(second)) => self.compare(first, second),
            _ => self.candidates_at_end(text, start),
        }
    }

    #[cold]
    fn candidates_at_end(&self, text: &[u8], start: usize) -> u64 {
        let [first, second] = self.probes.map(|probe| {
            let rest = &text[start + probe.offset..];
            let length = rest.len().min(BLOCK);
            let mut padded = [0; BLOCK];
            padded[..length].copy_from_slice(&rest[..length]);
            padded
        });
        self.compare(&first, &second)
    }

    #[inline]
    fn compare(&self, first: &[u8; BLOCK], second: &[u8; BLOCK]) -> u64 {
        let [one, two] = self.probes;
        let mut matches = [0; BLOCK];
        for (index, is_match) in matches.iter_mut().enumerate() {
            *is_match = u8::from((first[index] | one.case_bit) == one.byte)
                & u8::from((second[index] | two.case_bit) == two.byte);
        }
        let (lanes, _) = matches.as_chunks::<8>();
        let lanes = lanes.iter().map(|lane| u64::from_le_bytes(*lane));
        if lanes.clone().fold(0, |all, lane| all | lane) == 0 {
            return 0;
        }
        // The multiplication gathers the lowest bit of each of the eight bytes in the product's
        // highest byte.
        lanes
            .rev()
            .fold(0, |bits, lane| (bits << 8) | (lane.wrapping_mul(0x0102_0408_1020_4080) >> 56))
    }
}

/// How common a byte is in texts; only the order matters.
fn frequency(byte: u8) -> usize {
    const RAREST_FIRST: &[u8] = b"qzjxkvbywgpfmucdlhrsnioate";
    match byte.to_ascii_lowercase() {
        letter @ b'a'..=b'z' => {
            10 + RAREST_FIRST.iter().position(|&b| b == letter).unwrap_or_default()
        }
        // Characters of one script mostly begin with the same byte, and end with different ones.
        0xc0.. => 100,
        0x80.. => 15,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn positions(needle: &Needle, text: &[u8]) -> Vec<usize> {
        let mut found = Vec::new();
        needle.find_map(text, 0..text.len(), |position| {
            found.extend(needle.is_at(text, position).then_some(position));
            None::<()>
        });
        found
    }

    #[test]
    fn finds_every_position() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let text: Vec<u8> = (0..random.usize(0..200))
                .map(|_| random.choice(*b"aAbBk K\x80").unwrap())
                .collect();
            let word: Vec<u8> =
                (0..random.usize(1..5)).map(|_| random.choice(*b"abk\x80").unwrap()).collect();
            for case in [Case::Ignore, Case::Match] {
                let expected: Vec<_> = (0..text.len())
                    .filter(|&at| {
                        text.get(at..at + word.len()).is_some_and(|found| match case {
                            Case::Ignore => found.to_ascii_lowercase() == word,
                            Case::Match => found == word,
                        })
                    })
                    .collect();
                assert_eq!(positions(&Needle::new(&word, case), &text), expected);
            }
        }
    }
}
