//! Keeps secrets and private files in the folder, and programs out of it (R20). The planner has the
//! part that needs no contents.
//!
//! The bytes that are uploaded are the bytes that were searched for secrets, and no scroll can give
//! consent.

use std::cell::LazyCell;
use std::collections::{BTreeMap, HashMap};

use ranch_api::secrets::Finding;

use crate::consent::Consent;
use crate::error::SyncError;
use crate::gitignore;
use crate::holds::Holds;
use crate::ignore::Ignore;
use crate::local::{Local, Scan};
use crate::patterns::exception_for;
use crate::report::Problem;
use crate::selection::Selection;
use crate::trees::{Digest, Row, Trees};
use crate::{names, own_data};

/// The rules for what may cross, and the files that they have caught.
pub struct Protection {
    pub ignore: Ignore,
    pub consent: Consent,
    /// The files of the local tree that contain a secret.
    pub secrets: BTreeMap<String, Problem>,
    /// Whether the ignore file or a `.gitignore` has changed since the last plan.
    pub has_new_rules: bool,
    /// If false, only the git-ignored files that look sensitive are left out.
    follows_gitignore: bool,
}

impl Protection {
    pub fn new(local: &mut impl Local, follows_gitignore: bool) -> Result<Self, SyncError> {
        Ok(Self {
            ignore: local.read_ignore_file()?,
            consent: Consent::new(local),
            secrets: BTreeMap::new(),
            has_new_rules: false,
            follows_gitignore,
        })
    }

    /// Reads the rules again, and returns whether they have changed.
    pub fn refresh(
        &mut self,
        local: &mut impl Local,
        stale: &Selection,
    ) -> Result<bool, SyncError> {
        let ignore = local.read_ignore_file()?;
        let has_changed = self.consent.refresh(local, stale) || ignore != self.ignore;
        self.ignore = ignore;
        self.has_new_rules |= has_changed;
        Ok(has_changed)
    }

    /// Removes the git-ignored and private entries from a scan. Returns whether a run may have new
    /// work to do.
    pub fn leave_out(
        &mut self,
        local: &impl Local,
        trees: &Trees,
        scanned: &Selection,
        scan: &mut Scan,
    ) -> bool {
        let before = self.consent.gitignored.len();
        self.consent.gitignored.retain(|path, _| !scanned.contains(path));
        let synced_paths = LazyCell::new(|| {
            let synced = trees.iter().filter(|(_, row)| row.synced.is_some() && row.file_id != 0);
            synced.map(|(path, row)| (row.file_id, path)).collect::<HashMap<_, _>>()
        });
        scan.files.retain(|(path, stat)| {
            let row = trees.get(path);
            if row.is_tracked() {
                return true;
            }
            let Some(entry) = self.find_entry(local, path, stat.is_owner_only) else { return true };
            // A synced file continues after a rename, unless the rename is what makes it ignored.
            let was_listed = synced_paths.get(&stat.id).is_some_and(|old| {
                old.split('/').any(|word| word == names::file_name(entry))
                    || self.find_entry(local, old, stat.is_owner_only).is_some()
            });
            if !was_listed {
                self.consent.gitignored.insert(path.clone(), entry.len());
            }
            // A file that equals its scroll counts as synced, so the two must be compared.
            was_listed || row.remote.is_some()
        });
        // Links and invalid names in an ignored folder are not worth a notice.
        scan.skipped.retain(|(path, _)| {
            !trees.get(path).is_empty()
                || trees.below(path).next().is_some()
                || self.find_entry(local, path, false).is_none()
        });
        self.consent.leave_out(local, &self.ignore, scanned, scan)
            || self.consent.gitignored.len() != before
    }

    /// The file or folder in a `.gitignore` that keeps a new file from being uploaded. Hidden
    /// entries need [consent](crate::consent) instead.
    fn find_entry<'a>(
        &mut self,
        local: &impl Local,
        path: &'a str,
        is_owner_only: bool,
    ) -> Option<&'a str> {
        let gitignores = &mut self.consent.inner;
        gitignores.load(local, path, false);
        let entry = gitignores.ignored_entry(path).filter(|_| self.follows_gitignore);
        let entry = entry.or_else(|| gitignores.sensitive_entry(path, is_owner_only))?;
        (!names::is_hidden(entry) && !self.ignore.overrides(path, entry)).then_some(entry)
    }

    /// If a file is left out because of a `.gitignore`: the file or folder to name.
    pub fn gitignored<'a>(&self, path: &'a str) -> Option<&'a str> {
        let length = *self.consent.gitignored.get(path)?;
        Some(if self.follows_gitignore { &path[..length] } else { path })
    }

    /// Whether a path is synced in neither direction.
    pub fn leaves_out(&self, trees: &Trees, path: &str) -> bool {
        let may_be_equal = |row: Row| {
            row.local.zip(row.remote).is_some_and(|(file, scroll)| file.size == scroll.size)
        };
        self.ignore.contains(path)
            || self.consent.private(&self.ignore, path).is_some()
            || (self.gitignored(path).is_some() && !may_be_equal(trees.get(path)))
    }

    /// Records whether a file contains a secret.
    pub fn record_secret(&mut self, path: &str, finding: Option<Finding>) {
        let problem = match finding {
            Some(finding) if finding.is_guess => {
                Problem::PossibleSecret { finding, rule: exception_for(path, false) }
            }
            Some(finding) => Problem::Secret(finding),
            None => {
                self.secrets.remove(path);
                return;
            }
        };
        self.secrets.insert(path.to_owned(), problem);
    }

    /// Brings what the planner needs to know up to date with the trees.
    pub fn prepare(&mut self, local: &impl Local, trees: &Trees) {
        self.secrets.retain(|path, _| trees.get(path).local.is_some());
        for (path, row) in trees.iter() {
            self.consent.prepare(local, path);
            if !row.is_tracked() {
                self.consent.inner.load(local, path, false);
            } else if row.local.is_some() {
                self.consent.gitignored.remove(path);
            }
        }
    }

    /// Whether a new scroll has a place that is meant for secrets. As a synced file, it would
    /// upload whatever its user enters later.
    pub fn refuses_download(&self, path: &str) -> bool {
        let entry = self.consent.inner.sensitive_entry(path, false);
        entry.is_some_and(|entry| !self.ignore.overrides(path, entry))
    }

    /// Checks that a scroll with this digest does not make a git-ignored file a synced one.
    pub fn check_arrival(&self, path: &str, row: &Row, digest: Digest) -> Result<(), Problem> {
        let is_refused = match row.local {
            _ if row.is_tracked() => false,
            Some(file) => file.digest != digest && self.gitignored(path).is_some(),
            None => self.refuses_download(path),
        };
        if is_refused {
            Err(Problem::Gitignored { rule: exception_for(path, false) })
        } else {
            Ok(())
        }
    }

    /// Whether a scroll's contents must be checked before it gets this path, even after a move.
    pub fn must_read(&self, path: &str) -> bool {
        let has_ignored_files =
            |folder: &str| self.consent.gitignored.keys().any(|it| it.starts_with(folder));
        own_data::marker_named(names::file_name(path)).is_some()
            || gitignore::folder_of(path).is_some_and(has_ignored_files)
    }

    /// Checks that the ranch may give a file these contents, or may set it aside for `None`.
    pub fn check_change(
        &self,
        trees: &Trees,
        path: &str,
        contents: Option<&[u8]>,
    ) -> Result<(), Problem> {
        let row = trees.get(path);
        // The only copy of a secret is neither merged nor renamed.
        if let Some(problem) = self.secrets.get(path).filter(|_| row.has_local_change()) {
            return Err(problem.clone());
        }
        // As a file, a marker would end the sync of its folder.
        if let Some(marker) = own_data::marker_named(names::file_name(path))
            && contents.is_some_and(|contents| marker.matches(contents))
        {
            return Err(Problem::Reserved);
        }
        if row.has_executable_file() && self.consent.is_tool(path) {
            self.consent.check_bit(&self.ignore, path, true)?;
        }
        self.consent.check_change(&self.ignore, path, contents)
    }

    /// Adds what is left out, and what the ranch already has of that.
    pub fn name_left_out(
        &self,
        trees: &Trees,
        holds: &Holds,
        problems: &mut BTreeMap<String, Problem>,
    ) {
        for path in self.consent.gitignored.keys() {
            if let Some(entry) = self.gitignored(path).filter(|it| !problems.contains_key(*it)) {
                let rule = exception_for(entry, entry.len() < path.len());
                problems.insert(entry.to_owned(), Problem::Gitignored { rule });
            }
        }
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
        for (folder, problem) in holds.all_skipped().filter(|(_, it)| it.is_protection()) {
            let stored = trees.below(folder).filter(|(_, row)| row.remote.is_some());
            problems.extend(stored.map(|(path, _)| (path.to_owned(), exposed(problem.clone()))));
        }
        for (path, problem) in &self.secrets {
            let (problem, row) = (problem.clone(), trees.get(path));
            let is_stored = row.remote.is_some() && !row.has_local_change();
            problems.insert(path.clone(), if is_stored { exposed(problem) } else { problem });
        }
    }
}
