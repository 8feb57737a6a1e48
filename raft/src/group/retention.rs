//! Decides how much of a group's log is kept although its effects are durable in the state.
//!
//! A leader keeps the entries that a member needs to catch up: all entries after the snapshot that
//! is being sent to it, however long that takes, and while the member receives entries, all entries
//! after its last entry. openraft does not do this. It purges entries after a snapshot that is
//! being sent, so that the member then needs another snapshot. And while a replication stream needs
//! one entry of a purge, it purges nothing at all. So openraft is asked to purge only entries that
//! no member needs.
//!
//! Within a smaller budget, all replicas also keep what an absent member lacks, because any of them
//! may lead when it returns. Followers learn that position from the leader. A replica that does not
//! know it, after a restart or an election, assumes that the whole log is needed.
//!
//! If a member needs more entries than there is space for, the leader stops serving it from the
//! log: its stream ends, the log is purged, and the member receives a snapshot. A member that fell
//! behind although it was connected is slow: more log would not let it catch up, so the leader
//! keeps no more entries for it during and after its snapshots than for any other member. That does
//! not apply while the leader slows its writes down for the member.
//!
//! Erasures and low disk space override what absent members need. See decision 002.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use openraft::RaftMetrics;
use parking_lot::Mutex;
use ranch_proto::limit::Limit;
use ranch_proto::{NodeId, ReplicaId};

use crate::types::TypeConfig;

/// Minimum number of entries to purge at once, because each purge is a write to the log.
const PURGE_ENTRIES_MIN: u64 = 256;
/// A connected member without progress for this long counts as absent.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// As [`SILENCE_MAX`], for a member that has just installed a snapshot, connected or not. Keeping
/// the log costs less than sending another snapshot.
const SILENCE_AFTER_SNAPSHOT_MAX: Duration = Duration::from_mins(1);

/// How much of a log to keep. Each index names the last entry to purge.
#[derive(Clone, Copy, Debug, Default)]
pub struct RetentionLimits {
    /// Number of entries to keep, whether or not a member needs them.
    pub entries: u64,
    /// Keep the entries after this index that an absent member lacks. With `None`, only `entries`
    /// are kept for it.
    pub hold_after: Option<u64>,
    /// Purge these entries when all members have them.
    pub purge_replicated: Option<u64>,
    /// Purge these entries even if a connected member lacks them, because a snapshot is cheaper. A
    /// member that has just installed a snapshot may lag further.
    pub purge_lagging: Option<u64>,
    /// Purge these entries in any case, because there is no disk space for them.
    pub purge_always: Option<u64>,
}

/// What the members of a group still need of this replica's log.
#[derive(Debug, Default)]
pub struct Retention {
    members: Mutex<BTreeMap<ReplicaId, Member>>,
    /// Index of the last entry that has been or is being purged.
    purged: AtomicU64,
    /// Index of the last entry that no member may hold back; 0 if there is none.
    to_erase: AtomicU64,
    retained_for_members: AtomicU64,
    /// See [`Self::needed_after`]. It starts at 0, so a restart purges nothing that is needed.
    needed_after: AtomicU64,
    /// See [`Self::served_after`].
    served_after: AtomicU64,
}

#[derive(Clone, Copy, Debug)]
struct Member {
    /// Index of the member's last entry, or of the last entry in the snapshot that is being sent to
    /// it.
    position: u64,
    /// When the member last made progress or had all entries.
    progressed: Instant,
    snapshot: SnapshotStatus,
    /// Whether the last purge kept entries for this member.
    is_served: bool,
    /// The member fell too far behind while it was connected, and has not caught up since.
    is_slow: bool,
}

/// Status of the last snapshot for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SnapshotStatus {
    /// The member needs no special treatment: it has received no snapshot, or has caught up since.
    None,
    Sending,
    Installed {
        /// Maximum number of entries by which the member may lag: twice the number that were
        /// written while the snapshot was sent. A member that lags more is not catching up. `None`
        /// until the next call of [`Retention::purge_index`].
        lag_max: Option<u64>,
    },
}

/// A snapshot that is being sent to a member. Dropping this without [`Self::installed`] means that
/// the transfer has failed.
#[derive(Debug)]
pub struct SnapshotTransfer {
    retention: Arc<Retention>,
    to: ReplicaId,
}

impl SnapshotTransfer {
    /// Reports that the member has installed the snapshot. It now needs the entries after it.
    pub fn installed(self) {
        self.retention.end_snapshot(self.to, SnapshotStatus::Installed { lag_max: None });
    }
}

impl Drop for SnapshotTransfer {
    fn drop(&mut self) {
        // This has no effect if `installed` has already ended the transfer.
        self.retention.end_snapshot(self.to, SnapshotStatus::None);
    }
}

impl Retention {
    /// Keeps the entries after `last` while a snapshot is sent. For openraft, `last` is the last
    /// entry in the snapshot.
    #[must_use]
    pub fn begin_snapshot(self: &Arc<Self>, to: ReplicaId, last: u64) -> SnapshotTransfer {
        let snapshot = SnapshotStatus::Sending;
        let mut members = self.members.lock();
        let is_slow = members.get(&to).is_some_and(|member| member.is_slow);
        members.insert(to, Member { snapshot, is_slow, ..Member::new(last, Instant::now()) });
        SnapshotTransfer { retention: Arc::clone(self), to }
    }

    fn end_snapshot(&self, to: ReplicaId, snapshot: SnapshotStatus) {
        let mut members = self.members.lock();
        if let Some(member) = members.get_mut(&to)
            && member.snapshot == SnapshotStatus::Sending
        {
            *member = Member { progressed: Instant::now(), snapshot, is_served: false, ..*member };
        }
    }

    /// Whether a member whose last entry is `matched` needs a snapshot, because entries after it
    /// have been or are being purged. Its replication stream must end.
    #[must_use]
    pub fn needs_snapshot(&self, matched: u64) -> bool {
        matched < self.purged.load(Relaxed)
    }

    /// Number of entries that are kept only because another member lacks them.
    #[must_use]
    pub fn retained_for_members(&self) -> u64 {
        self.retained_for_members.load(Relaxed)
    }

    /// The index after which some member lacks applied entries that the log can still supply.
    #[must_use]
    pub fn needed_after(&self) -> Option<u64> {
        Some(self.needed_after.load(Relaxed)).filter(|index| *index < u64::MAX)
    }

    /// The index after which this replica's entries are needed by members that are catching up now.
    #[must_use]
    pub fn served_after(&self) -> u64 {
        self.served_after.load(Relaxed)
    }

    /// Adopts the leader's [`Self::needed_after`].
    pub fn set_needed_after(&self, index: Option<u64>) {
        self.needed_after.store(index.unwrap_or(u64::MAX), Relaxed);
    }

    /// Requests a purge up to an index as soon as that index is durable, regardless of what members
    /// need.
    pub fn erase_up_to(&self, index: u64) {
        self.to_erase.fetch_max(index, Relaxed);
    }

    /// Stops treating the members as slow for which the leader slows its writes down.
    pub(super) fn excuse(&self, is_recovering: impl Fn(ReplicaId) -> bool) {
        for (replica, member) in &mut *self.members.lock() {
            member.is_slow &= !is_recovering(*replica);
        }
    }

    /// Index of the last entry to purge now; `None` if there is nothing to purge.
    pub(super) fn purge_index(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        limits: &RetentionLimits,
        is_connected: impl Fn(NodeId) -> bool,
        now: Instant,
    ) -> Option<u64> {
        let durable = metrics.snapshot.as_ref()?.index;
        let first = first_index(metrics);
        // First, the limit on the number of entries.
        let excess = durable.checked_sub(limits.entries);
        let mut members = self.members.lock();
        update_members(&mut members, metrics, excess, now);
        let served_after = |(replica, member): (&ReplicaId, &mut Member)| {
            let is_connected = is_connected(replica.node());
            let may_lag = member.may_lag(metrics.last_log_index);
            let too_far = if may_lag { None } else { limits.purge_lagging };
            let is_near = member.position + 1 >= first && Some(member.position) >= too_far;
            member.set_served(is_near && member.needs_log(is_connected, now), is_connected);
            member.is_served.then_some(member.position)
        };
        let mut needed_after =
            members.iter_mut().filter_map(served_after).min().unwrap_or(u64::MAX);
        self.served_after.store(needed_after, Relaxed);
        if metrics.replication.is_some() {
            let applied = metrics.last_applied.as_ref().map_or(durable, |id| id.index);
            let positions = members.values().map(|member| member.position);
            self.set_needed_after(positions.filter(|at| at + 1 >= first && *at < applied).min());
        }
        let mut replicated = replicated_to_all(metrics, |replica| {
            let member = members.get(&replica)?;
            (member.snapshot != SnapshotStatus::None).then_some(member.position)
        });
        drop(members);
        if let Some(hold_after) = limits.hold_after {
            needed_after = needed_after.min(self.needed_after.load(Relaxed).max(hold_after));
            replicated = Some(needed_after.min(durable));
        }

        let excess_unneeded = excess.map(|upto| upto.min(needed_after));
        let replicated = limits.purge_replicated.min(replicated);
        let to_erase = Some(self.to_erase.load(Relaxed)).filter(|index| *index > 0);
        let always = limits.purge_always.max(to_erase).map(|upto| upto.min(durable));

        let without_members = limits.purge_replicated.map(|upto| upto.min(durable)).max(excess);
        let kept_after = excess_unneeded.max(replicated).max(always).unwrap_or(0);
        let kept_after = kept_after.max(first.saturating_sub(1));
        let retained = without_members.unwrap_or(0).saturating_sub(kept_after);
        self.retained_for_members.store(retained, Relaxed);

        let entries_min = Limit::PurgedEntries.of(PURGE_ENTRIES_MIN);
        let many = excess_unneeded.filter(|upto| *upto + 1 >= first + entries_min);
        // A few entries can be very large, so the limit in bytes overrides the minimum number of
        // entries.
        let large = excess_unneeded.min(limits.purge_lagging);
        let upto = many.max(large).max(replicated).max(always).filter(|upto| *upto >= first)?;
        self.purged.fetch_max(upto, Relaxed);
        Some(upto)
    }
}

impl Member {
    fn new(position: u64, now: Instant) -> Self {
        let snapshot = SnapshotStatus::None;
        Self { position, progressed: now, snapshot, is_served: false, is_slow: false }
    }

    fn set_served(&mut self, is_served: bool, is_connected: bool) {
        let fell_behind = self.is_served && !is_served;
        let has_caught_up = is_served && self.snapshot == SnapshotStatus::None;
        self.is_slow = (self.is_slow || fell_behind) && is_connected && !has_caught_up;
        self.is_served = is_served;
    }

    /// Whether the leader keeps entries for this member.
    fn needs_log(&self, is_connected: bool, now: Instant) -> bool {
        let silence = now.saturating_duration_since(self.progressed);
        match self.snapshot {
            SnapshotStatus::None => is_connected && silence < SILENCE_MAX,
            SnapshotStatus::Sending => true,
            SnapshotStatus::Installed { .. } => silence < SILENCE_AFTER_SNAPSHOT_MAX,
        }
    }

    /// Whether the member may need more of the log than [`RetentionLimits::purge_lagging`] allows.
    fn may_lag(&self, last: Option<u64>) -> bool {
        match self.snapshot {
            _ if self.is_slow => false,
            SnapshotStatus::None => false,
            SnapshotStatus::Sending => true,
            SnapshotStatus::Installed { lag_max } => lag_max >= Some(self.lag(last)),
        }
    }

    fn lag(&self, last: Option<u64>) -> u64 {
        last.unwrap_or(0).saturating_sub(self.position)
    }
}

/// Updates the members' positions from the metrics of a leader. The metrics of other replicas have
/// no positions. A member that has all entries up to `excess` has caught up after its snapshot.
fn update_members(
    members: &mut BTreeMap<ReplicaId, Member>,
    metrics: &RaftMetrics<TypeConfig>,
    excess: Option<u64>,
    now: Instant,
) {
    let is_member = |replica: &ReplicaId| {
        metrics.replication.as_ref().is_some_and(|members| members.contains_key(&replica.0))
    };
    // The metrics may be older than a snapshot transfer that has just begun, so transfers are kept
    // until they end.
    members
        .retain(|replica, member| member.snapshot == SnapshotStatus::Sending || is_member(replica));
    for (replica, matched) in metrics.replication.iter().flatten() {
        let matched = matched.as_ref().map(|id| id.index);
        // A member with an unknown position may need the whole log.
        let before_log = first_index(metrics).saturating_sub(1);
        let new = Member::new(matched.unwrap_or(before_log), now);
        let member = members.entry(ReplicaId(*replica)).or_insert(new);
        if member.snapshot == SnapshotStatus::Sending {
            continue;
        }
        let has_all_entries = matched.is_some() && matched >= metrics.last_log_index;
        if has_all_entries || matched.is_some_and(|matched| matched > member.position) {
            member.progressed = now;
        }
        // The position of a new member is only assumed, so the member does not count as falling
        // behind.
        member.is_served &= matched.is_some();
        member.position = match member.snapshot {
            SnapshotStatus::Installed { .. } => member.position.max(matched.unwrap_or(0)),
            _ => matched.unwrap_or(before_log),
        };
        let lag = member.lag(metrics.last_log_index);
        if let SnapshotStatus::Installed { lag_max } = &mut member.snapshot {
            lag_max.get_or_insert(2 * lag);
        }
        if Some(member.position) >= excess {
            member.snapshot = SnapshotStatus::None;
        }
    }
}

/// Index of the first entry of the log.
pub(super) fn first_index(metrics: &RaftMetrics<TypeConfig>) -> u64 {
    metrics.purged.as_ref().map_or(0, |id| id.index + 1)
}

/// Index of the last entry that every member has and that is durable in this replica's state;
/// `None` if a member has no entries. On a replica that does not lead, only its own entries count.
/// `snapshot_position` returns the last entry of the snapshot that a member has received or is
/// receiving.
pub(super) fn replicated_to_all(
    metrics: &RaftMetrics<TypeConfig>,
    snapshot_position: impl Fn(ReplicaId) -> Option<u64>,
) -> Option<u64> {
    let durable = metrics.snapshot.as_ref()?.index;
    let mut members = metrics.replication.iter().flatten();
    members.try_fold(durable, |upto, (replica, matched)| {
        let matched = matched.as_ref().map(|id| id.index);
        Some(upto.min(snapshot_position(ReplicaId(*replica)).max(matched)?))
    })
}

#[cfg(test)]
mod tests;
