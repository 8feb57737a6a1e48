//! A list of blocks in a temporary file, because two replicas can differ in millions of places.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read as _, Seek as _, Write as _};

use bytes::Bytes;
use prost::Message as _;
use ranch_proto::schema::SnapshotBlock;

use crate::db::store::StateStore;
use crate::error::StateError;

/// Size up to which adjacent blocks are joined, in bytes. Each query costs several seeks.
const JOINED_BYTES_MAX: u64 = 256 << 10;

pub(super) struct BlockList {
    file: BufWriter<File>,
    count: u64,
    /// Bytes of rows in all blocks.
    pub(super) bytes: u64,
}

impl BlockList {
    pub(super) fn new(store: &StateStore) -> Result<Self, StateError> {
        let file = tempfile::tempfile_in(store.inboxes.dir()).map_err(failed)?;
        Ok(Self { file: BufWriter::new(file), count: 0, bytes: 0 })
    }

    /// Appends a block. The list must not have been read yet.
    pub(super) fn push(&mut self, block: &SnapshotBlock) -> Result<(), StateError> {
        (self.count, self.bytes) = (self.count + 1, self.bytes + block.bytes);
        let encoded = block.encode_to_vec();
        self.file.write_all(&(encoded.len() as u32).to_be_bytes()).map_err(failed)?;
        self.file.write_all(&encoded).map_err(failed)
    }

    /// Joins small adjacent blocks. Only their ranges and sizes remain valid.
    pub(super) fn joined(&mut self, store: &StateStore) -> Result<Self, StateError> {
        let (mut joined, mut blocks) = (Self::new(store)?, self.read()?);
        let Some(mut open) = blocks.next().transpose()? else { return Ok(joined) };
        for block in blocks {
            let block = block?;
            if open.end == block.start && open.bytes + block.bytes <= JOINED_BYTES_MAX {
                (open.end, open.bytes) = (block.end, open.bytes + block.bytes);
            } else {
                joined.push(&std::mem::replace(&mut open, block))?;
            }
        }
        joined.push(&open).map(|()| joined)
    }

    pub(super) fn read(
        &mut self,
    ) -> Result<impl Iterator<Item = Result<SnapshotBlock, StateError>>, StateError> {
        self.file.rewind().map_err(failed)?;
        let mut file = BufReader::new(self.file.get_ref());
        let mut next = move || -> io::Result<SnapshotBlock> {
            let mut length = [0; 4];
            file.read_exact(&mut length)?;
            let mut encoded = vec![0; u32::from_be_bytes(length) as usize];
            file.read_exact(&mut encoded)?;
            SnapshotBlock::decode(Bytes::from(encoded)).map_err(io::Error::other)
        };
        Ok((0..self.count).map(move |_| next().map_err(failed)))
    }
}

fn failed(source: io::Error) -> StateError {
    StateError::io("use a temporary file in", "the state directory")(source)
}
