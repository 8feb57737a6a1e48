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
use crate::trees::{Digest, Place, Row, Trees};
pub(crate) use moves::is_single_move;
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
    pub traces: &'a Traces,
    pub naming: Naming,
    /// Whether the ranch may accept the move of a scroll to this path.
    pub may_move: &'a dyn Fn(&str) -> bool,
    pub folder_id: FolderId<'a>,
}

/// What has become of the synced scrolls that have left their paths.
#[derive(Default)]
pub(crate) struct Traces {
    /// The moved scrolls, by their new paths.
    pub origins: BTreeMap<String, Origin>,
    /// The new paths of those that may also be later scrolls from the same old path.
    pub doubtful: BTreeSet<String>,
    /// The paths of changed files whose present scrolls are other notes.
    pub replaced: BTreeSet<String>,
    /// The paths of changed files whose scrolls may have moved, but were not found.
    pub lost: BTreeSet<String>,
}

impl Traces {
    pub fn is_empty(&self) -> bool {
        self.origins.is_empty() && self.replaced.is_empty() && self.lost.is_empty()
    }
}

/// Where a moved scroll comes from.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    pub path: String,
    /// A revision of the moved scroll with the contents of the synced version; 0 if unknown.
    pub revision: u64,
    /// The place by which its history has shown it to be the synced scroll.
    pub place: Option<Place>,
}

impl Origin {
    pub fn new(path: &str) -> Self {
        Self { path: path.to_owned(), revision: 0, place: None }
    }
}

/// What to do with a path. Actions are carried out in this order, so that deletions make room for
/// what is written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Report that the note `from` has the path of this step in the ranch, and `copy` here.
    ReportConflict {
        copy: String,
        from: String,
    },
    /// Drop the synced version.
    Forget,
    /// Set [`is_suspended`](crate::trees::Synced::is_suspended).
    Suspend(bool),
    /// Give up the change of one side, so that the next plan brings back the other version.
    Overrule(Side),
    /// The scroll has moved here, and the file has too or is deleted. So only the synced version
    /// must follow.
    Rebase {
        from: Origin,
    },
    RemoveLocal,
    /// Remove an unchanged file but not its scroll, because a folder or a note needs its name.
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
            Self::MoveRemote { from, .. } | Self::Follow { from } => Some(from),
            Self::Rebase { from } | Self::MoveLocal { from } => Some(&from.path),
            _ => None,
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan<'a> {
    pub actions: BTreeMap<&'a str, Action>,
    /// Scrolls that cannot become files.
    pub blocked: BTreeMap<&'a str, Problem>,
    /// The [reports](Action::ReportConflict), whose paths also have other actions.
    pub conflicts: BTreeMap<&'a str, Action>,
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
        } else if input.traces.replaced.contains(path) {
            plan.actions.insert(path, Action::Forget);
        } else if input.traces.lost.contains(path) && action_for(row) == Action::Upload {
            plan.actions.insert(path, Action::SetAside);
        } else {
            plan.actions.insert(path, action_for(row));
        }
    }
    let renamed = moves::find_local_renames(input, &mut plan);
    protected::withhold(input, &mut plan);
    places::make_room(input, &mut plan);
    moves::follow_remote_moves(input, &renamed, &mut plan);
    moves::follow_remote_deletions(input, &renamed, &mut plan);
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
    let local = row.own_file().map(|it| Version::Known(it.digest));
    let remote = if row.has_remote_change() { row.remote.map(|_| Version::Unread) } else { synced };
    match Step::of(synced, local, remote) {
        _ if last.is_copied => Action::Forget,
        _ if local.is_none() && (last.is_suspended || last.is_hidden) => Action::Forget,
        _ if last.is_suspended => Action::Suspend(false),
        Step::Nothing => Action::Forget,
        Step::Download if row.displaced_id().is_some() => Action::Forget,
        Step::Download | Step::Merge => Action::Download,
        Step::DeleteRemote => Action::DeleteRemote,
        Step::RemoveLocal => Action::RemoveLocal,
        // An upload would bring the scroll back without its expiry, and it may be a lock.
        Step::Upload if remote.is_none() && last.expires => Action::SetAside,
        Step::Upload => Action::Upload,
    }
}
