//! Generating, hashing and comparing API keys. A key itself is only held in a [`Secret`].

use std::fmt;

use subtle::ConstantTimeEq;

/// A text that must not be printed. Its `Debug` output is redacted, and it has no `Display`.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The secret text, for code that must show or send it.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// Minimum characters of a key that an operator chooses.
pub const CHOSEN_KEY_MIN: usize = 16;

/// Generates a key: `pmb-v1-` and 40 hex digits, which encode 160 random bits.
///
/// # Errors
/// If the system provides no random numbers.
pub fn generate() -> Result<Secret, getrandom::Error> {
    let mut bytes = [0_u8; 20];
    getrandom::fill(&mut bytes)?;
    Ok(Secret(format!("pmb-v1-{}", crate::hex::encode(&bytes))))
}

/// The stored form of a key: its BLAKE3 hash, keyed with the ranch's salt. Comparisons take
/// constant time.
#[derive(Clone, Copy, Debug)]
pub struct KeyHash(pub [u8; 32]);

impl KeyHash {
    /// Hashes a key under a salt.
    #[must_use]
    pub fn of(salt: &[u8; 32], key: &str) -> Self {
        Self(*blake3::keyed_hash(salt, key.as_bytes()).as_bytes())
    }

    /// Converts a stored hash; `None` unless it has 32 bytes.
    #[must_use]
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }
}

impl Eq for KeyHash {}

impl std::hash::Hash for KeyHash {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl PartialEq for KeyHash {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_keys_are_unique_and_have_the_documented_form() {
        let key = generate().unwrap();
        let hex = key.expose().strip_prefix("pmb-v1-").unwrap();
        assert_eq!(hex.len(), 40);
        assert!(hex.bytes().all(|b| b.is_ascii_hexdigit()));
        assert_ne!(key, generate().unwrap());
    }

    #[test]
    fn debug_output_hides_the_secret() {
        assert_eq!(format!("{:?}", Secret::new("pmb-v1-abc")), "Secret(…)");
    }

    #[test]
    fn hashes_depend_on_key_and_salt() {
        let hash = KeyHash::of(&[1; 32], "key");
        assert_eq!(hash, KeyHash::of(&[1; 32], "key"));
        assert_ne!(hash, KeyHash::of(&[1; 32], "kez"));
        assert_ne!(hash, KeyHash::of(&[2; 32], "key"));
    }
}
