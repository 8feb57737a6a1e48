//! Keeps waiting for an attempt whose command is queued at its leader, or that may be crossing a
//! slow link which this router cannot see: a large command on its way to the followers, or a reply
//! on its way to a relay.
//!
//! A retry would lose its place, and send the same bytes again. So the attempt continues while its
//! node answers probes. If the node falls silent, its link breaks, which ends the attempt. A small
//! command must find a new leader quickly, so it needs a recent sign that the old one still leads.

use std::time::{Duration, Instant};

use prost::Message as _;
use ranch_platform::round_trip::stretch;
use ranch_proto::schema::{PendingCalls, Request, reply, request};
use ranch_proto::{GroupId, NodeId, ShardError, Shards};

use super::{
    ATTEMPT_TIMEOUT, BULK_BYTES_MIN, FIRST_ATTEMPT_TIMEOUT, Forward, body_of, smallest_read,
};

/// Interval between probes. Each may take much longer, because it queues on the slow link too.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// Time after which an unanswered small command begins to probe its leader.
const PROBE_DELAY: Duration = Duration::from_millis(500);
/// Interval at which an overdue small command checks its leader.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Time for which a former leader may take to reject the commands that it has not proposed. Without
/// that rejection, their outcome is unknown.
const REJECTION_TIME: Duration = Duration::from_millis(200);
/// The slowest replication for which a command is awaited, in bytes per millisecond.
const BYTES_PER_MS_MIN: u64 = 16;

/// The size of the request's command, if it has a large one.
pub(super) fn bulk_bytes(request: &Request) -> Option<usize> {
    let Some(request::Body::Command(command)) = &request.body else { return None };
    Some(command.encoded_len()).filter(|bytes| *bytes >= BULK_BYTES_MIN)
}

/// The time until which an attempt may continue, if it can be slow. A command is not proposed after
/// its `deadline`, but its result may come later.
pub(super) fn latest_end(
    request: &Request,
    bulk_bytes: Option<usize>,
    deadline: Instant,
) -> Option<Instant> {
    if request.relay && matches!(request.body, Some(request::Body::Read(_))) {
        return Some(deadline);
    }
    let sending = Duration::from_millis(bulk_bytes? as u64 / BYTES_PER_MS_MIN);
    Some(deadline.max(Instant::now() + sending))
}

/// A copy of `request` on which its node works until `latest`. The router cannot tell whether the
/// leader behind a relay still leads, so a relayed command must not stay queued.
fn patient(request: &Request, latest: Instant) -> Request {
    let deadline_ms = latest.saturating_duration_since(Instant::now()).as_millis() as u32;
    Request { deadline_ms: deadline_ms.max(1), is_patient: !request.relay, ..request.clone() }
}

impl<S: Shards> Forward<S> {
    /// An attempt that lasts until `until` in any case, and until `latest` if its node works.
    pub(super) async fn slow_attempt(
        &self,
        node: NodeId,
        request: &Request,
        until: Instant,
        latest: Instant,
    ) -> Result<reply::Body, ShardError> {
        let probing = async {
            tokio::time::sleep_until(until.into()).await;
            // A leader that is cut off may not know yet that it has a successor.
            let leader = || self.shards.leaders().leader(GroupId(request.group));
            while (request.relay || leader().is_none_or(|it| it == node))
                && Box::pin(self.probe_node(node, request)).await
            {
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
            self.wait_for_rejection(node).await;
            ShardError::Unknown { detail: "no reply before the deadline".to_owned() }
        };
        tokio::select! {
            biased;
            reply = self.shards.call(node, patient(request, latest), latest) => body_of(reply),
            error = probing => Err(error),
        }
    }

    /// An attempt with a small command. It lasts until `until` in any case, and longer while its
    /// node leads. It leaves time for another attempt before the `deadline`.
    pub(super) async fn queued_attempt(
        &self,
        node: NodeId,
        request: &Request,
        until: Instant,
        deadline: Instant,
    ) -> Result<reply::Body, ShardError> {
        let group = GroupId(request.group);
        let latest = deadline.checked_sub(ATTEMPT_TIMEOUT).map_or(until, |at| at.max(until));
        let stalled = async {
            tokio::time::sleep(PROBE_DELAY).await;
            Box::pin(self.while_leading(node, group, until)).await;
            ShardError::Unknown { detail: "no reply before the deadline".to_owned() }
        };
        tokio::select! {
            biased;
            reply = self.shards.call(node, patient(request, latest), latest) => body_of(reply),
            error = stalled => Err(error),
        }
    }

    /// Completes from `until` on, shortly after the node has a successor, or when it has not shown
    /// for about a second that it leads. Replies with new entries show that, and so do probes.
    async fn while_leading(&self, node: NodeId, group: GroupId, until: Instant) {
        let round_trip = self.shards.round_trip_max(node).unwrap_or_default();
        let silence_max = stretch(FIRST_ATTEMPT_TIMEOUT, round_trip);
        let replaced = async {
            while self.shards.leaders().leader(group).is_none_or(|it| it == node) {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            self.wait_for_rejection(node).await;
            tokio::time::sleep_until(until.into()).await;
        };
        let silent = async {
            tokio::time::sleep_until(until.into()).await;
            while self.applied.has_led_within(group, node, silence_max) {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        let probing = async {
            // A leader answers this only after a majority has confirmed it. A node of 0.9.0 ignores
            // the `false` and also waits for its state machine, but rejects commands sooner anyway.
            let probe = super::request(group, request::Body::Members(false));
            loop {
                if !self.applied.has_led_within(group, node, PROBE_INTERVAL)
                    && self.applied.begin_probe(group, node, PROBE_INTERVAL)
                    && self.answers(node, probe.clone()).await
                {
                    self.applied.confirm_leader(group, node);
                }
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = replaced => {}
            () = silent => {}
            () = probing => {}
        }
    }

    async fn wait_for_rejection(&self, node: NodeId) {
        tokio::time::sleep(REJECTION_TIME + self.shards.round_trip(node).unwrap_or_default()).await;
    }

    /// Whether a relay still answers, or a leader still leads.
    async fn probe_node(&self, node: NodeId, slow: &Request) -> bool {
        let group = GroupId(slow.group);
        let probe = if slow.relay {
            // A read keeps waiting while the relayed reply arrives ahead of its own.
            Request { expires_at_us: slow.expires_at_us, ..smallest_read(group) }
        } else {
            super::request(group, request::Body::PendingCalls(PendingCalls::default()))
        };
        self.answers(node, probe).await
    }

    async fn answers(&self, node: NodeId, probe: Request) -> bool {
        let timeout = self.timeout(GroupId(probe.group), ATTEMPT_TIMEOUT);
        let probe = Request { deadline_ms: timeout.as_millis() as u32, ..probe };
        body_of(self.shards.call(node, probe, Instant::now() + timeout).await).is_ok()
    }
}
