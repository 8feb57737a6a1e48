//! How far a replica is from a majority of its group.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The round-trip times to the nearest connected majority, in microseconds. Reading them takes no
/// lock. They are 0 until a majority is connected, and keep their values while none is.
#[derive(Debug, Default)]
pub(super) struct Distances {
    shortest_us: AtomicU64,
    long_us: AtomicU64,
}

impl Distances {
    /// `measure` returns the shortest and a long round-trip time to a voter, if it is connected.
    pub(super) fn update(
        &self,
        voters: &[BTreeSet<u64>],
        measure: impl Fn(u64) -> Option<(Duration, Duration)>,
    ) {
        let mut farthest = (Duration::ZERO, Duration::ZERO);
        for set in voters {
            let mut times: Vec<_> = set.iter().filter_map(|voter| measure(*voter)).collect();
            times.sort_unstable();
            let Some(of_majority) = times.get(set.len() / 2) else { return };
            farthest = farthest.max(*of_majority);
        }
        self.shortest_us.store(farthest.0.as_micros() as u64, Relaxed);
        self.long_us.store(farthest.1.as_micros() as u64, Relaxed);
    }

    pub(super) fn shortest(&self) -> Duration {
        Duration::from_micros(self.shortest_us.load(Relaxed))
    }

    pub(super) fn long(&self) -> Duration {
        Duration::from_micros(self.long_us.load(Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_connected_majority_of_each_set_counts() {
        let distances = Distances::default();
        // The id of each voter is its distance in milliseconds.
        let update = |voters: &[BTreeSet<u64>], disconnected: &[u64]| {
            let times = |ms| (Duration::from_millis(ms), Duration::from_millis(2 * ms));
            distances.update(voters, |id| (!disconnected.contains(&id)).then(|| times(id)));
            [distances.shortest(), distances.long()].map(|time| time.as_millis())
        };
        let voters = [[0, 20, 150].into()];
        assert_eq!(update(&voters, &[]), [20, 40]);
        assert_eq!(update(&voters, &[20]), [150, 300]);
        assert_eq!(update(&voters, &[20, 150]), [150, 300], "the last values stay");
        assert_eq!(update(&[[0, 20, 150].into(), [0, 80, 150].into()], &[]), [80, 160]);
    }
}
