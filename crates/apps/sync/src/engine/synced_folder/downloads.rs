//! Downloads scrolls, many in each request, and writes or merges their files.

use bytes::Bytes;

use super::{FileActions, SyncedFolder};
use crate::batches::take_batches;
use crate::contents::{Contents, HELD_BYTES, WHOLE_BYTES_MAX};
use crate::damage::is_readable;
use crate::engine::locks::{LOCK_BYTES_MAX, is_lock, is_short_lived};
use crate::engine::losses;
use crate::engine::reporter::Reporter;
use crate::error::SyncError;
use crate::local::{Failure, FileWrite, Local};
use crate::plan::{Action, Step};
use crate::remote::{Attributes, Remote, Scroll};
use crate::report::{Event, Problem, Side};
use crate::state::Intent;
use crate::trees::{Digest, Synced};
use crate::{in_use, merge};

/// Maximum scrolls about which a dry run asks one by one.
const DESCRIBED_MAX: usize = 50;

/// Bytes that a merge holds of a version. Even a long text may differ only in its line endings.
pub fn held_for_merge(size: u64) -> u64 {
    if size <= WHOLE_BYTES_MAX { WHOLE_BYTES_MAX } else { HELD_BYTES }
}

/// A downloaded scroll.
pub struct Arrival {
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

pub struct Downloads<'a, L> {
    folder: &'a mut SyncedFolder<L>,
    reporter: &'a mut Reporter,
}

impl<'a, L: Local> Downloads<'a, L> {
    pub fn new(folder: &'a mut SyncedFolder<L>, reporter: &'a mut Reporter) -> Self {
        Self { folder, reporter }
    }

    pub async fn download(
        &mut self,
        remote: &mut impl Remote,
        mut paths: &[&str],
    ) -> Result<(), SyncError> {
        let to_read: Vec<_>;
        if self.folder.is_dry_run() {
            // The action depends on the contents of the scroll only if the file has an edit, if a
            // change may need consent, or if a new scroll may be a lock.
            let must_read = |path: &&str| {
                let row = self.folder.row(path);
                let size = row.remote.map_or(0, |scroll| scroll.size);
                if row.local.is_none() {
                    return size <= LOCK_BYTES_MAX;
                }
                size <= WHOLE_BYTES_MAX
                    && (row.has_local_change() || self.folder.protection.privacy.is_guarded(path))
            };
            let plain: Vec<_>;
            (to_read, plain) = paths.iter().copied().partition(must_read);
            self.report_unread(remote, &plain).await?;
            paths = &to_read;
        }
        let wanted = paths.iter().filter_map(|path| Some((*path, self.folder.row(path).remote?)));
        let wanted: Vec<_> = wanted.collect();
        let mut left = &wanted[..];
        while let Some(batch) = take_batches(&mut left, remote.window(), |(_, it)| it.size) {
            let scrolls = remote.read(batch).await?;
            let arrivals = scrolls.into_iter().map(|scroll| scroll.map(Arrival::from));
            self.receive(batch.iter().map(|(path, _)| *path).zip(arrivals))?;
            self.reporter.advance(batch.len(), batch.iter().map(|(_, it)| it.size).sum());
        }
        Ok(())
    }

    /// Reports the downloads of a dry run, apart from the new scrolls that expire soon.
    async fn report_unread(
        &mut self,
        remote: &mut impl Remote,
        paths: &[&str],
    ) -> Result<(), SyncError> {
        for path in paths {
            if paths.len() <= DESCRIBED_MAX
                && self.folder.row(path).local.is_none()
                && remote.describe(path).await?.is_ok_and(|it| is_short_lived(it.ttl_s))
            {
                self.folder.fail(path, Failure::Problem(Problem::ExpiresSoon));
            } else {
                self.reporter.event(Event::Downloaded { path });
            }
        }
        Ok(())
    }

    /// Applies downloaded scrolls to their files.
    pub fn receive<'p>(
        &mut self,
        scrolls: impl IntoIterator<Item = (&'p str, Result<Arrival, Failure>)>,
    ) -> Result<(), SyncError> {
        let (mut writes, mut intents, mut conflicts) = (Vec::new(), Vec::new(), Vec::new());
        let scrolls: Vec<_> = scrolls.into_iter().collect();
        // A program may have opened a file during the download. The next plan holds it.
        let download = Action::Download;
        let steps = scrolls.iter().map(|(path, _)| (&download, *path));
        let opened = in_use::find(&self.folder.local, &self.folder.state.trees, steps);
        for (path, scroll) in scrolls {
            let scroll = if opened.contains_key(path) { Err(Failure::Changed) } else { scroll };
            let mtime_ms = scroll.as_ref().ok().and_then(|scroll| scroll.attributes.mtime_ms);
            match scroll.and_then(|scroll| self.compare(path, &scroll)) {
                Ok((Verdict::Keep, synced)) => self.folder.state.record_scroll(path, synced),
                Ok((Verdict::Write(contents), synced)) => {
                    // A merge is a new version, with the present time.
                    let mtime_ms = mtime_ms.filter(|_| contents.digest == synced.digest);
                    let (write, intent) = self.prepare_write(path, contents, synced, mtime_ms);
                    writes.push(write);
                    intents.push(intent);
                }
                // The next round downloads the scroll, and uploads the copy.
                Ok((Verdict::Conflict, _)) => conflicts.push(path),
                Ok((Verdict::Forget, _)) => self.folder.state.trees.forget(path),
                Err(failure) => self.folder.fail(path, failure),
            }
        }
        FileActions::new(self.folder, self.reporter).set_aside(&conflicts)?;
        self.write_files(&writes, &intents)
    }

    /// Compares a scroll with its file. Also returns the scroll as the next synced version.
    fn compare(&mut self, path: &str, scroll: &Arrival) -> Result<(Verdict, Synced), Failure> {
        let (row, contents) = (self.folder.row(path), &scroll.contents);
        if row.local.is_none() && is_lock(path, &contents.held, scroll.ttl_s) {
            return Err(Failure::Problem(Problem::ExpiresSoon));
        }
        // Only the planned version is known to be the note that the file's change belongs to.
        if row.synced.is_some()
            && row.has_local_change()
            && scroll.revision != row.remote_revision()
        {
            return Err(Failure::Changed);
        }
        self.folder
            .protection
            .check_arrival(path, &row, contents.digest)
            .map_err(Failure::Problem)?;
        let synced = Synced {
            digest: contents.digest,
            size: contents.size,
            revision: scroll.revision,
            expires: scroll.ttl_s.is_some(),
            is_readable: is_readable(&contents.held),
            is_damaged: losses::count_damage(
                self.folder,
                Side::Local,
                path,
                contents.digest,
                &contents.held,
            ),
            is_executable: scroll.attributes.executable == Some(true),
            were_executable: row.synced.and_then(|synced| synced.were_executable),
            ..Synced::default()
        };
        self.folder.keep_base(contents);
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
        // After a conflict, the scroll takes the file's place.
        let arriving = match &verdict {
            Verdict::Keep | Verdict::Forget => return Ok((verdict, synced)),
            Verdict::Write(written) => written,
            Verdict::Conflict => contents,
        };
        let SyncedFolder { protection, state, .. } = &*self.folder;
        protection
            .check_change(&state.trees, path, Some(&arriving.held))
            .map_err(Failure::Problem)?;
        Ok((verdict, synced))
    }

    fn merge(
        &mut self,
        path: &str,
        base: Option<Digest>,
        scroll: &Contents,
    ) -> Result<Verdict, Failure> {
        let planned = self.folder.row(path).local.unwrap_or_default();
        let (_, file) = self.folder.read_file(path, held_for_merge(planned.size))?;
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
        let text = base.and_then(|digest| self.folder.local.base(digest));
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

    fn prepare_write<'p>(
        &self,
        path: &'p str,
        contents: Contents,
        mut synced: Synced,
        mtime_ms: Option<i64>,
    ) -> (FileWrite<'p>, Intent) {
        let replaces = self.folder.row(path).local.map(|file| file.digest);
        let mut attributes = Attributes { mtime_ms, executable: None };
        // The planner decides about the bit of a file that exists.
        if replaces.is_none() {
            let may_run = || self.folder.protection.check_bit(path, true).is_ok();
            attributes.executable = Some(synced.is_executable && may_run());
            synced.were_executable = attributes.executable;
        }
        let is_private = self.folder.protection.privacy.needs_consent(path)
            || self.folder.secrets.in_file(path, &contents.held).is_some();
        let (synced, written) = (Some(synced), Some(contents.digest));
        let write = FileWrite { path, contents, attributes, replaces, is_private };
        (write, Intent { synced, written, ..Intent::new(path) })
    }

    fn write_files(
        &mut self,
        writes: &[FileWrite<'_>],
        intents: &[Intent],
    ) -> Result<(), SyncError> {
        if self.folder.is_dry_run() || writes.is_empty() {
            for intent in intents {
                self.reporter.event(event_of(intent));
            }
            return Ok(());
        }
        for write in writes {
            self.folder.keep_rules(write.path, &write.contents.held);
        }
        self.folder.begin_intents(intents.to_vec())?;
        let results = self.folder.local.write(writes);
        self.folder.end_intents();
        for ((intent, write), result) in intents.iter().zip(writes).zip(results) {
            let path = write.path;
            match result {
                Ok(stat) => {
                    if self.folder.row(path).local.is_none() {
                        losses::count_creation(self.folder, Side::Local);
                        self.folder.protection.note_transfer(&self.folder.state.trees, path);
                        let is_plain = stat.is_owner_only && !write.is_private;
                        self.folder
                            .state
                            .trees
                            .update(path, |row| row.has_arrived_private = is_plain);
                    }
                    if write.is_private || self.folder.protection.secrets.contains_key(path) {
                        let secrets = self
                            .folder
                            .protection
                            .privacy
                            .ignore
                            .secrets_for(path, &self.folder.secrets);
                        let finding = secrets.in_file(path, &write.contents.held);
                        self.folder.protection.record_secret(path, finding);
                    }
                    self.folder.record_file(path, stat, intent.written.unwrap_or_default());
                    self.folder.state.record_scroll(path, intent.synced.unwrap_or_default());
                    self.reporter.event(event_of(intent));
                }
                Err(failure) => self.folder.fail(path, failure),
            }
        }
        Ok(())
    }
}

/// What the write of a file amounts to.
fn event_of(Intent { path, synced, written, .. }: &Intent) -> Event<'_> {
    let is_merged = *written != synced.map(|synced| synced.digest);
    if is_merged { Event::Merged { path } } else { Event::Downloaded { path } }
}
