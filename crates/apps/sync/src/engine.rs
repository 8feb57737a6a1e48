//! Runs a sync: updates the trees, plans, acts, and repeats that until the plan is empty.
//!
//! A run may be interrupted at any point. Before the engine writes a file or scroll, it stores its
//! intent; afterwards, it stores the new synced version. A [held](crate::holds) path does not stop
//! the other paths. Large files wait in a [queue], and move between the runs.

mod background;
mod claims;
mod connect;
mod exclusions;
mod folders;
mod guard;
mod hints;
mod intents;
mod locks;
mod origins;
mod overwrites;
mod pull;
mod queue;
mod rearrange;
mod reporter;
mod rules;
mod scan;
mod transfer;

use std::collections::BTreeMap;

use ranch_api::secrets::Secrets;
use ranch_proto::Coordinate;

use crate::error::{Asked, SyncError};
use crate::holds::{Holds, Until, attempt};
use crate::local::{Failure, Local};
use crate::merge::TEXT_BYTES_MAX;
use crate::plan::{self, Action, Origin};
use crate::protection::Protection;
use crate::remote::{Identity, Remote};
use crate::report::{Event, Outcome, Problem, Progress};
use crate::selection::Selection;
use crate::state::{Location, State};
use crate::{in_use, names};
pub use guard::Deletions;
use guard::Guard;
use hints::Hints;
use queue::Queue;
use reporter::Reporter;

/// Maximum plans that one run carries out.
const ROUNDS_MAX: usize = 12;
/// Maximum times that a run waits for files to stop disappearing.
const WAITS_MAX: usize = 100;

#[derive(Clone, Debug, Default)]
pub struct Options {
    pub location: Location,
    /// Whether nobody has named the prefix. It is then only a default, unless the state has it.
    pub is_prefix_guessed: bool,
    /// Report the first plan, and change nothing.
    pub dry_run: bool,
    /// Accept a tenant or location that the state does not describe. Applies to the next run.
    pub reconnect: bool,
    /// A restored instance of the tenant that the user has accepted, so it needs no `reconnect`.
    pub restored_instance: Option<String>,
    /// Applies to the next run.
    pub deletions: Deletions,
    /// The question that `deletions` answers. Without one, it applies to all changes.
    pub asked: Option<Asked>,
    /// Finds the files that are never uploaded.
    pub secrets: Secrets,
}

type Steps = Vec<(Action, String)>;

pub struct Engine<L, R> {
    local: L,
    remote: R,
    state: State,
    pub options: Options,
    identity: Identity,
    /// The part of the local tree that may be outdated.
    stale: Selection,
    protection: Protection,
    holds: Holds,
    guard: Guard,
    queue: Queue,
    hints: Hints,
    reporter: Reporter,
}

impl<L: Local, R: Remote> Engine<L, R> {
    pub fn new(
        mut local: L,
        remote: R,
        mut state: State,
        options: Options,
        report: impl FnMut(Event<'_>) + 'static,
    ) -> Result<Self, SyncError> {
        state.head.follows_gitignore |= state.location().is_none();
        let memory = std::mem::take(&mut state.memory);
        let mut protection = Protection::new(&mut local, memory, state.head.follows_gitignore)?;
        protection.exempt_synced_files(&local, &mut state);
        Ok(Self {
            protection,
            local,
            remote,
            state,
            options,
            identity: Identity::default(),
            stale: Selection::ALL,
            holds: Holds::default(),
            guard: Guard::default(),
            queue: Queue::default(),
            hints: Hints::default(),
            reporter: Reporter::new(report),
        })
    }

    /// Calls `show` before the transfers of each round, and whenever bytes have arrived.
    pub fn on_progress(&mut self, show: impl FnMut(Progress) + 'static) {
        self.reporter.show_progress = Box::new(show);
    }

    /// Brings both sides into step. The first run scans the whole folder, and later ones scan what
    /// [`Engine::invalidate`] has named.
    pub async fn run(&mut self) -> Result<Outcome, SyncError> {
        self.connect().await?;
        let result = self.run_rounds_and_transfers().await;
        let mut outcome = self.end_run(result)?;
        if outcome.questions.is_empty() { Ok(outcome) } else { Err(outcome.questions.remove(0)) }
    }

    /// As [`Engine::run`], for a watch. It holds a mass change instead of failing, and leaves slow
    /// transfers to [`Engine::continue_transfers`].
    pub async fn run_promptly(&mut self) -> Result<Outcome, SyncError> {
        self.connect().await?;
        let result = self.run_rounds(true).await;
        self.end_run(result)
    }

    fn end_run(&mut self, is_settled: Result<bool, SyncError>) -> Result<Outcome, SyncError> {
        let result = is_settled.map(|is_settled| self.outcome(is_settled));
        if let Ok(outcome) = &result {
            self.end_guarded_run(!outcome.questions.is_empty());
        }
        // What has been done is also stored after an error.
        let saved = self.save();
        let outcome = result?;
        saved?;
        self.hints = Hints::default();
        if !self.options.dry_run {
            let is_interrupted = |it: &Problem| matches!(it, Problem::Interrupted { .. });
            let may_continue = self.is_transferring() || !outcome.is_settled;
            if !may_continue && !outcome.problems.values().any(is_interrupted) {
                self.local.discard_downloads();
            }
            let bases = || self.state.trees.iter().filter_map(|(_, row)| row.synced);
            let sizes = bases().map(|base| base.size).filter(|size| *size <= TEXT_BYTES_MAX as u64);
            self.local.clean_up(sizes.sum(), || bases().map(|base| base.digest).collect());
        }
        Ok(outcome)
    }

    /// Makes the next scan look at these paths.
    pub fn invalidate(&mut self, paths: &Selection) {
        self.stale.extend(paths);
    }

    /// Makes the next run try failed actions again, and returns whether there are any.
    pub fn forget_failures(&mut self) -> bool {
        self.holds.forget_failures()
    }

    /// The revision up to which the engine knows the changes of the tenant.
    pub fn cursor(&self) -> u64 {
        self.state.head.cursor
    }

    /// The conflict copies in the folder, as of the last scan.
    pub fn conflict_copies(&self) -> impl Iterator<Item = &str> {
        let files = self.state.trees.iter().filter(|(_, row)| row.local.is_some());
        files.map(|(path, _)| path).filter(|path| names::is_conflict_copy(path))
    }

    /// Returns whether nothing is left to do.
    async fn run_rounds_and_transfers(&mut self) -> Result<bool, SyncError> {
        for _ in 0..ROUNDS_MAX {
            // An answer takes effect even if the run finds another question.
            let is_answering = self.options.deletions != Deletions::Guard && !self.options.dry_run;
            let is_settled = self.run_rounds(is_answering).await?;
            if !self.is_transferring() {
                return Ok(is_settled);
            }
            while self.is_transferring() {
                self.wait_for_transfers().await;
                self.continue_transfers().await?;
            }
            self.pull().await?;
        }
        self.give_up();
        Ok(false)
    }

    /// Returns whether nothing is left to do, apart from the queue.
    async fn run_rounds(&mut self, holds_questions: bool) -> Result<bool, SyncError> {
        for _ in 0..ROUNDS_MAX {
            self.fetch_rules().await?;
            self.scan()?;
            if self.resolve_intents().await? {
                self.fetch_rules().await?;
                self.scan()?;
            }
            let mut steps = self.next_steps(holds_questions).await?;
            let guarded = if holds_questions { Ok(()) } else { self.guard.check() };
            steps.sort_unstable();
            if self.options.dry_run {
                // These steps change only the state, and the next plan has their consequences.
                let is_silent = |(action, _): &(Action, _)| *action < Action::RemoveLocal;
                if !steps.iter().any(is_silent) {
                    steps.sort_by_cached_key(|(action, path)| self.queued(action, path));
                    self.carry_out_all(&steps).await?;
                    return guarded.map(|()| true);
                }
                steps.retain(is_silent);
                self.carry_out_all(&steps).await?;
                continue;
            }
            guarded?;
            self.holds.raced.clear();
            self.defer(&mut steps).await;
            let trees = &self.state.trees;
            let sizes =
                steps.iter().filter_map(|(it, path)| it.transferred_bytes(&trees.get(path)));
            self.reporter.begin_round(&self.queue, sizes);
            if steps.is_empty() && self.stale.is_empty() {
                return Ok(true);
            }
            if steps.is_empty() {
                self.local.wait_for_editors().await;
            }
            self.carry_out_all(&steps).await?;
            self.pull().await?;
        }
        self.give_up();
        Ok(false)
    }

    /// Names the paths that keep the sync from settling.
    fn give_up(&mut self) {
        for path in std::mem::take(&mut self.holds.raced) {
            self.fail(&path, Failure::Problem(Problem::KeepsChanging));
        }
    }

    /// Plans the next round.
    async fn next_steps(&mut self, holds_questions: bool) -> Result<Steps, SyncError> {
        self.holds.release(|_, until, _| until == Until::Round);
        let mut steps = self.plan_confirmed().await?;
        if self.spare_locks(&steps).await? {
            steps = self.plan(&BTreeMap::new());
        }
        if self.hold_excluded(&steps).await? {
            steps = self.plan(&BTreeMap::new());
        }
        let origins = self.find_origins(&steps).await?;
        if self.confirm_known(&steps) || !origins.is_empty() {
            steps = self.plan(&origins);
        }
        if self.hold_in_use(&steps) {
            steps = self.plan(&origins);
        }
        let undecided = self.guard(&mut steps).await?;
        if holds_questions && !undecided.is_empty() {
            self.hold_undecided(&undecided);
            // The guard has replaced the steps that an answer undoes, and they must not return.
            let undone =
                steps.extract_if(.., |it| matches!(it.0, Action::Forget | Action::Overrule(_)));
            let mut undone: BTreeMap<_, _> = undone.map(|(action, path)| (path, action)).collect();
            steps = self.plan(&origins);
            for (action, path) in &mut steps {
                if let Some(undo) = undone.remove(path) {
                    *action = undo;
                }
            }
        }
        self.plan_conflicts(&mut steps).await?;
        self.plan_local_folders(&mut steps).await?;
        self.plan_remote_folders(&mut steps).await?;
        if self.local.naming().ignores_case && !self.options.dry_run {
            plan::postpone_case_changes(&self.state.trees, &mut self.holds, &mut steps);
        }
        Ok(steps)
    }

    /// Holds the files that other programs use. Returns whether the steps are outdated.
    fn hold_in_use(&mut self, steps: &Steps) -> bool {
        let is_undoing = self.options.deletions == Deletions::Undo;
        let steps = steps.iter().filter(|(it, _)| !(is_undoing && *it == Action::RemoveLocal));
        let steps = steps.map(|(action, path)| (action, path.as_str()));
        let held = in_use::find(&self.local, &self.state.trees, steps);
        for (path, problem) in &held {
            self.holds.add(path, Until::Round, problem.clone());
        }
        !held.is_empty()
    }

    /// Plans until missing files and changed rules have been seen twice.
    async fn plan_confirmed(&mut self) -> Result<Steps, SyncError> {
        let origins = BTreeMap::new();
        let (mut steps, mut confirmed) = (self.plan(&origins), Vec::new());
        // A file is briefly missing while an editor replaces it, and a scan misses a file that is
        // moved meanwhile. So two scans must agree before a scroll is deleted or moved.
        for _ in 0..WAITS_MAX {
            let missing = steps.iter().filter_map(|(action, path)| match action {
                Action::DeleteRemote if self.stays_undecided(path) => None,
                Action::DeleteRemote => Some(path.clone()),
                Action::MoveRemote { from, .. } => Some(from.clone()),
                _ => None,
            });
            let missing: Vec<_> = missing.collect();
            // The ignore file, too, can be missing or empty while it is saved.
            let is_confirmed = !std::mem::take(&mut self.protection.has_new_rules)
                && (missing.is_empty() || missing == confirmed);
            if is_confirmed || self.options.dry_run {
                break;
            }
            self.local.wait_for_editors().await;
            self.stale = Selection::ALL;
            self.scan()?;
            (steps, confirmed) = (self.plan(&origins), missing);
        }
        Ok(steps)
    }

    /// The planned actions, without those that have failed or would fail.
    fn plan(&mut self, origins: &BTreeMap<String, Origin>) -> Steps {
        let trees = &self.state.trees;
        self.protection.prepare(&self.local, trees, &self.holds);
        let may_move =
            &|to: &str| self.identity.may_write && !self.holds.refused_moves.contains(to);
        let folder_id = &|path: &str| self.folder_id(path);
        let plan = plan::plan(plan::Input {
            trees,
            protection: &self.protection,
            holds: &self.holds,
            origins,
            naming: self.local.naming(),
            may_move,
            folder_id,
        });
        let mut steps: Steps =
            plan.actions.into_iter().map(|(path, it)| (it, path.to_owned())).collect();
        let mut blocked: Vec<_> =
            plan.blocked.into_iter().map(|(path, it)| (path.to_owned(), it)).collect();
        let is_planned =
            |path: &str| steps.binary_search_by(|(_, it)| it.as_str().cmp(path)).is_ok();
        self.holds.release(|path, until, _| match until {
            Until::Change(tried) => !is_planned(path) || tried != attempt(&trees.get(path)),
            _ => until == Until::Plan,
        });
        steps.retain(|(action, path)| {
            if let Some(problem) = self.obstacle(action, path) {
                blocked.push((path.clone(), problem));
                return false;
            }
            !matches!(self.holds.until(path), Some(Until::Change(_)))
        });
        for (path, problem) in blocked {
            self.holds.add(&path, Until::Plan, problem);
        }
        steps
    }

    /// Why an action must not be tried.
    fn obstacle(&self, action: &Action, path: &str) -> Option<Problem> {
        let is_creation = matches!(action, Action::Upload | Action::MoveRemote { .. });
        let check_path = || Coordinate::of_path(&(self.options.location.prefix.clone() + path));
        if (is_creation || *action == Action::DeleteRemote) && !self.identity.may_write {
            Some(Problem::ReadOnlyKey)
        } else if let Some(Err(error)) = is_creation.then(check_path) {
            Some(Problem::InvalidPath { reason: error.to_string() })
        } else {
            self.held_back(action, path)
        }
    }

    async fn carry_out_all(&mut self, steps: &Steps) -> Result<(), SyncError> {
        for steps in steps.chunk_by(|(one, _), (other, _)| one == other || is_group(one, other)) {
            self.carry_out(steps).await?;
        }
        Ok(())
    }

    /// Carries out steps that have the same action, or that form a group.
    async fn carry_out(&mut self, steps: &[(Action, String)]) -> Result<(), SyncError> {
        let paths: Vec<_> = steps.iter().map(|(_, path)| path.as_str()).collect();
        let Some((action, path)) = steps.first() else { return Ok(()) };
        match action {
            Action::ReportConflict { copy } => {
                for path in paths {
                    self.reporter.event(Event::Conflict { path, copy });
                }
            }
            Action::Forget => paths.iter().for_each(|path| self.forget(path)),
            Action::Suspend(is_suspended) => self.suspend(&paths, *is_suspended),
            Action::Overrule(side) => self.overrule(*side, &paths),
            Action::Rebase { from } => self.move_synced(from, path, 0),
            Action::RemoveLocal => self.remove_local(&paths)?,
            Action::Evict => self.evict(&paths)?,
            Action::SetAside => self.set_aside(&paths)?,
            Action::AnnounceRemoval => self.announce_removals(&paths).await?,
            Action::DeleteRemote => self.delete_remote(&paths).await?,
            Action::MoveRemote { folders, .. } => {
                self.move_remote(folders.as_ref().map(|it| &it.0), steps).await?;
            }
            Action::Follow { from } => self.follow(from, path)?,
            Action::MoveLocal { .. } => self.move_local(steps)?,
            Action::RemoveFolder => paths.iter().for_each(|path| self.remove_folder(path)),
            Action::SetExecutable(bit) => paths.iter().for_each(|it| self.set_executable(it, *bit)),
            Action::Upload => self.upload(&paths).await?,
            Action::Download => self.download(&paths).await?,
        }
        Ok(())
    }

    /// Records that an action had no effect.
    fn fail(&mut self, path: &str, failure: Failure) {
        match failure {
            Failure::Changed => {
                self.stale.add(path);
                self.holds.raced.push(path.to_owned());
            }
            Failure::Problem(problem) => {
                let tried = attempt(&self.state.trees.get(path));
                self.holds.add(path, Until::Change(tried), problem);
            }
        }
    }

    fn save(&mut self) -> Result<(), SyncError> {
        if self.options.dry_run {
            return Ok(());
        }
        self.state.save(&mut self.local, &mut self.protection.privacy.memory)
    }

    /// The paths that are held or left out, even if the last run has stopped over a question.
    pub fn problems(&self) -> BTreeMap<String, Problem> {
        self.protection.problems(&self.state.trees, &self.holds)
    }

    fn outcome(&mut self, is_settled: bool) -> Outcome {
        let mut problems = self.problems();
        let repeats_last_run = self.state.remember_named(&problems);
        let (mut files, mut withheld) = (0, self.protection.stopped(&self.state.trees).count());
        for (path, row) in self.state.trees.iter() {
            if row.synced.is_some_and(|synced| synced.is_hidden && !synced.is_suspended) {
                problems.entry(path.to_owned()).or_insert(Problem::OutsideOfScope);
            } else if !row.has_change() {
                files += 1;
            } else if row.synced.is_some_and(|synced| !synced.is_suspended)
                || self.protection.secrets.contains_key(path)
            {
                withheld += usize::from(problems.get(path).is_some_and(Problem::is_protection));
            }
        }
        let questions = std::mem::take(&mut self.guard.questions);
        let despite_git = std::mem::take(&mut self.protection.despite_git);
        Outcome { files, problems, despite_git, withheld, questions, repeats_last_run, is_settled }
    }
}

/// Whether two moves are carried out together: those of files, of single scrolls, or of one folder.
fn is_group(one: &Action, other: &Action) -> bool {
    match (one, other) {
        (Action::MoveLocal { .. }, Action::MoveLocal { .. }) => true,
        (Action::MoveRemote { folders: one, .. }, Action::MoveRemote { folders: other, .. }) => {
            one == other
        }
        _ => false,
    }
}
