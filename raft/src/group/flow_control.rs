//! Slows a leader down to the pace at which a majority applies its entries, so that the next
//! leader has little to apply before it serves.
//!
//! Followers report their applied index in each reply. The *backlog* of a follower is the
//! estimated work of the entries that the leader has applied and the follower has not. The leader
//! proposes only while the backlog of a majority is below a limit.
//!
//! A follower outside of that majority may fall far behind, and later be needed for a majority. The
//! group must not have to wait then until this follower has applied its whole log. So its backlog
//! counts only up to the limit, and for each entry that it applies, the leader may propose a
//! quarter of that entry's work. While a majority makes progress without such a follower, the
//! follower gets no further entries until it has applied some of those that it has. Bulk
//! writes slow down for a limited time, so that it can [recover](super::recovery).

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_proto::ReplicaId;
use ranch_proto::schema::ApplyProgress;
use rustc_hash::FxHashMap;

use super::command_queue::Class;
use super::recovery::Recovery;

/// Backlog from which bulk commands wait: 4 MiB, or 6,400 operations.
pub(super) const BULK_BACKLOG_MAX: Duration = Duration::from_millis(64);
/// Backlog from which small commands wait, too. Bulk commands alone cannot reach it.
pub(super) const SMALL_BACKLOG_MAX: Duration = Duration::from_millis(320);
/// Backlog up to which bulk entries count. A distant leader learns late that it must stop them.
const BULK_COUNTED_MAX: Duration = Duration::from_millis(192);
/// Work that a follower beyond the limit must apply for each unit that the leader proposes. Even
/// if several such followers take turns in the majority, all of them catch up.
const CATCH_UP_FACTOR: u32 = 4;
/// Number of committed but unapplied entries at which a follower gets no further entries.
const UNAPPLIED_MAX: u64 = 4_096;
/// Time without an applied entry after which the group no longer relies on a follower.
const PROGRESS_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of entries whose work is remembered.
const ENTRIES_MAX: usize = 1_024;
/// Assumed work of an entry that is not remembered.
const UNKNOWN_WORK: Duration = Duration::from_millis(1);

/// The backlogs of a group's followers. A replica shares them with its network.
#[derive(Debug, Default)]
pub struct Backlogs(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    entries: Entries,
    followers: FxHashMap<ReplicaId, Follower>,
    /// The voters other than the leader; empty during a membership change.
    voters: Vec<ReplicaId>,
}

#[derive(Debug, Default)]
struct Follower {
    /// The applied index that the follower reported last.
    applied: Option<u64>,
    reported: Option<Instant>,
    /// When that index last grew.
    progressed: Option<Instant>,
    /// Committed entries in its log that it has not applied.
    unapplied: u64,
    backlog: Duration,
    recovery: Recovery,
}

/// The work of the latest entries.
#[derive(Debug, Default)]
struct Entries {
    /// The index of each entry, and the work of all entries before it.
    starts: VecDeque<(u64, Duration)>,
    total: Duration,
}

impl Entries {
    fn last(&self) -> u64 {
        self.starts.back().map_or(0, |(index, _)| *index)
    }

    /// The work of all entries after an index.
    fn after(&self, index: u64) -> Duration {
        let next = self.starts.partition_point(|(entry, _)| *entry <= index);
        let Some((first, start)) = self.starts.get(next) else { return Duration::ZERO };
        let unknown = if next == 0 { first - index - 1 } else { 0 };
        self.total.saturating_sub(*start) + UNKNOWN_WORK * unknown.try_into().unwrap_or(u32::MAX)
    }
}

impl Backlogs {
    /// Records what a follower reports.
    pub fn record_progress(&self, from: ReplicaId, progress: ApplyProgress, now: Instant) {
        let ApplyProgress { applied, unapplied } = progress;
        let State { entries, followers, .. } = &mut *self.0.lock();
        let follower = followers.entry(from).or_default();
        // A restarted follower applies entries again, and a reply may overtake an earlier one.
        let before = follower.applied.replace(applied).unwrap_or(applied);
        if applied > before {
            follower.progressed = Some(now);
            follower.recovery.record_progress(applied, entries.last(), now);
        }
        (follower.unapplied, follower.reported) = (unapplied, Some(now));
        let left = entries.after(applied);
        let progress = entries.after(before).saturating_sub(left);
        follower.backlog = follower.backlog.saturating_sub(progress / CATCH_UP_FACTOR).min(left);
    }

    /// Records that a follower works on a snapshot.
    pub fn record_snapshot_progress(&self, to: ReplicaId, now: Instant) {
        let State { entries, followers, .. } = &mut *self.0.lock();
        let Follower { applied, recovery, .. } = followers.entry(to).or_default();
        recovery.record_snapshot(applied.unwrap_or(0), entries.last(), now);
    }

    /// Records that a follower is disconnected.
    pub fn record_absence(&self, id: ReplicaId) {
        if let Some(follower) = self.0.lock().followers.get_mut(&id) {
            follower.recovery.record_absence();
        }
    }

    /// The factor by which bulk writes must slow down, if any follower recovers.
    pub fn slowdown(&self, now: Instant) -> Option<u32> {
        self.0.lock().followers.values().filter_map(|it| it.recovery.slowdown(now)).max()
    }

    /// Whether bulk writes slow down for this follower.
    pub(super) fn is_recovering(&self, id: ReplicaId, now: Instant) -> bool {
        self.0.lock().followers.get(&id).is_some_and(|it| it.recovery.slowdown(now).is_some())
    }

    /// The applied index of a follower, unless its last report arrived before `since`.
    pub(super) fn applied_since(&self, id: ReplicaId, since: Instant) -> Option<u64> {
        self.0.lock().followers.get(&id).filter(|it| it.reported > Some(since))?.applied
    }

    /// Whether a follower must get no further entries for now, because it has many to apply and a
    /// majority makes progress without it.
    pub fn is_full(&self, id: ReplicaId, now: Instant) -> bool {
        let State { followers, voters, .. } = &*self.0.lock();
        let keeps_pace = |voter: &&Follower| {
            voter.unapplied < UNAPPLIED_MAX
                && voter.progressed.is_some_and(|at| now - at < PROGRESS_TIMEOUT)
        };
        let others = voters.iter().filter_map(|voter| followers.get(voter)).filter(keeps_pace);
        // Ignores old reports: only replies renew a report, and the replies to heartbeats may all
        // arrive too late.
        let has_many = |follower: &Follower| {
            follower.unapplied >= UNAPPLIED_MAX
                && follower.reported.is_some_and(|at| now - at < PROGRESS_TIMEOUT * 2)
        };
        followers.get(&id).is_some_and(has_many)
            && others.count() >= voters.len().div_ceil(2).max(1)
    }

    /// Records an entry that this leader has applied, as soon as followers can have reported it.
    pub(super) fn record_entry(&self, index: u64, class: Class, work: Duration) {
        // A single entry must not stop small commands.
        let work = work.min(BULK_BACKLOG_MAX);
        let State { entries, followers, .. } = &mut *self.0.lock();
        if entries.starts.len() == ENTRIES_MAX {
            entries.starts.pop_front();
        }
        // Results of entries may arrive out of order.
        let index = index.max(entries.last());
        entries.starts.push_back((index, entries.total));
        entries.total += work;
        let limit = if class == Class::Bulk { BULK_COUNTED_MAX } else { SMALL_BACKLOG_MAX };
        for follower in followers.values_mut().filter(|follower| follower.applied < Some(index)) {
            follower.backlog = limit.min(follower.backlog + work).max(follower.backlog);
        }
    }

    /// The smallest backlog that a majority of each set of voters does not exceed.
    pub(super) fn of_majority(&self, leader: ReplicaId, voters: &[BTreeSet<u64>]) -> Duration {
        let State { followers, voters: others, .. } = &mut *self.0.lock();
        others.clear();
        if let [voters] = voters {
            others.extend(voters.iter().map(|id| ReplicaId(*id)).filter(|id| *id != leader));
        }
        let of_sets = voters.iter().filter_map(|voters| {
            let backlog = |id: &u64| match ReplicaId(*id) {
                id if id == leader => Duration::ZERO,
                id => followers.entry(id).or_default().backlog,
            };
            let mut backlogs: Vec<_> = voters.iter().map(backlog).collect();
            backlogs.sort_unstable();
            backlogs.get(voters.len() / 2).copied()
        });
        of_sets.max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORK: Duration = Duration::from_millis(4);

    /// Replica 1 leads, and proposes bulk entries whenever it may.
    #[derive(Default)]
    struct Group {
        backlogs: Backlogs,
        last: u64,
        applied: [u64; 2],
    }

    impl Group {
        fn backlog(&self) -> Duration {
            self.backlogs.of_majority(ReplicaId(1), &[[1, 2, 3].into()])
        }

        /// In each step the leader proposes up to ten entries, and the followers apply these
        /// numbers of entries. Returns the number of proposed entries.
        fn run(&mut self, steps: u32, paces: [u64; 2]) -> u64 {
            let first = self.last;
            for _ in 0..steps {
                for _ in 0..10 {
                    if self.backlog() < BULK_BACKLOG_MAX {
                        self.last += 1;
                        self.backlogs.record_entry(self.last, Class::Bulk, WORK);
                    }
                }
                for ((id, applied), pace) in (2..).zip(&mut self.applied).zip(paces) {
                    *applied = self.last.min(*applied + pace);
                    let progress =
                        ApplyProgress { applied: *applied, unapplied: self.last - *applied };
                    self.backlogs.record_progress(ReplicaId(id), progress, Instant::now());
                }
            }
            self.last - first
        }
    }

    #[test]
    fn a_leader_keeps_the_pace_of_a_majority() {
        assert_eq!(Group::default().run(1_000, [10, 0]), 10_000, "one follower is enough");
        for paces in [[2, 2], [1, 2], [2, 0]] {
            let mut group = Group::default();
            let proposed = group.run(1_000, paces);
            assert!((2_000..=2_016).contains(&proposed), "{paces:?}: {proposed}");
        }
        assert_eq!(Group::default().run(1_000, [0, 0]), 16);
    }

    #[test]
    fn a_follower_that_is_far_behind_catches_up_while_the_group_continues() {
        let mut group = Group::default();
        group.run(100, [10, 1]);
        assert_eq!(group.last - group.applied[1], 900);
        let proposed = group.run(100, [0, 8]);
        assert!((100..=220).contains(&proposed), "{proposed} entries without the fast follower");
        group.run(100, [0, 8]);
        assert!(group.last - group.applied[1] <= 16);
    }

    #[test]
    fn a_slow_follower_gets_no_entries_unless_a_majority_needs_it() {
        let mut group = Group::default();
        group.run(400, [10, 0]);
        assert!(!group.backlogs.is_full(ReplicaId(3), Instant::now()));
        group.run(10, [10, 0]);
        let now = group.backlogs.0.lock().followers[&ReplicaId(2)].progressed.unwrap();
        assert!(group.backlogs.is_full(ReplicaId(3), now));
        assert!(!group.backlogs.is_full(ReplicaId(2), now));
        assert!(!group.backlogs.is_full(ReplicaId(3), now + PROGRESS_TIMEOUT));
    }

    #[test]
    fn bulk_entries_stop_only_bulk_commands() {
        let group = Group::default();
        assert_eq!(group.backlog(), Duration::ZERO);
        for index in 1..=10 {
            group.backlogs.record_entry(index, Class::Bulk, Duration::from_secs(2));
            assert!((BULK_BACKLOG_MAX..SMALL_BACKLOG_MAX).contains(&group.backlog()));
        }
    }

    #[test]
    fn each_set_of_a_joint_configuration_needs_a_majority() {
        let mut group = Group::default();
        let joint = [[1, 2, 3].into(), [1, 3, 4].into()];
        assert_eq!(group.backlogs.of_majority(ReplicaId(1), &joint), Duration::ZERO);
        group.run(1, [10, 0]);
        assert_eq!(group.backlog(), Duration::ZERO);
        assert_eq!(group.backlogs.of_majority(ReplicaId(1), &joint), WORK * 10);
    }
}
