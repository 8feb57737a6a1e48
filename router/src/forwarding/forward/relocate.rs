//! Follows a tenant to the shard to which it has moved.
//!
//! A write goes to the new shard only if the old one has refused all attempts, or has said that it
//! will never apply the write. So no write is applied by both. See decision 041.

use std::time::Duration;

use ranch_proto::Shards;
use ranch_proto::schema::{Request, request};

use super::Forward;

impl<S: Shards> Forward<S> {
    /// Addresses a request to the current shard of its tenant. Returns whether the shard changes.
    pub(super) fn follow_tenant(&self, request: &mut Request) -> bool {
        let Some((group, arrived)) = self.location(request) else { return false };
        request.arrived = Some(arrived);
        std::mem::replace(&mut request.group, group) != group
    }

    /// Whether the tenant has moved since the request was addressed.
    pub(super) fn has_moved(&self, request: &Request) -> bool {
        self.location(request).is_some_and(|(_, arrived)| Some(arrived) != request.arrived)
    }

    /// Waits for `pause` at most. Returns true as soon as the request's tenant has moved.
    pub(super) async fn wait_for_move(&self, request: &Request, pause: Duration) -> bool {
        let mut epochs = self.shards.epochs();
        let moved = async {
            while !self.has_moved(request) {
                if epochs.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        tokio::time::timeout(pause, moved).await.is_ok()
    }

    /// The `shard` and `arrived` fields of the request's tenant; `None` if the tenant has been
    /// purged.
    fn location(&self, request: &Request) -> Option<(u32, u64)> {
        let tenant = match request.body.as_ref()? {
            request::Body::Command(command) => &command.tenant,
            request::Body::Read(read) => &read.tenant,
            request::Body::PendingCalls(pending) => &pending.tenants.first()?.tenant,
            _ => return None,
        };
        let directory = self.shards.directory().read();
        let record = directory.tenants.get(tenant)?;
        let is_same = request.generation == 0 || request.generation == record.generation;
        is_same.then_some((record.shard, record.arrived))
    }
}
