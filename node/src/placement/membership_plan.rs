//! Decides the next change of a group's members: a pure comparison of the current membership with
//! the target.
//!
//! No change of voters begins until a majority of the new voters is prompt, or writes would wait
//! for them. A learner outside that majority delays no write, so it only has to keep pace.

use std::collections::BTreeSet;
use std::fmt;

use openraft::RaftMetrics;
use ranch_proto::schema::ShardRecord;
use ranch_raft::TypeConfig;

/// The members a group should have, as replica ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TargetMembership {
    pub(super) voters: BTreeSet<u64>,
    pub(super) learners: BTreeSet<u64>,
}

impl TargetMembership {
    /// The members of a shard according to its record: with the replica that is being added, and
    /// without the one that is being removed.
    pub(super) fn of_shard(record: &ShardRecord) -> Self {
        let all = record.replicas.iter().chain([&record.adding]).copied();
        let voters = all.filter(|id| *id != 0 && *id != record.removing).collect();
        Self { voters, learners: BTreeSet::new() }
    }
}

/// How well the target's voters follow their leader.
#[derive(Debug, Default)]
pub(super) struct Readiness {
    /// Those that writes can wait for.
    pub(super) prompt: BTreeSet<u64>,
    /// Those that keep pace, but with a noticeable delay.
    pub(super) slow: BTreeSet<u64>,
}

impl Readiness {
    /// A joint configuration commits nothing without a majority of the new voters.
    pub(super) fn has_majority(&self, target: &TargetMembership) -> bool {
        target.voters.intersection(&self.prompt).count() * 2 > target.voters.len()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum MembershipChange {
    AddLearner(u64),
    SetVoters(BTreeSet<u64>),
    RemoveLearners(BTreeSet<u64>),
}

impl fmt::Display for MembershipChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use ranch_proto::ReplicaId;

        let list = |ids: &BTreeSet<u64>| {
            ids.iter().map(|id| ReplicaId(*id).to_string()).collect::<Vec<_>>().join(", ")
        };
        match self {
            Self::AddLearner(replica) => write!(f, "add learner {}", ReplicaId(*replica)),
            Self::SetVoters(voters) => write!(f, "make {} the voters", list(voters)),
            Self::RemoveLearners(learners) => write!(f, "remove {}", list(learners)),
        }
    }
}

/// The current members.
struct CurrentMembership {
    /// The sets of voters: more than one during a joint configuration.
    voter_sets: Vec<BTreeSet<u64>>,
    learners: BTreeSet<u64>,
    readiness: Readiness,
}

/// The voters of a group. `None` during a joint configuration, or until the members are applied.
pub(super) fn committed_voters(metrics: &RaftMetrics<TypeConfig>) -> Option<BTreeSet<u64>> {
    let membership = metrics.membership_config.membership();
    let is_joint = membership.get_joint_config().len() > 1;
    let is_applied = metrics.membership_config.log_id().as_ref() <= metrics.last_applied.as_ref();
    (is_applied && !is_joint).then(|| membership.voter_ids().collect())
}

/// The next change towards `target`. `None` if there is none, or if the new voters must connect or
/// catch up first.
pub(super) fn next_change(
    metrics: &RaftMetrics<TypeConfig>,
    target: &TargetMembership,
    readiness: Readiness,
) -> Option<MembershipChange> {
    let membership = metrics.membership_config.membership();
    // A leader that has removed itself still leads briefly, but openraft allows it no changes.
    membership.get_node(&metrics.id)?;
    let current = CurrentMembership {
        voter_sets: membership.get_joint_config().clone(),
        learners: membership.non_write_voter_ids().collect(),
        readiness,
    };
    change_from(&current, target)
}

fn change_from(current: &CurrentMembership, target: &TargetMembership) -> Option<MembershipChange> {
    let voters: BTreeSet<u64> = current.voter_sets.iter().flatten().copied().collect();
    if current.voter_sets.len() > 1 && voters.is_superset(&target.voters) {
        // An earlier leader stopped in the middle of this change.
        return Some(MembershipChange::SetVoters(target.voters.clone()));
    }
    let wanted = target.voters.union(&target.learners);
    let is_missing = |id: &&u64| !voters.contains(id) && !current.learners.contains(id);
    if let Some(replica) = wanted.clone().find(is_missing) {
        return Some(MembershipChange::AddLearner(*replica));
    }
    let has_majority = current.readiness.has_majority(target);
    if voters != target.voters && has_majority && can_promote_learners(current, &voters, target) {
        return Some(MembershipChange::SetVoters(target.voters.clone()));
    }
    let surplus = current.learners.iter().filter(|id| !wanted.clone().any(|w| w == *id));
    let surplus: BTreeSet<u64> = surplus.copied().collect();
    (!surplus.is_empty()).then_some(MembershipChange::RemoveLearners(surplus))
}

/// Whether every learner that must become a voter keeps pace.
fn can_promote_learners(
    current: &CurrentMembership,
    voters: &BTreeSet<u64>,
    target: &TargetMembership,
) -> bool {
    let Readiness { prompt, slow } = &current.readiness;
    target.voters.difference(voters).all(|id| prompt.contains(id) || slow.contains(id))
}

#[cfg(test)]
mod tests {
    use openraft::{Membership, StoredMembership};

    use super::*;

    fn set(ids: &[u64]) -> BTreeSet<u64> {
        ids.iter().copied().collect()
    }

    fn current(voter_sets: &[&[u64]], learners: &[u64], prompt: &[u64]) -> CurrentMembership {
        CurrentMembership {
            voter_sets: voter_sets.iter().map(|ids| set(ids)).collect(),
            learners: set(learners),
            readiness: Readiness { prompt: set(prompt), slow: set(&[]) },
        }
    }

    fn target(voters: &[u64], learners: &[u64]) -> TargetMembership {
        TargetMembership { voters: set(voters), learners: set(learners) }
    }

    #[test]
    fn a_new_replica_catches_up_before_it_replaces_a_voter() {
        let target = target(&[1, 3, 4], &[]);
        let change = |current: &CurrentMembership| change_from(current, &target);
        assert_eq!(
            change(&current(&[&[1, 2, 3]], &[], &[1, 3])),
            Some(MembershipChange::AddLearner(4))
        );
        assert_eq!(change(&current(&[&[1, 2, 3]], &[4], &[1, 3])), None);
        let swap = Some(MembershipChange::SetVoters(set(&[1, 3, 4])));
        assert_eq!(change(&current(&[&[1, 2, 3]], &[4], &[1, 3, 4])), swap);
        assert_eq!(change(&current(&[&[1, 2, 3], &[1, 3, 4]], &[], &[])), swap);
        assert_eq!(change(&current(&[&[1, 3, 4]], &[], &[])), None);
    }

    #[test]
    fn a_removed_leader_does_not_add_itself_again() {
        let change = |leader| {
            let members = Membership::new_with_defaults(vec![set(&[1, 2, 3])], []);
            let mut metrics = RaftMetrics::<TypeConfig>::new_initial(leader);
            metrics.membership_config = StoredMembership::new(None, members).into();
            next_change(&metrics, &target(&[1, 2, 4], &[]), Readiness::default())
        };
        assert_eq!([1, 4].map(change), [Some(MembershipChange::AddLearner(4)), None]);
    }

    #[test]
    fn removes_learners_that_are_not_in_the_target() {
        let found = current(&[&[1, 2]], &[3, 9], &[1, 2, 3, 9]);
        assert_eq!(
            change_from(&found, &target(&[1, 2], &[3])),
            Some(MembershipChange::RemoveLearners(set(&[9])))
        );
    }

    #[test]
    fn the_voters_stay_until_a_majority_of_the_new_ones_is_ready() {
        let (mut found, target) = (current(&[&[1, 2, 3]], &[], &[1, 2, 3]), target(&[1, 2], &[3]));
        assert_eq!(change_from(&found, &target), Some(MembershipChange::SetVoters(set(&[1, 2]))));
        found.readiness = Readiness { prompt: set(&[1, 3]), slow: set(&[2]) };
        assert_eq!(change_from(&found, &target), None);
    }

    #[test]
    fn the_target_follows_the_move_of_a_shard() {
        let record = ShardRecord { replicas: vec![1, 2, 3], ..ShardRecord::default() };
        assert_eq!(TargetMembership::of_shard(&record), target(&[1, 2, 3], &[]));
        let swap = ShardRecord { adding: 4, removing: 2, ..record.clone() };
        assert_eq!(TargetMembership::of_shard(&swap), target(&[1, 3, 4], &[]));
        let grow = ShardRecord { adding: 4, ..record };
        assert_eq!(TargetMembership::of_shard(&grow), target(&[1, 2, 3, 4], &[]));
    }
}
