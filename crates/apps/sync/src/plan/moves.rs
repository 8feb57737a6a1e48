//! Turns pairs of a deletion and a creation into moves, so that changes follow their notes.
//!
//! Equal files pair by the ends of their paths, so a copied folder pairs file by file. If a new
//! file may be any of several missing ones, it is uploaded (R29): a wrong pair would give it the
//! history of another file, and the edits that others have made there meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use super::folders::scrolls_below;
use super::{Action, FolderId, Input, Origin, Plan};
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
        Trait::Id => {
            let id = row.displaced_id().unwrap_or(row.file_id);
            (id != 0).then_some(Likeness::Id(id))
        }
        Trait::Contents(words) => {
            let local = row.own_file().map(|file| (file.digest, file.size));
            let (digest, size) = local.or(row.synced.map(|it| (it.digest, it.size)))?;
            let inner_starts = path.rmatch_indices('/').map(|(at, _)| at + 1);
            let start = [path.len()].into_iter().chain(inner_starts).chain([0]).nth(words)?;
            // All empty files look alike.
            (size > 0).then(|| Likeness::Contents(digest, &path[start..]))
        }
        Trait::FolderAndName => {
            // Without an id, the path has had no file: a deletion has followed its scroll here.
            let folder = names::folders_of(path).next_back().filter(|_| row.file_id != 0);
            let folder = folder_id(folder?)?;
            Some(Likeness::FolderAndName(folder, names::file_name(path)))
        }
    }
}

/// The old and the new paths of the renamed files whose scrolls have left the old paths too.
type Renamed<'a> = BTreeMap<&'a str, &'a str>;

pub fn find_local_renames<'a>(input: Input<'a>, plan: &mut Plan<'a>) -> Renamed<'a> {
    let Input { trees, traces, may_move, folder_id, .. } = input;
    let rows = || plan.actions.keys().map(|path| (*path, trees.get(path)));
    let missing = rows().filter(|(_, row)| row.has_lost_file() && !row.is_unclear());
    let mut missing: BTreeMap<_, _> = missing.collect();
    let mut renamed = Renamed::new();
    if missing.is_empty() {
        return renamed;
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
            let only = Some((path, row.remote.is_some() && !traces.replaced.contains(path)));
            sources.entry(likeness(path, row)).and_modify(|it| *it = None).or_insert(only);
        }
        sources.remove(&None);
        new.retain(|&(to, row)| {
            let source = sources.get_mut(&likeness(to, &row)).and_then(Option::take);
            let Some((from, has_scroll)) = source else { return true };
            // Even if the scroll cannot follow, a weaker trait must not pair either file again.
            missing.remove(from);
            match (has_scroll, row.remote.is_some()) {
                // The paths keep their actions, but the scroll stays until the file is uploaded.
                (true, false) if !may_move(to) => {
                    if plan.actions.get(from) != Some(&Action::DeleteRemote) {
                        return false;
                    }
                }
                (true, false) if is_single_move(trees, from, to) => moves.push((from, to)),
                (false, true) => {
                    plan.actions.insert(to, Action::Rebase { from: Origin::new(from) });
                }
                (false, false) => {
                    renamed.insert(from, to);
                    return false;
                }
                (true, _) => return false,
            }
            plan.actions.remove(from);
            false
        });
    }
    for (from, to) in moves {
        plan.actions.insert(to, Action::MoveRemote { folders: None, from: from.to_owned() });
    }
    renamed
}

/// Whether the ranch would move just this scroll to just this path. It also moves the scrolls below
/// the source, and takes a target with scrolls below it for a folder.
pub fn is_single_move(trees: &Trees, from: &str, to: &str) -> bool {
    // A file below the source may become a scroll first.
    !names::is_inside(to, from)
        && trees.below(from).next().is_none()
        && scrolls_below(trees, to).next().is_none()
}

/// Lets the deletion of a scroll follow its file into another folder. A new name counts as an edit,
/// which beats a deletion. Hidden files stay, because not all of their moves are traced.
pub fn follow_remote_deletions<'a>(input: Input<'a>, renamed: &Renamed<'a>, plan: &mut Plan<'a>) {
    let Input { trees, traces, .. } = input;
    let moved: BTreeSet<_> = traces.origins.values().map(|it| it.path.as_str()).collect();
    for (&from, &to) in renamed.iter().filter(|(from, _)| !moved.contains(*from)) {
        let name = names::file_name(to);
        if name == names::file_name(from)
            && !names::is_hidden(name)
            && trees.get(to).local.map(|it| it.digest) == trees.get(from).synced.map(|it| it.digest)
            && plan.actions.get(to) == Some(&Action::Upload)
        {
            plan.actions.insert(to, Action::Rebase { from: Origin::new(from) });
            plan.actions.remove(from);
        }
    }
}

/// Lets the edits and deletions of files follow their moved scrolls. An edit that cannot follow is
/// a conflict, and so are two different renames.
pub fn follow_remote_moves<'a>(input: Input<'a>, renamed: &Renamed<'a>, plan: &mut Plan<'a>) {
    let Input { trees, traces, .. } = input;
    if traces.origins.is_empty() {
        return;
    }
    let given_up = plan.leaving();
    let is_planned = |(to, Origin { path: from, .. }): &(&String, &Origin)| {
        let source = trees.get(from);
        let may_move = || {
            !input.keeps_name(from)
                && input.protection.check_bit(to, source.has_executable_file()).is_ok()
        };
        source.synced.is_some()
            && (plan.actions.get(to.as_str()) == Some(&Action::Download)
                || given_up.contains(to.as_str()))
            && matches!(
                plan.actions.get(from.as_str()),
                Some(Action::Forget | Action::RemoveLocal | Action::Upload | Action::SetAside)
            )
            && (source.has_lost_file() || may_move())
    };
    let is_clear = |to: &str, from: &str| {
        let is_doubtful = traces.doubtful.contains(to) && trees.get(from).has_local_change();
        !(renamed.contains_key(from) || trees.get(from).is_unclear() || is_doubtful)
    };
    let is_free = |to: &str| {
        trees.get(to).synced.is_none()
            && names::prefixes_of(to).all(|path| trees.get(path).local.is_none())
            && trees.below(to).all(|(_, row)| row.local.is_none())
    };
    let moves = traces.origins.iter().filter(is_planned);
    let (ready, others): (Vec<_>, Vec<_>) =
        moves.partition(|(to, from)| is_clear(to, &from.path) && is_free(to));
    let clear = others.iter().filter(|(to, from)| is_clear(to, &from.path));
    let sources: BTreeMap<_, _> = clear.map(|(to, from)| (*to, &from.path)).collect();
    // The paths that a later plan finds free. Notes in a circle would wait for each other forever.
    let mut leaving: BTreeSet<_> = sources.keys().copied().collect();
    leaving.retain(|to| {
        let mut earlier = successors(sources.get(to), |from| sources.get(*from));
        given_up.contains(to.as_str())
            && trees.get(to).local.is_none()
            && earlier.all(|it| it != to)
    });
    for (to, origin) in ready {
        let (is_deleted, from) = (trees.get(&origin.path).has_lost_file(), origin.clone());
        let action = if is_deleted { Action::Rebase { from } } else { Action::MoveLocal { from } };
        plan.actions.insert(to, action);
        plan.actions.remove(origin.path.as_str());
        leaving.insert(&origin.path);
    }
    for (to, Origin { path: from, .. }) in others {
        let (source, target) = (trees.get(from), trees.get(to));
        let is_removed = matches!(
            plan.actions.get(from.as_str()),
            Some(Action::RemoveLocal | Action::Evict | Action::SetAside)
        );
        if is_removed {
            continue;
        }
        let is_outdated = target.synced.is_some() && !target.has_local_change();
        if is_clear(to, from) && (leaving.contains(to) || (is_outdated && !input.is_pinned(to))) {
            if is_outdated {
                plan.actions.insert(to, Action::Evict);
            }
            plan.actions.remove(from.as_str());
            leaving.insert(from);
            continue;
        }
        plan.actions.insert(from, Action::Forget);
        // If the old path has another scroll, the file becomes a conflict copy, which is reported.
        let stays = (source.own_file().is_some() || source.is_unclear()) && source.remote.is_none();
        if let Some(copy) = renamed.get(from.as_str()).copied().or(stays.then_some(from.as_str())) {
            let (copy, from) = (copy.to_owned(), from.clone());
            plan.conflicts.insert(to, Action::ReportConflict { copy, from });
        }
    }
}
