//! Finds out whether this router can serve a shard, with a read that counts for no tenant.

use std::time::Duration;

use ranch_proto::schema::request;
use ranch_proto::{GroupId, Shards};

use super::{Forward, ForwardError, RequestKind, smallest_read};

/// Maximum duration of a probe. It outlasts an election, and a first attempt that needs a relay.
const TIMEOUT: Duration = Duration::from_secs(2);

impl<S: Shards> Forward<S> {
    /// Whether a leader that a majority confirms answers this router, directly or through a relay.
    pub async fn probe(&self, group: GroupId) -> bool {
        let mut request = smallest_read(group);
        if let Some(request::Body::Read(read)) = &mut request.body {
            read.stale = false;
        }
        let limit = self.deadline.min(self.timeout(group, TIMEOUT));
        let reply = self.send_with_retries(request, RequestKind::Read, limit).await;
        // An overloaded leader is no better through another router.
        matches!(reply, Ok(_) | Err(ForwardError::Overloaded))
    }
}
