//! Purges deleted tenants: the leader of the meta group asks their shards to delete all their rows,
//! and then frees their ids. Each step can be repeated, so the next leader continues after a
//! failure.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_groups::MetaGroup;
use ranch_proto::directory::TenantKind;
use ranch_proto::schema::{
    Request, TenantPurged, TenantRecord, meta_command::Action, reply, request,
};
use ranch_proto::{Command, GroupId, ShardError};

use crate::cluster::Cluster;
use crate::disaster_recovery::gate::RecoveryGate;
use crate::replicas::proposals::meta_command;
use crate::server::client::NodeClient;

/// Maximum wait for a shard. The next iteration tries again.
const SHARD_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum tenants purged in one iteration.
const CONCURRENT_MAX: usize = 16;

/// The meta leader's part in purging tenants.
pub(crate) struct PurgeTenants {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) gate: Arc<RecoveryGate>,
    pub(crate) client: NodeClient,
}

impl PurgeTenants {
    /// Purges tenants while this node leads `meta`. A recovery must set their scrolls aside
    /// first, because it can commit a purge that the lost nodes never carried out.
    pub(super) async fn purge_all(&self, meta: &MetaGroup) {
        if self.gate.is_recovering() {
            return;
        }
        let purging: Vec<TenantRecord> = {
            let directory = self.cluster.directory();
            let tenants = directory.tenants.of_kind(TenantKind::Purging);
            // A purge cancels the tenant's move, whose rollback deletes the copy on the target.
            let is_due = |it: &&TenantRecord| !directory.tenant_moves.contains_key(&it.id);
            tenants.filter(is_due).take(CONCURRENT_MAX).cloned().collect()
        };
        join_all(purging.iter().map(|tenant| async move {
            match self.purge(meta, tenant).await {
                Ok(()) => tracing::info!(tenant = %tenant.id, "the tenant is deleted permanently"),
                Err(error) => tracing::debug!(tenant = %tenant.id, %error, "cannot purge it yet"),
            }
        }))
        .await;
    }

    async fn purge(&self, meta: &MetaGroup, tenant: &TenantRecord) -> Result<(), ShardError> {
        let group = GroupId(tenant.shard);
        let leader = self.cluster.leaders.leader(group);
        let leader = leader
            .ok_or_else(|| ShardError::unavailable(format!("shard {group} has no leader")))?;
        let command = Command::purge(&tenant.id, tenant.generation);
        let body = Some(request::Body::Command(command));
        let request = Request { group: group.0, body, ..Request::default() };
        let reply::Body::Command(_) =
            self.client.call(leader, request, Instant::now() + SHARD_TIMEOUT).await?
        else {
            return Err(ShardError::Unknown { detail: "an unexpected reply".to_owned() });
        };
        self.gate.check_epoch_may_rise()?;
        // The id may be reused only after a majority of the shard has the purge in its log.
        let purged = TenantPurged { id: tenant.id.clone(), generation: tenant.generation };
        meta.propose(meta_command(Action::TenantPurged(purged))).await.map(drop)
    }
}
