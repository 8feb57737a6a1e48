//! Shares the disks among tenants: a tenant may write while it leaves a margin free that grows with
//! its size. So the largest tenants are refused first, on whichever shards they live, and a leader
//! needs to know only its own tenant and the voters' free space. See docs/decisions/010.
//!
//! Only leaders decide, before they propose. While all disks are ample, that takes no lock.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prost::Message as _;
use ranch_groups::ShardGroup;
use ranch_proto::schema::{DiskUser, op, range_op};
use ranch_proto::stage::STAGED_BYTES_MAX;
use ranch_proto::{Command, CommandKind, NodeId, ShardError};

use crate::cluster::Cluster;
use crate::gossip::disk_admission::{AMPLE_BYTES, DiskAdmission, frees_space};

/// A margin is the geometric mean of the tenant's size and the reserve divided by this number.
const RESERVE_DIVISOR: u64 = 16;
/// Margins assume a reserve of at least this many bytes.
const RESERVE_MIN: u64 = 16 << 20;
/// Bytes of room that each unmeasured byte needs. It goes to the log and to the state, and other
/// leaders write to the same disks.
const UNMEASURED_FACTOR: u64 = 4;
/// A tenant has filled the disks itself if it has grown by its margin divided by this number while
/// it was near its limit.
const GROWTH_DIVISOR: u64 = 8;
/// Time for which a leader remembers an idle tenant near its limit, and its last refusal.
const REMEMBERED_FOR: Duration = Duration::from_hours(1);
/// Bytes that a copy stores for one scroll at most. Larger scrolls share their contents.
const COPIED_BYTES_MAX: u64 = 4 << 10;
/// Maximum tenants in a node's status.
const REPORTED_MAX: usize = 5;

/// The handle for asking whether a tenant may take more of its shard's disks.
pub(crate) struct DiskShares {
    admission: Arc<DiskAdmission>,
    cluster: Arc<Cluster>,
    ledger: Mutex<Ledger>,
}

#[derive(Default)]
struct Ledger {
    writers: HashMap<String, Writer>,
    /// The sum of [`Writer::unmeasured_bytes`].
    unmeasured_bytes: u64,
}

#[derive(Default)]
struct Writer {
    /// Bytes of its commands in progress.
    pending_bytes: u64,
    /// Bytes of its finished commands. They fade as the measurements of the disks catch up.
    recent_bytes: u64,
    near_limit: Option<NearLimit>,
}

/// A tenant whose disks have less than twice its margin free.
struct NearLimit {
    /// Its size when that began.
    first_bytes: u64,
    has_filled_disks: bool,
    seen_at: Instant,
    refused_at: Option<Instant>,
}

/// Counts an admitted command as in progress.
#[derive(Default)]
pub(crate) struct Permit<'a> {
    pending: Option<(&'a DiskShares, String, u64)>,
    /// The command is a deletion that must drop the tenant's history to free any space.
    pub(crate) drops_history: bool,
}

impl Writer {
    fn unmeasured_bytes(&self) -> u64 {
        self.pending_bytes + self.recent_bytes
    }
}

impl NearLimit {
    fn was_refused(&self) -> bool {
        self.refused_at.is_some_and(|at| at.elapsed() < REMEMBERED_FOR)
    }
}

impl DiskShares {
    pub(crate) fn new(admission: Arc<DiskAdmission>, cluster: Arc<Cluster>) -> Self {
        Self { admission, cluster, ledger: Mutex::default() }
    }

    /// Checks that a shard's disks have room for a command, beside the margin of its tenant.
    pub(crate) fn admit(
        &self,
        shard: &ShardGroup,
        command: &Command,
    ) -> Result<Permit<'_>, ShardError> {
        let (reader, tenant) = (shard.reader(), &command.tenant);
        let ample = self.margin(reader.bytes() + reader.history_bytes()) * 2 + AMPLE_BYTES;
        if self.admission.least_room() > ample || !shard.core().is_leader() {
            return Ok(Permit::default());
        }
        let Some((room, node)) = self.room(shard) else { return Ok(Permit::default()) };
        let size = reader.tenant_bytes(tenant);
        let is_only_tenant = self.cluster.directory().tenants.len() == 1;
        let bytes = written_bytes(command, size);
        let needed = bytes.max(announced_bytes(command));
        let margin = self.margin(size + needed);

        let mut ledger = self.ledger.lock();
        let (all_bytes, writers) = (ledger.unmeasured_bytes, ledger.writers.len() as u64);
        let writer = ledger.writers.entry(tenant.clone()).or_default();
        let seen_at = Instant::now();
        writer.near_limit = (room <= 2 * margin + needed).then(|| {
            let first =
                NearLimit { first_bytes: size, has_filled_disks: false, seen_at, refused_at: None };
            let mut near = writer.near_limit.take().unwrap_or(first);
            near.has_filled_disks |= size > near.first_bytes + margin / GROWTH_DIVISOR;
            NearLimit { seen_at, ..near }
        });
        let is_over_limit = room < margin + needed;
        if frees_space(command) {
            // Other tenants' writes can bring a tenant to its limit, but must not cost it history.
            let drops_history = is_deletion(command)
                && command.undo_account() == 0
                && writer.near_limit.as_ref().is_some_and(|near| {
                    (is_over_limit || near.was_refused())
                        && (is_only_tenant || near.has_filled_disks)
                });
            return Ok(Permit { pending: None, drops_history });
        }
        if let Some(near) = writer.near_limit.as_mut().filter(|_| is_over_limit) {
            near.refused_at = Some(seen_at);
            return Err(ShardError::DiskShareUsed { node });
        }
        // Slower writers do not wait for the bytes of a flood.
        let unmeasured = all_bytes.min(writer.unmeasured_bytes() * writers);
        if unmeasured * UNMEASURED_FACTOR > room - margin / 2 {
            let detail = "the tenant writes faster than the free disk space is measured".to_owned();
            return Err(ShardError::Overloaded { detail });
        }
        writer.pending_bytes += bytes;
        ledger.unmeasured_bytes += bytes;
        Ok(Permit { pending: Some((self, tenant.clone(), bytes)), drops_history: false })
    }

    /// The bytes that a tenant of this size must leave free above the reserve.
    fn margin(&self, size: u64) -> u64 {
        let disk = self.admission.disk();
        // Copies and compressible texts count for more than they occupy.
        margin(size.min(disk.used_bytes()), disk.reserve_bytes())
    }

    /// The room that a majority of a shard's nodes have, and the node that limits it. `None` if no
    /// majority is connected.
    fn room(&self, shard: &ShardGroup) -> Option<(u64, NodeId)> {
        let nodes = self.cluster.directory().nodes_of(shard.core().group());
        let reachable = nodes.iter().copied().filter(|node| self.cluster.is_reachable(*node));
        let mut rooms: Vec<_> = reachable.map(|it| (self.admission.room_of(it), it)).collect();
        rooms.sort_unstable_by_key(|room| Reverse(*room));
        rooms.get(nodes.len() / 2).copied()
    }

    /// Lets a quarter of the recent bytes fade. Called at each check of the disks.
    pub(crate) fn fade(&self) {
        let mut ledger = self.ledger.lock();
        ledger.writers.retain(|_, writer| {
            writer.recent_bytes = writer.recent_bytes / 4 * 3;
            let near = writer.near_limit.as_ref();
            writer.unmeasured_bytes() > 0
                || near.is_some_and(|near| near.seen_at.elapsed() < REMEMBERED_FOR)
        });
        ledger.unmeasured_bytes = ledger.writers.values().map(Writer::unmeasured_bytes).sum();
    }

    /// The tenants that this node has refused, and then the largest on its disk.
    pub(crate) fn status(&self, shards: &[ShardGroup]) -> Vec<DiskUser> {
        let own_room = self.admission.room_of(self.cluster.node);
        let mut users = Vec::new();
        for shard in shards {
            let room = self.room(shard).map_or(u64::MAX, |(room, _)| room);
            for (tenant, bytes) in shard.reader().largest_tenants(REPORTED_MAX) {
                let limit = 2 * self.margin(bytes);
                let ledger = self.ledger.lock();
                let near = ledger.writers.get(&tenant).and_then(|it| it.near_limit.as_ref());
                let is_refused = room <= limit && near.is_some_and(NearLimit::was_refused);
                let is_near_limit = own_room <= limit;
                users.push(DiskUser { tenant, bytes, is_near_limit, is_refused });
            }
        }
        users.sort_by_key(|user| Reverse((user.is_refused, user.bytes)));
        users.truncate(REPORTED_MAX);
        users
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        if let Some((shares, tenant, bytes)) = &self.pending
            && let Some(writer) = shares.ledger.lock().writers.get_mut(tenant)
        {
            writer.pending_bytes -= bytes;
            writer.recent_bytes += bytes;
        }
    }
}

fn margin(size: u64, reserve: u64) -> u64 {
    size.isqrt() * (reserve.max(RESERVE_MIN) / RESERVE_DIVISOR).isqrt()
}

/// Estimates the bytes that a command of a tenant with this size writes.
fn written_bytes(command: &Command, size: u64) -> u64 {
    match &command.kind {
        CommandKind::Commit(commit) => commit.length.min(STAGED_BYTES_MAX),
        CommandKind::Range(range) if range.kind() == range_op::Kind::Copy && !range.dry_run => {
            size.min(u64::from(range.limit) * COPIED_BYTES_MAX)
        }
        _ => command.encoded_len() as u64,
    }
}

/// The size of the write whose first part a command has. A write that is refused halfway leaves
/// parts that its retry cannot use.
fn announced_bytes(command: &Command) -> u64 {
    let length = match &command.kind {
        CommandKind::Stage(stage) if stage.part == 0 => stage.length,
        CommandKind::AddParts(add)
            if add.offset == 0 && !add.is_resumable && !add.parts.is_empty() =>
        {
            add.length
        }
        _ => 0,
    };
    length.min(STAGED_BYTES_MAX)
}

/// Whether a command that frees space deletes scrolls at a client's request.
fn is_deletion(command: &Command) -> bool {
    match &command.kind {
        CommandKind::Range(range) => range.kind() == range_op::Kind::Delete,
        CommandKind::Ops(list) => list.ops.iter().all(|op| op.kind() != op::Kind::Expire),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_can_use_nearly_all_of_small_and_huge_disks() {
        let permille =
            |(size, reserve): (u64, u64)| margin(size << 20, reserve << 20) * 1_000 / (size << 20);
        let sizes = [(250, 30), (20 << 10, 512), (1 << 20, 512), (100 << 20, 512), (20 << 10, 0)];
        assert_eq!(sizes.map(permille), [86, 39, 5, 0, 6]);
    }
}
