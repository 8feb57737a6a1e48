//! Holds back the rename of a folder that is excluded from the search by meaning (R20).
//!
//! The ranch refuses to move such a folder to a place that is not excluded. But it accepts the
//! single moves and the uploads into which a sync may divide a rename, so the sync asks first.

use std::collections::HashMap;

use bytes::Bytes;

use super::Steps;
use super::folders::{local_renames, paths_of};
use super::synced_folder::SyncedFolder;
use super::tenant::Tenant;
use crate::error::SyncError;
use crate::local::Local;
use crate::names;
use crate::names::is_inside;
use crate::plan::Action;
use crate::plan::folders::{self, Renames};
use crate::remote::{FolderMove, Remote};
use crate::report::{Problem, Side};
use crate::trees::{RemoteFile, Trees};

/// A reserved name, which no version of Ranch downloads.
const PLACEHOLDER: &str = ".ranch-placeholder.md";

/// Returns whether the steps are outdated, because a folder must be held back.
pub async fn hold(
    folder: &mut SyncedFolder<impl Local>,
    remote: &mut impl Remote,
    steps: &Steps,
) -> Result<bool, SyncError> {
    let (mut asked, held) = (Renames::new(), folder.holds.folders.len());
    for (from, moved) in possible_renames(folder, steps) {
        let covers = |outer: &FolderMove| outer.target(&from).as_ref() == Some(&moved.to);
        if names::folders_of(&from).filter_map(|it| asked.get(it)).any(covers) {
            continue;
        }
        if remote.would_expose(&from, &moved.to).await? {
            folder.holds.folders.push(moved.clone());
        }
        asked.insert(from, moved);
    }
    Ok(folder.holds.folders.len() > held)
}

/// Whether new notes would lose their exclusion by following a folder. The ranch has
/// allowed its move, but an exclusion may cover only some kinds of files.
pub async fn would_expose_new_notes(
    trees: &Trees,
    tenant: &mut Tenant<impl Remote>,
    moved: &FolderMove,
) -> Result<bool, SyncError> {
    // The ranch judges only scrolls that exist.
    let path = format!("{}/{PLACEHOLDER}", moved.from);
    let RemoteFile { revision, size } = trees.get(&path).remote.unwrap_or_default();
    // Somebody has written to a placeholder that an interrupted run left behind.
    if size > 1 {
        return Ok(tenant.remote.would_expose(&moved.from, &moved.to).await?);
    }
    let written = tenant.write_one(&path, Some(Bytes::from_static(b"\n")), revision).await?;
    let Ok(revision) = written else { return Ok(true) };
    let exposes = tenant.remote.would_expose(&moved.from, &moved.to).await;
    // If this fails, another folder has replaced the scroll, and deletes it.
    let _ = tenant.write_one(&path, None, revision).await?;
    Ok(exposes?)
}

fn possible_renames(folder: &SyncedFolder<impl Local>, steps: &Steps) -> Renames {
    let (trees, mut moves) = (&folder.state.trees, folders::remote_moves(steps));
    // A file that an editor has replaced after the rename keeps only its name.
    let deleted = paths_of(steps, &Action::DeleteRemote);
    let deleted: HashMap<_, _> = deleted.map(|path| (names::file_name(path), path)).collect();
    let new = paths_of(steps, &Action::Upload)
        .filter_map(|to| Some((*deleted.get(names::file_name(to))?, to)));
    moves.extend(new.filter(|(_, to)| trees.get(to).synced.is_none()));
    let emptied = folders::emptied(trees, Side::Local, moves.iter().map(|(from, _)| *from));
    let mut targets = folders::main_targets(&emptied, &moves);
    // A single note may leave an excluded folder.
    targets.retain(|(moved, files)| *files > 1 || !folder.local().has_folder(&moved.from));
    let targets = targets.into_iter().map(|(moved, _)| (moved.from.clone(), moved));
    targets.chain(local_renames(folder, steps)).collect()
}

/// Why a step waits, if it is part of a rename that is held back.
pub fn held_back(
    folder: &SyncedFolder<impl Local>,
    action: &Action,
    path: &str,
) -> Option<Problem> {
    let FolderMove { from, to } = folder.holds.folders.iter().find(|held| match action {
        Action::Upload | Action::MoveRemote { .. } => {
            is_inside(path, &held.to) && folder.row(path).synced.is_none()
        }
        Action::DeleteRemote | Action::Download => {
            is_inside(path, &held.from) && folder.row(path).local.is_none()
        }
        _ => false,
    })?;
    Some(Problem::Excluded { from: from.clone(), to: to.clone() })
}
