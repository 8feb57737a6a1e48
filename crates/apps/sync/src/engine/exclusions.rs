//! Holds back the rename of a folder or note that is excluded from the search by meaning (R20).
//!
//! The ranch refuses to move it to a place that is not excluded. But it accepts the uploads into
//! which a sync may divide a rename, so the sync asks first.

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

/// Returns whether the steps are outdated, because a rename must be held back.
pub async fn hold(
    folder: &mut SyncedFolder<impl Local>,
    remote: &mut impl Remote,
    steps: &Steps,
) -> Result<bool, SyncError> {
    let (mut asked, held) = (Renames::new(), folder.holds.folders.len());
    let rewritten = rewritten(folder, steps);
    let folders = possible_renames(folder, steps, &rewritten).into_values().map(|it| (it, "/"));
    let files = rewritten.iter().map(|(from, to)| (FolderMove::new(from, to), ""));
    for (moved, end) in folders.chain(files).collect::<Vec<_>>() {
        let from = moved.from.clone();
        let covers = |outer: &FolderMove| outer.target(&from).as_ref() == Some(&moved.to);
        if names::folders_of(&from).filter_map(|it| asked.get(it)).any(covers) {
            continue;
        }
        if remote.would_expose(&format!("{from}{end}"), &format!("{}{end}", moved.to)).await? {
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
    let (from, to) = (format!("{}/", moved.from), format!("{}/", moved.to));
    // Somebody has written to a placeholder that an interrupted run left behind.
    if size > 1 {
        return Ok(tenant.remote.would_expose(&from, &to).await?);
    }
    let written = tenant.write_one(&path, Some(Bytes::from_static(b"\n")), revision).await?;
    let Ok(revision) = written else { return Ok(true) };
    let exposes = tenant.remote.would_expose(&from, &to).await;
    // If this fails, another folder has replaced the scroll, and deletes it.
    let _ = tenant.write_one(&path, None, revision).await?;
    Ok(exposes?)
}

/// The old and new paths of the files that an editor may have replaced after a move. They keep
/// only their names.
fn rewritten<'a>(folder: &SyncedFolder<impl Local>, steps: &'a Steps) -> Vec<(&'a str, &'a str)> {
    let deleted = paths_of(steps, &Action::DeleteRemote);
    let deleted: HashMap<_, _> = deleted.map(|path| (names::file_name(path), path)).collect();
    let new = paths_of(steps, &Action::Upload).filter(|to| folder.row(to).synced.is_none());
    new.filter_map(|to| Some((*deleted.get(names::file_name(to))?, to))).collect()
}

fn possible_renames(
    folder: &SyncedFolder<impl Local>,
    steps: &Steps,
    rewritten: &[(&str, &str)],
) -> Renames {
    let (trees, mut moves) = (&folder.state.trees, folders::remote_moves(steps));
    moves.extend_from_slice(rewritten);
    let emptied = folders::emptied(trees, Side::Local, moves.iter().map(|(from, _)| *from));
    let mut targets = folders::main_targets(&emptied, &moves);
    // The ranch judges a single note by itself.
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
    let covers = |held: &str| path == held || is_inside(path, held);
    let FolderMove { from, to, .. } = folder.holds.folders.iter().find(|held| match action {
        Action::Upload | Action::MoveRemote { .. } => {
            covers(&held.to) && folder.row(path).synced.is_none()
        }
        Action::DeleteRemote | Action::Download => {
            covers(&held.from) && folder.row(path).local.is_none()
        }
        _ => false,
    })?;
    Some(if path == from || path == to {
        Problem::ExcludedNote { from: from.clone(), to: to.clone() }
    } else {
        Problem::Excluded { from: from.clone(), to: to.clone() }
    })
}
