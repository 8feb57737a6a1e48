//! A scroll on its way to or from a local file. Large contents stay in a file, so the memory of a
//! command does not depend on their size.

use std::io::{self, Seek as _, Write as _};

use bytes::Bytes;
use ranch_http_client::api::{Attributes, Contents, Metadata, Reader, Source, TransferError};
use ranch_proto::phext::find_delimiter;

use crate::error::CliError;

/// Maximum bytes of a file that commands hold in memory.
pub const IN_MEMORY_BYTES_MAX: u64 = 4 << 20;

#[derive(Clone, Debug)]
pub struct Payload {
    pub source: Source,
    /// As in [`Contents`].
    pub media_type: Option<String>,
    pub attributes: Attributes,
    /// Seconds until the scroll expires. Only lines of JSON hold this.
    pub ttl_s: Option<u64>,
}

impl Payload {
    pub fn new(contents: Contents, attributes: Attributes) -> Self {
        Self {
            source: contents.bytes.into(),
            media_type: contents.media_type,
            attributes,
            ttl_s: None,
        }
    }

    pub fn of_bytes(bytes: impl Into<Bytes>) -> Self {
        Self::new(Contents::new(bytes), Attributes::default())
    }

    /// Receives a version: a large file into a temporary file, and all others into memory.
    pub async fn receive(metadata: Metadata, mut reader: Reader) -> Result<Self, CliError> {
        let Metadata { size, media_type, attributes, .. } = metadata;
        if size <= IN_MEMORY_BYTES_MAX || media_type.is_none() {
            let bytes = Box::pin(reader.read_to_end()).await?;
            return Ok(Self::new(Contents { bytes, media_type }, attributes));
        }
        let mut file = tempfile::tempfile().map_err(temporary_file_error)?;
        while let Some(piece) = Box::pin(reader.piece()).await? {
            file.write_all(&piece).map_err(temporary_file_error)?;
        }
        let source = file.rewind().and_then(|()| Source::file(file));
        Ok(Self {
            source: source.map_err(temporary_file_error)?,
            media_type,
            attributes,
            ttl_s: None,
        })
    }

    pub fn size(&self) -> u64 {
        self.source.size()
    }

    /// Reads all contents into memory.
    pub fn contents(&self) -> io::Result<Contents> {
        let bytes = self.source.read(0..self.size())?;
        Ok(Contents { bytes, media_type: self.media_type.clone() })
    }
}

/// Whether contents can be stored as a text.
pub fn is_text(source: &Source) -> io::Result<bool> {
    let mut unchecked = Vec::new();
    for piece in source.pieces() {
        unchecked.extend_from_slice(&piece?);
        let valid = match str::from_utf8(&unchecked) {
            _ if find_delimiter(&unchecked).is_some() => return Ok(false),
            Ok(text) => text.len(),
            // The next piece may complete the character.
            Err(error) if error.error_len().is_none() => error.valid_up_to(),
            Err(_) => return Ok(false),
        };
        unchecked.drain(..valid);
    }
    Ok(source.size() > 0 && unchecked.is_empty())
}

pub fn temporary_file_error(error: io::Error) -> CliError {
    CliError::file("use a temporary file in", &std::env::temp_dir())(error)
}

/// For `map_err` of a transfer. `local` converts the errors of the local file.
pub fn transfer_error(
    local: impl FnOnce(io::Error) -> CliError,
) -> impl FnOnce(TransferError) -> CliError {
    |error| match error {
        TransferError::Client(error) => error.into(),
        TransferError::Local(error) => local(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_character_may_span_two_pieces() {
        let text = format!("x{}", "ä".repeat(1 << 20));
        let check = |bytes: &[u8]| is_text(&Bytes::copy_from_slice(bytes).into()).unwrap();
        assert!(check(text.as_bytes()));
        assert!(!check(&text.as_bytes()[..text.len() - 1]));
        assert!(!check(format!("{text}\u{17}").as_bytes()) && !check(b""));
    }
}
