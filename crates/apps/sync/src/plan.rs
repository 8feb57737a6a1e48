//! The planner: a pure function from the three trees to the next actions.
//!
//! A plan does not have to finish the job. After a merge or a move, the next plan uploads the
//! result. The trees are in step when the plan is empty.
//!
//! No plan deletes what the sync cannot see: ignored, unreadable or linked entries, and scrolls
//! outside the scope of the key.

pub(crate) mod folders;
mod moves;
mod places;
mod protected;
mod step;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::holds::Holds;
use crate::names::{self, Naming};
use crate::protection::Protection;
use crate::remote::FolderMove;
use crate::report::{Problem, Side};
use crate::trees::{Digest, Row, Trees};
pub(crate) use moves::{is_single_move, renamed_without_scroll};
pub(crate) use places::postpone_case_changes;
pub use step::Step;

/// Gives the id of the folder that is or was at a path.
pub(crate) type FolderId<'a> = &'a dyn Fn(&str) -> Option<u64>;

/// Everything that a plan depends on.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    pub trees: &'a Trees,
    pub protection: &'a Protection,
    pub holds: &'a Holds,
    /// New scrolls that are known to be moved ones, by their new paths.
    pub origins: &'a BTreeMap<String, Origin>,
    pub naming: Naming,
    /// Whether the ranch may accept the move of a scroll to this path.
    pub may_move: &'a dyn Fn(&str) -> bool,
    pub folder_id: FolderId<'a>,
}

/// Where a moved scroll comes from.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    pub path: String,
    /// A revision of the moved scroll with the contents of the synced version; 0 if unknown.
    pub revision: u64,
}

/// What to do with a path. Actions are carried out in this order, so that deletions make room for
/// what is written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Report that the other side has given the name of this step to what is `copy` here.
    ReportConflict {
        copy: String,
    },
    /// Drop the synced version.
    Forget,
    /// Set [`is_suspended`](crate::trees::Synced::is_suspended).
    Suspend(bool),
    /// Give up the change of one side, so that the next plan brings back the other version.
    Overrule(Side),
    /// Both sides have moved the file here, so only the synced version must follow.
    Rebase {
        from: String,
    },
    RemoveLocal,
    /// Remove an unchanged file but not its scroll, because a folder needs its name.
    Evict,
    /// Rename the file to a conflict copy.
    SetAside,
    /// Tell the other computers that a folder was deleted or renamed, and not just emptied.
    AnnounceRemoval,
    DeleteRemote,
    /// With `folders`, the move is part of a folder's rename. Inner folders move first.
    MoveRemote {
        folders: Option<Box<Reverse<FolderMove>>>,
        from: String,
    },
    /// Move a new file into the folder that the other side has renamed.
    Follow {
        from: String,
    },
    MoveLocal {
        from: Origin,
    },
    /// Remove a folder if it is empty.
    RemoveFolder,
    SetExecutable(bool),
    Upload,
    /// Read the scroll. Then write the file, merge the two, or keep both.
    Download,
}

impl Action {
    /// The size of what the action uploads or downloads.
    pub fn transferred_bytes(&self, row: &Row) -> Option<u64> {
        match self {
            Self::Upload => Some(row.local?.size),
            Self::Download => Some(row.remote?.size),
            _ => None,
        }
    }

    /// The other path of a move.
    pub fn source(&self) -> Option<&str> {
        match self {
            Self::Rebase { from }
            | Self::MoveRemote { from, .. }
            | Self::Follow { from }
            | Self::MoveLocal { from: Origin { path: from, .. } } => Some(from),
            _ => None,
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan<'a> {
    pub actions: BTreeMap<&'a str, Action>,
    /// Scrolls that cannot become files.
    pub blocked: BTreeMap<&'a str, Problem>,
}

impl Plan<'_> {
    /// Paths that neither side has after the plan.
    fn leaving(&self) -> BTreeSet<&str> {
        let leaving = self.actions.iter().filter_map(|(path, action)| match action {
            Action::Forget | Action::RemoveLocal | Action::DeleteRemote => Some(*path),
            _ => action.source(),
        });
        leaving.collect()
    }
}

pub(crate) fn plan(input: Input<'_>) -> Plan<'_> {
    let mut plan = Plan::default();
    for (path, row) in input.trees.iter() {
        let is_suspended = row.synced.is_some_and(|synced| synced.is_suspended);
        if !row.has_change() && !is_suspended {
            plan.actions.extend(action_for_bit(row).map(|action| (path, action)));
            continue;
        }
        let is_ignored = input.leaves_out(path);
        let skipped = names::prefixes_of(path).find_map(|it| Some((it, input.holds.skipped(it)?)));
        if is_ignored || skipped.is_some() {
            let is_brief = skipped.is_some_and(|(_, problem)| *problem == Problem::KeepsChanging);
            if row.synced.is_some() && !is_suspended && !is_brief {
                plan.actions.insert(path, Action::Suspend(true));
            }
            let is_waiting = !is_ignored && row.remote.is_some() && row.has_remote_change();
            if let Some((skipped, _)) = skipped.filter(|(_, it)| is_waiting && !it.is_protection())
            {
                plan.blocked.insert(path, Problem::BehindSkipped { skipped: skipped.to_owned() });
            }
        } else if let Err(problem) = input.naming.check(path) {
            plan.blocked.insert(path, problem);
        } else {
            plan.actions.insert(path, action_for(row));
        }
    }
    moves::find_local_renames(input, &mut plan);
    protected::withhold(input, &mut plan);
    places::make_room(input, &mut plan);
    moves::follow_remote_moves(input, &mut plan);
    plan
}

/// The action for a row whose contents are in step.
fn action_for_bit(row: &Row) -> Option<Action> {
    match row.outdated_bit()? {
        Side::Local => Some(Action::SetExecutable(row.synced?.is_executable)),
        Side::Remote => Some(Action::Upload),
    }
}

/// The contents of a file or scroll, as far as the trees know them.
#[derive(Clone, Copy, PartialEq)]
enum Version {
    Known(Digest),
    /// The scroll was written since it was synced.
    Unread,
}

/// The action for a row that is not in step, regardless of the other rows.
fn action_for(row: &Row) -> Action {
    let last = row.synced.unwrap_or_default();
    let synced = row.synced.map(|it| Version::Known(it.digest));
    let local = row.local.map(|it| Version::Known(it.digest));
    let remote = if row.has_remote_change() { row.remote.map(|_| Version::Unread) } else { synced };
    match Step::of(synced, local, remote) {
        _ if local.is_none() && (last.is_suspended || last.is_hidden) => Action::Forget,
        _ if last.is_suspended => Action::Suspend(false),
        Step::Nothing => Action::Forget,
        Step::Download | Step::Merge => Action::Download,
        Step::DeleteRemote => Action::DeleteRemote,
        Step::RemoveLocal => Action::RemoveLocal,
        // An upload would bring the scroll back without its expiry, and it may be a lock.
        Step::Upload if remote.is_none() && last.expires => Action::SetAside,
        Step::Upload => Action::Upload,
    }
}
