//! Decides which node to ask after a failed attempt, and when, without clock or network.

use std::time::Duration;

use ranch_platform::backoff::doubled;
use ranch_platform::host;
use ranch_proto::{NodeId, ShardError};

use super::ForwardError;

/// Minimum and maximum wait between attempts.
const WAIT_MIN: Duration = Duration::from_millis(5);
const WAIT_MAX: Duration = Duration::from_millis(50);
/// Maximum wait after an overloaded node has rejected a request without a payload.
const OVERLOAD_WAIT_MAX: Duration = Duration::from_millis(200);
/// Additional wait for each KiB of a rejected request, which limits the rate at which it is resent.
const OVERLOAD_WAIT_PER_KIB: Duration = Duration::from_micros(500);
/// Failures after which the next attempt starts at once.
const FREE_ATTEMPTS: u32 = 1;
/// Redirections that are followed at once. More mean that two replicas point at each other.
const FREE_HOPS: u32 = 3;

/// The retry state of one request, while the router looks for a replica that executes it.
#[derive(Debug, Default)]
pub(super) struct RetryPolicy {
    writes: bool,
    /// An attempt to write was sent and not answered.
    outcome_unknown: bool,
    failures: u32,
    hops: u32,
    target: Option<Target>,
    failed: Option<NodeId>,
    /// Since the last wait, a node was asked to relay the request.
    relayed: bool,
    /// Consecutive attempts that were rejected because of overload.
    overloads: u32,
}

/// The node to ask next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub node: NodeId,
    /// The node relays the request to the leader, which this router cannot reach.
    pub relay: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    AtOnce,
    /// Try again after about this time.
    AfterWait(Duration),
    Stop(ForwardError),
}

impl RetryPolicy {
    /// The state before the first attempt. `writes` is true if a missing answer leaves the outcome
    /// unknown.
    pub fn new(writes: bool) -> Self {
        Self { writes, ..Self::default() }
    }

    pub fn is_first_attempt(&self) -> bool {
        self.failures == 0 && self.hops == 0 && self.overloads == 0
    }

    /// Whether an attempt to write got no answer.
    pub fn is_outcome_unknown(&self) -> bool {
        self.outcome_unknown
    }

    /// Takes the node that the last answer named as the next target.
    pub fn take_target(&mut self) -> Option<Target> {
        self.target.take()
    }

    /// Whether this node was the last to fail, so that another one is tried first.
    pub fn has_failed(&self, node: NodeId) -> bool {
        self.failed == Some(node)
    }

    /// The error when the deadline passes.
    pub fn timeout_error(&self) -> ForwardError {
        let error =
            if self.overloads > 0 { ForwardError::Overloaded } else { ForwardError::Unavailable };
        self.unless_outcome_unknown(error)
    }

    /// What to do after `node` failed with `error`. `None` if no node was known.
    pub fn after(&mut self, node: Option<NodeId>, error: &ShardError) -> Next {
        let is_overloaded = matches!(error, ShardError::Overloaded { .. });
        self.overloads = if is_overloaded { self.overloads + 1 } else { 0 };
        match error {
            ShardError::NotLeader { leader: Some(leader), .. }
                if Some(*leader) != node && !self.has_failed(*leader) =>
            {
                self.hops += 1;
                self.target = Some(Target { node: *leader, relay: false });
                if self.hops > FREE_HOPS { self.wait() } else { Next::AtOnce }
            }
            ShardError::NotLeader { leader: Some(leader), .. }
                if Some(*leader) != node && !self.relayed =>
            {
                // This router could not reach the leader. If only that connection is broken, the
                // node that answered can relay the request.
                host::reached("a request is relayed to the leader");
                self.relayed = true;
                self.target = node.map(|node| Target { node, relay: true });
                Next::AtOnce
            }
            ShardError::NotLeader { .. } => {
                // After the wait, the node that failed before may be back as the leader.
                self.failed = None;
                self.wait()
            }
            ShardError::NoReplica | ShardError::Unavailable { .. } => self.fail(node),
            ShardError::Unknown { .. } => {
                self.outcome_unknown |= self.writes;
                self.fail(node)
            }
            ShardError::Moving { is_final } => {
                self.outcome_unknown &= !is_final;
                self.failed = None;
                self.wait()
            }
            ShardError::Overloaded { .. } => self.back_off(),
            ShardError::DiskFull { node } => self.stop(ForwardError::DiskFull { node: node.0 }),
            ShardError::DiskShareUsed { node } => {
                self.stop(ForwardError::DiskShareUsed { node: node.0 })
            }
            ShardError::Invalid { .. } => self.stop(ForwardError::Invalid),
            // As for a suspended key: only this router's directory gives the final answer.
            ShardError::KeyRevoked => self.stop(ForwardError::Unavailable),
            ShardError::RateLimited { retry_after_ms } => {
                self.stop(ForwardError::RateLimited { retry_after_ms: *retry_after_ms })
            }
            ShardError::CallsExhausted { retry_after_ms } => {
                self.stop(ForwardError::CallsExhausted { retry_after_ms: *retry_after_ms })
            }
        }
    }

    fn fail(&mut self, node: Option<NodeId>) -> Next {
        self.failed = node;
        if node.is_some() && self.failures < FREE_ATTEMPTS {
            self.failures += 1;
            return Next::AtOnce;
        }
        self.wait()
    }

    fn back_off(&mut self) -> Next {
        // If the leader can only be reached through a relay, the next attempt needs one, too.
        self.relayed = false;
        Next::AfterWait(doubled(WAIT_MIN, self.overloads, OVERLOAD_WAIT_MAX))
    }

    fn wait(&mut self) -> Next {
        self.failures += 1;
        self.relayed = false;
        Next::AfterWait(doubled(WAIT_MIN, self.failures - 1, WAIT_MAX))
    }

    fn stop(&self, verdict: ForwardError) -> Next {
        Next::Stop(self.unless_outcome_unknown(verdict))
    }

    /// An error that says "nothing was done" applies only to the last attempt. If an earlier
    /// attempt may still take effect, the outcome is unknown.
    pub fn unless_outcome_unknown(&self, verdict: ForwardError) -> ForwardError {
        if self.outcome_unknown { ForwardError::OutcomeUnknown } else { verdict }
    }
}

/// The additional wait before a request of this size is sent to an overloaded node again.
pub(super) fn resend_wait(request_bytes: usize) -> Duration {
    OVERLOAD_WAIT_PER_KIB * (request_bytes >> 10) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Option<NodeId> = Some(NodeId(1));
    const B: Option<NodeId> = Some(NodeId(2));

    fn not_leader(leader: Option<NodeId>) -> ShardError {
        ShardError::NotLeader { leader, term: 1 }
    }

    fn unavailable() -> ShardError {
        ShardError::Unavailable { detail: String::new() }
    }

    fn unknown() -> ShardError {
        ShardError::Unknown { detail: String::new() }
    }

    #[test]
    fn follows_a_redirection_at_once() {
        let mut policy = RetryPolicy::new(true);
        assert_eq!(policy.after(A, &not_leader(B)), Next::AtOnce);
        assert_eq!(policy.take_target(), Some(Target { node: NodeId(2), relay: false }));
        assert_eq!(policy.take_target(), None);
    }

    #[test]
    fn waits_if_replicas_redirect_to_each_other() {
        let mut policy = RetryPolicy::new(true);
        let mut waits = 0;
        for _ in 0..4 {
            waits += u32::from(policy.after(A, &not_leader(B)) != Next::AtOnce);
            waits += u32::from(policy.after(B, &not_leader(A)) != Next::AtOnce);
        }
        assert_eq!(waits, 5);
    }

    #[test]
    fn a_redirection_to_a_failed_leader_is_relayed() {
        let mut policy = RetryPolicy::new(true);
        assert_eq!(policy.after(A, &unavailable()), Next::AtOnce);
        assert!(policy.has_failed(NodeId(1)));
        assert_eq!(policy.after(B, &not_leader(A)), Next::AtOnce);
        assert_eq!(policy.take_target(), Some(Target { node: NodeId(2), relay: true }));
        assert!(matches!(policy.after(B, &not_leader(A)), Next::AfterWait(_)), "relayed once only");
        assert_eq!(policy.take_target(), None);
        assert!(!policy.has_failed(NodeId(1)), "after the wait it may be tried again");
    }

    #[test]
    fn waits_grow_to_their_limit() {
        let mut policy = RetryPolicy::new(true);
        let mut last = Duration::ZERO;
        for _ in 0..10 {
            let Next::AfterWait(wait) = policy.after(A, &not_leader(None)) else {
                panic!("expected a wait")
            };
            assert!(wait >= last && wait >= WAIT_MIN);
            last = wait;
        }
        assert_eq!(last, WAIT_MAX);
    }

    #[test]
    fn the_outcome_of_an_unanswered_write_stays_unknown() {
        let mut policy = RetryPolicy::new(true);
        policy.after(A, &unknown());
        policy.after(B, &not_leader(None));
        assert_eq!(policy.timeout_error(), ForwardError::OutcomeUnknown);
        policy.after(A, &ShardError::Overloaded { detail: String::new() });
        assert_eq!(policy.timeout_error(), ForwardError::OutcomeUnknown);
    }

    #[test]
    fn the_outcome_of_a_read_is_never_unknown() {
        let mut policy = RetryPolicy::new(false);
        policy.after(A, &unknown());
        assert_eq!(policy.timeout_error(), ForwardError::Unavailable);
        let full = ShardError::DiskFull { node: NodeId(2) };
        assert_eq!(policy.after(A, &full), Next::Stop(ForwardError::DiskFull { node: 2 }));
    }

    #[test]
    fn waits_if_no_node_is_known() {
        let mut policy = RetryPolicy::new(false);
        assert!(matches!(policy.after(None, &unavailable()), Next::AfterWait(_)));
    }
}
