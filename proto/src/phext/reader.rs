//! Splitting phext text into scrolls while it arrives.

use super::{SCROLL_BYTES_MAX, find_delimiter, step};

/// Reads phext text in pieces of any size. Buffers at most one scroll.
///
/// Pass each piece to [`PhextReader::read`] until that returns `None`. After the last piece, call
/// [`PhextReader::finish`]. The reader returns scrolls in coordinate order and omits empty ones.
#[derive(Debug)]
pub struct PhextReader {
    /// The coordinate of the scroll in `text`.
    at: [u32; 9],
    /// The scroll that is being read.
    text: Vec<u8>,
    /// Offset of `text` in the input.
    offset: u64,
    scroll_bytes_max: usize,
}

/// Why a text cannot be read as a phext.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PhextReadError {
    /// A scroll is not UTF-8.
    #[error("the phext is not UTF-8 at byte {offset}")]
    NotUtf8 {
        /// Offset of the invalid byte.
        offset: u64,
    },
    /// A delimiter increments a component beyond `u32::MAX`.
    #[error("the phext goes past coordinate component 4294967295 at byte {offset}")]
    Overflow {
        /// Offset of the delimiter.
        offset: u64,
    },
    #[error("the scroll that begins at byte {offset} is larger than {limit} bytes")]
    ScrollTooLarge {
        /// Offset of the scroll.
        offset: u64,
        /// The limit in bytes.
        limit: usize,
    },
}

impl Default for PhextReader {
    fn default() -> Self {
        Self::new()
    }
}

impl PhextReader {
    /// A reader for scrolls of up to [`SCROLL_BYTES_MAX`] bytes.
    #[must_use]
    pub fn new() -> Self {
        Self::with_limit(SCROLL_BYTES_MAX)
    }

    /// A reader for scrolls of up to `scroll_bytes_max` bytes.
    #[must_use]
    pub fn with_limit(scroll_bytes_max: usize) -> Self {
        Self { at: [1; 9], text: Vec::new(), offset: 0, scroll_bytes_max }
    }

    /// Consumes `piece` up to the end of the next scroll and returns that scroll. Returns `None`
    /// once the whole piece is consumed. Do not use the reader after an error.
    pub fn read(
        &mut self,
        piece: &mut &[u8],
    ) -> Result<Option<([u32; 9], String)>, PhextReadError> {
        while !piece.is_empty() {
            let end = find_delimiter(piece);
            let (text, rest) = piece.split_at(end.unwrap_or(piece.len()));
            self.take_text(text)?;
            *piece = rest;
            let Some((&delimiter, rest)) = rest.split_first() else { break };
            *piece = rest;
            if let Some(scroll) = self.take_delimiter(delimiter)? {
                return Ok(Some(scroll));
            }
        }
        Ok(None)
    }

    /// Returns the last scroll, if the text does not end with a delimiter.
    ///
    /// # Errors
    /// [`PhextReadError::NotUtf8`], also if the text ends within a character.
    pub fn finish(mut self) -> Result<Option<([u32; 9], String)>, PhextReadError> {
        self.take_scroll()
    }

    fn take_text(&mut self, text: &[u8]) -> Result<(), PhextReadError> {
        let limit = self.scroll_bytes_max;
        if text.len() > limit - self.text.len() {
            return Err(PhextReadError::ScrollTooLarge { offset: self.offset, limit });
        }
        self.text.extend_from_slice(text);
        Ok(())
    }

    fn take_delimiter(
        &mut self,
        delimiter: u8,
    ) -> Result<Option<([u32; 9], String)>, PhextReadError> {
        let scroll = self.take_scroll()?;
        step(&mut self.at, delimiter).ok_or(PhextReadError::Overflow { offset: self.offset })?;
        self.offset += 1;
        Ok(scroll)
    }

    fn take_scroll(&mut self) -> Result<Option<([u32; 9], String)>, PhextReadError> {
        if self.text.is_empty() {
            return Ok(None);
        }
        let bytes = self.text.len() as u64;
        let text = String::from_utf8(std::mem::take(&mut self.text)).map_err(|error| {
            let valid = error.utf8_error().valid_up_to() as u64;
            PhextReadError::NotUtf8 { offset: self.offset + valid }
        })?;
        self.offset += bytes;
        Ok(Some((self.at, text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_component_that_overflows_is_an_error() {
        let largest = [1, 1, 1, 1, 1, 1, 1, 1, u32::MAX];
        let mut reader = PhextReader { at: largest, ..PhextReader::new() };
        assert_eq!(reader.read(&mut &b"a\x18b"[..]), Ok(Some((largest, "a".to_owned()))));
        let mut reader = PhextReader { at: largest, ..PhextReader::new() };
        assert_eq!(reader.read(&mut &b"a\x17b"[..]), Err(PhextReadError::Overflow { offset: 1 }));
    }
}
