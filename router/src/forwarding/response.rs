//! What responses share: their pieces, length and compression.

pub(crate) mod compression;
pub(crate) mod known_length;
pub(crate) mod output;
pub(crate) mod streamed;
