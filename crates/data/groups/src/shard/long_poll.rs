//! Reads that wait for a tenant's next change.

use std::time::{Duration, Instant};

use ranch_proto::ShardError;
use ranch_proto::schema::read_request::Kind;
use ranch_proto::schema::{ReadReply, ReadRequest, read_reply};
use ranch_proto::timeline::Phase;

use super::ShardGroup;
use crate::requester::Requester;

impl ShardGroup {
    /// Answers as [`ShardGroup::read`] does. While there is no change, waits for one for up to the
    /// request's `wait_ms`.
    pub(super) async fn read_changes(
        &self,
        mut request: ReadRequest,
        requester: Requester<'_>,
        wait: Duration,
    ) -> Result<ReadReply, ShardError> {
        /// Interval at which a waiting read checks whether this replica still leads.
        const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

        let deadline = Instant::now() + wait;
        let waiter = self.0.reader.waiter(&request.tenant);
        let fence = |tenant: &str| {
            let stored = self.0.reader.has_fences().then(|| self.0.reader.fence(tenant));
            stored.and_then(Result::ok).unwrap_or_default()
        };
        let first_fence = fence(&request.tenant);
        loop {
            let mut notified = std::pin::pin!(waiter.notified());
            notified.as_mut().enable();
            let reply = self.read_whole(&request, requester).await?;
            let Some(read_reply::Kind::Changes(changes)) = &reply.kind else { return Ok(reply) };
            let is_complete = changes.complete_to >= changes.revision;
            if !changes.changes.is_empty() || changes.too_old || !is_complete {
                return Ok(reply);
            }
            if fence(&request.tenant) != first_fence {
                // The tenant is moving, and its next change may happen on another shard.
                return Ok(reply);
            }
            if let Some(Kind::Changes(list)) = &mut request.kind {
                // None of the examined changes matches the request, so continue after them.
                list.after = changes.complete_to;
            }
            requester.enter(Phase::Other);
            loop {
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    return Ok(reply);
                }
                if tokio::time::timeout(left.min(LEADER_CHECK_INTERVAL), notified.as_mut())
                    .await
                    .is_ok()
                {
                    break;
                }
                if !request.stale && !self.0.core.is_leader() {
                    let (term, leader) = self.0.core.leader();
                    return Err(ShardError::NotLeader { leader, term });
                }
            }
        }
    }
}
