//! Records the calls of requests, and adds call counts to reports of a tenant's usage.

use ranch_groups::{Requester, ShardGroup};
use ranch_proto::schema::{CallMethod, ReadReply, ReadRequest, RecordCall, read_reply};
use ranch_proto::{GroupId, ShardError};

use super::{CallCounters, CallLimits, counts_today, now_ms};

/// A call that was counted here.
pub(crate) struct RecordedCall {
    group: GroupId,
    tenant: String,
    method: CallMethod,
}

impl CallCounters {
    /// Counts a call against the tenant's limits if this node leads the shard. Otherwise nothing is
    /// counted, since the request itself will be refused.
    pub(crate) fn record(
        &self,
        shard: &ShardGroup,
        tenant: &str,
        call: RecordCall,
        limits: CallLimits,
    ) -> Result<Option<RecordedCall>, ShardError> {
        if !shard.core().is_leader() {
            return Ok(None);
        }
        let (group, now_ms) = (shard.core().group(), now_ms());
        let written_today = || match shard.reader().usage(tenant) {
            Ok(usage) if counts_today(&usage, now_ms) => usage.calls_today,
            // An unreadable row is no reason to refuse here: the request itself will fail.
            Ok(_) | Err(_) => 0,
        };
        let (counters, method) = (self.shard(group), call.method());
        counters.record(tenant, method, limits, now_ms, written_today)?;
        *counters.origins.lock().entry(call.origin).or_default() += 1;
        Ok(Some(RecordedCall { group, tenant: tenant.to_owned(), method }))
    }

    /// Undoes the count of a call whose request was redirected. The node that executes the request
    /// counts it again.
    pub(crate) fn undo_if_redirected<T>(
        &self,
        call: Option<RecordedCall>,
        result: &Result<T, ShardError>,
    ) {
        if let Some(RecordedCall { group, tenant, method }) = call
            && matches!(
                result,
                Err(ShardError::NotLeader { .. }
                    | ShardError::Unavailable { .. }
                    | ShardError::Moving { .. })
            )
        {
            self.shard(group).with(&tenant, |counter| counter.undo(method));
        }
    }

    /// Reads a tenant's usage, or a page of all tenants' usage, including the calls in memory.
    pub(crate) async fn read_usage(
        &self,
        shard: &ShardGroup,
        read: &ReadRequest,
        requester: Requester<'_>,
    ) -> Result<ReadReply, ShardError> {
        let counters = self.shard(shard.core().group());
        // The lock comes after the barrier, so that no read waits for the round of another.
        shard.barrier(read, requester).await?;
        let _flushing = counters.flushing.read().await;
        let mut reply = shard.read_after_barrier(read, requester).await?;
        let now_ms = now_ms();
        match &mut reply.kind {
            Some(read_reply::Kind::Usage(usage)) => {
                counters.add_pending(&read.tenant, now_ms, usage);
            }
            Some(read_reply::Kind::Usages(page)) => {
                for row in &mut page.tenants {
                    counters.add_pending(&row.tenant, now_ms, row.usage.get_or_insert_default());
                }
            }
            _ => {}
        }
        Ok(reply)
    }
}
