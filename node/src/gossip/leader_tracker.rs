//! Tracks the leader of each group. Local replicas report the leaders of their groups, and gossip
//! provides the others. Subscribers are notified of every change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use ranch_groups::GroupCore;
use ranch_proto::schema::GroupLeader;
use ranch_proto::shards::LeaderTable;
use ranch_proto::{GroupId, NodeId, ReplicaId};
use tokio::sync::watch;

/// Cheap to clone; all clones share one state.
#[derive(Clone, Default)]
pub(crate) struct LeaderTracker {
    table: Arc<LeaderTable>,
    changes: watch::Sender<u64>,
    /// The leaders that the local replicas observe, each with the time of its last change.
    observed: Arc<Mutex<BTreeMap<GroupId, (GroupLeader, Instant)>>>,
    /// Leaderships that other nodes report by gossip.
    reported: Arc<Mutex<BTreeMap<GroupId, GroupLeader>>>,
    elections: Arc<Mutex<BTreeMap<GroupId, u64>>>,
}

impl LeaderTracker {
    /// The table that requests are routed by.
    pub(crate) fn table(&self) -> &Arc<LeaderTable> {
        &self.table
    }

    /// The leader of a group, for a task that asks no other replica. The table alone is not enough:
    /// a router removes a leader from it after a timeout, and only further requests put it back.
    pub(crate) fn leader(&self, group: GroupId) -> Option<NodeId> {
        let known = || self.all().into_iter().find(|it| it.group == group.0 && it.leader != 0);
        self.table.leader(group).or_else(|| known().map(|it| NodeId(it.leader)))
    }

    /// Notifies of changes in [`LeaderTracker::all`].
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// The leaders of all known groups. The view of a local replica takes precedence over gossip.
    pub(crate) fn all(&self) -> Vec<GroupLeader> {
        let observed = self.observed.lock();
        let reported = self.reported.lock();
        let elsewhere = reported.iter().filter(|(group, _)| !observed.contains_key(group));
        let elsewhere = elsewhere.map(|(_, leader)| *leader);
        observed.values().map(|(leader, _)| *leader).chain(elsewhere).collect()
    }

    /// The groups that a node leads, according to the local replicas.
    pub(crate) fn led_by(&self, node: NodeId) -> Vec<GroupLeader> {
        let observed = self.observed.lock();
        let leaders = observed.values().map(|(leader, _)| *leader);
        leaders.filter(|leader| leader.leader == node.0).collect()
    }

    /// The groups that other nodes have last claimed to lead.
    pub(crate) fn reported(&self) -> Vec<GroupLeader> {
        self.reported.lock().values().copied().collect()
    }

    /// Merges the groups that another node says it leads.
    pub(crate) fn merge(&self, node: NodeId, leading: &[GroupLeader]) {
        let mut reported = self.reported.lock();
        if reported.values().filter(|leader| leader.leader == node.0).eq(leading) {
            return;
        }
        let before = reported.clone();
        // The node no longer leads groups that it does not name.
        reported.retain(|group, leader| {
            leader.leader != node.0 || leading.iter().any(|leader| leader.group == group.0)
        });
        for leader in leading.iter().filter(|leader| leader.leader == node.0) {
            let known = reported.entry(GroupId(leader.group)).or_insert(*leader);
            if leader.term >= known.term {
                *known = *leader;
            }
        }
        let changed = *reported != before;
        drop(reported);
        if changed {
            for leader in leading {
                self.table.learn_from(leader);
            }
            self.changes.send_modify(|count| *count += 1);
        }
    }

    /// Forgets the leader that a deleted local replica has reported.
    pub(crate) fn forget(&self, group: GroupId) {
        self.observed.lock().remove(&group);
    }

    /// Since when the current leader of `group`, or the lack of one, has been known.
    pub(crate) fn since(&self, group: GroupId) -> Option<Instant> {
        self.observed.lock().get(&group).map(|(_, since)| *since)
    }

    /// Number of successful elections in `group` that the local replica has observed.
    pub(crate) fn elections(&self, group: GroupId) -> u64 {
        self.elections.lock().get(&group).copied().unwrap_or(0)
    }

    /// Follows a replica's view of its leader until the replica has stopped.
    pub(crate) async fn follow(self, core: GroupCore) {
        let mut metrics = core.raft().server_metrics();
        let mut known = None;
        loop {
            let (term, leader) = {
                let metrics = metrics.borrow_watched();
                (metrics.vote.leader_id.term, metrics.current_leader)
            };
            // On a follower, these metrics also change with every append.
            if known.replace((term, leader)) != Some((term, leader)) {
                self.observe(core.group(), term, leader.map(|id| ReplicaId(id).node()));
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    fn observe(&self, group: GroupId, term: u64, leader: Option<NodeId>) {
        self.table.learn(group, term, leader);
        let current = GroupLeader { group: group.0, term, leader: leader.map_or(0, |node| node.0) };
        let mut observed = self.observed.lock();
        if observed.get(&group).is_some_and(|(before, _)| *before == current) {
            return;
        }
        observed.insert(group, (current, Instant::now()));
        if leader.is_some() {
            *self.elections.lock().entry(group).or_default() += 1;
        }
        drop(observed);
        self.changes.send_modify(|count| *count += 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn leader(group: u32, term: u64, leader: u32) -> GroupLeader {
        GroupLeader { group, term, leader }
    }

    #[test]
    fn learns_leaders_of_groups_without_a_replica_here() {
        let tracker = LeaderTracker::default();
        tracker.observe(GroupId(1), 4, Some(NodeId(1)));
        let mut changes = tracker.changes();
        changes.mark_unchanged();
        tracker.merge(NodeId(2), &[leader(1, 3, 2), leader(7, 5, 2), leader(8, 5, 2)]);
        assert!(changes.has_changed().unwrap());
        assert_eq!(tracker.all(), [leader(1, 4, 1), leader(7, 5, 2), leader(8, 5, 2)]);
        assert_eq!(tracker.table().leader(GroupId(7)), Some(NodeId(2)));
        assert_eq!(tracker.led_by(NodeId(1)), [leader(1, 4, 1)]);
        changes.mark_unchanged();
        tracker.merge(NodeId(2), &[leader(1, 3, 2), leader(7, 5, 2), leader(8, 5, 2)]);
        assert!(!changes.has_changed().unwrap(), "repeated gossip is no change");
        // Node 3 leads group 7 now; the deposed leader may still claim it for a moment.
        tracker.merge(NodeId(3), &[leader(7, 6, 3)]);
        tracker.merge(NodeId(2), &[leader(7, 5, 2)]);
        assert_eq!(tracker.all(), [leader(1, 4, 1), leader(7, 6, 3)]);
        assert_eq!(tracker.table().leader(GroupId(7)), Some(NodeId(3)));
    }

    #[test]
    fn tasks_still_find_a_leader_after_a_timeout_of_the_router() {
        let (tracker, group, node) = (LeaderTracker::default(), GroupId(1), NodeId(2));
        tracker.observe(group, 1, Some(node));
        tracker.table().invalidate(group, node);
        assert_eq!(tracker.leader(group), Some(node));
    }
}
