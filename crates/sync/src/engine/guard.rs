//! Asks before a sync repeats a mass deletion, or mass [damage](crate::Damage), on the other side.
//!
//! A single run stops. A watch holds the affected paths, and marks them in the state. Otherwise,
//! new files or a pause could shrink their share, and the changes would pass without an answer.

use std::collections::HashMap;

use super::overwrites::EXAMINED_BYTES_MAX;
use super::{Engine, Steps};
use crate::damage::Damage;
use crate::error::{Overwrites, SyncError};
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
    /// Also repeat a large share, up to this number on each side.
    Allow(usize),
    /// Bring the files back from the side that still has them. Damaged files come back only if
    /// they are part of a large share.
    Undo,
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
        let (deleted, overwritten) = (self.deletions(side, steps), self.overwrites(side, steps));
        if deleted.is_empty() && overwritten.is_empty() {
            return Ok(Vec::new());
        }
        let is_open = deleted.iter().chain(&overwritten).any(|at| self.is_undecided(&steps[*at].1));
        let (choice, total) = (self.options.deletions, self.active_files(steps));
        let recent_deletions = self.recent_losses(side) as usize;
        let synced = self.state.trees.iter().filter_map(|(_, row)| row.synced);
        let recent = recent_deletions + synced.filter(|it| it.is_damaged).count();
        let needs_decision = |count: usize, recent: usize| {
            (is_open || is_large_share(recent + count, recent_deletions + total))
                && !matches!(choice, Deletions::Allow(limit) if count <= limit)
        };
        let mut damaged = Vec::new();
        if needs_decision(deleted.len() + overwritten.len(), recent) {
            damaged = self.find_damage(side, steps, overwritten.clone()).await?;
        }
        let count = deleted.len() + damaged.len();
        if !needs_decision(count, recent) {
            damaged.clear();
        }
        if choice == Deletions::Undo {
            let changed = if side == Side::Local { Side::Remote } else { Side::Local };
            for at in deleted {
                steps[at].0 = Action::Forget;
            }
            for (at, _) in damaged {
                steps[at].0 = Action::Overrule(changed);
            }
            return Ok(Vec::new());
        }
        if let Some(&(at, damage)) = damaged.first() {
            let example = steps[at].1.clone();
            let found =
                Overwrites { side, count, deleted: deleted.len(), total, recent, example, damage };
            self.guard.questions.push(SyncError::ManyOverwrites(found));
            let unexamined = overwritten.into_iter().filter(|at| {
                let scroll = self.state.trees.get(&steps[*at].1).remote.unwrap_or_default();
                side == Side::Local && scroll.size > EXAMINED_BYTES_MAX
            });
            return Ok(damaged
                .iter()
                .map(|(at, _)| *at)
                .chain(deleted)
                .chain(unexamined)
                .collect());
        }
        if let Some(at) = deleted.first().filter(|_| needs_decision(count, recent_deletions)) {
            let (recent, example) = (recent_deletions, steps[*at].1.clone());
            self.guard.questions.push(SyncError::ManyDeletions {
                side,
                count,
                total,
                recent,
                example,
            });
            return Ok(deleted);
        }
        Ok(Vec::new())
    }

    /// The positions of the steps that would delete on one side, unless the scroll has expired.
    fn deletions(&self, side: Side, steps: &Steps) -> Vec<usize> {
        let deletes = |(action, path): &(Action, String)| match side {
            Side::Remote => *action == Action::DeleteRemote,
            Side::Local => {
                *action == Action::RemoveLocal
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
        let is_damaged = self.damage(side, path, digest, contents).is_some();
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
