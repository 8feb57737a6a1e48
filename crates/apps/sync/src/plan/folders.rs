//! Finds the folders that have lost their files, and where they have gone. The trees have no
//! folders, and the moves of files never show that their folder was moved.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::Action;
use crate::names::{self, is_inside};
use crate::remote::FolderMove;
use crate::report::Side;
use crate::trees::{Row, Trees};

/// Moved folders, by their old paths.
pub type Renames = BTreeMap<String, FolderMove>;

/// The folders of some paths in which one side has no synced file left.
pub fn emptied<'a>(
    trees: &Trees,
    side: Side,
    paths: impl Iterator<Item = &'a str>,
) -> BTreeSet<&'a str> {
    let exists =
        |row: &Row| if side == Side::Local { row.local.is_some() } else { row.remote.is_some() };
    let mut folders: BTreeSet<_> = paths.flat_map(names::folders_of).collect();
    folders
        .retain(|folder| !trees.below(folder).any(|(_, row)| row.synced.is_some() && exists(row)));
    folders
}

/// The revision at which a synced file in a folder was last written.
pub fn last_write(trees: &Trees, folder: &str) -> u64 {
    trees.below(folder).filter_map(|(_, row)| Some(row.synced?.revision)).max().unwrap_or(0)
}

/// Where the ranch's folder moves, given by revision, have taken some folders. The result is
/// the folder's [own](FolderMove::is_own) only if each of its moves is.
pub fn recorded(
    trees: &Trees,
    records: &BTreeMap<u64, FolderMove>,
    folders: &BTreeSet<&str>,
) -> Renames {
    recorded_after(records, folders, |folder| last_write(trees, folder))
}

/// As [`recorded`], for the moves after some revision of each folder.
pub fn recorded_after(
    records: &BTreeMap<u64, FolderMove>,
    folders: &BTreeSet<&str>,
    revision: impl Fn(&str) -> u64,
) -> Renames {
    let mut by_source = HashMap::<_, BTreeMap<_, _>>::new();
    for (revision, moved) in records {
        by_source.entry(moved.from.as_str()).or_default().insert(*revision, moved);
    }
    let next_move = |path: &str, after: u64| {
        let moves = names::prefixes_of(path).filter_map(|folder| by_source.get(folder));
        moves.filter_map(|moves| moves.range(after + 1..).next()).min()
    };
    let follow = |from: &&str| {
        let (mut to, mut after) = ((*from).to_owned(), revision(from));
        let mut is_own = true;
        while let Some((revision, moved)) = next_move(&to, after) {
            is_own &= moved.is_own;
            (to, after) = (moved.target(&to).unwrap_or_else(|| moved.to.clone()), *revision);
        }
        rename(from, &to).map(|(from, moved)| (from, FolderMove { is_own, ..moved }))
    };
    folders.iter().filter_map(follow).collect()
}

/// An entry of [`Renames`], unless the folder ends up at or in its old path.
pub fn rename(from: &str, to: &str) -> Option<(String, FolderMove)> {
    (from != to && !is_inside(to, from)).then(|| (from.to_owned(), FolderMove::new(from, to)))
}

/// For each emptied folder, the one that gets most of its files, and their number. This may be no
/// rename, so it is a reason to hold files back, but never to move one.
pub fn main_targets(emptied: &BTreeSet<&str>, moves: &[(&str, &str)]) -> Vec<(FolderMove, usize)> {
    let mut targets = BTreeMap::new();
    for ((from, to), files) in count_folders(moves) {
        if emptied.contains(from) && !is_inside(to, from) {
            let best = targets.entry(from).or_insert((files, to));
            *best = (*best).max((files, to));
        }
    }
    targets.into_iter().map(|(from, (files, to))| (FolderMove::new(from, to), files)).collect()
}

/// Marks the moves that the rename of a folder has caused, so that one request carries them out.
pub fn join_moves(renames: &Renames, steps: &mut [(Action, String)]) {
    for (action, to) in steps {
        if let Action::MoveRemote { folders, from } = action {
            let mut outer = names::folders_of(from).filter_map(|folder| renames.get(folder));
            let found = outer.find(|it| it.target(from).as_ref() == Some(&*to));
            *folders = found.map(|it| Box::new(Reverse(it.clone())));
        }
    }
}

/// The sources and targets of the steps that move scrolls.
pub fn remote_moves(steps: &[(Action, String)]) -> Vec<(&str, &str)> {
    let moves = steps.iter().filter(|(action, _)| matches!(action, Action::MoveRemote { .. }));
    moves.filter_map(|(action, to)| Some((action.source()?, to.as_str()))).collect()
}

pub fn scrolls_below<'a>(
    trees: &'a Trees,
    folder: &str,
) -> impl Iterator<Item = &'a str> + use<'a> {
    trees.below(folder).filter(|(_, row)| row.remote.is_some()).map(|(path, _)| path)
}

/// The number of moves between each pair of folders.
fn count_folders<'a>(moves: &[(&'a str, &'a str)]) -> BTreeMap<(&'a str, &'a str), usize> {
    let mut counts = BTreeMap::new();
    for folders in moves.iter().flat_map(|&(from, to)| changed_folders(from, to)) {
        *counts.entry(folders).or_default() += 1;
    }
    counts
}

/// The folders in which two paths continue alike, innermost first: `a/c` and `b/c`, then `a` and
/// `b`, for `a/c/d` and `b/c/d`.
pub fn changed_folders<'a>(from: &'a str, to: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let folders = names::folders_of(from).rev().zip(names::folders_of(to).rev());
    folders.take_while(move |(old, new)| from[old.len()..] == to[new.len()..])
}
