//! `POST admin/cluster/verify`: whether all replicas of each shard have the same rows.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The response.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct VerifyResponse {
    /// Repeat the request with this id to continue waiting for the comparison.
    pub id: u64,
    /// The worst verdict of all groups.
    pub verdict: Verdict,
    /// The meta group.
    pub meta: VerifiedShard,
    /// All shards.
    pub shards: Vec<VerifiedShard>,
}

/// The result for a Raft group.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct VerifiedShard {
    /// Its id.
    pub id: u32,
    /// What the comparison found.
    pub verdict: Verdict,
    /// The log entry at which the rows were compared.
    pub index: Option<u64>,
    /// When they were compared.
    pub at: Option<String>,
    /// The hash of the majority; absent if there is none.
    pub hash: Option<String>,
    /// All replicas.
    pub replicas: Vec<VerifiedReplica>,
    /// Kinds of rows that differ.
    pub kinds: Vec<String>,
    /// Why there is no result.
    pub error: Option<String>,
}

/// The rows of a replica.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct VerifiedReplica {
    /// Its node.
    pub node: u32,
    /// Its id, as `node.number`.
    #[serde(rename = "replica")]
    pub id: String,
    /// The hash of its rows.
    pub hash: Option<String>,
    /// Why there is no hash.
    pub missing: Option<String>,
}

/// What a comparison found. The discriminants order the variants from worst to best.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
pub enum Verdict {
    /// Replicas have different rows.
    #[serde(rename = "differ")]
    Divergent = 0,
    /// The comparison has not finished.
    #[serde(rename = "running")]
    Running = 2,
    /// The replicas that were compared have the same rows, but some were not compared.
    #[serde(rename = "partly")]
    Incomplete = 3,
    /// All replicas have the same rows.
    #[serde(rename = "alike")]
    Identical = 4,
    /// There is no result, or one that this version does not know.
    #[serde(rename = "unknown", other)]
    Unknown = 1,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_json_has_exactly_the_known_members() {
        let golden = json!({
            "id": 7,
            "verdict": "differ",
            "meta": {
                "id": 0, "verdict": "running", "index": null, "at": null, "hash": null,
                "replicas": [], "kinds": [], "error": null,
            },
            "shards": [{
                "id": 1, "verdict": "differ", "index": 5, "at": "1970-01-01T00:00:01.000Z",
                "hash": "aa", "kinds": ["Body"], "error": null,
                "replicas": [{"node": 3, "replica": "3.1", "hash": "bb", "missing": null}],
            }],
        });
        let response: VerifyResponse = serde_json::from_value(golden.clone()).unwrap();
        assert_eq!(serde_json::to_value(&response).unwrap(), golden);
    }

    #[test]
    fn verdicts_have_fixed_words_and_an_order() {
        let words = ["differ", "unknown", "running", "partly", "alike"];
        let verdicts = words.map(|word| serde_json::from_value::<Verdict>(word.into()).unwrap());
        assert!(verdicts.is_sorted());
        assert_eq!(verdicts.map(|verdict| verdict.to_string()), words);
        let newer: Verdict = serde_json::from_value("new".into()).unwrap();
        assert_eq!(newer, Verdict::Unknown);
    }
}
