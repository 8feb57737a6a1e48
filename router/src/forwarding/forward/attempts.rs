//! The I/O of a request's attempts: chooses a node, sends the request, and waits. [`Retries`] makes
//! the decisions.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ranch_platform::host;
use ranch_platform::round_trip::is_distant;
use ranch_proto::schema::{Overtaken, Request, read_request, reply, request};
use ranch_proto::{GroupId, NodeId, ShardError, Shards};

use super::retries::{Retries, Step, too_old_at};
use super::retry_policy::{RetryPolicy, Target};
use super::{
    Forward, ForwardError, RECOVERY_TIME, RequestKind, body_of, jittered, order, slow_attempts,
};
use crate::http::sender::Patience;

/// Additional time for an attempt with a large command, if its shard has a distant replica. A slow
/// uplink takes seconds for the commands in flight, and a retry would only add to them.
const DISTANT_BULK_TIME: Duration = Duration::from_secs(6);
/// Time that a leadership transfer may take on slow disks. A retry would disturb it.
const TRANSFER_TIME: Duration = Duration::from_secs(4);
/// Maximum time that a search waits for other searches on its node.
const SEARCH_WAIT_MAX: Duration = Duration::from_secs(1);

impl<S: Shards> Forward<S> {
    /// Sends a request until it has a result, or `limit` has passed. It follows a moving tenant.
    pub(super) async fn send_with_retries(
        &self,
        mut request: Request,
        kind: RequestKind,
        limit: Duration,
    ) -> Result<reply::Body, ForwardError> {
        let mut retries = Retries::new(kind, Instant::now(), limit);
        loop {
            if self.follow_tenant(&mut request)
                && let Some(request::Body::Command(command)) = &mut request.body
                && command.retry.sent_after.is_some()
            {
                command.retry.sent_after =
                    Some(Box::pin(self.sent_after(GroupId(request.group))).await);
            }
            if let Some(body) = self.send_to_group(&mut request, &mut retries).await? {
                return Ok(body);
            }
            retries.follow_tenant();
        }
    }

    /// Returns `None` if the request's tenant has moved, and this group will never execute it.
    pub(super) async fn send_to_group(
        &self,
        request: &mut Request,
        retries: &mut Retries,
    ) -> Result<Option<reply::Body>, ForwardError> {
        let group = GroupId(request.group);
        self.context.trace.label(request);
        self.add_order(request, None);
        let bulk_bytes = slow_attempts::bulk_bytes(request);
        let is_slow = bulk_bytes.is_some() && is_distant(self.farthest_replica(group));
        let work = work_time(request) + if is_slow { DISTANT_BULK_TIME } else { Duration::ZERO };
        let is_watch = matches!(&request.body, Some(request::Body::Read(read)) if read.is_watch());
        let _wait = (!is_watch).then(|| self.context.trace.wait_for_node());
        let verdict = loop {
            let now = Instant::now();
            if now >= retries.deadline() {
                break retries.policy.timeout_error();
            }
            if let Some((sender, _)) =
                self.context.sender.as_ref().filter(|_| changes_something(request))
                && sender.patience() != Patience::Waits
            {
                if Box::pin(sender.probed()).await == Patience::Waits {
                    continue;
                }
                host::reached("a change is refused because its sender may have left");
                break retries.policy.timeout_error();
            }
            let target = self.choose(group, retries.kind(), &mut retries.policy);
            request.relay = target.is_some_and(|target| target.relay);
            let node = target.map(|target| target.node);
            let round_trip = node.and_then(|node| self.shards.round_trip_max(node));
            let until = retries.begin_attempt(request, now, round_trip.unwrap_or_default(), work);
            self.context.trace.begin_attempt(node);
            let outcome = match node {
                Some(node) => self
                    .attempt(node, request, bulk_bytes, retries.kind(), until, retries.deadline())
                    .await
                    .inspect(|reply| self.note_applied(group, reply))
                    .inspect_err(|error| self.note(group, node, error)),
                None => Err(ShardError::unavailable("no replica is known")),
            };
            match retries.after(request, node, outcome, Instant::now()) {
                Step::Done(reply) => match order::overtaken(&reply) {
                    None => return Ok(Some(reply)),
                    Some(overtaken) if self.follows(overtaken) => {
                        self.add_order(request, overtaken.by);
                        // The overtaken command has recorded the call.
                        request.record_call = None;
                    }
                    Some(Overtaken { by: None, .. }) => {
                        break retries.policy.unless_outcome_unknown(ForwardError::TooManyRefusals);
                    }
                    Some(_) => break retries.policy.timeout_error(),
                },
                Step::Fail(verdict) => break verdict,
                Step::Renew => {}
                Step::Retry { cause, pause } => {
                    self.metrics.retry(&cause);
                    self.context.trace.note_retry(&cause);
                    if Box::pin(self.pause(request, retries, &cause, pause)).await {
                        return Ok(None);
                    }
                }
            }
        };
        Err(not_before_expiry(verdict, retries.deadline()).await)
    }

    /// Waits before a retry. Returns true as soon as the request can follow its tenant instead.
    async fn pause(
        &self,
        request: &Request,
        retries: &Retries,
        cause: &ShardError,
        pause: Duration,
    ) -> bool {
        if retries.may_follow_tenant() && self.has_moved(request) {
            return true;
        }
        if pause.is_zero() {
            return false;
        }
        let pause =
            jittered(pause).min(retries.deadline().saturating_duration_since(Instant::now()));
        match cause {
            ShardError::Moving { .. } if retries.may_follow_tenant() => {
                return self.wait_for_move(request, pause).await;
            }
            ShardError::Overloaded { .. } => self.context.charge(Duration::ZERO, pause),
            _ => {}
        }
        tokio::time::sleep(pause).await;
        false
    }

    /// One attempt, which usually ends at `until`. The request ends at `deadline`.
    pub(super) async fn attempt(
        &self,
        node: NodeId,
        request: &Request,
        bulk_bytes: Option<usize>,
        kind: RequestKind,
        until: Instant,
        deadline: Instant,
    ) -> Result<reply::Body, ShardError> {
        if let Some(latest) = slow_attempts::latest_end(request, bulk_bytes, deadline) {
            return Box::pin(self.slow_attempt(node, request, until, latest)).await;
        }
        if matches!(request.body, Some(request::Body::Command(_))) && !request.relay {
            return self.queued_attempt(node, request, until, deadline).await;
        }
        let outcome = body_of(self.shards.call(node, request.clone(), until).await);
        if kind == RequestKind::StaleRead {
            self.note_stale_read(GroupId(request.group), node, &outcome);
        }
        outcome
    }

    /// The node to ask next: the leader that the last answer named, or a node that can relay to it;
    /// then the known leader, unless it has just failed; then the replicas in turn. A stale read
    /// begins with the nearest replica instead of the leader.
    pub(super) fn choose(
        &self,
        group: GroupId,
        kind: RequestKind,
        policy: &mut RetryPolicy,
    ) -> Option<Target> {
        let directly = |node| Target { node, relay: false };
        if kind != RequestKind::StaleRead {
            if let Some(target) = policy.take_target() {
                return Some(target);
            }
            if let Some(leader) = self.shards.leaders().leader(group)
                && !policy.has_failed(leader)
            {
                return Some(directly(leader));
            }
        } else if policy.is_first_attempt()
            && let Some(nearest) = self.nearest_replica(group)
        {
            return Some(directly(nearest));
        }
        let nodes = self.shards.directory().read().nodes_of(group);
        let start = self.turn.fetch_add(1, Ordering::Relaxed);
        let in_turn = (0..nodes.len()).map(|step| nodes[(start + step) % nodes.len()]);
        let mut others = in_turn.clone().filter(|node| !policy.has_failed(*node));
        let next = others.next();
        next.or_else(|| in_turn.clone().next()).map(directly)
    }

    /// Records the applied index of a reply.
    fn note_applied(&self, group: GroupId, reply: &reply::Body) {
        if too_old_at(reply).is_some() {
            self.applied.forget(group);
        }
        match reply {
            // A result without a log entry has the index 0.
            reply::Body::Command(result) if result.index != 0 => {
                self.applied.learn(group, result.index, Instant::now());
            }
            reply::Body::Read(read) => self.applied.learn(group, read.applied, Instant::now()),
            _ => {}
        }
    }

    /// Updates the shared table of leaders after a failed attempt.
    pub(super) fn note(&self, group: GroupId, node: NodeId, error: &ShardError) {
        // The detail of an invalid request may quote it.
        if !matches!(error, ShardError::Invalid { .. }) {
            tracing::debug!(%group, %node, %error, "an attempt has failed");
        }
        let routes = self.shards.leaders();
        match error {
            ShardError::NotLeader { leader: Some(leader), term } => {
                if *leader != node {
                    routes.invalidate(group, node);
                }
                routes.learn(group, *term, Some(*leader));
            }
            ShardError::NotLeader { leader: None, .. }
            | ShardError::NoReplica
            | ShardError::Unavailable { .. }
            | ShardError::Unknown { .. } => routes.invalidate(group, node),
            ShardError::Overloaded { .. }
            | ShardError::Moving { .. }
            | ShardError::DiskFull { .. }
            | ShardError::DiskShareUsed { .. }
            | ShardError::Invalid { .. }
            | ShardError::KeyRevoked
            | ShardError::RateLimited { .. }
            | ShardError::CallsExhausted { .. } => {}
        }
    }
}

fn changes_something(request: &Request) -> bool {
    use request::Body::{Command, Meta, Recover, TransferLeadership};

    matches!(request.body, Some(Command(_) | Meta(_) | Recover(_) | TransferLeadership(_)))
}

/// Delays an unknown outcome until the write has expired, so that the client's next read shows
/// whether it was applied.
async fn not_before_expiry(verdict: ForwardError, expires: Instant) -> ForwardError {
    if verdict == ForwardError::OutcomeUnknown {
        tokio::time::sleep_until(expires.into()).await;
    }
    verdict
}

/// How long a node may take for a request besides waiting and sending.
fn work_time(request: &Request) -> Duration {
    let read = match &request.body {
        Some(request::Body::Read(read)) => read,
        Some(request::Body::Recover(_)) => return RECOVERY_TIME,
        Some(request::Body::TransferLeadership(_)) => return TRANSFER_TIME,
        _ => return Duration::ZERO,
    };
    match &read.kind {
        Some(read_request::Kind::Search(search)) => {
            // The model may take as long for the query as the search itself.
            let times = if search.meaning { 2 } else { 1 };
            SEARCH_WAIT_MAX + Duration::from_millis(search.time_ms.into()) * times
        }
        Some(read_request::Kind::Changes(list)) => Duration::from_millis(list.wait_ms.into()),
        _ => Duration::ZERO,
    }
}
