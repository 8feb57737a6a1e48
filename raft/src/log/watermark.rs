//! The watermark file, which records how much of the log has been acknowledged.
//!
//! The recovery of a log silently stops at the first write that it cannot read. With the watermark,
//! a start can tell whether the missing writes had been acknowledged, or whether the process
//! crashed while writing them. After each fsync of the log, the writer stores the log's sequence
//! number here, before it acknowledges anything. The file itself is not synced: a power failure can
//! only leave an older watermark, which makes the check less strict, and the log was synced before.
//!
//! The file has two slots, one page apart, which are written alternately, so that a torn write
//! leaves the other slot intact: `format u8 | sequence u64 BE | crc32 u32 BE of both`.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use ranch_platform::atomic_file;

use super::error::LogError;

/// The format of a log in segments. Format 1 is a log in `RocksDB`.
const FORMAT: u8 = 2;
const SLOT_BYTES: usize = 13;
/// Bytes of a slot before its checksum.
const CHECKED_BYTES: usize = 9;
const SLOT_OFFSETS: [u64; 2] = [0, 4096];

/// Why a watermark file cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatermarkFault {
    /// There is a log but no watermark file.
    #[error("is missing, so acknowledged entries of the log may be missing, too")]
    Missing,
    /// Neither slot is intact.
    #[error("is damaged, so acknowledged entries of the log may be missing")]
    Damaged,
    /// Another version of ranch wrote the file.
    #[error("has version {found}, which this version of ranch does not support")]
    UnknownVersion {
        /// The version found.
        found: u8,
    },
}

/// The open watermark file.
#[derive(Debug)]
pub(super) struct Watermark {
    file: File,
    path: PathBuf,
    /// Slot of the next write: the slot with the older sequence number.
    next_slot: usize,
}

impl Watermark {
    /// Creates the file with the number 0, and syncs it.
    pub(super) fn create(path: &Path) -> Result<Self, LogError> {
        let mut contents = Vec::new();
        for offset in SLOT_OFFSETS {
            contents.resize(offset as usize, 0);
            contents.extend(encode_slot(0));
        }
        let created = atomic_file::write(path, &contents, atomic_file::SHARED)
            .and_then(|()| OpenOptions::new().read(true).write(true).open(path));
        let file = created.map_err(|source| io_error(path, "creating", source))?;
        Ok(Self { file, path: path.to_owned(), next_slot: 0 })
    }

    /// Opens the file and reads the highest published number. Returns `None` if there is no file.
    pub(super) fn open(path: &Path) -> Result<Option<(Self, u64)>, LogError> {
        let file = match OpenOptions::new().read(true).write(true).open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(io_error(path, "opening", source)),
        };
        let mut slots = [Err(WatermarkFault::Damaged); 2];
        for (slot, offset) in slots.iter_mut().zip(SLOT_OFFSETS) {
            *slot = read_slot(&file, offset).map_err(|source| io_error(path, "reading", source))?;
        }
        let (newest, sequence) = match slots {
            [Ok(first), Ok(second)] if second > first => (1, second),
            [Ok(first), Ok(_) | Err(WatermarkFault::Damaged)] => (0, first),
            [Err(WatermarkFault::Damaged), Ok(second)] => (1, second),
            [Err(fault), _] | [_, Err(fault)] => {
                return Err(LogError::Watermark { path: path.to_owned(), fault });
            }
        };
        Ok(Some((Self { file, path: path.to_owned(), next_slot: 1 - newest }, sequence)))
    }

    /// Publishes the sequence number up to which the log is durable.
    pub(super) fn publish(&mut self, sequence: u64) -> io::Result<()> {
        self.file.write_all_at(&encode_slot(sequence), SLOT_OFFSETS[self.next_slot])?;
        self.next_slot = 1 - self.next_slot;
        Ok(())
    }

    /// Publishes and syncs both slots.
    pub(super) fn publish_durably(&mut self, sequence: u64) -> io::Result<()> {
        SLOT_OFFSETS.iter().try_for_each(|_| self.publish(sequence).and_then(|()| self.sync()))
    }

    /// Syncs the file.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Path of the file.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

fn io_error(path: &Path, action: &'static str, source: io::Error) -> LogError {
    LogError::Io { path: path.to_owned(), action, source }
}

fn encode_slot(sequence: u64) -> [u8; SLOT_BYTES] {
    let mut slot = [0; SLOT_BYTES];
    slot[0] = FORMAT;
    slot[1..CHECKED_BYTES].copy_from_slice(&sequence.to_be_bytes());
    let sum = crc32fast::hash(&slot[..CHECKED_BYTES]);
    slot[CHECKED_BYTES..].copy_from_slice(&sum.to_be_bytes());
    slot
}

fn read_slot(file: &File, offset: u64) -> io::Result<Result<u64, WatermarkFault>> {
    let mut slot = [0; SLOT_BYTES];
    match file.read_exact_at(&mut slot, offset) {
        Ok(()) => Ok(decode_slot(slot)),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Ok(Err(WatermarkFault::Damaged))
        }
        Err(error) => Err(error),
    }
}

fn decode_slot(slot: [u8; SLOT_BYTES]) -> Result<u64, WatermarkFault> {
    let (mut sequence, mut sum) = ([0; 8], [0; 4]);
    sequence.copy_from_slice(&slot[1..CHECKED_BYTES]);
    sum.copy_from_slice(&slot[CHECKED_BYTES..]);
    if u32::from_be_bytes(sum) != crc32fast::hash(&slot[..CHECKED_BYTES]) {
        return Err(WatermarkFault::Damaged);
    }
    if !(1..=FORMAT).contains(&slot[0]) {
        return Err(WatermarkFault::UnknownVersion { found: slot[0] });
    }
    Ok(u64::from_be_bytes(sequence))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::test_support::Scratch;

    #[test]
    fn reopening_finds_the_newest_number() {
        let dir = Scratch::new();
        let path = dir.path().join("watermark");
        assert!(Watermark::open(&path).unwrap().is_none());
        let mut watermark = Watermark::create(&path).unwrap();
        for sequence in [1, 7, 8, 300] {
            watermark.publish(sequence).unwrap();
            let (reopened, found) = Watermark::open(&path).unwrap().unwrap();
            assert_eq!(found, sequence);
            watermark = reopened;
        }
    }

    #[test]
    fn a_torn_write_leaves_the_previous_number() {
        let dir = Scratch::new();
        let path = dir.path().join("watermark");
        for (last, torn_slot) in [(2_u64, SLOT_OFFSETS[1]), (3, SLOT_OFFSETS[0])] {
            let mut watermark = Watermark::create(&path).unwrap();
            for sequence in 1..=last {
                watermark.publish(sequence).unwrap();
            }
            watermark.file.write_all_at(&[0xAA; 4], torn_slot + 5).unwrap();
            let (_, found) = Watermark::open(&path).unwrap().unwrap();
            assert_eq!(found, last - 1);
        }
    }

    #[test]
    fn rejects_damaged_files_and_unknown_versions() {
        let dir = Scratch::new();
        let path = dir.path().join("watermark");
        let fault = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            match Watermark::open(&path).unwrap_err() {
                LogError::Watermark { fault, .. } => fault,
                other => panic!("{other}"),
            }
        };
        assert_eq!(fault(b""), WatermarkFault::Damaged);
        assert_eq!(fault(&[0; 5000]), WatermarkFault::Damaged);
        let mut newer = encode_slot(5);
        newer[0] = 9;
        let sum = crc32fast::hash(&newer[..CHECKED_BYTES]);
        newer[CHECKED_BYTES..].copy_from_slice(&sum.to_be_bytes());
        assert_eq!(fault(&newer), WatermarkFault::UnknownVersion { found: 9 });
    }
}
