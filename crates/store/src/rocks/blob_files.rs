//! Lists the blob files of a database and reads their keys. The bindings can do neither.
//!
//! ```text
//! file   = header (30 bytes) | record* | footer (32 bytes)       sorted by key
//! record = key_bytes u64 | value_bytes u64 | 16 more bytes | key | value
//! ```
//! Numbers are little-endian. The format is that of `db/blob/blob_log_format.h` in `RocksDB`.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use bytes::Buf as _;
use rocksdb::DB;
use rustix::fs::{Advice, fadvise};

const HEADER_BYTES: u64 = 30;
const FOOTER_BYTES: u64 = 32;
const RECORD_HEADER_BYTES: usize = 32;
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
pub(crate) fn list(db: &DB) -> io::Result<Vec<BlobFile>> {
    let text = db.property_value("rocksdb.sstables").map_err(io::Error::other)?.unwrap_or_default();
    let parse = |line: &str| {
        let field = |name| line.split(' ').skip_while(|word| *word != name).nth(1)?.parse().ok();
        Some(BlobFile {
            number: field("blob_file_number:")?,
            bytes: field("total_blob_bytes:")?,
            garbage_bytes: field("garbage_blob_bytes:")?,
        })
    };
    let lines = text.lines().filter(|line| line.starts_with("blob_file_number:"));
    lines.map(parse).collect::<Option<_>>().ok_or_else(|| io::ErrorKind::InvalidData.into())
}

impl BlobFile {
    /// Calls `visit` with each key, in order. Reads no values.
    pub(crate) fn for_each_key(self, db: &DB, mut visit: impl FnMut(&[u8])) -> io::Result<()> {
        let file = File::open(db.path().join(format!("{:06}.blob", self.number)))?;
        fadvise(&file, 0, None, Advice::Random)?;
        let end = file.metadata()?.len().saturating_sub(FOOTER_BYTES);
        let (mut offset, mut key) = (HEADER_BYTES, Vec::new());
        while offset < end {
            let mut header = [0; RECORD_HEADER_BYTES];
            file.read_exact_at(&mut header, offset)?;
            offset += RECORD_HEADER_BYTES as u64;
            let mut header = &header[..];
            let (key_bytes, value_bytes) = (header.get_u64_le(), header.get_u64_le());
            if key_bytes > KEY_BYTES_MAX || value_bytes > end {
                return Err(io::ErrorKind::InvalidData.into());
            }
            key.resize(key_bytes as usize, 0);
            file.read_exact_at(&mut key, offset)?;
            visit(&key);
            offset += key_bytes + value_bytes;
        }
        Ok(())
    }
}
