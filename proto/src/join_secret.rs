//! The join secret, with which the nodes that `ranch.toml` lists register their machine keys.
//!
//! The secret is never sent. Each side sends a keyed hash of both sides' machine keys. TLS proves
//! that each side owns its key, so a proof is worthless on any other connection.

use crate::api_key::{KeyHash, Secret};
use crate::hex;

/// The secret setting with the cluster's [`JoinKey`]. Nodes create it, but never replace it.
pub const SETTING: &str = "join-secret";
/// The setting's value after a theft.
pub const ENDED: &str = "ended";
/// Minimum characters of a secret. A peer at a listed address can test guesses offline.
pub const CHARS_MIN: usize = 32;

/// Generates a secret from 160 random bits.
///
/// # Errors
/// If the system provides no random numbers.
pub fn generate() -> Result<Secret, getrandom::Error> {
    let mut bytes = [0_u8; 20];
    getrandom::fill(&mut bytes)?;
    Ok(Secret::new(format!("ranch-secret-{}", hex::encode(&bytes))))
}

/// What is derived from a secret. It has no `Debug`, because it is as good as the secret.
pub struct JoinKey([u8; 32]);

impl JoinKey {
    #[must_use]
    pub fn of(secret: &Secret) -> Self {
        Self(blake3::derive_key("ranch join secret 1", secret.expose().as_bytes()))
    }

    /// `None` if the secret has ended.
    #[must_use]
    pub fn from_setting(value: &[u8]) -> Option<Self> {
        hex::decode(std::str::from_utf8(value).ok()?)?.try_into().ok().map(Self)
    }

    #[must_use]
    pub fn to_setting(&self) -> String {
        hex::encode(&self.0)
    }

    /// The proof that the machine with the key `from` sends to the one with the key `to`.
    #[must_use]
    pub fn proof(&self, cluster: &str, from: &str, to: &str) -> KeyHash {
        KeyHash::of(&self.0, &format!("{from} {to} {cluster}"))
    }
}
