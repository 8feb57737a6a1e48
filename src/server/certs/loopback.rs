//! The key of a cluster on loopback, and the end of the plain links that it had before.
//!
//! The key is `loopback.key` beside `admin.key`. It begins as a copy of the account's key, if the
//! account has a home, so that processes with different data directories accept each other.
//!
//! Plain links need evidence of an old cluster: some node has data, and none has the marker. A node
//! creates the marker before its data, or else when the cluster version allows it.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ranch_cli::error::CliError;
use ranch_config::Config;
use ranch_net::tls::{LoopbackKey, Security, TlsError};
use ranch_node::JOINED_FILE;
use ranch_platform::atomic_file;
use ranch_proto::directory::SharedDirectory;
use ranch_proto::versions::Feature;
use rcgen::KeyPair;
use rustix::process::geteuid;

use super::files::KEY_MODE;
use super::{authority, machine};

const KEY_FILE: &str = "loopback.key";
/// Marks the data directory of a node whose cluster uses no plain links.
const MARKER_FILE: &str = "private-links";
const READABLE_BY_ALL: u32 = 0o004;
/// Time between two checks of the cluster version.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Creates the key, unless it exists. A node also marks its new data directory.
pub fn create(config: &Config, data_dir: Option<&Path>) -> Result<(), CliError> {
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
    if let Some(dir) = data_dir.filter(|_| !is_old_cluster(config)) {
        mark(dir);
    }
    Ok(())
}

/// Loads the key. Without one, a tool can still reach the nodes of an old cluster.
pub fn load(config: &Config) -> Result<Security, TlsError> {
    load_with(&config.key_dir, is_old_cluster(config)).map(Security::Loopback)
}

/// As [`load`], with the key in `dir`.
pub fn load_with(dir: &Path, allows_plain: bool) -> Result<Arc<LoopbackKey>, TlsError> {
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
    Ok(Arc::new(LoopbackKey::new(key, allows_plain)))
}

/// Ends plain links when the cluster version allows it. A node records that in its `data_dir`.
pub async fn follow(
    config: Arc<Config>,
    security: Security,
    directory: SharedDirectory,
    data_dir: Option<PathBuf>,
) {
    let Security::Loopback(key) = security else { return };
    while !directory.read().allows(Feature::PrivateLoopback) {
        // A process that poses as a node could withhold the version.
        if key.allows_plain() && is_marked(&config) {
            key.end_plain();
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    key.end_plain();
    while data_dir.as_deref().is_some_and(|dir| !mark(dir)) {
        tokio::time::sleep(CHECK_INTERVAL * 25).await;
    }
}

/// Returns whether the marker exists. A full disk must not keep a node from starting.
pub fn mark(data_dir: &Path) -> bool {
    let path = data_dir.join(MARKER_FILE);
    let written = machine::create_once(&path, "", KEY_MODE);
    written.inspect_err(|error| tracing::warn!("{error}")).is_ok()
}

fn is_marked(config: &Config) -> bool {
    config.nodes.iter().any(|node| node.data_dir.join(MARKER_FILE).exists())
}

/// Looks for data first, because a new node creates its marker first.
fn is_old_cluster(config: &Config) -> bool {
    let has_data = |dir: &Path| ["log", JOINED_FILE].iter().any(|name| dir.join(name).exists());
    config.nodes.iter().any(|node| has_data(&node.data_dir)) && !is_marked(config)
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
