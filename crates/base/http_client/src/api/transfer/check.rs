//! Verifies the bytes of a version: by its hash or, if the ranch does not know that, by the digests
//! of its parts. Appended texts and earlier versions may lack a hash.

use std::collections::VecDeque;

use super::super::PhextClient;
use super::Hasher;
use super::parts::{self, Digest};
use crate::ClientError;

pub(super) enum Check {
    Hash {
        expected: String,
        hasher: Hasher,
    },
    /// The size and digest of each part that has not matched yet, and the bytes of the first one.
    /// `None` after a mismatch.
    Parts {
        left: Option<VecDeque<(usize, Digest)>>,
        bytes: Vec<u8>,
    },
    /// The ranch does not list the parts, or the range is not the whole version.
    Nothing,
}

impl Check {
    pub(super) async fn of(
        client: &PhextClient,
        at: &str,
        revision: u64,
        hash: Option<&str>,
    ) -> Result<Self, ClientError> {
        if let Some(hash) = hash {
            return Ok(Self::Hash { expected: hash.to_owned(), hasher: Hasher::default() });
        }
        let Some(stored) = client.stored_parts(at, Some(revision)).await? else {
            return Ok(Self::Nothing);
        };
        let parts = stored.parts.into_iter();
        let left = parts.map(|(range, digest)| ((range.end - range.start) as usize, digest));
        Ok(Self::Parts { left: Some(left.collect()), bytes: Vec::new() })
    }

    /// Takes the next bytes of the version.
    pub(super) fn update(&mut self, piece: &[u8]) {
        match self {
            Self::Hash { hasher, .. } => hasher.update(piece),
            Self::Parts { left, bytes } => {
                let Some(parts) = left else { return };
                bytes.extend_from_slice(piece);
                while let Some((size, digest)) = parts.pop_front_if(|part| part.0 <= bytes.len()) {
                    if parts::digest(&bytes[..size]) != digest {
                        *left = None;
                        return;
                    }
                    bytes.drain(..size);
                }
            }
            Self::Nothing => {}
        }
    }

    /// Whether the bytes so far are the whole version.
    pub(super) fn has_passed(&self) -> bool {
        match self {
            Self::Hash { expected, hasher } => hasher.finish() == *expected,
            Self::Parts { left, bytes } => {
                left.as_ref().is_some_and(VecDeque::is_empty) && bytes.is_empty()
            }
            Self::Nothing => true,
        }
    }
}
