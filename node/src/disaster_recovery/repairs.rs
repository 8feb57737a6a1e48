//! Decides where each tenant lives after a recovery: a pure function of the directory and the
//! inventories of all shards.
//!
//! Any group may have lost its last entries, so a creation, a purge or a step of a move can be
//! missing in one group and present in another. The latest generation of an id wins, and among its
//! copies the one that has seen the latest step of a move.
//!
//! The log of the meta group can also end with entries that were never committed, and whose epochs
//! the lost nodes gave to other changes. So no generation proves that a tenant was purged. Rows
//! without a record get one, and rows that cannot keep their id are set aside.

use std::collections::BTreeMap;

use ranch_proto::GroupId;
use ranch_proto::directory::Directory;
use ranch_proto::schema::{
    FoundTenant, InventoryItem, Reconciliation, TenantFence, TenantRecord, move_step::Step,
    tenant_fence::State,
};

/// The tenants of each shard.
pub(super) type Inventories = BTreeMap<GroupId, Vec<InventoryItem>>;

#[derive(Debug, Default, PartialEq)]
pub(super) struct Repairs {
    /// Shards with the ids whose scrolls must be in files before any step, and before the end.
    pub(super) set_aside: Vec<(GroupId, String)>,
    /// Corrections of the directory.
    pub(super) found: Vec<FoundTenant>,
    /// Tenants that have moved, of which no complete copy is left, and that are not marked yet.
    pub(super) emptied: Vec<String>,
    /// Unmarked tenants that may have moved to a restarted shard, and continue from their source.
    pub(super) incomplete: Vec<String>,
    /// Steps that shards must apply, for tenants that the directory describes correctly.
    pub(super) steps: Vec<(GroupId, String, Step)>,
}

/// What one shard has of a tenant id.
#[derive(Clone, Copy, Default)]
struct Stored {
    generation: u64,
    is_written: bool,
    has_calls: bool,
    fence: TenantFence,
}

impl Stored {
    fn is_complete_copy_of(&self, generation: u64) -> bool {
        self.is_written && self.generation == generation && self.fence.state() != State::Incoming
    }

    /// Orders the complete copies of a tenant by age. Within an attempt, the source holds the
    /// tenant, then the target receives the last rows, and then the source may resume.
    fn rank(&self) -> (u64, u8) {
        let step = match self.fence.state() {
            State::Held => 0,
            _ if self.fence.floor == self.fence.attempt => 1,
            _ => 2,
        };
        (self.fence.attempt, step)
    }
}

pub(super) fn plan(
    directory: &Directory,
    pending: &Reconciliation,
    inventories: &Inventories,
) -> Repairs {
    let mut by_id: BTreeMap<&str, BTreeMap<GroupId, Stored>> = BTreeMap::new();
    for record in directory.tenants.values() {
        by_id.entry(&record.id).or_default().entry(GroupId(record.shard)).or_default();
    }
    for record in directory.tenant_moves.values() {
        by_id.entry(&record.tenant).or_default().entry(GroupId(record.to)).or_default();
    }
    for (shard, items) in inventories {
        for InventoryItem { id, generation, is_written, has_calls, fence } in items {
            // Rows without a generation belong to whichever tenant has the id.
            let known = || directory.tenants.get(id).map_or(0, |record| record.generation);
            let stored = Stored {
                generation: if *generation == 0 { known() } else { *generation },
                is_written: *is_written,
                has_calls: *has_calls,
                fence: fence.unwrap_or_default(),
            };
            by_id.entry(id).or_default().insert(*shard, stored);
        }
    }
    let mut repairs = Repairs::default();
    for (id, shards) in by_id {
        let record = directory.tenants.get(id);
        if let Some((generation, shard)) = correction(record, &shards) {
            repairs.found.push(FoundTenant { id: id.to_owned(), generation, shard });
            continue;
        }
        let unassigned = unassigned(record, pending, &shards);
        repairs.set_aside.extend(unassigned.into_iter().map(|shard| (shard, id.to_owned())));
        if let Some(record) = record {
            if is_emptied(record, &shards) {
                repairs.emptied.push(id.to_owned());
                continue;
            }
            if !pending.restarted.is_empty() && may_have_left(directory, record, &shards) {
                repairs.incomplete.push(id.to_owned());
                continue;
            }
        }
        for (shard, stored) in shards {
            let step = step(directory, id, shard, stored);
            repairs.steps.extend(step.map(|step| (shard, id.to_owned(), step)));
        }
    }
    repairs
}

/// The generation and shard of a tenant, if its record is wrong or missing.
fn correction(
    record: Option<&TenantRecord>,
    shards: &BTreeMap<GroupId, Stored>,
) -> Option<(u64, u32)> {
    let known = record.map(|record| (record.generation, record.shard));
    let generations = shards.values().map(|stored| stored.generation);
    let newest = generations.chain(known.map(|(generation, _)| generation)).max()?;
    let copies = shards.iter().filter(|(_, stored)| stored.is_complete_copy_of(newest));
    let latest = copies.max_by_key(|(shard, it)| (it.rank(), known == Some((newest, shard.0))));
    let Some((&GroupId(shard), _)) = latest else {
        let is_purged = record.is_some_and(|it| it.generation < newest && !it.purging);
        return is_purged.then_some((newest, 0));
    };
    (known != Some((newest, shard))).then_some((newest, shard))
}

/// The shards with rows of an id without a correction, unless the copy that continues has all
/// their writes.
fn unassigned(
    record: Option<&TenantRecord>,
    pending: &Reconciliation,
    shards: &BTreeMap<GroupId, Stored>,
) -> Vec<GroupId> {
    let continued = record.filter(|record| !record.purging && has_copy(record, shards));
    let is_covered = |stored: &Stored, record: &TenantRecord| {
        if stored.fence.state() != State::Incoming {
            return stored.generation == record.generation;
        }
        // These rows have no generation yet, but a move begins after the creation of its tenant. A
        // restarted source may have lost writes that it has sent, unless it has a step of the move.
        let (attempt, source) = (stored.fence.attempt, shards[&GroupId(record.shard)]);
        attempt >= record.generation
            && (source.fence.attempt >= attempt || !pending.restarted.contains(&record.shard))
    };
    let is_unassigned = |stored: &Stored| {
        (stored.is_written || stored.fence.state() == State::Incoming)
            && !continued.is_some_and(|record| is_covered(stored, record))
    };
    shards.iter().filter(|(_, stored)| is_unassigned(stored)).map(|(shard, _)| *shard).collect()
}

/// Whether the shard of a tenant has a complete copy of it.
fn has_copy(record: &TenantRecord, shards: &BTreeMap<GroupId, Stored>) -> bool {
    shards.get(&GroupId(record.shard)).is_some_and(|it| it.is_complete_copy_of(record.generation))
}

/// Whether a tenant without a correction needs the mark of an empty one: its shard has released it
/// or has not received it, and no other shard has a complete copy.
fn is_emptied(record: &TenantRecord, shards: &BTreeMap<GroupId, Stored>) -> bool {
    let stored = shards.get(&GroupId(record.shard)).copied().unwrap_or_default();
    let is_marked = record.loss.is_some_and(|loss| loss.empty);
    !has_copy(record, shards) && !serves(record, stored) && !record.purging && !is_marked
}

/// Whether the shard of an unmarked tenant holds it for a move whose target is not known any more.
fn may_have_left(
    directory: &Directory,
    record: &TenantRecord,
    shards: &BTreeMap<GroupId, Stored>,
) -> bool {
    let fence = shards.get(&GroupId(record.shard)).map_or_default(|it| it.fence);
    let is_known =
        directory.tenant_moves.get(&record.id).is_some_and(|it| it.attempt == fence.attempt);
    fence.state() == State::Held && !is_known && record.loss.is_none() && !record.purging
}

fn serves(record: &TenantRecord, stored: Stored) -> bool {
    let has_predecessor = stored.is_written && stored.generation < record.generation;
    let fence = stored.fence;
    fence.check(record.tenure()).is_ok() && fence.floor >= record.arrived && !has_predecessor
}

/// The step after which a shard serves a tenant if the directory says so, and else has no rows.
fn step(directory: &Directory, id: &str, shard: GroupId, stored: Stored) -> Option<Step> {
    let fence = stored.fence;
    if let Some(record) = directory.tenants.get(id).filter(|record| record.shard == shard.0) {
        return (!serves(record, stored)).then_some(Step::Reopen(true));
    }
    // The first step of an interrupted attempt may still be on its way.
    let moving = directory.tenant_moves.get(id);
    let expects_step = moving.is_some_and(|it| it.to == shard.0 && fence.attempt < it.attempt);
    let has_rows = stored.is_written || stored.has_calls || fence.state() != State::Open;
    (has_rows || expects_step).then_some(Step::Release(0))
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::Loss;

    use super::*;

    /// The directory has lost its changes after this epoch. Shard 1 has restarted.
    const EPOCH: u64 = 40;
    const RELEASE: Step = Step::Release(0);
    const REOPEN: Step = Step::Reopen(true);

    /// Generations with their shards, and shards with their steps.
    type Planned = (Vec<(u64, u32)>, Vec<(u32, Step)>);

    fn rows(generation: u64, state: State, floor: u64, attempt: u64) -> InventoryItem {
        let fence = Some(TenantFence { state: state.into(), floor, attempt, ..<_>::default() });
        InventoryItem { id: "will".into(), generation, is_written: true, has_calls: false, fence }
    }

    fn unmoved(generation: u64) -> InventoryItem {
        rows(generation, State::Open, 0, 0)
    }

    fn emptied(item: InventoryItem) -> InventoryItem {
        InventoryItem { is_written: false, ..item }
    }

    /// The repairs for a record with this generation, shard and arrival, whose loss is marked.
    fn repairs_for(record: Option<(u64, u32, u64)>, items: &[(u32, InventoryItem)]) -> Repairs {
        let mut directory = Directory::default();
        if let Some((generation, shard, arrived)) = record {
            let (id, loss) = ("will".to_owned(), Some(Loss { empty: true, ..Loss::default() }));
            let record = TenantRecord { id, generation, shard, arrived, loss, ..<_>::default() };
            directory.tenants.insert(record);
        }
        let inventories = items.iter().map(|(shard, it)| (GroupId(*shard), vec![it.clone()]));
        let pending = Reconciliation { epoch: EPOCH, restarted: vec![1] };
        plan(&directory, &pending, &inventories.collect())
    }

    /// The corrections and steps, which follow the marks of losses.
    fn planned(record: Option<(u64, u32, u64)>, items: &[(u32, InventoryItem)]) -> Planned {
        let Repairs { found, steps, .. } = repairs_for(record, items);
        let steps = steps.into_iter().map(|(shard, _, step)| (shard.0, step));
        (found.iter().map(|it| (it.generation, it.shard)).collect(), steps.collect())
    }

    #[test]
    fn consistent_tenants_need_no_repair() {
        let left = emptied(rows(0, State::Open, 30, 30));
        let arrived = rows(7, State::Open, 30, 30);
        for (record, items) in [
            (Some((7, 1, 0)), vec![(1, unmoved(7))]),
            (Some((7, 1, 0)), vec![(1, unmoved(0))]),
            (Some((7, 1, 0)), vec![]),
            (Some((7, 2, 30)), vec![(1, left), (2, arrived)]),
            (Some((9, 2, 0)), vec![(2, emptied(unmoved(8)))]),
            (None, vec![(2, emptied(unmoved(8)))]),
        ] {
            assert_eq!(planned(record, &items), (vec![], vec![]), "{record:?} {items:?}");
        }
    }

    #[test]
    fn the_directory_learns_of_lost_creations_and_purges() {
        for generation in [EPOCH - 1, EPOCH + 1] {
            assert_eq!(planned(None, &[(1, unmoved(generation))]), (vec![(generation, 1)], vec![]));
        }
        assert_eq!(planned(Some((7, 2, 0)), &[(2, unmoved(50))]), (vec![(50, 2)], vec![]));
        assert_eq!(planned(Some((7, 2, 0)), &[(2, emptied(unmoved(8)))]), (vec![(8, 0)], vec![]));
        let purged_later = [(1, unmoved(50)), (2, emptied(unmoved(51)))];
        assert_eq!(planned(None, &purged_later), (vec![], vec![(1, RELEASE)]));
    }

    #[test]
    fn a_shard_repeats_lost_purges_and_releases() {
        let released = (vec![], vec![(1, RELEASE)]);
        assert_eq!(planned(Some((9, 1, 0)), &[(1, unmoved(7))]), (vec![], vec![(1, REOPEN)]));
        assert_eq!(planned(Some((9, 2, 0)), &[(1, unmoved(7))]), released);
        let arrived = rows(7, State::Open, 30, 30);
        assert_eq!(planned(Some((7, 2, 30)), &[(1, unmoved(7)), (2, arrived)]), released);
    }

    #[test]
    fn rows_are_set_aside_unless_a_later_copy_continues() {
        let (held, arrived) = (rows(7, State::Held, 0, 30), rows(7, State::Open, 30, 30));
        let incoming = emptied(rows(0, State::Incoming, 30, 30));
        for (record, items, expected) in [
            (Some((9, 1, 0)), vec![(1, unmoved(7))], vec![1]),
            (Some((9, 2, 0)), vec![(1, unmoved(7)), (2, unmoved(9))], vec![1]),
            (None, vec![(1, unmoved(50)), (2, emptied(unmoved(51)))], vec![1]),
            (Some((7, 2, 30)), vec![(2, incoming.clone())], vec![2]),
            (Some((35, 3, 0)), vec![(3, unmoved(35)), (2, incoming.clone())], vec![2]),
            (Some((7, 1, 0)), vec![(1, unmoved(7)), (2, incoming.clone())], vec![2]),
            (Some((7, 3, 0)), vec![(3, unmoved(7)), (2, incoming.clone())], vec![]),
            (Some((7, 1, 0)), vec![(1, held.clone()), (2, incoming)], vec![]),
            (Some((7, 2, 30)), vec![(1, held), (2, arrived)], vec![]),
            (Some((7, 1, 0)), vec![(1, unmoved(7))], vec![]),
        ] {
            let set_aside = repairs_for(record, &items).set_aside;
            let shards: Vec<_> = set_aside.iter().map(|(shard, _)| shard.0).collect();
            assert_eq!(shards, expected, "{record:?} {items:?}");
        }
    }

    #[test]
    fn a_tenant_whose_move_is_lost_is_marked_before_it_reopens() {
        let mut directory = Directory::default();
        let record = TenantRecord { id: "will".into(), generation: 7, shard: 2, ..<_>::default() };
        directory.tenants.insert(record);
        let pending = Reconciliation { epoch: EPOCH, restarted: vec![1] };
        let repairs = |item| plan(&directory, &pending, &[(GroupId(2), vec![item])].into());
        let marked = vec!["will".to_owned()];
        let held = repairs(rows(7, State::Held, 0, 30));
        assert_eq!(held, Repairs { incomplete: marked.clone(), ..Repairs::default() });
        let released = repairs(emptied(rows(0, State::Open, 30, 30)));
        assert_eq!(released, Repairs { emptied: marked, ..Repairs::default() });
        assert_eq!(repairs(unmoved(7)), Repairs::default());
    }

    #[test]
    fn the_latest_complete_copy_of_a_moving_tenant_wins() {
        let (held, resumed) = (rows(7, State::Held, 0, 30), rows(7, State::Open, 0, 30));
        let (incoming, arrived) = (rows(7, State::Incoming, 30, 30), rows(7, State::Open, 30, 30));
        let (before, after) = (Some((7, 1, 0)), Some((7, 2, 30)));
        for (record, source, target, expected) in [
            (before, &held, &arrived, (vec![(7, 2)], vec![])),
            (before, &unmoved(7), &arrived, (vec![(7, 2)], vec![])),
            (before, &resumed, &arrived, (vec![], vec![(2, RELEASE)])),
            (before, &held, &incoming, (vec![], vec![(1, REOPEN), (2, RELEASE)])),
            (after, &held, &incoming, (vec![(7, 1)], vec![])),
            (after, &held, &arrived, (vec![], vec![(1, RELEASE)])),
            (after, &emptied(arrived.clone()), &incoming, (vec![], vec![(2, REOPEN)])),
        ] {
            let items = [(1, source.clone()), (2, target.clone())];
            assert_eq!(planned(record, &items), expected, "{record:?} {items:?}");
        }
    }
}
