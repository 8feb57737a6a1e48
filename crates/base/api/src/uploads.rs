//! `uploads/{c}` and `parts/{c}`: transfers that resume, and that skip what the other side has.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Size of the digest of a part, in bytes.
pub const DIGEST_BYTES: usize = 16;

/// The bytes that an upload has received.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct UploadState {
    /// Size of the whole contents.
    pub size: u64,
    /// In order. The ranges neither overlap nor touch.
    pub received: Vec<ByteRange>,
}

/// The bytes from `start` up to, but not including, `end`.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct ByteRange {
    pub start: u64,
    pub end: u64,
}

/// The consecutive parts of one version of a scroll.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct PartList {
    pub revision: u64,
    /// Size of all parts together.
    pub size: u64,
    pub parts: Vec<PartDigest>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct PartDigest {
    pub size: u64,
    /// The first 16 bytes of the part's BLAKE3 or SHA-256 hash, in hexadecimal.
    pub digest: String,
}
