//! Writes certificates and keys. Each file is replaced atomically, and only their owner can read
//! keys.

use std::path::Path;

use ranch_cli::error::CliError;
use ranch_cli::platform;
use ranch_net::tls::CertFiles;
use ranch_platform::atomic_file;

/// File modes of keys and certificates.
pub const KEY_MODE: u32 = 0o600;
pub const CERT_MODE: u32 = 0o644;

/// Creates the directory if it does not exist, accessible only to its owner.
pub fn create_dir(certs: &CertFiles) -> Result<(), CliError> {
    let dir = certs.dir();
    platform::create_private_dir(dir).map_err(CliError::file("create", dir))
}

/// Replaces a file atomically.
pub fn write(path: &Path, text: &str, mode: u32) -> Result<(), CliError> {
    atomic_file::write(path, text.as_bytes(), mode).map_err(CliError::file("write", path))
}
