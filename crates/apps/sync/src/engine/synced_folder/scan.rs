//! Keeps the local tree up to date. Only files whose stamp has changed are read.

use std::collections::BTreeMap;

use super::SyncedFolder;
use crate::contents::{Contents, HELD_BYTES, Reading};
use crate::error::SyncError;
use crate::holds::Until;
use crate::local::{Failure, Local, Scan, Stat};
use crate::names;
use crate::report::Problem;
use crate::selection::Selection;
use crate::trees::{Digest, LocalFile, Row};

/// Programs and file systems round the time of a file by up to this number of seconds.
const TIME_STEP_S: u64 = 2;

impl<L: Local> SyncedFolder<L> {
    /// Makes the next scan look at these paths.
    pub fn invalidate(&mut self, paths: &Selection) {
        self.stale.extend(paths);
    }

    /// Makes the next scan look at everything, without a report of any change.
    pub fn invalidate_all(&mut self) {
        self.stale = Selection::ALL;
    }

    pub fn is_scanned(&self) -> bool {
        self.stale.is_empty()
    }

    /// Scans the outdated part of the folder. Returns whether a run may have new work to do.
    pub fn scan(&mut self) -> Result<bool, SyncError> {
        let ignore = self.local.read_ignore_file()?;
        let mut has_changed = ignore != self.protection.privacy.ignore;
        if has_changed {
            self.protection.privacy.set_ignore(&self.local, ignore);
            self.apply_new_rules();
        }
        if self.stale.is_empty() {
            return Ok(false);
        }
        let mut scan = self.protection.scan(&mut self.local, &self.state.trees, &self.stale)?;
        let scanned = std::mem::take(&mut self.stale);
        // In this order, a rule that was saved before its file is never missed.
        if self.protection.privacy.git.refresh(&self.local, &scanned) {
            has_changed = true;
            self.apply_new_rules();
        }
        if scanned.contains("") {
            self.state.apply_secret_rules();
        }
        has_changed |= self.protection.leave_out(&self.local, &self.state, &scanned, &mut scan);
        // A program may have closed a file without changing it.
        has_changed |= self.holds.iter().any(|(path, it)| it.is_in_use() && scanned.contains(path));
        let Scan { mut files, skipped, .. } = scan;
        let skipped: BTreeMap<_, _> = skipped.into_iter().collect();
        let known = self.skipped();
        self.holds.release(|path, until, _| until == Until::Scan && scanned.contains(path));
        // A link or an unreadable folder on the way to a selected path may have been repaired.
        let passed = known.keys().filter(|path| !scanned.contains(path) && scanned.touches(path));
        for path in passed.filter(|path| !skipped.get(*path).is_some_and(Problem::is_protection)) {
            self.stale.add(path);
        }
        let is_skipped = |path: &str| names::prefixes_of(path).any(|it| skipped.contains_key(it));
        files.retain(|(path, _)| !is_skipped(path));
        files.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        let mut listed = files.iter().map(|(path, _)| path.as_str()).peekable();
        self.state.trees.update_all(|path, row| {
            while listed.next_if(|listed| *listed < path).is_some() {}
            if listed.peek() != Some(&path) && (scanned.contains(path) || is_skipped(path)) {
                has_changed |= row.local.take().is_some();
            }
        });
        for (path, problem) in skipped {
            self.holds.add(&path, Until::Scan, problem);
        }
        let (mut replaced, mut unread) = (BTreeMap::new(), BTreeMap::new());
        for (path, listed) in files {
            let Row { local: before, file_id, synced, .. } = self.row(&path);
            if before.is_some_and(|file| file.stamp == listed.stamp) {
                continue;
            }
            let id = match self.read_and_record(&path, 0, 0) {
                Ok((stat, contents)) => {
                    let known = before.map(|file| (file.digest, file.is_executable));
                    has_changed |= known != Some((contents.digest, stat.is_executable));
                    stat.id
                }
                Err(failure) => {
                    self.skip(&path, failure);
                    unread.insert(path.clone(), listed);
                    listed.id
                }
            };
            if synced.is_some() && (id == 0 || id != file_id) {
                replaced.insert(path, file_id);
            }
        }
        self.state.trees.mark_displaced(&replaced, &unread);
        // A watch scans without a run. Before the first run, the location may still be wrong.
        if self.protection.privacy.memory.is_urgent() && self.state.location().is_some() {
            self.save()?;
        }
        Ok(has_changed || self.skipped() != known || !self.stale.is_empty())
    }

    pub(super) fn apply_new_rules(&mut self) {
        self.holds.release(|_, until, it| until != Until::Scan && it.is_protection());
        (self.stale, self.protection.has_new_rules) = (Selection::ALL, true);
    }

    fn skipped(&self) -> BTreeMap<String, Problem> {
        self.holds.all_skipped().map(|(path, it)| (path.to_owned(), it.clone())).collect()
    }

    fn skip(&mut self, path: &str, failure: Failure) {
        self.state.trees.update(path, |row| row.local = None);
        let problem = match failure {
            Failure::Problem(problem) => problem,
            Failure::Changed => {
                self.stale.add(path);
                Problem::KeepsChanging
            }
        };
        self.holds.add(path, Until::Scan, problem);
    }

    /// Reads a file that a scan has seen. If it was replaced since, only the next scan can tell
    /// whether it is still the same note.
    pub fn read_file(&mut self, path: &str, held_bytes: u64) -> Result<(Stat, Contents), Failure> {
        self.read_and_record(path, held_bytes, self.row(path).file_id)
    }

    /// Reads a file, searches it for secrets, and records it in the local tree. The file must have
    /// the `id`, unless that is 0.
    fn read_and_record(
        &mut self,
        path: &str,
        held_bytes: u64,
        id: u64,
    ) -> Result<(Stat, Contents), Failure> {
        let (stat, pieces) = self.local.read(path, self.bytes_max)?;
        if id != 0 && id != stat.id {
            return Err(self.distrust_stamp(path));
        }
        if self.protection.has_moved_in(path, &stat, &self.row(path)) {
            return Err(Failure::Changed);
        }
        let mut reading = Reading::new(held_bytes);
        let mut pieces = pieces.map(|piece| piece.inspect(|piece| reading.add(piece)));
        let secrets = self.protection.privacy.ignore.secrets_for(path, &self.secrets);
        let finding = secrets.in_pieces(Some(path), &mut pieces)?;
        pieces.try_for_each(|piece| piece.map(drop))?;
        let contents = reading.finish();
        self.protection.record_secret(path, finding);
        self.record_file(path, stat, contents.digest);
        Ok((stat, contents))
    }

    /// Finds the files whose secrets are all in their synced scrolls. An upload is conditional on
    /// that version, so it never brings back a secret that someone has removed from the ranch.
    pub(super) fn compare_secrets(&mut self) {
        let paths: Vec<_> = self.protection.secrets.keys().cloned().collect();
        let cleared = paths.into_iter().filter_map(|path| {
            let digest = self.digest_without_new_secret(&path)?;
            Some((path, digest))
        });
        self.protection.without_new_secrets = cleared.collect();
    }

    fn digest_without_new_secret(&mut self, path: &str) -> Option<Digest> {
        let row = self.row(path);
        let (file, synced) = (row.local?, row.synced?);
        if file.digest == synced.digest {
            return Some(file.digest);
        }
        let base = self.local.base(synced.digest)?;
        let (_, contents) = self.peek(path).ok()?;
        let secrets = self.protection.privacy.ignore.secrets_for(path, &self.secrets);
        let Some(finding) = secrets.in_edit(path, &base, contents.whole()?) else {
            return Some(contents.digest);
        };
        // The message names the line of the new secret.
        self.protection.record_secret(path, Some(finding));
        None
    }

    /// Reads a file whose contents a scan has seen, and has searched for secrets.
    pub fn read_scanned(&mut self, path: &str) -> Result<(Stat, Contents), Failure> {
        let (stat, contents) = self.peek(path)?;
        if self.row(path).local.is_none_or(|file| file.digest != contents.digest) {
            return Err(self.distrust_stamp(path));
        }
        Ok((stat, contents))
    }

    /// Makes the next scan read a file that has changed, whatever its stamp says.
    fn distrust_stamp(&mut self, path: &str) -> Failure {
        self.state.trees.update(path, |row| {
            row.local = row.local.map(|file| LocalFile { stamp: 0, ..file });
        });
        Failure::Changed
    }

    pub(super) fn record_file(&mut self, path: &str, stat: Stat, digest: Digest) {
        // The state does not say which files have secrets. Without a stamp, each run reads them.
        let stamp = if self.protection.secrets.contains_key(path) { 0 } else { stat.stamp };
        let Stat { size, modified_ms, is_executable, .. } = stat;
        // The time may come from a computer whose clock is ahead.
        let now_s = u32::try_from(self.local.now().as_secs()).unwrap_or(u32::MAX);
        let modified_s = u32::try_from(modified_ms / 1_000).unwrap_or(0).min(now_s);
        let is_backdated = self.row(path).local.is_some_and(|before| {
            if before.digest == digest {
                return before.is_backdated;
            }
            // A time in the future would make every edit look old.
            let times = u64::from(modified_s) + TIME_STEP_S + 1..=u64::from(now_s);
            modified_s > 0 && times.contains(&u64::from(before.modified_s))
        });
        let file = LocalFile { digest, size, stamp, modified_s, is_backdated, is_executable };
        self.state.trees.update(path, |row| {
            (row.local, row.file_id) = (Some(file), stat.id);
            if let Some(synced) =
                row.synced.as_mut().filter(|it| it.is_copied && it.digest == digest)
            {
                (synced.is_copied, synced.is_suspended) = (false, false);
            }
        });
    }

    /// Reads a file without recording it. Its contents must not be uploaded.
    pub fn peek(&mut self, path: &str) -> Result<(Stat, Contents), Failure> {
        let (stat, pieces) = self.local.read(path, self.bytes_max)?;
        Ok((stat, Contents::read(pieces, HELD_BYTES)?))
    }
}
