//! Writing scrolls as phext text.

use super::DELIMITERS;

/// Writes phext text. Its only state is the current coordinate, so exports can be streamed.
///
/// A scroll far from the previous one needs many delimiters, possibly billions. If the size of the
/// output is limited, check [`delimiters_between`] before writing.
#[derive(Clone, Debug)]
pub struct PhextWriter {
    at: [u32; 9],
    /// Whether a scroll has been written at `at`.
    is_occupied: bool,
}

/// Why a scroll cannot be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PhextWriteError {
    /// The coordinate does not come after the previous coordinate.
    #[error("scrolls are out of order: {next:?} comes after {last:?}")]
    OutOfOrder {
        /// The coordinate of the last scroll.
        last: [u32; 9],
        /// The coordinate of the refused scroll.
        next: [u32; 9],
    },
}

impl Default for PhextWriter {
    fn default() -> Self {
        Self::new()
    }
}

impl PhextWriter {
    /// A writer at the beginning of a phext.
    #[must_use]
    pub fn new() -> Self {
        Self { at: [1; 9], is_occupied: false }
    }

    /// Appends the delimiters up to `coordinate` and then `text` to `out`. The text must not
    /// contain delimiters. An empty text writes nothing.
    ///
    /// # Errors
    /// If `coordinate` does not come after the last one. Nothing is written in this case.
    pub fn write(
        &mut self,
        coordinate: [u32; 9],
        text: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), PhextWriteError> {
        if coordinate < self.at || (self.is_occupied && coordinate == self.at) {
            return Err(PhextWriteError::OutOfOrder { last: self.at, next: coordinate });
        }
        if text.is_empty() {
            return Ok(());
        }
        for (steps, delimiter) in steps(self.at, coordinate).into_iter().zip(DELIMITERS) {
            out.resize(out.len() + steps as usize, delimiter);
        }
        out.extend_from_slice(text);
        self.at = coordinate;
        self.is_occupied = true;
        Ok(())
    }
}

/// The number of delimiters between two coordinates; 0 if `to` does not come after `from`.
#[must_use]
pub fn delimiters_between(from: [u32; 9], to: [u32; 9]) -> u64 {
    steps(from, to).into_iter().map(u64::from).sum()
}

/// The number of delimiters for each component. For the first component that differs, it is the
/// difference. The following components have been reset to 1 by then.
fn steps(from: [u32; 9], to: [u32; 9]) -> [u32; 9] {
    let mut steps = [0; 9];
    if let Some(first) = (0..9).find(|&index| from[index] != to[index])
        && from[first] < to[first]
    {
        steps[first] = to[first] - from[first];
        for index in first + 1..9 {
            steps[index] = to[index].saturating_sub(1);
        }
    }
    steps
}
