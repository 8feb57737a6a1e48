//! A replica's reads. A read passes the read barrier, and sees all changes of each job or none.

use std::time::Duration;

use ranch_proto::ShardError;
use ranch_proto::schema::read_request::Kind;
use ranch_proto::schema::{ReadReply, ReadRequest};
use ranch_proto::timeline::Phase;
use ranch_raft::group::Flow;
use ranch_store::{ReadError, ShardReader};

use super::ShardGroup;
use crate::requester::Requester;

impl ShardGroup {
    /// Reads a tenant's scrolls. Waits for the read barrier first, unless the request allows stale
    /// results.
    ///
    /// # Errors
    /// As [`crate::GroupCore::read_barrier`]; [`ShardError::Invalid`] for a malformed request;
    /// [`ShardError::Overloaded`] if the tenant has too many reads waiting.
    pub async fn read(
        &self,
        request: &ReadRequest,
        requester: Requester<'_>,
    ) -> Result<ReadReply, ShardError> {
        self.barrier(request, requester).await?;
        self.read_after_barrier(request, requester).await
    }

    /// The first half of [`ShardGroup::read`].
    pub async fn barrier(
        &self,
        request: &ReadRequest,
        requester: Requester<'_>,
    ) -> Result<(), ShardError> {
        if request.stale {
            return Ok(());
        }
        requester.enter(Phase::Confirmation);
        self.0.core.scoped_read_barrier(&request.tenant, request.confirmation.as_ref()).await
    }

    /// The second half of [`ShardGroup::read`].
    pub async fn read_after_barrier(
        &self,
        request: &ReadRequest,
        requester: Requester<'_>,
    ) -> Result<ReadReply, ShardError> {
        if let Some(Kind::Changes(list)) = &request.kind
            && list.wait_ms > 0
        {
            let wait = Duration::from_millis(list.wait_ms.into());
            return Box::pin(self.read_changes(request.clone(), requester, wait)).await;
        }
        self.read_whole(request, requester).await
    }

    /// Reads a state that has all changes of each job, or none.
    pub(super) async fn read_whole(
        &self,
        request: &ReadRequest,
        requester: Requester<'_>,
    ) -> Result<ReadReply, ShardError> {
        let (open, mut ticket) = (self.0.reader.jobs(), None);
        loop {
            let epoch = open.epoch();
            if !self.0.jobs.hides(request, epoch) {
                requester.enter(Phase::Read);
                let reply = self.0.reads.read(request, requester.weight).await;
                if open.was_visible(request, epoch) {
                    return reply;
                }
            }
            // Only the leader can keep the next job from beginning.
            if ticket.is_some() && !self.0.core.is_leader() {
                return Err(ShardError::unavailable("the scrolls change during each attempt"));
            }
            Box::pin(self.0.jobs.wait_to_read(request, &mut ticket, requester)).await?;
        }
    }

    /// Reads the applied state for a background task, among the bulk reads of a tenant.
    pub async fn read_in_background<T: Send + 'static>(
        &self,
        tenant: &str,
        read: impl FnOnce(&ShardReader) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ShardError> {
        self.0.reads.in_turn(Flow::new(tenant, 1), tenant.to_owned(), read).await
    }
}
