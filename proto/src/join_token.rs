//! Join tokens, which allow nodes to join that are not listed in `ranch.toml`.
//!
//! Like API keys, tokens are held in a [`Secret`], and the ranch stores only their hashes. A token
//! contains the beginning of the cluster id, so that another ranch can refuse it with a clear
//! message. If the cluster uses machine keys, the token ends with the key hashes of some nodes, by
//! which a new machine recognizes the cluster.

use std::fmt;

use crate::api_key::Secret;
use crate::hex;
use crate::ids::CERTIFICATE_ID_BYTES;
use crate::schema::{JoinReply, JoinRequest};

const PREFIX: &str = "ranch-join-";
/// Number of bytes of the cluster id in a token.
const CLUSTER_ID_BYTES: usize = 4;
/// Number of random bytes in a token.
const RANDOM_BYTES: usize = 20;

/// Why a text is not a join token of this ranch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The text is not a token.
    #[error("this is no join token: they are made by `ranch node token`")]
    Malformed,
    /// The token belongs to another ranch.
    #[error(
        "the token is of another ranch: make one with `ranch node token` in this one, or correct \
         the address"
    )]
    OtherRanch,
}

/// Generates a token for a ranch from 160 random bits.
///
/// # Errors
/// If the system provides no random numbers.
pub fn generate(cluster_id: &[u8]) -> Result<Secret, getrandom::Error> {
    let mut random = [0_u8; RANDOM_BYTES];
    getrandom::fill(&mut random)?;
    Ok(Secret::new(format!("{PREFIX}{}-{}", ranch_part(cluster_id), hex::encode(&random))))
}

/// Appends the machine keys of the nodes to which a token may be sent.
#[must_use]
pub fn pin(token: &Secret, keys: &[&str]) -> Secret {
    Secret::new([&[token.expose()], keys].concat().join("-"))
}

/// The machine keys that a token names.
pub fn pinned_keys(token: &str) -> impl Iterator<Item = &str> {
    token.strip_prefix(PREFIX).unwrap_or_default().split('-').skip(2)
}

/// Checks the form of a token and that it names this ranch. Only the token's hash shows whether the
/// ranch has issued it.
pub fn check(token: &str, cluster_id: &[u8]) -> Result<(), TokenError> {
    let rest = token.strip_prefix(PREFIX).ok_or(TokenError::Malformed)?;
    let (ranch, random) = rest.split_once('-').ok_or(TokenError::Malformed)?;
    let random = random.split('-').next().unwrap_or_default();
    let has_length = |text: &str, len| hex::decode(text).is_some_and(|bytes| bytes.len() == len);
    let has_whole_keys = pinned_keys(token).all(|key| has_length(key, CERTIFICATE_ID_BYTES));
    if !has_whole_keys || !has_length(ranch, CLUSTER_ID_BYTES) || !has_length(random, RANDOM_BYTES)
    {
        return Err(TokenError::Malformed);
    }
    if ranch == ranch_part(cluster_id) { Ok(()) } else { Err(TokenError::OtherRanch) }
}

impl fmt::Debug for JoinRequest {
    /// Omits the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinRequest").field("node", &self.node).finish_non_exhaustive()
    }
}

impl fmt::Debug for JoinReply {
    /// Omits the CA's key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("JoinReply");
        fields.field("refused", &self.refused).field("node", &self.node).finish_non_exhaustive()
    }
}

/// The part of a token that identifies the ranch.
fn ranch_part(cluster_id: &[u8]) -> String {
    hex::encode(&cluster_id[..CLUSTER_ID_BYTES.min(cluster_id.len())])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_of_a_request_hides_the_token() {
        let token = "ranch-join-abababab-secret".to_owned();
        let shown = format!("{:?}", JoinRequest { token, ..JoinRequest::default() });
        assert!(shown.starts_with("JoinRequest") && !shown.contains("secret"), "{shown}");
    }

    #[test]
    fn tokens_of_another_ranch_and_other_texts_are_refused() {
        let token = generate(&[0xab; 16]).unwrap();
        assert!(token.expose().starts_with("ranch-join-abababab-"));
        assert_eq!(check(token.expose(), &[0xab; 16]), Ok(()));
        assert_eq!(check(token.expose(), &[0xac; 16]), Err(TokenError::OtherRanch));
        assert_ne!(token, generate(&[0xab; 16]).unwrap());
        for text in ["", "ranch-join-", "ranch-join-abababab-12", "pmb-v1-0123456789abcdef"] {
            assert_eq!(check(text, &[0xab; 16]), Err(TokenError::Malformed), "{text}");
        }
    }
}
