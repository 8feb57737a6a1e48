//! Shares the disks among tenants: a tenant may write while it leaves a margin free that grows with
//! its size. So the largest tenants are refused first, on whichever shards they live, and a leader
//! needs to know only its own tenant and the voters' free space. See docs/decisions/010.
//!
//! Every command gets its [space](super::disk_needs) before it starts, and none costs a version.
//! Only leaders decide, before they propose. While all disks are ample, that takes no lock.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_groups::ShardGroup;
use ranch_proto::command::Space;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{CommandResult, DiskUser, ListOperations, RangeOp};
use ranch_proto::versions::Feature;
use ranch_proto::{Command, CommandKind, NodeId, ShardError};

use crate::cluster::Cluster;
use crate::gossip::disk_admission::{AMPLE_BYTES, DiskAdmission, frees_space};
use crate::gossip::disk_needs::{Need, changed_bytes};

/// A margin is the geometric mean of the tenant's size and the reserve divided by this number.
const RESERVE_DIVISOR: u64 = 16;
/// Margins assume a reserve of at least this many bytes.
const RESERVE_MIN: u64 = 16 << 20;
/// Bytes of room that each unmeasured byte needs. It goes to the log and to the state, and other
/// leaders write to the same disks.
const UNMEASURED_FACTOR: u64 = 4;
/// Together, the deletions of refused tenants may overdraw the reserve divided by this number. That
/// is half the margin of the smallest tenant whose texts can add up to so much.
const OVERDRAFT_DIVISOR: u64 = 2 * RESERVE_DIVISOR;
/// On a tiny disk, they may overdraw these bytes.
const OVERDRAFT_MIN: u64 = 2 << 20;
/// Time for which a leader remembers a tenant's last refusal.
const REMEMBERED_FOR: Duration = Duration::from_hours(1);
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

/// What the deletions of a refused tenant have taken. It lets the tenant release locks and delete
/// large files, and is forgiven only once the disks have more room than at its beginning.
struct Overdraft {
    bytes: u64,
    room: u64,
}

#[derive(Default)]
struct Writer {
    /// Bytes of its commands in progress.
    pending_bytes: u64,
    /// Bytes of its finished commands. They fade as the measurements of the disks catch up.
    recent_bytes: u64,
    refused_at: Option<Instant>,
    overdraft: Option<Overdraft>,
}

/// Counts an admitted command as in progress.
#[derive(Default)]
pub(crate) struct Permit<'a> {
    shares: Option<&'a DiskShares>,
    tenant: String,
    /// The bytes that the command may write, of which it brings `own_bytes` itself.
    bytes: u64,
    own_bytes: u64,
    /// The part of `bytes` that the command has turned out not to need.
    unused_bytes: u64,
    is_overdraft: bool,
    /// The kind of an operation on many scrolls.
    kind: Kind,
    /// The error for an operation that has more scrolls than the disks had room for.
    refusal: Option<ShardError>,
}

impl Writer {
    fn unmeasured_bytes(&self) -> u64 {
        self.pending_bytes + self.recent_bytes
    }

    fn overdrawn_bytes(&self) -> u64 {
        self.overdraft.as_ref().map_or(0, |it| it.bytes)
    }

    fn was_refused(&self) -> bool {
        self.refused_at.is_some_and(|at| at.elapsed() < REMEMBERED_FOR)
    }
}

impl DiskShares {
    pub(crate) fn new(admission: Arc<DiskAdmission>, cluster: Arc<Cluster>) -> Self {
        Self { admission, cluster, ledger: Mutex::default() }
    }

    /// Checks that a shard's disks have room for a command, beside the margin of its tenant. An
    /// operation on many scrolls is limited to as many as fit.
    pub(crate) fn admit(
        &self,
        shard: &ShardGroup,
        command: &mut Command,
    ) -> Result<Permit<'_>, ShardError> {
        let reader = shard.reader();
        let key = command.range_op().and(command.retry.idempotency.as_ref());
        let all_bytes = reader.bytes() + reader.history_bytes();
        // An operation can copy its whole tenant twice.
        let ample = self.margin(all_bytes) * 2 + AMPLE_BYTES + key.map_or(0, |_| 2 * all_bytes);
        if self.admission.least_room() > ample || !shard.core().is_leader() {
            return Ok(Permit::default());
        }
        let room = self.room(shard).filter(|_| !needs_no_space(command));
        let Some((room, node)) = room else { return Ok(Permit::default()) };
        let progress = key.and_then(|it| {
            let list = ListOperations { id: it.key.clone(), key_id: String::new() };
            reader.operations().list(&command.tenant, &list).ok()?.operations.pop()
        });
        let need = Need::of(command, progress.as_ref());
        let size = reader.tenant_bytes(&command.tenant);
        let margin = self.margin(size + need.own_bytes.max(need.announced_bytes));
        let (mut bytes, spare) = (need.bytes(size), room.saturating_sub(margin));
        let (is_deletion, refusal) = (frees_space(command), ShardError::DiskShareUsed { node });
        let fits = |bytes: u64, spare: u64| bytes.max(need.announced_bytes) <= spare;
        if is_deletion && command.policy.history_ms == Some(0) && !fits(bytes, spare) {
            self.discard_texts(command);
            return Ok(Permit::default());
        }

        let mut ledger = self.ledger.lock();
        let Ledger { writers, unmeasured_bytes } = &mut *ledger;
        let (may_overdraw, count) = (is_deletion && !fits(bytes, spare), writers.len() as u64 + 1);
        let overdrawn = may_overdraw.then(|| writers.values().map(Writer::overdrawn_bytes).sum());
        let writer = writers.entry(command.tenant.clone()).or_default();
        let of_others = overdrawn.map(|all: u64| all - writer.overdrawn_bytes());
        writer.overdraft.take_if(|it| room > it.room);
        let credit = of_others
            .map_or(0, |bytes| self.credit(bytes).saturating_sub(writer.overdrawn_bytes()));
        let (is_overdraft, spare) = (credit > spare, spare.max(credit));
        let limit = need.scrolls_within(spare).filter(|_| bytes > spare);
        if let Some(limit) = limit {
            match &mut command.kind {
                CommandKind::Range(op) => op.limit = limit,
                CommandKind::Ops(expiries) => expiries.ops.truncate(limit as usize),
                _ => {}
            }
            bytes = spare;
        }
        if !fits(bytes, spare) {
            writer.refused_at = Some(Instant::now());
            return Err(refusal);
        }
        // Slower writers do not wait for the bytes of a flood.
        let unmeasured = (*unmeasured_bytes).min((writer.unmeasured_bytes() + bytes) * count);
        if is_overdraft {
            writer.overdraft.get_or_insert(Overdraft { bytes: 0, room }).bytes += bytes;
        } else if bytes > 0 && unmeasured * UNMEASURED_FACTOR > room.saturating_sub(margin / 2) {
            let detail = "the tenant writes faster than the free disk space is measured".to_owned();
            return Err(ShardError::Overloaded { detail });
        }
        writer.pending_bytes += bytes;
        *unmeasured_bytes += bytes;
        Ok(Permit {
            shares: Some(self),
            tenant: command.tenant.clone(),
            bytes,
            own_bytes: need.own_bytes,
            unused_bytes: 0,
            is_overdraft,
            kind: command.range_op().map_or_default(RangeOp::kind),
            refusal: limit.map(|_| refusal),
        })
    }

    /// The bytes that a tenant may overdraw: half of what the others have left.
    fn credit(&self, overdrawn_by_others: u64) -> u64 {
        let all = (self.admission.disk().reserve_bytes() / OVERDRAFT_DIVISOR).max(OVERDRAFT_MIN);
        all.saturating_sub(overdrawn_by_others) / 2
    }

    /// Lets the deletion of a tenant without history copy nothing.
    fn discard_texts(&self, command: &mut Command) {
        let is_allowed = self.cluster.feed.version().allows(Feature::DiskRefusals);
        command.ops_mut().iter_mut().for_each(|op| op.discards_text = is_allowed);
        if let Some(op) = command.range_op_mut() {
            op.discards_texts = is_allowed;
        }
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
            writer.overdraft.take_if(|it| self.admission.least_room() > it.room);
            writer.unmeasured_bytes() > 0 || writer.was_refused() || writer.overdraft.is_some()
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
                let writer = ledger.writers.get(&tenant);
                let is_refused = room <= limit && writer.is_some_and(Writer::was_refused);
                let is_near_limit = own_room <= limit;
                users.push(DiskUser { tenant, bytes, is_near_limit, is_refused });
            }
        }
        users.sort_by_key(|user| Reverse((user.is_refused, user.bytes)));
        users.truncate(REPORTED_MAX);
        users
    }
}

impl Permit<'_> {
    /// Returns the space that the command has not needed.
    ///
    /// # Errors
    /// If its operation has more scrolls than the disks have room for. It has then changed nothing.
    pub(crate) fn settle(mut self, result: &CommandResult) -> Result<(), ShardError> {
        if self.shares.is_some() {
            let written = self.own_bytes + changed_bytes(self.kind, result);
            self.unused_bytes = self.bytes.saturating_sub(written);
        }
        let has_too_many = result.range.as_ref().is_some_and(|it| it.state() == State::TooMany);
        self.refusal.take().filter(|_| has_too_many).map_or(Ok(()), Err)
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let Some(shares) = self.shares else { return };
        let mut ledger = shares.ledger.lock();
        ledger.unmeasured_bytes = ledger.unmeasured_bytes.saturating_sub(self.unused_bytes);
        let Some(writer) = ledger.writers.get_mut(&self.tenant) else { return };
        writer.pending_bytes -= self.bytes;
        writer.recent_bytes += self.bytes - self.unused_bytes;
        if let Some(overdraft) = writer.overdraft.as_mut().filter(|_| self.is_overdraft) {
            overdraft.bytes = overdraft.bytes.saturating_sub(self.unused_bytes);
        }
    }
}

/// Whether a command frees space without copying any text.
pub(crate) fn needs_no_space(command: &Command) -> bool {
    let keeps_texts = match command.kind.rules().space {
        Space::Range(op) => op.kind() == Kind::Delete && !op.discards_texts && !op.dry_run,
        space => matches!(space, Space::Ops(_)),
    };
    !keeps_texts && frees_space(command)
}

fn margin(size: u64, reserve: u64) -> u64 {
    size.isqrt() * (reserve.max(RESERVE_MIN) / RESERVE_DIVISOR).isqrt()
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
