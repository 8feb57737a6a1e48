//! Contents of any size, of which only the beginning needs to be in memory.

use std::fmt;

use bytes::Bytes;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::merge::TEXT_BYTES_MAX;
use crate::trees::Digest;

/// Bytes that are normally held in memory: all of a text that can be merged.
pub const HELD_BYTES: u64 = TEXT_BYTES_MAX as u64;
/// Largest contents that are ever held as a whole, in bytes. No text is larger.
pub const WHOLE_BYTES_MAX: u64 = ranch_proto::phext::SCROLL_BYTES_MAX as u64;

/// The XXH3-128 by which a ranch describes contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Checksum([u8; 16]);

impl Checksum {
    pub fn of(contents: &[u8]) -> Self {
        Self(xxh3_128(contents).to_be_bytes())
    }

    pub fn parse(hex: &str) -> Option<Self> {
        u128::from_str_radix(hex, 16).ok().map(|number| Self(number.to_be_bytes()))
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

#[derive(Clone, Debug)]
pub struct Contents {
    pub digest: Digest,
    pub checksum: Checksum,
    pub size: u64,
    /// All bytes, or the first ones.
    pub held: Bytes,
    /// The name of the [download](crate::Local::open_download) that has all bytes.
    pub download: Option<Checksum>,
}

impl From<Bytes> for Contents {
    fn from(held: Bytes) -> Self {
        let (digest, checksum) = (Digest::of(&held), Checksum::of(&held));
        Self { digest, checksum, size: held.len() as u64, held, download: None }
    }
}

impl Contents {
    /// Reads all pieces, and holds those that begin within `held_bytes`.
    pub(crate) fn read<E>(
        pieces: impl Iterator<Item = Result<Bytes, E>>,
        held_bytes: u64,
    ) -> Result<Self, E> {
        let mut reading = Reading::new(held_bytes);
        for piece in pieces {
            reading.add(&piece?);
        }
        Ok(reading.finish())
    }

    /// All bytes, if they are in memory.
    pub fn whole(&self) -> Option<&Bytes> {
        Some(&self.held).filter(|held| held.len() as u64 == self.size)
    }
}

/// Contents that arrive in pieces.
pub struct Reading {
    digest: blake3::Hasher,
    checksum: Xxh3,
    size: u64,
    held: Vec<u8>,
    held_bytes: u64,
}

impl Reading {
    pub fn new(held_bytes: u64) -> Self {
        let (digest, checksum) = (blake3::Hasher::new(), Xxh3::new());
        Self { digest, checksum, size: 0, held: Vec::new(), held_bytes }
    }

    pub fn add(&mut self, piece: &[u8]) {
        self.digest.update(piece);
        self.checksum.update(piece);
        if self.size < self.held_bytes {
            self.held.extend_from_slice(piece);
        }
        self.size += piece.len() as u64;
    }

    pub fn finish(self) -> Contents {
        Contents {
            digest: self.digest.finalize().into(),
            checksum: Checksum(self.checksum.digest128().to_be_bytes()),
            size: self.size,
            held: self.held.into(),
            download: None,
        }
    }
}
