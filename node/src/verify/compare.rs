//! Compares the row hashes of a group's replicas. Pure functions.

use std::collections::BTreeMap;

use ranch_proto::schema::{ReplicaHash, RowsHash, VerifyResult, verify_result::Verdict};
use ranch_proto::{ReplicaId, ShardError};
use ranch_store::KindHash;

/// The answer of a replica that was asked for its hash.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ReplicaAnswer {
    Hash(RowsHash),
    /// It had already applied a later index.
    Past,
    /// It did not apply the index in time.
    Behind,
    /// It cannot answer, for this reason.
    Missing(String),
}

impl ReplicaAnswer {
    pub(super) fn failed(error: &ShardError) -> Self {
        Self::Missing(match error {
            // A node accepts requests before it has opened its replicas.
            ShardError::NoReplica => "is not running: its node may still be starting".to_owned(),
            error => format!("cannot be reached: {error}"),
        })
    }
}

/// Compares the rows of replicas as of one index.
pub(crate) fn compare(
    index: u64,
    at_ms: u64,
    voters: &[u64],
    answers: &[(ReplicaId, ReplicaAnswer)],
) -> VerifyResult {
    let mut counts = BTreeMap::<&[u8], usize>::new();
    let hashes: Vec<_> =
        answers.iter().filter_map(|(of, answer)| Some((of, hash(answer)?))).collect();
    for (replica, hash) in &hashes {
        *counts.entry(&hash.hash).or_default() += usize::from(voters.contains(&replica.0));
    }
    let majority = counts.iter().find(|(_, count)| **count * 2 > voters.len());
    let verdict = match (counts.len(), hashes.len()) {
        (0, _) => Verdict::Unknown,
        // Other replicas exist, but none has answered.
        (1, 1) if answers.len() > 1 => Verdict::Unknown,
        (1, all) if all == answers.len() => Verdict::Identical,
        (1, _) => Verdict::Incomplete,
        _ => Verdict::Divergent,
    };
    let miscounted = hashes.iter().map(|(_, hash)| &hash.miscounted).find(|it| !it.is_empty());
    VerifyResult {
        miscounted: miscounted.cloned().unwrap_or_default(),
        verdict: verdict.into(),
        index,
        at_ms,
        replicas: answers.iter().map(replica_hash).collect(),
        kinds: differing_kinds(hashes.iter().map(|(_, hash)| *hash)),
        majority: majority.map_or_default(|(hash, _)| hash.to_vec().into()),
    }
}

/// The replicas that differ from the majority. None if there is no majority.
pub(crate) fn divergent_replicas(verified: &VerifyResult) -> Vec<ReplicaId> {
    let VerifyResult { majority, replicas, .. } = verified;
    let is_divergent = |one: &&ReplicaHash| !one.hash.is_empty() && one.hash != *majority;
    let divergent = replicas.iter().filter(is_divergent).map(|one| ReplicaId(one.replica));
    if majority.is_empty() { Vec::new() } else { divergent.collect() }
}

/// Whether all hashed replicas run the same version of the binary. If not, the newer version may be
/// at fault, and replacing replicas would not help.
pub(crate) fn has_one_version(verified: &VerifyResult) -> bool {
    let hashed = verified.replicas.iter().filter(|one| !one.hash.is_empty());
    let mut versions = hashed.map(|one| &one.version);
    let first = versions.next();
    versions.all(|version| Some(version) == first)
}

/// Describes the replicas and their hashes for log messages.
pub(crate) fn describe(verified: &VerifyResult) -> String {
    let one = |one: &ReplicaHash| {
        let replica = ReplicaId(one.replica);
        if one.hash.is_empty() {
            format!("{replica} {}", one.missing)
        } else {
            format!("{replica} has {}", ranch_proto::hex::encode(&one.hash))
        }
    };
    verified.replicas.iter().map(one).collect::<Vec<_>>().join(", ")
}

pub(super) fn hash(answer: &ReplicaAnswer) -> Option<&RowsHash> {
    match answer {
        ReplicaAnswer::Hash(hash) => Some(hash),
        _ => None,
    }
}

fn replica_hash((replica, answer): &(ReplicaId, ReplicaAnswer)) -> ReplicaHash {
    let mut one = ReplicaHash { replica: replica.0, ..ReplicaHash::default() };
    match answer {
        ReplicaAnswer::Hash(hash) => {
            one.hash = hash.hash.clone();
            one.version.clone_from(&hash.version);
        }
        ReplicaAnswer::Past => "has applied more already".clone_into(&mut one.missing),
        ReplicaAnswer::Behind => "is behind".clone_into(&mut one.missing),
        ReplicaAnswer::Missing(why) => one.missing.clone_from(why),
    }
    one
}

/// The names of the kinds of rows in which replicas differ.
fn differing_kinds<'a>(hashes: impl Iterator<Item = &'a RowsHash>) -> Vec<String> {
    let mut all = 0;
    let mut found = BTreeMap::<u32, Vec<(u64, &[u8])>>::new();
    for hash in hashes {
        all += 1;
        for kind in &hash.kinds {
            found.entry(kind.kind).or_default().push((kind.rows, &kind.hash));
        }
    }
    let is_identical = |hashes: &[(u64, &[u8])]| {
        hashes.len() == all && hashes.iter().all(|one| Some(one) == hashes.first())
    };
    let differing = found.into_iter().filter(|(_, hashes)| !is_identical(hashes));
    differing.map(|(kind, _)| KindHash::name(u8::try_from(kind).unwrap_or_default())).collect()
}

#[cfg(test)]
mod tests {
    use ranch_proto::NodeId;
    use ranch_proto::schema::KindHash;

    use super::*;

    fn replica(node: u32) -> ReplicaId {
        ReplicaId::new(NodeId(node), 1)
    }

    fn has(node: u32, byte: u8) -> (ReplicaId, ReplicaAnswer) {
        let kinds = [(0x10, 9), (0x21, byte)];
        let kinds =
            kinds.map(|(kind, byte)| KindHash { kind, rows: 1, hash: vec![byte; 16].into() });
        let hash = RowsHash {
            hash: vec![byte; 16].into(),
            kinds: kinds.to_vec(),
            version: "1".into(),
            ..RowsHash::default()
        };
        (replica(node), ReplicaAnswer::Hash(hash))
    }

    fn missing(node: u32) -> (ReplicaId, ReplicaAnswer) {
        (replica(node), ReplicaAnswer::Missing("cannot be reached".into()))
    }

    fn compared(answers: &[(ReplicaId, ReplicaAnswer)]) -> VerifyResult {
        let voters: Vec<_> = (1..=3).map(|node| replica(node).0).collect();
        compare(7, 0, &voters, answers)
    }

    #[test]
    fn the_verdict_depends_on_hashes_and_missing_answers() {
        for (answers, verdict) in [
            (vec![has(1, 5), has(2, 5), has(3, 5)], Verdict::Identical),
            (vec![has(1, 5), has(2, 5), missing(3)], Verdict::Incomplete),
            (vec![has(1, 5), missing(2), missing(3)], Verdict::Unknown),
            (vec![missing(1), missing(2), missing(3)], Verdict::Unknown),
            (vec![has(1, 5)], Verdict::Identical),
        ] {
            let verified = compared(&answers);
            assert_eq!(verified.verdict(), verdict, "{answers:?}");
            assert!(
                divergent_replicas(&verified).is_empty() && verified.kinds.is_empty(),
                "{answers:?}"
            );
        }
    }

    #[test]
    fn a_replica_that_differs_from_a_majority_is_divergent() {
        let verified = compared(&[has(1, 5), has(2, 6), has(3, 5)]);
        assert_eq!(
            (verified.verdict(), divergent_replicas(&verified)),
            (Verdict::Divergent, vec![replica(2)])
        );
        assert_eq!(verified.kinds, ["Body"]);
        let text = describe(&verified);
        assert!(text.contains("2.1 has 06060606"), "{text}");
        // A learner does not count towards the majority, but may be divergent.
        let verified = compared(&[has(1, 5), has(2, 5), missing(3), has(4, 6)]);
        assert_eq!(
            (verified.verdict(), divergent_replicas(&verified)),
            (Verdict::Divergent, vec![replica(4)])
        );
    }

    #[test]
    fn without_a_majority_no_replica_is_divergent() {
        for answers in [
            vec![has(1, 5), has(2, 6), has(3, 7)],
            vec![has(1, 5), has(2, 6), missing(3)],
            vec![has(1, 5), has(2, 6), missing(3), has(4, 5)],
        ] {
            let verified = compared(&answers);
            assert_eq!(
                (verified.verdict(), divergent_replicas(&verified)),
                (Verdict::Divergent, vec![])
            );
            assert!(verified.majority.is_empty());
        }
    }

    #[test]
    fn detects_different_versions() {
        let mut verified = compared(&[has(1, 5), has(2, 5), has(3, 6)]);
        assert!(has_one_version(&verified));
        verified.replicas[2].version = "2".into();
        assert!(!has_one_version(&verified));
        verified.replicas[2].hash.clear();
        assert!(has_one_version(&verified));
    }

    #[test]
    fn a_starting_node_is_not_said_to_lack_its_replica() {
        let starting = (replica(2), ReplicaAnswer::failed(&ShardError::NoReplica));
        let text = describe(&compared(&[has(1, 5), starting]));
        assert!(text.contains("starting") && !text.contains("no replica"), "{text}");
    }
}
