//! The actions that copy contents: uploads, downloads and merges, many files in each request.

use std::ops::RangeInclusive;

use bytes::Bytes;

use super::Engine;
use super::locks::{LOCK_BYTES_MAX, is_lock, is_short_lived};
use crate::batches::take_batches;
use crate::contents::{Contents, HELD_BYTES, WHOLE_BYTES_MAX};
use crate::damage::is_readable;
use crate::earlier::fingerprint;
use crate::error::SyncError;
use crate::in_use;
use crate::local::{Failure, FileWrite, Local, Stat};
use crate::merge;
use crate::names;
use crate::plan::{Action, Step};
use crate::remote::{Attributes, Remote, Scroll, ScrollWrite};
use crate::report::{Event, Problem, Side};
use crate::state::Intent;
use crate::trees::{Digest, LocalFile, RemoteFile, Synced};

/// Maximum scrolls about which a dry run asks one by one.
const DESCRIBED_MAX: usize = 50;
/// The times of modification that a ranch accepts, in milliseconds: the years 1 to 9999.
const TIMES_MS: RangeInclusive<i64> = -62_135_596_800_000..=253_402_300_799_999;

/// Bytes that a merge holds of a version. Even a long text may differ only in its line endings.
pub(super) fn held_for_merge(size: u64) -> u64 {
    if size <= WHOLE_BYTES_MAX { WHOLE_BYTES_MAX } else { HELD_BYTES }
}

/// A downloaded scroll.
pub(super) struct Arrival {
    pub revision: u64,
    pub contents: Contents,
    pub ttl_s: Option<u64>,
    pub attributes: Attributes,
}

impl From<Scroll> for Arrival {
    fn from(Scroll { revision, contents, ttl_s, attributes }: Scroll) -> Self {
        Self { revision, contents: contents.into(), ttl_s, attributes }
    }
}

/// What a downloaded scroll means for its file.
enum Verdict {
    /// The file already has all changes of the scroll.
    Keep,
    Write(Contents),
    Conflict,
    /// The file was deleted, and the scroll counts as a new one.
    Forget,
}

impl<L: Local, R: Remote> Engine<L, R> {
    pub(super) async fn upload(&mut self, paths: &[&str]) -> Result<(), SyncError> {
        if self.options.dry_run {
            for path in paths {
                self.reporter.event(Event::Uploaded { path });
            }
            return Ok(());
        }
        let size = |path: &str| self.state.trees.get(path).local.map_or(0, |file| file.size);
        let sized: Vec<_> = paths.iter().map(|path| (*path, size(path))).collect();
        let mut left = &sized[..];
        while let Some(batch) = take_batches(&mut left, self.remote.window(), |(_, size)| *size) {
            let (mut writes, mut intents) = (Vec::new(), Vec::new());
            for &(path, _) in batch {
                let planned = self.state.trees.get(path).local.unwrap_or_default().digest;
                let (stat, contents) = match self.read_file(path, WHOLE_BYTES_MAX) {
                    // The file has got a secret or has grown since the scan. The next plan decides.
                    Ok(_)
                        if self.protection.secrets.contains_key(path) || self.needs_parts(path) =>
                    {
                        continue;
                    }
                    // A program has opened the database since the plan.
                    Ok((_, it)) if it.digest != planned && in_use::is_sqlite(&it.held) => continue,
                    Ok(read) => read,
                    Err(failure) => {
                        self.fail(path, failure);
                        continue;
                    }
                };
                let (intent, attributes) = self.prepare_upload(path, stat, &contents);
                let if_revision = self.state.trees.get(path).remote_revision();
                let contents = Some(contents.held);
                writes.push(ScrollWrite { path, contents, if_revision, attributes });
                intents.push(intent);
            }
            let results = self.write_scrolls(&writes, intents.clone()).await?;
            for (intent, result) in intents.into_iter().zip(results) {
                self.record_upload(intent, result);
            }
            self.reporter.advance(
                &self.queue,
                batch.len(),
                batch.iter().map(|(_, size)| size).sum(),
            );
        }
        Ok(())
    }

    pub(super) fn prepare_upload(
        &mut self,
        path: &str,
        stat: Stat,
        contents: &Contents,
    ) -> (Intent, Attributes) {
        let row = self.state.trees.get(path);
        let last = row.synced.filter(|_| row.remote.is_some()).unwrap_or_default();
        // Only a change of the bit is sent, so that a folder does not undo one that it lacks.
        let is_news = |bit: &bool| match last.were_executable {
            Some(common) => common != *bit,
            None => *bit || row.remote.is_none(),
        };
        let attributes = Attributes {
            mtime_ms: Some(stat.modified_ms).filter(|time| TIMES_MS.contains(time)),
            executable: stat.is_executable.filter(is_news),
        };
        self.keep_base(contents);
        let synced = Synced {
            digest: contents.digest,
            size: contents.size,
            revision: self.state.head.latest,
            expires: row.synced.is_some_and(|synced| synced.expires),
            is_readable: is_readable(&contents.held),
            is_damaged: self.count_damage(Side::Remote, path, contents.digest, &contents.held),
            is_executable: attributes.executable.unwrap_or(last.is_executable),
            were_executable: attributes.executable.or(last.were_executable),
            ..Synced::default()
        };
        (Intent { synced: Some(synced), ..Intent::new(path) }, attributes)
    }

    pub(super) fn record_upload(&mut self, intent: Intent, result: Result<u64, Failure>) {
        let Intent { path, synced, .. } = intent;
        match result {
            Ok(revision) => {
                if self.state.trees.get(&path).remote.is_none() {
                    self.count_creation(Side::Remote);
                }
                self.record_scroll(&path, Synced { revision, ..synced.unwrap_or_default() });
                self.protection.note_transfer(&self.state.trees, &path);
                self.reporter.event(Event::Uploaded { path: &path });
            }
            Err(failure) => self.fail(&path, failure),
        }
    }

    /// The caller must record the results before the state is stored again.
    pub(super) async fn write_scrolls(
        &mut self,
        writes: &[ScrollWrite<'_>],
        intents: Vec<Intent>,
    ) -> Result<Vec<Result<u64, Failure>>, SyncError> {
        if self.options.dry_run || writes.is_empty() {
            return Ok(vec![Ok(0); writes.len()]);
        }
        self.begin_intents(intents)?;
        let results = self.remote.write(writes).await?;
        self.end_intents();
        Ok(results)
    }

    pub(super) async fn download(&mut self, mut paths: &[&str]) -> Result<(), SyncError> {
        let to_read: Vec<_>;
        if self.options.dry_run {
            // The action depends on the contents of the scroll only if the file has an edit, if a
            // change may need consent, or if a new scroll may be a lock.
            let must_read = |path: &&str| {
                let row = self.state.trees.get(path);
                let size = row.remote.map_or(0, |scroll| scroll.size);
                if row.local.is_none() {
                    return size <= LOCK_BYTES_MAX;
                }
                size <= WHOLE_BYTES_MAX
                    && (row.has_local_change() || self.protection.privacy.is_guarded(path))
            };
            let plain: Vec<_>;
            (to_read, plain) = paths.iter().copied().partition(must_read);
            self.report_unread(&plain).await?;
            paths = &to_read;
        }
        let wanted =
            paths.iter().filter_map(|path| Some((*path, self.state.trees.get(path).remote?)));
        let wanted: Vec<_> = wanted.collect();
        let mut left = &wanted[..];
        while let Some(batch) = take_batches(&mut left, self.remote.window(), |(_, it)| it.size) {
            let scrolls = self.remote.read(batch).await?;
            let arrivals = scrolls.into_iter().map(|scroll| scroll.map(Arrival::from));
            self.receive(batch.iter().map(|(path, _)| *path).zip(arrivals))?;
            self.reporter.advance(
                &self.queue,
                batch.len(),
                batch.iter().map(|(_, scroll)| scroll.size).sum(),
            );
        }
        Ok(())
    }

    /// Reports the downloads of a dry run, apart from the new scrolls that expire soon.
    async fn report_unread(&mut self, paths: &[&str]) -> Result<(), SyncError> {
        for path in paths {
            if paths.len() <= DESCRIBED_MAX
                && self.state.trees.get(path).local.is_none()
                && self.remote.describe(path).await?.is_ok_and(|it| is_short_lived(it.ttl_s))
            {
                self.fail(path, Failure::Problem(Problem::ExpiresSoon));
            } else {
                self.reporter.event(Event::Downloaded { path });
            }
        }
        Ok(())
    }

    /// Applies downloaded scrolls to their files.
    pub(super) fn receive<'a>(
        &mut self,
        scrolls: impl IntoIterator<Item = (&'a str, Result<Arrival, Failure>)>,
    ) -> Result<(), SyncError> {
        let (mut writes, mut intents, mut conflicts) = (Vec::new(), Vec::new(), Vec::new());
        let scrolls: Vec<_> = scrolls.into_iter().collect();
        // A program may have opened a file during the download. The next plan holds it.
        let download = Action::Download;
        let steps = scrolls.iter().map(|(path, _)| (&download, *path));
        let opened = in_use::find(&self.local, &self.state.trees, steps);
        for (path, scroll) in scrolls {
            let scroll = if opened.contains_key(path) { Err(Failure::Changed) } else { scroll };
            let mtime_ms = scroll.as_ref().ok().and_then(|scroll| scroll.attributes.mtime_ms);
            match scroll.and_then(|scroll| self.compare(path, &scroll)) {
                Ok((Verdict::Keep, synced)) => self.record_scroll(path, synced),
                Ok((Verdict::Write(contents), synced)) => {
                    // A merge is a new version, with the present time.
                    let mtime_ms = mtime_ms.filter(|_| contents.digest == synced.digest);
                    let (write, intent) = self.prepare_write(path, contents, synced, mtime_ms);
                    writes.push(write);
                    intents.push(intent);
                }
                // The next round downloads the scroll, and uploads the copy.
                Ok((Verdict::Conflict, _)) => conflicts.push(path),
                Ok((Verdict::Forget, _)) => self.forget(path),
                Err(failure) => self.fail(path, failure),
            }
        }
        self.set_aside(&conflicts)?;
        self.write_files(&writes, &intents)
    }

    /// Compares a scroll with its file. Also returns the scroll as the next synced version.
    fn compare(&mut self, path: &str, scroll: &Arrival) -> Result<(Verdict, Synced), Failure> {
        let (row, contents) = (self.state.trees.get(path), &scroll.contents);
        if row.local.is_none() && is_lock(path, &contents.held, scroll.ttl_s) {
            return Err(Failure::Problem(Problem::ExpiresSoon));
        }
        self.protection.check_arrival(path, &row, contents.digest).map_err(Failure::Problem)?;
        let synced = Synced {
            digest: contents.digest,
            size: contents.size,
            revision: scroll.revision,
            expires: scroll.ttl_s.is_some(),
            is_readable: is_readable(&contents.held),
            is_damaged: self.count_damage(Side::Local, path, contents.digest, &contents.held),
            is_executable: scroll.attributes.executable == Some(true),
            were_executable: row.synced.and_then(|synced| synced.were_executable),
            ..Synced::default()
        };
        self.keep_base(contents);
        let (base, local) = (row.synced.map(|it| it.digest), row.local.map(|it| it.digest));
        // Any write beats a deletion, even one with the old contents. A move is no write.
        let was_moved = row.synced.is_some_and(|synced| synced.revision == 0);
        let verdict = match Step::of(base, local, Some(synced.digest)) {
            Step::DeleteRemote if was_moved => Verdict::Keep,
            _ if local.is_none() && was_moved => Verdict::Forget,
            Step::Download | Step::DeleteRemote => Verdict::Write(contents.clone()),
            Step::Nothing | Step::Upload | Step::RemoveLocal => Verdict::Keep,
            Step::Merge => self.merge(path, base, contents)?,
        };
        match &verdict {
            Verdict::Keep | Verdict::Forget => Ok(()),
            Verdict::Write(written) => {
                self.protection.check_change(&self.state.trees, path, Some(&written.held))
            }
            Verdict::Conflict => {
                self.protection.check_change(&self.state.trees, path, None).and_then(|()| {
                    self.protection.check_change(&self.state.trees, path, Some(&contents.held))
                })
            }
        }
        .map_err(Failure::Problem)?;
        Ok((verdict, synced))
    }

    fn merge(
        &mut self,
        path: &str,
        base: Option<Digest>,
        scroll: &Contents,
    ) -> Result<Verdict, Failure> {
        let planned = self.state.trees.get(path).local.unwrap_or_default();
        let (_, file) = self.read_file(path, held_for_merge(planned.size))?;
        if planned.digest != file.digest {
            return Err(Failure::Changed);
        }
        let (local, remote) = match (file.whole(), scroll.whole()) {
            (Some(local), Some(remote)) => (local, remote),
            (Some(local), _) if merge::is_blank(local) => {
                return Ok(Verdict::Write(scroll.clone()));
            }
            (_, Some(remote)) if merge::is_blank(remote) => return Ok(Verdict::Keep),
            _ => return Ok(Verdict::Conflict),
        };
        let text = base.and_then(|digest| self.local.base(digest));
        // The folder keeps no base of a large text, or of one in another encoding.
        let merged = merge::merge(path, text.as_deref(), local, remote).or_else(|| match base? {
            base if merge::is_conversion(local, base) => Some(remote.to_vec()),
            base => merge::is_conversion(remote, base).then(|| local.to_vec()),
        });
        Ok(match merged {
            Some(merged) if merged[..] == local[..] => Verdict::Keep,
            Some(merged) => Verdict::Write(Bytes::from(merged).into()),
            None => Verdict::Conflict,
        })
    }

    fn prepare_write<'a>(
        &self,
        path: &'a str,
        contents: Contents,
        mut synced: Synced,
        mtime_ms: Option<i64>,
    ) -> (FileWrite<'a>, Intent) {
        let replaces = self.state.trees.get(path).local.map(|file| file.digest);
        let mut attributes = Attributes { mtime_ms, executable: None };
        // The planner decides about the bit of a file that exists.
        if replaces.is_none() {
            let may_run = || self.protection.check_bit(path, true).is_ok();
            attributes.executable = Some(synced.is_executable && may_run());
            synced.were_executable = attributes.executable;
        }
        let is_private = self.protection.privacy.needs_consent(path)
            || self.options.secrets.in_file(path, &contents.held).is_some();
        let (synced, written) = (Some(synced), Some(contents.digest));
        let write = FileWrite { path, contents, attributes, replaces, is_private };
        (write, Intent { synced, written, ..Intent::new(path) })
    }

    fn write_files(
        &mut self,
        writes: &[FileWrite<'_>],
        intents: &[Intent],
    ) -> Result<(), SyncError> {
        if self.options.dry_run || writes.is_empty() {
            for intent in intents {
                self.reporter.event(event_of(intent));
            }
            return Ok(());
        }
        for write in writes {
            self.keep_rules(write.path, &write.contents.held);
        }
        self.begin_intents(intents.to_vec())?;
        let results = self.local.write(writes);
        self.end_intents();
        for ((intent, write), result) in intents.iter().zip(writes).zip(results) {
            let path = write.path;
            match result {
                Ok(stat) => {
                    if self.state.trees.get(path).local.is_none() {
                        self.count_creation(Side::Local);
                        self.protection.note_transfer(&self.state.trees, path);
                        let is_plain = stat.is_owner_only && !write.is_private;
                        self.state.trees.update(path, |row| row.has_arrived_private = is_plain);
                    }
                    if write.is_private || self.protection.secrets.contains_key(path) {
                        let secrets =
                            self.protection.privacy.ignore.secrets_for(path, &self.options.secrets);
                        let finding = secrets.in_file(path, &write.contents.held);
                        self.protection.record_secret(path, finding);
                    }
                    self.record_file(path, stat, intent.written.unwrap_or_default());
                    self.record_scroll(path, intent.synced.unwrap_or_default());
                    self.reporter.event(event_of(intent));
                }
                Err(failure) => self.fail(path, failure),
            }
        }
        Ok(())
    }

    pub(super) fn set_executable(&mut self, path: &str, is_executable: bool) {
        if !self.options.dry_run {
            if let Err(failure) = self.local.set_executable(path, is_executable) {
                return self.fail(path, failure);
            }
            let is_executable = Some(is_executable);
            self.state.trees.update(path, |row| {
                row.local = row.local.map(|file| LocalFile { is_executable, stamp: 0, ..file });
            });
        }
        self.reporter.event(Event::Downloaded { path });
    }

    /// Records that the file descends from this version of the scroll.
    pub(super) fn record_scroll(&mut self, path: &str, synced: Synced) {
        let replaced = self.state.trees.get(path).synced.filter(|it| it.digest != synced.digest);
        if let Some(replaced) = replaced.filter(|_| !names::is_window_state(path)) {
            self.state.earlier.add(fingerprint(path, replaced.digest));
        }
        let scroll = RemoteFile { revision: synced.revision, size: synced.size };
        self.state.trees.update(path, |row| {
            // The scroll may have been written again during a long download.
            let newer = row.remote.filter(|known| known.revision > scroll.revision);
            (row.remote, row.synced) = (newer.or(Some(scroll)), Some(synced));
        });
        self.state.head.latest = self.state.head.latest.max(synced.revision);
    }

    pub(super) fn keep_base(&mut self, contents: &Contents) {
        let text = contents.whole().filter(|whole| merge::as_text(whole).is_some());
        if let Some(text) = text.filter(|_| !self.options.dry_run) {
            self.local.keep_base(contents.digest, text);
        }
    }
}

/// What the write of a file amounts to.
fn event_of(Intent { path, synced, written, .. }: &Intent) -> Event<'_> {
    let is_merged = *written != synced.map(|synced| synced.digest);
    if is_merged { Event::Merged { path } } else { Event::Downloaded { path } }
}
