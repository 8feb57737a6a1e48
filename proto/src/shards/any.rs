//! One type for all implementations of [`Shards`].

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::{LeaderTable, Shards};
use crate::directory::SharedDirectory;
use crate::ids::NodeId;
use crate::refusal::ShardError;
use crate::schema::{NodeStatusReply, Reply, Request};

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Any implementation of [`Shards`]. Code that is generic over `Shards` is compiled once for this
/// type, instead of once for each implementation in each program.
pub struct AnyShards(Box<dyn DynShards>);

impl AnyShards {
    #[must_use]
    pub fn new(shards: Arc<impl Shards>) -> Self {
        Self(Box::new(shards))
    }
}

/// [`Shards`] with boxed futures, which a trait object needs.
trait DynShards: Send + Sync + 'static {
    fn call(
        &self,
        node: NodeId,
        request: Request,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Reply, ShardError>>;

    fn node_status(
        &self,
        node: NodeId,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<NodeStatusReply, ShardError>>;

    fn round_trip(&self, node: NodeId) -> Option<Duration>;

    fn round_trip_max(&self, node: NodeId) -> Option<Duration>;

    fn directory(&self) -> &SharedDirectory;

    fn leaders(&self) -> &Arc<LeaderTable>;

    fn epochs(&self) -> watch::Receiver<u64>;
}

impl<S: Shards> DynShards for Arc<S> {
    fn call(
        &self,
        node: NodeId,
        request: Request,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Reply, ShardError>> {
        Box::pin(S::call(self, node, request, deadline))
    }

    fn node_status(
        &self,
        node: NodeId,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<NodeStatusReply, ShardError>> {
        Box::pin(S::node_status(self, node, deadline))
    }

    fn round_trip(&self, node: NodeId) -> Option<Duration> {
        S::round_trip(self, node)
    }

    fn round_trip_max(&self, node: NodeId) -> Option<Duration> {
        S::round_trip_max(self, node)
    }

    fn directory(&self) -> &SharedDirectory {
        S::directory(self)
    }

    fn leaders(&self) -> &Arc<LeaderTable> {
        S::leaders(self)
    }

    fn epochs(&self) -> watch::Receiver<u64> {
        S::epochs(self)
    }
}

impl Shards for AnyShards {
    fn call(
        &self,
        node: NodeId,
        request: Request,
        deadline: Instant,
    ) -> impl Future<Output = Result<Reply, ShardError>> + Send {
        self.0.call(node, request, deadline)
    }

    async fn node_status(
        &self,
        node: NodeId,
        deadline: Instant,
    ) -> Result<NodeStatusReply, ShardError> {
        self.0.node_status(node, deadline).await
    }

    fn round_trip(&self, node: NodeId) -> Option<Duration> {
        self.0.round_trip(node)
    }

    fn round_trip_max(&self, node: NodeId) -> Option<Duration> {
        self.0.round_trip_max(node)
    }

    fn directory(&self) -> &SharedDirectory {
        self.0.directory()
    }

    fn leaders(&self) -> &Arc<LeaderTable> {
        self.0.leaders()
    }

    fn epochs(&self) -> watch::Receiver<u64> {
        self.0.epochs()
    }
}
