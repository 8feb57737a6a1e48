//! The record of a theft, which `ranch certs revoke --stolen` stores as a secret setting.
//!
//! It has fingerprints of the secrets on the stolen disk. The status reports each of them for as
//! long as any setting uses it, so a new repository with the old key does not count as a remedy.

use std::collections::BTreeSet;

use ranch_proto::backup::digest;
use ranch_proto::hex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The setting's name is this prefix and the id of the revoked certificate.
pub const SETTING_PREFIX: &str = "stolen-";

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Theft {
    /// The machine, as the operator has named it.
    pub machine: String,
    /// The ids of its admin keys.
    pub admin_keys: BTreeSet<String>,
    pub fingerprints: BTreeSet<String>,
    /// Whether the command has done its own part.
    pub is_finished: bool,
}

/// A secret in a setting that only the operator can replace.
#[derive(Clone, Copy, Debug)]
pub enum Credential {
    BackupKey,
    Storage,
    Webhook,
    Heartbeat,
}

/// The credentials in a schedule or in the notification settings, each with its fingerprint.
pub fn credentials(setting: &[u8]) -> Vec<(Credential, String)> {
    let setting: Value = serde_json::from_slice(setting).unwrap_or_default();
    let places = [
        (Credential::BackupKey, "/encryption_key"),
        (Credential::Storage, "/s3/access/variables/AWS_SECRET_ACCESS_KEY"),
        (Credential::Webhook, "/url"),
        (Credential::Heartbeat, "/heartbeat_url"),
    ];
    let find = |(credential, pointer): (Credential, &str)| {
        let secret = setting.pointer(pointer)?.as_str()?;
        Some((credential, hex::encode(&digest(secret.as_bytes())[..16])))
    };
    places.into_iter().filter_map(find).collect()
}
