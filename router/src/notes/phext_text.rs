//! Writes scrolls as phext text, piece by piece.

use bytes::Bytes;
use ranch_proto::Coordinate;
use ranch_proto::phext::DELIMITERS;
use ranch_proto::schema::Scroll;

use crate::forwarding::ForwardError;
use crate::notes::pages::{self};

/// Bytes of a chunk, except the last.
pub const PIECE_BYTES: usize = 64 * 1024;

/// Joins scrolls with the delimiters between them, a chunk at a time.
pub struct Writer {
    at: [u32; 9],
    next: Option<([u32; 9], Bytes)>,
}

impl Writer {
    /// A writer at the start of a phext.
    pub fn new() -> Self {
        Self { at: [1; 9], next: None }
    }

    /// Takes the next scroll. The previous one must have been written.
    ///
    /// # Errors
    /// [`ForwardError::InvalidReply`] if it is out of order.
    pub fn put(&mut self, coordinate: [u32; 9], text: Bytes) -> Result<(), ForwardError> {
        if coordinate < self.at {
            return Err(ForwardError::InvalidReply);
        }
        self.next = Some((coordinate, text));
        Ok(())
    }

    /// Writes more of the current scroll. Returns whether `out` is a complete chunk.
    pub fn advance(&mut self, out: &mut Vec<u8>) -> bool {
        let Some((coordinate, text)) = &mut self.next else { return out.len() >= PIECE_BYTES };
        while let Some(dimension) = (0..9).find(|&index| self.at[index] != coordinate[index]) {
            let room = PIECE_BYTES.saturating_sub(out.len());
            if room == 0 {
                return true;
            }
            // Scrolls come in order, which `put` checks, so the first component that differs is
            // larger.
            let missing = coordinate[dimension].saturating_sub(self.at[dimension]);
            let run = missing.min(room as u32);
            out.resize(out.len() + run as usize, DELIMITERS[dimension]);
            self.at[dimension] += run;
            self.at[dimension + 1..].fill(1);
        }
        let room = PIECE_BYTES.saturating_sub(out.len());
        out.extend_from_slice(&text.split_to(room.min(text.len())));
        if text.is_empty() {
            self.next = None;
        }
        out.len() >= PIECE_BYTES
    }
}

/// The coordinate of a scroll that phext text can represent.
pub fn numeric(scroll: &Scroll) -> Result<[u32; 9], ForwardError> {
    match pages::coordinate(scroll)? {
        Coordinate::Numeric(coordinate) => Ok(coordinate),
        Coordinate::Named(_) | Coordinate::Path(_) => Err(ForwardError::InvalidReply),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pieces(scrolls: &[([u32; 9], &str)]) -> Vec<Vec<u8>> {
        let mut writer = Writer::new();
        let (mut pieces, mut out) = (Vec::new(), Vec::new());
        for (coordinate, text) in scrolls {
            writer.next = Some((*coordinate, Bytes::copy_from_slice(text.as_bytes())));
            while writer.next.is_some() {
                if writer.advance(&mut out) {
                    pieces.push(std::mem::take(&mut out));
                }
            }
        }
        pieces.push(out);
        pieces
    }

    #[test]
    fn writes_the_same_text_as_libphext() {
        let scrolls = [
            ([1, 1, 1, 1, 1, 1, 1, 1, 1], "first"),
            ([1, 1, 1, 1, 1, 1, 1, 1, 3], "third"),
            ([1, 1, 1, 1, 1, 1, 2, 1, 2], "next chapter"),
            ([13, 13, 13, 13, 13, 13, 13, 13, 13], "far"),
        ];
        let mut map = std::collections::HashMap::new();
        for (c, text) in scrolls {
            let coordinate = libphext::phext::to_coordinate(&Coordinate::Numeric(c).to_string());
            map.insert(coordinate, text.to_owned());
        }
        let expected = libphext::phext::implode(map);
        assert_eq!(String::from_utf8(pieces(&scrolls).concat()).unwrap(), expected);
    }

    #[test]
    fn writes_a_distant_coordinate_in_small_chunks() {
        let far = [1, 1, 1, 1, 1, 1, 1, 1, 300_000];
        let pieces = pieces(&[([1; 9], "a"), (far, "b")]);
        assert!(pieces.iter().all(|piece| piece.len() <= PIECE_BYTES + 1));
        let text = pieces.concat();
        assert_eq!(text.len(), 300_001);
        assert_eq!((text[0], text[1], text[300_000]), (b'a', 0x17, b'b'));
    }
}
