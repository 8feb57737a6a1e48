//! Decides which scrolls become files if they cannot all exist on a disk.
//!
//! A scroll may have the name of a folder of other scrolls; then the folder wins, as in an export.
//! Of names that differ only in case, a disk that ignores case keeps the one that it has.

use std::collections::BTreeSet;

use super::{Action, Input, Plan};
use crate::holds::{Holds, Until};
use crate::names::{self, Spellings};
use crate::report::Problem;
use crate::trees::{Row, Trees};

pub fn make_room<'a>(input: Input<'a>, plan: &mut Plan<'a>) {
    let Input { trees, holds, traces, naming, .. } = input;
    let downloads = plan.actions.iter().filter(|(_, action)| **action == Action::Download);
    let new: Vec<_> =
        downloads.map(|(path, _)| *path).filter(|it| is_new(&trees.get(it))).collect();
    if new.is_empty() {
        return;
    }
    let leaving: BTreeSet<String> = plan.leaving().into_iter().map(str::to_owned).collect();
    let mut spellings = Spellings::default();
    if naming.ignores_case {
        for (path, _) in holds.all_skipped() {
            spellings.claim(path);
        }
        // Any other move may turn out to be impossible, so its source keeps its spelling.
        let sources = traces.origins.iter().map(|(to, origin)| (to, origin.path.as_str()));
        let moved = sources.filter(|(to, from)| names::folded(to) == names::folded(from));
        let moved: BTreeSet<_> = moved.map(|(_, from)| from).collect();
        for (path, _) in trees.iter().filter(|(_, row)| row.local.is_some()) {
            let is_removed = leaving.contains(path) && trees.get(path).remote.is_none();
            if !moved.contains(path) && !is_removed {
                spellings.claim(path);
            }
        }
    }
    for path in new {
        let stays = |path: &str| !leaving.contains(path) && !input.leaves_out(path);
        let is_folder =
            trees.below(path).any(|(below, _)| stays(below) && naming.check(below).is_ok());
        let other = (naming.ignores_case && !is_folder).then(|| spellings.claim(path)).flatten();
        let problem = other.map(|other| Problem::SameButForCase { other });
        if let Some(problem) = problem.or(is_folder.then_some(Problem::FolderOfSameName)) {
            plan.actions.remove(path);
            plan.blocked.insert(path, problem);
            continue;
        }
        if let Some(file) = names::folders_of(path).find(|it| input.protection.keeps_file(it)) {
            plan.actions.remove(path);
            plan.blocked.insert(path, Problem::BehindSkipped { skipped: file.to_owned() });
            continue;
        }
        let is_in_the_way = |folder: &&str| trees.get(folder).local.is_some() && stays(folder);
        if let Some(file) = names::folders_of(path).find(is_in_the_way) {
            let row = trees.get(file);
            let is_stored = row.remote.is_some() && !row.has_local_change();
            // A scroll that has changed is compared with the file first.
            if input.is_pinned(file) {
                plan.blocked.insert(path, Problem::BehindSkipped { skipped: file.to_owned() });
            } else if row.remote.is_none() || !row.has_remote_change() {
                let is_moving = plan.actions.get(file).is_some_and(|it| it.source().is_some());
                if !is_moving {
                    let action = if is_stored { Action::Evict } else { Action::SetAside };
                    plan.actions.insert(file, action);
                }
            }
            plan.actions.remove(path);
        }
    }
}

/// On a disk that ignores case, a new file gives its folder its own spelling. This postpones such
/// steps until the old files have left. If a removal failed, its file would otherwise get a new
/// path, and be uploaded again.
pub fn postpone_case_changes(trees: &Trees, holds: &mut Holds, steps: &mut Vec<(Action, String)>) {
    let spellings_without = |exempt: BTreeSet<&str>| {
        let mut spellings = Spellings::default();
        for (path, _) in
            trees.iter().filter(|(it, row)| row.has_lost_scroll() && !exempt.contains(it))
        {
            spellings.claim(path);
        }
        spellings
    };
    let leaving = spellings_without(BTreeSet::new());
    // Two moves that both change a case could wait for each other forever.
    let respelling =
        steps.iter().filter_map(|(it, to)| it.source().filter(|_| leaving.other(to).is_some()));
    let leaving_first = spellings_without(respelling.collect());
    steps.retain(|(action, path)| {
        let other = match action {
            Action::Download if is_new(&trees.get(path)) => leaving.other(path),
            Action::MoveLocal { .. } | Action::Follow { .. } => leaving_first.other(path),
            _ => None,
        };
        let Some(other) = other else { return true };
        holds.add(path, Until::Plan, Problem::SameButForCase { other });
        false
    });
}

/// A scroll that was just moved is only compared, because its file may have been deleted since.
fn is_new(row: &Row) -> bool {
    row.local.is_none() && row.synced.is_none_or(|it| it.revision > 0)
}
