//! Admits the commands, reads and calls of tenants, and passes them to their shard.

use std::pin::pin;

use ranch_groups::{Requester, ShardGroup};
use ranch_proto::command::{Policy, Sender, Tenure};
use ranch_proto::parts::FILE_BYTES_MAX;
use ranch_proto::schema::{PendingCalls, ReadRequest, RecordCall, read_request, reply};
use ranch_proto::sizes::SCROLL_MAX;
use ranch_proto::{Command, CommandKind, GroupId, ShardError};

use super::{HandlerResult, RequestHandler};
use crate::gossip::disk_admission::frees_space;
use crate::placement::tenant_moves;
use crate::server::tenant_admission::{TenantAdmission, TenantRef, admit};

impl RequestHandler {
    pub(super) async fn command(
        &self,
        group: GroupId,
        mut command: Command,
        call: Option<RecordCall>,
        requester: Requester<'_>,
    ) -> HandlerResult {
        let shard = self.healthy_shard(group)?;
        if command.kind.rules().sender == Sender::Leader {
            return Err(ShardError::invalid("only the leader of a shard proposes this command"));
        }
        self.tenant_moves.clients.note_request();
        let delay = self.tenant_moves.throttles.admit(&command.tenant);
        let delay = delay.inspect_err(|_| self.tenant_load.reject(&command.tenant))?;
        if !delay.is_zero() {
            Box::pin(tokio::time::sleep(delay)).await;
        }
        self.shortages.admit(group, || frees_space(&command))?;
        let purge = matches!(command.kind, CommandKind::Purge);
        let tenant = TenantRef {
            group,
            tenant: &command.tenant,
            generation: command.tenure.generation.unwrap_or(0),
            arrived: command.tenure.arrived,
            purge,
        };
        let admission = self.admit(tenant)?;
        if purge {
            // The purged tenant's last calls must not count for the next tenant with this id.
            self.calls.shard(group).remove(&command.tenant);
        }
        let (configured, highest) = if command.has_uploaded_file() {
            (self.file_max_bytes, FILE_BYTES_MAX)
        } else {
            (self.scroll_max_bytes, SCROLL_MAX)
        };
        command.tenure = Tenure {
            generation: Some(admission.generation),
            arrived: Some(admission.arrived).filter(|arrived| *arrived > 0),
            superseded: admission.superseded,
        };
        command.policy = Policy {
            restoring: admission.restoring,
            // A backup is restored completely, even if the limits are lower now.
            quota_bytes: admission.quota_bytes.filter(|_| !admission.restoring),
            scroll_max_bytes: Some(if admission.restoring { highest } else { configured }),
            history_ms: admission.history_ms,
            ..Policy::default()
        };
        let permit = self.shortages.shares.admit(&shard, &mut command);
        let permit = permit.inspect_err(|_| self.tenant_load.reject(&command.tenant))?;
        let recorded = match call {
            Some(call) => self.calls.record(&shard, &command.tenant, call, admission.limits)?,
            None => None,
        };
        let id = command.tenant.clone();
        let is_expiry = command.is_expiry();
        let requester = requester.with_weight(admission.weight);
        let result = shard.propose(command, requester).await;
        let result = result.and_then(|it| permit.settle(&it).map(|()| reply::Body::Command(it)));
        if result.is_ok() && !is_expiry {
            self.witness.note_write();
        }
        self.count_rejection(&id, &result);
        self.calls.undo_if_redirected(recorded, &result);
        result
    }

    pub(super) async fn read(
        &self,
        group: GroupId,
        (generation, arrived): (u64, Option<u64>),
        read: &ReadRequest,
        call: Option<RecordCall>,
        requester: Requester<'_>,
    ) -> HandlerResult {
        let shard = self.healthy_shard(group)?;
        if !read.tenant.is_empty() {
            self.tenant_moves.clients.note_request();
        }
        match &read.kind {
            Some(read_request::Kind::Usages(_)) if read.tenant.is_empty() => {
                return Box::pin(self.calls.read_usage(&shard, read, requester))
                    .await
                    .map(reply::Body::Read);
            }
            Some(read_request::Kind::Usage(_)) => {
                let (id, is_stale) = (read.tenant.as_str(), read.stale);
                let admission = self.admit(TenantRef::current(group, id))?;
                admission.check_fence(&shard, id, is_stale)?;
                let usage = Box::pin(self.calls.read_usage(&shard, read, requester)).await?;
                admission.check_fence(&shard, id, is_stale)?;
                return Ok(reply::Body::Read(usage));
            }
            _ => {}
        }
        let id = read.tenant.as_str();
        let tenant = TenantRef { generation, arrived, ..TenantRef::current(group, id) };
        let (admission, is_stale) = (self.admit(tenant)?, read.stale);
        let TenantAdmission { limits, generation, weight, .. } = admission;
        admission.check_fence(&shard, id, is_stale)?;
        if read.stale && (shard.reader().applied() == 0 || !shard.has_generation(id, generation)) {
            // This replica is still empty, or may have the rows of a purged tenant. Other replicas
            // have caught up and can answer.
            return Err(ShardError::unavailable(
                "this replica has not applied the creation of the tenant yet",
            ));
        }
        let recorded = match call {
            Some(call) => self.calls.record(&shard, id, call, limits)?,
            None => None,
        };
        let requester = requester.with_weight(weight);
        let result = if matches!(&read.kind, Some(read_request::Kind::Search(it)) if it.meaning) {
            Box::pin(self.embeddings.search(&self.cluster.feed, &shard, read.clone(), requester))
                .await
        } else {
            pin!(shard.read(read, requester)).await
        };
        let result = result.map(reply::Body::Read);
        self.count_rejection(id, &result);
        let result = admission.check_fence(&shard, id, is_stale).and(result);
        let is_directory_lost = self.fence.is_pending();
        let result = admission.check_generation(&shard, id, is_directory_lost).and(result);
        // If the id was reused meanwhile, the reply could contain the text of the new tenant.
        let is_same = self.admit(TenantRef { generation, ..tenant });
        let result = result.and_then(|body| is_same.map(|_| body));
        self.calls.undo_if_redirected(recorded, &result);
        result
    }

    fn count_rejection(&self, tenant: &str, result: &HandlerResult) {
        if matches!(result, Err(ShardError::Overloaded { .. })) {
            self.tenant_load.reject(tenant);
        }
    }

    fn admit(&self, tenant: TenantRef<'_>) -> Result<TenantAdmission, ShardError> {
        self.witness.check_no_rival()?;
        let admission = admit(&self.cluster.directory(), tenant)?;
        // A recovery can commit the creation of a tenant whose id the lost nodes gave to another.
        let has_own_rows =
            |shard: ShardGroup| shard.has_generation(tenant.tenant, admission.generation);
        if (admission.is_reconciling || self.fence.is_pending())
            && !self.groups.shard(tenant.group).is_none_or(has_own_rows)
        {
            return Err(ShardError::unavailable("the shard is completing a recovery"));
        }
        Ok(admission)
    }

    /// Adds calls that were answered without contacting this shard. If the request is itself a
    /// call, it is refused when its tenant is over its limits.
    pub(super) fn pending_calls(
        &self,
        group: GroupId,
        pending: &PendingCalls,
        call: Option<RecordCall>,
    ) -> HandlerResult {
        let shard = self.groups.shard(group).ok_or(ShardError::NoReplica)?;
        if !shard.core().is_leader() {
            let (term, leader) = shard.core().leader();
            let leader = leader.filter(|leader| *leader != self.cluster.node);
            return Err(ShardError::NotLeader { leader, term });
        }
        if let Some(call) = call {
            let Some(calls) = pending.tenants.first() else {
                return Err(ShardError::invalid("a call without a tenant"));
            };
            let admission = self.admit(TenantRef::current(group, &calls.tenant))?;
            self.calls.record(&shard, &calls.tenant, call, admission.limits)?;
        }
        let counters = self.calls.shard(group);
        for calls in &pending.tenants {
            // Calls of deleted tenants are dropped. The next flush forwards the calls of moved
            // tenants.
            let admitted = self.admit(TenantRef::current(group, &calls.tenant));
            if matches!(admitted, Ok(_) | Err(ShardError::Moving { .. })) {
                counters.add(calls);
            }
        }
        Ok(reply::Body::Pong(true))
    }

    pub(super) async fn move_step(
        &self,
        group: GroupId,
        step: Command,
        requester: Requester<'_>,
    ) -> HandlerResult {
        let (moves, shard) = (&self.tenant_moves, self.healthy_shard(group)?);
        tenant_moves::propose_step(&self.shortages, moves, shard, step, requester).await
    }
}
