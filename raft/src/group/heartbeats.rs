//! Decides when a leader sends heartbeats. Times are counted in leases, the maximum election
//! timeout.
//!
//! | the group | heartbeats |
//! |---|---|
//! | has new entries | at every tick, to announce commits |
//! | has none | three in each lease, or at every tick if a round trip takes a third of it |
//! | is asleep | one every three leases, marked as asleep: see decision 027 |
//! | has lost its majority | muted half of the time |
//!
//! In a bridge partition, the remaining followers of a leader without a majority can only vote for
//! another candidate while the leader is muted. openraft's own option for this would also mute a
//! leader that wakes up. A majority that is connected but does not answer is probably waiting for
//! its disks, and gets more time.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_platform::round_trip::{is_distant, stretch};

use super::election_timer::PATIENCE_MAX;

/// Leases without a change after which a group falls asleep.
const IDLE_LEASES: u32 = 5;
/// Minimum time without a change after which a group with a distant majority falls asleep. Waking
/// it costs a round trip, which its clients notice.
const DISTANT_IDLE_MIN: Duration = Duration::from_mins(5);
/// Leases between the heartbeats of a sleeping group.
pub(super) const SLEEP_LEASES: u32 = 3;
/// Leases for which a leader is muted: one for its lease to expire, one for an election.
const MUTED_LEASES: u32 = 2;

/// A moment at which all groups of a node may send heartbeats, so that these share messages.
#[derive(Clone, Copy, Debug)]
pub struct HeartbeatTick {
    /// Number of earlier ticks.
    pub number: u64,
    /// Time between two ticks.
    pub interval: Duration,
    /// Time of this tick.
    pub now: Instant,
}

impl HeartbeatTick {
    /// True for one tick in each `period`.
    fn begins(self, period: Duration) -> bool {
        let ticks = period.as_millis() / self.interval.as_millis().max(1);
        self.number.is_multiple_of((ticks as u64).max(1))
    }
}

/// The state of a leader at a tick.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaderState {
    pub(super) term: u64,
    /// Indexes of the last entry and of the last applied one.
    pub(super) progress: (Option<u64>, Option<u64>),
    /// The send time of the last message that a majority has acknowledged.
    pub(super) acked: Option<Instant>,
    /// A majority answers pings.
    pub(super) is_connected: bool,
    /// All members are connected, have all entries, and support sleeping.
    pub(super) may_sleep: bool,
    /// The round-trip time to a majority.
    pub(super) round_trip: Duration,
    /// A long round-trip time to the farthest voter.
    pub(super) farthest: Duration,
}

/// The heartbeats of one replica, which it shares with its network.
#[derive(Debug, Default)]
pub struct Heartbeats(Mutex<Option<Schedule>>);

/// The heartbeats of one term.
#[derive(Debug)]
struct Schedule {
    last: LeaderState,
    mode: Mode,
    elected: Instant,
    idle_since: Instant,
    woke: Option<Instant>,
    /// The longest lease of any follower. It stays the same without a majority, so that the muted
    /// periods are regular.
    stretched: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Awake,
    /// The group sleeps, with this interval between heartbeats.
    Asleep(Duration),
    Muted,
}

impl Heartbeats {
    /// The time between heartbeats, if this replica leads a sleeping group.
    pub fn sleep(&self) -> Option<Duration> {
        let Mode::Asleep(sleep) = self.0.lock().as_ref()?.mode else { return None };
        Some(sleep)
    }

    /// Whether the network must drop heartbeats.
    pub fn is_muted(&self) -> bool {
        self.0.lock().as_ref().is_some_and(|schedule| schedule.mode == Mode::Muted)
    }

    /// Whether the group has slept within the given time.
    pub(super) fn has_slept_within(&self, time: Duration) -> bool {
        self.0.lock().as_ref().is_some_and(|schedule| {
            schedule.is_asleep() || schedule.woke.is_some_and(|at| at.elapsed() < time)
        })
    }

    /// Keeps the group awake for a while. Returns whether it was asleep.
    pub(super) fn wake(&self, now: Instant) -> bool {
        self.0.lock().as_mut().is_some_and(|schedule| schedule.wake(now))
    }

    /// Forgets the leadership, which has ended.
    pub(super) fn stop(&self) {
        *self.0.lock() = None;
    }

    /// Returns whether to send a heartbeat.
    pub(super) fn tick(&self, leader: LeaderState, tick: HeartbeatTick, lease: Duration) -> bool {
        let mut schedule = self.0.lock();
        if let Some(schedule) = &mut *schedule
            && schedule.last.term == leader.term
        {
            return schedule.tick(leader, tick, lease);
        }
        let (mode, elected, idle_since) = (Mode::Awake, tick.now, tick.now);
        let stretched = stretch(lease, leader.farthest);
        *schedule =
            Some(Schedule { last: leader, mode, elected, idle_since, woke: None, stretched });
        true
    }
}

impl Schedule {
    fn is_asleep(&self) -> bool {
        matches!(self.mode, Mode::Asleep(_))
    }

    fn wake(&mut self, now: Instant) -> bool {
        self.idle_since = now;
        let was_asleep = self.is_asleep();
        if was_asleep {
            (self.mode, self.woke) = (Mode::Awake, Some(now));
        }
        was_asleep
    }

    fn tick(&mut self, leader: LeaderState, tick: HeartbeatTick, lease: Duration) -> bool {
        let has_changed = std::mem::replace(&mut self.last, leader).progress != leader.progress;
        let unanswered = tick.now - leader.acked.max(self.woke).unwrap_or(self.elected);
        let sleep = lease * SLEEP_LEASES;
        let limit = if self.is_asleep() { sleep + lease } else { lease };
        if (has_changed || !leader.may_sleep || unanswered >= limit) && self.wake(tick.now) {
            return true;
        }
        let mut idle_min = lease * IDLE_LEASES;
        if is_distant(leader.round_trip) {
            idle_min = idle_min.max(DISTANT_IDLE_MIN);
        }
        if tick.now - self.idle_since >= idle_min && tick.begins(sleep) {
            self.mode = Mode::Asleep(sleep);
            return true;
        }
        if self.is_asleep() {
            return false;
        }
        if unanswered < lease {
            self.stretched = stretch(lease, leader.farthest);
        }
        let stretched = self.stretched;
        let patience = if leader.is_connected { stretched.max(PATIENCE_MAX) } else { stretched };
        let is_muted = unanswered.checked_sub(patience).is_some_and(|lost| {
            (lost.as_millis() / (stretched * MUTED_LEASES).as_millis()).is_multiple_of(2)
        });
        let was_muted = self.mode == Mode::Muted;
        self.mode = if is_muted { Mode::Muted } else { Mode::Awake };
        let is_due = tick.begins(lease / 3) || leader.round_trip >= lease / 3;
        !is_muted && (has_changed || was_muted || is_due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leader with six ticks in each lease.
    struct Leader {
        heartbeats: Heartbeats,
        state: LeaderState,
        tick: HeartbeatTick,
        has_majority: bool,
    }

    impl Leader {
        fn asleep() -> Self {
            let (interval, now) = (Duration::from_millis(100), Instant::now());
            let mut leader = Self {
                heartbeats: Heartbeats::default(),
                state: LeaderState {
                    term: 1,
                    progress: (None, None),
                    acked: None,
                    is_connected: true,
                    may_sleep: true,
                    round_trip: Duration::ZERO,
                    farthest: Duration::ZERO,
                },
                tick: HeartbeatTick { number: 0, interval, now },
                has_majority: true,
            };
            assert_eq!(leader.run(38), "x.".repeat(19));
            assert_eq!(leader.heartbeats.sleep(), Some(Duration::from_millis(1_800)));
            leader
        }

        /// Returns an `x` for each tick with a heartbeat, and a dot for the others.
        fn run(&mut self, ticks: usize) -> String {
            let step = |_| {
                let sent = self.heartbeats.tick(self.state, self.tick, self.tick.interval * 6);
                if sent && self.has_majority {
                    self.state.acked = Some(self.tick.now);
                }
                self.tick.number += 1;
                self.tick.now += self.tick.interval;
                if sent { 'x' } else { '.' }
            };
            (0..ticks).map(step).collect()
        }
    }

    #[test]
    fn a_sleeping_group_sends_few_heartbeats_until_something_changes() {
        let changes: [fn(&mut LeaderState); 3] = [
            |state| state.progress.0 = Some(1),
            |state| state.may_sleep = false,
            |state| state.term = 2,
        ];
        for change in changes {
            let mut leader = Leader::asleep();
            assert_eq!(leader.run(27), "................x..........");
            change(&mut leader.state);
            assert_eq!(leader.run(6), "xx.x.x");
            assert_eq!(leader.heartbeats.sleep(), None);
        }
    }

    #[test]
    fn a_distant_group_stays_awake_for_minutes() {
        let mut leader = Leader::asleep();
        (leader.state.term, leader.state.round_trip) = (2, Duration::from_millis(40));
        assert_eq!(leader.run(3_000), "x.".repeat(1_500));
        leader.run(20);
        assert!(leader.heartbeats.sleep().is_some());
        (leader.state.term, leader.state.round_trip) = (3, Duration::from_millis(300));
        assert_eq!(leader.run(6), "xxxxxx");
    }

    #[test]
    fn leader_waits_longer_for_a_connected_majority() {
        let mut leader = Leader::asleep();
        leader.has_majority = false;
        assert_eq!(leader.run(22), "................x.....");
        assert_eq!(leader.run(40), "x.".repeat(20));
        assert_eq!(leader.run(12), "............");
    }

    #[test]
    fn a_leader_without_a_majority_wakes_and_is_muted_half_of_the_time() {
        let mut leader = Leader::asleep();
        (leader.has_majority, leader.state.is_connected) = (false, false);
        assert_eq!(leader.run(28), "................x.....x.x.x.");
        for _ in 0..5 {
            assert_eq!(leader.run(12), "............");
            assert!(leader.heartbeats.is_muted());
            assert_eq!(leader.run(12), "x.x.x.x.x.x.");
        }
    }
}
