//! Keeps secrets and private files in the folder, and programs out of it (R20). The planner has the
//! part that needs no contents.
//!
//! The bytes that are uploaded are the bytes that were searched for secrets, and no scroll can give
//! consent.

use std::collections::BTreeMap;

use ranch_api::secrets::{Finding, RULES_JSON};
use xxhash_rust::xxh3::xxh3_64;

use super::Engine;
use crate::local::Local;
use crate::remote::Remote;
use crate::report::Problem;
use crate::trees::LocalFile;
use crate::{names, own_data};

impl<L: Local, R: Remote> Engine<L, R> {
    /// Makes the next scan read all files, if another version has searched them for secrets.
    pub(super) fn apply_secret_rules(&mut self) {
        let rules = xxh3_64(RULES_JSON.as_bytes());
        if std::mem::replace(&mut self.state.head.secret_rules, rules) != rules {
            self.state.trees.update_all(|_, row| {
                row.local = row.local.map(|file| LocalFile { stamp: 0, ..file });
            });
        }
    }

    /// Records whether a file contains a secret.
    pub(super) fn record_secret(&mut self, path: &str, finding: Option<Finding>) {
        match finding {
            Some(finding) => self.secrets.insert(path.to_owned(), finding),
            None => self.secrets.remove(path),
        };
    }

    /// Brings what the planner needs to know up to date with the trees.
    pub(super) fn prepare_protection(&mut self) {
        let trees = &self.state.trees;
        self.secrets.retain(|path, _| trees.get(path).local.is_some());
        trees.iter().for_each(|(path, _)| self.consent.prepare(&self.local, path));
    }

    /// Checks that the ranch may give a file these contents, or may set it aside for `None`.
    pub(super) fn check_change(&self, path: &str, contents: Option<&[u8]>) -> Result<(), Problem> {
        // The only copy of a secret is neither merged nor renamed.
        if let Some(finding) = self.secrets.get(path)
            && self.state.trees.get(path).has_local_change()
        {
            return Err(Problem::Secret(*finding));
        }
        // As a file, a marker would end the sync of its folder.
        if let Some(marker) = own_data::marker_named(names::file_name(path))
            && contents.is_some_and(|contents| marker.matches(contents))
        {
            return Err(Problem::Reserved);
        }
        if self.state.trees.get(path).has_executable_file() && self.consent.is_tool(path) {
            self.consent.check_bit(&self.ignore, path, true)?;
        }
        self.consent.check_change(&self.ignore, path, contents)
    }

    /// Adds what is left out, and what the ranch already has of that.
    pub(super) fn name_protected(&self, problems: &mut BTreeMap<String, Problem>) {
        let trees = &self.state.trees;
        let exposed = |problem| Problem::Exposed(Box::new(problem));
        for path in self.consent.left_out().filter(|path| trees.get(path).remote.is_none()) {
            let private = self.consent.private(&self.ignore, path);
            problems.extend(private.map(|(entry, problem)| (entry.to_owned(), problem)));
        }
        let stored = trees.iter().filter(|(path, row)| {
            row.remote.is_some() && self.consent.concerns(path) && !self.ignore.contains(path)
        });
        for (path, _) in stored {
            let private = self.consent.private(&self.ignore, path);
            problems.extend(private.map(|(_, problem)| (path.to_owned(), exposed(problem))));
        }
        for (folder, problem) in self.skipped.iter().filter(|(_, it)| it.is_protection()) {
            let stored = trees.below(folder).filter(|(_, row)| row.remote.is_some());
            problems.extend(stored.map(|(path, _)| (path.to_owned(), exposed(problem.clone()))));
        }
        for (path, finding) in &self.secrets {
            let (problem, row) = (Problem::Secret(*finding), trees.get(path));
            let is_stored = row.remote.is_some() && !row.has_local_change();
            problems.insert(path.clone(), if is_stored { exposed(problem) } else { problem });
        }
    }

    /// Stores which paths lack consent, and returns whether the last run has had the same ones.
    pub(super) fn remember_named(&mut self, problems: &BTreeMap<String, Problem>) -> bool {
        let paths = problems.iter().filter(|(_, problem)| problem.lacks_consent());
        let named = paths.fold(0, |hash, (path, _)| hash ^ xxh3_64(path.as_bytes()));
        std::mem::replace(&mut self.state.head.named, named) == named
    }
}
