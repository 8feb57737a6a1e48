//! Follows a request that an HTTP request has caused, and logs where it waited if it was slow or
//! failed. The router does the same under the same id.

use std::time::{Duration, Instant};

use bytes::Bytes;
use ranch_proto::ShardError;
use ranch_proto::api_key::KeyHash;
use ranch_proto::schema::{Request, request};
use ranch_proto::timeline::SharedTimeline;
use tracing::{Level, Span};

use crate::cluster::Cluster;

/// Wait from which a request is logged. The router abandons its first attempt after twice as long.
const SLOW: Duration = Duration::from_millis(500);

/// Writes its line when it is dropped, so an abandoned request has one too.
pub(super) struct RequestTrace<'a> {
    cluster: &'a Cluster,
    id: Bytes,
    tenant: String,
    key_hash: Option<KeyHash>,
    group: u32,
    pub(super) timeline: SharedTimeline,
    /// `None` until there is a reply.
    outcome: Option<Result<(), ShardError>>,
}

impl<'a> RequestTrace<'a> {
    /// `None` for the requests of nodes and of background tasks.
    pub(super) fn begin(cluster: &'a Cluster, request: &Request) -> Option<Self> {
        if request.http_id.is_empty() {
            return None;
        }
        let tenant = match &request.body {
            Some(request::Body::Command(command)) => command.tenant.clone(),
            Some(request::Body::Read(read)) => read.tenant.clone(),
            _ => String::new(),
        };
        let (id, key_hash) = (request.http_id.clone(), KeyHash::from_slice(&request.key_hash));
        let timeline = SharedTimeline::new(Instant::now());
        Some(Self { cluster, id, tenant, key_hash, group: request.group, timeline, outcome: None })
    }

    /// A span costs about as much as a line, so only the level `debug` has one for every request.
    pub(super) fn span_for_debugging(&self) -> Option<Span> {
        tracing::enabled!(Level::DEBUG).then(|| self.span())
    }

    fn span(&self) -> Span {
        let directory = self.cluster.directory();
        let key = self.key_hash.and_then(|hash| directory.key_by_hash(&hash));
        let (id, tenant) = (&*String::from_utf8_lossy(&self.id), &*self.tenant);
        let key = key.map_or("", |key| &key.key_id);
        tracing::error_span!(parent: None, "request", id, tenant, key)
    }

    pub(super) fn finish(mut self, error: Option<&ShardError>) {
        self.outcome = Some(error.cloned().map_or(Ok(()), Err));
    }
}

impl Drop for RequestTrace<'_> {
    fn drop(&mut self) {
        use ShardError::{Invalid, Overloaded, Unavailable, Unknown};

        let timeline = self.timeline.end(Instant::now());
        let has_failed = matches!(
            self.outcome,
            Some(Err(Overloaded { .. } | Unavailable { .. } | Unknown { .. }))
        );
        let is_slow = timeline.waited() >= SLOW;
        if !is_slow && !has_failed && !tracing::enabled!(Level::DEBUG) {
            return;
        }
        let outcome = match &self.outcome {
            None => "the router stopped waiting".to_owned(),
            Some(Ok(())) => "done".to_owned(),
            // The detail may quote the request.
            Some(Err(Invalid { .. })) => "the request is invalid".to_owned(),
            Some(Err(error)) => error.to_string(),
        };
        let (group, waited_in, phases) = (self.group, timeline.longest(), timeline.to_string());
        let _span = self.span().entered();
        if is_slow {
            tracing::warn!(group, waited_in, phases, outcome, "slow request");
        } else if has_failed {
            // Its longest phase is not the cause, so the line does not name it.
            tracing::warn!(group, phases, outcome, "failed request");
        } else {
            tracing::debug!(group, phases, outcome, "handled request");
        }
    }
}
