//! Remembers whether tenants send small requests to a node, so that the bulk work of other tenants
//! can leave processor time for them.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Time after a small request during which further ones are expected.
const EXPECTED_FOR: Duration = Duration::from_secs(1);

/// The last two tenants that have sent a small request, newest first, each with the id of its flow
/// and the time of its last request.
#[derive(Debug, Default)]
pub(crate) struct Neighbours(Mutex<[Option<(u64, Instant)>; 2]>);

impl Neighbours {
    pub(crate) fn record(&self, id: u64, now: Instant) {
        let mut recent = self.0.lock();
        if recent[0].is_some_and(|(newest, _)| newest != id) {
            recent[1] = recent[0];
        }
        recent[0] = Some((id, now));
    }

    pub(super) fn has_other_than(&self, id: u64) -> bool {
        let recent = *self.0.lock();
        recent.into_iter().flatten().any(|(other, at)| other != id && at.elapsed() < EXPECTED_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_requests_of_other_tenants_count() {
        let (neighbours, hour) = (Neighbours::default(), Duration::from_hours(1));
        neighbours.record(2, Instant::now().checked_sub(EXPECTED_FOR).unwrap());
        neighbours.record(1, Instant::now() + hour);
        assert_eq!([1, 2].map(|id| neighbours.has_other_than(id)), [false, true]);
        for id in [2, 1, 1] {
            neighbours.record(id, Instant::now() + hour);
        }
        assert!(neighbours.has_other_than(1));
    }
}
