//! Runs a sync: updates the trees, plans, acts, and repeats that until the plan is empty.
//!
//! A run may be interrupted at any point. Before the engine writes a file or scroll, it stores its
//! intent; afterwards, it stores the new synced version. A path whose action fails does not stop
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
mod progress;
mod protection;
mod pull;
mod queue;
mod rearrange;
mod scan;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};

use ranch_api::secrets::{Finding, Secrets};
use ranch_proto::Coordinate;

use crate::consent::Consent;
use crate::error::SyncError;
use crate::ignore::Ignore;
use crate::local::{Failure, Local};
use crate::merge::TEXT_BYTES_MAX;
use crate::names;
use crate::plan::folders::FolderMove;
use crate::plan::{self, Action, Origin};
use crate::remote::{Identity, Remote};
use crate::report::{Event, Outcome, Problem, Progress};
use crate::selection::Selection;
use crate::state::{Location, State};
use crate::trees::{Digest, Row};
pub use guard::Deletions;
use hints::Hints;
use queue::Queue;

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
    /// Applies to the next run.
    pub deletions: Deletions,
    /// Finds the files that are never uploaded.
    pub secrets: Secrets,
}

type Steps = Vec<(Action, String)>;

pub struct Engine<L, R> {
    local: L,
    remote: R,
    state: State,
    pub options: Options,
    report: Box<dyn FnMut(Event<'_>)>,
    progress: Progress,
    show_progress: Box<dyn FnMut(Progress)>,
    identity: Identity,
    ignore: Ignore,
    consent: Consent,
    /// The files of the local tree that contain a secret.
    secrets: BTreeMap<String, Finding>,
    /// Whether the ignore file or a `.gitignore` has changed since the last plan.
    has_new_rules: bool,
    /// The part of the local tree that may be outdated.
    stale: Selection,
    skipped: BTreeMap<String, Problem>,
    /// Paths whose action has failed. They are tried again once their file or scroll has changed.
    failed: BTreeMap<String, (Attempt, Problem)>,
    blocked: BTreeMap<String, Problem>,
    /// Paths that changed during their action in the last round.
    raced: Vec<String>,
    /// The targets of the moves that the ranch has refused.
    refused_moves: BTreeSet<String>,
    /// The renames that would hand excluded notes to the model.
    held_folders: Vec<FolderMove>,
    queue: Queue,
    hints: Hints,
}

/// The digest of the file and the revision of the scroll with which an action was tried.
type Attempt = (Option<Digest>, u64);

fn attempt(row: &Row) -> Attempt {
    (row.local.map(|file| file.digest), row.remote_revision())
}

impl<L: Local, R: Remote> Engine<L, R> {
    pub fn new(
        mut local: L,
        remote: R,
        state: State,
        options: Options,
        report: impl FnMut(Event<'_>) + 'static,
    ) -> Result<Self, SyncError> {
        Ok(Self {
            ignore: local.read_ignore_file()?,
            consent: Consent::new(&local),
            secrets: BTreeMap::new(),
            local,
            remote,
            state,
            options,
            report: Box::new(report),
            progress: Progress::default(),
            show_progress: Box::new(|_| ()),
            identity: Identity::default(),
            has_new_rules: false,
            stale: Selection::ALL,
            skipped: BTreeMap::new(),
            failed: BTreeMap::new(),
            blocked: BTreeMap::new(),
            raced: Vec::new(),
            refused_moves: BTreeSet::new(),
            held_folders: Vec::new(),
            queue: Queue::default(),
            hints: Hints::default(),
        })
    }

    /// Brings both sides into step. The first run scans the whole folder, and later ones scan what
    /// [`Engine::invalidate`] has named.
    pub async fn run(&mut self) -> Result<Outcome, SyncError> {
        self.connect().await?;
        let result = self.run_rounds_and_transfers().await;
        self.end_run(result)
    }

    /// As [`Engine::run`], but only plans the transfers that would hold up the next run. See
    /// [`Engine::continue_transfers`].
    pub async fn run_promptly(&mut self) -> Result<Outcome, SyncError> {
        self.connect().await?;
        let result = self.run_rounds().await;
        self.end_run(result)
    }

    fn end_run(&mut self, is_settled: Result<bool, SyncError>) -> Result<Outcome, SyncError> {
        let result = is_settled.map(|is_settled| self.outcome(is_settled));
        if result.is_ok() {
            self.end_guarded_run();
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
        self.refused_moves.clear();
        let (failed, held) =
            (std::mem::take(&mut self.failed), std::mem::take(&mut self.held_folders));
        !failed.is_empty() || !held.is_empty()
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
            let is_settled = self.run_rounds().await?;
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
    async fn run_rounds(&mut self) -> Result<bool, SyncError> {
        for _ in 0..ROUNDS_MAX {
            self.scan()?;
            self.resolve_intents().await?;
            let mut steps = self.next_steps().await?;
            let guarded = self.guard(&mut steps).await;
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
            self.raced.clear();
            self.defer(&mut steps).await;
            self.begin_progress(&steps);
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
        for path in std::mem::take(&mut self.raced) {
            self.fail(&path, Failure::Problem(Problem::KeepsChanging));
        }
    }

    /// Plans the next round.
    async fn next_steps(&mut self) -> Result<Steps, SyncError> {
        let mut origins = BTreeMap::new();
        let (mut steps, mut confirmed) = (self.plan(&origins), Vec::new());
        // A file is briefly missing while an editor replaces it, and a scan misses a file that is
        // moved meanwhile. So two scans must agree before a scroll is deleted or moved.
        for _ in 0..WAITS_MAX {
            let missing = steps.iter().filter_map(|(action, path)| match action {
                Action::DeleteRemote => Some(path.clone()),
                Action::MoveRemote { from, .. } => Some(from.clone()),
                _ => None,
            });
            let missing: Vec<_> = missing.collect();
            // The ignore file, too, can be missing or empty while it is saved.
            let is_confirmed = !std::mem::take(&mut self.has_new_rules)
                && (missing.is_empty() || missing == confirmed);
            if is_confirmed || self.options.dry_run {
                break;
            }
            self.local.wait_for_editors().await;
            self.stale = Selection::ALL;
            self.scan()?;
            (steps, confirmed) = (self.plan(&origins), missing);
        }
        if self.spare_locks(&steps).await? {
            steps = self.plan(&origins);
        }
        if self.hold_excluded(&steps).await? {
            steps = self.plan(&origins);
        }
        origins = self.find_origins(&steps).await?;
        if self.confirm_known(&steps) || !origins.is_empty() {
            steps = self.plan(&origins);
        }
        self.plan_local_folders(&mut steps).await?;
        self.plan_remote_folders(&mut steps).await?;
        Ok(steps)
    }

    /// The planned actions, without those that have failed or would fail.
    fn plan(&mut self, origins: &BTreeMap<String, Origin>) -> Steps {
        self.prepare_protection();
        let trees = &self.state.trees;
        let may_move = &|to: &str| self.identity.may_write && !self.refused_moves.contains(to);
        let plan = plan::plan(plan::Input {
            trees,
            ignore: &self.ignore,
            consent: &self.consent,
            secrets: &self.secrets,
            skipped: &self.skipped,
            origins,
            naming: self.local.naming(),
            has_attributes: self.identity.has_parts(),
            may_move,
        });
        self.failed.retain(|path, (tried, _)| {
            plan.actions.contains_key(path.as_str()) && *tried == attempt(&trees.get(path))
        });
        let owned = |(path, problem): (&str, Problem)| (path.to_owned(), problem);
        self.blocked = plan.blocked.into_iter().map(owned).collect();
        let mut steps = Vec::new();
        for (path, action) in plan.actions {
            let is_creation = matches!(action, Action::Upload | Action::MoveRemote { .. });
            let check_path = || Coordinate::of_path(&(self.options.location.prefix.clone() + path));
            if (is_creation || action == Action::DeleteRemote) && !self.identity.may_write {
                self.blocked.insert(path.to_owned(), Problem::ReadOnlyKey);
            } else if let Some(Err(error)) = is_creation.then(check_path) {
                let reason = error.to_string();
                self.blocked.insert(path.to_owned(), Problem::InvalidPath { reason });
            } else if let Some(problem) = self.held_back(&action, path) {
                self.blocked.insert(path.to_owned(), problem);
            } else if !self.failed.contains_key(path) {
                steps.push((action, path.to_owned()));
            }
        }
        steps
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
            Action::Forget => paths.iter().for_each(|path| self.forget(path)),
            Action::Suspend(is_suspended) => self.suspend(&paths, *is_suspended),
            Action::Overrule(side) => self.overrule(*side, &paths),
            Action::Rebase { from } => self.move_synced(from, path, 0),
            Action::RemoveLocal => paths.iter().for_each(|path| self.remove_local(path)),
            Action::Evict => self.evict(&paths)?,
            Action::SetAside => self.set_aside(&paths)?,
            Action::Announce { is_kept } => self.announce(&paths, *is_kept).await?,
            Action::DeleteRemote => self.delete_remote(&paths).await?,
            Action::MoveRemote { folders, .. } => {
                self.move_remote(folders.as_deref(), steps).await?;
            }
            Action::Follow { from } => self.follow(from, path),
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
                self.raced.push(path.to_owned());
            }
            Failure::Problem(problem) => {
                let tried = attempt(&self.state.trees.get(path));
                self.failed.insert(path.to_owned(), (tried, problem));
            }
        }
    }

    fn save(&mut self) -> Result<(), SyncError> {
        if self.options.dry_run { Ok(()) } else { self.state.save(&mut self.local) }
    }

    fn outcome(&mut self, is_settled: bool) -> Outcome {
        let mut problems = self.blocked.clone();
        problems.extend(self.skipped.clone());
        problems.extend(self.failed.iter().map(|(path, (_, it))| (path.clone(), it.clone())));
        self.name_protected(&mut problems);
        let repeats_last_run = self.remember_named(&problems);
        let mut files = 0;
        for (path, row) in self.state.trees.iter() {
            if row.synced.is_some_and(|synced| synced.is_hidden && !synced.is_suspended) {
                problems.entry(path.to_owned()).or_insert(Problem::OutsideOfScope);
            } else if !row.has_local_change() && !row.has_remote_change() {
                files += 1;
            }
        }
        Outcome { files, problems, repeats_last_run, is_settled }
    }
}

/// Whether two moves are carried out together: those of files, or those of one folder of scrolls.
fn is_group(one: &Action, other: &Action) -> bool {
    match (one, other) {
        (Action::MoveLocal { .. }, Action::MoveLocal { .. }) => true,
        (Action::MoveRemote { folders: one, .. }, Action::MoveRemote { folders: other, .. }) => {
            one.is_some() && one == other
        }
        _ => false,
    }
}
