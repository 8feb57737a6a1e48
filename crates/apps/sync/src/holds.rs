//! The paths that a sync does not sync for now, each with its reason and with what releases it.

use std::collections::{BTreeMap, BTreeSet};

use crate::remote::FolderMove;
use crate::report::Problem;
use crate::trees::{Digest, Row};

/// The file digest and the scroll revision with which an action was tried.
pub type Attempt = (Option<Digest>, u64);

pub fn attempt(row: &Row) -> Attempt {
    (row.local.map(|file| file.digest), row.remote_revision())
}

/// When a hold ends. If a path is held twice, the later variant wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Until {
    /// The next plan. The planner has found the reason itself.
    Plan,
    /// The next round. The planner works around the path, which waits for a person or a program.
    Round,
    /// A change of the file or scroll, because this attempt has failed.
    Change(Attempt),
    /// The next scan of the path. Nothing is known about the entry, or about anything below it.
    Scan,
}

#[derive(Default)]
pub struct Holds {
    paths: BTreeMap<String, (Until, Problem)>,
    /// Paths that changed during their action in the last round.
    pub raced: Vec<String>,
    /// The targets of the moves that the ranch has refused.
    pub refused_moves: BTreeSet<String>,
    /// The renames that would hand excluded notes to the model.
    pub folders: Vec<FolderMove>,
}

impl Holds {
    pub fn add(&mut self, path: &str, until: Until, problem: Problem) {
        if self.until(path) <= Some(until) {
            self.paths.insert(path.to_owned(), (until, problem));
        }
    }

    /// Ends some holds, and returns whether there were any.
    pub fn release(&mut self, mut has_ended: impl FnMut(&str, Until, &Problem) -> bool) -> bool {
        let before = self.paths.len();
        self.paths.retain(|path, (until, problem)| !has_ended(path, *until, problem));
        self.paths.len() < before
    }

    /// Lets failed actions be tried again, and returns whether there are any.
    pub fn forget_failures(&mut self) -> bool {
        self.refused_moves.clear();
        let had_folders = !std::mem::take(&mut self.folders).is_empty();
        self.release(|_, until, _| matches!(until, Until::Change(_))) || had_folders
    }

    pub fn until(&self, path: &str) -> Option<Until> {
        self.paths.get(path).map(|(until, _)| *until)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Problem)> {
        self.paths.iter().map(|(path, (_, problem))| (path.as_str(), problem))
    }

    /// Why the scan has skipped an entry, if it has.
    pub fn skipped(&self, path: &str) -> Option<&Problem> {
        self.paths.get(path).filter(|(until, _)| *until == Until::Scan).map(|(_, problem)| problem)
    }

    pub fn all_skipped(&self) -> impl Iterator<Item = (&str, &Problem)> {
        self.iter().filter(|(path, _)| self.skipped(path).is_some())
    }
}
