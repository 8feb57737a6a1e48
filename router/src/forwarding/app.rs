//! The handle through which a request or a background task uses the router.

use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_placement::{Separation, Survey};
use ranch_platform::round_trip::stretch;
use ranch_proto::directory::SharedDirectory;
use ranch_proto::schema::{NodeStatusReply, TenantRecord};
use ranch_proto::shards::{AnyShards, LeaderTable};
use ranch_proto::{Directory, GroupId, NodeId, ShardError, Shards};
use tokio::sync::watch;

use crate::forwarding::ApiError;
use crate::forwarding::accounting::budget::{Budget, Resources};
use crate::forwarding::accounting::key_commands::KeyCommands;
use crate::forwarding::accounting::pending_calls::PendingCalls;
use crate::forwarding::auth::confirmations::Confirmations;
use crate::forwarding::auth::tokens::Issuer;
use crate::forwarding::forward::{DIRECTORY_TIMEOUT, Forward, ForwardError};
use crate::forwarding::request::context::RequestContext;
use crate::http::cors::{Cors, OriginError};
use crate::http::date;
use crate::metrics::Metrics;
use crate::options::Options;

/// The router as one request sees it. A clone works for the same request, so a streamed response
/// keeps its context.
pub struct App {
    shared: Arc<Shared>,
    pub context: Arc<RequestContext>,
    /// Sends requests to leaders.
    pub forward: Forward<AnyShards>,
    pub budget: Budget,
}

/// What all requests of a router share.
pub struct Shared {
    /// Access to all replicas. Front ends send their requests through `forward`, which enforces
    /// scopes.
    pub(super) shards: Arc<AnyShards>,
    pub options: Options,
    pub cors: Cors,
    /// Present if OAuth is on.
    pub issuer: Option<Issuer>,
    /// Calls that no leader has counted yet.
    pub pending_calls: PendingCalls,
    pub key_commands: KeyCommands,
    /// Metrics of this router.
    pub metrics: Arc<Metrics>,
    pub(super) confirmations: Confirmations,
    stopping: watch::Sender<bool>,
}

impl Deref for App {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl Clone for App {
    fn clone(&self) -> Self {
        self.with_context(Arc::clone(&self.context))
    }
}

impl App {
    /// A new router, with the context of its own work.
    ///
    /// # Errors
    /// If an origin in the options is invalid.
    pub fn new(shards: Arc<AnyShards>, options: Options) -> Result<Self, OriginError> {
        let metrics = Arc::<Metrics>::default();
        let deadline = options.request_deadline;
        let forward = Forward::new(Arc::clone(&shards), deadline, Arc::clone(&metrics));
        let budget = Budget::new(Resources::new(&options));
        let shared = Arc::new(Shared {
            metrics,
            cors: Cors::new(&options.cors_origins)?,
            issuer: Issuer::from_config(&options.oauth),
            pending_calls: PendingCalls::default(),
            key_commands: KeyCommands::default(),
            confirmations: Confirmations::default(),
            stopping: watch::Sender::new(false),
            shards,
            options,
        });
        Ok(Self { shared, context: Arc::default(), forward, budget })
    }

    /// The same router for another request.
    pub(crate) fn with_context(&self, context: Arc<RequestContext>) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            forward: self.forward.with_context(Arc::clone(&context)),
            budget: self.budget.with_context(Arc::clone(&context)),
            context,
        }
    }

    /// Ends all watches and long polls. Their clients continue at another router.
    pub fn stop(&self) {
        self.stopping.send_replace(true);
    }

    pub fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Completes when the router stops.
    pub async fn stopped(&self) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.stopping.subscribe().wait_for(|stopping| *stopping).await;
    }

    /// This router's copy of the directory.
    pub fn directory(&self) -> &SharedDirectory {
        self.shards.directory()
    }

    /// Waits until the directory has every change that was acknowledged before this call.
    pub async fn catch_up(&self) -> Result<(), ForwardError> {
        self.forward.catch_up().await
    }

    /// Whether the directory catches up promptly, as an administrator's request needs. On a slow
    /// link, it can lag although the meta group answers.
    pub async fn probe_directory(&self) -> bool {
        let limit = self.forward.timeout(GroupId::META, DIRECTORY_TIMEOUT);
        let caught_up = tokio::time::timeout(limit, self.catch_up()).await;
        matches!(caught_up, Ok(Ok(()) | Err(ForwardError::Overloaded)))
    }

    /// Looks up the tenant of an administrator's request to a shard, which checks the result again.
    /// The directory may lag, so an error counts only after it has caught up, and has lifted the
    /// suspensions of applied entries.
    pub async fn look_up<T>(
        &self,
        find: impl Fn(&Directory) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        if let Ok(found) = find(&self.directory().read()) {
            return Ok(found);
        }
        self.catch_up().await?;
        let is_decided = |directory: &Directory| {
            !matches!(find(directory), Err(ApiError::Forward(ForwardError::Unavailable)))
        };
        self.wait_for_directory(DIRECTORY_TIMEOUT, is_decided).await;
        find(&self.directory().read())
    }

    /// The record of a tenant that an administrator has named. The directory must have caught up.
    pub fn tenant(&self, id: &str) -> Result<TenantRecord, ApiError> {
        let tenant = self.directory().read().tenants.get(id).cloned();
        tenant.ok_or_else(|| ApiError::NoTenant { tenant: id.to_owned() })
    }

    /// Waits until `condition` holds for the directory. Returns false after `timeout`.
    pub async fn wait_for_directory(
        &self,
        timeout: Duration,
        condition: impl Fn(&Directory) -> bool,
    ) -> bool {
        self.forward.wait_for_directory(timeout, condition).await
    }

    pub fn leaders(&self) -> &LeaderTable {
        self.shards.leaders()
    }

    /// The status of a node; `None` if it does not respond within `timeout`, which grows with its
    /// distance.
    pub async fn node_status(&self, node: NodeId, timeout: Duration) -> Option<NodeStatusReply> {
        self.try_node_status(node, timeout).await.ok()
    }

    /// As [`Self::node_status`], with the errors of [`Shards::node_status`].
    pub async fn try_node_status(
        &self,
        node: NodeId,
        timeout: Duration,
    ) -> Result<NodeStatusReply, ShardError> {
        // Twice the usual room, because the reply has many packets, and a new connection is slow.
        let timeout = stretch(timeout, self.shards.round_trip_max(node).unwrap_or_default() * 2);
        let reply = self.shards.node_status(node, Instant::now() + timeout);
        let reply = tokio::time::timeout(timeout, reply).await;
        reply.unwrap_or_else(|elapsed| Err(ShardError::unavailable(elapsed.to_string())))
    }

    /// Asks all nodes for their loads.
    pub async fn survey(&self) -> Survey {
        Survey::take(&*self.shards).await
    }

    /// A survey for a forecast, which also has the sizes of the tenants that wait for their moves.
    pub async fn survey_with_moves(&self) -> Survey {
        let mut survey = self.survey().await;
        Box::pin(survey.measure_moving_tenants(&*self.shards)).await;
        survey
    }

    /// The moves of tenants that would relieve overloaded shards.
    pub async fn separations(&self, survey: &Survey) -> Vec<Separation> {
        survey.separations(&*self.shards, date::now_ms()).await
    }
}
