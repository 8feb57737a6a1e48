//! Encodes the pages of a snapshot for their transfer.

use std::mem::take;

use bytes::{Buf as _, Bytes};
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
    let short = shorten_keys(page);
    let (bytes, mut packed) = (short.encode_to_vec(), Vec::new());
    let spans = if compresses { tenant_spans(page, &short) } else { Vec::new() };
    mixed::pack(&bytes, &spans, &mut packed);
    if packed.len() < bytes.len() {
        host::reached("a snapshot page is compressed");
    }
    let size = page.encoded_len().max(bytes.len()) as u64;
    SnapshotAnswer { page: packed.into(), size, checksum: xxh3_64(&bytes) }
}

/// Omits the prefix that a key shares with the previous key of the same tenant. Each row of a note
/// would otherwise repeat its tenant, phext and folder.
fn shorten_keys(page: &SnapshotPage) -> SnapshotPage {
    let (mut short, mut lengths) = (page.clone(), vec![0; page.rows.len()]);
    for (index, pair) in (1..).zip(page.rows.windows(2)) {
        let (previous, key) = (&pair[0].key, &pair[1].key);
        if keys::tenant_of(key).is_some_and(|owner| keys::tenant_of(previous) == Some(owner)) {
            let shared = previous.iter().zip(key).take_while(|(a, b)| a == b).count();
            lengths[index] = u8::try_from(shared).unwrap_or(u8::MAX);
            short.rows[index].key.advance(lengths[index].into());
        }
    }
    SnapshotPage { shared_key_bytes: lengths.into(), ..short }
}

/// Reverses [`shorten_keys`]; `None` if the lengths do not fit the rows.
fn restore_keys(mut page: SnapshotPage) -> Option<SnapshotPage> {
    let (lengths, mut previous) = (take(&mut page.shared_key_bytes), &[][..]);
    for (row, shared) in page.rows.iter_mut().zip(&lengths) {
        row.key = [previous.get(..usize::from(*shared))?, &row.key].concat().into();
        previous = &row.key;
    }
    (lengths.len() == page.rows.len()).then_some(page)
}

/// Locates each tenant's blocks and rows in the encoding of `short`. All other rows stay
/// uncompressed, because they mix tenants or hold credentials.
fn tenant_spans<'a>(page: &'a SnapshotPage, short: &SnapshotPage) -> Vec<Span<&'a [u8]>> {
    let blocks = page.blocks.iter().map(|block| (&block.end, message::encoded_len(1, block)));
    let sizes = short.rows.iter().map(|row| message::encoded_len(2, row));
    let rows = page.rows.iter().map(|row| &row.key).zip(sizes);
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
    SnapshotPage::decode(Bytes::from(bytes))
        .ok()
        .and_then(restore_keys)
        .ok_or(SnapshotFault::Malformed)
}

/// Estimates a sample's size in LZ4-compressed tables, as a percentage of its full size.
pub(super) fn stored_percent(sample: &SnapshotAnswer) -> Result<u64, SnapshotFault> {
    let bytes = unpack(sample)?.encode_to_vec();
    Ok((100 * lz4_flex::block::compress(&bytes).len() / bytes.len().max(1)).min(100) as u64)
}

#[cfg(test)]
mod tests {
    use ranch_proto::ids::GroupId;
    use ranch_proto::schema::SnapshotRow;

    use super::*;

    fn page_of(keys: [Vec<u8>; 2]) -> SnapshotPage {
        let rows = keys.map(|key| SnapshotRow { key: key.into(), value: Bytes::new() });
        SnapshotPage { rows: rows.into(), ..SnapshotPage::default() }
    }

    #[test]
    fn only_the_keys_of_one_tenant_share_a_prefix() {
        let note = |tenant, length| keys::body(GroupId(1), tenant, "notes", &vec![b'x'; length]);
        for (keys, saved) in [
            ([note("a", 100), note("a", 101)], 100..130),
            ([note("a", 900), note("a", 901)], 240..255),
            ([note("a", 100), note("b", 100)], 0..1),
            ([100, 101].map(|length| keys::meta_record(1, &vec![b'x'; length])), 0..1),
        ] {
            let page = page_of(keys);
            let is_unchanged = shorten_keys(&page).rows == page.rows;
            assert_eq!(is_unchanged, saved.start == 0, "{page:?}");
            let answer = pack(&page, false);
            assert_eq!(unpack(&answer).unwrap(), page);
            assert!(answer.size >= page.encoded_len() as u64, "the sender paces by full keys");
            let found = page.encoded_len().saturating_sub(answer.page.len());
            assert!(saved.contains(&found), "{found} is not in {saved:?}");
        }
    }

    #[test]
    fn prefix_lengths_must_fit_the_rows() {
        let restore = |lengths: &'static [u8]| {
            let page = page_of(["ab", "c"].map(Vec::from));
            restore_keys(SnapshotPage { shared_key_bytes: lengths.into(), ..page })
        };
        assert_eq!(restore(&[0, 2]), Some(page_of(["ab", "abc"].map(Vec::from))));
        for lengths in [&[1, 0][..], &[0, 3], &[0], &[0, 0, 0]] {
            assert_eq!(restore(lengths), None, "{lengths:?}");
        }
    }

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
