//! Encodes the pages of a snapshot for their transfer.

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::message;
use ranch_compression::mixed::{self, Span};
use ranch_platform::host;
use ranch_proto::schema::{SnapshotAnswer, SnapshotPage};
use xxhash_rust::xxh3::xxh3_64;

use crate::error::SnapshotFault;
use crate::keys;

/// Maximum size of a received page, in bytes. It is far more than the largest row.
const PAGE_BYTES_MAX: u64 = 64 << 20;

pub(super) fn pack(page: &SnapshotPage, compresses: bool) -> SnapshotAnswer {
    let (bytes, mut packed) = (page.encode_to_vec(), Vec::new());
    let spans = if compresses { tenant_spans(page) } else { Vec::new() };
    mixed::pack(&bytes, &spans, &mut packed);
    if packed.len() < bytes.len() {
        host::reached("a snapshot page is compressed");
    }
    SnapshotAnswer { page: packed.into(), size: bytes.len() as u64, checksum: xxh3_64(&bytes) }
}

/// Locates each tenant's blocks and rows in the encoded page. All other rows stay uncompressed,
/// because they mix tenants or hold credentials.
fn tenant_spans(page: &SnapshotPage) -> Vec<Span<&[u8]>> {
    let blocks = page.blocks.iter().map(|block| (&block.end, message::encoded_len(1, block)));
    let rows = page.rows.iter().map(|row| (&row.key, message::encoded_len(2, row)));
    let (mut spans, mut end) = (Vec::<Span<&[u8]>>::new(), 0);
    for (key, bytes) in blocks.chain(rows) {
        let start = end;
        end += bytes;
        let Some((_, tenant)) = keys::tenant_of(key) else { continue };
        match spans.last_mut() {
            Some((last, owner)) if (last.end, *owner) == (start, tenant) => last.end = end,
            _ => spans.push((start..end, tenant)),
        }
    }
    spans
}

pub(super) fn unpack(answer: &SnapshotAnswer) -> Result<SnapshotPage, SnapshotFault> {
    let (bytes_max, mut bytes) = (answer.size.min(PAGE_BYTES_MAX) as usize, Vec::new());
    let unpacked = mixed::unpack(&answer.page, bytes_max, &mut bytes);
    if unpacked.is_err() || xxh3_64(&bytes) != answer.checksum {
        return Err(SnapshotFault::Hash);
    }
    SnapshotPage::decode(Bytes::from(bytes)).map_err(|_| SnapshotFault::Malformed)
}

/// Estimates a sample's size on disk, where tables are compressed with LZ4.
pub(super) fn stored_bytes(sample: &SnapshotAnswer) -> Result<u64, SnapshotFault> {
    Ok(lz4_flex::block::compress(&unpack(sample)?.encode_to_vec()).len() as u64)
}

#[cfg(test)]
mod tests {
    use ranch_proto::ids::GroupId;
    use ranch_proto::schema::SnapshotRow;

    use super::*;

    /// R4.
    #[test]
    fn only_the_rows_of_one_tenant_share_a_context() {
        let value: Bytes = (0..2_000_u32).map(|it| xxh3_64(&it.to_be_bytes()) as u8 % 16).collect();
        let packed_kb = |keys: [Vec<u8>; 2]| {
            let rows = keys.map(|key| SnapshotRow { key: key.into(), value: value.clone() });
            let page = SnapshotPage { rows: rows.into(), ..SnapshotPage::default() };
            let answer = pack(&page, true);
            assert_eq!(unpack(&answer).unwrap(), page);
            answer.page.len() / 1_000
        };
        let note = |tenant| keys::body(GroupId(1), tenant, "notes", b"x");
        assert_eq!(packed_kb(["a", "a"].map(note)), 1);
        assert_eq!(packed_kb(["a", "b"].map(note)), 2, "the size reveals a correct guess");
        assert_eq!(packed_kb([1, 2].map(|kind| keys::meta_record(kind, b"a"))), 4);
    }
}
