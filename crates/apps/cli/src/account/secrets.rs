//! The keys that a command knows, so that it can keep them out of what it uploads.

use std::path::Path;
use std::{env, fs, io};

use ranch_api::secrets::{Finding, Secrets};
use ranch_connection::contexts::{Context, Contexts};
use ranch_connection::key_file;
use ranch_connection::local::{ADMIN_KEY_FILE, JOIN_SECRET_FILE, LocalConfig};
use ranch_connection::options::LocalArgs;
use ranch_http_client::api::Source;
use ranch_proto::api_key::Secret;

use crate::error::CommandError;

#[derive(Debug, thiserror::Error)]
#[error(
    "{name} contains {finding}, so nothing of it was stored. If everybody who can read the scroll \
     may have this secret, add --allow-secrets"
)]
pub struct SecretError {
    pub name: String,
    pub finding: Finding,
}

impl CommandError for SecretError {}

/// Searches a file with this name, or else a text.
pub fn find(secrets: &Secrets, name: Option<&str>, source: &Source) -> io::Result<Option<Finding>> {
    match (source.in_memory(), name) {
        (Some(bytes), Some(name)) => Ok(secrets.in_file(name, bytes)),
        (Some(text), None) => Ok(secrets.in_text(text)),
        (None, _) => secrets.in_pieces(name, source.pieces()),
    }
}

/// Knows the given keys, and those in the environment, the contexts and this machine's data and
/// certificate directories.
pub fn known(given: &[Option<&Secret>], local: &LocalArgs) -> Secrets {
    let mut keys: Vec<_> = given.iter().flatten().copied().cloned().collect();
    let variables = ["RANCH_KEY", "RANCH_ADMIN_KEY"].map(env::var);
    keys.extend(variables.iter().flatten().map(|key| Secret::new(key.trim())));
    // A command with an address and a key also works with faulty contexts or configuration.
    keys.extend(Contexts::load().unwrap_or_default().by_name.values().map(Context::key));
    if let Ok(local) = LocalConfig::find(local) {
        keys.extend(local.demo_key());
        for file in [ADMIN_KEY_FILE, JOIN_SECRET_FILE] {
            keys.extend(key_file::read(&local.root.join(file)).ok().flatten());
        }
        let tls = &local.config.tls;
        keys.extend(tls.dir.iter().chain(&tls.identity_dir).flat_map(|dir| tls_keys(dir)));
    }
    Secrets::knowing(keys)
}

/// The first Base64 line of each readable PEM key. Keys from older releases have no label.
fn tls_keys(dir: &Path) -> Vec<Secret> {
    let files = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let files = files.filter(|it| it.extension() == Some("key".as_ref()) && it.is_file());
    let first_line = |file| {
        let text = fs::read_to_string(file).ok()?;
        Some(Secret::new(text.split_once("PRIVATE KEY-----")?.1.split_whitespace().next()?))
    };
    files.filter_map(first_line).collect()
}
