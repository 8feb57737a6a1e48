//! Contents as far as import and export need them for comparisons: small ones whole, and large ones
//! by the hash that the ranch lists, so that a comparison needs no transfer.

use std::io;

use bytes::Bytes;
use ranch_http_client::ClientError;
use ranch_http_client::api::{Hasher, Metadata, PhextClient, Source};
use ranch_proto::backup::Digest;
use ranch_proto::phext::SCROLL_BYTES_MAX;

use super::payload::IN_MEMORY_BYTES_MAX;

#[derive(Clone, Debug)]
pub enum Fingerprint {
    Small(Bytes),
    Large { size: u64, hash: String, digest: Option<Digest> },
}

impl PartialEq for Fingerprint {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Small(one), Self::Small(other)) => one == other,
            _ => self.size() == other.size() && self.hash() == other.hash(),
        }
    }
}

impl Fingerprint {
    pub fn of(source: &Source) -> io::Result<Self> {
        if source.size() <= IN_MEMORY_BYTES_MAX {
            return source.read(0..source.size()).map(Self::Small);
        }
        let mut hashers = Hashers::new(source.size());
        for piece in source.pieces() {
            hashers.update(&piece?);
        }
        Ok(hashers.finish())
    }

    /// The fingerprint of a stored version, which is read unless it is large and has a hash.
    pub async fn of_stored(
        client: &PhextClient,
        at: &str,
        version: &Metadata,
    ) -> Result<Self, ClientError> {
        let size = version.size;
        let mut reader = client.reader(at, version.revision, 0..size);
        if size <= IN_MEMORY_BYTES_MAX {
            return Box::pin(reader.read_to_end()).await.map(Self::Small);
        }
        if let Some(hash) = version.hash.clone() {
            return Ok(Self::Large { size, hash, digest: None });
        }
        let mut hashers = Hashers::new(size);
        while let Some(piece) = Box::pin(reader.piece()).await? {
            hashers.update(&piece);
        }
        Ok(hashers.finish())
    }

    pub fn size(&self) -> u64 {
        match self {
            Self::Small(bytes) => bytes.len() as u64,
            Self::Large { size, .. } => *size,
        }
    }

    /// The hash that the ranch lists for these contents.
    pub fn hash(&self) -> String {
        match self {
            Self::Small(bytes) => {
                let mut hasher = Hasher::default();
                hasher.update(bytes);
                hasher.finish()
            }
            Self::Large { hash, .. } => hash.clone(),
        }
    }
}

struct Hashers {
    size: u64,
    hash: Hasher,
    /// `None` for contents that are too large to be in an old record.
    digest: Option<Box<blake3::Hasher>>,
}

impl Hashers {
    fn new(size: u64) -> Self {
        let digest = (size <= SCROLL_BYTES_MAX as u64).then(Box::default);
        Self { size, hash: Hasher::default(), digest }
    }

    fn update(&mut self, piece: &[u8]) {
        self.hash.update(piece);
        if let Some(digest) = &mut self.digest {
            digest.update(piece);
        }
    }

    fn finish(self) -> Fingerprint {
        let digest = self.digest.map(|digest| digest.finalize().into());
        Fingerprint::Large { size: self.size, hash: self.hash.finish(), digest }
    }
}
