//! The voters of a group, according to its newest replica that has replied.

use ranch_proto::schema::{GroupStatus, NodeStatusReply};
use ranch_proto::{Directory, GroupId, NodeId, ReplicaId};

use super::{StatusReplies, statuses_of};

pub(super) struct Voters<'a> {
    /// `None` if no replica with a log has replied. `nodes` then comes from the cluster metadata.
    pub(super) newest: Option<&'a GroupStatus>,
    /// During a change of members, these are the old and the new voters.
    pub(super) nodes: Vec<NodeId>,
}

impl<'a> Voters<'a> {
    pub(super) fn of(directory: &Directory, replies: &'a StatusReplies, group: GroupId) -> Self {
        let statuses = statuses_of(replies, group).map(|(_, status)| status);
        let leads = |it: &GroupStatus| it.state == "leader" && !it.lost_majority;
        let newest = statuses
            .filter(|it| !it.voters.is_empty())
            .max_by_key(|it| (leads(it).then_some(it.term), it.last_index));
        let nodes = newest.map_or_else(
            || directory.nodes_of(group),
            |status| status.voters.iter().map(|id| ReplicaId(*id).node()).collect(),
        );
        Self { newest, nodes }
    }

    /// A node's voting replica. A node that has lost its disk returns with other replicas.
    pub(super) fn replica_on<'r>(&self, reply: &'r NodeStatusReply) -> Option<&'r GroupStatus> {
        let newest = self.newest?;
        let replica = reply.groups.iter().find(|it| it.group == newest.group)?;
        newest.voters.contains(&replica.replica).then_some(replica)
    }

    /// The number of voters. While the members change, the smaller set counts.
    pub(super) fn count(&self) -> usize {
        self.newest.and_then(|it| it.effective_voters).map_or(self.nodes.len(), |it| it as usize)
    }
}
