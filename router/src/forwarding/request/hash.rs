//! Hashes by which shards recognize the same request or scope.

use bytes::Bytes;
use xxhash_rust::xxh3::Xxh3;

/// XXH3-128 of several parts. Each part is prefixed with its length as a big-endian u64, so that
/// different lists of parts never give the same input.
pub fn hash<const N: usize>(parts: [&[u8]; N]) -> Bytes {
    let mut hasher = Xxh3::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    Bytes::copy_from_slice(&hasher.digest128().to_be_bytes())
}
