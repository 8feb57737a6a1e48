//! Decides whether a write is admitted, depending on which disks are full. Nodes tell each other
//! whether their disks are full (`exchange.rs`). A leader immediately rejects writes that a
//! majority cannot store, and a leader whose own disk is full transfers its leadership
//! (`shortages.rs`). Before that, `disk_shares.rs` rejects the writes of the largest tenants.
//!
//! While no disk is full, admission costs two relaxed atomic loads.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use prost::Message as _;
use ranch_proto::command::Space;
use ranch_proto::schema::meta_command::Action;
use ranch_proto::schema::{AppendRequest, DiskStatus, Gossip, Op, op, patch_tenant, range_op};
use ranch_proto::{Command, GroupId, NodeId, ShardError};
use ranch_raft::log::{LogOptions, LogStore};
use ranch_store::StateStore;

use crate::storage::disk::{Disk, Level};

/// Time for which a leader with a full disk redirects writes to the node that is taking over,
/// before it rejects them.
pub(crate) const TRANSFER_MAX: Duration = Duration::from_millis(700);
/// Bytes of the log's preallocated space that deletions must leave free for votes and for entries
/// in progress.
const LOG_SPACE_KEPT: u64 = 2 << 20;
/// Size of a backlog that may always use the reserve: deletions that a majority has stored first.
const BACKLOG_BYTES_MIN: u64 = 256 << 10;
/// Room that no flood can use up between two measurements, in bytes.
pub(crate) const AMPLE_BYTES: u64 = 4 << 30;
/// Significant bits of the room in gossip. An exact number would be news in every round.
const ROOM_BITS: u32 = 5;

/// The disks of all nodes, as far as this node knows.
pub(crate) struct DiskAdmission {
    node: NodeId,
    disk: Arc<Disk>,
    log: LogStore,
    store: Arc<StateStore>,
    /// Whether any disk is full, this node's or another's.
    any_full: AtomicBool,
    full: RwLock<BTreeSet<NodeId>>,
    /// The nodes that have lost their data. They are connected, but their voters store nothing.
    empty: RwLock<BTreeSet<NodeId>>,
    /// The room of each node that reports it, and the least of these.
    rooms: RwLock<HashMap<NodeId, u64>>,
    least_room: AtomicU64,
    /// While any disk is full: the groups that this node leads, and how they are affected.
    shortages: RwLock<HashMap<GroupId, Option<Shortage>>>,
}

/// How full disks affect the writes of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Shortage {
    /// A node whose disk is full.
    node: NodeId,
    /// No majority is connected and has free disk space.
    lacks_majority: bool,
    since: Instant,
}

impl DiskAdmission {
    pub(crate) fn new(
        node: NodeId,
        disk: Arc<Disk>,
        log: LogStore,
        store: Arc<StateStore>,
    ) -> Self {
        let (full, rooms, shortages) = (RwLock::default(), RwLock::default(), RwLock::default());
        let (any_full, least_room) = (AtomicBool::new(false), AtomicU64::new(0));
        let empty = RwLock::default();
        let this =
            Self { node, disk, log, store, any_full, full, empty, rooms, least_room, shortages };
        this.update_own_room();
        this
    }

    /// This node's disk.
    pub(crate) fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Whether a disk is full, and [`Self::update_shortages`] has not examined this group.
    pub(super) fn is_unexamined(&self, group: GroupId) -> bool {
        self.any_full.load(Relaxed) && !self.shortages.read().contains_key(&group)
    }

    fn shortage_of(&self, group: GroupId) -> Option<Shortage> {
        self.any_full.load(Relaxed).then(|| *self.shortages.read().get(&group)?)?
    }

    /// See [`super::shortages::Shortages::admit`].
    pub(super) fn admit(
        &self,
        group: GroupId,
        frees_space: impl FnOnce() -> bool,
    ) -> Result<(), ShardError> {
        let Some(shortage) = self.shortage_of(group) else { return Ok(()) };
        if frees_space() && self.has_reserve() {
            return Ok(());
        }
        if !shortage.lacks_majority && shortage.since.elapsed() < TRANSFER_MAX {
            return Err(ShardError::unavailable("its disk is full, and another node takes over"));
        }
        Err(ShardError::DiskFull { node: shortage.node })
    }

    /// Checks that this node's disk has space for a leader's entries. The leader decides whether
    /// they may use the disk reserve.
    pub(crate) fn admit_entries(&self, use_disk_reserve: bool) -> Result<(), ShardError> {
        if !self.disk.is_full() || (use_disk_reserve && self.has_reserve()) {
            return Ok(());
        }
        Err(ShardError::DiskFull { node: self.node })
    }

    /// Whether an append may use the disk reserve. The leader allows that for deletions, but first
    /// sends everything that the replica has refused, which can be far more than the reserve. A
    /// full node also follows the directory, because that tells it to drop replicas.
    pub(crate) fn may_use_reserve(&self, group: GroupId, append: &AppendRequest) -> bool {
        // The rest is for deletions, and for the snapshot that can replace a backlog.
        let room = self.disk.free_bytes().saturating_sub(self.disk.reserve_bytes() / 8 * 5);
        // A leader that searches for the end of this log also sends entries that it already has.
        let stored = || self.log.last_log_id(group).map_or(0, |id| id.index);
        // Entries are written to the log and to the state.
        (append.use_disk_reserve || (group == GroupId::META && room > 0))
            && backlog_bytes(append, stored()) <= BACKLOG_BYTES_MIN.max(room / 2)
    }

    /// Whether this node can store a write that frees space. Even with no free space, that works
    /// while the entry fits into the log's preallocated files and its rows fit into memory.
    fn has_reserve(&self) -> bool {
        self.disk.level() != Level::Exhausted
            || (!self.disk.has_stopped_database()
                && self.log.allocated_bytes() > LOG_SPACE_KEPT
                && self.store.has_room_in_memory())
    }

    /// A node's free bytes above its reserve. A node that has not reported yet is assumed to have
    /// a disk like this node's.
    pub(crate) fn room_of(&self, node: NodeId) -> u64 {
        if self.is_full(node) {
            return 0;
        }
        let rooms = self.rooms.read();
        let own = || rooms.get(&self.node).filter(|_| !self.disk.is_full());
        rooms.get(&node).or_else(own).copied().unwrap_or(u64::MAX)
    }

    /// The least room of any node.
    pub(super) fn least_room(&self) -> u64 {
        if self.any_full.load(Relaxed) { 0 } else { self.least_room.load(Relaxed) }
    }

    fn set_room(&self, node: NodeId, room: Option<u64>) {
        let mut rooms = self.rooms.write();
        match room {
            Some(room) => rooms.insert(node, room),
            None => rooms.remove(&node),
        };
        self.least_room.store(rooms.values().copied().min().unwrap_or(0), Relaxed);
    }

    fn update_own_room(&self) {
        let mut room = self.disk.room_bytes();
        if room < AMPLE_BYTES {
            // The log allocates a whole segment at a time, which can exceed a tenant's margin. So
            // the next one counts as far as the current one is written.
            let segment = LogOptions::default().segment_bytes;
            let written = (2 * segment).saturating_sub(self.log.allocated_bytes()).min(segment);
            room = room.saturating_sub(self.store.unflushed_bytes() + written);
        }
        let dropped_bits = room.bit_width().saturating_sub(ROOM_BITS);
        self.set_room(self.node, Some(room >> dropped_bits << dropped_bits));
    }

    /// Whether a group that this node leads needs replicas with full disks to reach a majority.
    pub(crate) fn needs_full_replicas(&self, group: GroupId) -> bool {
        self.shortage_of(group).is_some_and(|shortage| shortage.lacks_majority)
    }

    /// Whether a node's disk is full, as far as known here.
    pub(crate) fn is_full(&self, node: NodeId) -> bool {
        self.any_full.load(Relaxed) && self.full.read().contains(&node)
    }

    /// Merges a node's disk status. Returns whether its disk has become full or free.
    pub(crate) fn merge(&self, gossip: &Gossip) -> bool {
        let node = NodeId(gossip.node);
        self.set_room(node, gossip.disk_room_bytes);
        if gossip.incarnation == 0 || gossip.lacks_data {
            self.empty.write().insert(node);
        } else {
            self.empty.write().remove(&node);
        }
        let changed = self.full.read().contains(&node) != gossip.disk_full;
        if changed {
            self.set_full(node, gossip.disk_full);
        }
        changed
    }

    /// Updates whether this node's own disk counts as full, and its room.
    pub(crate) fn update_own_disk(&self) {
        self.update_own_room();
        self.set_full(self.node, self.disk.is_full());
    }

    fn set_full(&self, node: NodeId, is_full: bool) {
        let mut full = self.full.write();
        if is_full {
            full.insert(node);
        } else {
            full.remove(&node);
        }
        self.any_full.store(!full.is_empty(), Relaxed);
    }

    /// Determines which of the groups that this node leads are affected by full disks. `led_groups`
    /// returns these groups with the nodes of their voters.
    pub(crate) fn update_shortages(
        &self,
        led_groups: impl FnOnce() -> Vec<(GroupId, Vec<NodeId>)>,
        is_connected: impl Fn(NodeId) -> bool,
    ) {
        if !self.any_full.load(Relaxed) {
            self.shortages.write().clear();
            return;
        }
        let (full, empty) = (self.full.read().clone(), self.empty.read().clone());
        let is_connected = |node| is_connected(node) && !empty.contains(&node);
        let led_groups = led_groups();
        let mut shortages = self.shortages.write();
        let now = Instant::now();
        let found = led_groups.into_iter().map(|(group, voters)| {
            let since = shortages.get(&group).copied().flatten().map_or(now, |it| it.since);
            let found = shortage(&voters, self.node, &full, is_connected);
            (group, found.map(|(node, lacks_majority)| Shortage { node, lacks_majority, since }))
        });
        let found = found.collect();
        *shortages = found;
    }

    /// The groups that this node leads and that would have no shortage with another leader.
    pub(crate) fn groups_to_transfer(&self) -> Vec<GroupId> {
        let shortages = self.shortages.read();
        let movable = shortages.iter().filter(|(_, it)| it.is_some_and(|it| !it.lacks_majority));
        movable.map(|(group, _)| *group).collect()
    }

    /// This node's disk, as its status reports it.
    pub(crate) fn status(&self) -> DiskStatus {
        DiskStatus {
            free_bytes: self.disk.free_bytes(),
            reserve_bytes: self.disk.reserve_bytes(),
            full: self.disk.is_full(),
        }
    }
}

/// Returns a node whose full disk affects the writes of a group, if there is one, and whether the
/// voters with free space lack a majority.
fn shortage(
    voters: &[NodeId],
    leader: NodeId,
    full: &BTreeSet<NodeId>,
    is_connected: impl Fn(NodeId) -> bool,
) -> Option<(NodeId, bool)> {
    let first_full = voters.iter().copied().find(|voter| full.contains(voter))?;
    let can_write =
        |voter: &&NodeId| !full.contains(voter) && (**voter == leader || is_connected(**voter));
    if voters.iter().filter(can_write).count() <= voters.len() / 2 {
        return Some((first_full, true));
    }
    full.contains(&leader).then_some((leader, false))
}

/// Estimates the size of the committed entries that a log lacks, by the entries of an append.
fn backlog_bytes(append: &AppendRequest, last_index: u64) -> u64 {
    let [commit, prev] = [append.commit, append.prev].map(|id| id.map_or(0, |id| id.index));
    let entry_bytes = append.encoded_len() / append.entries.len().max(1);
    commit.saturating_sub(prev.max(last_index)).saturating_mul(entry_bytes as u64)
}

/// Whether a command only removes scrolls or versions. Its entry may use the disk reserve.
pub(crate) fn frees_space(command: &Command) -> bool {
    let removes = |op: &Op| match op.kind() {
        op::Kind::Delete | op::Kind::Expire => true,
        op::Kind::Write => op.text.is_empty() && !op.is_file(),
        _ => false,
    };
    match command.kind.rules().space {
        Space::Frees => true,
        Space::Upload(add) => add.abandons,
        Space::Range(range) => {
            matches!(range.kind(), range_op::Kind::Delete | range_op::Kind::EraseHistory)
        }
        Space::Ops(ops) => !ops.is_empty() && ops.iter().all(removes),
        Space::Own | Space::Staged(_) | Space::Part(_) => false,
    }
}

/// Whether the meta group accepts a command while disks are full: everything except commands that
/// add tenants or keys, or that mark a restore. A patch can disable or limit a tenant.
pub(crate) fn is_admitted_when_full(action: Option<&Action>) -> bool {
    if let Some(Action::PatchTenant(patch)) = action {
        return !patch.fields.contains(&patch_tenant::Field::InPlace.into());
    }
    !matches!(
        action,
        Some(
            Action::AddTenant(_)
                | Action::SetTenant(_)
                | Action::RestoreTenant(_)
                | Action::AddKey(_)
                | Action::AddGrant(_)
                | Action::AddChildKey(_)
        )
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn found(full: &[u32], disconnected: &[u32]) -> Option<(NodeId, bool)> {
        let full = full.iter().copied().map(NodeId).collect();
        shortage(&VOTERS, NodeId(1), &full, |node| !disconnected.contains(&node.0))
    }

    #[test]
    fn a_group_writes_while_a_majority_has_free_space() {
        assert_eq!(found(&[], &[2]), None, "no disk is full");
        assert_eq!(found(&[3], &[]), None, "a full follower is not needed");
        assert_eq!(found(&[1], &[]), Some((NodeId(1), false)), "the leader must transfer");
        assert_eq!(found(&[2, 3], &[]), Some((NodeId(2), true)));
        assert_eq!(found(&[3], &[2]), Some((NodeId(3), true)), "one full, one disconnected");
        assert_eq!(found(&[1, 2, 3], &[]), Some((NodeId(1), true)));
    }

    #[test]
    fn entries_that_a_log_already_has_are_no_backlog() {
        let mut append = AppendRequest::default();
        append.commit.get_or_insert_default().index = 1_000;
        assert!(backlog_bytes(&append, 10) >= 990);
        assert_eq!(backlog_bytes(&append, 1_000), 0);
    }

    #[test]
    fn only_removals_free_space() {
        let op = |&kind: &op::Kind| Op {
            kind: kind.into(),
            text: if kind == op::Kind::Append { "x".into() } else { bytes::Bytes::new() },
            ..Op::default()
        };
        let command = |kinds: &[op::Kind]| Command::atomic("t", kinds.iter().map(op).collect());
        assert!(frees_space(&command(&[op::Kind::Delete, op::Kind::Write])));
        assert!(!frees_space(&command(&[op::Kind::Delete, op::Kind::Append])));
        assert!(!frees_space(&command(&[])));
    }
}
