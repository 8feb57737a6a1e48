//! Continues a long read at the nearest replica, which saves a round trip for each part or page.
//!
//! The leader answers the first request, so the read is linearizable. A later reply of another
//! replica counts only if it proves that it is as recent. Otherwise, the leader is asked again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_platform::host;
use ranch_proto::schema::{ReadReply, ReadRequest, Request, reply, request};
use ranch_proto::{GroupId, NodeId, Shards};

use super::{Forward, ForwardError, RequestKind, TenantLocation, invalid_reply};

/// Maximum round trip of a local network.
const LOCAL_MAX: Duration = Duration::from_millis(1);
/// Maximum wait for a replica, before the leader is asked.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The shard of a tenant, and when it has arrived there. `None` if the tenant is gone.
type Tenure = Option<(u32, u64)>;

/// Reads of which each only has to be as recent as the one before. Holds the highest index whose
/// effects the last reply may show, and the tenure to whose log the index refers.
#[derive(Clone, Default)]
pub struct ReadSeries(Arc<Mutex<Option<(Tenure, u64)>>>);

impl<S: Shards> Forward<S> {
    /// As [`Forward::read`], for a linearizable read that is one of a series.
    pub async fn read_in_series(
        &self,
        location: TenantLocation,
        read: ReadRequest,
        series: &ReadSeries,
    ) -> Result<ReadReply, ForwardError> {
        let tenant = read.tenant.clone();
        let tenure = self.tenure(&tenant);
        let last = series.0.lock().filter(|(then, _)| *then == tenure);
        let reply = if let Some((_, shown)) = last
            && let Some(reply) = self.read_nearby(location, read.clone()).await
            && reply.applied >= shown
            && self.tenure(&tenant) == tenure
        {
            host::reached("a nearby replica continues a read");
            reply
        } else {
            self.read(location, read).await?
        };
        // If the tenant has moved meanwhile, the index may be that of either shard.
        let has_stayed = self.tenure(&tenant) == tenure;
        *series.0.lock() = has_stayed.then_some((tenure, reply.applied + reply.concurrent_entries));
        Ok(reply)
    }

    /// Asks the nearest replica once. Its reply may be stale, which the caller must rule out.
    pub async fn read_nearby(
        &self,
        location: TenantLocation,
        read: ReadRequest,
    ) -> Option<ReadReply> {
        let read = ReadRequest { stale: true, ..read };
        let send = |read| self.send_nearby(location, read);
        if location.scoped_key().is_some() {
            return Box::pin(self.read_in_scope(location, read, send)).await.ok();
        }
        Box::pin(send(read)).await.ok()
    }

    async fn send_nearby(
        &self,
        TenantLocation { shard, generation, .. }: TenantLocation,
        read: ReadRequest,
    ) -> Result<ReadReply, ForwardError> {
        let (body, deadline_ms) = (request::Body::Read(read), TIMEOUT.as_millis() as u32);
        let mut request = Request { generation, deadline_ms, ..super::request(shard, body) };
        self.context.trace.label(&mut request);
        self.follow_tenant(&mut request);
        let shard = GroupId(request.group);
        // A remote leader is asked in the usual way, whose retries also suit a slow link.
        let is_remote_leader = |node: NodeId| {
            self.shards.leaders().leader(shard) == Some(node)
                && self.shards.round_trip(node).is_some()
        };
        let node = self.nearby_replica(shard).filter(|node| !is_remote_leader(*node));
        let node = node.ok_or(ForwardError::Unavailable)?;
        let until = Instant::now() + TIMEOUT;
        match self.attempt(node, &request, None, RequestKind::StaleRead, until, until).await {
            Ok(reply::Body::Read(reply)) => Ok(reply),
            Ok(_) => Err(invalid_reply(shard)),
            Err(_) => Err(ForwardError::Unavailable),
        }
    }

    /// The nearest replica of a shard; `None` if all are on the local network. There, it would
    /// save little, and a follower that hangs would delay the read.
    pub fn nearby_replica(&self, shard: GroupId) -> Option<NodeId> {
        (self.farthest_replica(shard) > LOCAL_MAX).then(|| self.nearest_replica(shard))?
    }

    fn tenure(&self, tenant: &str) -> Tenure {
        self.shards.directory().read().tenants.get(tenant).map(|it| (it.shard, it.arrived))
    }
}
