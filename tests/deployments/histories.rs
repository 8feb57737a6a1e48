//! Seeded histories of edits, slips, dead machines and interruptions, which attack R30.
//!
//! `RANCH_HISTORIES=2000` chooses their number, and `RANCH_DEPLOY_SEED=7` repeats one.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use fastrand::Rng;
use ranch::deploy::Loss;

use crate::operator::{Draft, End, Flags, Zones, deploy};
use crate::oracle::Case;
use crate::world::{CAPACITY, CLOSED_PORT, FATAL_SETTING, SHARDS, USED_PORT, World};

/// Runs of the command in each history, before the last one.
const RUNS: usize = 8;
const HARMS: [Loss; 3] = [Loss::Address, Loss::Tolerance, Loss::DiskSpace];

struct History {
    rng: Rng,
    world: World,
    /// The file as it is now, and as it was at the last success.
    draft: Draft,
    good: Draft,
    build: u32,
    /// The highest id that any file has had.
    last_id: u32,
    log: String,
}

impl History {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let last_id = rng.choice([1, 2, 3, 3, 4, 4, 5, 6]).unwrap();
        let mut draft = Draft::new(1..=last_id);
        draft.zones = rng.choice([Zones::None, Zones::OneEach]).unwrap();
        let (world, good) = (World::default(), draft.clone());
        Self { rng, world, draft, good, build: 1, last_id, log: String::new() }
    }

    fn members(&self) -> Vec<u32> {
        self.world.clusters.first().map_or_default(|it| it.members.keys().copied().collect())
    }

    fn add_node(&mut self) {
        self.last_id += 1;
        self.draft.nodes.insert(self.last_id);
    }

    fn drop_node(&mut self) {
        if self.draft.nodes.len() > 1 {
            let id = self.rng.choice(self.draft.nodes.clone()).unwrap();
            self.draft.nodes.remove(&id);
        }
    }

    fn edit(&mut self) {
        let (rng, draft) = (&mut self.rng, &mut self.draft);
        match rng.u32(0..22) {
            0..=2 => self.add_node(),
            3..=6 => self.drop_node(),
            7 => {
                self.drop_node();
                self.add_node();
            }
            8 => draft.log_keep_mb = rng.u64(20..100),
            9 => draft.delay_s = rng.choice([None, Some(0), Some(300), Some(900)]).unwrap(),
            10 => draft.replicas = rng.choice([None, Some(1), Some(3), Some(5)]).unwrap(),
            11 => draft.zones = rng.choice([Zones::None, Zones::OneEach, Zones::AllInOne]).unwrap(),
            12 => draft.port = rng.choice([1337, 8443]),
            13 => self.build += 1,
            // The rest are slips.
            14 | 15 => draft.port = None,
            16 => draft.port = rng.choice([USED_PORT, CLOSED_PORT]),
            17 => draft.has_unreadable_key = true,
            18 => draft.log_keep_mb = FATAL_SETTING,
            19 if !self.world.clusters.is_empty() => draft.name = "nroth",
            20 if !self.world.clusters.is_empty() => {
                draft.nodes.clear();
                (0..3).for_each(|_| self.add_node());
            }
            _ => {}
        }
    }

    /// What happens between two deployments: failures, repairs, other commands and new data.
    fn live(&mut self) {
        let (members, event) = (self.members(), self.rng.u32(0..20));
        let Some(id) = self.rng.choice(members.clone()) else { return };
        let world = &mut self.world;
        let (can_spare, serves) =
            (world.survives(&world.clusters[0], &[id]), world.survives(&world.clusters[0], &[]));
        let what = match event {
            0..=2 if can_spare => {
                world.host(id).stop();
                world.host(id).is_dead = true;
                let cluster = &mut world.clusters[0];
                let working =
                    cluster.members.values().filter(|it| !it.is_replaced && it.leaving.is_none());
                let mut healed = cluster.clone();
                healed.members.get_mut(&id).unwrap().is_replaced = true;
                healed.place();
                if working.count() > 3.max(cluster.replicas as usize)
                    && event > 0
                    && !healed.is_fuller_than(cluster)
                {
                    *cluster = healed;
                }
                "dies"
            }
            3 => {
                self.revive();
                "and all others are repaired"
            }
            4 => {
                world.host(id).stop();
                "is stopped"
            }
            5 => {
                for id in &members {
                    world.host(*id).stop();
                }
                "and all others are stopped"
            }
            6 => {
                for id in &members {
                    world.host(*id).router = None;
                }
                "and all others lose their routers"
            }
            7 | 8 if serves => {
                world.clusters[0].delay_s = self.rng.choice([0, 300, 1800]);
                "sets the healing delay"
            }
            9 | 10 => {
                let cluster = &mut world.clusters[0];
                let count = |id: &u32| cluster.shards.iter().filter(|it| it.contains(id)).count();
                let most = members.iter().map(count).max().unwrap() as u64;
                // No disk can get more than all shards.
                cluster.shard_bytes = (CAPACITY * 3 / 4 / most).min(CAPACITY / SHARDS as u64);
                "gets much data"
            }
            11 => {
                (0..10).for_each(|_| world.tick());
                "waits"
            }
            _ => return,
        };
        writeln!(self.log, "\nranch{id} {what}").unwrap();
    }

    fn revive(&mut self) {
        for id in self.members() {
            if std::mem::take(&mut self.world.host(id).is_dead) {
                self.world.host(id).restart();
                self.world.clusters[0].members.get_mut(&id).unwrap().is_replaced = false;
                self.world.clusters[0].place();
            }
        }
    }

    fn flags(&mut self) -> Flags {
        let mut flags = Flags { build: self.build, ..Flags::default() };
        let unlisted = self.members().into_iter().filter(|it| !self.draft.nodes.contains(it));
        let is_dead = |id: &&u32| self.world.hosts.get(*id).is_some_and(|it| it.is_dead);
        if self.rng.u32(0..5) > 0 {
            flags.remove = unlisted.collect();
            flags.skip = self.draft.nodes.iter().filter(is_dead).copied().collect();
        }
        match self.rng.u32(0..30) {
            0 => flags.remove.push(99),
            1 => flags.skip.extend(self.rng.choice(self.draft.nodes.clone())),
            2 | 3 => flags.is_dry = true,
            4..=7 => flags.says_yes = true,
            _ => {}
        }
        flags.accept = HARMS.into_iter().filter(|_| self.rng.u32(0..4) == 0).collect();
        let limit = if flags.remove.is_empty() { 25 } else { 8 };
        flags.killed_after = (self.rng.u32(0..3) == 0).then(|| self.rng.u32(0..limit));
        flags
    }

    async fn run(&mut self, flags: &Flags) -> Result<End, String> {
        let (before, draft) = (self.world.clone(), &self.draft);
        let run = deploy(&mut self.world, draft, flags).await;
        writeln!(self.log, "\n{draft:?}\n{flags:?}\n{}=> {:?}", run.said, run.end).unwrap();
        Case { before: &before, after: &self.world, draft, flags, run: &run }.judge()?;
        Ok(run.end)
    }

    async fn play(&mut self) -> Result<(), String> {
        for _ in 0..RUNS {
            self.live();
            (0..self.rng.choice([0, 1, 1, 1, 2]).unwrap()).for_each(|_| self.edit());
            let flags = self.flags();
            let end = self.run(&flags).await?;
            // The operator has asked for a second cluster, and has been told so.
            if self.world.clusters.len() > 1 || self.is_founding_another() {
                return Ok(());
            }
            match end {
                End::Healthy(_) => self.good = self.draft.clone(),
                End::Killed if self.rng.bool() => {}
                _ => self.take_back(),
            }
        }
        // Whatever has happened, a right file for the present members repairs the cluster.
        self.revive();
        self.take_back();
        // A machine from an abandoned file could join during that run.
        if !self.world.clusters.is_empty() {
            self.world.hosts.retain(|_, it| it.cluster.is_some());
        }
        self.draft.nodes = self.members().into_iter().collect();
        self.draft.replicas = self.world.clusters.first().map(|it| it.replicas);
        let is_settled = self
            .world
            .clusters
            .iter()
            .flat_map(|it| it.members.values())
            .all(|it| it.leaving.is_none());
        if self.draft.nodes.is_empty() {
            self.draft.nodes.clone_from(&self.good.nodes);
        }
        let flags = Flags { accept: HARMS.into(), build: self.build, ..Flags::default() };
        match self.run(&flags).await? {
            End::Failed(_) if is_settled => {
                Err("a right file does not repair the cluster".to_owned())
            }
            _ => Ok(()),
        }
    }

    fn is_founding_another(&self) -> bool {
        let is_begun = |id: &u32| self.world.hosts.get(id).is_some_and(|it| it.file.is_some());
        let members = self.members();
        !members.is_empty()
            && !self.draft.nodes.iter().any(|it| members.contains(it))
            && self.draft.nodes.iter().any(is_begun)
    }

    /// Returns to the last good file, without the nodes that have left since.
    fn take_back(&mut self) {
        self.draft = self.good.clone();
        let members = self.members();
        if !members.is_empty() {
            self.draft.nodes = members.into_iter().collect();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn histories_of_deployments_match_the_file_and_confirm_each_harm() {
    let number = |name: &str| std::env::var(name).ok().map(|it| it.parse::<u64>().unwrap());
    let all = 0..number("RANCH_HISTORIES").unwrap_or(300);
    let (mut runs, mut successes, mut faults) = (0, 0, BTreeMap::new());
    for seed in number("RANCH_DEPLOY_SEED").map_or(all, |it| it..it + 1) {
        let mut history = History::new(seed);
        if let Err(fault) = Box::pin(history.play()).await {
            // The first history of each kind of fault.
            let kind: String = fault.chars().filter(|it| !it.is_ascii_digit()).collect();
            faults
                .entry(kind)
                .or_insert_with(|| format!("{}\nseed {seed}: {fault}\n", history.log));
        }
        runs += history.log.matches("=> ").count();
        successes += history.log.matches("=> Healthy").count();
    }
    println!("{successes} of {runs} runs have succeeded");
    assert!(faults.is_empty(), "{}", faults.into_values().collect::<String>());
}
