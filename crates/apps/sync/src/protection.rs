//! Applies the [privacy decision](crate::privacy) to a sync's scans and downloads, and keeps
//! secrets in the folder and programs out of it (R20).
//!
//! The bytes that are uploaded are the bytes that were searched for secrets, and no scroll can give
//! consent.

mod notices;
mod packing;
mod recognition;

use std::collections::BTreeMap;

use ranch_api::secrets::Finding;

use crate::error::SyncError;
use crate::holds::{Holds, Until};
use crate::local::{Local, Scan, Stat};
use crate::patterns::exception_for;
use crate::privacy::memory::{Kind, Memory};
use crate::privacy::rule_file::RuleFile;
use crate::privacy::{Facts, Privacy, Reason, Verdict};
use crate::report::Problem;
use crate::selection::Selection;
use crate::state::State;
use crate::trees::{Digest, Row, Trees};
use crate::{names, own_data, programs};

/// The rules for what may cross, and the files that they have caught.
pub struct Protection {
    pub privacy: Privacy,
    /// The files of the folder that are left out, apart from those that an ignore file lists. One
    /// example stands for the packed files of each left-out folder.
    left_out: BTreeMap<String, Verdict>,
    /// The files of the local tree that contain a secret.
    pub secrets: BTreeMap<String, Problem>,
    /// The digests of the files among them whose synced versions already have all their secrets.
    pub without_new_secrets: BTreeMap<String, Digest>,
    /// See [`Outcome::despite_git`](crate::Outcome::despite_git).
    pub despite_git: BTreeMap<String, String>,
    /// Whether a rule or a mark has changed since the last plan, perhaps while an editor saves.
    pub has_new_rules: bool,
}

impl Protection {
    pub fn new(
        local: &mut impl Local,
        memory: Memory,
        follows_git: bool,
    ) -> Result<Self, SyncError> {
        let ignore = local.read_ignore_file()?;
        Ok(Self {
            privacy: Privacy::new(local, ignore, memory, follows_git),
            left_out: BTreeMap::new(),
            secrets: BTreeMap::new(),
            without_new_secrets: BTreeMap::new(),
            despite_git: BTreeMap::new(),
            has_new_rules: false,
        })
    }

    /// Removes the entries that are left out from a scan, and remembers them. Returns whether a run
    /// may have new work to do.
    pub fn leave_out(
        &mut self,
        local: &impl Local,
        state: &State,
        scanned: &Selection,
        scan: &mut Scan,
    ) -> bool {
        let (privacy, trees, before) = (&mut self.privacy, &state.trees, self.left_out.len());
        self.left_out.retain(|path, _| !scanned.contains(path));
        privacy.memory.has_foreign_catch_all &= privacy.git.has_catch_all();
        privacy.memory.unpack(|it, _| scanned.touches(it) && !scan.unchanged.contains(it));
        self.has_new_rules |=
            privacy.memory.note_missing(scanned, &scan.files, local.now().as_secs());
        let new = scan.files.iter().filter(|(path, stat)| stat.id != trees.get(path).file_id);
        privacy.memory.unpack_files(new.map(|(_, stat)| stat.id));
        for path in scan.files.iter().map(|it| &it.0).chain(scan.skipped.iter().map(|it| &it.0)) {
            privacy.git.note_file(local, path);
        }
        privacy.remember_inner_rules(local);
        for (from, to) in recognition::renamed_folders(&privacy.memory, local, state, &scan.files) {
            privacy.follow_folder(local, &from, &to);
        }
        let mut verdicts = recognition::decide_all(privacy, local, trees, &scan.files);
        let is_new_typo = |((path, _), verdict): (&(String, Stat), &Option<Verdict>)| {
            verdict.as_ref().is_some_and(|it| matches!(it.reason, Reason::Mistyped { .. }))
                && privacy.memory.kind_at(path).is_none()
        };
        if !scan.unchanged.is_empty() && scan.files.iter().zip(&verdicts).any(is_new_typo) {
            // A packed file may show that the rule is correct.
            for (folder, pack) in privacy.memory.folders.iter() {
                pack.marks().keys().for_each(|it| privacy.git.note_path(&format!("{folder}/{it}")));
            }
            verdicts = recognition::decide_all(privacy, local, trees, &scan.files);
        }
        for ((path, stat), verdict) in scan.files.iter().zip(&verdicts) {
            let Some(verdict) = verdict else {
                privacy.memory.release(path, stat.id);
                continue;
            };
            if let Some(kind) = verdict.kind {
                privacy.memory.mark(local, path, kind, stat, verdict.reason != Reason::Remembered);
                if let Some(folder) = verdict.folder(path) {
                    privacy.memory.mark_folder(folder, kind);
                }
            }
            if !verdict.is_by_ignore_file() {
                self.left_out.insert(path.clone(), verdict.clone());
            }
        }
        // Links and invalid names in an ignored folder are not worth a notice.
        scan.skipped.retain(|(path, _)| {
            !trees.get(path).is_empty()
                || trees.below(path).next().is_some()
                || privacy.decide(path, Facts::default()).is_none()
        });
        if scanned.contains("") {
            self.pack(local, trees, scan, &verdicts);
        }
        let is_compared = |it: Verdict| it.kind.is_none() && !it.is_private;
        let mut verdicts = verdicts.into_iter();
        scan.files.retain(|_| verdicts.next().flatten().is_none_or(is_compared));
        self.left_out.len() != before || !self.privacy.memory.vanished.is_empty()
    }

    /// Whether a file that is left out has moved to this path since the scan.
    pub fn has_moved_in(&self, path: &str, file: &Stat, row: &Row) -> bool {
        let memory = &self.privacy.memory;
        file.id != row.file_id
            && (memory.has_file(file.id) || memory.folders.holder_of(file.id).is_some())
            && !self.keeps_file(path)
    }

    /// Whether a path has a file that is left out.
    pub fn keeps_file(&self, path: &str) -> bool {
        self.left_out.contains_key(path)
    }

    /// Why the file at a path is left out, or why a new one would be.
    pub fn verdict(&self, path: &str, row: &Row) -> Option<Verdict> {
        let is_impossible = || names::Naming::default().check(path).is_err();
        if row.local.is_some() || self.keeps_file(path) || is_impossible() {
            return self.left_out.get(path).cloned();
        }
        let earlier = self.privacy.memory.kind_at(path);
        self.privacy.decide(path, Facts { earlier, ..facts_of(row) })
    }

    /// The git rule that would leave out a file if the ranch did not have it.
    pub fn overridden_rule(&self, path: &str, row: &Row) -> Option<String> {
        let facts = Facts { is_owner_only: row.is_exempt, ..Facts::default() };
        match self.privacy.decide(path, facts)?.reason {
            Reason::Gitignore(it) | Reason::OuterRule(it) | Reason::WithdrawnRule(it) => Some(it),
            _ => None,
        }
    }

    /// Records an upload or a new file for the run's outcome, if git ignores its path.
    pub fn note_transfer(&mut self, trees: &Trees, path: &str) {
        if let Some(rule) = self.overridden_rule(path, &trees.get(path)) {
            self.despite_git.insert(path.to_owned(), rule);
        }
    }

    /// Whether a path is synced in neither direction. As a synced file, a scroll at a private path
    /// would upload whatever its user enters later.
    pub fn leaves_out(&self, trees: &Trees, path: &str) -> bool {
        let row = trees.get(path);
        self.privacy.ignore.contains(path)
            || (self.keeps_file(path) && !may_be_equal(&row))
            || self.barrier(path, &row).is_some()
    }

    /// Why a path is closed in both directions: it is private, or a file there was left out.
    fn barrier(&self, path: &str, row: &Row) -> Option<Verdict> {
        let is_marked = || self.privacy.memory.kind_at(path) > Some(Kind::Shared);
        self.verdict(path, row).filter(|verdict| verdict.is_private || is_marked())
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

    /// The problem of a file that may contain a secret which its scroll lacks.
    pub fn new_secret(&self, path: &str, row: &Row) -> Option<&Problem> {
        self.secrets.get(path).filter(|_| row.remote.is_none() || self.has_own_secret(path, row))
    }

    /// Whether a file may contain a secret that its synced version lacks.
    pub fn has_own_secret(&self, path: &str, row: &Row) -> bool {
        let is_cleared = |digest| self.without_new_secrets.get(path) == Some(&digest);
        self.secrets.contains_key(path) && !row.local.is_some_and(|file| is_cleared(file.digest))
    }

    /// Brings what the planner needs to know up to date with the trees.
    pub fn prepare(&mut self, local: &impl Local, trees: &Trees, holds: &Holds) {
        self.secrets.retain(|path, _| trees.get(path).local.is_some());
        for (path, row) in trees.iter() {
            if row.local.is_none() {
                self.privacy.git.load(local, path);
            } else if row.is_tracked() {
                // The file has turned out to equal its scroll.
                self.left_out.remove(path);
            } else if self.keeps_file(path)
                && (!may_be_equal(row) || matches!(holds.until(path), Some(Until::Change(_))))
            {
                // It differs from its scroll, or the two cannot be compared.
                let file = Stat { id: row.file_id, ..Stat::default() };
                self.privacy.memory.mark(local, path, Kind::Ignored, &file, true);
            }
        }
        self.privacy.remember_inner_rules(local);
    }

    /// Checks that a scroll with this digest does not make a file that is left out a synced one.
    pub fn check_arrival(&self, path: &str, row: &Row, digest: Digest) -> Result<(), Problem> {
        let is_equal = row.local.is_some_and(|file| file.digest == digest);
        match self.left_out.get(path) {
            Some(verdict) if !is_equal => Err(verdict.problem(path)),
            _ => Ok(()),
        }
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
        if let Some(problem) = self.new_secret(path, &row).filter(|_| row.has_local_change()) {
            return Err(problem.clone());
        }
        // As a file, a marker would end the sync of its folder.
        if let Some(marker) = own_data::marker_named(names::file_name(path))
            && contents.is_some_and(|contents| marker.matches(contents))
        {
            return Err(Problem::Reserved);
        }
        if row.has_executable_file() && programs::is_tool(&self.privacy, path) {
            self.check_bit(path, true)?;
        }
        self.check_place(path)
    }

    /// Checks that the ranch may change or remove a file, whatever its contents are.
    pub fn check_place(&self, path: &str) -> Result<(), Problem> {
        if self.guarded_rules(path).is_some_and(|it| !self.privacy.git.has_room_for_withdrawal(it))
        {
            return Err(Problem::Uncovers { rule: exception_for(path, false) });
        }
        programs::check_change(&self.privacy, path)
    }

    /// Checks that the ranch may give a file this executable bit.
    pub fn check_bit(&self, path: &str, is_set: bool) -> Result<(), Problem> {
        programs::check_bit(&self.privacy, path, is_set)
    }

    /// The folder of a `.gitignore`, unless the owner accepts all of its changes.
    fn guarded_rules<'a>(&self, path: &'a str) -> Option<&'a str> {
        names::gitignore_folder(path).filter(|_| !self.privacy.ignore.includes(path, false))
    }

    /// Parses a `.gitignore` from the ranch, and notices a [foreign catch-all](Memory) in it.
    pub fn parse_scroll(&mut self, trees: &Trees, folder: &str, text: Option<Vec<u8>>) -> RuleFile {
        let Privacy { git, memory, .. } = &mut self.privacy;
        let file = git.parse(folder, text);
        let lists = |path: &str, catches_all| {
            let lists = |it: &str| file.find(it, it != path, catches_all).is_some_and(|it| it.0);
            names::prefixes_of(path).any(lists)
        };
        let catches_stored_note = |(path, row): (&str, &Row)| {
            row.remote.is_some()
                && names::is_document(path)
                && lists(path, true)
                && !lists(path, false)
        };
        memory.has_foreign_catch_all |= file.has_catch_all()
            && !git.own_file(folder).is_some_and(RuleFile::has_catch_all)
            && trees.iter().any(catches_stored_note);
        file
    }

    /// Keeps the rules of a `.gitignore` in force, before the ranch gives it these contents.
    pub fn keep_rules(&mut self, trees: &Trees, path: &str, contents: &[u8]) {
        let Some(folder) = self.guarded_rules(path) else { return };
        let new = self.parse_scroll(trees, folder, Some(contents.to_vec()));
        let Privacy { git, memory, .. } = &mut self.privacy;
        let withdrawal = git.withdrawal(folder, &new, !memory.has_foreign_catch_all);
        if let Some(withdrawal) = withdrawal.filter(|it| !memory.withdrawals.contains(it)) {
            git.add_withdrawal(&withdrawal);
            memory.withdrawals.push(withdrawal);
        }
    }
}

fn may_be_equal(row: &Row) -> bool {
    row.local.zip(row.remote).is_some_and(|(file, scroll)| file.size == scroll.size)
}

fn facts_of(row: &Row) -> Facts {
    let is_synced = row.is_tracked();
    Facts { is_synced, is_exempt: is_synced && row.is_exempt, ..Facts::default() }
}
