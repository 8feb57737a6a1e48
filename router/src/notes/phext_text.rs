//! Writes scrolls as phext text, piece by piece.

use std::pin::pin;

use async_fn_stream::try_fn_stream;
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};
use ranch_proto::Coordinate;
use ranch_proto::phext::DELIMITERS;
use ranch_proto::schema::Scroll;

use crate::forwarding::ForwardError;
use crate::notes::pages;

/// Size of each piece except the last, in bytes.
const PIECE_BYTES: usize = 64 << 10;

/// Joins texts with the delimiters between their coordinates, which must be in order.
pub fn encode(
    scrolls: impl Stream<Item = Result<([u32; 9], Bytes), ForwardError>>,
) -> impl Stream<Item = Result<Bytes, ForwardError>> {
    try_fn_stream(|pieces| async move {
        let (mut scrolls, mut at, mut out) = (pin!(scrolls), [1; 9], Vec::new());
        while let Some((coordinate, mut text)) = scrolls.try_next().await? {
            if coordinate < at {
                return Err(ForwardError::InvalidReply);
            }
            while at != coordinate || !text.is_empty() {
                let room = PIECE_BYTES - out.len();
                if let Some(dimension) = (0..9).find(|&index| at[index] != coordinate[index]) {
                    // A component of 0 is invalid, and could not be reached.
                    let missing = coordinate[dimension].checked_sub(at[dimension]);
                    let run = missing.ok_or(ForwardError::InvalidReply)?.min(room as u32);
                    out.resize(out.len() + run as usize, DELIMITERS[dimension]);
                    at[dimension] += run;
                    at[dimension + 1..].fill(1);
                } else {
                    out.extend_from_slice(&text.split_to(room.min(text.len())));
                }
                if out.len() == PIECE_BYTES {
                    pieces.emit(Bytes::from(std::mem::take(&mut out))).await;
                }
            }
        }
        if !out.is_empty() {
            pieces.emit(out.into()).await;
        }
        Ok(())
    })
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
    use futures_util::{FutureExt as _, stream};

    use super::*;

    fn pieces(scrolls: &[([u32; 9], &'static str)]) -> Vec<Bytes> {
        let scrolls = scrolls.iter().map(|&(coordinate, text)| Ok((coordinate, Bytes::from(text))));
        encode(stream::iter(scrolls)).try_collect().now_or_never().unwrap().unwrap()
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
