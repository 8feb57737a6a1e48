//! The format of a record in the log: `version u8 | crc32 u32 BE of the rest | protobuf`.
//!
//! Entries, votes and log ids all have this format. Decoding validates every part of it.
//!
//! The records of entries form a chain: each contains the hash of the record before it. The
//! checksum shows that a record is intact. The chain shows that it is also the one that was written
//! last, and not a truncated one or one from an older state of a file.

use std::num::NonZeroU64;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use ranch_proto::schema as wire;
use xxhash_rust::xxh3::xxh3_64;

use crate::convert::{MissingField, entry_from_wire, entry_to_wire};
use crate::types::Entry;

const VERSION: u8 = 1;
/// Length of version and checksum.
const HEADER_BYTES: usize = 5;

/// Why a record is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The record is shorter than its header.
    #[error("it is truncated")]
    TooShort,
    /// Another version of ranch wrote the record.
    #[error("it has version {found}, which this version of ranch does not support")]
    UnknownVersion {
        /// The version found.
        found: u8,
    },
    /// The bytes are not those that were written.
    #[error("its checksum does not match")]
    Checksum,
    /// The checksum matches, but the bytes are not a valid message.
    #[error("it cannot be decoded: {0}")]
    Malformed(#[from] prost::DecodeError),
    /// The message lacks a required field.
    #[error("it cannot be decoded: {0}")]
    MissingField(#[from] MissingField),
    /// The record belongs to another index.
    #[error("it contains entry {found}")]
    WrongIndex {
        /// The index in the record.
        found: u64,
    },
    /// The record does not continue the record that now precedes it: it was written after a
    /// different one.
    #[error("it does not continue the entry before it, so one of the two is outdated")]
    BrokenChain,
    /// No version of ranch writes such a key.
    #[error("it has an unknown format")]
    UnknownKey,
}

/// Hash of an entry's record, which the next record contains. Never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordHash(NonZeroU64);

impl RecordHash {
    /// Hashes a complete record.
    pub(super) fn of(record: &[u8]) -> Self {
        Self(NonZeroU64::new(xxh3_64(record)).unwrap_or(NonZeroU64::MIN))
    }
}

/// Appends the record of a message to `buffer`.
pub(super) fn encode<M: Message>(buffer: &mut BytesMut, message: &M) {
    let start = put_header(buffer, message.encoded_len());
    message.encode_raw(buffer);
    set_checksum(buffer, start);
}

/// Appends the record of an entry to `buffer`. `prior` is the hash of the record before it. The
/// record ends with the payload if the entry is a normal one.
pub(super) fn encode_entry(buffer: &mut BytesMut, entry: &Entry, prior: Option<RecordHash>) {
    let (link, entry) = (link_to_wire(prior), entry_to_wire(entry));
    let start = put_header(buffer, link.encoded_len() + entry.encoded_len());
    link.encode_raw(buffer);
    entry.encode_raw(buffer);
    set_checksum(buffer, start);
}

fn link_to_wire(prior: Option<RecordHash>) -> wire::LogLink {
    wire::LogLink { prior: prior.map_or(0, |hash| hash.0.get()) }
}

/// Appends the header of a record, still without its checksum. Returns its position.
fn put_header(buffer: &mut BytesMut, length: usize) -> usize {
    buffer.reserve(HEADER_BYTES + length);
    let start = buffer.len();
    buffer.put_u8(VERSION);
    buffer.put_u32(0);
    start
}

fn set_checksum(buffer: &mut BytesMut, start: usize) {
    let sum = crc32fast::hash(&buffer[start + HEADER_BYTES..]);
    buffer[start + 1..start + HEADER_BYTES].copy_from_slice(&sum.to_be_bytes());
}

/// Decodes a record.
pub(super) fn decode<M: Message + Default>(record: &Bytes) -> Result<M, RecordError> {
    if record.len() < HEADER_BYTES {
        return Err(RecordError::TooShort);
    }
    if record[0] != VERSION {
        return Err(RecordError::UnknownVersion { found: record[0] });
    }
    let sum = [record[1], record[2], record[3], record[4]];
    if u32::from_be_bytes(sum) != crc32fast::hash(&record[HEADER_BYTES..]) {
        return Err(RecordError::Checksum);
    }
    Ok(M::decode(record.slice(HEADER_BYTES..))?)
}

/// Decodes the record of the entry at `index`. The entry's payload shares the record's memory.
pub(super) fn decode_entry(record: &Bytes, index: u64) -> Result<Entry, RecordError> {
    let entry = entry_from_wire(decode::<wire::Entry>(record)?)?;
    if entry.log_id.index != index {
        return Err(RecordError::WrongIndex { found: entry.log_id.index });
    }
    Ok(entry)
}

/// Decodes consecutive records and checks that each continues the one before it.
#[derive(Debug, Default)]
pub(super) struct ChainDecoder {
    last: Option<RecordHash>,
}

impl ChainDecoder {
    /// Decodes the record of the entry at `index`, which follows the one decoded before.
    pub(super) fn decode_next(&mut self, record: &Bytes, index: u64) -> Result<Entry, RecordError> {
        let entry = decode_entry(record, index)?;
        let link = wire::LogLink::decode(record.slice(HEADER_BYTES..))?;
        // The first record of a log has no hash of a prior record, and neither do records of older
        // versions.
        if link.prior != 0 && self.last.is_some() && link != link_to_wire(self.last) {
            return Err(RecordError::BrokenChain);
        }
        self.last = Some(RecordHash::of(record));
        Ok(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::test_support::entry;

    fn record(entry: &Entry) -> Bytes {
        let mut buffer = BytesMut::new();
        encode_entry(&mut buffer, entry, None);
        buffer.freeze()
    }

    /// A chain of records.
    fn records(entries: &[Entry]) -> Vec<Bytes> {
        let mut prior = None;
        let chained = entries.iter().map(|entry| {
            let mut buffer = BytesMut::new();
            encode_entry(&mut buffer, entry, prior);
            prior = Some(RecordHash::of(&buffer));
            buffer.freeze()
        });
        chained.collect()
    }

    /// Decodes a chain that begins at index `first`. An error comes with the index of its record.
    fn decode_chain(first: u64, records: &[Bytes]) -> Result<(), (u64, RecordError)> {
        let mut chain = ChainDecoder::default();
        (first..).zip(records).try_for_each(|(index, record)| {
            chain.decode_next(record, index).map(drop).map_err(|error| (index, error))
        })
    }

    #[test]
    fn encodes_golden_bytes() {
        let bytes = record(&entry(2, 9, b"yak"));
        let golden = [
            1, 0xb2, 0x37, 0xe4, 0x96, // version, crc32
            0x0a, 0x06, 0x08, 2, 0x10, 1, 0x18, 9, // log id: term, leader, index
            0x1a, 3, b'y', b'a', b'k', // normal payload
        ];
        assert_eq!(bytes[5..], golden[5..]);
        assert_eq!(bytes[..5], golden[..5]);
        assert!(bytes.ends_with(b"yak"), "the payload must end the record");
        assert_eq!(decode_entry(&bytes, 9), Ok(entry(2, 9, b"yak")));
    }

    #[test]
    fn detects_every_flipped_bit_and_every_truncation() {
        let good = record(&entry(3, 7, b"a command"));
        for at in 0..good.len() {
            assert!(decode_entry(&good.slice(..at), 7).is_err(), "cut at {at}");
            for bit in 0..8 {
                let mut bad = good.to_vec();
                bad[at] ^= 1 << bit;
                assert!(decode_entry(&bad.into(), 7).is_err(), "bit {bit} of byte {at}");
            }
        }
    }

    #[test]
    fn encodes_golden_bytes_of_a_chained_record() {
        let chained = &records(&[entry(2, 9, b"yak"), entry(2, 10, b"gnu")])[1];
        let golden = [
            0x79, 0xa9, 0x92, 0x35, 0xed, 0xd5, 0xcd, 0x79,
            0xce, // prior: xxh3 of the record before, LE
            0x0a, 0x06, 0x08, 2, 0x10, 1, 0x18, 10, 0x1a, 3, b'g', b'n', b'u',
        ];
        assert_eq!(chained[HEADER_BYTES..], golden);
        assert_eq!(decode_entry(chained, 10), Ok(entry(2, 10, b"gnu")));
        // Versions without chains ignore the hash as an unknown field.
        assert!(decode::<wire::Entry>(chained).is_ok());
    }

    #[test]
    fn detects_an_intact_record_of_another_chain() {
        let written = [entry(1, 5, b"ant"), entry(1, 6, b"bee"), entry(1, 7, b"cow")];
        let good = records(&written);
        assert_eq!(decode_chain(5, &good), Ok(()));
        let other = records(&[entry(1, 5, b"ape"), entry(1, 6, b"bee")]);
        for index in [5, 6] {
            let mut mixed = good.clone();
            mixed[index - 5] = other[index - 5].clone();
            let found = decode_chain(5, &mixed);
            assert!(matches!(found, Err((6, RecordError::BrokenChain))), "{index}: {found:?}");
        }
        assert_eq!(decode_chain(6, &good[1..]), Ok(()), "a chain may be read from any record on");
    }

    #[test]
    fn accepts_records_of_versions_without_chains() {
        let old = [record(&entry(1, 5, b"ant")), record(&entry(1, 6, b"bee"))];
        let mut next = BytesMut::new();
        encode_entry(&mut next, &entry(1, 7, b"cow"), Some(RecordHash::of(&old[1])));
        let mixed = [old[0].clone(), old[1].clone(), next.freeze(), record(&entry(1, 8, b""))];
        assert_eq!(decode_chain(5, &mixed), Ok(()));
        let swapped = [record(&entry(1, 6, b"bug")), mixed[2].clone()];
        assert_eq!(decode_chain(6, &swapped), Err((7, RecordError::BrokenChain)));
    }

    #[test]
    fn rejects_wrong_indexes_and_unknown_versions() {
        let error = decode_entry(&record(&entry(1, 4, b"")), 5);
        assert_eq!(error, Err(RecordError::WrongIndex { found: 4 }));
        let mut newer = record(&entry(1, 4, b"")).to_vec();
        newer[0] = 2;
        let error = decode_entry(&newer.into(), 4);
        assert_eq!(error, Err(RecordError::UnknownVersion { found: 2 }));
    }
}
