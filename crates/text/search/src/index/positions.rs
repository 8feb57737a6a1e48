//! The positions of common words, which tell in which texts a phrase cannot be.
//!
//! The words of a segment's short texts are numbered consecutively. The dictionary lists the gaps
//! between the numbers of a word under a token of their own. A rare word needs none, because it
//! already selects few texts.

use super::IndexError;
use super::entry::Entry;
use super::filter::Tokens;
use super::segment::{self, PostingList, Segment, TextInfo};
use super::sparse::TEXT_COST_BYTES;
use crate::term::{Phrase, Word};
use crate::window::WINDOW_BYTES;

/// Precedes a word in the token of its positions. No word of a text or of a query has a bracket.
const MARK: &[u8] = b"]";
/// A word is common if its postings have this many bytes, and a byte for every so many texts.
const COMMON: usize = 32;

/// Whether the words of a text have positions. Such a text has a single window.
pub(super) fn are_listed(text: &TextInfo) -> bool {
    text.bytes as usize <= WINDOW_BYTES / 2
}

/// The positions of a word in a segment that is being built.
#[derive(Debug, Default)]
pub(super) struct Positions {
    pub(super) gaps: Vec<u8>,
    last: u32,
}

impl Positions {
    pub(super) fn push(&mut self, position: u32) {
        segment::put_number(&mut self.gaps, (position - self.last) as usize);
        self.last = position;
    }

    /// The entry and the list to store, given the word's entry, the bytes of its postings and the
    /// number of all texts. A rare spelling with accents is stored for the sake of the common one.
    pub(super) fn into_entry(
        self,
        word: &[u8],
        postings: usize,
        texts: usize,
    ) -> Option<(Box<[u8]>, Vec<u8>)> {
        let is_common = postings >= COMMON.max(texts / COMMON);
        let is_spelling = texts >= COMMON && !Entry::decode(word).accents.is_empty();
        (!self.gaps.is_empty() && (is_common || is_spelling))
            .then(|| ([MARK, word].concat().into(), self.gaps))
    }
}

impl Segment {
    /// Sets the `matches` of the texts that cannot have a phrase to 0. The phrase ignores case, and
    /// `budget` is as in [`Segment::find`].
    pub(super) fn rule_out(
        &self,
        phrase: &Phrase,
        matches: &mut [u32],
        budget: &mut usize,
    ) -> Result<(), IndexError> {
        // Words of scripts without spaces have no positions, so the distances would be wrong.
        if phrase.words.len() < 2 || phrase.words.iter().any(|word| word.is_spaceless) {
            return Ok(());
        }
        let saved_bytes = matches.iter().filter(|count| **count > 0).count() * TEXT_COST_BYTES;
        let whole_words = &phrase.words[..phrase.words.len() - usize::from(phrase.is_prefix)];
        let mut words = Vec::new();
        for (distance, word) in whole_words.iter().enumerate() {
            let lists = self.positions(word, budget)?;
            let bytes: usize = lists.iter().map(|list| list.length).sum();
            words.extend((1..saved_bytes).contains(&bytes).then_some((distance, lists)));
        }
        if words.len() < 2 {
            return Ok(());
        }
        // A bit for each position at which the phrase may begin.
        let count = self.position_ends.last().map_or(0, |end| end.div_ceil(u64::BITS) as usize);
        let mut starts = vec![u64::MAX; count];
        for (distance, lists) in words {
            let before = std::mem::replace(&mut starts, vec![0; count]);
            for list in &lists {
                self.for_each_position(list, |position| {
                    let start = position.wrapping_sub(distance);
                    if let Some(bits) = before.get(start / 64) {
                        starts[start / 64] |= bits & (1 << (start % 64));
                    }
                })?;
            }
        }
        let mut may_match: Vec<_> = self.texts.iter().map(|text| !are_listed(text)).collect();
        for &number in &self.incomplete {
            may_match[number] = true;
        }
        for (first, mut bits) in (0..).step_by(64).zip(starts) {
            while bits != 0 {
                let start = first + bits.trailing_zeros();
                may_match[self.position_ends.partition_point(|end| *end <= start)] = true;
                bits &= bits - 1;
            }
        }
        for (count, may_match) in matches.iter_mut().zip(may_match) {
            *count *= u32::from(may_match);
        }
        Ok(())
    }

    /// The positions of all spellings of a word; empty unless each spelling has them.
    fn positions(&self, word: &Word, budget: &mut usize) -> Result<Vec<PostingList>, IndexError> {
        let token = |mark: &[u8]| Tokens::Equal([mark, word.needle.bytes()].concat());
        let (mut spellings, mut lists) = (0, Vec::new());
        let is_complete = self.find(&token(MARK), budget, |_, list| lists.push(list))?
            && !lists.is_empty()
            && self.find(&token(b""), budget, |it, _| spellings += usize::from(!it.is_name))?;
        Ok(if is_complete && spellings == lists.len() { lists } else { Vec::new() })
    }
}
