//! Runs a sync: updates the trees, plans, acts, and repeats that until the plan is empty.
//!
//! A run may be interrupted at any point. Before the engine writes a file or scroll, it stores its
//! intent; afterwards, it stores the new synced version. A [held](crate::holds) path does not stop
//! the other paths. Large files wait in a [queue], and move between the runs.
//!
//! The [`Engine`] only decides the order. Each of its parts owns its state, and each step gets only
//! the parts that it needs:
//!
//! - [`SyncedFolder`] has the files, the stored state, and the paths that are held or left out.
//! - [`Tenant`] has the connection, and follows the changes.
//! - [`Guard`] has the questions about mass changes.
//! - [`Transfers`] has the large files on their way.
//!
//! [`FileActions`], [`Downloads`] and [`ScrollActions`] carry out the planned steps.

mod background;
mod claims;
mod connect;
mod exclusions;
mod folders;
mod guard;
mod hints;
mod intents;
mod lineage;
mod locks;
mod lookups;
mod losses;
mod origins;
mod overwrites;
mod planning;
mod queue;
mod reporter;
mod rules;
mod scroll_actions;
mod synced_folder;
mod tenant;

use std::collections::BTreeMap;

use ranch_api::secrets::Secrets;

use crate::error::{Asked, SyncError};
use crate::holds::Until;
use crate::local::{Failure, Local};
use crate::names;
use crate::plan::{self, Action, Traces};
use crate::remote::{Changes, Remote};
use crate::report::{Event, Explanation, Outcome, Problem, Progress};
use crate::selection::Selection;
use crate::state::{Location, State};
use background::{Transfers, queued};
pub use guard::Deletions;
use guard::Guard;
use reporter::Reporter;
use scroll_actions::ScrollActions;
use synced_folder::{Downloads, FileActions, SyncedFolder};
use tenant::Tenant;

/// Maximum plans that one run carries out.
const ROUNDS_MAX: usize = 12;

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
    options: Options,
    folder: SyncedFolder<L>,
    tenant: Tenant<R>,
    guard: Guard,
    transfers: Transfers,
    reporter: Reporter,
}

impl<L: Local, R: Remote> Engine<L, R> {
    pub fn new(
        local: L,
        remote: R,
        state: State,
        options: Options,
        report: impl FnMut(Event<'_>) + 'static,
    ) -> Result<Self, SyncError> {
        Ok(Self {
            folder: SyncedFolder::new(local, state, &options)?,
            tenant: Tenant::new(remote, &options),
            options,
            guard: Guard::default(),
            transfers: Transfers::default(),
            reporter: Reporter::new(report),
        })
    }

    pub fn options(&self) -> &Options {
        &self.options
    }

    pub fn set_options(&mut self, options: Options) {
        self.folder.set_options(&options);
        self.tenant.set_options(&options);
        self.options = options;
    }

    /// Calls `show` before the transfers of each round, and whenever bytes have arrived.
    pub fn on_progress(&mut self, show: impl FnMut(Progress) + 'static) {
        self.reporter.show_progress = Box::new(show);
    }

    /// Brings both sides into step. The first run scans the whole folder, and later ones scan what
    /// [`Engine::invalidate`] has named.
    pub async fn run(&mut self) -> Result<Outcome, SyncError> {
        connect::connect(&mut self.folder, &mut self.tenant, &mut self.options).await?;
        let result = self.run_rounds_and_transfers().await;
        let mut outcome = self.end_run(result)?;
        if outcome.questions.is_empty() { Ok(outcome) } else { Err(outcome.questions.remove(0)) }
    }

    /// As [`Engine::run`], for a watch. It holds a mass change instead of failing, and leaves slow
    /// transfers to [`Engine::continue_transfers`].
    pub async fn run_promptly(&mut self) -> Result<Outcome, SyncError> {
        connect::connect(&mut self.folder, &mut self.tenant, &mut self.options).await?;
        let result = self.run_rounds(true).await;
        self.end_run(result)
    }

    fn end_run(&mut self, is_settled: Result<bool, SyncError>) -> Result<Outcome, SyncError> {
        let result = is_settled.map(|is_settled| self.outcome(is_settled));
        if let Ok(outcome) = &result {
            let has_questions = !outcome.questions.is_empty();
            guard::end_run(&mut self.folder.state, &mut self.options, has_questions);
        }
        // What has been done is also stored after an error.
        let saved = self.folder.save();
        let outcome = result?;
        saved?;
        self.tenant.hints.clear();
        let is_interrupted = |it: &Problem| matches!(it, Problem::Interrupted { .. });
        let has_work = self.is_transferring() || !outcome.is_settled;
        self.folder.clean_up(has_work || outcome.problems.values().any(is_interrupted));
        Ok(outcome)
    }

    /// Scans the outdated part of the folder. Returns whether a run may have new work to do.
    pub fn scan(&mut self) -> Result<bool, SyncError> {
        self.folder.scan()
    }

    /// Whether changes need a run. The engine's own uploads do not.
    pub(crate) fn is_news(&self, changes: &Changes) -> bool {
        !changes.changes.iter().all(|change| tenant::is_synced(&self.folder.state.trees, change))
    }

    /// Whether uploads or downloads remain from the last run.
    pub fn is_transferring(&self) -> bool {
        !self.transfers.is_empty()
    }

    /// Moves bytes until [`Engine::continue_transfers`] has something to do. It may be cancelled.
    pub async fn wait_for_transfers(&mut self) {
        self.transfers.wait(&mut self.reporter).await;
    }

    /// Carries out some of the remaining transfers. The last run must have succeeded.
    pub async fn continue_transfers(&mut self) -> Result<(), SyncError> {
        self.transfers.advance(&mut self.folder, &mut self.tenant, &mut self.reporter).await
    }

    /// Why a file is or is not synced, as of the last run. The file need not exist.
    pub fn explain(&mut self, path: &str) -> Explanation {
        self.folder.explain(path)
    }

    /// Makes the next scan look at these paths.
    pub fn invalidate(&mut self, paths: &Selection) {
        self.folder.invalidate(paths);
    }

    /// Makes the next run try failed actions again, and returns whether there are any.
    pub fn forget_failures(&mut self) -> bool {
        self.folder.holds.forget_failures()
    }

    /// The revision up to which the engine knows the changes of the tenant.
    pub fn cursor(&self) -> u64 {
        self.folder.state.head.cursor
    }

    /// The conflict copies in the folder, as of the last scan.
    pub fn conflict_copies(&self) -> impl Iterator<Item = &str> {
        let files = self.folder.state.trees.iter().filter(|(_, row)| row.local.is_some());
        files.map(|(path, _)| path).filter(|path| names::is_conflict_copy(path))
    }

    /// The paths that are held or left out, even if the last run has stopped over a question.
    pub fn problems(&self) -> BTreeMap<String, Problem> {
        self.folder.protection.problems(&self.folder.state.trees, &self.folder.holds)
    }

    /// The files that are synced although git ignores them, with the rules that list them.
    pub fn synced_despite_git(&self) -> BTreeMap<String, String> {
        self.folder.protection.synced_despite_git(&self.folder.state.trees)
    }

    /// Each file that stays behind unexpectedly. The [problems](Self::problems) may only have its
    /// folder.
    pub fn stopped_files(&self) -> BTreeMap<String, Problem> {
        let stopped = self.folder.protection.stopped(&self.folder.state.trees);
        stopped.map(|(path, verdict)| (path.clone(), verdict.problem(path))).collect()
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
            self.tenant.pull(&mut self.folder.state).await?;
        }
        self.give_up();
        Ok(false)
    }

    /// Returns whether nothing is left to do, apart from the queue.
    async fn run_rounds(&mut self, holds_questions: bool) -> Result<bool, SyncError> {
        for _ in 0..ROUNDS_MAX {
            rules::fetch(&mut self.folder, &mut self.tenant).await?;
            self.folder.scan()?;
            if intents::resolve(&mut self.folder, &mut self.tenant).await? {
                rules::fetch(&mut self.folder, &mut self.tenant).await?;
                self.folder.scan()?;
            }
            let mut steps = self.next_steps(holds_questions).await?;
            let guarded = if holds_questions { Ok(()) } else { self.guard.check() };
            steps.sort_unstable();
            if self.options.dry_run {
                // These steps change only the state, and the next plan has their consequences.
                let is_silent = |(action, _): &(Action, _)| *action < Action::RemoveLocal;
                if !steps.iter().any(is_silent) {
                    steps.sort_by_cached_key(|(action, path)| {
                        queued(&self.tenant, &self.folder.state.trees, action, path)
                    });
                    self.carry_out_all(&steps).await?;
                    return guarded.map(|()| true);
                }
                steps.retain(is_silent);
                self.carry_out_all(&steps).await?;
                continue;
            }
            guarded?;
            self.folder.holds.raced.clear();
            self.transfers
                .defer(&mut self.folder, &mut self.tenant, &mut self.reporter, &mut steps)
                .await;
            if steps.is_empty() && self.folder.is_scanned() {
                return Ok(true);
            }
            if steps.is_empty() {
                self.folder.wait_for_editors().await;
            }
            self.carry_out_all(&steps).await?;
            self.tenant.pull(&mut self.folder.state).await?;
        }
        self.give_up();
        Ok(false)
    }

    /// Names the paths that keep the sync from settling.
    fn give_up(&mut self) {
        for path in std::mem::take(&mut self.folder.holds.raced) {
            self.folder.fail(&path, Failure::Problem(Problem::KeepsChanging));
        }
    }

    /// Plans the next round.
    async fn next_steps(&mut self, holds_questions: bool) -> Result<Steps, SyncError> {
        let Self { options, folder, tenant, guard, transfers, reporter } = self;
        folder.holds.release(|_, until, _| until == Until::Round);
        let mut steps = planning::confirmed_steps(folder, tenant.identity(), options).await?;
        if locks::spare(folder, &mut tenant.remote, reporter, &steps).await? {
            steps = planning::steps(folder, tenant.identity(), options, &Traces::default());
        }
        if exclusions::hold(folder, &mut tenant.remote, &steps).await? {
            steps = planning::steps(folder, tenant.identity(), options, &Traces::default());
        }
        if tenant.hints.confirm_files(folder, &steps) {
            steps = planning::steps(folder, tenant.identity(), options, &Traces::default());
        }
        let traces = origins::trace(folder, tenant, &steps).await?;
        if tenant.hints.confirm_bases(folder, &steps, &traces) || !traces.is_empty() {
            steps = planning::steps(folder, tenant.identity(), options, &traces);
        }
        if planning::hold_in_use(folder, &steps, options.deletions == Deletions::Undo) {
            steps = planning::steps(folder, tenant.identity(), options, &traces);
        }
        let undecided = guard.review(folder, tenant, transfers, options, &mut steps).await?;
        if holds_questions && !undecided.is_empty() {
            guard::hold_undecided(folder, &undecided);
            // The guard has replaced the steps that an answer undoes, and they must not return.
            let undone =
                steps.extract_if(.., |it| matches!(it.0, Action::Forget | Action::Overrule(_)));
            let mut undone: BTreeMap<_, _> = undone.map(|(action, path)| (path, action)).collect();
            steps = planning::steps(folder, tenant.identity(), options, &traces);
            for (action, path) in &mut steps {
                if let Some(undo) = undone.remove(path) {
                    *action = undo;
                }
            }
        }
        folders::join_conflicts(&folder.state, &mut steps);
        folders::plan_local(folder, &mut tenant.remote, &mut steps).await?;
        folders::plan_remote(folder, tenant, &mut steps).await?;
        if folder.local().naming().ignores_case && !options.dry_run {
            plan::postpone_case_changes(&folder.state.trees, &mut folder.holds, &mut steps);
        }
        Ok(steps)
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
        let (folder, reporter) = (&mut self.folder, &mut self.reporter);
        let tenant = &mut self.tenant;
        match action {
            Action::ReportConflict { copy, .. } => {
                for path in paths {
                    reporter.event(Event::Conflict { path, copy });
                }
            }
            Action::Forget => paths.iter().for_each(|path| folder.state.trees.forget(path)),
            Action::Suspend(is_suspended) => folder.state.trees.suspend(&paths, *is_suspended),
            Action::Overrule(side) => folder.state.trees.overrule(*side, &paths),
            Action::Rebase { from } => folder.state.trees.rebase(from, path),
            Action::RemoveLocal => FileActions::new(folder, reporter).remove(&paths)?,
            Action::Evict => FileActions::new(folder, reporter).evict(&paths)?,
            Action::SetAside => FileActions::new(folder, reporter).set_aside(&paths)?,
            Action::AnnounceRemoval if self.options.dry_run => {}
            Action::AnnounceRemoval => {
                folders::announce_removals(&mut tenant.remote, &paths).await?;
            }
            Action::DeleteRemote => {
                ScrollActions::new(folder, tenant, reporter).delete(&paths).await?;
            }
            Action::MoveRemote { folders, .. } => {
                let (prefix, moved) =
                    (&self.options.location.prefix, folders.as_ref().map(|it| &it.0));
                ScrollActions::new(folder, tenant, reporter)
                    .move_scrolls(prefix, moved, steps)
                    .await?;
            }
            Action::Follow { from } => FileActions::new(folder, reporter).follow(from, path)?,
            Action::MoveLocal { .. } => FileActions::new(folder, reporter).move_files(steps)?,
            Action::RemoveFolder => FileActions::new(folder, reporter).remove_folders(&paths),
            Action::SetExecutable(bit) => {
                let mut files = FileActions::new(folder, reporter);
                for path in paths {
                    files.set_executable(path, *bit);
                }
            }
            Action::Upload => ScrollActions::new(folder, tenant, reporter).upload(&paths).await?,
            Action::Download => {
                Downloads::new(folder, reporter).download(&mut tenant.remote, &paths).await?;
            }
        }
        Ok(())
    }

    fn outcome(&mut self, is_settled: bool) -> Outcome {
        let mut problems = self.problems();
        let repeats_last_run = self.folder.state.remember_named(&problems);
        let (protection, trees) = (&mut self.folder.protection, &self.folder.state.trees);
        let (mut files, mut withheld) = (0, protection.stopped(trees).count());
        for (path, row) in trees.iter() {
            if row.synced.is_some_and(|synced| synced.is_hidden && !synced.is_suspended) {
                problems.entry(path.to_owned()).or_insert(Problem::OutsideOfScope);
            } else if !row.has_change() {
                files += 1;
            } else if row.synced.is_some_and(|synced| !synced.is_suspended)
                || protection.secrets.contains_key(path)
            {
                withheld += usize::from(problems.get(path).is_some_and(Problem::is_protection));
            }
        }
        let questions = self.guard.take_questions();
        protection.privacy.memory.vanished.clear();
        let despite_git = std::mem::take(&mut protection.despite_git);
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
