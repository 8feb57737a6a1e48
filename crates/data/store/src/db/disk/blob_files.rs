//! Lists the blob files of a database and reads their records. The bindings can do neither.
//!
//! ```text
//! file   = header (30 bytes) | record* | footer (32 bytes)       sorted by key
//! record = key_bytes u64 | value_bytes u64 | 16 more bytes | key | value
//! value  = uncompressed length as a varint | LZ4 block
//! ```
//! Numbers are little-endian. The format is that of `db/blob/blob_log_format.h` in `RocksDB`.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use bytes::Buf as _;
use prost::encoding::decode_varint;
use rocksdb::DB;
use rustix::fs::{Advice, fadvise};

use crate::error::StateError;

const HEADER_BYTES: u64 = 30;
const FOOTER_BYTES: u64 = 32;
const RECORD_HEADER_BYTES: usize = 32;
const VARINT_BYTES_MAX: u64 = 5;
/// Size above which a key counts as damage, in bytes.
const KEY_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, Copy, Debug)]
pub(crate) struct BlobFile {
    pub(crate) number: u64,
    pub(crate) bytes: u64,
    /// Bytes of the values that no table refers to.
    pub(crate) garbage_bytes: u64,
}

/// The blob files that a database uses, oldest first.
pub(crate) fn list(db: &DB) -> Result<Vec<BlobFile>, StateError> {
    let text = db
        .property_value("rocksdb.sstables")
        .map_err(StateError::engine("list its files"))?
        .unwrap_or_default();
    let parse = |line: &str| {
        let field = |name| line.split(' ').skip_while(|word| *word != name).nth(1)?.parse().ok();
        Some(BlobFile {
            number: field("blob_file_number:")?,
            bytes: field("total_blob_bytes:")?,
            garbage_bytes: field("garbage_blob_bytes:")?,
        })
    };
    let lines = text.lines().filter(|line| line.starts_with("blob_file_number:"));
    let malformed =
        || StateError::io("list the files of", db.path())(ErrorKind::InvalidData.into());
    lines.map(parse).collect::<Option<_>>().ok_or_else(malformed)
}

impl BlobFile {
    pub(crate) fn live_bytes(self) -> u64 {
        self.bytes.saturating_sub(self.garbage_bytes)
    }

    /// Calls `visit` with each record, in order, until it returns false. Reads no values. A file
    /// that a compaction has deleted in the meantime has no records.
    pub(crate) fn for_each(
        self,
        db: &DB,
        mut visit: impl FnMut(&Record<'_>) -> Result<bool, StateError>,
    ) -> Result<(), StateError> {
        let path = db.path().join(format!("{:06}.blob", self.number));
        let failed = |source| StateError::io("read", &path)(source);
        let file = match File::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            opened => opened.map_err(failed)?,
        };
        // The advice affects only the speed.
        let _ = fadvise(&file, 0, None, Advice::Random);
        let end = file.metadata().map_err(failed)?.len().saturating_sub(FOOTER_BYTES);
        let (mut offset, mut buffer) = (HEADER_BYTES, Vec::new());
        while offset < end {
            let record = Record::read(&file, offset..end, &mut buffer).map_err(failed)?;
            offset = if visit(&record)? { record.block.end } else { end };
        }
        Ok(())
    }
}

/// A key and its value in a blob file. The value may be garbage.
pub(crate) struct Record<'a> {
    pub(crate) key: &'a [u8],
    length: u64,
    file: &'a File,
    /// Position of the compressed value.
    block: Range<u64>,
}

impl<'a> Record<'a> {
    /// Reads the first record of `rest`.
    fn read(file: &'a File, rest: Range<u64>, buffer: &'a mut Vec<u8>) -> io::Result<Self> {
        let mut header = [0; RECORD_HEADER_BYTES];
        file.read_exact_at(&mut header, rest.start)?;
        let (mut header, key_at) = (&header[..], rest.start + RECORD_HEADER_BYTES as u64);
        let (key_bytes, value_bytes) = (header.get_u64_le(), header.get_u64_le());
        if key_bytes > KEY_BYTES_MAX || value_bytes > rest.end {
            return Err(ErrorKind::InvalidData.into());
        }
        buffer.resize((key_bytes + value_bytes.min(VARINT_BYTES_MAX)) as usize, 0);
        file.read_exact_at(buffer, key_at)?;
        let (key, mut value) = buffer.split_at(key_bytes as usize);
        let length = decode_varint(&mut value).map_err(io::Error::other)?;
        let block = key_at + (buffer.len() - value.len()) as u64..key_at + key_bytes + value_bytes;
        Ok(Self { key, length, file, block })
    }

    /// The value's uncompressed size, in bytes.
    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Whether `row` begins with this value. False if the value cannot be read.
    pub(crate) fn is_prefix_of(&self, row: &[u8]) -> bool {
        let Some(prefix) = row.get(..self.length as usize) else { return false };
        let mut block = vec![0; (self.block.end - self.block.start) as usize];
        self.file.read_exact_at(&mut block, self.block.start).is_ok()
            && lz4_flex::block::decompress(&block, prefix.len()).is_ok_and(|value| value == prefix)
    }
}
