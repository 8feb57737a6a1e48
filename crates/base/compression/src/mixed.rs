//! Packs a buffer that holds the data of several owners, with one compression context for each.
//!
//! The packed size therefore does not show whether two owners have similar data. Bytes without an
//! owner are copied unchanged, and so are those that do not compress.
//!
//! ```text
//! packed = run*                                  all numbers are varints
//! run    = 0 | length | bytes
//!        | stream | length | gzip size | gzip    the first run of a stream; streams count from 1
//!        | stream | length                       the next bytes of that stream
//! ```

use std::collections::BTreeMap;
use std::ops::Range;

use prost::encoding::{decode_varint, encode_varint};

use crate::{BYTES_MIN, Error, compress, decompress};

/// A part of a buffer, and its owner.
pub type Span<Owner> = (Range<usize>, Owner);

/// Appends the packed form of `data` to `packed`. The spans must ascend without overlapping.
pub fn pack<Owner: Ord>(data: &[u8], spans: &[Span<Owner>], packed: &mut Vec<u8>) {
    let mut unpacked = BTreeMap::<&Owner, Vec<u8>>::new();
    for (range, owner) in spans {
        unpacked.entry(owner).or_default().extend_from_slice(&data[range.clone()]);
    }
    let (mut streams, mut end) = (BTreeMap::new(), 0);
    for (range, owner) in spans {
        let gzip = unpacked.remove(owner).and_then(|bytes| compress(&bytes));
        if gzip.is_some() {
            streams.insert(owner, streams.len() + 1);
        }
        let Some(&stream) = streams.get(owner) else { continue };
        put_literal(&data[end..range.start], packed);
        encode_varint(stream as u64, packed);
        encode_varint(range.len() as u64, packed);
        if let Some(gzip) = gzip {
            put_bytes(&gzip, packed);
        }
        end = range.end;
    }
    put_literal(&data[end..], packed);
}

/// Reverses [`pack`], and appends at most `bytes_max` bytes to `data`. Checks each size before
/// allocating.
pub fn unpack(mut packed: &[u8], bytes_max: usize, data: &mut Vec<u8>) -> Result<(), Error> {
    // Each stream with the number of its bytes that have been used.
    let mut streams: Vec<(Vec<u8>, usize)> = Vec::new();
    let mut room = bytes_max;
    while !packed.is_empty() {
        let Some(index) = take_number(&mut packed)?.checked_sub(1) else {
            let literal = take_bytes(&mut packed)?;
            room = room.checked_sub(literal.len()).ok_or(Error::TooLarge { bytes_max })?;
            data.extend_from_slice(literal);
            continue;
        };
        let length = take_number(&mut packed)?;
        if index == streams.len() {
            let stream = decompress(take_bytes(&mut packed)?, room)?;
            // Tiny streams would cost time without using up the room.
            room = room.checked_sub(stream.len().max(BYTES_MIN)).ok_or(Error::Damaged)?;
            streams.push((stream, 0));
        }
        let (stream, used) = streams.get_mut(index).ok_or(Error::Damaged)?;
        data.extend_from_slice(stream[*used..].get(..length).ok_or(Error::Damaged)?);
        *used += length;
    }
    Ok(())
}

fn put_literal(bytes: &[u8], packed: &mut Vec<u8>) {
    if !bytes.is_empty() {
        packed.push(0);
        put_bytes(bytes, packed);
    }
}

fn put_bytes(bytes: &[u8], packed: &mut Vec<u8>) {
    encode_varint(bytes.len() as u64, packed);
    packed.extend_from_slice(bytes);
}

fn take_number(packed: &mut &[u8]) -> Result<usize, Error> {
    decode_varint(packed).ok().and_then(|number| number.try_into().ok()).ok_or(Error::Damaged)
}

fn take_bytes<'a>(packed: &mut &'a [u8]) -> Result<&'a [u8], Error> {
    let length = take_number(packed)?;
    packed.split_off(..length).ok_or(Error::Damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unpacked(packed: &[u8], bytes_max: usize) -> Result<Vec<u8>, Error> {
        let mut data = Vec::new();
        unpack(packed, bytes_max, &mut data).map(|()| data)
    }

    #[test]
    fn any_buffer_returns_unchanged_and_no_damage_exceeds_the_limit() {
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..200 {
            let (mut data, mut spans, mut packed) = (vec![7], Vec::new(), Vec::new());
            for _ in 0..rng.usize(..12) {
                let (start, owner) = (data.len(), rng.u8(..4));
                let byte_max = if owner == 1 { u8::MAX } else { 9 };
                data.extend((0..rng.usize(..600)).map(|_| rng.u8(..=byte_max)));
                spans.extend((owner > 0).then_some((start..data.len(), owner)));
            }
            pack(&data, &spans, &mut packed);
            assert_eq!(unpacked(&packed, data.len()).as_ref(), Ok(&data));
            assert!(matches!(unpacked(&packed, data.len() - 1), Err(Error::TooLarge { .. })));
            let damaged = rng.usize(..packed.len());
            packed[damaged] = rng.u8(..);
            assert!(unpacked(&packed, data.len()).unwrap_or_default().len() <= data.len());
        }
    }

    #[test]
    fn runs_match_the_golden_bytes() {
        let data = [&b"<"[..], &[b'a'; 200], b"|", &[b'a'; 100]].concat();
        let (gzip, mut packed) = (compress(&[b'a'; 300]).unwrap(), Vec::new());
        pack(&data, &[(1..201, 'a'), (202..302, 'a')], &mut packed);
        let head = [0, 1, b'<', 1, 200, 1, gzip.len() as u8];
        assert_eq!(packed, [&head[..], &gzip[..], &[0, 1, b'|', 1, 100]].concat());
    }
}
