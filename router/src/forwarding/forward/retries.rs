//! The state machine of one request's attempts. It has no I/O and reads no clock.
//!
//! It decides how long an attempt may take, what its outcome means, and how the request changes
//! before it is sent again. [`RetryPolicy`] adds where to send it, and how long to back off.
//!
//! While an unanswered attempt may still take effect, the request keeps its identity and its shard,
//! and it never fails with an error that says "nothing was done".

use std::time::{Duration, Instant};

use prost::Message as _;
use ranch_net::link::clock_us;
use ranch_platform::round_trip::stretch;
use ranch_proto::schema::{OpStatus, Request, reply, request};
use ranch_proto::{NodeId, ShardError};

use super::retry_policy::{Next, RetryPolicy, resend_wait};
use super::{
    ATTEMPT_TIMEOUT, FIRST_ATTEMPT_TIMEOUT, ForwardError, RequestKind, staged, waits_for_conflict,
};

#[derive(Debug)]
pub(super) struct Retries {
    pub policy: RetryPolicy,
    kind: RequestKind,
    /// The time that the request may take. It starts again while a bulk operation is queued.
    limit: Duration,
    deadline: Instant,
    /// When the latest attempt at this shard began.
    attempt_began: Option<Instant>,
    /// Until then, an unanswered attempt may still take effect.
    open_until: Option<Instant>,
}

/// What to do after an attempt.
#[derive(Debug, PartialEq)]
pub(super) enum Step {
    Done(reply::Body),
    /// Fail; with an unknown outcome, only after the deadline.
    Fail(ForwardError),
    /// The shard may have forgotten the request id, but no attempt had an effect. Send the updated
    /// request immediately.
    Renew,
    /// Send the request again after about this time.
    Retry {
        cause: ShardError,
        pause: Duration,
    },
}

impl Retries {
    pub fn new(kind: RequestKind, now: Instant, limit: Duration) -> Self {
        let policy = RetryPolicy::new(kind == RequestKind::Write);
        Self { policy, kind, limit, deadline: now + limit, attempt_began: None, open_until: None }
    }

    pub fn kind(&self) -> RequestKind {
        self.kind
    }

    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Whether the request may go to its tenant's new shard, without running on both.
    pub fn may_follow_tenant(&self) -> bool {
        !self.policy.is_outcome_unknown()
    }

    /// Forgets the attempts at the old shard, but keeps the deadline.
    pub fn follow_tenant(&mut self) {
        *self = Self { deadline: self.deadline, ..Self::new(self.kind, self.deadline, self.limit) };
    }

    /// Prepares the request for an attempt, and returns when that ends. `work` is the time that the
    /// node needs besides waiting and sending.
    pub fn begin_attempt(
        &mut self,
        request: &mut Request,
        now: Instant,
        round_trip: Duration,
        work: Duration,
    ) -> Instant {
        let is_first = self.attempt_began.replace(now).is_none();
        let on_lan = if is_first { FIRST_ATTEMPT_TIMEOUT } else { ATTEMPT_TIMEOUT };
        let until = self.deadline.min(now + stretch(on_lan, round_trip) + work);
        request.expires_at_us = clock_us(self.deadline);
        // 0 would mean no limit.
        request.deadline_ms = ((until - now).as_millis() as u32).max(1);
        until
    }

    /// The step after an attempt has ended. `node` is `None` if there was no node to ask.
    pub fn after(
        &mut self,
        request: &mut Request,
        node: Option<NodeId>,
        outcome: Result<reply::Body, ShardError>,
        now: Instant,
    ) -> Step {
        let reply = match outcome {
            Ok(reply) => reply,
            Err(cause) => return self.after_error(request, node, cause, now),
        };
        if self.policy.is_outcome_unknown() && staged::lacks_parts(&reply) {
            // An earlier attempt may still arrive with delayed copies of the parts, and succeed.
            return Step::Fail(ForwardError::OutcomeUnknown);
        }
        let was_open = self.open_until.zip(self.attempt_began).is_some_and(|(end, at)| at < end);
        if was_open && is_queued(&reply) {
            // An earlier attempt may still begin the operation, even after a command with another
            // request id was refused. So this one is repeated instead.
            self.deadline = now + self.limit;
            let queued = ShardError::Overloaded { detail: "the operation waits".to_owned() };
            return self.after_error(request, node, queued, now);
        }
        let Some(index) = too_old_at(&reply) else { return Step::Done(reply) };
        if self.policy.is_outcome_unknown() {
            return Step::Fail(ForwardError::OutcomeUnknown);
        }
        if let Some(request::Body::Command(command)) = &mut request.body {
            command.retry.sent_after = Some(index);
        }
        // The refused attempt has recorded the call.
        request.record_call = None;
        Step::Renew
    }

    fn after_error(
        &mut self,
        request: &mut Request,
        node: Option<NodeId>,
        cause: ShardError,
        now: Instant,
    ) -> Step {
        let is_overloaded = matches!(cause, ShardError::Overloaded { .. });
        let is_unanswered = matches!(cause, ShardError::Unknown { .. });
        if is_unanswered {
            self.open_until = Some(self.deadline);
        }
        if is_overloaded || is_unanswered {
            // This attempt may have recorded the call, which must not be counted twice.
            request.record_call = None;
        }
        let pause = match self.policy.after(node, &cause) {
            Next::Stop(verdict) => return Step::Fail(verdict),
            Next::AtOnce => Duration::ZERO,
            Next::AfterWait(wait) if is_overloaded => wait + resend_wait(request.encoded_len()),
            Next::AfterWait(wait) => wait,
        };
        // An attempt that the deadline interrupts would leave the outcome unknown.
        if is_overloaded && now + pause + FIRST_ATTEMPT_TIMEOUT.min(self.limit / 4) > self.deadline
        {
            return Step::Fail(self.policy.timeout_error());
        }
        Step::Retry { cause, pause }
    }
}

/// If a reply refuses a command because its request id may be forgotten, the refusal's log index.
pub(super) fn too_old_at(reply: &reply::Body) -> Option<u64> {
    let reply::Body::Command(result) = reply else { return None };
    (result.results.first()?.status() == OpStatus::OpTooOld).then_some(result.index)
}

/// Whether a reply says that a bulk operation has not begun, because a conflicting one goes first.
fn is_queued(reply: &reply::Body) -> bool {
    let reply::Body::Command(result) = reply else { return false };
    !result.repeated_request && result.range.as_deref().is_some_and(waits_for_conflict)
}

#[cfg(test)]
mod tests;
