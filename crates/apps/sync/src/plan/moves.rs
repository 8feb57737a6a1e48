//! Turns pairs of a deletion and a creation into moves.
//!
//! Equal files pair by the ends of their paths, so a copied folder pairs file by file. If a new
//! file may be any of several missing ones, it is uploaded (R29): a wrong pair would give it the
//! history of another file, and the edits that others have made there meanwhile.

use std::collections::BTreeMap;

use super::folders::scrolls_below;
use super::{Action, FolderId, Input, Plan};
use crate::names;
use crate::trees::{Digest, Row, Trees};

/// What a missing file and a new one may have in common.
#[derive(Clone, Copy)]
enum Trait {
    Id,
    /// The contents, and this number of words at the end of the path.
    Contents(usize),
    /// An editor has replaced the file, and its folder was renamed.
    FolderAndName,
}

/// The value of a [`Trait`].
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Likeness<'a> {
    Id(u64),
    Contents(Digest, &'a str),
    FolderAndName(u64, &'a str),
}

/// The traits that these paths can have, strongest first.
fn traits<'a>(paths: impl Iterator<Item = &'a str>) -> Vec<Trait> {
    let words = paths.map(|path| path.split('/').count()).max().unwrap_or(0);
    let contents = (0..=words).rev().map(Trait::Contents);
    [Trait::Id].into_iter().chain(contents).chain([Trait::FolderAndName]).collect()
}

fn likeness<'a>(
    compared: Trait,
    (path, row): (&'a str, &Row),
    folder_id: FolderId<'_>,
) -> Option<Likeness<'a>> {
    match compared {
        Trait::Id => (row.file_id != 0).then_some(Likeness::Id(row.file_id)),
        Trait::Contents(words) => {
            let local = row.local.map(|file| (file.digest, file.size));
            let (digest, size) = local.or(row.synced.map(|it| (it.digest, it.size)))?;
            let inner_starts = path.rmatch_indices('/').map(|(at, _)| at + 1);
            let start = [path.len()].into_iter().chain(inner_starts).chain([0]).nth(words)?;
            // All empty files look alike.
            (size > 0).then(|| Likeness::Contents(digest, &path[start..]))
        }
        Trait::FolderAndName => {
            let folder = folder_id(names::folders_of(path).next_back()?)?;
            Some(Likeness::FolderAndName(folder, names::file_name(path)))
        }
    }
}

pub fn find_local_renames<'a>(input: Input<'a>, plan: &mut Plan<'a>) {
    let Input { trees, may_move, folder_id, .. } = input;
    let rows = || plan.actions.keys().map(|path| (*path, trees.get(path)));
    let is_missing =
        |row: &Row| row.local.is_none() && row.synced.is_some_and(|it| !it.is_suspended);
    let mut missing: BTreeMap<_, _> = rows().filter(|(_, row)| is_missing(row)).collect();
    if missing.is_empty() {
        return;
    }
    let mut new: Vec<_> =
        rows().filter(|(_, row)| row.local.is_some() && row.synced.is_none()).collect();
    let mut moves = Vec::new();
    for compared in traits(missing.keys().copied()) {
        if new.is_empty() || missing.is_empty() {
            break;
        }
        let likeness = |path: &'a str, row: &Row| likeness(compared, (path, row), folder_id);
        let mut sources = BTreeMap::new();
        for (&path, row) in &missing {
            let only = Some((path, row.remote.is_some()));
            sources.entry(likeness(path, row)).and_modify(|it| *it = None).or_insert(only);
        }
        sources.remove(&None);
        new.retain(|&(to, row)| {
            let source = sources.get_mut(&likeness(to, &row)).and_then(Option::take);
            let Some((from, has_scroll)) = source else { return true };
            match (has_scroll, row.remote.is_some()) {
                // The paths keep their actions, but the scroll stays until the file is uploaded.
                (true, false) if !may_move(to) => {
                    if plan.actions.get(from) != Some(&Action::DeleteRemote) {
                        return false;
                    }
                }
                (true, false) if is_single_move(trees, from, to) => moves.push((from, to)),
                (false, true) => {
                    plan.actions.insert(to, Action::Rebase { from: from.to_owned() });
                }
                _ => return true,
            }
            plan.actions.remove(from);
            missing.remove(from);
            false
        });
    }
    for (from, to) in moves {
        plan.actions.insert(to, Action::MoveRemote { folders: None, from: from.to_owned() });
    }
}

/// The old and the new path of each renamed file whose scroll is gone, so that it is uploaded.
pub fn renamed_without_scroll<'a>(
    trees: &Trees,
    steps: &'a [(Action, String)],
    folder_id: FolderId<'_>,
) -> BTreeMap<&'a str, &'a str> {
    let rows = |wanted: Action| {
        let paths = steps.iter().filter(move |(action, _)| *action == wanted);
        let rows = paths.map(|(_, path)| (path.as_str(), trees.get(path)));
        rows.filter(|(_, row)| row.remote.is_none())
    };
    let gone = rows(Action::Forget).filter(|(_, row)| row.local.is_none()).collect::<Vec<_>>();
    let traits = &traits(gone.iter().map(|(path, _)| *path));
    let likenesses = |path: &'a str, row: Row| {
        traits.iter().filter_map(move |compared| likeness(*compared, (path, &row), folder_id))
    };
    let mut targets = BTreeMap::new();
    for (to, row) in rows(Action::Upload).filter(|it| !gone.is_empty() && it.1.synced.is_none()) {
        targets.extend(likenesses(to, row).map(|it| (it, to)));
    }
    let pair = |(from, row)| Some((from, *likenesses(from, row).find_map(|it| targets.get(&it))?));
    gone.into_iter().filter_map(pair).collect()
}

/// Whether the ranch would move just this scroll to just this path. It also moves the scrolls below
/// the source, and takes a target with scrolls below it for a folder.
pub fn is_single_move(trees: &Trees, from: &str, to: &str) -> bool {
    // A file below the source may become a scroll first.
    !names::is_inside(to, from)
        && trees.below(from).next().is_none()
        && scrolls_below(trees, to).next().is_none()
}

/// Renames the files of moved scrolls, so that their edits move along.
pub fn follow_remote_moves<'a>(input: Input<'a>, plan: &mut Plan<'a>) {
    let Input { trees, origins, .. } = input;
    for (to, origin) in origins {
        let (source, target) = (trees.get(&origin.path), trees.get(to));
        let is_free = |path| trees.get(path).local.is_none();
        let can_move = source.remote.is_none()
            && source.synced.is_some()
            && target.synced.is_none()
            && !input.is_pinned(&origin.path)
            && input.protection.check_bit(to, source.has_executable_file()).is_ok()
            && plan.actions.get(to.as_str()) == Some(&Action::Download)
            && matches!(
                plan.actions.get(origin.path.as_str()),
                Some(Action::RemoveLocal | Action::Upload | Action::SetAside)
            )
            && names::prefixes_of(to).all(is_free)
            && trees.below(to).all(|(_, row)| row.local.is_none());
        if can_move {
            plan.actions.remove(origin.path.as_str());
            plan.actions.insert(to, Action::MoveLocal { from: origin.clone() });
        }
    }
}
