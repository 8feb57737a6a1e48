//! Proposes to move tenants off shards that have much more than their share of bytes and work.
//!
//! The cost of a shard or tenant is its share of all bytes plus its share of all work. A move must
//! leave the target clearly cheaper than the source was. So each move lowers the sum of the squared
//! costs, and no sequence of moves returns to an earlier placement.

use std::collections::BTreeMap;

use ranch_proto::ids::GroupId;
use ranch_proto::schema::ShardLoad;

/// Multiple of the mean cost from which a shard is overloaded.
const OVERLOADED: f64 = 1.5;
/// Maximum cost of the target after a move, as a fraction of the source's cost before the move.
const IMPROVED: f64 = 0.8;
/// Minimum fraction of its shard's cost for which a tenant is moved.
const SHARE_MIN: f64 = 0.05;
/// A tenant with fewer bytes and less work than these is never moved.
const BYTES_MIN: u64 = 1 << 20;
const WORK_US_MIN: u64 = 10_000;
/// Lower bounds for the totals, so that the shares in a nearly empty or idle cluster stay small.
const TOTAL_BYTES_MIN: u64 = 4 << 20;
const TOTAL_WORK_US_MIN: u64 = 500_000;

/// What a tenant adds to the load of its shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantSize {
    pub id: String,
    pub shard: GroupId,
    pub bytes: u64,
    /// Microseconds of work per second.
    pub work_us: u64,
    pub is_movable: bool,
}

/// A proposed move.
#[derive(Clone, Debug, PartialEq)]
pub struct Separation {
    pub tenant: TenantSize,
    pub to: GroupId,
    /// The cost of the source before the move, as a multiple of the mean.
    pub overload: f64,
}

/// The totals of all shards.
#[derive(Clone, Copy)]
struct Scale {
    bytes: f64,
    work_us: f64,
}

impl Scale {
    /// Computes the totals, and the mean cost of a shard.
    fn of(shards: &[ShardLoad]) -> (Self, f64) {
        let bytes: u64 = shards.iter().map(|load| load.bytes).sum();
        let work_us: u64 = shards.iter().map(|load| load.work_us).sum();
        let scale = Self {
            bytes: bytes.max(TOTAL_BYTES_MIN) as f64,
            work_us: work_us.max(TOTAL_WORK_US_MIN) as f64,
        };
        (scale, scale.cost(bytes, work_us) / shards.len().max(1) as f64)
    }

    fn cost(self, bytes: u64, work_us: u64) -> f64 {
        bytes as f64 / self.bytes + work_us as f64 / self.work_us
    }
}

/// The shards whose tenants [`separate_tenants`] needs.
pub fn overloaded_shards(shards: &[ShardLoad]) -> Vec<GroupId> {
    let (scale, mean) = Scale::of(shards);
    let overloaded = shards.iter().filter(|load| {
        (load.bytes >= BYTES_MIN || load.work_us >= WORK_US_MIN)
            && scale.cost(load.bytes, load.work_us) > OVERLOADED * mean
    });
    overloaded.map(|load| GroupId(load.shard)).collect()
}

/// The moves that relieve overloaded shards, the most urgent first. `room` gives the bytes that a
/// shard can take.
pub fn separate_tenants(
    shards: &[ShardLoad],
    tenants: &[TenantSize],
    room: impl Fn(GroupId) -> u64,
) -> Vec<Separation> {
    let (scale, mean) = Scale::of(shards);
    let cost_of = |tenant: &TenantSize| scale.cost(tenant.bytes, tenant.work_us);
    let state = |load: &ShardLoad| {
        let shard = GroupId(load.shard);
        (shard, (scale.cost(load.bytes, load.work_us), room(shard)))
    };
    let mut states: BTreeMap<GroupId, (f64, u64)> = shards.iter().map(state).collect();
    let mut sources: BTreeMap<GroupId, Vec<&TenantSize>> =
        overloaded_shards(shards).into_iter().map(|shard| (shard, Vec::new())).collect();
    for tenant in tenants.iter().filter(|it| it.bytes >= BYTES_MIN || it.work_us >= WORK_US_MIN) {
        if cost_of(tenant) >= SHARE_MIN * OVERLOADED * mean
            && let Some(candidates) = sources.get_mut(&tenant.shard)
        {
            candidates.push(tenant);
        }
    }
    let mut sources: Vec<_> = sources.into_iter().collect();
    sources.sort_by(|a, b| states[&b.0].0.total_cmp(&states[&a.0].0));
    let mut moves = Vec::new();
    for (from, mut candidates) in sources {
        candidates.sort_by(|a, b| cost_of(b).total_cmp(&cost_of(a)).then(a.id.cmp(&b.id)));
        // The largest tenant is the most expensive to move, so it is tried last.
        let largest = candidates.len().min(1);
        candidates.rotate_left(largest);
        for tenant in candidates.into_iter().filter(|tenant| tenant.is_movable) {
            let (before, cost) = (states[&from].0, cost_of(tenant));
            let targets = states.iter_mut().filter(|(_, (_, room))| *room >= tenant.bytes);
            let Some((&to, target)) = targets.min_by(|a, b| a.1.0.total_cmp(&b.1.0)) else {
                continue;
            };
            let is_worthwhile = before > OVERLOADED * mean && cost >= SHARE_MIN * before;
            if is_worthwhile && target.0 + cost <= IMPROVED * before {
                *target = (target.0 + cost, target.1 - tenant.bytes);
                states.entry(from).and_modify(|source| source.0 -= cost);
                moves.push(Separation { tenant: tenant.clone(), to, overload: before / mean });
            }
        }
    }
    moves
}
