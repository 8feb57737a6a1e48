//! Repeats the rename or deletion of a folder, and keeps a folder that has only become empty.
//!
//! A file moves only if somebody has moved it or its folder. A folder's id shows a rename on this
//! computer, and the changes record one in the ranch. Without these, files move one by one, and new
//! ones stay where they are. They also stay if another key has moved their folder: their uploads
//! would be the owner's writes, which no undo of that key takes back.
//!
//! The changes do not show that a folder was deleted, so the computer announces that first, in a
//! scroll that it deletes immediately.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use prost::Message;

use super::locks::find_locks;
use super::synced_folder::SyncedFolder;
use super::tenant::Tenant;
use super::{Steps, exclusions, lookups};
use crate::error::SyncError;
use crate::local::Local;
use crate::names;
use crate::names::Spellings;
use crate::plan::folders::{self, Renames};
use crate::plan::{Action, is_single_move};
use crate::remote::{FolderMove, Remote};
use crate::report::Side;
use crate::state::State;
use crate::trees::Trees;

/// No version of Ranch downloads a scroll with this reserved path.
const ANNOUNCEMENTS_PATH: &str = ".ranch-folders";
/// Maximum folders in one version of that scroll.
const ANNOUNCED_MAX: usize = 1_000;

#[derive(Message)]
struct Announcement {
    #[prost(string, repeated, tag = "1")]
    folders: Vec<String>,
    /// Releases up to 0.8.0 announce folders that still exist, and the history keeps that.
    #[prost(bool, tag = "2")]
    is_kept: bool,
}

/// Adds the steps for the folders that were renamed or deleted on this computer.
pub async fn plan_local(
    folder: &SyncedFolder<impl Local>,
    remote: &mut impl Remote,
    steps: &mut Steps,
) -> Result<(), SyncError> {
    let renames = local_renames(folder, steps);
    let gone = folders::emptied(&folder.state.trees, Side::Local, vacated(steps))
        .into_iter()
        .filter(|it| !folder.local().has_folder(it));
    let gone: Steps = gone.map(|it| (Action::AnnounceRemoval, it.to_owned())).collect();
    steps.extend(gone);
    move_new_scrolls(folder, remote, steps, &renames).await?;
    folders::join_moves(&renames, steps);
    Ok(())
}

/// The paths whose scrolls the steps delete or move.
fn vacated(steps: &Steps) -> impl Iterator<Item = &str> {
    let moved = folders::remote_moves(steps).into_iter().map(|(from, _)| from);
    paths_of(steps, &Action::DeleteRemote).chain(moved)
}

/// The id of the folder that is at a path, or else of the last one that was there.
pub fn folder_id(folder: &SyncedFolder<impl Local>, path: &str) -> Option<u64> {
    folder.local().folder_id(path).or_else(|| folder.state.folder_ids.get(path).copied())
}

/// The folders whose ids have turned up under new names.
pub fn local_renames(folder: &SyncedFolder<impl Local>, steps: &Steps) -> Renames {
    // An id outlives its folder's rename, so only the loss of a file that was there counts. A
    // deletion that has followed its scroll to a path has no file id.
    let lost_files = vacated(steps).filter(|path| folder.row(path).file_id != 0);
    let emptied = folders::emptied(&folder.state.trees, Side::Local, lost_files).into_iter();
    let by_id: HashMap<_, _> =
        emptied.filter_map(|it| Some((*folder.state.folder_ids.get(it)?, it))).collect();
    if by_id.is_empty() {
        return Renames::new();
    }
    let moved = folders::remote_moves(steps).into_iter().map(|(_, to)| to);
    let arriving = paths_of(steps, &Action::Upload).chain(moved);
    let targets: BTreeSet<_> = arriving.flat_map(names::folders_of).collect();
    let find = |to: &str| folders::rename(by_id.get(&folder.local().folder_id(to)?)?, to);
    targets.into_iter().filter_map(find).collect()
}

/// Replaces the reports about the files of a folder that both sides have renamed differently with
/// one about the folder.
pub fn join_conflicts(State { trees, head, .. }: &State, steps: &mut Steps) {
    let is_report = |step: &mut (Action, String)| matches!(step.0, Action::ReportConflict { .. });
    let reports = steps.extract_if(.., is_report).filter_map(|(action, path)| match action {
        Action::ReportConflict { copy, from } => Some((from, path, copy)),
        _ => None,
    });
    let reports: Vec<_> = reports.collect();
    let emptied = folders::emptied(trees, Side::Remote, reports.iter().map(|it| it.0.as_str()));
    let theirs = folders::recorded(trees, &head.folder_moves, &emptied);
    let join = |(from, path, copy): &(String, String, String)| {
        let of_folder = names::folders_of(from).filter(|_| from != copy).find_map(|folder| {
            let rename = theirs.get(folder).filter(|it| it.target(from).as_ref() == Some(path))?;
            let own = copy.strip_suffix(&from[folder.len()..])?;
            Some((folder.to_owned(), format!("{}/", rename.to), format!("{own}/")))
        });
        let (from, path, copy) =
            of_folder.unwrap_or_else(|| (from.clone(), path.clone(), copy.clone()));
        (Action::ReportConflict { copy, from }, path)
    };
    steps.extend(reports.iter().map(join).collect::<BTreeSet<_>>());
}

/// Moves the scrolls that others have added to a renamed folder, instead of downloading them.
async fn move_new_scrolls(
    folder: &SyncedFolder<impl Local>,
    remote: &mut impl Remote,
    steps: &mut Steps,
    renames: &Renames,
) -> Result<(), SyncError> {
    let mut found = find_followers(folder, steps, &Action::Download, renames);
    found.retain(|(at, to, _)| {
        is_single_move(&folder.state.trees, &steps[*at].1, to)
            && !folder.holds.refused_moves.contains(to)
            && folder.holds.until(to).is_none()
    });
    let paths: Vec<_> = found.iter().map(|(at, ..)| steps[*at].1.as_str()).collect();
    let locks = find_locks(&folder.state.trees, remote, &paths).await?;
    for (at, to, _) in found {
        if !locks.contains(&steps[at].1) {
            let from = std::mem::replace(&mut steps[at].1, to);
            steps[at].0 = Action::MoveRemote { folders: None, from };
        }
    }
    Ok(())
}

/// Adds the steps for the folders that were renamed or deleted on the other side.
pub async fn plan_remote(
    folder: &mut SyncedFolder<impl Local>,
    tenant: &mut Tenant<impl Remote>,
    steps: &mut Steps,
) -> Result<(), SyncError> {
    let moves = steps.iter().filter(|(action, _)| matches!(action, Action::MoveLocal { .. }));
    let moves: Vec<_> =
        moves.filter_map(|(action, to)| Some((action.source()?, to.as_str()))).collect();
    let leaving = paths_of(steps, &Action::RemoveLocal).chain(moves.iter().map(|it| it.0));
    let trees = &folder.state.trees;
    let emptied = folders::emptied(trees, Side::Remote, leaving);
    let mut renames = folders::recorded(trees, &folder.state.head.folder_moves, &emptied);
    // Rules only hold files back, so they also cover a rename that the ranch has not recorded.
    let is_new = |it: &FolderMove| trees.below(&it.to).all(|(_, row)| row.synced.is_none());
    let possible = folders::main_targets(&emptied, &moves).into_iter().map(|(it, _)| it);
    // They also follow a folder that stays here, because of a conflict or of new scrolls in it.
    let paths =
        steps.iter().flat_map(|(action, path)| action.source().into_iter().chain([&**path]));
    let changed = paths.filter(|it| trees.get(it).synced.is_some()).flat_map(names::folders_of);
    let recorded =
        folders::recorded_after(&folder.state.head.folder_moves, &changed.collect(), |_| 0);
    let recorded = recorded.values().chain(renames.values()).cloned();
    for moved in possible.filter(is_new).chain(recorded).collect::<Vec<_>>() {
        folder.extend_rules(&moved);
    }
    let trees = &folder.state.trees;
    // Later changes can hide that a folder has moved on, so one of its files must be there.
    let targets: HashMap<_, _> = moves.iter().copied().collect();
    renames.retain(|from, rename| {
        trees.below(from).any(|(path, row)| match targets.get(path) {
            Some(to) if names::is_inside(to, &rename.to) => true,
            _ => {
                let target = rename.target(path).filter(|_| row.synced.is_some());
                target.is_some_and(|it| trees.get(&it).remote.is_some())
            }
        })
    });
    let removed = read_removals(&folder.state.trees, &mut tenant.remote, &emptied).await?;
    let mut answers = BTreeMap::new();
    let mut followers = find_followers(folder, steps, &Action::Upload, &renames);
    followers.retain(|(.., rename)| rename.is_own);
    let paths: Vec<_> = followers.iter().map(|(at, ..)| steps[*at].1.as_str()).collect();
    let open = folder.local().being_written(&paths);
    followers.retain(|(at, ..)| !open.contains(steps[*at].1.as_str()));
    for (at, to, rename) in followers {
        let exposes = match answers.get(&rename.from) {
            Some(answer) => *answer,
            None => exclusions::would_expose_new_notes(&folder.state.trees, tenant, rename).await?,
        };
        answers.insert(rename.from.clone(), exposes);
        if !exposes && may_follow(folder, &steps[at].1, &to) {
            let from = std::mem::replace(&mut steps[at].1, to);
            steps[at].0 = Action::Follow { from };
        }
    }
    if !steps.iter().any(|(action, _)| matches!(action, Action::Follow { .. })) {
        folder.state.head.folder_moves.clear();
    }
    steps.extend(
        removed.into_iter().chain(renames.into_keys()).map(|it| (Action::RemoveFolder, it)),
    );
    Ok(())
}

/// The positions of the steps that would create something in a renamed folder, each with the
/// free path that it has in the new folder, and with the rename.
fn find_followers<'a>(
    folder: &SyncedFolder<impl Local>,
    steps: &Steps,
    creation: &Action,
    renames: &'a Renames,
) -> Vec<(usize, String, &'a FolderMove)> {
    let trees = &folder.state.trees;
    let mut taken = BTreeSet::new();
    let target = |(at, (action, path)): (usize, &(Action, String))| {
        let rename = names::folders_of(path).rev().find_map(|folder| renames.get(folder))?;
        let (row, to) = (trees.get(path), rename.target(path)?);
        let is_new = row.synced.is_none() && row.local.is_some() != row.remote.is_some();
        let is_free = names::prefixes_of(&to).all(|it| trees.get(it).is_empty())
            && trees.below(&to).next().is_none()
            && !folder.protection.privacy.ignore.contains(&to);
        (action == creation && is_new && is_free && taken.insert(to.clone()))
            .then_some((at, to, rename))
    };
    steps.iter().enumerate().filter_map(target).collect()
}

/// Whether the other side may cause a file to move to this path.
fn may_follow(folder: &mut SyncedFolder<impl Local>, from: &str, to: &str) -> bool {
    folder.load_rules(to);
    let is_executable = folder.row(from).has_executable_file();
    let has_other_case = || {
        let (mut spellings, top) = (Spellings::default(), to.split('/').next().unwrap_or(to));
        for (path, _) in folder.state.trees.below(top).filter(|(_, row)| row.remote.is_some()) {
            spellings.claim(path);
        }
        names::folded(from) == names::folded(to) || spellings.claim(to).is_some()
    };
    [from, to]
        .iter()
        .all(|path| folder.protection.check_change(&folder.state.trees, path, None).is_ok())
        && folder.protection.check_bit(to, is_executable).is_ok()
        && names::gitignore_folder(from).is_none()
        && !folder.protection.leaves_out(&folder.state.trees, to)
        && !(folder.local().naming().ignores_case && has_other_case())
}

pub async fn announce_removals(remote: &mut impl Remote, paths: &[&str]) -> Result<(), SyncError> {
    for chunk in paths.chunks(ANNOUNCED_MAX) {
        let folders = chunk.iter().map(|path| (*path).to_owned()).collect();
        let contents = Announcement { folders, is_kept: false }.encode_to_vec();
        remote.publish(ANNOUNCEMENTS_PATH, contents.into()).await?;
    }
    Ok(())
}

/// Those of these folders whose removal was announced after the last write of their files.
async fn read_removals(
    trees: &Trees,
    remote: &mut impl Remote,
    paths: &BTreeSet<&str>,
) -> Result<Vec<String>, SyncError> {
    let writes: BTreeMap<_, _> =
        paths.iter().map(|it| (*it, folders::last_write(trees, it))).collect();
    let mut removed = Vec::new();
    let Some(&after) = writes.values().min() else { return Ok(removed) };
    for (revision, contents) in lookups::published(remote, ANNOUNCEMENTS_PATH, after).await? {
        let Announcement { folders, is_kept } = Announcement::decode(contents).unwrap_or_default();
        let is_later = |it: &String| writes.get(it.as_str()).is_some_and(|at| *at < revision);
        removed.extend(folders.into_iter().filter(|folder| !is_kept && is_later(folder)));
    }
    Ok(removed)
}

/// The paths of the steps with an action.
pub fn paths_of<'a>(steps: &'a Steps, wanted: &Action) -> impl Iterator<Item = &'a str> {
    steps.iter().filter(move |(action, _)| action == wanted).map(|(_, path)| path.as_str())
}
