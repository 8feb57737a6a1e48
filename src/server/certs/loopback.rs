//! The key of a cluster on loopback.
//!
//! The key is `loopback.key` beside `admin.key`. It begins as a copy of the account's key, if the
//! account has a home, so that processes with different data directories accept each other.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ranch_cli::error::CliError;
use ranch_config::Config;
use ranch_net::tls::{LoopbackKey, Security, TlsError};
use ranch_platform::atomic_file;
use rcgen::KeyPair;
use rustix::process::geteuid;

use super::files::KEY_MODE;
use super::{authority, machine};

const KEY_FILE: &str = "loopback.key";
const READABLE_BY_ALL: u32 = 0o004;

/// Creates the key, unless it exists.
pub fn create(config: &Config) -> Result<(), CliError> {
    let path = config.key_dir.join(KEY_FILE);
    let shared = if path.exists() { None } else { account_key() };
    let created = atomic_file::create_private_dir(&config.key_dir)
        .map_err(CliError::file("create", &config.key_dir))
        .and_then(|()| match &shared {
            Some(key) => machine::create_once(&path, &authority::key_text(key), KEY_MODE),
            None => machine::create_key(&path),
        });
    // A router may run in a directory that it cannot change.
    if shared.is_none() {
        created?;
    }
    make_private(&path);
    Ok(())
}

/// Loads the key in `dir`, or else the account's. A process without either gets a new key, so that
/// its peers' refusal names the cause.
pub fn load(dir: &Path) -> Result<Security, TlsError> {
    let path = dir.join(KEY_FILE);
    let unusable = |detail: String| TlsError::Unusable { path: path.clone(), detail };
    let key = match owner(&path) {
        None => account_key().map_or_else(KeyPair::generate, Ok),
        // Anybody can put a file into a directory such as /tmp.
        Some(uid) if uid != geteuid().as_raw() && Some(uid) != owner(dir) => {
            return Err(unusable("it belongs to another account: remove it".to_owned()));
        }
        Some(_) => Ok(machine::read_key(&path)?),
    };
    let key = machine::certify(dir, &key.map_err(|error| unusable(error.to_string()))?, None)?;
    Ok(Security::Loopback(Arc::new(LoopbackKey::new(key))))
}

/// A copy or a restore may have opened the key to all accounts. A group's access is deliberate.
fn make_private(path: &Path) {
    if fs::symlink_metadata(path).is_ok_and(|it| it.is_file() && it.mode() & READABLE_BY_ALL != 0) {
        tracing::warn!(
            "every account could read {}: to replace the key, delete all its copies, including \
             the one in ~/.local/state/ranch, and restart all processes",
            path.display()
        );
        // Not every file system has permissions.
        let _ = fs::set_permissions(path, fs::Permissions::from_mode(KEY_MODE));
    }
}

fn owner(path: &Path) -> Option<u32> {
    fs::metadata(path).ok().map(|it| it.uid())
}

/// Reads or creates the account's key. `None` if the account has no usable home.
fn account_key() -> Option<KeyPair> {
    let is_own = |path: &PathBuf| owner(path) == Some(geteuid().as_raw());
    let dir = std::env::home_dir().filter(is_own)?.join(".local/state/ranch");
    atomic_file::create_private_dir(&dir).ok()?;
    let path = dir.join(KEY_FILE);
    machine::create_key(&path).ok()?;
    make_private(&path);
    machine::read_key(&Some(path).filter(is_own)?).ok()
}
