//! Generated histories of a vault: two computers with an editor and git, and agents in the cluster.
//!
//! The [actors] do what people and tools do. The [oracle] follows marked texts, and knows nothing
//! about the sync's decisions. A [computer] skips the few actions after which no sync could tell
//! what has happened. Each turn has its own random numbers, so a history can be shortened.

mod actors;
mod computer;
mod oracle;

use std::rc::Rc;

use ranch_sync::names::Naming;

use super::folder::Files;
use super::{CLIENT, Chances, Syncable, World};
use computer::{Computer, Step, Tool, WORK_INDEX};
use oracle::{Oracle, notes};

/// Syncs of each computer at the end, after which all must be in step.
const FINAL_SYNCS: usize = 3;

pub struct History<F: Syncable> {
    pub world: Rc<World<F>>,
    seed: u64,
    computers: [Computer; 2],
    oracle: Oracle,
    /// Whether some syncs fail or crash.
    has_faults: bool,
}

impl<F: Syncable> History<F> {
    pub fn new(seed: u64) -> Self {
        let world = World::<F>::new(seed, Naming::default());
        let computers = [0, 1].map(|who| {
            let has_inodes = world.happens(700);
            world.machines[who].has_inodes.set(has_inodes);
            world.note(format!("{who}: has inodes: {has_inodes}"));
            Computer::new(has_inodes)
        });
        let has_faults = world.happens(300);
        Self { world, seed, computers, oracle: Oracle::default(), has_faults }
    }

    /// Plays these turns, and panics if the sync breaks a promise.
    pub fn play(&mut self, turns: &[u64]) {
        self.furnish();
        for turn in turns {
            self.world.random.replace(fastrand::Rng::with_seed((self.seed << 16) + turn));
            self.act();
        }
        self.world.note("all computers are online".to_owned());
        for who in [0, 1].repeat(FINAL_SYNCS) {
            self.sync(who);
        }
        self.oracle.check_end(&self.sides());
    }

    /// The files of both computers, and the scrolls.
    fn sides(&self) -> [Files; 3] {
        [self.files(0), self.files(1), self.world.tenant.borrow().files()]
    }

    fn files(&self, who: usize) -> Files {
        self.computers[who].files()
    }

    fn sync(&mut self, who: usize) {
        self.sync_with(who, Chances::default());
    }

    fn sync_with(&mut self, who: usize, chances: Chances) {
        let is_complete = chances.error + chances.crash == 0;
        if self.world.happens(500) || !self.computers[who].is_sure() {
            self.world.stop(who);
        }
        let (before, first_line) = (self.files(who), self.world.log.borrow().len());
        let revision = self.world.tenant.borrow().revision;
        let unsynced = self.computers[who].unsynced();
        self.oracle.note_clashes(&unsynced, &self.world.tenant.borrow().files());
        self.world.chances.set(chances);
        let result = self.world.sync(who);
        assert!(result.as_ref().err().is_none_or(|it| !is_complete && it.is_transient()));
        self.computers[who].note_sync(self.world.machines[who].folder.files(), is_complete);
        let (files, scrolls) = (self.files(who), self.world.tenant.borrow().files());
        let recorded = self.world.tenant.borrow().changes(revision).unwrap().changes;
        self.computers[1 - who].has_hidden_rename |= recorded.iter().any(|change| {
            change.path.ends_with(WORK_INDEX) && change.folder_move.is_none() && revision > 0
        });
        self.oracle.check_sync(&before, &files, &scrolls);
        self.oracle.note_conflicts(&self.world.log.borrow()[first_line..]);
        if is_complete {
            self.oracle.check_complete_sync(who, &files, &scrolls);
        }
    }

    /// Carries out all steps or none, and returns which.
    fn attempt(&mut self, who: usize, tool: Tool, steps: &[Step]) -> bool {
        let (before, machine) = (self.sides(), &self.world.machines[who]);
        if !self.computers[who].accept(tool, steps) {
            return false;
        }
        let carry_out = || steps.iter().for_each(|step| step.carry_out(&machine.folder));
        if tool == Tool::Git {
            machine.folder.check_out(carry_out);
        } else {
            carry_out();
        }
        for step in steps {
            self.world.note(format!("{who}: {tool:?}: {step}"));
            step.paths().for_each(|path| self.world.touch(who, path));
            if matches!(step, Step::MoveFolder { .. }) {
                self.world.renamed_folders.borrow_mut()[who] = true;
            }
        }
        let files = self.files(who);
        self.oracle.note_change(&before, who, &files);
        // A deleted download looks like one that the crash has prevented, so the sync repeats it.
        for text in &self.computers[who].unrecorded {
            if before[who].values().any(|it| it == text) && files.values().all(|it| it != text) {
                self.oracle.note_revival(text);
            }
        }
        // A file that moves before its interrupted removal looks like one restored from the trash.
        for (path, text, note) in notes(&files).filter(|_| !self.computers[who].is_sure()) {
            let is_stored = notes(&before[CLIENT]).any(|(.., stored)| stored == note);
            if !is_stored && before[who].get(path) != Some(text) {
                self.oracle.note_revival(text);
            }
        }
        for step in steps.iter().filter(|step| !matches!(step, Step::MoveFolder { .. })) {
            step.paths().for_each(|path| self.oracle.note_new_name(path, &files));
        }
        true
    }
}
