//! Checks a command for the meta group against what only this node knows, and proposes it.

use ranch_groups::Requester;
use ranch_proto::schema::{JoinNode, MetaCommand, meta_command, reply};
use ranch_proto::{GroupId, NodeId, ShardError};

use super::{HandlerResult, RequestHandler};
use crate::compat;
use crate::gossip::disk_admission::is_admitted_when_full;
use crate::membership::upgrade;
use crate::placement::dead_shards;

impl RequestHandler {
    pub(super) async fn meta_command(
        &self,
        mut command: MetaCommand,
        requester: Requester<'_>,
    ) -> HandlerResult {
        let meta = self.groups.meta().ok_or(ShardError::NoReplica)?;
        self.verifier.check(GroupId::META)?;
        if let Some(meta_command::Action::Join(join)) = &command.action {
            if !join.token.is_empty() {
                let directory = self.cluster.directory();
                compat::check_admission(&directory).map_err(ShardError::invalid)?;
            }
            self.check_id_is_free(join)?;
        }
        // Any node but the leader refuses these proposals because it does not lead.
        if let Some(meta_command::Action::RaiseVersion(raise)) = &command.action
            && meta.core().is_leader()
            && let Some(refused) = upgrade::check_raise(&self.cluster, &self.routers, *raise)
        {
            return Ok(reply::Body::Meta(Box::new(refused)));
        }
        if places_tenant(&command) && self.gate.is_recovering() {
            return Err(ShardError::unavailable("the cluster is completing a recovery"));
        }
        self.gate.check_epoch_may_rise()?;
        dead_shards::add_to(&mut command, &self.cluster);
        let is_admitted = || is_admitted_when_full(command.action.as_ref());
        self.shortages.admit(GroupId::META, is_admitted)?;
        self.propose_guarded(meta, command, requester).await.map(Box::new).map(reply::Body::Meta)
    }

    /// Refuses a machine that joins with the id of another node that is connected. A node that lost
    /// its data returns at its own address, or at one that the members have agreed to.
    fn check_id_is_free(&self, join: &JoinNode) -> Result<(), ShardError> {
        let Some(node) = &join.node else { return Ok(()) };
        let id = NodeId(node.id);
        let known = self.cluster.directory().nodes.get(&id).cloned();
        let Some(known) = known.filter(|known| known.boot_nonce != node.boot_nonce) else {
            return Ok(());
        };
        let links = &self.cluster.links;
        let has_moved = links.options().generations.read().contains_key(&node.id);
        let is_caller = has_moved && links.peers().contains(&(id, node.addr.clone()));
        if known.addr != node.addr && self.cluster.is_connected(id) && !is_caller {
            return Err(ShardError::invalid(format!(
                "the id {id} is taken by node {}, which runs at {}: give the new machine an id of \
                 its own",
                known.name, known.addr
            )));
        }
        Ok(())
    }
}

/// Whether a command creates a tenant, or begins to move one.
const fn places_tenant(command: &MetaCommand) -> bool {
    use meta_command::Action;

    matches!(
        command.action,
        Some(Action::AddTenant(_) | Action::RestoreTenant(_) | Action::MoveTenant(_))
    )
}
