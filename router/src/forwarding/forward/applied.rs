//! The newest applied index of each shard that this router has seen.
//!
//! A shard remembers only recent request ids, and refuses a command that is so old that its id may
//! have been forgotten. So each command carries the applied index that was known when it was first
//! sent. Any applied index is correct; the newest one allows retries for the longest time.
//! The indexes also show which replicas are too far behind for stale reads, and that a shard's
//! leader works.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use ranch_proto::{GroupId, NodeId};

/// After this time without a reply from a shard, the router asks it for its index. Shards remember
/// request ids for longer than this, unless they receive very many commands.
const AGE_MAX: Duration = Duration::from_secs(20);
/// Replies within this time after another one are ignored, to avoid contention for the lock.
const UPDATE_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Time after which every healthy replica has applied an entry that one replica has applied.
const LAG_MAX: Duration = Duration::from_secs(2);

/// What is known of each group.
#[derive(Debug, Default)]
pub(super) struct AppliedIndexes {
    groups: RwLock<Vec<Option<Known>>>,
    /// All requests that wait for a leader share its probes.
    probes: RwLock<BTreeMap<(GroupId, NodeId), Probes>>,
}

#[derive(Debug, Default)]
struct Probes {
    /// When the last one began.
    began: Option<Instant>,
    /// When the node last answered one as the leader.
    confirmed: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Known {
    newest: u64,
    /// When the last reply was recorded.
    heard: Instant,
    /// When `newest` last grew.
    advanced: Option<Instant>,
    /// An index that was known at least [`LAG_MAX`] ago.
    due: u64,
    /// The index that becomes due next, and since when it is known.
    next_due: (u64, Instant),
}

impl AppliedIndexes {
    /// The newest known index, which may be slightly outdated. `None` if no reply has arrived for a
    /// while.
    pub(super) fn get(&self, group: GroupId) -> Option<u64> {
        self.known(group).filter(|known| known.heard.elapsed() < AGE_MAX).map(|known| known.newest)
    }

    /// Whether a replica that has applied `index` lacks entries that have been known for a while.
    pub(super) fn is_behind(&self, group: GroupId, index: u64) -> bool {
        self.known(group).is_some_and(|known| index < known.due)
    }

    /// Whether a reply within this time has shown new entries, or a probe that `node` leads.
    pub(super) fn has_led_within(&self, group: GroupId, node: NodeId, time: Duration) -> bool {
        let advanced = self.known(group).and_then(|known| known.advanced);
        let confirmed = self.probes.read().get(&(group, node)).and_then(|it| it.confirmed);
        advanced.max(confirmed).is_some_and(|at| at.elapsed() < time)
    }

    /// Records that a probe begins. Returns `false` if another one has begun within the `interval`.
    pub(super) fn begin_probe(&self, group: GroupId, node: NodeId, interval: Duration) -> bool {
        let mut probes = self.probes.write();
        let began = &mut probes.entry((group, node)).or_default().began;
        let is_due = began.is_none_or(|at| at.elapsed() >= interval);
        if is_due {
            *began = Some(Instant::now());
        }
        is_due
    }

    /// Records that a node has answered a probe as the group's leader.
    pub(super) fn confirm_leader(&self, group: GroupId, node: NodeId) {
        self.probes.write().entry((group, node)).or_default().confirmed = Some(Instant::now());
    }

    /// Records a reply that reflects `index`.
    pub(super) fn learn(&self, group: GroupId, index: u64, now: Instant) {
        let age = |time| now.saturating_duration_since(time);
        if self.known(group).is_some_and(|known| age(known.heard) < UPDATE_INTERVAL_MIN) {
            return;
        }
        let (at, mut groups) = (group.0 as usize, self.groups.write());
        if groups.len() <= at {
            groups.resize(at + 1, None);
        }
        let first =
            Known { newest: index, heard: now, advanced: None, due: 0, next_due: (index, now) };
        let known = groups[at].get_or_insert(first);
        if index > known.newest {
            known.advanced = Some(now);
        }
        // An older index would be correct, too, but a stale read must not replace a newer one.
        (known.newest, known.heard) = (known.newest.max(index), now);
        if age(known.next_due.1) >= LAG_MAX {
            (known.due, known.next_due) = (known.next_due.0, (known.newest, now));
        }
    }

    fn known(&self, group: GroupId) -> Option<Known> {
        self.groups.read().get(group.0 as usize).copied().flatten()
    }

    /// Forgets a group whose log indexes may have restarted.
    pub(super) fn forget(&self, group: GroupId) {
        if let Some(known) = self.groups.write().get_mut(group.0 as usize) {
            *known = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_index_is_kept_until_the_group_is_forgotten() {
        let applied = AppliedIndexes::default();
        let group = GroupId(3);
        assert_eq!(applied.get(group), None);
        applied.learn(group, 7, Instant::now());
        applied.learn(group, 9, Instant::now());
        assert_eq!((applied.get(group), applied.get(GroupId(2))), (Some(7), None), "one at a time");
        applied.forget(group);
        applied.learn(group, 5, Instant::now());
        assert_eq!(applied.get(group), Some(5));
    }

    #[test]
    fn requests_share_the_probes_of_each_node() {
        let (applied, group, long) =
            (AppliedIndexes::default(), GroupId(3), Duration::from_hours(1));
        let begun = [1, 1, 2].map(|node| applied.begin_probe(group, NodeId(node), long));
        assert_eq!(begun, [true, false, true]);
        assert!(!applied.has_led_within(group, NodeId(1), long), "no probe is answered yet");
        applied.confirm_leader(group, NodeId(1));
        applied.confirm_leader(group, NodeId(2));
        assert!(applied.has_led_within(group, NodeId(1), long), "its rejections may still arrive");
    }

    #[test]
    fn a_replica_is_behind_if_it_lacks_an_index_for_some_seconds() {
        let (applied, group, start) = (AppliedIndexes::default(), GroupId(3), Instant::now());
        applied.learn(group, 7, start);
        applied.learn(group, 5, start + LAG_MAX / 2);
        assert!(!applied.is_behind(group, 5));
        applied.learn(group, 9, start + LAG_MAX);
        assert_eq!([5, 7].map(|index| applied.is_behind(group, index)), [true, false]);
        applied.learn(group, 7, start + LAG_MAX * 2);
        assert_eq!([7, 9].map(|index| applied.is_behind(group, index)), [true, false]);
    }
}
