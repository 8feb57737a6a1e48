//! Derives the [agreed time](agreed_time) from the clocks of all nodes. Decision 032 has the rules.
//!
//! Even a majority can be wrong, so a shard needs more before it takes a long pause for real. A
//! node vouches for its clock if the process has run for a while, and has not seen the clock jump.
//! The time is confirmed if a majority of a shard's nodes vouch for it.

use std::collections::{BTreeMap, HashMap};

use parking_lot::Mutex;
use ranch_platform::agreed_time::{self, PLAUSIBLE_FROM_MS, TOLERANCE_MS, WRONG_MS, origin_of};
use ranch_platform::host;
use ranch_proto::NodeId;
use ranch_proto::schema::TimeOfDay;
use ranch_store::{CLOCK_JUMP_MS, CLOCK_TOLERANCE_MS};

/// Time after its start in which a node does not vouch for its clock. A machine that boots with a
/// wrong time usually corrects it within minutes.
const SETTLING_MS: u64 = 30 * 60_000;
/// Time for which a measurement counts. Gossip repeats it three times as often.
const MEASUREMENT_MS: u64 = 15_000;

/// The clocks of this machine at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Reading {
    wall_ms: u64,
    /// The boot clock, which never jumps, and also counts while the machine is suspended.
    boot_ms: u64,
}

impl Reading {
    pub(crate) fn now() -> Self {
        Self { wall_ms: agreed_time::machine_time().as_millis() as u64, boot_ms: host::uptime_ms() }
    }
}

/// A node's clocks, as [origins](origin_of).
#[derive(Clone, Copy)]
struct Measurement {
    machine: i64,
    agreed: Option<i64>,
    /// This node's uptime at the measurement.
    at_ms: u64,
}

/// The wall clocks of all nodes, as far as this node knows.
pub(crate) struct WallClocks {
    node: NodeId,
    start: Reading,
    /// The last time for which each other node has vouched.
    reported_ms: Mutex<HashMap<NodeId, Option<u64>>>,
    /// Includes this node.
    measured: Mutex<BTreeMap<NodeId, Measurement>>,
}

impl WallClocks {
    pub(crate) fn new(node: NodeId, start: Reading) -> Self {
        Self { node, start, reported_ms: Mutex::default(), measured: Mutex::default() }
    }

    /// Records the clocks in a reply to a request from the uptime `asked_ms`, unless it is late.
    pub(crate) fn measure(&self, node: NodeId, time: Option<TimeOfDay>, asked_ms: u64) {
        let at_ms = host::uptime_ms();
        if let Some(time) = time.filter(|_| at_ms.saturating_sub(asked_ms) <= TOLERANCE_MS) {
            let agreed = time.is_agreed.then(|| origin_of(time.time_ms));
            let machine = origin_of(time.machine_ms);
            self.measured.lock().insert(node, Measurement { machine, agreed, at_ms });
        }
    }

    /// Sets the time of this process from the recent measurements.
    pub(crate) fn agree(&self, peers: &[NodeId], last_write_ms: impl FnOnce() -> Option<u64>) {
        let (own, mut measured) = (agreed_time::reading(), self.measured.lock());
        measured.retain(|node, it| {
            peers.contains(node) && own.uptime_ms.saturating_sub(it.at_ms) <= MEASUREMENT_MS
        });
        let (machine, own_ms) = (origin_of(own.machine_ms), origin_of(own.time_ms));
        let previous_ms = own.is_agreed.then_some(own_ms);
        let previous_ms = previous_ms.or_else(|| measured.values().find_map(|it| it.agreed));
        measured.insert(self.node, Measurement { machine, agreed: None, at_ms: own.uptime_ms });
        let mut clocks: Vec<_> = measured.values().map(|it| it.machine).collect();
        drop(measured);
        clocks.retain(|ms| *ms >= origin_of(PLAUSIBLE_FROM_MS));
        clocks.sort_unstable();
        let nodes = 1 + peers.iter().filter(|peer| **peer != self.node).count();
        let agreed_ms = choose(&clocks, nodes, previous_ms);
        let origin_ms = agreed_ms.unwrap_or_else(|| {
            let written_ms = origin_of(last_write_ms().unwrap_or(0));
            guess(&clocks, written_ms).unwrap_or(own_ms.max(written_ms))
        });
        let is_agreed = agreed_ms.is_some();
        agreed_time::adopt(origin_ms, is_agreed);
    }

    /// How far each node's clock is ahead of this node's time, unless it agrees.
    pub(crate) fn errors_ms(&self) -> Vec<(u32, i64)> {
        let now_ms = origin_of((host::unix_time().as_millis() as u64).max(PLAUSIBLE_FROM_MS));
        let measured = self.measured.lock();
        let errors = measured.iter().map(|(node, it)| (node.0, it.machine - now_ms));
        errors.filter(|(_, ms)| ms.unsigned_abs() > TOLERANCE_MS).collect()
    }

    /// The time of day, if this node considers its clock reliable.
    pub(crate) fn steady_ms(&self, now: Reading) -> Option<u64> {
        let shown_ms = now.wall_ms.saturating_sub(self.start.wall_ms);
        let passed_ms = now.boot_ms.saturating_sub(self.start.boot_ms);
        let is_steady = shown_ms >= SETTLING_MS && shown_ms.abs_diff(passed_ms) <= CLOCK_JUMP_MS;
        is_steady.then_some(now.wall_ms)
    }

    pub(crate) fn merge(&self, node: NodeId, steady_ms: Option<u64>) {
        self.reported_ms.lock().insert(node, steady_ms);
    }

    /// Whether a majority of these nodes vouch for the time `time_ms`.
    pub(crate) fn is_confirmed(&self, nodes: &[NodeId], now: Reading, time_ms: u64) -> bool {
        let reported_ms = self.reported_ms.lock();
        let times = nodes.iter().filter_map(|node| {
            if *node == self.node { self.steady_ms(now) } else { *reported_ms.get(node)? }
        });
        times.filter(|ms| ms.abs_diff(time_ms) <= CLOCK_TOLERANCE_MS).count() > nodes.len() / 2
    }
}

/// The agreed time, given the sorted clocks of some of the `nodes`.
fn choose(clocks: &[i64], nodes: usize, previous: Option<i64>) -> Option<i64> {
    // A majority of all nodes says that it is at least `earliest`, and one that it is at most
    // `latest`. Each includes a right clock.
    let Some(&latest) = clocks.get(nodes / 2) else { return previous };
    let earliest = *clocks.iter().rev().nth(nodes / 2)?;
    let first = (earliest.abs_diff(latest) < WRONG_MS).then_some(earliest);
    previous.or(first).map(|time| time.max(earliest).min(latest))
}

/// The median of sorted clocks, or the next one that is not before the last write.
fn guess(clocks: &[i64], written: i64) -> Option<i64> {
    let later = &clocks[clocks.len().saturating_sub(1) / 2..];
    later.iter().find(|time| **time >= written).or(later.first()).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const START: Reading = Reading { wall_ms: 1_000 * HOUR, boot_ms: 5_000 };

    fn after(shown_ms: u64, passed_ms: u64) -> Reading {
        Reading { wall_ms: START.wall_ms + shown_ms, boot_ms: START.boot_ms + passed_ms }
    }

    #[test]
    fn only_a_majority_moves_the_time() {
        const FAR: i64 = 1 << 40;
        for (clocks, nodes, previous, expected) in [
            (&[-FAR, 0, 5][..], 3, Some(-FAR), Some(0)),
            (&[0, FAR, FAR], 3, Some(0), Some(FAR)),
            (&[FAR], 1, Some(0), Some(FAR)),
            (&[FAR], 3, Some(0), Some(0)),
            (&[0, FAR], 2, Some(0), Some(0)),
            (&[-FAR, 0], 3, Some(0), Some(0)),
            (&[0, 5], 2, None, Some(0)),
            (&[0, FAR], 2, None, None),
            (&[-FAR, 0, 5], 5, None, None),
        ] {
            assert_eq!(choose(clocks, nodes, previous), expected, "{clocks:?} of {nodes}");
        }
        assert_eq!(
            [-FAR, -1, FAR].map(|written| guess(&[-FAR, 0], written)),
            [-FAR, 0, -FAR].map(Some)
        );
    }

    #[test]
    fn a_node_vouches_for_a_clock_that_has_run_without_a_jump() {
        let clocks = WallClocks::new(NodeId(1), START);
        let is_confirmed = |now: Reading| clocks.is_confirmed(&[NodeId(1)], now, now.wall_ms);
        assert!(!is_confirmed(after(60_000, 60_000)), "just started");
        assert!(is_confirmed(after(HOUR, HOUR)));
        assert!(is_confirmed(after(900 * HOUR, 900 * HOUR)), "idle or suspended");
        assert!(!is_confirmed(after(900 * HOUR, HOUR)), "a jump");
    }

    #[test]
    fn a_majority_must_show_the_same_time() {
        let (clocks, now) = (WallClocks::new(NodeId(1), START), after(HOUR, HOUR));
        let nodes = [1, 2, 3].map(NodeId);
        for (node, steady_ms, expected) in [
            (4, Some(now.wall_ms), false),
            (2, Some(now.wall_ms - 100 * HOUR), false),
            (3, Some(now.wall_ms - 300), true),
            (3, None, false),
        ] {
            clocks.merge(NodeId(node), steady_ms);
            assert_eq!(
                clocks.is_confirmed(&nodes, now, now.wall_ms),
                expected,
                "{node} {steady_ms:?}"
            );
        }
    }
}
