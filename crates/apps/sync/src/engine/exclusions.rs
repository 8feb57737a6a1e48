//! Holds back the rename of a folder that is excluded from the search by meaning (R20).
//!
//! The ranch refuses to move such a folder to a place that is not excluded. But it accepts the
//! single moves and the uploads into which a sync may divide a rename, so the sync asks first.

use std::collections::HashMap;

use bytes::Bytes;

use super::folders::paths_of;
use super::{Engine, Steps};
use crate::error::SyncError;
use crate::local::Local;
use crate::names::{self, is_inside};
use crate::plan::Action;
use crate::plan::folders::{self, Renames};
use crate::remote::{FolderMove, Remote};
use crate::report::{Problem, Side};
use crate::trees::RemoteFile;

/// A reserved name, which no version of Ranch downloads.
const PLACEHOLDER: &str = ".ranch-placeholder.md";

impl<L: Local, R: Remote> Engine<L, R> {
    /// Returns whether the steps are outdated, because a folder must be held back.
    pub(super) async fn hold_excluded(&mut self, steps: &Steps) -> Result<bool, SyncError> {
        let (mut asked, held) = (Renames::new(), self.holds.folders.len());
        for (from, moved) in self.possible_renames(steps) {
            let covers = |outer: &FolderMove| outer.target(&from).as_ref() == Some(&moved.to);
            if names::folders_of(&from).filter_map(|it| asked.get(it)).any(covers) {
                continue;
            }
            if self.remote.would_expose(&from, &moved.to).await? {
                self.holds.folders.push(moved.clone());
            }
            asked.insert(from, moved);
        }
        Ok(self.holds.folders.len() > held)
    }

    /// Whether new notes would lose their exclusion by following a folder. The ranch has
    /// allowed its move, but an exclusion may cover only some kinds of files.
    pub(super) async fn would_expose_new_notes(
        &mut self,
        moved: &FolderMove,
    ) -> Result<bool, SyncError> {
        // The ranch judges only scrolls that exist.
        let path = format!("{}/{PLACEHOLDER}", moved.from);
        let RemoteFile { revision, size } = self.state.trees.get(&path).remote.unwrap_or_default();
        // Somebody has written to a placeholder that an interrupted run left behind.
        if size > 1 {
            return Ok(self.remote.would_expose(&moved.from, &moved.to).await?);
        }
        let written = self.write_one(&path, Some(Bytes::from_static(b"\n")), revision).await?;
        let Ok(revision) = written else { return Ok(true) };
        let exposes = self.remote.would_expose(&moved.from, &moved.to).await;
        // If this fails, another folder has replaced the scroll, and deletes it.
        let _ = self.write_one(&path, None, revision).await?;
        Ok(exposes?)
    }

    fn possible_renames(&self, steps: &Steps) -> Renames {
        let (trees, mut moves) = (&self.state.trees, folders::remote_moves(steps));
        // A file that an editor has replaced after the rename keeps only its name.
        let deleted = paths_of(steps, &Action::DeleteRemote);
        let deleted: HashMap<_, _> = deleted.map(|path| (names::file_name(path), path)).collect();
        let new = paths_of(steps, &Action::Upload)
            .filter_map(|to| Some((*deleted.get(names::file_name(to))?, to)));
        moves.extend(new.filter(|(_, to)| trees.get(to).synced.is_none()));
        let emptied = folders::emptied(trees, Side::Local, moves.iter().map(|(from, _)| *from));
        let mut targets = folders::main_targets(&emptied, &moves);
        // A single note may leave an excluded folder.
        targets.retain(|(moved, files)| *files > 1 || !self.local.has_folder(&moved.from));
        let targets = targets.into_iter().map(|(moved, _)| (moved.from.clone(), moved));
        targets.chain(self.local_renames(steps)).collect()
    }

    /// Why a step waits, if it is part of a rename that is held back.
    pub(super) fn held_back(&self, action: &Action, path: &str) -> Option<Problem> {
        let FolderMove { from, to } = self.holds.folders.iter().find(|held| match action {
            Action::Upload | Action::MoveRemote { .. } => {
                is_inside(path, &held.to) && self.state.trees.get(path).synced.is_none()
            }
            Action::DeleteRemote | Action::Download => {
                is_inside(path, &held.from) && self.state.trees.get(path).local.is_none()
            }
            _ => false,
        })?;
        Some(Problem::Excluded { from: from.clone(), to: to.clone() })
    }
}
