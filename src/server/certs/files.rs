//! Writes certificates and keys. Each file is replaced atomically, and only their owner can read
//! keys.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use ranch_cli::error::CliError;
use ranch_net::tls::CertFiles;
use ranch_platform::atomic_file::{self, AtomicFile};

/// File modes of keys and certificates.
pub const KEY_MODE: u32 = 0o600;
pub const CERT_MODE: u32 = 0o644;

/// Creates the directory if it does not exist, accessible only to its owner.
pub fn create_dir(certs: &CertFiles) -> Result<(), CliError> {
    let dir = certs.dir();
    atomic_file::create_private_dir(dir).map_err(CliError::file("create", dir))
}

/// Creates a file with `mode`, or replaces it. A replaced file keeps its owner, its group and the
/// group's permissions, so that a service can still read what root has renewed.
pub fn write(path: &Path, text: &str, mode: u32) -> Result<(), CliError> {
    let write = || -> io::Result<()> {
        let mut file = AtomicFile::create(path, mode)?;
        if let Ok(old) = fs::metadata(path) {
            // Only root may give a file away.
            let is_kept = fchown(file.file(), Some(old.uid()), Some(old.gid())).is_ok();
            let group = if is_kept { old.mode() & 0o070 } else { 0 };
            file.file().set_permissions(Permissions::from_mode(mode | group))?;
        }
        file.write_all(text.as_bytes())?;
        file.commit()?;
        atomic_file::sync_dir(atomic_file::parent(path))
    };
    write().map_err(CliError::file("write", path))
}
