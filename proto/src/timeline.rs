//! Where a request spends its time. Routers and nodes log this for a slow or failed request.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::schema::{ReadRequest, read_request};

/// What a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The check of its key, memory, its tenant's turn, or room in a log entry.
    Admission,
    /// Another process, including the pauses between attempts.
    Forwarding,
    /// The disks of a majority.
    Commit,
    /// The state machine, which applies the committed entries in order.
    Apply,
    /// An earlier attempt with the same command, whose line has the details.
    EarlierAttempt,
    /// A bulk operation: its own, or one that holds its scrolls.
    Job,
    /// A majority that confirms the leader, and the writes that a read must see.
    Confirmation,
    /// The database.
    Read,
    /// The client's body, or a change that the client waits for. This makes no request slow.
    Other,
}

/// The phases with their names in the log, in the order of their declaration.
const PHASES: [(Phase, &str); 9] = [
    (Phase::Admission, "admission"),
    (Phase::Forwarding, "forwarding"),
    (Phase::Commit, "commit"),
    (Phase::Apply, "apply"),
    (Phase::EarlierAttempt, "earlier-attempt"),
    (Phase::Job, "job"),
    (Phase::Confirmation, "confirmation"),
    (Phase::Read, "read"),
    (Phase::Other, "other"),
];

/// The time that a request has spent in each phase, up to the last [`Timeline::enter`].
#[derive(Clone, Copy, Debug)]
pub struct Timeline {
    phase: Phase,
    since: Instant,
    /// In microseconds, indexed by phase.
    spent: [u32; PHASES.len()],
}

impl Timeline {
    /// The timeline of a request that begins its admission.
    #[must_use]
    pub fn new(now: Instant) -> Self {
        Self { phase: Phase::Admission, since: now, spent: [0; PHASES.len()] }
    }

    /// Ends the current phase.
    pub fn enter(&mut self, phase: Phase, now: Instant) {
        let micros = now.saturating_duration_since(self.since).as_micros();
        let spent = &mut self.spent[self.phase as usize];
        *spent = spent.saturating_add(u32::try_from(micros).unwrap_or(u32::MAX));
        (self.phase, self.since) = (phase, now);
    }

    /// The time for which the request has waited for the cluster.
    #[must_use]
    pub fn waited(&self) -> Duration {
        Duration::from_micros(self.waits().map(|(_, micros)| u64::from(micros)).sum())
    }

    /// The name of the phase with the longest wait.
    #[must_use]
    pub fn longest(&self) -> &'static str {
        self.waits().max_by_key(|(_, micros)| *micros).map_or("", |(name, _)| name)
    }

    fn waits(&self) -> impl Iterator<Item = (&'static str, u32)> {
        let waits = PHASES.into_iter().filter(|(phase, _)| *phase != Phase::Other);
        waits.map(|(phase, name)| (name, self.spent[phase as usize]))
    }
}

/// For example, `admission 0.1 ms, commit 998.2 ms`.
impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (phase, name) in PHASES {
            let micros = self.spent[phase as usize];
            if micros > 0 {
                write!(f, "{separator}{name} {:.1} ms", f64::from(micros) / 1e3)?;
                separator = ", ";
            }
        }
        Ok(())
    }
}

/// The timeline of a request on a node, which the tasks of its group advance too.
#[derive(Clone, Debug)]
pub struct SharedTimeline(Arc<Mutex<Timeline>>);

impl SharedTimeline {
    /// As [`Timeline::new`].
    #[must_use]
    pub fn new(now: Instant) -> Self {
        Self(Arc::new(Mutex::new(Timeline::new(now))))
    }

    /// As [`Timeline::enter`].
    pub fn enter(&self, phase: Phase, now: Instant) {
        self.0.lock().enter(phase, now);
    }

    /// Ends the current phase, and returns the result.
    #[must_use]
    pub fn end(&self, now: Instant) -> Timeline {
        let mut timeline = self.0.lock();
        timeline.enter(Phase::Other, now);
        *timeline
    }
}

impl ReadRequest {
    /// Whether the read waits for a change, so that a late reply is not a slow one.
    #[must_use]
    pub fn is_watch(&self) -> bool {
        matches!(&self.kind, Some(read_request::Kind::Changes(list)) if list.wait_ms > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_phases_add_up_and_the_client_causes_no_wait() {
        let start = Instant::now();
        let mut timeline = Timeline::new(start);
        let steps = [
            (Phase::Forwarding, 3),
            (Phase::Other, 5),
            (Phase::Forwarding, 905),
            (Phase::Other, 907),
        ];
        for (phase, ms) in steps {
            timeline.enter(phase, start + Duration::from_millis(ms));
        }
        assert_eq!(timeline.to_string(), "admission 3.0 ms, forwarding 4.0 ms, other 900.0 ms");
        assert_eq!((timeline.waited().as_millis(), timeline.longest()), (7, "forwarding"));
    }
}
