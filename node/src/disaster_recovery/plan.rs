//! Decides which groups restart, and from which replica: a pure function of directory and surveys.

use std::collections::BTreeMap;

use ranch_proto::directory::Directory;
use ranch_proto::schema::{
    GroupRecovery, Recover, RecoveryPlan, ReplicaLog, ReplicaSet, ShardRecord, Survey,
    SurveyRequest,
};
use ranch_proto::{GroupId, NodeId, ReplicaId};
use ranch_raft::group::next_era;

/// Plans the recovery from the loss of the nodes `asked.lost`. `surveys` has all other nodes.
pub(super) fn plan(
    directory: &Directory,
    asked: &SurveyRequest,
    surveys: &[Survey],
) -> RecoveryPlan {
    let (lost, planned_ms) = (&asked.lost[..], asked.planned_ms);
    let mut groups: BTreeMap<u32, Vec<&ReplicaLog>> = BTreeMap::new();
    for log in surveys.iter().flat_map(|survey| &survey.replicas) {
        groups.entry(log.group).or_default().push(log);
    }
    let logs_of = |group: u32| groups.get(&group).map_or(&[][..], Vec::as_slice);
    let mut plan = RecoveryPlan::default();
    let meta = logs_of(GroupId::META.0);
    if electable(meta).is_none() {
        plan.meta = most_advanced(meta).map(restart_from);
    }
    let mut shards = Vec::new();
    for record in directory.shards.values() {
        let is_restarting = record.restart.is_some()
            && record.replicas.first().is_some_and(|first| !is_lost(lost, *first));
        let waits = directory.reconciliation().is_some_and(|it| it.restarted.contains(&record.id));
        if is_restarting || waits {
            plan.restarting.push(record.id);
        }
        shards.extend(plan_shard(record, is_restarting, lost, logs_of(record.id)));
    }
    place_empty_shards(directory, surveys, &mut shards);

    // A fenced node cannot return, so it must leave the directory even if every group still has a
    // majority.
    let is_begun = surveys.iter().flat_map(|survey| &survey.fenced).any(|node| lost.contains(node));
    // The version of an old cluster rises only without the nodes that never start again.
    let blocks_upgrade = directory.awaits_upgrade() && !lost.is_empty();
    if is_begun
        || blocks_upgrade
        || plan.meta.is_some()
        || shards.iter().any(|shard| shard.restarts)
    {
        // The term of a shard without any replica is unknown, but its era cannot be later than the
        // latest era of the other groups.
        let highest_term = groups.values().flatten().map(|log| log.term).max().unwrap_or(0);
        let term = next_era(highest_term);
        let (epoch, lost) = (directory.epoch, lost.to_vec());
        plan.recover = Some(Recover { epoch, term, lost, shards, planned_ms });
    }
    plan
}

fn is_lost(lost: &[u32], replica: u64) -> bool {
    lost.contains(&ReplicaId(replica).node().0)
}

/// The replicas with which a shard continues; `None` if its record can stay as it is.
fn plan_shard(
    record: &ShardRecord,
    is_restarting: bool,
    lost: &[u32],
    logs: &[&ReplicaLog],
) -> Option<GroupRecovery> {
    let unchanged = GroupRecovery { group: record.id, ..GroupRecovery::default() };
    let mut members = record.replicas.iter().chain([&record.adding, &record.removing]);
    let needs_lost = members.any(|replica| is_lost(lost, *replica))
        || record.goal.iter().any(|node| lost.contains(node));
    if is_restarting {
        let mut replicas = record.replicas.clone();
        replicas.retain(|replica| !is_lost(lost, *replica));
        return needs_lost.then_some(GroupRecovery { replicas, ..unchanged });
    }
    let (mut shard, voters) = match (electable(logs), most_advanced(logs)) {
        (Some(_), _) if !needs_lost => return None,
        (Some(leader), _) => {
            (GroupRecovery { replicas: vec![leader.replica], ..unchanged }, &leader.voters[..])
        }
        (None, Some(first)) => (restart_from(first), &first.voters[..]),
        (None, None) => return Some(GroupRecovery { restarts: true, ..unchanged }),
    };
    // The record lacks some voters if a move is under way, or if its last changes are lost.
    for replica in voters.iter().flat_map(|set| &set.replicas).chain(&record.replicas) {
        let survives = logs.iter().any(|log| log.replica == *replica);
        if survives && !shard.replicas.contains(replica) {
            shard.replicas.push(*replica);
        }
    }
    Some(shard)
}

fn restart_from(log: &ReplicaLog) -> GroupRecovery {
    GroupRecovery {
        group: log.group,
        replicas: vec![log.replica],
        restarts: true,
        new_replica_on: 0,
        has_data: log.last.is_some(),
        last_entry_ms: log.last_entry_ms,
    }
}

/// Spreads the shards without any replica over the survivors, preferably those that stay.
fn place_empty_shards(directory: &Directory, surveys: &[Survey], shards: &mut [GroupRecovery]) {
    let load = |survey: &Survey| {
        let is_leaving = directory.nodes.get(&NodeId(survey.node)).is_some_and(|node| node.leaving);
        (is_leaving, survey.replicas.len(), survey.node)
    };
    let mut loads: Vec<_> = surveys.iter().map(load).collect();
    for shard in shards.iter_mut().filter(|shard| shard.replicas.is_empty()) {
        if let Some((_, replicas, node)) = loads.iter_mut().min() {
            *replicas += 1;
            shard.new_replica_on = *node;
        }
    }
}

/// The sort key by which Raft elections compare logs.
pub(super) fn position(log: &ReplicaLog) -> Option<(u64, u64, u64)> {
    log.last.map(|last| (last.term, last.leader, last.index))
}

/// The replica with the latest entry. In a tie, the leader that wrote the entry wins: its followers
/// may still be catching up, and all nodes must choose the same replica whenever they ask.
fn most_advanced<'a>(logs: &[&'a ReplicaLog]) -> Option<&'a ReplicaLog> {
    logs.iter().copied().max_by_key(|log| {
        let is_author = log.last.is_some_and(|last| last.leader == log.replica);
        (position(log), is_author, log.replica)
    })
}

/// The most advanced replica that can win an election with the votes of these replicas.
fn electable<'a>(logs: &[&'a ReplicaLog]) -> Option<&'a ReplicaLog> {
    let can_win = |candidate: &&ReplicaLog| {
        let has_majority = |set: &ReplicaSet| {
            let voters = logs.iter().filter(|log| set.replicas.contains(&log.replica));
            let granted = voters.filter(|log| position(log) <= position(candidate)).count();
            granted * 2 > set.replicas.len()
        };
        candidate.voters.iter().any(|set| set.replicas.contains(&candidate.replica))
            && candidate.voters.iter().all(has_majority)
    };
    most_advanced(&logs.iter().copied().filter(can_win).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::LogId;

    use super::*;

    fn replica(node: u32) -> u64 {
        ReplicaId::new(NodeId(node), 1).0
    }

    fn replicas(nodes: &[u32]) -> Vec<u64> {
        nodes.iter().copied().map(replica).collect()
    }

    /// A node with a replica of shard 1, whose last entry is from node 1.
    fn survey(node: u32, (term, index): (u64, u64), voters: &[&[u32]]) -> Survey {
        let log = ReplicaLog {
            group: 1,
            replica: replica(node),
            last: Some(LogId { term, leader: replica(1), index }),
            term,
            voters: voters.iter().map(|set| ReplicaSet { replicas: replicas(set) }).collect(),
            last_entry_ms: index,
        };
        Survey { node, replicas: vec![log], ..Survey::default() }
    }

    fn planned(nodes: &[u32], lost: &[u32], surveys: &[Survey]) -> Option<GroupRecovery> {
        let mut directory = Directory::default();
        let shard = ShardRecord { id: 1, replicas: replicas(nodes), ..ShardRecord::default() };
        directory.shards.insert(GroupId(1), shard);
        let asked = SurveyRequest { lost: lost.to_vec(), ..SurveyRequest::default() };
        plan(&directory, &asked, surveys).recover?.shards.pop()
    }

    #[test]
    fn a_shard_with_a_majority_needs_no_recovery_unless_one_has_begun() {
        let all: &[u32] = &[1, 2, 3];
        let mut surveys = [survey(1, (1, 9), &[all]), survey(2, (1, 7), &[all])];
        assert_eq!(planned(all, &[3], &surveys), None);
        surveys[1].fenced = vec![3];
        let shard = planned(all, &[3], &surveys).unwrap();
        assert_eq!((shard.restarts, shard.replicas), (false, replicas(&[1, 2])));
    }

    #[test]
    fn a_later_term_counts_more_than_a_longer_log() {
        let all: &[u32] = &[1, 2, 3, 4, 5];
        let surveys = [survey(1, (1, 90), &[all]), survey(2, (2, 7), &[all])];
        let shard = planned(all, &[3, 4, 5], &surveys).unwrap();
        assert_eq!((shard.restarts, shard.last_entry_ms), (true, 7));
        assert_eq!(shard.replicas, replicas(&[2, 1]));
    }

    #[test]
    fn the_choice_does_not_change_when_a_follower_catches_up() {
        let all: &[u32] = &[1, 2, 3, 4, 5];
        for index in [8, 9] {
            let surveys = [survey(1, (1, 9), &[all]), survey(2, (1, index), &[all])];
            assert_eq!(planned(all, &[3, 4, 5], &surveys).unwrap().replicas[0], replica(1));
        }
    }

    #[test]
    fn a_joint_configuration_needs_both_majorities() {
        let joint: &[&[u32]] = &[&[1, 2, 3], &[1, 2, 4]];
        let surveys = [survey(1, (1, 9), joint), survey(4, (1, 9), joint)];
        let shard = planned(&[1, 2, 3], &[2, 3], &surveys).unwrap();
        assert_eq!((shard.restarts, shard.replicas), (true, replicas(&[1, 4])));
    }

    #[test]
    fn a_learner_is_better_than_no_replica() {
        let all: &[u32] = &[1, 2, 3];
        let shard = planned(all, all, &[survey(4, (1, 9), &[all])]).unwrap();
        assert_eq!((shard.has_data, shard.replicas), (true, replicas(&[4])));
        let shard = planned(all, all, &[Survey { node: 4, ..Survey::default() }]).unwrap();
        assert_eq!((shard.restarts, shard.has_data, shard.new_replica_on), (true, false, 4));
    }
}
