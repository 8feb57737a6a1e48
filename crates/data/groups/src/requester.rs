//! What a group must know about the request that a command or a read belongs to.

use std::time::{Duration, Instant};

use ranch_proto::timeline::{Phase, SharedTimeline};
use ranch_raft::group::AccessCheck;

/// Maximum wait in a queue, unless the requester is patient. It is shorter than a router's first
/// attempt, so that the router gets a rejection, which leaves no doubt about the outcome.
pub const BRIEF_WAIT: Duration = Duration::from_millis(750);
/// Time that a requester without a deadline waits for a result.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that a patient requester has left after its wait, but at most a quarter of all its time. It
/// must suffice for the rejection to arrive, or for the command to be committed.
const REPLY_TIME: Duration = Duration::from_secs(1);

/// The client or background task for which a group proposes or reads.
#[derive(Clone, Copy)]
pub struct Requester<'a> {
    /// The weight of its tenant, relative to other tenants.
    pub weight: u32,
    /// When it gets the answer to a command at the latest. The command is not proposed later.
    pub deadline: Option<Instant>,
    /// Until when its command stays queued, if it is patient.
    pub waits_until: Option<Instant>,
    /// Present if its access can end while its command waits (R16).
    pub access: Option<&'a AccessCheck>,
    /// Present if an HTTP request has caused this work.
    pub timeline: Option<&'a SharedTimeline>,
}

impl Requester<'_> {
    /// A task of the node itself.
    pub const BACKGROUND: Self =
        Self { weight: 1, deadline: None, waits_until: None, access: None, timeline: None };

    #[must_use]
    pub fn with_weight(self, weight: u32) -> Self {
        Self { weight, ..self }
    }

    /// Lets its command stay queued until shortly before the deadline, or before the end of the
    /// `attempt` if that comes first.
    #[must_use]
    pub fn patient(self, attempt: Option<Duration>) -> Self {
        let now = Instant::now();
        let left = self.deadline.map(|deadline| deadline.saturating_duration_since(now));
        let left = left.into_iter().chain(attempt).min().unwrap_or(DEFAULT_TIMEOUT);
        Self { waits_until: Some(now + left.saturating_sub(REPLY_TIME.min(left / 4))), ..self }
    }

    pub(crate) fn is_patient(self) -> bool {
        self.waits_until.is_some()
    }

    /// How long its command may wait in the next queue.
    pub(crate) fn patience(self) -> Duration {
        self.waits_until.map_or(BRIEF_WAIT, |until| until.saturating_duration_since(Instant::now()))
    }

    /// Moves the request to another phase of its timeline.
    pub fn enter(self, phase: Phase) {
        if let Some(timeline) = self.timeline {
            timeline.enter(phase, Instant::now());
        }
    }
}
