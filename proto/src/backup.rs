//! The chunks in which backups store scrolls and records.
//!
//! A chunk holds consecutive scrolls of one tenant in key order, or a slice of the contents of a
//! large scroll. Chunks are named by the BLAKE3 hash of their bytes, and a backup stores only those
//! that it does not have yet.

mod chunker;
mod pieces;
mod schedule;
mod slicer;
mod tenant_groups;

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use xxhash_rust::xxh3::xxh3_128;

pub use chunker::{Chunker, deadline_hash, scroll_key};
pub use pieces::{DIGEST_PREFIX_BYTES, PIECE_BYTES, cut_pieces};
pub use slicer::{SLICE_BYTES_MAX, Slicer, decode_slice, needs_slices};
pub use tenant_groups::GROUP_TENANTS;

use crate::coordinate::Coordinate;
use crate::media_type::{self, ScrollType};
use crate::phext::PHEXT_NAME_BYTES_MAX;
use crate::schema::{
    BackupChunk, BackupRecords, BackupScroll, ChunkOutline, Record, SliceRef, TenantRecord, record,
};
use crate::sizes::{INLINE_MAX, NO_HASH, SCROLL_MAX, scroll_cost};

/// The version of records, and of chunks whose scrolls do not expire.
const VERSION: u32 = 1;
/// The version of chunks with expiring scrolls. An earlier release must not read them, because it
/// would restore the scrolls without their expiry.
const VERSION_WITH_EXPIRY: u32 = 2;
/// The version of chunks with files, which an earlier release would restore as texts or reject as
/// damaged.
const VERSION_WITH_FILES: u32 = 3;
/// The version of slices, and of chunks whose scrolls have slices.
const VERSION_WITH_SLICES: u32 = 4;

/// Maximum size of a chunk, in bytes: the largest scroll without slices, and room for the rest.
pub const CHUNK_BYTES_MAX: u64 = SCROLL_MAX + (1 << 20);
/// Maximum bytes of a chunk in one reply of a node.
pub const REPLY_BYTES_MAX: usize = 1 << 20;
/// Maximum size of an encoded `ExportBase`, in bytes.
pub const BASE_BYTES_MAX: usize = 1 << 20;
/// Size of a [`Digest`], in bytes.
pub const DIGEST_BYTES: usize = 32;

/// The BLAKE3 hash that names a chunk.
pub type Digest = [u8; DIGEST_BYTES];

#[must_use]
pub fn digest(bytes: &[u8]) -> Digest {
    *blake3::hash(bytes).as_bytes()
}

/// The id of the `WithdrawnKey` record by which backups know that a restored tenant was purged.
#[must_use]
pub fn purge_mark(tenant: &TenantRecord) -> Bytes {
    let identity = format!("purged {} {}", tenant.id, tenant.created_ms);
    Bytes::copy_from_slice(&digest(identity.as_bytes()))
}

/// An encoded chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The name of the chunk.
    pub digest: Digest,
    /// An encoded [`BackupChunk`].
    pub bytes: Bytes,
    /// Present if a [`Chunker`] has made the chunk.
    pub outline: Option<ChunkOutline>,
}

impl BackupScroll {
    /// Size of the contents, in bytes, whether they are in the text or in slices.
    #[must_use]
    pub fn length(&self) -> u64 {
        let slices = self.slices.iter().map(|slice| slice.length);
        slices.fold(self.text.len() as u64, u64::saturating_add)
    }

    /// Whether two scrolls have the same bytes. Slices are compared by the hash of the contents.
    #[must_use]
    pub fn has_same_contents(&self, other: &Self) -> bool {
        if self.slices.is_empty() && other.slices.is_empty() {
            return self.text == other.text;
        }
        let hash = |scroll: &Self| {
            if scroll.slices.is_empty() {
                Bytes::copy_from_slice(&xxh3_128(&scroll.text).to_be_bytes())
            } else {
                scroll.hash.clone()
            }
        };
        self.length() == other.length() && hash(self) == hash(other)
    }
}

/// Encodes scrolls that are in key order as one chunk.
#[must_use]
pub fn encode(scrolls: Vec<BackupScroll>) -> Chunk {
    let expires = scrolls.iter().any(|scroll| scroll.expires_ms > 0);
    let version = if scrolls.iter().any(|scroll| !scroll.slices.is_empty()) {
        VERSION_WITH_SLICES
    } else if scrolls.iter().any(BackupScroll::is_file) {
        VERSION_WITH_FILES
    } else if expires {
        VERSION_WITH_EXPIRY
    } else {
        VERSION
    };
    let bytes: Bytes = BackupChunk { version, scrolls, slice: Bytes::new() }.encode_to_vec().into();
    Chunk { digest: digest(&bytes), bytes, outline: None }
}

/// Why a stored chunk or stored records cannot be read. Messages begin with "it" for the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// Malformed protobuf.
    #[error("it cannot be decoded ({reason})")]
    Malformed { reason: String },
    /// An unknown format version.
    #[error("it has format {found}, which this binary cannot read: use the release that wrote it")]
    Version {
        /// The version in the file.
        found: u32,
    },
    /// A scroll is damaged.
    #[error("the scroll at {at} is damaged: {fault}")]
    Scroll {
        /// The scroll's coordinate, or `?` if it is unreadable.
        at: String,
        /// What is damaged.
        fault: &'static str,
    },
}

/// Decodes a chunk and checks each text against its stored hash. A slice has no scrolls.
pub fn decode(bytes: Bytes) -> Result<Vec<BackupScroll>, BackupError> {
    let chunk = decode_chunk(bytes)?;
    for scroll in &chunk.scrolls {
        check(scroll)?;
    }
    Ok(chunk.scrolls)
}

fn decode_chunk(bytes: Bytes) -> Result<BackupChunk, BackupError> {
    let chunk = BackupChunk::decode(bytes)
        .map_err(|error| BackupError::Malformed { reason: error.to_string() })?;
    if !(VERSION..=VERSION_WITH_SLICES).contains(&chunk.version) {
        return Err(BackupError::Version { found: chunk.version });
    }
    Ok(chunk)
}

fn check(scroll: &BackupScroll) -> Result<(), BackupError> {
    let coordinate = Coordinate::from_key(&scroll.coordinate);
    let at = || coordinate.as_ref().map_or_else(|_| "?".to_owned(), ToString::to_string);
    let fault = |fault| Err(BackupError::Scroll { at: at(), fault });
    let name = scroll.phext.as_bytes();
    if coordinate.is_err() {
        return fault("invalid coordinate");
    }
    if name.is_empty() || name.len() > PHEXT_NAME_BYTES_MAX || name.contains(&0) {
        return fault("invalid phext name");
    }
    let length = scroll.length();
    let is_valid = match scroll.scroll_type() {
        ScrollType::Text => length > 0 && str::from_utf8(&scroll.text).is_ok(),
        ScrollType::File(given) => media_type::is_valid(given),
    };
    if !is_valid || scroll.text.len() as u64 > SCROLL_MAX {
        return fault("invalid text");
    }
    if !scroll.slices.is_empty() {
        let is_valid = |slice: &SliceRef| slice.digest.len() == DIGEST_BYTES && slice.length > 0;
        let are_valid = scroll.text.is_empty()
            && scroll.hash.len() == size_of::<u128>()
            && u32::try_from(length).is_ok()
            && scroll.slices.iter().all(is_valid);
        return if are_valid { Ok(()) } else { fault("invalid slices") };
    }
    // Release 0.3.0 stores no hash for some long texts. The digest of the chunk still covers them.
    let lacks_hash = length > INLINE_MAX && scroll.hash[..] == NO_HASH.to_be_bytes();
    if !lacks_hash && xxh3_128(&scroll.text).to_be_bytes()[..] != scroll.hash[..] {
        return fault("its text does not match the stored hash");
    }
    Ok(())
}

/// The bytes that a scroll counts against its tenant's quota.
#[must_use]
pub fn cost(scroll: &BackupScroll) -> u64 {
    scroll_cost(scroll.length())
}

/// The name of the upload by which a restore brings the slices of a scroll.
#[must_use]
pub fn upload_name(scroll: &BackupScroll) -> String {
    crate::hex::encode(&digest(&scroll_key(&scroll.phext, &scroll.coordinate)))
}

/// Encodes records as [`BackupRecords`], without holding all of them in memory.
#[must_use]
pub fn encode_records(records: impl IntoIterator<Item = Record>) -> Bytes {
    // Concatenated messages are the encoding of one message with all their fields.
    let mut bytes = BackupRecords { version: VERSION, ..<_>::default() }.encode_to_vec();
    let mut one = BackupRecords::default();
    for record in records {
        one.records.clear();
        one.records.push(record);
        bytes.extend(one.encode_to_vec());
    }
    bytes.into()
}

fn tenants(records: &mut [Record]) -> impl Iterator<Item = &mut TenantRecord> {
    records.iter_mut().filter_map(|record| match &mut record.entity {
        Some(record::Entity::Tenant(tenant)) => Some(tenant),
        _ => None,
    })
}

/// Decodes what [`encode_records`] returned.
pub fn decode_records(bytes: Bytes) -> Result<Vec<Record>, BackupError> {
    let mut stored = BackupRecords::decode(bytes)
        .map_err(|error| BackupError::Malformed { reason: error.to_string() })?;
    if stored.version != VERSION {
        return Err(BackupError::Version { found: stored.version });
    }
    let enabled: BTreeSet<_> = stored.embeddings_with_exclusions.into_iter().collect();
    for tenant in tenants(&mut stored.records) {
        tenant.embeddings |= enabled.contains(&tenant.id);
    }
    Ok(stored.records)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::chunker::{CHUNK_BYTES_MIN, CHUNK_TARGET_BYTES, LARGE_SCROLL_BYTES};
    use super::*;

    /// R20.
    #[test]
    fn embeddings_that_a_backup_lists_separately_are_restored() {
        let record = |embeddings| {
            let tenant = TenantRecord { id: "ann".into(), embeddings, ..Default::default() };
            Record { entity: Some(record::Entity::Tenant(tenant)), removed: false }
        };
        let (records, embeddings_with_exclusions) = (vec![record(false)], vec!["ann".into()]);
        let stored = BackupRecords { version: VERSION, records, embeddings_with_exclusions };
        assert_eq!(decode_records(stored.encode_to_vec().into()), Ok(vec![record(true)]));
    }

    fn scroll(number: u32, text: &str) -> BackupScroll {
        BackupScroll {
            phext: "p".into(),
            coordinate: Coordinate::Numeric([1, 1, 1, 1, 1, 1, 1, 1, number]).to_key().into(),
            revision: 7,
            created_ms: 8,
            modified_ms: 9,
            hash: xxh3_128(text.as_bytes()).to_be_bytes().to_vec().into(),
            text: text.to_owned().into(),
            ..BackupScroll::default()
        }
    }

    fn chunks_of(scrolls: impl IntoIterator<Item = BackupScroll>) -> Vec<Chunk> {
        let mut chunker = Chunker::default();
        let scrolls = scrolls.into_iter();
        let mut chunks: Vec<_> = scrolls.flat_map(|scroll| chunker.push(scroll)).collect();
        chunks.extend(chunker.finish());
        chunks
    }

    fn digests(chunks: &[Chunk]) -> HashSet<Digest> {
        chunks.iter().map(|chunk| chunk.digest).collect()
    }

    #[test]
    fn only_a_long_text_may_lack_its_hash() {
        for (bytes, is_intact) in [(4_096, false), (4_097, true)] {
            let scroll = BackupScroll { hash: vec![0; 16].into(), ..scroll(1, &"x".repeat(bytes)) };
            assert_eq!(decode(chunks_of([scroll]).remove(0).bytes).is_ok(), is_intact);
        }
    }

    #[test]
    fn the_encoding_of_a_chunk_does_not_change() {
        let chunks = chunks_of([scroll(2, "hay")]);
        assert_eq!(chunks.len(), 1);
        assert_eq!(crate::hex::encode(&chunks[0].bytes), GOLDEN);
        assert_eq!(decode(chunks[0].bytes.clone()).unwrap(), [scroll(2, "hay")]);
    }

    const GOLDEN: &str = "0801122c0a0170120a010101010101010101021807200828093210cae452cfd0\
                          3262abe8c87cf8ff6000d83a03686179";

    #[test]
    fn records_of_an_unknown_version_are_refused() {
        assert_eq!(encode_records(Vec::new())[..], [8, 1]);
        assert_eq!(decode_records(encode_records(Vec::new())), Ok(Vec::new()));
        assert_eq!(
            decode_records(Bytes::from_static(&[8, 2])),
            Err(BackupError::Version { found: 2 })
        );
        assert!(decode_records(Bytes::from_static(&[8])).is_err());
    }

    #[test]
    fn chunks_contain_all_scrolls_in_order_and_have_the_intended_sizes() {
        let text = "x".repeat(900);
        let scrolls: Vec<_> = (1..20_000).map(|number| scroll(number, &text)).collect();
        let chunks = chunks_of(scrolls.clone());
        assert!((8..60).contains(&chunks.len()), "{}", chunks.len());
        for chunk in &chunks[..chunks.len() - 1] {
            let bytes = chunk.bytes.len();
            assert!((CHUNK_BYTES_MIN / 2..=CHUNK_TARGET_BYTES + 2048).contains(&bytes), "{bytes}");
        }
        let decoded = chunks.iter().flat_map(|chunk| decode(chunk.bytes.clone()).unwrap());
        assert!(decoded.eq(scrolls));
    }

    #[test]
    fn changing_one_scroll_changes_at_most_three_chunks() {
        let text = "x".repeat(900);
        let scrolls: Vec<_> = (1..20_000).map(|number| scroll(number * 2, &text)).collect();
        let before = digests(&chunks_of(scrolls.clone()));
        for at in [0, 1, 7_000, 19_990] {
            let mut more = scrolls.clone();
            more.insert(at, scroll(at as u32 * 2 + 1, "new"));
            let mut fewer = scrolls.clone();
            fewer.remove(at);
            let mut longer = scrolls.clone();
            longer[at] = scroll(at as u32 * 2 + 2, &"y".repeat(5_000));
            for changed in [more, fewer, longer] {
                let after = digests(&chunks_of(changed));
                let new = after.difference(&before).count();
                assert!((1..=3).contains(&new), "{new} of {} chunks are new at {at}", after.len());
            }
        }
    }

    #[test]
    fn a_large_scroll_gets_a_chunk_of_its_own() {
        let large = "y".repeat(LARGE_SCROLL_BYTES);
        let chunks = chunks_of([scroll(1, "a"), scroll(2, &large), scroll(3, "b")]);
        let lengths = chunks.iter().map(|chunk| decode(chunk.bytes.clone()).unwrap().len());
        assert_eq!(lengths.collect::<Vec<_>>(), [1, 1, 1]);
    }

    #[test]
    fn errors_name_the_damaged_scroll() {
        let bytes = chunks_of([scroll(2, "hay")]).remove(0).bytes;
        let mut damaged = bytes.to_vec();
        *damaged.last_mut().unwrap() ^= 1;
        let error = decode(damaged.into()).unwrap_err().to_string();
        assert!(error.contains("1.1.1/1.1.1/1.1.2") && error.contains("hash"), "{error}");
        assert!(decode(bytes.slice(..bytes.len() - 1)).is_err());
        let newer = BackupChunk { version: 5, ..BackupChunk::default() }.encode_to_vec();
        assert_eq!(decode(newer.into()), Err(BackupError::Version { found: 5 }));
    }
}
