//! The check that precedes taking a node out (R26): every group must keep a majority without it.
//! Restarts and upgrades drain first, and a reset requires a removal, so it covers them too.
//! A removal must also leave the other nodes their margins.
//!
//! The meta group's leader decides, one request at a time. It asks the nodes each time, because a
//! copy of their state could be stale. Only the leader knows the result, so apply does not check.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_groups::{MetaGroup, Requester};
use ranch_placement::{LayoutChange, forecast, why_not_remove};
use ranch_proto::directory::Directory;
use ranch_proto::schema::{
    DrainNode, GroupStatus, MetaCommand, MetaResult, MetaStatus, NodeStatusReply, Request,
    meta_command::Action, request,
};
use ranch_proto::{GroupId, NodeId, ReplicaId, RequestId, ShardError, hex};

use super::request_handler::RequestHandler;

/// Maximum wait for another node's reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum time between two permissions to discard data. After this time, the first node is either
/// down or being refilled, so its replicas do not count as healthy.
const DISCARD_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum entries that a healthy replica may lag behind.
const LAG_MAX: u64 = 1_000;

/// How a node is taken out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exit {
    /// It is about to stop, and will return.
    Drain,
    /// It votes until its replicas have moved, and the meta group then shrinks.
    Removal,
    /// It is locked out immediately, and for good.
    Revocation,
    /// It deletes its data.
    Discard,
}

impl RequestHandler {
    /// Proposes a command, unless it takes out a node that is needed and is not forced.
    pub(super) async fn propose_guarded(
        &self,
        meta: &MetaGroup,
        mut command: MetaCommand,
        requester: Requester<'_>,
    ) -> Result<MetaResult, ShardError> {
        let is_forced = std::mem::take(&mut command.force);
        let has_tls = self.cluster.links.options().security.credentials().is_some();
        let (exit, insisting) = match &command.action {
            Some(Action::DrainNode(drain)) if drain.draining => (Exit::Drain, "`ranch node drain`"),
            Some(Action::RemoveNode(_)) => (Exit::Removal, "`ranch node remove`"),
            // A router's certificate must reach the log even without a majority, to be suspended.
            Some(action @ Action::RevokeCertificate(_))
                if has_tls && !is_forced && self.targets_node(action).await =>
            {
                (Exit::Revocation, "`ranch certs revoke`")
            }
            Some(Action::ReadmitNode(_)) => (Exit::Revocation, "`ranch node readmit`"),
            Some(Action::Join(join)) if join.replaces != 0 => {
                (Exit::Revocation, "`ranch certs revoke` on the old machine's name")
            }
            _ => return meta.propose_for(command, requester).await,
        };
        let propose_nothing = |idempotency| {
            let request_id = RequestId::random_bytes();
            let empty = MetaCommand { request_id, idempotency, ..MetaCommand::default() };
            meta.propose_for(empty, requester)
        };
        let _turn = self.last_discard.lock().await;
        // Afterwards, the directory has all earlier commands, even those of cancelled requests.
        propose_nothing(None).await?;
        let statuses = self.statuses().await;
        let reason = {
            let survey = Survey { directory: &self.cluster.directory(), statuses: &statuses };
            survey.targets(command.action.as_ref()).into_iter().find_map(|node| {
                let mut links = statuses.values().flat_map(|status| &status.round_trips);
                let is_down = !self.cluster.is_reachable(node) && links.all(|it| it.node != node.0);
                let lacks_nodes = why_not_remove(survey.directory, node.0);
                if matches!(command.action, Some(Action::ReadmitNode(_))) && !is_down {
                    return Some(format!("node {node} is running, so it keeps its key"));
                }
                lacks_nodes.filter(|_| exit == Exit::Removal).or_else(|| {
                    // `force` overrides both, so the operator must be told both.
                    let lacks_space = (exit == Exit::Removal).then(|| survey.lack_of_space(node));
                    let objections = [survey.objection(node, is_down, exit), lacks_space.flatten()];
                    let objections: Vec<_> = objections.into_iter().flatten().collect();
                    let text = objections.join(". Also, ");
                    (!text.is_empty() && !is_forced).then(|| {
                        format!(
                            "{text}. Nothing was changed. To insist, use {insisting} with --force \
                             (force=true in the API)"
                        )
                    })
                })
            })
        };
        if let Some(reason) = reason {
            // A retry gets its first result, and a refusal stops the earlier attempts (R3).
            let first = propose_nothing(command.idempotency).await?;
            let is_known = matches!(first.status(), MetaStatus::MetaOk | MetaStatus::MetaKeyReused);
            if is_known || first.overtaken.is_some() {
                return Ok(first);
            }
            let status = MetaStatus::MetaExists.into();
            return Ok(MetaResult { status, reason, ..MetaResult::default() });
        }
        if let Some(Action::DrainNode(DrainNode { id, .. })) = command.action
            && statuses.contains_key(&NodeId(id))
        {
            self.announce_stop(NodeId(id)).await;
        }
        meta.propose_for(command, requester).await
    }

    /// Allows a node to discard its data, if all groups can do without it.
    pub(super) async fn may_discard_data(&self, node: NodeId) -> Result<(), ShardError> {
        let meta = self.groups.meta().ok_or(ShardError::NoReplica)?;
        meta.core().disk_barrier().await?;
        let mut last_discard = self.last_discard.lock().await;
        if let Some((other, since)) = *last_discard
            && since.elapsed() < DISCARD_INTERVAL
        {
            let detail = format!("node {other} has just been allowed to discard its data");
            return Err(ShardError::Unavailable { detail });
        }
        let statuses = self.statuses().await;
        let survey = Survey { directory: &self.cluster.directory(), statuses: &statuses };
        if let Some(detail) = survey.objection(node, false, Exit::Discard) {
            return Err(ShardError::Unavailable { detail });
        }
        *last_discard = Some((node, Instant::now()));
        tracing::warn!(%node, "allowing a node to discard its data and resync");
        Ok(())
    }

    async fn targets_node(&self, action: &Action) -> bool {
        let statuses = self.statuses().await;
        let survey = Survey { directory: &self.cluster.directory(), statuses: &statuses };
        !survey.targets(Some(action)).is_empty()
    }

    /// The statuses of the nodes that answer. A node that is known to be down causes no delay.
    async fn statuses(&self) -> BTreeMap<NodeId, NodeStatusReply> {
        let cluster = &self.cluster;
        let mut others: Vec<_> = cluster.directory().nodes.keys().copied().collect();
        others.retain(|node| *node != cluster.node && cluster.is_connected(*node));
        let statuses = others.into_iter().map(|node| async move {
            let deadline = Instant::now() + cluster.links.timeout(node, REPLY_TIMEOUT);
            Some((node, cluster.links.node_status(node, deadline).await.ok()?))
        });
        // After the wait for a silent node, this one's logs would be far ahead of the replies.
        let own = (cluster.node, self.status.brief());
        join_all(statuses).await.into_iter().flatten().chain([own]).collect()
    }

    /// The node itself remembers this, so it survives a change of leader and ends with a restart.
    async fn announce_stop(&self, node: NodeId) {
        if node == self.cluster.node {
            return self.status.expect_stop();
        }
        let request = Request { body: Some(request::Body::ExpectStop(true)), ..Request::default() };
        let deadline = Instant::now() + self.cluster.links.timeout(node, REPLY_TIMEOUT);
        // A node that misses this is down, or is about to be.
        let _ = self.leader_links.call(node, request, deadline).await;
    }
}

/// The cluster at one moment.
struct Survey<'a> {
    directory: &'a Directory,
    statuses: &'a BTreeMap<NodeId, NodeStatusReply>,
}

impl Survey<'_> {
    /// Why the other nodes cannot take the replicas of a node.
    fn lack_of_space(&self, node: NodeId) -> Option<String> {
        let space = ranch_placement::Survey::from(self.statuses.clone()).space(self.directory);
        let change = LayoutChange { removed_nodes: vec![node], ..LayoutChange::default() };
        forecast(self.directory, &space, &change).objection(self.directory)
    }

    /// The nodes that a command may take out. Only a node itself knows its current certificate, so
    /// one that no process has reported may belong to any node that is down.
    fn targets(&self, action: Option<&Action>) -> Vec<NodeId> {
        match (self.target(action), action) {
            (None, Some(Action::RevokeCertificate(id))) => {
                let mut routers = self.statuses.values().flat_map(|status| &status.routers);
                let is_unknown = routers.all(|router| router.certificate != *id);
                let down = self.directory.nodes.iter().filter(|(node, record)| {
                    is_unknown && record.machine_key.is_empty() && !self.statuses.contains_key(node)
                });
                down.map(|(node, _)| *node).collect()
            }
            (known, _) => known.into_iter().collect(),
        }
    }

    /// The node that a command is known to take out.
    fn target(&self, action: Option<&Action>) -> Option<NodeId> {
        match action? {
            Action::DrainNode(DrainNode { id, .. })
            | Action::RemoveNode(id)
            | Action::ReadmitNode(id) => Some(NodeId(*id)),
            Action::Join(join) => Some(NodeId(join.replaces)),
            Action::RevokeCertificate(id) => {
                let holder = self.statuses.iter().find(|(_, status)| status.certificate == *id);
                let owner = self.directory.owner_of_machine_key(&hex::encode(id));
                owner.or_else(|| holder.map(|(node, _)| *node))
            }
            _ => None,
        }
    }

    /// Why a group needs the node. If it `is_down`, only the return of a lost majority is at stake.
    fn objection(&self, node: NodeId, is_down: bool, exit: Exit) -> Option<String> {
        let record = self.directory.nodes.get(&node)?;
        let is_repeated = self.is_revoked(node) || (exit == Exit::Removal && record.leaving);
        if exit != Exit::Discard && (is_repeated || (is_down && exit != Exit::Revocation)) {
            return None;
        }
        let shards = self.directory.shards.keys().copied().filter(|_| exit != Exit::Removal);
        [GroupId::META].into_iter().chain(shards).find_map(|group| {
            let subject = match group {
                GroupId::META => "the meta group".to_owned(),
                shard => format!("shard {shard}"),
            };
            let cause = self.cause(group, node, is_down, exit)?;
            Some(format!(
                "without {}, {subject} would have no majority, because {cause}",
                record.name
            ))
        })
    }

    /// Why a group would have no majority without the node.
    fn cause(&self, group: GroupId, node: NodeId, is_down: bool, exit: Exit) -> Option<String> {
        let replicas = self.statuses.keys().filter_map(|node| self.replica(group, *node));
        let newest = replicas.filter(|it| !it.voters.is_empty());
        let newest = newest.max_by_key(|it| (it.term, it.state == "leader", it.last_index));
        if exit == Exit::Discard && newest.is_none_or(|it| it.state != "leader") {
            return Some("it has no leader".to_owned());
        }
        // A removal waits for the nodes that stay, so it does not matter what they have now.
        let newest = newest.filter(|_| exit != Exit::Removal);
        let mut voters: Vec<_> = newest.map_or_else(
            || self.directory.nodes_of(group),
            |it| it.voters.iter().map(|id| ReplicaId(*id).node()).collect(),
        );
        if exit == Exit::Removal {
            voters.retain(|id| *id != node && !self.directory.nodes[id].leaving);
        } else if !voters.contains(&node) {
            return None;
        }
        let is_out = |id: NodeId| self.is_revoked(id) || !self.statuses.contains_key(&id);
        let others = voters.iter().filter(|id| **id != node && (!is_down || is_out(**id)));
        let absent: Vec<_> = others.filter_map(|id| self.absence(*id, newest, exit)).collect();
        // While the voters change, the smaller set needs a majority too.
        let size = newest.and_then(|it| it.effective_voters).map_or(voters.len(), |it| it as usize);
        if (absent.len() + usize::from(exit != Exit::Removal)) * 2 < size {
            return None;
        }
        if !absent.is_empty() {
            return Some(absent.join(" and "));
        }
        // A group of one or two can never spare a node, but its nodes must be able to restart.
        let cause = match size {
            1 => "it has no other replica",
            _ => "it has only two replicas; first remove the node with `ranch node remove`",
        };
        matches!(exit, Exit::Revocation | Exit::Discard).then(|| cause.to_owned())
    }

    /// Why a voter does not count in the group of the replica `newest`.
    fn absence(&self, node: NodeId, newest: Option<&GroupStatus>, exit: Exit) -> Option<String> {
        let record = self.directory.nodes.get(&node);
        let is_behind = |newest: &GroupStatus| {
            self.replica(GroupId(newest.group), node).is_none_or(|it| {
                let index = if exit == Exit::Discard { it.applied } else { it.last_index };
                !newest.voters.contains(&it.replica)
                    || it.quarantined
                    || index + LAG_MAX < newest.last_index
            })
        };
        let is_draining = record.is_some_and(|it| it.draining);
        let state = match self.statuses.get(&node) {
            _ if self.is_revoked(node) => "is revoked",
            None => "is down",
            Some(status) if status.disk_wait_s > 0 => "has a hung disk",
            Some(_) if exit == Exit::Removal => return None,
            Some(status) if status.starting => "is starting",
            Some(status) if status.expects_stop && is_draining => "has just been drained",
            Some(status) if status.disk.is_some_and(|disk| disk.full) => "has a full disk",
            Some(_) if newest.is_some_and(is_behind) => "is catching up",
            Some(_) => return None,
        };
        let name = record.map_or_else(|| format!("node {node}"), |it| it.name.clone());
        Some(format!("{name} {state}"))
    }

    fn replica(&self, group: GroupId, node: NodeId) -> Option<&GroupStatus> {
        self.statuses.get(&node)?.groups.iter().find(|status| status.group == group.0)
    }

    fn is_revoked(&self, node: NodeId) -> bool {
        let record = self.directory.nodes.get(&node);
        record.is_some_and(|it| self.directory.is_revoked_machine(&it.machine_key))
    }
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::{NodeRecord, Record, Revocation, ShardRecord, record::Entity};

    use super::*;

    /// The objection to taking `n2` out. `states` has a word for each node; the first one leads.
    fn objection(states: &str, exit: Exit) -> Option<String> {
        let states: Vec<_> = (1..).zip(states.split(' ')).collect();
        let replica = |node, number| ReplicaId::new(NodeId(node), number).0;
        let voters: Vec<_> = states.iter().map(|(id, _)| replica(*id, 1)).collect();
        let (mut directory, mut statuses) = (Directory::default(), BTreeMap::new());
        let mut entities = vec![Entity::Shard(ShardRecord { id: 1, ..ShardRecord::default() })];
        for (id, state) in states {
            let (name, key) = (format!("n{id}"), vec![id as u8; 16]);
            let (machine_key, draining) =
                (hex::encode(&key), ["drained", "parked"].contains(&state));
            entities.push(Entity::Node(NodeRecord {
                id,
                name,
                machine_key,
                draining,
                ..<_>::default()
            }));
            if state == "revoked" {
                let revocation = Revocation { id: key.into(), ..<_>::default() };
                entities.push(Entity::RevokedCertificate(revocation));
            }
            let group = |group| GroupStatus {
                group,
                replica: replica(id, if state == "refilled" { 2 } else { 1 }),
                state: if id == 1 && state == "up" { "leader" } else { "follower" }.to_owned(),
                last_index: if state == "behind" { 3_000 } else { 5_000 },
                applied: if ["behind", "late"].contains(&state) { 3_000 } else { 5_000 },
                quarantined: state == "divergent" && group == 1,
                voters: voters.clone(),
                ..GroupStatus::default()
            };
            let (groups, expects_stop) = (vec![group(0), group(1)], state.ends_with("drained"));
            let starting = state == "starting";
            let disk_wait_s = if state == "hung" { 30 } else { 0 };
            let reply =
                NodeStatusReply { groups, expects_stop, starting, disk_wait_s, ..<_>::default() };
            statuses.insert(NodeId(id), reply);
            statuses.retain(|node, _| node.0 != id || state != "down");
        }
        for entity in entities {
            directory.apply(Record { entity: Some(entity), removed: false });
        }
        let survey = Survey { directory: &directory, statuses: &statuses };
        survey.objection(NodeId(2), !statuses.contains_key(&NodeId(2)), exit)
    }

    #[test]
    fn a_node_is_taken_out_only_if_every_group_keeps_a_majority() {
        use Exit::{Discard, Drain, Removal, Revocation};

        let all = [Drain, Removal, Revocation, Discard];
        for (states, refused, cause) in [
            ("up up up", &all[..0], ""),
            ("up up parked", &[], ""),
            ("up up undrained", &[], ""),
            ("up down up", &[], ""),
            ("up up up up down", &[], ""),
            ("up down up up down", &[], ""),
            ("up up down", &all, "the meta group would have no majority, because n3 is down"),
            ("up up hung", &all, "n3 has a hung disk"),
            ("up hung up", &[], ""),
            ("up up up down revoked", &all, "n4 is down and n5 is revoked"),
            ("up up up down", &[Drain, Revocation, Discard], "n4 is down"),
            ("up up drained", &[Drain, Revocation, Discard], "n3 has just been drained"),
            ("up up starting", &[Drain, Revocation, Discard], "n3 is starting"),
            ("up up behind", &[Drain, Revocation, Discard], "n3 is catching up"),
            ("up up refilled", &[Drain, Revocation, Discard], "n3 is catching up"),
            ("up up divergent", &[Drain, Revocation, Discard], "shard 1 would have no majority"),
            ("up up late", &[Discard], "n3 is catching up"),
            ("up down revoked", &[Revocation, Discard], "n3 is revoked"),
            ("up down down", &[Revocation, Discard], "n3 is down"),
            ("up down drained", &[], ""),
            ("up revoked down", &[Discard], "n3 is down"),
            ("up up", &[Revocation, Discard], "only two replicas"),
            ("deposed up up", &[Discard], "no leader"),
        ] {
            for exit in all {
                let found = objection(states, exit);
                assert_eq!(found.is_some(), refused.contains(&exit), "{states}, {exit:?}");
                assert!(found.iter().all(|it| it.contains(cause)), "{states}: {found:?}");
            }
        }
    }
}
