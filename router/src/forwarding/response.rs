//! What responses share: their pieces, length, compression and version headers.

pub(crate) mod compression;
pub(crate) mod known_length;
pub(crate) mod output;
pub(crate) mod version_info;
