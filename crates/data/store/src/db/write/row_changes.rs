//! Lists what a write batch changes. The bindings' own iterator stops silently at a range deletion.
//!
//! A batch has the format of a record in `RocksDB`'s write-ahead log, which is stable: a header,
//! and for each change a tag and one or two byte strings with a varint length.

use prost::encoding::decode_varint;
use rocksdb::WriteBatch;

/// Size of the sequence number and the count with which a batch begins.
const HEADER_BYTES: usize = 12;

/// One change of the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowChange<'a> {
    Put {
        key: &'a [u8],
        value: &'a [u8],
    },
    Merge {
        key: &'a [u8],
    },
    Delete {
        key: &'a [u8],
    },
    DeleteRange {
        low: &'a [u8],
        high: &'a [u8],
    },
    /// Any row may change.
    Unknown,
}

/// The changes of a batch, in order. They end after one that is unknown.
pub(crate) fn row_changes(batch: &WriteBatch) -> impl Iterator<Item = RowChange<'_>> {
    let mut rest = batch.data().get(HEADER_BYTES..).unwrap_or_default();
    std::iter::from_fn(move || {
        let tag = *rest.split_off_first()?;
        Some(decode(tag, &mut rest).unwrap_or_else(|| {
            rest = &[];
            RowChange::Unknown
        }))
    })
}

fn decode<'a>(tag: u8, rest: &mut &'a [u8]) -> Option<RowChange<'a>> {
    let mut next = || {
        let length = decode_varint(rest).ok()?;
        rest.split_off(..length as usize)
    };
    let key = next()?;
    match tag {
        0x0 => Some(RowChange::Delete { key }),
        0x1 => next().map(|value| RowChange::Put { key, value }),
        0x2 => next().map(|_| RowChange::Merge { key }),
        0xF => next().map(|high| RowChange::DeleteRange { low: key, high }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_every_change_that_rocksdb_encodes() {
        let (mut batch, value) = (WriteBatch::default(), &[7; 300][..]);
        batch.put("a", value);
        batch.delete_range("b", "c");
        batch.merge("d", "e");
        batch.delete("");
        batch.single_delete("f");
        batch.put("g", "");
        let expected = [
            RowChange::Put { key: b"a", value },
            RowChange::DeleteRange { low: b"b", high: b"c" },
            RowChange::Merge { key: b"d" },
            RowChange::Delete { key: b"" },
            RowChange::Unknown,
        ];
        assert_eq!(row_changes(&batch).collect::<Vec<_>>(), expected);
    }
}
