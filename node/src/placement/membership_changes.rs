//! Changes the members of the groups that this node leads, one step at a time, to match their
//! records.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use ranch_groups::GroupCore;
use ranch_placement::{Condition, meta_voters};
use ranch_proto::schema::{EndMove, ShardRecord, meta_command::Action};
use ranch_proto::{GroupId, NodeId, ReplicaId};
use ranch_raft::group::{GroupError, Urgency};

use super::Placement;
use super::membership_plan::{
    MembershipChange, Readiness, TargetMembership, committed_voters, next_change,
};
use crate::replication::transfer_leadership::Successors;

/// Maximum time for one change. The next iteration continues one that takes longer.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

impl Placement {
    /// Makes the next change in every group that this node leads.
    pub(super) async fn change_memberships(&self) {
        let led = self.groups.led_cores().into_iter();
        join_all(led.map(|core| self.change_membership(core))).await;
    }

    async fn change_membership(&self, core: GroupCore) {
        let group = core.group();
        let record = self.directory(|directory| directory.shards.get(&group).cloned());
        let Some(target) = self.target_membership(&core, record.as_ref()) else { return };
        let readiness = self.readiness(&core, &target).await;
        let too_slow =
            if readiness.has_majority(&target) { BTreeSet::new() } else { readiness.slow.clone() };
        self.catch_ups.set_too_slow(group, &too_slow);
        let Some(change) = next_change(&core.metrics(), &target, readiness) else {
            if let Some(record) = record.filter(|record| record.move_ms != 0) {
                self.end_move(&core, &target, &record).await;
            }
            return;
        };
        tracing::info!(%group, "changing members: {change}");
        match tokio::time::timeout(CHANGE_TIMEOUT, self.apply(&core, change, &target)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::info!("{error}"),
            Err(_) => tracing::info!(%group, "the change of members continues in the next turn"),
        }
    }

    /// Observes the target's voters. The result is empty if the voters need no change.
    async fn readiness(&self, core: &GroupCore, target: &TargetMembership) -> Readiness {
        let members = core.metrics().membership_config;
        let is_member = |id: &u64| members.membership().get_node(id).is_some();
        if members.membership().voter_ids().collect::<BTreeSet<_>>() == target.voters
            || !target.voters.iter().all(is_member)
        {
            return Readiness::default();
        }
        let check = |id| async move { core.is_prompt(ReplicaId(id)).await.then_some(id) };
        let checked = join_all(target.voters.iter().copied().map(check)).await;
        let prompt: BTreeSet<u64> = checked.into_iter().flatten().collect();
        let others = target.voters.difference(&prompt).copied();
        let slow = others.filter(|id| self.catch_ups.keeps_pace(core.group(), *id)).collect();
        Readiness { prompt, slow }
    }

    /// The members that a group should have. `None` while that is not known.
    fn target_membership(
        &self,
        core: &GroupCore,
        record: Option<&ShardRecord>,
    ) -> Option<TargetMembership> {
        if core.group() != GroupId::META {
            // A new group keeps its initial members until the record says that it works.
            return record.filter(|record| record.initialized).map(TargetMembership::of_shard);
        }
        let voting = core.metrics().membership_config.membership().voter_ids().collect();
        let directory = self.cluster.directory();
        let works = |node| self.cluster.condition(node) == Condition::Working;
        let voters = meta_voters(&directory, &voting, works);
        let all =
            directory.nodes.values().map(|it| ReplicaId::new(NodeId(it.id), it.incarnation).0);
        let learners = all.filter(|replica| !voters.contains(replica)).collect();
        (!directory.nodes.is_empty()).then_some(TargetMembership { voters, learners })
    }

    async fn apply(
        &self,
        core: &GroupCore,
        change: MembershipChange,
        target: &TargetMembership,
    ) -> Result<(), GroupError> {
        match change {
            MembershipChange::AddLearner(replica) => core.add_learner(ReplicaId(replica)).await,
            MembershipChange::RemoveLearners(learners) => core.remove_learners(learners).await,
            MembershipChange::SetVoters(voters) if !voters.contains(&core.replica().0) => {
                self.remove_leader(core, voters).await
            }
            MembershipChange::SetVoters(voters) => {
                // A voter that becomes a learner must keep receiving the directory.
                let retain = core.status().voters.iter().any(|id| target.learners.contains(id));
                core.set_voters(voters, retain).await
            }
        }
    }

    /// Transfers leadership before this leader is removed. The next leader makes the change. If
    /// none of the current voters remains, others become voters first.
    async fn remove_leader(
        &self,
        core: &GroupCore,
        voters: BTreeSet<u64>,
    ) -> Result<(), GroupError> {
        let is_joint = core.metrics().membership_config.membership().get_joint_config().len() > 1;
        if is_joint {
            // An unfinished change must be completed first, by any leader.
            return core.set_voters(voters, false).await;
        }
        if !core.status().voters.iter().any(|id| voters.contains(id)) {
            let mut both = voters;
            both.insert(core.replica().0);
            return core.set_voters(both, false).await;
        }
        let group = core.group();
        let mut candidates = self.leaderships.successors(group, Successors::Any);
        candidates.retain(|candidate| voters.contains(&candidate.0));
        if let Err(error) =
            self.leaderships.transfer_to_first(group, candidates, Urgency::Planned).await
        {
            tracing::debug!(%group, ?error, "cannot transfer leadership yet");
        }
        Ok(())
    }

    /// Records the end of a move once the group has its target membership.
    async fn end_move(&self, core: &GroupCore, target: &TargetMembership, record: &ShardRecord) {
        let metrics = core.metrics();
        let has_learners =
            metrics.membership_config.membership().non_write_voter_ids().next().is_some();
        if has_learners || committed_voters(&metrics).as_ref() != Some(&target.voters) {
            return;
        }
        let (shard, adding, removing) = (record.id, record.adding, record.removing);
        let end = EndMove { shard, adding, removing, aborted: false };
        self.proposer.propose_or_log(Action::EndMove(end)).await;
    }
}
