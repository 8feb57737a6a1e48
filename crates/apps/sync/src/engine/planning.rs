//! Asks the [planner](crate::plan) for steps, and holds the paths whose steps cannot succeed.

use ranch_proto::Coordinate;

use super::folders::folder_id;
use super::synced_folder::SyncedFolder;
use super::{Deletions, Options, Steps, exclusions};
use crate::error::SyncError;
use crate::holds::{Until, attempt};
use crate::in_use;
use crate::local::Local;
use crate::plan::{self, Action, Traces};
use crate::remote::Identity;
use crate::report::Problem;

/// Maximum times that a run waits for files to stop disappearing.
const WAITS_MAX: usize = 100;

/// Plans until missing files and changed rules have been seen twice.
pub async fn confirmed_steps(
    folder: &mut SyncedFolder<impl Local>,
    identity: &Identity,
    options: &Options,
) -> Result<Steps, SyncError> {
    let traces = Traces::default();
    let (mut steps, mut confirmed) = (self::steps(folder, identity, options, &traces), Vec::new());
    // A file is briefly missing while an editor replaces it, and a scan misses a file that is
    // moved meanwhile. So two scans must agree before a scroll is deleted or moved.
    for _ in 0..WAITS_MAX {
        let has_no_answer = options.deletions == Deletions::Guard;
        let stays_undecided = |path| has_no_answer && folder.row(path).is_undecided();
        let missing = steps.iter().filter_map(|(action, path)| match action {
            Action::DeleteRemote if stays_undecided(path) => None,
            Action::DeleteRemote => Some(path.clone()),
            // The scroll may have moved, and the deletion then follows it.
            Action::Forget | Action::Download if folder.row(path).has_lost_file() => {
                Some(path.clone())
            }
            Action::MoveRemote { from, .. } => Some(from.clone()),
            _ => None,
        });
        let missing: Vec<_> = missing.collect();
        // The ignore file, too, can be missing or empty while it is saved.
        let is_confirmed = !std::mem::take(&mut folder.protection.has_new_rules)
            && (missing.is_empty() || missing == confirmed);
        if is_confirmed || options.dry_run {
            break;
        }
        folder.wait_for_editors().await;
        folder.invalidate_all();
        folder.scan()?;
        (steps, confirmed) = (self::steps(folder, identity, options, &traces), missing);
    }
    Ok(steps)
}

/// The planned actions, without those that have failed or would fail.
pub fn steps(
    folder: &mut SyncedFolder<impl Local>,
    identity: &Identity,
    options: &Options,
    traces: &Traces,
) -> Steps {
    folder.prepare_plan();
    let trees = &folder.state.trees;
    let may_move = &|to: &str| identity.may_write && !folder.holds.refused_moves.contains(to);
    let folder_id = &|path: &str| folder_id(folder, path);
    let plan = plan::plan(plan::Input {
        trees,
        protection: &folder.protection,
        holds: &folder.holds,
        traces,
        naming: folder.local().naming(),
        may_move,
        folder_id,
    });
    let mut steps: Steps =
        plan.actions.into_iter().map(|(path, it)| (it, path.to_owned())).collect();
    let conflicts: Steps =
        plan.conflicts.into_iter().map(|(path, it)| (it, path.to_owned())).collect();
    let mut blocked: Vec<_> =
        plan.blocked.into_iter().map(|(path, it)| (path.to_owned(), it)).collect();
    let is_planned = |path: &str| steps.binary_search_by(|(_, it)| it.as_str().cmp(path)).is_ok();
    folder.holds.release(|path, until, _| match until {
        Until::Change(tried) => !is_planned(path) || tried != attempt(&trees.get(path)),
        _ => until == Until::Plan,
    });
    steps.retain(|(action, path)| {
        if let Some(problem) = obstacle(folder, identity, options, action, path) {
            blocked.push((path.clone(), problem));
            return false;
        }
        !matches!(folder.holds.until(path), Some(Until::Change(_)))
    });
    steps.extend(conflicts);
    for (path, problem) in blocked {
        folder.holds.add(&path, Until::Plan, problem);
    }
    steps
}

/// Why an action must not be tried.
fn obstacle(
    folder: &SyncedFolder<impl Local>,
    identity: &Identity,
    options: &Options,
    action: &Action,
    path: &str,
) -> Option<Problem> {
    let is_creation = matches!(action, Action::Upload | Action::MoveRemote { .. });
    let check_path = || Coordinate::of_path(&(options.location.prefix.clone() + path));
    if (is_creation || *action == Action::DeleteRemote) && !identity.may_write {
        Some(Problem::ReadOnlyKey)
    } else if let Some(Err(error)) = is_creation.then(check_path) {
        Some(Problem::InvalidPath { reason: error.to_string() })
    } else {
        exclusions::held_back(folder, action, path)
    }
}

/// Holds the files that other programs use. Returns whether the steps are outdated.
pub fn hold_in_use(folder: &mut SyncedFolder<impl Local>, steps: &Steps, is_undoing: bool) -> bool {
    let steps = steps.iter().filter(|(it, _)| !(is_undoing && *it == Action::RemoveLocal));
    let steps = steps.map(|(action, path)| (action, path.as_str()));
    let held = in_use::find(folder.local(), &folder.state.trees, steps);
    for (path, problem) in &held {
        folder.holds.add(path, Until::Round, problem.clone());
    }
    !held.is_empty()
}
