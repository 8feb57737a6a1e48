//! Follows the members that are behind in the groups that this node leads: how much they lack, and
//! whether they are gaining. Both the status and the promotion of learners use this judgement.
//!
//! "Behind" is measured in time. A count of entries would miss a quiet shard's replica, which can
//! lack days of writes in a few hundred entries. A node's replicas share its link and its disk, so
//! none of them is stuck while another one gains.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_proto::schema::{CatchUp, GroupStatus, ReplicaProgress};
use ranch_proto::{GroupId, ReplicaId};
use ranch_raft::log::LogStore;

use super::snapshot::SnapshotSender;
use crate::cluster::Cluster;
use crate::gossip::disk_admission::DiskAdmission;
use crate::gossip::lagging_nodes::LaggingNodes;
use crate::replicas::groups::Groups;
use crate::tasks::{Outcome, Task};

/// Time between two samples.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// A member is behind if it lacks an entry that the leader had this many samples ago.
const BEHIND_SAMPLES: usize = 5;
/// Number of samples over which a member must gain. Progress shows only after a whole append of
/// 1 MiB, which takes over 20 s if several leaders share a slow link.
const WINDOW_SAMPLES: usize = 60;
/// Time for which a slow member must hold up a change of voters to be reported.
const TOO_SLOW_MIN: Duration = Duration::from_secs(20);
/// Age in milliseconds from which a snapshot transfer counts as progress. It may send nothing while
/// it compares or installs rows, and its own timeouts end it if it hangs.
const TRANSFER_MS_MIN: u64 = 5_000;
/// A member with a full disk gets a snapshot when its shard has shrunk by `1 / SHRUNK_PART`.
const SHRUNK_PART: u64 = 16;

/// A group and a replica.
type MemberKey = (u32, u64);

/// The recent history of each member that lacks entries.
#[derive(Default)]
pub(crate) struct CatchUps(Mutex<BTreeMap<MemberKey, History>>);

#[derive(Default)]
struct History {
    samples: VecDeque<Sample>,
    /// The shard's largest size since the member fell behind.
    shard_bytes_max: u64,
    /// Since when a change of voters has waited only because this member is slow.
    too_slow_since: Option<Instant>,
}

#[derive(Clone, Copy, Default)]
struct Sample {
    /// The leader's last entry.
    last: u64,
    /// Number of entries that the member lacks.
    lag: u64,
    left_bytes: Option<u64>,
    missing_bytes: u64,
    is_connected: bool,
    /// The member receives a snapshot, or waits for its turn at the leader or on its node's link.
    is_served: bool,
}

impl Sample {
    const fn matched(&self) -> u64 {
        self.last - self.lag
    }
}

impl CatchUps {
    /// The members that are behind, given the leader's current status.
    pub(crate) fn of(&self, leader: &GroupStatus) -> Vec<CatchUp> {
        let histories = self.0.lock();
        let report = |it: &ReplicaProgress| histories.get(&(leader.group, it.replica))?.report(it);
        leader.progress.iter().filter_map(report).collect()
    }

    /// Whether a member is behind by only a few seconds.
    pub(crate) fn keeps_pace(&self, group: GroupId, replica: u64) -> bool {
        self.0.lock().get(&(group.0, replica)).is_some_and(History::keeps_pace)
    }

    /// Records which members of a group hold up its change of voters.
    pub(crate) fn set_too_slow(&self, group: GroupId, replicas: &BTreeSet<u64>) {
        let mut histories = self.0.lock();
        for ((_, replica), history) in histories.range_mut((group.0, 0)..=(group.0, u64::MAX)) {
            let since = history.too_slow_since.unwrap_or_else(Instant::now);
            history.too_slow_since = replicas.contains(replica).then_some(since);
        }
    }
}

/// Adds a round of samples, and forgets the members that lack nothing or have no sample.
fn record(histories: &mut BTreeMap<MemberKey, History>, mut samples: BTreeMap<MemberKey, Sample>) {
    let node = |(_, replica): &MemberKey| ReplicaId(*replica).node();
    let gaining_nodes: BTreeSet<_> = samples
        .iter()
        .filter(|(key, now)| histories.get(*key).is_some_and(|history| history.gains_with(now)))
        .map(|(key, _)| node(key))
        .collect();
    samples.retain(|_, sample| sample.lag > 0);
    histories.retain(|key, _| samples.contains_key(key));
    for (key, mut sample) in samples {
        sample.is_served |= gaining_nodes.contains(&node(&key));
        histories.entry(key).or_default().add(sample);
    }
}

/// Samples all members that lack entries, and forgets the others. A node counts as lagging if it
/// lacks an entry of the previous sample.
pub(crate) struct TrackCatchUps {
    pub(crate) catch_ups: Arc<CatchUps>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) log: LogStore,
    pub(crate) snapshots: Arc<SnapshotSender>,
    pub(crate) admission: Arc<DiskAdmission>,
    pub(crate) lagging_nodes: Arc<LaggingNodes>,
}

impl Task for TrackCatchUps {
    async fn run(&mut self) -> Outcome {
        let mut led = Vec::new();
        for core in self.groups.led_cores() {
            let sending = self.snapshots.transfers(core.group());
            led.push(GroupStatus { sending, ..core.status() });
        }
        let is_sending = led.iter().flat_map(|it| &it.sending).any(|it| it.missing_bytes == 0);
        let mut histories = self.catch_ups.0.lock();
        let (mut samples, mut lagging) = (BTreeMap::new(), BTreeSet::new());
        for leader in &led {
            for member in leader.progress.iter().filter(|it| it.replica != leader.replica) {
                let key = (leader.group, member.replica);
                if let Some(history) = histories.get_mut(&key) {
                    if history.samples.back().is_some_and(|it| member.matched < it.last) {
                        lagging.insert(ReplicaId(member.replica).node().0);
                    }
                    self.relieve_full_disk(leader, member, history);
                } else if member.matched >= leader.last_index {
                    continue;
                }
                samples.insert(key, self.sample(leader, member, is_sending));
            }
        }
        record(&mut histories, samples);
        self.lagging_nodes.set(self.cluster.node, lagging.into_iter().collect());
        Ok(())
    }
}

impl TrackCatchUps {
    fn sample(&self, leader: &GroupStatus, member: &ReplicaProgress, is_sending: bool) -> Sample {
        let transfer = leader.sending.iter().find(|transfer| transfer.to == member.replica);
        let is_connected = self.cluster.is_connected(ReplicaId(member.replica).node());
        let (left_bytes, is_served) = match transfer {
            Some(it) => (it.left_bytes, it.missing_bytes == 0 && it.elapsed_ms >= TRANSFER_MS_MIN),
            None if member.matched < leader.purged => (None, is_connected && is_sending),
            None => (Some(self.log.bytes_after(GroupId(leader.group), member.matched)), false),
        };
        Sample {
            last: leader.last_index,
            lag: leader.last_index.saturating_sub(member.matched),
            left_bytes,
            missing_bytes: transfer.map_or(0, |transfer| transfer.missing_bytes),
            is_connected,
            is_served,
        }
    }

    /// A member with a full disk refuses entries, so it never reaches the deletions that would free
    /// its disk. Purging the log gets it a snapshot, which skips what was written and deleted
    /// meanwhile. A leader may have missed the shrinking, so a member that has stood still for the
    /// whole window gets one, too.
    fn relieve_full_disk(
        &self,
        leader: &GroupStatus,
        member: &ReplicaProgress,
        history: &mut History,
    ) {
        let group = GroupId(leader.group);
        let bytes = self.groups.stored_bytes(group);
        history.shard_bytes_max = history.shard_bytes_max.max(bytes);
        let has_shrunk = history.shard_bytes_max - bytes > history.shard_bytes_max / SHRUNK_PART;
        let oldest = history.samples.iter().nth_back(WINDOW_SAMPLES);
        if (has_shrunk || oldest.is_some_and(|then| then.matched() == member.matched))
            && history.is_behind(member.matched)
            && self.admission.is_full(ReplicaId(member.replica).node())
        {
            self.snapshots.retention(group).erase_up_to(member.matched + 1);
        }
    }
}

impl History {
    fn add(&mut self, sample: Sample) {
        if self.samples.len() > WINDOW_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }

    /// Whether a member with the entries up to `matched` is behind.
    fn is_behind(&self, matched: u64) -> bool {
        self.samples.iter().nth_back(BEHIND_SAMPLES).is_some_and(|then| matched < then.last)
    }

    /// Unlike [`Self::is_behind`], this gives a new member no benefit of the doubt.
    fn keeps_pace(&self) -> bool {
        let mut recent = self.samples.iter().rev().take(BEHIND_SAMPLES + 1);
        let now = self.samples.back().filter(|now| now.is_connected);
        now.is_some_and(|now| recent.any(|then| now.matched() >= then.last))
    }

    /// Whether the next sample shows progress on a backlog that is older than all samples. A member
    /// that only hovers some seconds behind must not hide a stuck one.
    fn gains_with(&self, next: &Sample) -> bool {
        let ends = self.samples.front().zip(self.samples.back());
        ends.is_some_and(|(then, now)| self.is_behind(now.matched()) && now.matched() < then.last)
            && (next.is_served || self.samples.iter().all(|then| next.lag < then.lag))
    }

    /// `None` unless the member is behind, or too slow to vote.
    fn report(&self, member: &ReplicaProgress) -> Option<CatchUp> {
        let now = self.samples.back()?;
        let too_slow = self.too_slow_since.is_some_and(|since| since.elapsed() >= TOO_SLOW_MIN);
        if !too_slow && !self.is_behind(member.matched) {
            return None;
        }
        // A member that has just returned is judged only by the time since then.
        let recent = self.samples.iter().rev().take_while(|it| it.is_connected == now.is_connected);
        let known =
            (0_u64..).zip(recent.clone()).filter_map(|(age, it)| Some((age, it.left_bytes?)));
        let remaining_s = known.last().zip(now.left_bytes).and_then(|((age, before), left)| {
            (left * age * INTERVAL.as_secs()).checked_div(before.saturating_sub(left))
        });
        let is_gaining = remaining_s.is_some()
            || recent.clone().any(|it| it.is_served)
            || recent.clone().nth(WINDOW_SAMPLES).is_none_or(|then| now.lag < then.lag);
        Some(CatchUp {
            replica: member.replica,
            left_bytes: now.left_bytes,
            remaining_s: remaining_s.filter(|_| !too_slow),
            stuck: !is_gaining || too_slow || now.missing_bytes > 0,
            missing_bytes: now.missing_bytes,
            too_slow,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A connected member that lacks entries of 1,000 bytes each.
    fn lacking(last: u64, lag: u64) -> Sample {
        Sample { last, lag, left_bytes: Some(lag * 1_000), is_connected: true, ..Sample::default() }
    }

    /// Whether the member is stuck after a minute, and its remaining seconds.
    fn after_a_minute(at: impl Fn(u64) -> Sample) -> Option<(bool, Option<u64>)> {
        let mut history = History::default();
        (0..=60).for_each(|second| history.add(at(second)));
        let member = ReplicaProgress { replica: 1, matched: at(60).last - at(60).lag };
        history.report(&member).map(|it| (it.stuck, it.remaining_s))
    }

    #[test]
    fn a_member_is_behind_by_time_and_stuck_unless_it_gains() {
        assert_eq!(after_a_minute(|s| lacking(9_000 * (s + 1), 9_000)), None, "a second behind");
        assert_eq!(after_a_minute(|_| lacking(50, 1)), Some((true, None)), "one old entry");
        assert_eq!(after_a_minute(|s| lacking(900, 900 - s * 10)), Some((false, Some(30))));
        assert_eq!(after_a_minute(|s| lacking(s * 10, s * 5)), Some((true, None)), "too slow");
    }

    #[test]
    fn a_member_waits_for_its_turn_while_its_node_gains_in_another_group() {
        let member = ReplicaProgress { replica: 1, matched: 41 };
        let is_stuck_beside = |replica, other: fn(u64) -> Sample| {
            let mut histories = BTreeMap::new();
            for s in 0..=120 {
                record(&mut histories, [((1, 1), lacking(50, 9)), ((2, replica), other(s))].into());
            }
            histories[&(1, 1)].report(&member).unwrap().stuck
        };
        assert!(!is_stuck_beside(1, |s| lacking(900, 900 - s)));
        assert!(!is_stuck_beside(1, |s| lacking(9, if s < 110 { 9 } else { 0 })), "one append");
        assert!(is_stuck_beside(1, |s| lacking(9, if s < 30 { 9 } else { 0 })), "long ago");
        assert!(is_stuck_beside(1, |s| lacking(9 * (s + 20), 60 + s % 7 * 9)), "it hovers");
        assert!(is_stuck_beside(u64::MAX, |s| lacking(900, 900 - s)), "another node");
    }

    #[test]
    fn a_return_and_a_snapshot_get_time_unless_space_is_missing() {
        let returned = |s| Sample { is_connected: s > 50, ..lacking(50, 9) };
        assert_eq!(after_a_minute(returned), Some((false, None)));
        let served = Sample { is_served: true, ..lacking(50, 9) };
        assert_eq!(after_a_minute(|_| served), Some((false, None)));
        let refused = |s| Sample { missing_bytes: 7, ..returned(s) };
        assert_eq!(after_a_minute(refused), Some((true, None)));
    }
}
