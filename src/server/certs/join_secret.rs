//! Prepares a machine that `ranch.toml` lists for its first start, in which the node registers the
//! machine's key with the join secret.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ranch_cli::error::CliError;
use ranch_config::members::{CA_LINKS_FILE, MEMBERS_FILE, Members};
use ranch_config::own_address::OwnAddress;
use ranch_config::{Config, NodeConfig};
use ranch_connection::key_file;
use ranch_connection::local::JOIN_SECRET_FILE;
use ranch_net::tls::{CA_STEM, CertFiles, TlsError};
use ranch_proto::api_key::Secret;
use ranch_proto::join_secret::CHARS_MIN;

use super::machine;
use crate::server::process::ServerError;

/// A variable does not appear in the process list.
const VARIABLE: &str = "RANCH_JOIN_SECRET";
/// Time between two checks whether the key is registered.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The join secret, if this machine has one.
fn read(config: &Config) -> Result<Option<Secret>, CliError> {
    let given = std::env::var(VARIABLE).ok().filter(|it| !it.trim().is_empty());
    let secret = match given {
        Some(text) => Some(Secret::new(text.trim())),
        None => key_file::read(&config.key_dir.join(JOIN_SECRET_FILE))?,
    };
    if secret.as_ref().is_some_and(|it| it.expose().chars().count() < CHARS_MIN) {
        return Err(ServerError::ShortJoinSecret.into());
    }
    Ok(secret)
}

/// Creates the keys that a new machine needs, and returns the join secret.
pub fn prepare(config: &Config, node: &NodeConfig) -> Result<Option<Secret>, CliError> {
    let Some(dir) = &config.tls.identity_dir else { return Ok(None) };
    if let Some(owner) = key_owner(dir).filter(|id| *id != node.id && config.uses_machine_keys()) {
        return Err(ServerError::SharedIdentity { dir: dir.clone(), owner }.into());
    }
    if !is_unregistered(config) {
        // A member must start whatever has become of the file.
        return Ok(read(config).inspect_err(|error| tracing::warn!("{error}")).unwrap_or_default());
    }
    let missing = || ServerError::NoJoinSecret { path: config.key_dir.join(JOIN_SECRET_FILE) };
    let secret = read(config)?.ok_or_else(missing)?;
    machine::create(dir)?;
    // If the cluster exists already, its CA replaces this one.
    let may_found = config.nodes.iter().all(|other| other.id >= node.id);
    if may_found && !CertFiles::new(dir).cert(CA_STEM).exists() {
        machine::create_https_ca(dir, &config.cluster.name)?;
    }
    Ok(Some(secret))
}

/// The node whose key is in `dir`.
pub fn key_owner(dir: &Path) -> Option<u32> {
    Members::read(dir).owner(&machine::load(dir, None).ok()?.id.to_string())
}

/// A machine from `ranch init` joins only by token, so that it cannot found a second cluster.
fn is_listed(config: &Config) -> bool {
    config.uses_machine_keys() && !config.own_address.as_ref().is_some_and(OwnAddress::is_generated)
}

/// Deletes the member list, if this machine can get another one with its secret.
pub fn unregister(config: &Config) -> Result<(), CliError> {
    let Some(dir) = config.tls.identity_dir.as_ref().filter(|_| is_listed(config)) else {
        return Ok(());
    };
    if read(config)?.is_none() {
        return Ok(());
    }
    // A founder hands out no CA that has predecessors.
    for file in [CA_LINKS_FILE, MEMBERS_FILE].map(|name| dir.join(name)) {
        if file.exists() {
            fs::remove_file(&file).map_err(CliError::file("delete", &file))?;
        }
    }
    Ok(())
}

/// Whether this machine has yet to register a key.
pub fn is_unregistered(config: &Config) -> bool {
    let lacks_key = |dir: &Path| match machine::load(dir, None) {
        Ok(key) => Members::read(dir).owner(&key.id.to_string()).is_none(),
        // Loading the certificates reports a key that is damaged or unreadable.
        Err(error) => matches!(error, TlsError::NoMachineKey { .. }),
    };
    is_listed(config) && config.tls.identity_dir.as_deref().is_some_and(lacks_key)
}

/// Returns when the machine has its member list and the HTTPS CA.
pub async fn until_registered(config: &Config) {
    if is_unregistered(config) {
        tracing::info!("the router waits until this machine's node has registered its key");
    }
    while is_unregistered(config) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
