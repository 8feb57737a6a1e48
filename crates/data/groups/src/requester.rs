//! What a group must know about the request that a command or a read belongs to.

use std::time::Instant;

use ranch_proto::timeline::{Phase, SharedTimeline};

/// The client or background task for which a group proposes or reads.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    /// The weight of its tenant, relative to other tenants.
    pub weight: u32,
    /// When it gets the answer to a command at the latest. The command is not proposed later.
    pub deadline: Option<Instant>,
    /// Present if an HTTP request has caused this work.
    pub timeline: Option<&'a SharedTimeline>,
}

impl Requester<'_> {
    /// A task of the node itself.
    pub const BACKGROUND: Self = Self { weight: 1, deadline: None, timeline: None };

    #[must_use]
    pub fn with_weight(self, weight: u32) -> Self {
        Self { weight, ..self }
    }

    /// Moves the request to another phase of its timeline.
    pub fn enter(self, phase: Phase) {
        if let Some(timeline) = self.timeline {
            timeline.enter(phase, Instant::now());
        }
    }
}
