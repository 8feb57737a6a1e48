//! Creates key files, which only their owner can read.
//!
//! A key is written to a temporary file, synced and renamed, so that it is durable before anybody
//! uses it.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use ranch_cli::error::CliError;
use ranch_connection::ConnectionError;
use ranch_connection::key_file::read;
use ranch_platform::atomic_file;
use ranch_proto::api_key::{self, Secret};

use super::process::ServerError;

/// Reads the key in `path`, or creates it. If several processes create it at the same time, all get
/// the same key.
pub fn read_or_create(path: &Path) -> Result<Secret, CliError> {
    if let Some(key) = read(path)? {
        return Ok(key);
    }
    let key = api_key::generate();
    let key = key.map_err(|error| ServerError::NoRandomness { reason: error.to_string() })?;
    let line = format!("{}\n", key.expose());
    match atomic_file::write_new(path, line.as_bytes(), atomic_file::PRIVATE) {
        Ok(()) => Ok(key),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            Ok(read(path)?
                .ok_or_else(|| ConnectionError::EmptyKeyFile { path: path.to_owned() })?)
        }
        Err(error) => Err(CliError::file("write", path)(error)),
    }
}

/// Renames a key file to its final name.
pub fn rename(from: &Path, to: &Path) -> Result<(), CliError> {
    fs::rename(from, to).map_err(CliError::file("write", to))?;
    let dir = atomic_file::parent(to);
    atomic_file::sync_dir(dir).map_err(CliError::file("sync", dir))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_key_is_created_once_for_its_owner_only() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("admin.key");
        assert!(read(&path).unwrap().is_none());
        let key = read_or_create(&path).unwrap();
        assert_eq!(read_or_create(&path).unwrap(), key);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing is left beside it");
    }

    #[test]
    fn a_key_may_be_saved_by_an_editor() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("admin.key");
        let text = "\u{feff}pmb-v1-00\r\n";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), &utf16] {
            fs::write(&path, bytes).unwrap();
            assert_eq!(read(&path).unwrap().unwrap().expose(), "pmb-v1-00");
        }
    }

    #[test]
    fn an_empty_key_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("admin.key");
        fs::write(&path, "\n").unwrap();
        assert!(read_or_create(&path).unwrap_err().to_string().contains("admin.key is empty"));
    }
}
