//! The chunks of the previous backup that an export may declare unchanged, so that it need not read
//! their scrolls.
//!
//! A tenant's list of chunks has each chunk of scrolls after its slices. The index has the outlines
//! of these chunks, unless it was rebuilt. Nothing is offered then.

use prost::Message as _;
use ranch_proto::backup::BASE_BYTES_MAX;
use ranch_proto::schema::ExportBase;

use crate::index::Contents;
use crate::manifest::{ChunkRef, StoredTenant};

/// Bytes of a request that are reserved for the totals, and that an outline needs besides its own.
const TOTALS_BYTES: usize = 64;
const OUTLINE_OVERHEAD_BYTES: usize = 4;

pub struct Offer<'a> {
    pub base: ExportBase,
    /// For each outline of the base, its slices and its chunk.
    pub chunks: Vec<&'a [ChunkRef]>,
}

impl<'a> Offer<'a> {
    /// Offers the intact chunks of the tenant at `position` in an export; `None` if that cannot
    /// save work.
    pub fn new(
        previous: &'a StoredTenant,
        position: usize,
        index: &Contents,
        is_intact: impl Fn(&ChunkRef) -> bool,
    ) -> Option<Self> {
        let outline_of = |chunk: &ChunkRef| index.chunks.get(&chunk.digest)?.outline.as_ref();
        let groups = previous.chunks.split_inclusive(|chunk| outline_of(chunk).is_some());
        let groups = groups.map(|group| Some((outline_of(group.last()?)?, group)));
        let groups: Vec<_> = groups.collect::<Option<_>>()?;
        let exported = &previous.exported;
        // If scrolls are missing, a chunk without an outline was taken for a slice.
        let scrolls: u64 = groups.iter().map(|(outline, _)| outline.scrolls).sum();
        if scrolls != exported.scrolls || groups.len() < 2 {
            return None;
        }
        let mut bytes = TOTALS_BYTES;
        let intact = groups.into_iter().filter(|(_, group)| group.iter().all(&is_intact));
        let fitting = intact.take_while(|(outline, _)| {
            bytes += outline.encoded_len() + OUTLINE_OVERHEAD_BYTES;
            bytes <= BASE_BYTES_MAX
        });
        let (outlines, chunks) = fitting.map(|(outline, group)| (outline.clone(), group)).unzip();
        let base = ExportBase {
            position: position as u64,
            generation: exported.generation,
            revision: exported.revision,
            last_write_ms: exported.last_write_ms,
            expiry_changes: exported.expiry_changes,
            chunks: outlines,
        };
        Some(Self { base, chunks })
    }
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::ChunkOutline;

    use super::*;

    #[test]
    fn only_intact_chunks_with_all_their_slices_are_offered() {
        let chunks: Vec<_> = (0..5).map(|byte| ChunkRef::new(&[byte; 32], 1)).collect();
        let mut previous = StoredTenant { chunks: chunks.clone(), ..StoredTenant::default() };
        previous.exported.scrolls = 3;
        let mut index = Contents::default();
        for chunk in [&chunks[1], &chunks[2], &chunks[4]] {
            let outline = Some(ChunkOutline { scrolls: 1, ..ChunkOutline::default() });
            index.chunks.entry(chunk.digest.clone()).or_default().outline = outline;
        }
        let offer = Offer::new(&previous, 0, &index, |chunk| *chunk != chunks[3]).unwrap();
        assert_eq!(offer.chunks, [&chunks[..2], &chunks[2..3]]);
        index.chunks.remove(&chunks[1].digest);
        assert!(Offer::new(&previous, 0, &index, |_| true).is_none());
    }
}
