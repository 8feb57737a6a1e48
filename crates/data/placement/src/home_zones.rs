//! Assigns shards to the home zones of tenants, and tenants to the shards of their zones.
//!
//! A zone's share of the shards is its share of the tenants, but at least one shard, and at most
//! one for each tenant. A zone keeps its shards while it has up to twice its share. Whether an
//! assignment changes depends only on these numbers, never on where the tenants are. So moving them
//! causes no further moves.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ranch_proto::directory::{Directory, TenantKind};
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{HomeZone, MoveReason, TenantRecord};

use super::ShardRing;

/// A hash ring for each zone that has shards.
pub(super) struct HomeRings<'a>(BTreeMap<&'a str, ShardRing>);

impl<'a> HomeRings<'a> {
    pub(super) fn new(directory: &'a Directory) -> Self {
        let mut shards: BTreeMap<&str, Vec<GroupId>> = BTreeMap::new();
        for home in directory.home_zones() {
            shards.entry(&home.zone).or_default().push(GroupId(home.shard));
        }
        let rings = shards.into_iter().map(|(zone, ids)| (zone, ShardRing::new(ids.into_iter())));
        Self(rings.collect())
    }

    /// The shard for a tenant, if it has a home zone with shards.
    pub(super) fn shard_for(&self, tenant: &TenantRecord) -> Option<GroupId> {
        Some(self.0.get(tenant.home_zone.as_str())?.shard_for_new_tenant(&tenant.id))
    }
}

/// The tenants that must move to a shard of their home zone, each with this shard.
pub fn tenants_to_move_home(directory: &Directory) -> Vec<(&TenantRecord, GroupId)> {
    let rings = HomeRings::new(directory);
    let tenants = directory.tenants.of_kind(TenantKind::WithHomeZone);
    tenants
        .filter(|tenant| !tenant.purging)
        .filter(|tenant| tenant.placed_by() != MoveReason::Manual)
        .filter(|tenant| !directory.is_at_home(tenant))
        .filter_map(|tenant| Some((tenant, rings.shard_for(tenant)?)))
        .collect()
}

/// The shards on which a new tenant with this home zone could not stay. If the zone has no shard
/// yet, it will get one that no other zone has.
pub fn shards_away_from(directory: &Directory, zone: &str) -> Vec<GroupId> {
    let has_shard = directory.home_zones().iter().any(|home| home.zone == zone);
    let is_away = |id: &GroupId| directory.home_zone_of(*id).map_or(has_shard, |it| it != zone);
    directory.shards.keys().copied().filter(is_away).collect()
}

/// The assignment of shards to zones that the directory should have. Once it is recorded, the
/// function returns it unchanged.
pub fn plan_home_zones(directory: &Directory) -> Vec<HomeZone> {
    let has_zones = directory.tenants.of_kind(TenantKind::WithHomeZone).next().is_some();
    if !has_zones && directory.home_zones().is_empty() {
        return Vec::new();
    }
    let mut plan = ZonePlan::new(directory);
    while let Some(shard) = plan.next_release() {
        plan.homes.remove(&shard);
    }
    while let Some((shard, zone)) = plan.next_assignment() {
        plan.homes.insert(shard, zone);
    }
    let record = |(shard, zone): (GroupId, &str)| HomeZone { shard: shard.0, zone: zone.into() };
    plan.homes.into_iter().map(record).collect()
}

/// The plan in progress.
struct ZonePlan<'a> {
    directory: &'a Directory,
    homes: BTreeMap<GroupId, &'a str>,
    /// The numbers of tenants. Home zones that the cluster lacks are left out.
    by_zone: BTreeMap<&'a str, usize>,
    by_shard: BTreeMap<u32, usize>,
    by_shard_and_zone: BTreeMap<(u32, &'a str), usize>,
    tenants: usize,
}

impl<'a> ZonePlan<'a> {
    fn new(directory: &'a Directory) -> Self {
        let recorded = directory.home_zones().iter();
        let mut plan = Self {
            directory,
            homes: recorded.map(|home| (GroupId(home.shard), home.zone.as_str())).collect(),
            by_zone: BTreeMap::new(),
            by_shard: BTreeMap::new(),
            by_shard_and_zone: BTreeMap::new(),
            tenants: 0,
        };
        let zones = directory.zones();
        for tenant in directory.tenants.values().filter(|tenant| !tenant.purging) {
            plan.tenants += 1;
            *plan.by_shard.entry(tenant.shard).or_default() += 1;
            if let Some(&zone) = zones.get(tenant.home_zone.as_str()) {
                *plan.by_zone.entry(zone).or_default() += 1;
                *plan.by_shard_and_zone.entry((tenant.shard, zone)).or_default() += 1;
            }
        }
        plan
    }

    /// The number of shards that a zone should have.
    fn share(&self, zone: &str) -> usize {
        let shards = self.directory.shards.len();
        self.by_zone.get(zone).map_or(0, |&own| (shards * own / self.tenants).clamp(1, own))
    }

    fn shard_counts(&self) -> BTreeMap<&'a str, usize> {
        let mut counts = BTreeMap::new();
        for zone in self.homes.values() {
            *counts.entry(*zone).or_default() += 1;
        }
        counts
    }

    fn tenants_of(&self, GroupId(shard): GroupId, zone: &'a str) -> usize {
        self.by_shard_and_zone.get(&(shard, zone)).copied().unwrap_or(0)
    }

    /// A shard of a zone that has far too many.
    fn next_release(&self) -> Option<GroupId> {
        let counts = self.shard_counts();
        let surplus = self.homes.iter().filter(|(_, zone)| counts[*zone] > 2 * self.share(zone));
        surplus.min_by_key(|(shard, zone)| self.tenants_of(**shard, zone)).map(|(shard, _)| *shard)
    }

    /// A shard for a zone that has less than its share. The zone with the fewest chooses first.
    fn next_assignment(&self) -> Option<(GroupId, &'a str)> {
        let counts = self.shard_counts();
        let count = |zone: &str| counts.get(zone).copied().unwrap_or(0);
        let mut needy: Vec<&str> = self.by_zone.keys().copied().collect();
        needy.retain(|zone| count(zone) < self.share(zone));
        needy.sort_by_key(|zone| (count(zone), Reverse(self.by_zone[zone])));
        needy.into_iter().find_map(|zone| {
            // The margin keeps a shard from changing its zone whenever a tenant comes or goes.
            let keeps = |owner: &str| if count(zone) == 0 { 1 } else { self.share(owner) + 1 };
            let is_available =
                |id: &GroupId| self.homes.get(id).is_none_or(|owner| count(owner) > keeps(owner));
            let available = self.directory.shards.keys().copied().filter(is_available);
            Some((available.min_by_key(|shard| self.rank(*shard, zone))?, zone))
        })
    }

    /// The rank of a shard for a zone, by what would have to move. The lowest one is chosen.
    fn rank(&self, shard: GroupId, zone: &'a str) -> impl Ord + use<> {
        let nodes = self.directory.shards[&shard].goal_nodes();
        let place = nodes.iter().position(|node| self.directory.is_in_zone(*node, zone));
        let own = self.tenants_of(shard, zone);
        let others = self.by_shard.get(&shard.0).map_or(0, |all| all - own);
        (self.homes.contains_key(&shard), place.is_none(), Reverse(own), place != Some(0), others)
    }
}
