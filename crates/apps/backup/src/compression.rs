//! The stored form of a compressed chunk: gzip, and then the beginning of that gzip data's digest.
//!
//! Some flipped bits do not change what gzip decodes to. The digest still reveals the failing disk.

use bytes::Bytes;
use ranch_platform::host;
use ranch_proto::backup::digest;

const CHECK_BYTES: usize = 8;

/// Compresses a chunk, unless that does not make it shorter.
pub async fn pack(chunk: Bytes) -> Bytes {
    let plain = chunk.clone();
    let packing = host::spawn_blocking(move || {
        let mut packed = ranch_compression::compress(&plain)?;
        let check = digest(&packed);
        packed.extend_from_slice(&check[..CHECK_BYTES]);
        (packed.len() < plain.len()).then_some(packed)
    });
    packing.await.ok().flatten().map_or(chunk, Bytes::from)
}

/// Reverses [`pack`] for a chunk of `length` bytes; `None` if it is damaged.
pub fn unpack(stored: Vec<u8>, length: usize) -> Option<Vec<u8>> {
    if stored.len() >= length {
        return Some(stored);
    }
    let (packed, check) = stored.split_last_chunk::<CHECK_BYTES>()?;
    digest(packed).starts_with(check).then(|| ranch_compression::decompress(packed, length).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_flipped_bit_is_detected() {
        let plain = b"hay ".repeat(1_000);
        let stored = pack(plain.clone().into()).await;
        assert_eq!(unpack(stored.to_vec(), plain.len()).unwrap(), plain);
        for bit in 0..8 * stored.len() {
            let mut changed = stored.to_vec();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(unpack(changed, plain.len()), None, "bit {bit}");
        }
    }
}
