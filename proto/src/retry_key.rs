//! What a router derives from an admin key and an `Idempotency-Key`.
//!
//! A retry must get the key or token that its first attempt has created, but the cluster stores no
//! usable secret. So the meta group keeps it encrypted, and only a request with both keys can read
//! it.

use bytes::Bytes;

use crate::api_key::Secret;
use crate::ids::RequestId;
use crate::schema::MetaIdempotency;

const CONTEXT: &str = "ranch admin idempotency 1";
const HASH_BYTES: usize = 16;
const NONCE_BYTES: usize = 16;

/// Identifies one request across its retries.
pub struct RetryKey {
    key: [u8; 32],
    content: Bytes,
}

impl RetryKey {
    /// `request` has everything that must be the same in a retry.
    #[must_use]
    pub fn new(admin_key: &str, idempotency_key: &[u8], request: &[&[u8]]) -> Self {
        let hasher = blake3::Hasher::new_derive_key(CONTEXT);
        let key =
            *with_parts(hasher, &[admin_key.as_bytes(), idempotency_key]).finalize().as_bytes();
        // The hash is keyed, because a request can contain a secret.
        Self { key, content: derive(&key, "content", request, HASH_BYTES).into() }
    }

    /// The form for a command that creates `secret`, if any.
    #[must_use]
    pub fn to_wire(&self, secret: Option<&Secret>) -> MetaIdempotency {
        let seal = |secret: &Secret| {
            let RequestId(nonce) = RequestId::random();
            [&nonce[..], &self.apply_keystream(&nonce, secret.expose().as_bytes())].concat()
        };
        MetaIdempotency {
            key: derive(&self.key, "key", &[], HASH_BYTES).into(),
            content: self.content.clone(),
            sealed_secret: secret.map_or_default(seal).into(),
            order: None,
        }
    }

    /// The secret that an earlier attempt has passed to [`Self::to_wire`].
    #[must_use]
    pub fn open(&self, sealed_secret: &[u8]) -> Option<Secret> {
        let (nonce, encrypted) = sealed_secret.split_first_chunk::<NONCE_BYTES>()?;
        String::from_utf8(self.apply_keystream(nonce, encrypted)).ok().map(Secret::new)
    }

    /// Encrypts or decrypts, with BLAKE3's extendable output as a stream cipher.
    fn apply_keystream(&self, nonce: &[u8; NONCE_BYTES], bytes: &[u8]) -> Vec<u8> {
        let keystream = derive(&self.key, "secret", &[nonce], bytes.len());
        bytes.iter().zip(keystream).map(|(byte, mask)| byte ^ mask).collect()
    }
}

fn derive(key: &[u8; 32], purpose: &str, parts: &[&[u8]], length: usize) -> Vec<u8> {
    let hasher = with_parts(blake3::Hasher::new_keyed(key), &[purpose.as_bytes()]);
    let mut bytes = vec![0; length];
    with_parts(hasher, parts).finalize_xof().fill(&mut bytes);
    bytes
}

/// Prefixes each part with its length, so that different lists never give the same input.
fn with_parts(mut hasher: blake3::Hasher, parts: &[&[u8]]) -> blake3::Hasher {
    for part in parts {
        hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
    hasher
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_both_keys_open_a_secret() {
        let secret = Secret::new("pmb-v1-0123456789abcdef");
        let first = RetryKey::new("admin", b"1", &[b"request"]).to_wire(Some(&secret));
        let retry = RetryKey::new("admin", b"1", &[b"request"]);
        assert_eq!(retry.open(&first.sealed_secret), Some(secret.clone()));
        assert!(!String::from_utf8_lossy(&first.sealed_secret).contains("pmb"));
        assert_ne!(retry.to_wire(Some(&secret)).sealed_secret, first.sealed_secret);
        for (admin_key, idempotency_key) in [("other", "1"), ("admin", "2"), ("admin1", "")] {
            let other = RetryKey::new(admin_key, idempotency_key.as_bytes(), &[b"request"]);
            assert_ne!(other.to_wire(None).key, first.key);
            assert_ne!(other.open(&first.sealed_secret), Some(secret.clone()));
        }
    }

    #[test]
    fn another_request_has_the_same_key_and_other_content() {
        let of = |request: &[&[u8]]| RetryKey::new("admin", b"1", request).to_wire(None);
        let (first, other) = (of(&[b"ab", b"c"]), of(&[b"a", b"bc"]));
        assert_eq!(first, of(&[b"ab", b"c"]));
        assert!(first.key == other.key && first.content != other.content);
    }
}
