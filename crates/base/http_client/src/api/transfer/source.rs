//! Contents in memory or in a file, which a transfer reads in any order.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use xxhash_rust::xxh3::Xxh3;

/// Bytes that are read at once. Other work of the task waits only for one such read. The
/// allocator reuses buffers of this size, whereas it maps new memory for each MiB.
pub(super) const PIECE_BYTES: u64 = 512 << 10;

#[derive(Clone, Debug)]
pub struct Source {
    store: Store,
    size: u64,
}

#[derive(Clone, Debug)]
enum Store {
    Memory(Bytes),
    File { file: Arc<Mutex<File>>, start: u64 },
}

impl From<Bytes> for Source {
    fn from(bytes: Bytes) -> Self {
        Self { size: bytes.len() as u64, store: Store::Memory(bytes) }
    }
}

impl Source {
    /// A regular file, from its position to its present end.
    pub fn file(mut file: File) -> io::Result<Self> {
        let start = file.stream_position()?;
        let size = file.metadata()?.len().saturating_sub(start);
        Ok(Self { store: Store::File { file: Arc::new(Mutex::new(file)), start }, size })
    }

    pub fn size(&self) -> u64 {
        self.size
    }

    /// The contents, unless they are in a file.
    pub fn in_memory(&self) -> Option<&Bytes> {
        if let Store::Memory(bytes) = &self.store { Some(bytes) } else { None }
    }

    /// Reads a range, which must lie within the contents.
    pub fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        match &self.store {
            Store::Memory(bytes) => Ok(bytes.slice(range.start as usize..range.end as usize)),
            Store::File { file, start } => {
                let (mut file, length) = (file.lock(), range.end - range.start);
                let mut bytes = Vec::with_capacity(length as usize);
                file.seek(SeekFrom::Start(start + range.start))?;
                (&mut *file).take(length).read_to_end(&mut bytes)?;
                if bytes.len() as u64 == length { Ok(bytes.into()) } else { Err(changed()) }
            }
        }
    }

    /// Reads all contents in pieces.
    pub fn pieces(&self) -> impl Iterator<Item = io::Result<Bytes>> {
        let starts = (0..self.size).step_by(PIECE_BYTES as usize);
        starts.map(move |start| self.read(start..self.size.min(start + PIECE_BYTES)))
    }

    /// The hash that lists and changes give for these contents.
    pub fn hash(&self) -> io::Result<String> {
        let mut hasher = Hasher::default();
        for piece in self.pieces() {
            hasher.update(&piece?);
        }
        Ok(hasher.finish())
    }
}

/// Computes the hash that lists and changes give: XXH3-128 in hexadecimal.
#[derive(Default)]
pub struct Hasher(Box<Xxh3>);

impl Hasher {
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub fn finish(&self) -> String {
        format!("{:032x}", self.0.digest128())
    }
}

/// The error for a file that another program changes during a transfer.
pub(super) fn changed() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "it has changed during the transfer; try again")
}
