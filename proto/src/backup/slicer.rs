//! Divides the contents of a large scroll into slices.
//!
//! A slice says nothing about its scroll, so a moved or copied scroll has the slices of its
//! original. It consists of whole [parts](crate::parts), so an insertion changes few slices, and a
//! restore uploads the same parts as the original upload.

use bytes::{Bytes, BytesMut};
use prost::Message;

use super::{BackupError, Chunk, VERSION_WITH_SLICES, decode_chunk, digest};
use crate::limit::Limit;
use crate::parts::{self, PART_BYTES_MAX, PART_BYTES_MIN};
use crate::schema::{BackupChunk, SliceRef};

/// Minimum size of a slice, in bytes, unless it is the last one. The average is twice as large.
const SLICE_BYTES_MIN: usize = 512 << 10;
/// Maximum size of a slice, in bytes.
pub const SLICE_BYTES_MAX: usize = 4 << 20;
/// A slice that has its minimum size ends after a part whose length is a multiple of this number.
const FURTHER_PARTS_AVERAGE: usize = 8;

/// Whether contents of this length get slices. Below this size, the reference to a slice would
/// take more than a hundredth of the bytes that it saves.
#[must_use]
pub fn needs_slices(length: u64) -> bool {
    length >= Limit::PartBytes.of(PART_BYTES_MIN) as u64
}

/// Splits the contents of one scroll into slices.
#[derive(Debug, Default)]
pub struct Slicer {
    pending: BytesMut,
    /// Bytes of the complete parts in `pending`.
    parts_bytes: usize,
    references: Vec<SliceRef>,
}

impl Slicer {
    /// Adds the next bytes. Returns the slices that are complete.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<Chunk> {
        self.pending.extend_from_slice(bytes);
        let mut complete = Vec::new();
        while let Some(length) = parts::first_length(&self.pending[self.parts_bytes..]) {
            self.parts_bytes += length;
            let ends_here =
                self.parts_bytes >= SLICE_BYTES_MIN && length.is_multiple_of(FURTHER_PARTS_AVERAGE);
            if ends_here || self.parts_bytes + PART_BYTES_MAX > SLICE_BYTES_MAX {
                complete.push(self.split_off(self.parts_bytes));
            }
        }
        complete
    }

    /// Returns the last slice, if any bytes are left, and the references to all slices.
    pub fn finish(mut self) -> (Option<Chunk>, Vec<SliceRef>) {
        let left = self.pending.len();
        ((left > 0).then(|| self.split_off(left)), self.references)
    }

    fn split_off(&mut self, length: usize) -> Chunk {
        self.parts_bytes = 0;
        let slice = self.pending.split_to(length).freeze();
        let chunk = BackupChunk { version: VERSION_WITH_SLICES, scrolls: Vec::new(), slice };
        let bytes = Bytes::from(chunk.encode_to_vec());
        let digest = digest(&bytes);
        self.references.push(SliceRef {
            digest: Bytes::copy_from_slice(&digest),
            chunk_bytes: bytes.len() as u64,
            length: length as u64,
        });
        Chunk { digest, bytes, outline: None }
    }
}

/// The contents in a chunk that is a slice. Any other chunk has none.
pub fn decode_slice(bytes: Bytes) -> Result<Bytes, BackupError> {
    decode_chunk(bytes).map(|chunk| chunk.slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slices(contents: &[u8], step: usize) -> Vec<Chunk> {
        let mut slicer = Slicer::default();
        let mut chunks: Vec<_> = contents.chunks(step).flat_map(|it| slicer.push(it)).collect();
        let (last, references) = slicer.finish();
        chunks.extend(last);
        assert!(references.iter().map(|it| &it.digest[..]).eq(chunks.iter().map(|it| &it.digest)));
        assert_eq!(references.iter().map(|it| it.length).sum::<u64>(), contents.len() as u64);
        chunks
    }

    #[test]
    fn slices_depend_only_on_the_nearby_contents() {
        let mut contents = vec![0; 10 << 20];
        blake3::Hasher::new().finalize_xof().fill(&mut contents);
        let before = slices(&contents, 1 << 20);
        assert!((4..20).contains(&before.len()), "{}", before.len());
        assert_eq!(slices(&contents, 700_001), before);
        let decoded = before.iter().map(|slice| decode_slice(slice.bytes.clone()).unwrap());
        assert!(decoded.collect::<Vec<_>>().concat() == contents);
        contents.insert(3 << 20, 7);
        let after = slices(&contents, 1 << 20);
        assert!(after.iter().filter(|slice| !before.contains(slice)).count() <= 3);
    }

    #[test]
    fn the_encoding_of_a_slice_does_not_change() {
        assert_eq!(slices(b"hay", 2)[0].bytes, b"\x08\x04\x1a\x03hay"[..]);
    }
}
