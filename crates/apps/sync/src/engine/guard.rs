//! Asks before a sync repeats a mass deletion, or mass [damage](crate::Damage), on the other side.
//!
//! A single run stops. A watch holds the affected paths, and marks them in the state. Otherwise,
//! new files or a pause could shrink their share, and the changes would pass without an answer.
//! An answer covers only the paths of its question. Its run holds any other mass change.

use std::collections::HashMap;

use super::overwrites::EXAMINED_BYTES_MAX;
use super::{Engine, Options, Steps};
use crate::damage::Damage;
use crate::error::{Asked, Overwrites, SyncError};
use crate::holds::{Attempt, Until};
use crate::local::Local;
use crate::plan::Action;
use crate::remote::Remote;
use crate::report::{Problem, Side};
use crate::state::Losses;
use crate::trees::{Digest, Row, Synced};

/// Losses count together until there has been none for this number of seconds.
const PAUSE_S: u64 = 3_600;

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
pub(super) struct Guard {
    /// The questions of the last plan.
    pub questions: Vec<SyncError>,
    /// The damage behind them, so that held files are not examined again in every round.
    pub known_damage: HashMap<String, (Side, Attempt, Damage)>,
}

impl Guard {
    /// Fails with the first question.
    pub fn check(&mut self) -> Result<(), SyncError> {
        self.questions.drain(..).next().map_or(Ok(()), Err)
    }
}

fn is_large_share(count: usize, total: usize) -> bool {
    (count >= 10 && 4 * count > total) || (count >= 3 && 4 * count > 3 * total)
}

impl<L: Local, R: Remote> Engine<L, R> {
    /// Returns the paths whose steps need a decision.
    pub(super) async fn guard(&mut self, steps: &mut Steps) -> Result<Vec<String>, SyncError> {
        let now_s = self.local.now().as_secs();
        if self.state.head.last_damage_s.is_some_and(|last_s| now_s.abs_diff(last_s) >= PAUSE_S) {
            self.forget_damage();
        }
        self.guard.questions.clear();
        let mut positions = self.guard_side(Side::Remote, steps).await?;
        positions.extend(self.guard_side(Side::Local, steps).await?);
        if positions.is_empty() {
            self.guard.known_damage.clear();
        }
        Ok(positions.into_iter().map(|at| steps[at].1.clone()).collect())
    }

    pub(super) fn hold_undecided(&mut self, paths: &[String]) {
        for path in paths {
            self.holds.add(path, Until::Round, Problem::Undecided);
            self.state.trees.update(path, |row| {
                row.synced = row.synced.map(|synced| Synced { is_undecided: true, ..synced });
            });
        }
    }

    pub(super) fn is_undecided(&self, path: &str) -> bool {
        self.state.trees.get(path).synced.is_some_and(|synced| synced.is_undecided)
    }

    /// Whether a path waits for a decision that this run does not bring.
    pub(super) fn stays_undecided(&self, path: &str) -> bool {
        self.options.deletions == Deletions::Guard && self.is_undecided(path)
    }

    /// Checks the steps that would take contents from one side. Returns the positions of those
    /// that need a decision.
    async fn guard_side(&mut self, side: Side, steps: &mut Steps) -> Result<Vec<usize>, SyncError> {
        let Options { deletions: answer, asked, .. } = &self.options;
        let (answer, was_asked) = (*answer, asked.is_some());
        let is_answered = |at: &usize| {
            answer != Deletions::Guard
                && asked.as_ref().is_none_or(|asked| asked.contains(side, &steps[*at].1))
        };
        let split = |all: Vec<usize>| all.into_iter().partition::<Vec<_>, _>(is_answered);
        let (mut undone, deleted) = split(self.deletions(side, steps));
        let (answered, overwritten) = split(self.overwrites(side, steps));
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
            let scroll = self.state.trees.get(&steps[*at].1).remote.unwrap_or_default();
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
        let is_open = was_asked
            || deleted.iter().chain(overwritten).any(|at| self.is_undecided(&steps[*at].1));
        let (total, (recent_deletions, recent)) = (self.active_files(steps), self.recent(side));
        let needs_decision = |count: usize, recent: usize| {
            count > 0 && (is_open || is_large_share(recent + count, recent_deletions + total))
        };
        let mut damaged = Vec::new();
        if needs_decision(deleted.len() + overwritten.len(), recent) {
            damaged = self.find_damage(side, steps, overwritten.to_vec()).await?;
        }
        let recent = if damaged.is_empty() { recent_deletions } else { recent };
        Ok(needs_decision(deleted.len() + damaged.len(), recent).then_some(damaged))
    }

    /// Describes a mass change. A revert gets its own question, because it is no accident.
    fn ask(&mut self, side: Side, steps: &Steps, held: &[(usize, Loss)]) {
        let (total, (recent_deletions, recent)) = (self.active_files(steps), self.recent(side));
        let held = held.iter().map(|(at, loss)| (steps[*at].1.as_str(), *loss));
        let (reverts, others): (Vec<_>, Vec<_>) = held.partition(|(path, _)| {
            side == Side::Local && self.state.trees.get(path).is_revert_own.is_some()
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

    /// The deletions that the sync has recently repeated on one side, without and with the damage.
    fn recent(&mut self, side: Side) -> (usize, usize) {
        let deletions = self.recent_losses(side) as usize;
        let synced = self.state.trees.iter().filter_map(|(_, row)| row.synced);
        (deletions, deletions + synced.filter(|it| it.is_damaged).count())
    }

    /// Whether the latest change of a scroll is a revert with the folder's key. The folder's owner
    /// has asked for it, so it is no loss.
    pub(super) fn is_own_revert(&self, path: &str) -> bool {
        self.state.trees.get(path).is_revert_own == Some(true)
    }

    /// The positions of the steps that would delete on one side, unless the scroll has expired.
    fn deletions(&self, side: Side, steps: &Steps) -> Vec<usize> {
        let deletes = |(action, path): &(Action, String)| match side {
            Side::Remote => *action == Action::DeleteRemote,
            Side::Local => {
                *action == Action::RemoveLocal
                    && !self.is_own_revert(path)
                    && !self.state.trees.get(path).synced.is_some_and(|synced| synced.expires)
            }
        };
        steps.iter().enumerate().filter(|(_, step)| deletes(step)).map(|(at, _)| at).collect()
    }

    /// Ignored, skipped and hidden files cannot be lost, so they must not raise the limit.
    fn active_files(&self, steps: &Steps) -> usize {
        let trees = &self.state.trees;
        let is_active = |row: &Row| row.synced.is_some_and(|it| !it.is_suspended && !it.is_hidden);
        let suspended = steps.iter().filter(|(action, path)| {
            *action == Action::Suspend(true) && is_active(&trees.get(path))
        });
        trees.iter().filter(|(_, row)| is_active(row)).count() - suspended.count()
    }

    fn losses(&mut self, side: Side) -> &mut Losses {
        let head = &mut self.state.head;
        if side == Side::Local { &mut head.lost_files } else { &mut head.lost_scrolls }
    }

    fn recent_losses(&mut self, side: Side) -> u64 {
        let Losses { count, last_s } = *self.losses(side);
        if self.local.now().as_secs().abs_diff(last_s) < PAUSE_S { count } else { 0 }
    }

    pub(super) fn count_deletion(&mut self, side: Side) {
        let (count, last_s) = (self.recent_losses(side) + 1, self.local.now().as_secs());
        *self.losses(side) = Losses { count, last_s };
    }

    /// Files that come and go, such as the drafts of an agent, are no mass deletion.
    pub(super) fn count_creation(&mut self, side: Side) {
        let losses = self.losses(side);
        losses.count = losses.count.saturating_sub(1);
    }

    /// Returns whether contents that replace the synced version on one side are damaged.
    pub(super) fn count_damage(
        &mut self,
        side: Side,
        path: &str,
        digest: Digest,
        contents: &[u8],
    ) -> bool {
        let is_wanted = side == Side::Local && self.is_own_revert(path);
        let is_damaged = !is_wanted && self.damage(side, path, digest, contents).is_some();
        if is_damaged {
            self.state.head.last_damage_s = Some(self.local.now().as_secs());
        }
        is_damaged
    }

    fn forget_damage(&mut self) {
        if self.state.head.last_damage_s.take().is_some() {
            self.state.trees.update_all(|_, row| {
                row.synced = row.synced.map(|synced| Synced { is_damaged: false, ..synced });
            });
        }
    }

    /// Ends a permission, so that it does not cover later losses, and closes settled questions.
    pub(super) fn end_guarded_run(&mut self, has_questions: bool) {
        let was_answered = std::mem::take(&mut self.options.deletions) != Deletions::Guard;
        self.options.asked = None;
        if self.state.has_question() {
            self.state.trees.update_all(|_, row| {
                if !row.has_change() || (was_answered && !has_questions) {
                    row.synced = row.synced.map(|synced| Synced { is_undecided: false, ..synced });
                }
            });
        }
        if was_answered {
            self.state.head.lost_files = Losses::default();
            self.state.head.lost_scrolls = Losses::default();
            self.forget_damage();
        }
    }
}
