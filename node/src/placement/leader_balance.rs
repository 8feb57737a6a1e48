//! Transfers leaderships to the preferred replicas. Each shard's record lists its replicas in order
//! of preference, which follows its clients and the balance of the nodes. A leader transfers its
//! leadership to the first replica in the list that has good links, as soon as that replica is
//! ready.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_groups::GroupCore;
use ranch_proto::schema::tenant_move::Phase;
use ranch_proto::{GroupId, ReplicaId};
use ranch_raft::group::Urgency;

use crate::cluster::Cluster;
use crate::gossip::disk_admission::DiskAdmission;
use crate::gossip::link_health::LinkHealth;
use crate::replicas::groups::Groups;
use crate::replication::transfer_leadership::Leaderships;

/// Minimum time for which a node leads a shard before it transfers the leadership, so that an
/// unstable node does not cause constant transfers.
const LEADING_MIN: Duration = Duration::from_secs(3);
/// Time after which a turn tries no further shard, so that the placement loop can continue.
const TURN_MAX: Duration = Duration::from_millis(100);

/// Returns leaderships to their preferred replicas.
pub(crate) struct LeaderBalance {
    cluster: Arc<Cluster>,
    groups: Arc<Groups>,
    leaderships: Arc<Leaderships>,
    admission: Arc<DiskAdmission>,
    link_health: Arc<LinkHealth>,
    /// Since when this node has led which shards.
    leading_since: HashMap<GroupId, Instant>,
    /// The next turn begins after this shard.
    last_tried: Option<GroupId>,
}

impl LeaderBalance {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        groups: Arc<Groups>,
        leaderships: Arc<Leaderships>,
        admission: Arc<DiskAdmission>,
        link_health: Arc<LinkHealth>,
    ) -> Self {
        let (leading_since, last_tried) = Default::default();
        Self { cluster, groups, leaderships, admission, link_health, leading_since, last_tried }
    }

    /// Transfers at most one leadership.
    pub(super) async fn turn(&mut self) {
        let (mut led, began) = (self.groups.led_cores(), Instant::now());
        led.sort_by_key(|core| (Some(core.group()) <= self.last_tried, core.group()));
        let groups: HashSet<_> = led.iter().map(GroupCore::group).collect();
        self.leading_since.retain(|group, _| groups.contains(group));
        for core in led {
            let group = core.group();
            let since = *self.leading_since.entry(group).or_insert_with(Instant::now);
            if since.elapsed() < LEADING_MIN || began.elapsed() >= TURN_MAX {
                continue;
            }
            let Some(to) = self.preferred_leader(group, core.replica()) else { continue };
            self.last_tried = Some(group);
            match self.leaderships.transfer_to_first(group, vec![to], Urgency::Optional).await {
                Ok(to) => {
                    tracing::info!(%group, %to, "transferred leadership to the preferred replica");
                    self.leading_since.remove(&group);
                    return;
                }
                Err(error) => tracing::debug!(%group, ?error, "cannot transfer leadership yet"),
            }
        }
    }

    /// The connected replica that should lead a group instead of the current leader, if any.
    fn preferred_leader(&self, group: GroupId, leader: ReplicaId) -> Option<ReplicaId> {
        let directory = self.cluster.directory();
        let order = directory.shards.get(&group)?.replicas.iter().copied().map(ReplicaId);
        let preferred = order.take_while(|replica| *replica != leader).find(|replica| {
            let node = replica.node();
            !directory.is_draining(node)
                && !self.admission.is_full(node)
                && !self.link_health.is_avoided(node)
                && self.cluster.is_connected(node)
        })?;
        // Another leader would copy a moving tenant again from the beginning.
        let mut moves = directory.tenant_moves.values();
        let is_copying = moves.any(|it| it.from == group.0 && it.phase() == Phase::Copying);
        (!is_copying).then_some(preferred)
    }
}
