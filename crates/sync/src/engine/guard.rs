//! Stops a sync before it repeats a mass deletion, or mass [damage](crate::Damage), on the other
//! side.

use super::{Engine, Steps};
use crate::error::{Overwrites, SyncError};
use crate::local::Local;
use crate::plan::Action;
use crate::remote::Remote;
use crate::report::Side;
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

fn is_large_share(count: usize, total: usize) -> bool {
    (count >= 10 && 4 * count > total) || (count >= 3 && 4 * count > 3 * total)
}

impl<L: Local, R: Remote> Engine<L, R> {
    pub(super) async fn guard(&mut self, steps: &mut Steps) -> Result<(), SyncError> {
        let now_s = self.local.now().as_secs();
        if self.state.head.last_damage_s.is_some_and(|last_s| now_s.abs_diff(last_s) >= PAUSE_S) {
            self.forget_damage();
        }
        self.guard_side(Side::Remote, steps).await?;
        self.guard_side(Side::Local, steps).await
    }

    /// Checks the steps that would take contents from one side.
    async fn guard_side(&mut self, side: Side, steps: &mut Steps) -> Result<(), SyncError> {
        let (deleted, overwritten) = (self.deletions(side, steps), self.overwrites(side, steps));
        if deleted.is_empty() && overwritten.is_empty() {
            return Ok(());
        }
        let (choice, total) = (self.options.deletions, self.active_files(steps));
        let recent_deletions = self.recent_losses(side) as usize;
        let synced = self.state.trees.iter().filter_map(|(_, row)| row.synced);
        let recent = recent_deletions + synced.filter(|it| it.is_damaged).count();
        let needs_decision = |count: usize, recent: usize| {
            is_large_share(recent + count, recent_deletions + total)
                && !matches!(choice, Deletions::Allow(limit) if count <= limit)
        };
        let mut damaged = Vec::new();
        if needs_decision(deleted.len() + overwritten.len(), recent) {
            damaged = self.find_damage(side, steps, overwritten).await?;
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
            return Ok(());
        }
        if let Some(&(at, damage)) = damaged.first() {
            let (deleted, example) = (deleted.len(), steps[at].1.clone());
            let overwrites = Overwrites { side, count, deleted, total, recent, example, damage };
            return Err(SyncError::ManyOverwrites(overwrites));
        }
        if let Some(at) = deleted.first().filter(|_| needs_decision(count, recent_deletions)) {
            let (recent, example) = (recent_deletions, steps[*at].1.clone());
            return Err(SyncError::ManyDeletions { side, count, total, recent, example });
        }
        Ok(())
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

    /// Ends a permission, so that it does not cover later losses.
    pub(super) fn end_guarded_run(&mut self) {
        if std::mem::take(&mut self.options.deletions) != Deletions::Guard {
            self.state.head.lost_files = Losses::default();
            self.state.head.lost_scrolls = Losses::default();
            self.forget_damage();
        }
    }
}
