//! Matches the words of a pattern with the beginning of a path, in time that is linear in the
//! length of the path.
//!
//! The method is Shift-And (Baeza-Yates and Gonnet, 1992): each literal byte of the pattern is a
//! state of a nondeterministic automaton, and one machine instruction advances 64 states. Nodes and
//! routers parse up to 64 patterns for each request, so the automaton must be small and built in
//! one pass. See docs/decisions/045.

use super::words::Word;
use crate::coordinate::PATH_BYTES_MAX;

const BLOCK_STATES: usize = u64::BITS as usize;
/// Maximum blocks of an automaton. It has a first state, and a state for each byte of its pattern
/// and for a final slash.
const BLOCKS_MAX: usize = (PATH_BYTES_MAX + 2).div_ceil(BLOCK_STATES);

#[derive(Clone, Debug)]
pub(super) struct Automaton {
    blocks: Box<[Block]>,
    /// The state after the last word.
    last: usize,
}

/// Sets of 64 states, with one bit for each state.
#[derive(Clone, Debug, Default)]
struct Block {
    /// The states to which a byte leads, by its low and its high four bits. The intersection of
    /// both sets replaces a table with 256 rows.
    by_low: [u64; 16],
    by_high: [u64; 16],
    /// The states before `*`, which stay active until the word ends.
    stars: u64,
    /// The states before `**`, which are active again at the beginning of each later word.
    folders: u64,
}

impl Automaton {
    /// The words come from a valid path, which limits their length.
    pub(super) fn new(words: &[Word]) -> Self {
        let symbols = || words.iter().flat_map(Word::symbols);
        let last = symbols().filter(|symbol| matches!(symbol, Symbol::Byte(_))).count();
        let mut blocks = vec![Block::default(); last / BLOCK_STATES + 1].into_boxed_slice();
        let mut state = 0;
        for symbol in symbols() {
            state += usize::from(matches!(symbol, Symbol::Byte(_)));
            let (block, bit) = (&mut blocks[state / BLOCK_STATES], 1 << (state % BLOCK_STATES));
            match symbol {
                Symbol::Byte(byte) => {
                    block.by_low[usize::from(byte & 15)] |= bit;
                    block.by_high[usize::from(byte >> 4)] |= bit;
                }
                Symbol::Star => block.stars |= bit,
                Symbol::Folders => block.folders |= bit,
            }
        }
        Self { blocks, last }
    }

    /// The number of steps for each byte of a path.
    pub(super) fn steps_per_byte(&self) -> usize {
        self.blocks.len()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val(&*self.blocks)
    }

    /// Whether the first words of a path match.
    pub(super) fn begins(&self, path: &str) -> bool {
        // The states of most patterns fit into one register.
        if self.blocks.len() == 1 { self.run::<1>(path) } else { self.run::<BLOCKS_MAX>(path) }
    }

    fn run<const BLOCKS: usize>(&self, path: &str) -> bool {
        let (mut active, mut folders) = ([0_u64; BLOCKS], [0_u64; BLOCKS]);
        (active[0], folders[0]) = (1, self.blocks[0].folders & 1);
        for word in path.as_bytes().split(|byte| *byte == b'/') {
            let is_alive = word.iter().all(|&byte| self.advance(&mut active, byte, u64::MAX))
                && self.advance(&mut active, b'/', 0);
            if !is_alive && folders == [0; BLOCKS] {
                return false;
            }
            if active[self.last / BLOCK_STATES] & (1 << (self.last % BLOCK_STATES)) != 0 {
                return true;
            }
            for ((active, folders), block) in active.iter_mut().zip(&mut folders).zip(&self.blocks)
            {
                *folders |= *active & block.folders;
                *active |= *folders;
            }
        }
        false
    }

    /// Reads a byte, and returns whether any state is still active. Of the states before a star,
    /// those in `staying` remain active.
    fn advance<const BLOCKS: usize>(
        &self,
        active: &mut [u64; BLOCKS],
        byte: u8,
        staying: u64,
    ) -> bool {
        let (low, high) = (usize::from(byte & 15), usize::from(byte >> 4));
        let (mut carry, mut any) = (0, 0);
        for (states, block) in active.iter_mut().zip(&self.blocks) {
            let advanced = ((*states << 1) | carry) & block.by_low[low] & block.by_high[high];
            carry = *states >> (BLOCK_STATES - 1);
            *states = advanced | (*states & block.stars & staying);
            any |= *states;
        }
        any != 0
    }
}

/// An element of a pattern.
#[derive(Clone, Copy)]
enum Symbol {
    Byte(u8),
    Star,
    Folders,
}

impl Word {
    /// The word and the slash that ends it.
    fn symbols(&self) -> impl Iterator<Item = Symbol> {
        let (text, has_stars, end) = match self {
            Self::Literal(text) => (&**text, false, Symbol::Byte(b'/')),
            Self::Glob(text) => (&**text, true, Symbol::Byte(b'/')),
            Self::Any => ("*", true, Symbol::Byte(b'/')),
            Self::Folders => ("", false, Symbol::Folders),
        };
        let symbol =
            move |byte| if has_stars && byte == b'*' { Symbol::Star } else { Symbol::Byte(byte) };
        text.bytes().map(symbol).chain([end])
    }
}
