//! What a login learns about its cluster, and how it recognizes that cluster after a restore.

use ranch_proto::api_key::KeyHash;
use ranch_proto::{backup, hex};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The response of `routers`.
#[derive(Clone, Debug, Default, Deserialize, Serialize, ToSchema)]
pub struct RouterList {
    /// The machines that clients should use.
    pub members: Vec<ListedMachine>,
    /// The machines that are leaving, removed or revoked.
    pub former_members: Vec<ListedMachine>,
    /// The CA that this router presents, as DER in Base64; empty if there is none.
    pub ca: String,
    /// The host names and addresses in this router's certificate.
    pub certificate_names: Vec<String>,
    /// Verifies a later `key-proof` for the request's key. It grants no access.
    pub proof_secret: String,
}

#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct ListedMachine {
    pub name: String,
    /// Its router's address; empty if that is unknown.
    pub url: String,
}

/// The response of `key-proof`.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct KeyProof {
    /// The id of the CA that this router presents; empty if there is none.
    pub ca_id: String,
    /// Empty unless the cluster has the tenant and the key.
    pub proof: String,
}

/// Derives a secret from a key's stored hash, which a restore keeps.
pub fn proof_secret(key_hash: &[u8]) -> String {
    derive(key_hash, "proof secret")
}

/// Names a key to a cluster that may be unrelated, without revealing the key or its secret.
pub fn hint(secret: &str) -> String {
    derive(secret.as_bytes(), "hint")
}

/// A proof holds for one CA, so another cluster gains nothing by relaying the request.
pub fn proof(secret: &str, ca_id: &str) -> String {
    derive(secret.as_bytes(), &format!("proof for {ca_id}"))
}

fn derive(secret: &[u8], purpose: &str) -> String {
    let key = backup::digest(&[b"ranch login", secret].concat());
    hex::encode(&KeyHash::of(&key, purpose).0)
}
