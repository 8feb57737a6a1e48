//! A buffer in memory that moves to an anonymous temporary file when it exceeds a limit.

use std::fs::File;
use std::io::{self, Read, Seek, Write};

use bytes::Bytes;
use ranch_platform::host;

use crate::forwarding::ForwardError;

/// Bytes read from the file at once.
const PIECE: usize = 256 << 10;

/// A buffer that is being written.
pub struct Spool {
    in_memory: usize,
    bytes: u64,
    memory: Vec<u8>,
    file: Option<File>,
}

/// A buffer that is being read.
pub struct SpoolReader {
    left: u64,
    memory: Option<Bytes>,
    file: Option<File>,
}

impl Spool {
    /// An empty buffer that keeps up to `in_memory` bytes in memory.
    pub fn new(in_memory: usize) -> Self {
        Self { in_memory, bytes: 0, memory: Vec::new(), file: None }
    }

    /// Bytes written so far.
    pub fn len(&self) -> u64 {
        self.bytes
    }

    pub async fn write(&mut self, bytes: Vec<u8>) -> Result<(), ForwardError> {
        self.bytes += bytes.len() as u64;
        self.memory.extend_from_slice(&bytes);
        if self.memory.len() > self.in_memory { self.spill().await } else { Ok(()) }
    }

    /// Moves the contents of the memory to the file.
    async fn spill(&mut self) -> Result<(), ForwardError> {
        let bytes = std::mem::take(&mut self.memory);
        let file = self.file.take();
        let file = blocking(move || {
            let mut file = file.map_or_else(tempfile::tempfile, Ok)?;
            file.write_all(&bytes)?;
            Ok(file)
        });
        self.file = Some(file.await?);
        Ok(())
    }

    /// Starts to read what was written.
    pub async fn into_reader(mut self) -> Result<SpoolReader, ForwardError> {
        if self.file.is_none() {
            let memory = Some(Bytes::from(self.memory));
            return Ok(SpoolReader { left: 0, memory, file: None });
        }
        self.spill().await?;
        let Some(mut file) = self.file.take() else { return Err(ForwardError::InvalidReply) };
        let file = blocking(move || file.rewind().map(|()| file)).await?;
        Ok(SpoolReader { left: self.bytes, memory: None, file: Some(file) })
    }
}

impl SpoolReader {
    /// The next chunk; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ForwardError> {
        if let Some(memory) = self.memory.take().filter(|memory| !memory.is_empty()) {
            return Ok(Some(memory));
        }
        let Some(mut file) = self.file.take().filter(|_| self.left > 0) else { return Ok(None) };
        let wanted = self.left.min(PIECE as u64) as usize;
        let read = blocking(move || {
            let mut piece = vec![0; wanted];
            file.read_exact(&mut piece)?;
            Ok((file, piece))
        });
        let (file, piece) = read.await?;
        self.left -= piece.len() as u64;
        self.file = Some(file);
        Ok(Some(piece.into()))
    }
}

/// Runs disk I/O on a thread that may block. An error aborts the response, so that no client
/// mistakes it for a complete one.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, ForwardError> {
    let done = host::spawn_blocking(work).await.map_err(io::Error::other).flatten();
    done.map_err(|error| {
        tracing::error!(%error, "cannot use a temporary file; free space in its directory, TMPDIR");
        ForwardError::DiskFull { node: 0 }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn returns_the_same_bytes_from_memory_and_from_a_file() {
        for in_memory in [0, 10, 1 << 20] {
            let mut spool = Spool::new(in_memory);
            let mut expected = Vec::new();
            for length in [0, 7, 300_000, 1, 400_000] {
                let piece: Vec<u8> = (0..length).map(|n: usize| (n % 251) as u8).collect();
                expected.extend_from_slice(&piece);
                spool.write(piece).await.unwrap();
            }
            assert_eq!(spool.len(), expected.len() as u64);
            assert_eq!(spool.file.is_some(), in_memory < 300_000);
            let mut reader = spool.into_reader().await.unwrap();
            let mut got = Vec::new();
            while let Some(piece) = reader.next().await.unwrap() {
                got.extend_from_slice(&piece);
            }
            assert_eq!(got, expected);
        }
        let mut empty = Spool::new(10).into_reader().await.unwrap();
        assert!(empty.next().await.unwrap().is_none());
    }
}
