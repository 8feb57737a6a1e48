//! Checks that all replicas of every shard have the same rows. The ranch compares them, and this
//! module verifies its answer: every replica must report the same hash at the same log entry.

use std::time::{Duration, Instant};

use http::Method;
use ranch_api::admin::{Verdict, VerifiedReplica, VerifiedShard};
use serde::Deserialize;

use crate::client::Client;
use crate::error::HarnessError;
use crate::ranch::{ADMIN_KEY, Ranch};

/// Maximum time until all replicas can be compared and are identical. A node that finds damage
/// during a comparison is refilled within this time.
const COMPARISON_TIMEOUT: Duration = Duration::from_mins(2);
/// The same while a comparison runs. At the default rate, it reads 2 GB per minute.
const RUNNING_TIMEOUT: Duration = Duration::from_mins(10);
/// Pause between two comparisons.
const PAUSE: Duration = Duration::from_millis(500);
const TARGET: &str = "/api/v2/admin/cluster/verify?wait_s=10";

/// The result of comparing all replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct States {
    /// Number of compared groups, including the meta group.
    pub groups: usize,
    /// Number of compared replicas.
    pub replicas: usize,
    /// Replicas that differed, or could not be compared at the end, as text.
    pub faults: Vec<String>,
}

/// The answer of a router.
#[derive(Clone, Debug, Deserialize)]
pub struct Comparison {
    pub meta: VerifiedShard,
    pub shards: Vec<VerifiedShard>,
}

impl Comparison {
    /// Makes a ranch compare all replicas now; `client` must send the admin key.
    pub async fn ask(client: &mut Client) -> Result<Self, HarnessError> {
        client.call(Method::POST, TARGET).await?.parse(TARGET)
    }

    pub fn groups(&self) -> impl Iterator<Item = &VerifiedShard> {
        std::iter::once(&self.meta).chain(&self.shards)
    }
}

/// Whether two replicas have different rows, whatever the verdict says.
pub fn differs(group: &VerifiedShard) -> bool {
    let mut hashes = group.replicas.iter().filter_map(|one| one.hash.as_ref());
    let first = hashes.next();
    group.verdict == Verdict::Divergent || hashes.any(|hash| Some(hash) != first)
}

/// Whether all replicas have the same hash at the same log entry.
pub fn is_identical(group: &VerifiedShard) -> bool {
    let known = group.replicas.iter().all(|one| one.hash.is_some());
    let identical = group.verdict == Verdict::Identical && group.index.is_some() && !differs(group);
    identical && known && !group.replicas.is_empty()
}

fn describe(group: &VerifiedShard) -> String {
    let VerifiedShard { id, verdict, index, kinds, error, .. } = group;
    let replica = |one: &VerifiedReplica| {
        let what = one.hash.as_ref().or(one.missing.as_ref());
        format!("{} {}", one.id, what.map_or("?", String::as_str))
    };
    let replicas: Vec<_> = group.replicas.iter().map(replica).collect();
    let (replicas, kinds) = (replicas.join(", "), kinds.join(", "));
    let error = error.as_deref().unwrap_or_default();
    format!("group {id} at entry {index:?}: {verdict} ({replicas}) {kinds}{error}")
}

impl States {
    /// Compares all replicas until they are identical or differ. If the run has a supervisor, it
    /// restarts nodes that end.
    pub async fn compare(ranch: &mut Ranch, supervised: bool) -> Result<Self, HarnessError> {
        let mut client = ranch.client(Some(ADMIN_KEY)).with_limit(Duration::from_secs(30));
        let began = Instant::now();
        loop {
            if supervised {
                ranch.revive()?;
            }
            let asked = Comparison::ask(&mut client).await;
            let is_running =
                asked.iter().flat_map(Comparison::groups).any(|it| it.verdict == Verdict::Running);
            let until = began + if is_running { RUNNING_TIMEOUT } else { COMPARISON_TIMEOUT };
            let (states, differ) = match asked {
                Ok(found) => (Self::judge(&found), found.groups().any(differs)),
                Err(error) => (Self { faults: vec![error.to_string()], ..Self::default() }, false),
            };
            let repaired = Self::default().with_logs(&ranch.logs());
            let known = differ || !repaired.faults.is_empty() || states.faults.is_empty();
            if known || Instant::now() >= until {
                let faults = [states.faults, repaired.faults].concat();
                return Ok(Self { faults, ..states });
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Adds the differences that nodes found and repaired during the run.
    fn with_logs(mut self, logs: &[(String, String)]) -> Self {
        for (name, log) in logs {
            let lines = log.lines().filter(|line| line.contains(" differ at entry "));
            self.faults.extend(lines.map(|line| format!("{name} said: {line}")));
        }
        self
    }

    /// Evaluates an answer.
    pub fn judge(comparison: &Comparison) -> Self {
        let wrong = comparison.groups().filter(|group| !is_identical(group));
        Self {
            groups: comparison.groups().count(),
            replicas: comparison.groups().map(|group| group.replicas.len()).sum(),
            faults: wrong.map(describe).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn comparison(shard: &serde_json::Value) -> Comparison {
        let replica = |node: u32| {
            let replica = format!("{node}.1");
            serde_json::json!({"node": node, "replica": replica, "hash": "aa"})
        };
        serde_json::from_value(serde_json::json!({
            "id": 1, "verdict": "…",
            "meta": {"id": 0, "verdict": "alike", "index": 3, "kinds": [],
                "replicas": [replica(1), replica(2), replica(3)]},
            "shards": [shard],
        }))
        .unwrap()
    }

    fn shard(verdict: &str, hashes: &[Option<&str>]) -> serde_json::Value {
        let replica = |(node, hash): (usize, Option<&str>)| {
            let replica = format!("{node}.1");
            serde_json::json!({"node": node, "replica": replica, "hash": hash, "missing": "away"})
        };
        let replicas: Vec<_> = hashes.iter().copied().enumerate().map(replica).collect();
        serde_json::json!({
            "id": 1, "verdict": verdict, "index": 9, "kinds": ["Body"], "replicas": replicas,
        })
    }

    #[test]
    fn replicas_are_identical_only_with_one_hash_on_each() {
        let good = States::judge(&comparison(&shard("alike", &[Some("bb"); 3])));
        assert_eq!((good.groups, good.replicas, good.faults.len()), (2, 6, 0));
        for (verdict, hashes) in [
            ("differ", &[Some("bb"), Some("bb"), Some("cc")][..]),
            // The verdict of the ranch alone is not trusted.
            ("alike", &[Some("bb"), Some("bb"), Some("cc")]),
            ("alike", &[Some("bb"), None]),
            ("partly", &[Some("bb"), Some("bb"), None]),
            ("running", &[]),
            ("alike", &[]),
        ] {
            let states = States::judge(&comparison(&shard(verdict, hashes)));
            assert_eq!(states.faults.len(), 1, "{verdict} {hashes:?}");
        }
        assert!(differs(&comparison(&shard("alike", &[Some("b"), Some("c")])).shards[0]));
        let log = "x\nERROR the replicas of shard 1 differ at entry 9: 1.1 has aa\ny".to_owned();
        let states = States::default().with_logs(&[("node1".to_owned(), log)]);
        assert_eq!(states.faults.len(), 1, "what was repaired meanwhile counts, too");
    }
}
