//! Files with keys, which only their owner can read.

use std::io::ErrorKind;
use std::path::Path;

use ranch_platform::text_file;
use ranch_proto::api_key::Secret;

use crate::ConnectionError;

/// Reads the key in `path`; `None` if the file does not exist.
pub fn read(path: &Path) -> Result<Option<Secret>, ConnectionError> {
    let text = match text_file::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(ConnectionError::file("read", path)(error)),
    };
    if text.trim().is_empty() {
        return Err(ConnectionError::EmptyKeyFile { path: path.to_owned() });
    }
    Ok(Some(Secret::new(text.trim())))
}
