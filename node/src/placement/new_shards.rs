//! Starts the Raft groups of new shards, and records that they work.
//!
//! The first replica of a shard initializes its group. If that replica fails before it has sent the
//! members to the others, each of them writes the members into its own log and stands for election.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_proto::directory::Directory;
use ranch_proto::schema::{ShardRecord, meta_command::Action};
use ranch_proto::{GroupId, ReplicaId};

use super::Placement;
use crate::disaster_recovery::restart::restart_shard;
use crate::error::NodeError;

/// Time for which a replica waits before it starts its group without the first replica.
const FIRST_REPLICA_WAIT: Duration = Duration::from_secs(3);

/// Since when the replicas of new shards have had an empty log that no first replica can fill.
#[derive(Default)]
pub(super) struct UnstartedReplicas {
    since: HashMap<GroupId, Instant>,
}

impl Placement {
    /// Takes the next step for each new shard that has a replica on this node.
    pub(super) async fn start_new_shards(&mut self) {
        let new: Vec<ShardRecord> = self.directory(|directory| {
            directory.shards.values().filter(|shard| !shard.initialized).cloned().collect()
        });
        let since = |group| self.unstarted.since.get(&group).copied().unwrap_or_else(Instant::now);
        let unstarted = new.iter().filter(|shard| self.is_unstarted(shard));
        let unstarted = unstarted.map(|shard| (GroupId(shard.id), since(GroupId(shard.id))));
        self.unstarted = UnstartedReplicas { since: unstarted.collect() };
        let results = join_all(new.iter().map(|shard| self.start_shard(shard))).await;
        for (shard, result) in new.iter().zip(results) {
            if let Err(error) = result {
                tracing::error!(group = shard.id, "cannot initialize the group: {error}");
            }
        }
    }

    /// Whether this node's replica has an empty log, and the first replica cannot send it entries.
    /// That includes the first replica itself: it may have become the first after it had voted.
    fn is_unstarted(&self, shard: &ShardRecord) -> bool {
        let (replicas, group) = (self.replicas(), GroupId(shard.id));
        let Some(first) = shard.replicas.first().map(|id| ReplicaId(*id).node()) else {
            return false;
        };
        replicas.shard(group).is_some()
            && replicas.context.log.last_log_id(group).is_none()
            && (first == replicas.context.node || !replicas.is_connected(first))
    }

    async fn start_shard(&self, shard: &ShardRecord) -> Result<(), NodeError> {
        let (replicas, group) = (self.replicas(), GroupId(shard.id));
        let members: Vec<_> = shard.replicas.iter().copied().map(ReplicaId).collect();
        let Some(core) = replicas.core(group).filter(|core| members.contains(&core.replica()))
        else {
            return Ok(());
        };
        if shard.restart.is_some() {
            if restart_shard(replicas, group).await {
                self.propose(Action::ShardInitialized(group.0)).await;
            }
            return Ok(());
        }
        let is_first = members.first() == Some(&core.replica());
        if is_first {
            core.initialize(&members).await?;
        }
        // Once this is recorded, no node initializes the group again. So a majority must have the
        // members first, which an election alone does not prove.
        if core.status().applied > 0 && (is_first || core.is_leader()) {
            self.propose(Action::ShardInitialized(group.0)).await;
        }
        let since = self.unstarted.since.get(&group);
        if since.is_some_and(|since| since.elapsed() >= FIRST_REPLICA_WAIT)
            && !self.directory(|directory| may_have_lost_writes(directory, shard))
        {
            tracing::info!(%group, "starting the group without its first replica");
            replicas.write_first_members(group, core.replica(), &members).await?;
        }
        Ok(())
    }
}

/// Whether a replica that has lost its data may have acknowledged writes of a new shard. Its empty
/// successor could then form a majority with other empty replicas, which would drop these writes.
fn may_have_lost_writes(directory: &Directory, shard: &ShardRecord) -> bool {
    let growth = directory.cluster.as_ref().and_then(|cluster| cluster.growth);
    let growth = growth.filter(|growth| shard.id > growth.from_shards);
    let added_ms = growth.map_or(0, |growth| growth.started_ms);
    let mut nodes = shard.nodes().into_iter().filter_map(|node| directory.nodes.get(&node));
    nodes.any(|node| node.incarnation > 1 && node.returned_ms >= added_ms)
        && directory.tenants.values().any(|tenant| tenant.shard == shard.id)
}

#[cfg(test)]
mod tests {
    use ranch_proto::NodeId;
    use ranch_proto::schema::{
        ClusterRecord, Growth, NodeRecord, Record, TenantRecord, record::Entity,
    };

    use super::*;

    #[test]
    fn writes_may_be_lost_only_if_a_shard_has_a_tenant_and_has_lost_a_replica() {
        let replicas = vec![ReplicaId::new(NodeId(1), 2).0];
        let shard = ShardRecord { id: 2, replicas, ..ShardRecord::default() };
        let check = |returned_ms, tenant_on| {
            let growth = Some(Growth { from_shards: 1, started_ms: 100, moved: 0 });
            let mut directory = Directory::default();
            for entity in [
                Entity::Cluster(ClusterRecord { growth, ..Default::default() }),
                Entity::Node(NodeRecord {
                    id: 1,
                    incarnation: 2,
                    returned_ms,
                    ..Default::default()
                }),
                Entity::Tenant(TenantRecord { shard: tenant_on, ..Default::default() }),
            ] {
                directory.apply(Record { entity: Some(entity), removed: false });
            }
            may_have_lost_writes(&directory, &shard)
        };
        assert!(check(150, 2));
        assert!(!check(50, 2), "the node lost its data before the shard existed");
        assert!(!check(150, 1), "nobody can have written to the shard");
    }
}
