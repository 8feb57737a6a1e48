//! What a seed chooses: the cluster, and the steps of its history. Pure.

use fastrand::Rng;

/// The tenants that work, and whether each keeps earlier versions.
pub(super) const TENANTS: [(&str, bool); 3] = [("ann", true), ("bob", true), ("cat", false)];
/// Size of a folder of notes whose copies in the history exceed the reserve, in MiB.
const LARGE_MIB: u64 = 24;
/// More files than any room holds.
const FLOOD: Action = Action::Fill { has_notes: false, mib: 40 };

/// A generated history.
#[derive(Debug)]
pub struct Plan {
    pub seed: u64,
    pub nodes: u32,
    pub shards: u32,
    /// Number of [`TENANTS`]. A single one has no tiny neighbour either.
    pub(super) tenants: usize,
    pub(super) steps: Vec<Step>,
    /// Whether the tenants finally make space themselves, instead of the other program.
    pub(super) ends_with_erasure: bool,
}

/// A step of a history. A missing node stands for all nodes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// What each tenant does, concurrently.
    Work([Option<Action>; 3]),
    /// The other program grows for good, but leaves this much above the reserve.
    Squeeze {
        room_mib: u64,
    },
    /// The other program leaves less than the reserve, until [`Step::Release`].
    Press {
        node: Option<u32>,
        left_mib: u64,
    },
    Release,
    Restart {
        node: Option<u32>,
    },
    /// A node gets an empty disk, or is off until [`Step::Return`].
    Fail {
        node: u32,
        loses_data: bool,
    },
    Return,
}

/// What a tenant or the operator does. It chooses among the folders that it has by then.
#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    /// Fills a new folder with short notes or with files, until it is refused or has this size.
    Fill {
        has_notes: bool,
        mib: u64,
    },
    Edit,
    DeleteNote,
    Delete,
    Move,
    Revert,
    DeleteAndErase,
    Erase,
    EraseEverything,
    Purge,
    Revoke,
    /// Sets a quota of this share of all that the tenant has stored, writes, and removes the quota.
    Quota {
        percent: u64,
    },
    Search,
}

impl Plan {
    /// Most clusters have one node and little data, because each replica of a scroll costs time.
    pub fn choose(seed: u64) -> Self {
        let rng = &mut Rng::with_seed(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        // Large folders are rare, but any twenty seeds have an even and an odd one.
        let has_large_notes = matches!(seed % 20, 2 | 11);
        let nodes = if has_large_notes { 1 } else { pick(rng, &[1, 1, 1, 1, 1, 1, 1, 3, 3, 4]) };
        let shards = if nodes == 4 { 2 } else { pick(rng, &[1, 1, 2]) };
        let tenants = pick(rng, &[1, 3, 3, 3, 3, 3]);
        let ends_with_erasure = rng.bool() && !has_large_notes;
        let mut plan = Self { seed, nodes, shards, tenants, steps: Vec::new(), ends_with_erasure };

        let mib = if has_large_notes { LARGE_MIB } else { 1 };
        let mut stock = [Some(Action::Fill { has_notes: true, mib }), None, None];
        let has_large_files = tenants > 1 && rng.u32(..if nodes == 1 { 4 } else { 10 }) == 0;
        let owner = rng.usize(1..3);
        stock[owner] = has_large_files.then_some(Action::Fill { has_notes: false, mib: 13 });
        plan.steps.push(Step::Work(stock));
        // With the largest room, a node builds search indexes.
        let room_mib =
            pick(rng, if nodes == 1 { &[6, 6, 8, 8, 12, 34] } else { &[6, 6, 6, 6, 8, 10] });
        plan.steps.push(Step::Squeeze { room_mib });
        if has_large_notes || rng.u8(..4) > 0 {
            plan.add_work(rng.usize(..tenants), FLOOD);
        }
        if has_large_notes {
            plan.add_work(
                0,
                pick(rng, &[Action::Delete, Action::Delete, Action::Delete, Action::Move]),
            );
        }
        for _ in 0..if has_large_notes { 2 } else { rng.u8(4..=7) } {
            plan.add_any(rng);
        }
        if has_large_files {
            plan.add_work(owner, pick(rng, &[Action::DeleteAndErase, Action::Purge]));
        }
        plan
    }

    pub fn replicas(&self) -> u32 {
        self.nodes.min(3)
    }

    fn add_work(&mut self, tenant: usize, action: Action) {
        let mut actions = [None; 3];
        actions[tenant] = Some(action);
        self.steps.push(Step::Work(actions));
    }

    fn add_any(&mut self, rng: &mut Rng) {
        let node = rng.u32(1..=self.nodes);
        let one_or_all = (rng.u8(..3) == 0).then_some(node);
        let is_pressed = self.steps.iter().rev().find_map(|step| match step {
            Step::Press { .. } => Some(true),
            Step::Release => Some(false),
            _ => None,
        });
        let step = match rng.u8(..100) {
            0..16 if is_pressed == Some(true) => {
                pick(rng, &[Step::Release, Step::Restart { node: one_or_all }])
            }
            0..16 => Step::Press { node: one_or_all, left_mib: pick(rng, &[12, 8, 8, 0]) },
            16..24 => Step::Restart { node: one_or_all },
            24..28 if is_pressed != Some(true) => Step::Squeeze { room_mib: 6 },
            28..44 if self.nodes > 1 => Step::Fail { node, loses_data: rng.u8(..3) == 0 },
            44..48 if self.nodes > 1 => Step::Return,
            48..64 => Step::Work([0, 1, 2].map(|it| (it < self.tenants).then(|| action(rng)))),
            _ => return self.add_work(pick(rng, &[0, 0, 1, 2]) % self.tenants, action(rng)),
        };
        self.steps.push(step);
    }
}

fn action(rng: &mut Rng) -> Action {
    match rng.u8(..100) {
        0..9 => FLOOD,
        9..14 => Action::Fill { has_notes: true, mib: 2 },
        14..18 => Action::Edit,
        18..28 => Action::DeleteNote,
        28..42 => Action::Delete,
        42..52 => Action::Move,
        52..60 => Action::Revert,
        60..73 => Action::DeleteAndErase,
        73..80 => Action::Erase,
        80..84 => Action::Purge,
        84..89 => Action::Revoke,
        89..95 => Action::Quota { percent: pick(rng, &[10, 50, 90, 200]) },
        _ => Action::Search,
    }
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}
