//! Asks before a sync repeats a mass deletion, or mass [damage](crate::Damage), on the other side.
//!
//! A single run stops. A watch holds the affected paths, and marks them in the state. Otherwise,
//! new files or a pause could shrink their share, and the changes would pass without an answer.
//! An answer covers only the paths of its question. Its run holds any other mass change.

use super::background::Transfers;
use super::overwrites::{self, DamageSearch, EXAMINED_BYTES_MAX};
use super::synced_folder::SyncedFolder;
use super::tenant::Tenant;
use super::{Options, Steps, losses};
use crate::damage::Damage;
use crate::error::{Asked, Overwrites, SyncError};
use crate::holds::Until;
use crate::local::Local;
use crate::plan::Action;
use crate::remote::Remote;
use crate::report::{Problem, Side};
use crate::state::State;
use crate::trees::{Row, Synced, Trees};

/// What a run does with the deletions and the damage that it finds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Deletions {
    /// Repeat them on the other side, unless they are a large share of the files.
    #[default]
    Guard,
    /// Also repeat a large share.
    Allow,
    /// Bring the files back from the side that still has them. Damaged files come back only if
    /// they are part of a large share.
    Undo,
}

/// What a held step would do to a file or scroll.
#[derive(Clone, Copy, PartialEq)]
enum Loss {
    Damaged(Damage),
    Deleted,
    /// The new version is too large to be examined.
    Unexamined,
}

#[derive(Default)]
pub struct Guard {
    /// The questions of the last plan.
    questions: Vec<SyncError>,
    damage: DamageSearch,
}

/// The guard's look at one plan.
struct Review<'a, L, R> {
    guard: &'a mut Guard,
    folder: &'a mut SyncedFolder<L>,
    tenant: &'a mut Tenant<R>,
    transfers: &'a Transfers,
    options: &'a Options,
}

impl Guard {
    /// Returns the paths whose steps need a decision. It replaces the steps that an answer undoes.
    pub async fn review(
        &mut self,
        folder: &mut SyncedFolder<impl Local>,
        tenant: &mut Tenant<impl Remote>,
        transfers: &Transfers,
        options: &Options,
        steps: &mut Steps,
    ) -> Result<Vec<String>, SyncError> {
        losses::expire_damage(folder);
        self.questions.clear();
        let mut review = Review { guard: self, folder, tenant, transfers, options };
        let mut positions = review.guard_side(Side::Remote, steps).await?;
        positions.extend(review.guard_side(Side::Local, steps).await?);
        if positions.is_empty() {
            self.damage = DamageSearch::default();
        }
        Ok(positions.into_iter().map(|at| steps[at].1.clone()).collect())
    }

    pub fn take_questions(&mut self) -> Vec<SyncError> {
        std::mem::take(&mut self.questions)
    }

    /// Fails with the first question.
    pub fn check(&mut self) -> Result<(), SyncError> {
        self.questions.drain(..).next().map_or(Ok(()), Err)
    }
}

impl<L: Local, R: Remote> Review<'_, L, R> {
    /// Checks the steps that would take contents from one side. Returns the positions of those
    /// that need a decision.
    async fn guard_side(&mut self, side: Side, steps: &mut Steps) -> Result<Vec<usize>, SyncError> {
        let Options { deletions: answer, asked, .. } = self.options;
        let (answer, was_asked) = (*answer, asked.is_some());
        let is_answered = |at: &usize| {
            answer != Deletions::Guard
                && asked.as_ref().is_none_or(|asked| asked.contains(side, &steps[*at].1))
        };
        let split = |all: Vec<usize>| all.into_iter().partition::<Vec<_>, _>(is_answered);
        let trees = &self.folder.state.trees;
        let (mut undone, deleted) = split(deletions(trees, side, steps));
        let (answered, overwritten) =
            split(overwrites::find(trees, self.tenant, self.transfers, side, steps));
        let other = self.find_mass_change(side, steps, &deleted, &overwritten, false).await?;
        if answer == Deletions::Undo {
            let changed = if side == Side::Local { Side::Remote } else { Side::Local };
            let found = self.find_mass_change(side, steps, &undone, &answered, was_asked).await?;
            for (at, _) in found.unwrap_or_default() {
                steps[at].0 = Action::Overrule(changed);
            }
            // A run that is meant to bring files back does not delete others on its way.
            undone.extend(deleted.iter().filter(|_| other.is_none()));
            for at in undone {
                steps[at].0 = Action::Forget;
            }
        }
        let Some(damaged) = other else { return Ok(Vec::new()) };
        let is_unexamined = |at: &usize| {
            let scroll = self.folder.row(&steps[*at].1).remote.unwrap_or_default();
            side == Side::Local && !damaged.is_empty() && scroll.size > EXAMINED_BYTES_MAX
        };
        let mut held: Vec<_> = damaged.iter().map(|&(at, it)| (at, Loss::Damaged(it))).collect();
        held.extend(deleted.into_iter().map(|at| (at, Loss::Deleted)));
        held.extend(overwritten.into_iter().filter(is_unexamined).map(|at| (at, Loss::Unexamined)));
        self.ask(side, steps, &held);
        Ok(held.into_iter().map(|(at, _)| at).collect())
    }

    /// If these steps need a decision: the damaged ones among the overwrites.
    async fn find_mass_change(
        &mut self,
        side: Side,
        steps: &Steps,
        deleted: &[usize],
        overwritten: &[usize],
        was_asked: bool,
    ) -> Result<Option<Vec<(usize, Damage)>>, SyncError> {
        if deleted.is_empty() && overwritten.is_empty() {
            return Ok(None);
        }
        let is_undecided = |at: &usize| self.folder.row(&steps[*at].1).is_undecided();
        let is_open = was_asked || deleted.iter().chain(overwritten).any(is_undecided);
        let total = active_files(&self.folder.state.trees, steps);
        let (recent_deletions, recent) = losses::recent(self.folder, side);
        let needs_decision = |count: usize, recent: usize| {
            count > 0 && (is_open || is_large_share(recent + count, recent_deletions + total))
        };
        let mut damaged = Vec::new();
        if needs_decision(deleted.len() + overwritten.len(), recent) {
            let (search, remote) = (&mut self.guard.damage, &mut self.tenant.remote);
            damaged = search.examine(self.folder, remote, side, steps, overwritten).await?;
        }
        let recent = if damaged.is_empty() { recent_deletions } else { recent };
        Ok(needs_decision(deleted.len() + damaged.len(), recent).then_some(damaged))
    }

    /// Describes a mass change. A revert gets its own question, because it is no accident.
    fn ask(&mut self, side: Side, steps: &Steps, held: &[(usize, Loss)]) {
        let total = active_files(&self.folder.state.trees, steps);
        let (recent_deletions, recent) = losses::recent(self.folder, side);
        let held = held.iter().map(|(at, loss)| (steps[*at].1.as_str(), *loss));
        let (reverts, others): (Vec<_>, Vec<_>) = held.partition(|(path, _)| {
            side == Side::Local && self.folder.row(path).is_revert_own.is_some()
        });
        for (losses, is_revert) in [(others, false), (reverts, true)] {
            let Some(&(example, first)) = losses.first() else { continue };
            let (example, asked) =
                (example.to_owned(), Asked::new(side, losses.iter().map(|it| it.0)));
            let count = losses.iter().filter(|(_, loss)| *loss != Loss::Unexamined).count();
            let deleted = losses.iter().filter(|(_, loss)| *loss == Loss::Deleted).count();
            self.guard.questions.push(match first {
                _ if is_revert => {
                    SyncError::ManyReverts { count: losses.len(), total, example, asked }
                }
                Loss::Damaged(damage) => SyncError::ManyOverwrites(Overwrites {
                    side,
                    count,
                    deleted,
                    total,
                    recent,
                    example,
                    damage,
                    asked,
                }),
                Loss::Deleted => SyncError::ManyDeletions {
                    side,
                    count,
                    total,
                    recent: recent_deletions,
                    example,
                    asked,
                },
                // They wait only for as long as the other question does.
                Loss::Unexamined => continue,
            });
        }
    }
}

fn is_large_share(count: usize, total: usize) -> bool {
    (count >= 10 && 4 * count > total) || (count >= 3 && 4 * count > 3 * total)
}

/// The positions of the steps that would delete on one side, unless the scroll has expired.
fn deletions(trees: &Trees, side: Side, steps: &Steps) -> Vec<usize> {
    let deletes = |(action, path): &(Action, String)| match side {
        // The file that has displaced another one is uploaded next.
        Side::Remote => *action == Action::DeleteRemote && trees.get(path).local.is_none(),
        Side::Local => {
            *action == Action::RemoveLocal
                && !trees.get(path).is_own_revert()
                && !trees.get(path).synced.is_some_and(|synced| synced.expires)
        }
    };
    steps.iter().enumerate().filter(|(_, step)| deletes(step)).map(|(at, _)| at).collect()
}

/// Ignored, skipped and hidden files cannot be lost, so they must not raise the limit.
fn active_files(trees: &Trees, steps: &Steps) -> usize {
    let is_active = |row: &Row| row.synced.is_some_and(|it| !it.is_suspended && !it.is_hidden);
    let suspended = steps
        .iter()
        .filter(|(action, path)| *action == Action::Suspend(true) && is_active(&trees.get(path)));
    trees.iter().filter(|(_, row)| is_active(row)).count() - suspended.count()
}

pub fn hold_undecided(folder: &mut SyncedFolder<impl Local>, paths: &[String]) {
    for path in paths {
        folder.holds.add(path, Until::Round, Problem::Undecided);
        folder.state.trees.update(path, |row| {
            row.synced = row.synced.map(|synced| Synced { is_undecided: true, ..synced });
        });
    }
}

/// Ends a permission, so that it does not cover later losses, and closes settled questions.
pub fn end_run(state: &mut State, options: &mut Options, has_questions: bool) {
    let was_answered = std::mem::take(&mut options.deletions) != Deletions::Guard;
    options.asked = None;
    if state.has_question() {
        state.trees.update_all(|_, row| {
            if !row.has_change() || (was_answered && !has_questions) {
                row.synced = row.synced.map(|synced| Synced { is_undecided: false, ..synced });
            }
        });
    }
    if was_answered {
        losses::forget_all(state);
    }
}
