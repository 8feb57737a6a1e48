//! The commands that wait for a log entry, and the rule for which of them are next.
//!
//! Entries are applied in order, so a command waits for all work that was proposed before it. Small
//! and bulk commands therefore have separate queues and separate entries. Small ones go first, and
//! while they keep arriving, only a few milliseconds of bulk work are in flight. Within each queue,
//! flows take turns by work. Under pressure, bulk commands wait first. They get their turn again
//! once small commands have done a comparable amount of work.
//!
//! An entry costs as much as several small commands. So a busy group holds small commands until its
//! entries in flight are applied, and for up to half that time again. See decision 004.
//! With a distant majority, commands are held until the next tick instead, and the limits grow by
//! what travels: see [`Pipeline`].

use std::time::{Duration, Instant};

use ranch_proto::limit::Limit;

use super::fair_queue::{FairQueue, Flow};
use super::flow_control::{BULK_BACKLOG_MAX, SMALL_BACKLOG_MAX};
use super::pipeline::{Pipeline, REPORT_ROUND_TRIPS};

/// Maximum work of a small command. All others are bulk commands.
pub const SMALL_WORK_MAX: Duration = Duration::from_micros(270);
/// Maximum entries of each class in flight to a near majority. At this limit, commands wait for the
/// next entry.
const IN_FLIGHT_MAX: usize = 4;
/// Small commands in flight from which further ones are held. Fewer clients never wait.
const BUSY_COMMANDS: usize = 3;
/// Number of held commands that are worth an entry of their own.
const HELD_COMMANDS_MAX: u64 = 64;
/// Maximum time for which an entry in flight holds small commands. Slower entries overlap. This is
/// a little more than the usual period of CPU limits.
const HOLD_TIME_MAX: Duration = Duration::from_millis(120);
/// Maximum extension of the hold. A longer one would waste the time in which a throttled node runs.
const EXTENSION_MAX: Duration = Duration::from_millis(8);
/// Minimum duration of an entry that extends the hold. After a faster one, the machines keep up.
const SLOW_ENTRY_MIN: Duration = Duration::from_millis(2);
/// Small commands that one flow must send before another flow's command may end a hold. This
/// limits the additional entries.
const COMMANDS_PER_RELEASE: u32 = 16;
/// Maximum number of these commands that count.
const LOUD_COMMANDS_MAX: u32 = 8 * COMMANDS_PER_RELEASE;
/// Maximum number of commands in one entry.
const COMMANDS_MAX: usize = 256;
/// An entry with this much work gets no further command.
pub const ENTRY_WORK_TARGET: Duration = Duration::from_millis(8);
/// Number of entries over which a burst for a distant majority is spread, and their minimum work.
/// If all clients shared one entry, a slow uplink would be idle while they wait for their replies.
const SPREAD_ENTRIES: usize = 4;
const SPREAD_WORK_MIN: Duration = Duration::from_micros(750);
/// Bulk work in flight from which further bulk commands wait, while the group has small commands.
const SHARED_BULK_TARGET: Duration = Duration::from_millis(6);
/// The same for a group without small commands, if its majority is distant.
const LONE_BULK_TARGET: Duration = ENTRY_WORK_TARGET.saturating_mul(IN_FLIGHT_MAX as u32);
/// Time after a small command during which further small commands are expected.
const SHARED_FOR: Duration = Duration::from_secs(5);

/// The queue in which a command waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    Small,
    Bulk,
}

impl Class {
    pub(super) fn of(work: Duration) -> Self {
        if work > SMALL_WORK_MAX { Self::Bulk } else { Self::Small }
    }
}

/// What slows a group down besides its own entries in flight.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pressure {
    /// Work that a majority has yet to apply; see [`super::flow_control`].
    pub(super) backlog: Duration,
    /// The database of this node would soon stall writes.
    pub(super) is_stall_near: bool,
}

/// The class and the work of an entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct EntryCost {
    pub(super) class: Class,
    commands: usize,
    pub(super) work: Duration,
    proposed: Instant,
}

struct ClassQueue<T> {
    waiting: FairQueue<(Duration, T)>,
    entries_in_flight: usize,
    commands_in_flight: usize,
    work_in_flight: Duration,
}

/// The waiting commands of a group, and the work of its entries in flight.
pub(super) struct CommandQueue<T> {
    small: ClassQueue<T>,
    bulk: ClassQueue<T>,
    shared_until: Option<Instant>,
    /// Work that small commands may still do before the waiting bulk commands get their turn.
    small_allowance: Duration,
    /// The end of the time in which small commands may be held.
    hold_end: Option<Instant>,
    /// Small commands that end the hold once no entry is in flight.
    wanted_commands: u64,
    pub(super) pipeline: Pipeline,
    /// Work by which recent bulk commands exceed small ones. While there is any, bulk commands
    /// would take the CPU time that waiting saves.
    bulk_surplus: Duration,
    /// The flow that sends nearly all small commands, and those that have not paid for a release.
    loud_flow: u64,
    loud_commands: u32,
    /// Whether no command may follow this one in its entry.
    ends_entry: fn(&T) -> bool,
}

impl<T> CommandQueue<T> {
    /// A queue for at most `commands_max` commands of each class.
    pub(super) fn new(commands_max: usize, pipeline: Pipeline, ends_entry: fn(&T) -> bool) -> Self {
        let queue = || ClassQueue {
            waiting: FairQueue::new(commands_max as u64),
            entries_in_flight: 0,
            commands_in_flight: 0,
            work_in_flight: Duration::ZERO,
        };
        Self {
            small: queue(),
            bulk: queue(),
            shared_until: None,
            small_allowance: ENTRY_WORK_TARGET,
            hold_end: None,
            wanted_commands: 0,
            pipeline,
            bulk_surplus: Duration::ZERO,
            loud_flow: 0,
            loud_commands: 0,
            ends_entry,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.small.waiting.is_empty() && self.bulk.waiting.is_empty()
    }

    pub(super) fn has_bulk(&self) -> bool {
        !self.bulk.waiting.is_empty()
    }

    /// Adds a command, or returns it if its flow has used up its share of the queue.
    pub(super) fn push(&mut self, flow: Flow, work: Duration, command: T) -> Result<(), T> {
        let waiting = &mut self.class(Class::of(work)).waiting;
        waiting.push(flow, work, 1, (work, command)).map_err(|(_, command)| command)
    }

    /// Counts a client's small command. Ends the hold if another flow sends nearly all of them,
    /// and so gains from it alone.
    pub(super) fn release_if_quiet(&mut self, flow: Flow) {
        if self.pipeline.is_distant() {
            return;
        }
        if flow.id == self.loud_flow {
            self.loud_commands = LOUD_COMMANDS_MAX.min(self.loud_commands + 1);
        } else if self.loud_commands >= COMMANDS_PER_RELEASE {
            self.loud_commands -= COMMANDS_PER_RELEASE;
            self.end_hold();
        } else {
            (self.loud_flow, self.loud_commands) = (flow.id, 1);
        }
    }

    /// Adds a command even if the queue is full.
    pub(super) fn force_push(&mut self, flow: Flow, work: Duration, command: T) {
        self.class(Class::of(work)).waiting.force_push(flow, work, 1, (work, command));
    }

    /// Keeps the bulk work in flight short for a while, because a client has sent a small command.
    pub(super) fn expect_small(&mut self, now: Instant) {
        self.shared_until = Some(now + SHARED_FOR);
    }

    /// If small commands are held: the time at which the caller must call [`Self::end_hold`]. With
    /// a near majority, they are not held beside bulk commands, which would overtake them.
    pub(super) fn held_until(&self) -> Option<Instant> {
        let waiting = self.small.waiting.size();
        let is_beside_bulk = self.has_bulk() || !self.bulk_surplus.is_zero();
        let is_busy = self.small.commands_in_flight >= BUSY_COMMANDS;
        let wanted = if is_busy { HELD_COMMANDS_MAX } else { self.wanted_commands };
        let is_held =
            (1..wanted).contains(&waiting) && (self.pipeline.is_distant() || !is_beside_bulk);
        self.hold_end.filter(|_| is_held)
    }

    pub(super) fn end_hold(&mut self) {
        self.hold_end = None;
    }

    /// The class of the next entry; `None` if no command may be proposed now.
    pub(super) fn next_class(&self, pressure: Pressure) -> Option<Class> {
        let is_ready = |queue: &ClassQueue<T>, entries_max: usize| {
            !queue.waiting.is_empty()
                && queue.entries_in_flight < Limit::EntriesInFlight.of(entries_max)
        };
        if pressure.backlog >= SMALL_BACKLOG_MAX {
            return None;
        }
        if self.has_bulk() && self.small_allowance.is_zero() && self.bulk.entries_in_flight == 0 {
            return Some(Class::Bulk);
        }
        let small_max = IN_FLIGHT_MAX + self.pipeline.travelling_entries();
        if is_ready(&self.small, small_max) && self.held_until().is_none() {
            return Some(Class::Small);
        }
        // With a distant majority, only their work limits bulk entries.
        let bulk_max = if self.pipeline.is_distant() { usize::MAX } else { IN_FLIGHT_MAX };
        let has_room = is_ready(&self.bulk, bulk_max)
            && !pressure.is_stall_near
            && pressure.backlog + self.bulk_in_progress() < BULK_BACKLOG_MAX
            && !self.bulk_target().is_zero();
        has_room.then_some(Class::Bulk)
    }

    /// Removes the commands of the next entry. It is in flight until [`Self::complete`] is called.
    pub(super) fn take_entry(&mut self, class: Class) -> (Vec<T>, EntryCost) {
        let target = if class == Class::Bulk { self.bulk_target() } else { ENTRY_WORK_TARGET };
        let ends_entry = self.ends_entry;
        let spreads = class == Class::Small && self.pipeline.is_distant();
        let queue = self.class(class);
        let share = (queue.waiting.size() as usize + queue.commands_in_flight) / SPREAD_ENTRIES;
        let capacity = COMMANDS_MAX.min(queue.waiting.size() as usize);
        let (mut entry, mut work) = (Vec::with_capacity(capacity), Duration::ZERO);
        while entry.len() < COMMANDS_MAX
            && work < target
            && !(spreads && work >= SPREAD_WORK_MIN && entry.len() >= share)
            && !entry.last().is_some_and(ends_entry)
            && let Some((added, command)) = queue.waiting.pop()
        {
            work += added;
            entry.push(command);
        }
        let (commands, now) = (entry.len(), Instant::now());
        queue.entries_in_flight += 1;
        queue.commands_in_flight += commands;
        queue.work_in_flight += work;
        if class == Class::Bulk {
            self.small_allowance = work.clamp(ENTRY_WORK_TARGET, BULK_BACKLOG_MAX);
            self.bulk_surplus = ENTRY_WORK_TARGET.min(self.bulk_surplus + work);
        } else {
            self.bulk_surplus = self.bulk_surplus.saturating_sub(work);
            self.wanted_commands = 0;
            self.hold_end = Some(if self.pipeline.is_distant() {
                self.pipeline.next_tick(now)
            } else {
                now + HOLD_TIME_MAX
            });
            if self.has_bulk() {
                self.small_allowance = self.small_allowance.saturating_sub(work);
            }
        }
        (entry, EntryCost { class, commands, work, proposed: now })
    }

    /// Records that an entry was applied or has failed.
    pub(super) fn complete(&mut self, cost: EntryCost) {
        let queue = self.class(cost.class);
        queue.entries_in_flight -= 1;
        queue.commands_in_flight -= cost.commands;
        queue.work_in_flight -= cost.work;
    }

    /// Holds small commands for half as long as an applied entry took, or until as many new ones
    /// have arrived as it had.
    pub(super) fn extend_hold(&mut self, entry: EntryCost, now: Instant) {
        let took = now - entry.proposed;
        let is_last = entry.class == Class::Small && self.small.entries_in_flight == 0;
        let is_busy = entry.commands >= BUSY_COMMANDS && took >= SLOW_ENTRY_MIN;
        if is_last && is_busy && !self.pipeline.is_distant() {
            self.wanted_commands =
                HELD_COMMANDS_MAX.min(self.small.waiting.size() + entry.commands as u64);
            self.hold_end = Some(now + EXTENSION_MAX.min(took / 2));
        }
    }

    /// Removes all commands for which `has_expired` is true.
    pub(super) fn remove_expired(&mut self, has_expired: impl Fn(&T) -> bool) -> Vec<T> {
        let expired = [&mut self.small, &mut self.bulk]
            .map(|queue| queue.waiting.remove_expired(|(_, command)| has_expired(command)));
        expired.into_iter().flatten().map(|(_, command)| command).collect()
    }

    /// The work from which the next bulk entry gets no further command.
    fn bulk_target(&self) -> Duration {
        if self.is_shared() {
            SHARED_BULK_TARGET.saturating_sub(self.bulk_in_progress())
        } else if self.pipeline.is_distant() {
            LONE_BULK_TARGET.saturating_sub(self.bulk_in_progress()).min(ENTRY_WORK_TARGET)
        } else {
            ENTRY_WORK_TARGET
        }
    }

    /// The bulk work in flight that does not merely travel. Without small commands to delay, twice
    /// as much counts as travelling, so that a transfer reaches its full rate sooner.
    fn bulk_in_progress(&self) -> Duration {
        let round_trips = if self.is_shared() { 1 } else { REPORT_ROUND_TRIPS };
        let travelling = self.pipeline.recent_bulk(round_trips, Instant::now());
        self.bulk.work_in_flight.saturating_sub(travelling)
    }

    fn is_shared(&self) -> bool {
        self.shared_until.is_some_and(|until| Instant::now() < until)
    }

    fn class(&mut self, class: Class) -> &mut ClassQueue<T> {
        match class {
            Class::Small => &mut self.small,
            Class::Bulk => &mut self.bulk,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: Duration = Duration::from_micros(20);
    const BULK: Duration = Duration::from_millis(4);

    fn queue_of(commands: &[Duration]) -> CommandQueue<usize> {
        let mut queue = CommandQueue::new(10_000, Pipeline::new(Instant::now()), |_| false);
        for (number, work) in commands.iter().enumerate() {
            queue.push(Flow::new("t", 1), *work, number).unwrap();
        }
        queue
    }

    /// The entries that may be proposed before any entry completes.
    fn entries(queue: &mut CommandQueue<usize>, pressure: Pressure) -> Vec<Vec<usize>> {
        let next = || queue.next_class(pressure).map(|class| queue.take_entry(class).0);
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn small_commands_overtake_the_bulk_of_their_own_flow() {
        let mut queue = queue_of(&[BULK, BULK, SMALL, BULK, SMALL]);
        assert_eq!(entries(&mut queue, Pressure::default()), [vec![2, 4], vec![0, 1], vec![3]]);
        assert!(queue.is_empty());
    }

    #[test]
    fn a_command_can_end_its_entry() {
        let mut queue = CommandQueue { ends_entry: |number| *number < 2, ..queue_of(&[SMALL; 4]) };
        assert_eq!(entries(&mut queue, Pressure::default()), [vec![0], vec![1], vec![2, 3]]);
    }

    #[test]
    fn a_busy_group_holds_small_commands_for_a_limited_time() {
        let mut queue = queue_of(&[]);
        let add = |queue: &mut CommandQueue<usize>, work, count| {
            (0..count).for_each(|number| queue.push(Flow::new("t", 1), work, number).unwrap());
            entries(queue, Pressure::default()).concat().len()
        };
        assert_eq!([2, 1, 1].map(|count| add(&mut queue, SMALL, count)), [2, 1, 0]);
        assert!(queue.held_until().is_some_and(|end| end <= Instant::now() + HOLD_TIME_MAX));
        queue.end_hold();
        assert_eq!((add(&mut queue, SMALL, 0), queue.held_until()), (1, None));

        let mut queue = queue_of(&[SMALL; 3]);
        let (_, cost) = queue.take_entry(Class::Small);
        assert_eq!(add(&mut queue, SMALL, 5), 0);
        queue.complete(cost);
        assert_eq!(add(&mut queue, SMALL, 0), 5);
        assert_eq!([63, 1, 1].map(|count| add(&mut queue, SMALL, count)), [0, 64, 0]);
        queue.push(Flow::new("t", 1), BULK, 9).unwrap();
        assert_eq!(entries(&mut queue, Pressure::default()), [[0], [9]]);
    }

    /// A queue whose entry of this size and duration was just applied, and the time of that.
    fn queue_after_entry(commands: usize, took: Duration) -> (CommandQueue<usize>, Instant) {
        let mut queue = queue_of(&vec![SMALL; commands]);
        let (_, cost) = queue.take_entry(Class::Small);
        queue.push(Flow::new("t", 1), SMALL, 0).unwrap();
        queue.complete(cost);
        queue.extend_hold(cost, cost.proposed + took);
        (queue, cost.proposed + took)
    }

    #[test]
    fn the_hold_ends_when_as_many_commands_have_arrived_as_were_answered() {
        let (mut queue, _) = queue_after_entry(4, SLOW_ENTRY_MIN);
        let add = |number| {
            queue.push(Flow::new("other", 1), SMALL, number).unwrap();
            entries(&mut queue, Pressure::default()).concat().len()
        };
        assert_eq!([1, 2, 3, 4].map(add), [0, 0, 0, 5]);
    }

    #[test]
    fn the_hold_is_extended_briefly_and_only_after_busy_and_slow_entries() {
        let wait = |(commands, took_ms)| {
            let (queue, now) = queue_after_entry(commands, Duration::from_millis(took_ms));
            queue.held_until().map(|end| end - now)
        };
        let expected = [Some(Duration::from_millis(3)), Some(EXTENSION_MAX), None, None];
        assert_eq!([(8, 6), (8, 500), (8, 1), (2, 5)].map(wait), expected);

        let (mut queue, _) = queue_after_entry(8, SLOW_ENTRY_MIN);
        queue.end_hold();
        assert_eq!(entries(&mut queue, Pressure::default()), [[0]]);
        queue.push(Flow::new("t", 1), SMALL, 1).unwrap();
        assert_eq!(entries(&mut queue, Pressure::default()), [[1]], "the load has ended");
    }

    #[test]
    fn small_commands_are_held_only_if_they_do_most_work() {
        for (clients, is_held) in [(10, false), (250, true)] {
            let mut queue = queue_of(&[vec![BULK], vec![SMALL; clients]].concat());
            let [_, cost] = [Class::Bulk, Class::Small].map(|class| queue.take_entry(class).1);
            queue.complete(cost);
            queue.extend_hold(cost, cost.proposed + SLOW_ENTRY_MIN);
            queue.push(Flow::new("t", 1), SMALL, 0).unwrap();
            assert_eq!(queue.held_until().is_some(), is_held, "{clients}");
        }
    }

    #[test]
    fn a_quiet_flow_does_not_wait_for_the_batch_of_a_loud_one() {
        for (commands, is_held) in [(BUSY_COMMANDS, true), (COMMANDS_PER_RELEASE as usize, false)] {
            let mut queue = queue_of(&vec![SMALL; commands]);
            (0..commands).for_each(|_| queue.release_if_quiet(Flow::new("t", 1)));
            queue.take_entry(Class::Small);
            queue.release_if_quiet(Flow::new("quiet", 1));
            queue.push(Flow::new("quiet", 1), SMALL, 0).unwrap();
            assert_eq!(queue.held_until().is_some(), is_held, "{commands}");
        }
    }

    #[test]
    fn little_bulk_work_is_in_flight_while_small_commands_arrive() {
        assert_eq!(entries(&mut queue_of(&[BULK; 20]), Pressure::default()).concat().len(), 8);
        let mut queue = queue_of(&[BULK; 20]);
        queue.expect_small(Instant::now());
        let (first, cost) = queue.take_entry(Class::Bulk);
        assert_eq!((first.len(), queue.next_class(Pressure::default())), (2, None));
        queue.complete(cost);
        assert_eq!(entries(&mut queue, Pressure::default()), [[2, 3]]);
    }

    #[test]
    fn bulk_work_in_flight_to_a_distant_majority_grows_by_what_has_arrived() {
        for (is_shared, expected) in [(true, [2, 4, 8]), (false, [8, 16, 32])] {
            let mut queue = queue_of(&[BULK; 100]);
            // So long that all entries of the test are applied within it.
            queue.pipeline.set_round_trip(Duration::from_hours(1));
            if is_shared {
                queue.shared_until = Some(Instant::now() + Duration::from_hours(1));
            }
            let commands = expected.map(|_| {
                let next = || queue.next_class(Pressure::default()).map(|it| queue.take_entry(it));
                let flight: Vec<_> = std::iter::from_fn(next).collect();
                for (_, cost) in &flight {
                    queue.complete(*cost);
                    queue.pipeline.record(0, *cost, Instant::now());
                }
                flight.iter().map(|(commands, _)| commands.len()).sum::<usize>()
            });
            assert_eq!(commands, expected);
        }
    }

    #[test]
    fn pressure_stops_bulk_commands_before_small_ones() {
        let proposed = |backlog, is_stall_near| {
            entries(&mut queue_of(&[BULK, SMALL]), Pressure { backlog, is_stall_near }).concat()
        };
        assert_eq!(proposed(BULK_BACKLOG_MAX / 2, false), [1, 0]);
        assert_eq!(proposed(Duration::ZERO, true), [1]);
        assert_eq!(proposed(BULK_BACKLOG_MAX, false), [1]);
        assert!(proposed(SMALL_BACKLOG_MAX, false).is_empty());
    }

    #[test]
    fn small_commands_do_not_starve_bulk_ones() {
        let mut queue = queue_of(&[[BULK; 100], [SMALL_WORK_MAX; 100]].concat());
        let pressure = Pressure { backlog: BULK_BACKLOG_MAX * 2, is_stall_near: true };
        let mut classes = Vec::new();
        while let Some(class) = queue.next_class(pressure) {
            let (_, cost) = queue.take_entry(class);
            queue.complete(cost);
            classes.push(class);
        }
        let (small, bulk) = (Class::Small, Class::Bulk);
        assert_eq!(classes, [small, bulk, small, bulk, small, bulk, small]);
    }

    #[test]
    fn entries_stay_within_their_limits() {
        let mut queue = CommandQueue::new(10_000, Pipeline::new(Instant::now()), |_| false);
        let mut left = 0;
        for work in [10, 56, 260, 7_800, 8_200].map(Duration::from_micros) {
            for number in 0..1_000 {
                let flow = Flow::new(&(number % 7).to_string(), 1);
                queue.push(flow, work, work).unwrap();
            }
            left += 1_000;
        }
        while let Some(class) = queue.next_class(Pressure::default()) {
            let (entry, cost) = queue.take_entry(class);
            let before_last: Duration = entry.iter().rev().skip(1).sum();
            assert!(entry.len() <= COMMANDS_MAX && before_last < ENTRY_WORK_TARGET);
            left -= entry.len();
            queue.complete(cost);
        }
        assert_eq!(left, 0);
    }
}
