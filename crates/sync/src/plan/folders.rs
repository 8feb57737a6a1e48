//! Finds what the moves and deletions of files mean for their folders. The trees have no folders.

use std::collections::{BTreeMap, BTreeSet};

use super::Action;
use crate::names::{self, is_inside};
use crate::report::Side;
use crate::trees::{Row, Trees};

/// An emptied folder, and the folder to which most of its moved files go under their old names.
#[derive(Clone, Debug)]
pub struct FolderMove {
    pub from: String,
    pub to: String,
    pub files: usize,
    /// Whether the target is new, and gets at least half of the files.
    pub looks_renamed: bool,
}

impl FolderMove {
    /// The new path of something in the folder.
    pub fn target(&self, path: &str) -> Option<String> {
        is_inside(path, &self.from).then(|| format!("{}{}", self.to, &path[self.from.len()..]))
    }
}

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

/// The moves of the emptied folders, by their old paths.
pub fn moved(
    trees: &Trees,
    emptied: &BTreeSet<&str>,
    moves: &[(&str, &str)],
) -> BTreeMap<String, FolderMove> {
    let mut targets = BTreeMap::new();
    for ((from, to), files) in count_folders(moves) {
        if emptied.contains(from) && !is_inside(to, from) {
            let best = targets.entry(from).or_insert((files, to));
            *best = (*best).max((files, to));
        }
    }
    let synced = |folder: &str| trees.below(folder).filter(|(_, row)| row.synced.is_some());
    let found = targets.into_iter().map(|(from, (files, to))| {
        let looks_renamed = synced(to).next().is_none() && 2 * files >= synced(from).count();
        let (from, to) = (from.to_owned(), to.to_owned());
        (from.clone(), FolderMove { from, to, files, looks_renamed })
    });
    found.collect()
}

/// Joins the moves of all scrolls of a folder, so that one request carries them out.
pub fn join_moves(trees: &Trees, steps: &mut [(Action, String)]) {
    let moves = remote_moves(steps);
    // Another move into the source folder could be carried out first, and then be moved along.
    let filled: BTreeSet<_> = moves.iter().flat_map(|(_, to)| names::folders_of(to)).collect();
    let mut whole = count_folders(&moves);
    whole.retain(|(from, _), count| {
        *count > 1
            && !filled.contains(from)
            && scrolls_below(trees, from).take(*count + 1).count() == *count
    });
    let outermost = |&(from, to)| {
        let (from, to) = changed_folders(from, to).filter(|it| whole.contains_key(it)).last()?;
        Some(Box::new((from.to_owned(), to.to_owned())))
    };
    let mut joined = moves.iter().map(outermost).collect::<Vec<_>>().into_iter();
    for (action, _) in steps {
        if let Action::MoveRemote { folders, .. } = action {
            *folders = joined.next().flatten();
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
fn changed_folders<'a>(from: &'a str, to: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let folders = names::folders_of(from).rev().zip(names::folders_of(to).rev());
    folders.take_while(move |(old, new)| from[old.len()..] == to[new.len()..])
}
