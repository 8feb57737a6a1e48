//! The actions that write, delete and move scrolls, many in each request.

use std::ops::RangeInclusive;

use super::losses;
use super::reporter::Reporter;
use super::synced_folder::SyncedFolder;
use super::tenant::Tenant;
use crate::batches::{batches, take_batches};
use crate::contents::{Contents, WHOLE_BYTES_MAX};
use crate::damage::is_readable;
use crate::error::SyncError;
use crate::in_use;
use crate::local::{Failure, Local, Stat};
use crate::plan::folders::remote_moves;
use crate::plan::{Action, Origin};
use crate::remote::{Attributes, FolderMove, LargeWrite, Remote, ScrollWrite};
use crate::report::{Event, Side};
use crate::state::Intent;
use crate::trees::{Row, Synced};

/// The times of modification that a ranch accepts, in milliseconds: the years 1 to 9999.
const TIMES_MS: RangeInclusive<i64> = -62_135_596_800_000..=253_402_300_799_999;
/// Bytes that a move takes in a request besides its paths.
const MOVE_JSON_BYTES: u64 = 32;

pub struct ScrollActions<'a, L, R> {
    folder: &'a mut SyncedFolder<L>,
    tenant: &'a mut Tenant<R>,
    reporter: &'a mut Reporter,
}

impl<'a, L: Local, R: Remote> ScrollActions<'a, L, R> {
    pub fn new(
        folder: &'a mut SyncedFolder<L>,
        tenant: &'a mut Tenant<R>,
        reporter: &'a mut Reporter,
    ) -> Self {
        Self { folder, tenant, reporter }
    }

    pub async fn upload(&mut self, paths: &[&str]) -> Result<(), SyncError> {
        if self.folder.is_dry_run() {
            for path in paths {
                self.reporter.event(Event::Uploaded { path });
            }
            return Ok(());
        }
        let size = |path: &str| self.folder.row(path).local.map_or(0, |file| file.size);
        let sized: Vec<_> = paths.iter().map(|path| (*path, size(path))).collect();
        let mut left = &sized[..];
        while let Some(batch) =
            take_batches(&mut left, self.tenant.remote.window(), |(_, size)| *size)
        {
            let (mut writes, mut intents) = (Vec::new(), Vec::new());
            for &(path, _) in batch {
                let planned = self.folder.row(path).local.unwrap_or_default().digest;
                let (stat, contents) = match self.folder.read_file(path, WHOLE_BYTES_MAX) {
                    // The file has got a secret or has grown since the scan. The next plan decides.
                    Ok(_)
                        if self
                            .folder
                            .protection
                            .new_secret(path, &self.folder.row(path))
                            .is_some()
                            || self.tenant.needs_parts(&self.folder.row(path)) =>
                    {
                        continue;
                    }
                    // A program has opened the database since the plan.
                    Ok((_, it)) if it.digest != planned && in_use::is_sqlite(&it.held) => continue,
                    Ok(read) => read,
                    Err(failure) => {
                        self.folder.fail(path, failure);
                        continue;
                    }
                };
                let (intent, attributes) = self.prepare_upload(path, stat, &contents);
                let if_revision = self.folder.row(path).remote_revision();
                let contents = Some(contents.held);
                writes.push(ScrollWrite { path, contents, if_revision, attributes });
                intents.push(intent);
            }
            let results = self.write_scrolls(&writes, intents.clone()).await?;
            for (intent, result) in intents.into_iter().zip(results) {
                self.record_upload(intent, result);
            }
            self.reporter.advance(batch.len(), batch.iter().map(|(_, size)| size).sum());
        }
        Ok(())
    }

    /// Makes the parts of a large upload take effect.
    pub async fn commit(
        &mut self,
        write: &LargeWrite,
        stat: Stat,
        contents: &Contents,
    ) -> Result<(), SyncError> {
        let (intent, attributes) = self.prepare_upload(&write.path, stat, contents);
        self.folder.begin_intents(vec![intent.clone()])?;
        let result = self.tenant.remote.commit(write, attributes).await?;
        self.folder.end_intents();
        if result.is_ok() {
            self.folder.state.head.uploads.retain(|upload| upload.path != write.path);
        }
        self.record_upload(intent, result);
        Ok(())
    }

    fn prepare_upload(
        &mut self,
        path: &str,
        stat: Stat,
        contents: &Contents,
    ) -> (Intent, Attributes) {
        let row = self.folder.row(path);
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
        self.folder.keep_base(contents);
        let synced = Synced {
            digest: contents.digest,
            size: contents.size,
            revision: self.folder.state.head.latest,
            expires: row.synced.is_some_and(|synced| synced.expires),
            is_readable: is_readable(&contents.held),
            is_damaged: losses::count_damage(
                self.folder,
                Side::Remote,
                path,
                contents.digest,
                &contents.held,
            ),
            is_executable: attributes.executable.unwrap_or(last.is_executable),
            were_executable: attributes.executable.or(last.were_executable),
            ..Synced::default()
        };
        (Intent { synced: Some(synced), file_id: stat.id, ..Intent::new(path) }, attributes)
    }

    fn record_upload(&mut self, intent: Intent, result: Result<u64, Failure>) {
        let Intent { path, synced, .. } = intent;
        match result {
            Ok(revision) => {
                if self.folder.row(&path).remote.is_none() {
                    losses::count_creation(self.folder, Side::Remote);
                }
                self.folder
                    .state
                    .record_scroll(&path, Synced { revision, ..synced.unwrap_or_default() });
                self.folder.protection.note_transfer(&self.folder.state.trees, &path);
                self.reporter.event(Event::Uploaded { path: &path });
            }
            Err(failure) => self.folder.fail(&path, failure),
        }
    }

    /// The caller must record the results before the state is stored again.
    async fn write_scrolls(
        &mut self,
        writes: &[ScrollWrite<'_>],
        intents: Vec<Intent>,
    ) -> Result<Vec<Result<u64, Failure>>, SyncError> {
        if self.folder.is_dry_run() || writes.is_empty() {
            return Ok(vec![Ok(0); writes.len()]);
        }
        self.folder.begin_intents(intents)?;
        let results = self.tenant.remote.write(writes).await?;
        self.folder.end_intents();
        Ok(results)
    }

    pub async fn delete(&mut self, paths: &[&str]) -> Result<(), SyncError> {
        for batch in batches(paths, |_| 0) {
            let deletions = batch.iter().map(|path| {
                let if_revision = self.folder.row(path).remote_revision();
                ScrollWrite { path, contents: None, if_revision, attributes: Attributes::default() }
            });
            let deletions: Vec<_> = deletions.collect();
            let intents = batch.iter().map(|path| Intent::new(path)).collect();
            let results = self.write_scrolls(&deletions, intents).await?;
            for (path, result) in batch.iter().zip(results) {
                if let Err(failure) = result {
                    self.folder.fail(path, failure);
                    continue;
                }
                self.folder.state.trees.update(path, |row| (row.remote, row.synced) = (None, None));
                losses::count_deletion(self.folder, Side::Remote);
                self.reporter.event(Event::Deleted { side: Side::Remote, path });
            }
        }
        Ok(())
    }

    /// Moves each renamed folder as a whole, unless it still has other scrolls: locks, ignored
    /// ones, or those that an earlier step has failed to remove or has moved in.
    pub async fn move_scrolls(
        &mut self,
        prefix: &str,
        folders: Option<&FolderMove>,
        steps: &[(Action, String)],
    ) -> Result<(), SyncError> {
        let moves = remote_moves(steps);
        let has_scroll =
            |row: &Row| row.remote.is_some() || row.synced.is_some_and(|it| it.revision == 0);
        let scrolls =
            |from| self.folder.state.trees.below(from).filter(|it| has_scroll(it.1)).count();
        if folders.is_some_and(|it| scrolls(&it.from) == moves.len()) {
            return self.request_move(folders, &moves).await.map(drop);
        }
        let size = |it: &(&str, &str)| (2 * prefix.len() + it.0.len() + it.1.len()) as u64;
        for batch in batches(&moves, |it| size(it) + MOVE_JSON_BYTES) {
            // Single requests show which moves are refused.
            if !self.request_move(None, batch).await? {
                for one in batch.chunks(1) {
                    self.request_move(None, one).await?;
                }
            }
        }
        Ok(())
    }

    /// Moves single scrolls, or all scrolls of a folder. A move has no condition: it takes along
    /// what others have written meanwhile, and the next round downloads that. Returns false if the
    /// ranch has refused a list of several moves.
    async fn request_move(
        &mut self,
        folders: Option<&FolderMove>,
        moves: &[(&str, &str)],
    ) -> Result<bool, SyncError> {
        let intent = |&(from, to): &(&str, &str)| Intent {
            moved_from: Some(from.to_owned()),
            file_id: self.folder.row(to).file_id,
            ..Intent::new(to)
        };
        self.folder.begin_intents(moves.iter().map(intent).collect())?;
        let result = match (folders, moves) {
            _ if self.folder.is_dry_run() => Some(Ok(())),
            (Some(FolderMove { from, to, .. }), _) => {
                Some(self.tenant.remote.rename(&format!("{from}/"), &format!("{to}/")).await?)
            }
            (None, [(from, to)]) => Some(self.tenant.remote.rename(from, to).await?),
            (None, _) => self.tenant.remote.rename_each(moves).await?.then_some(Ok(())),
        };
        self.folder.end_intents();
        let Some(result) = result else { return Ok(false) };
        if let (None, [(from, to)], Err(Failure::Changed)) = (folders, moves, &result)
            && self.tenant.remote.would_expose(from, to).await?
        {
            self.folder.holds.folders.push(FolderMove::new(from, to));
        }
        for &(from, to) in moves {
            match result {
                Ok(()) => {
                    self.folder.state.trees.update(from, |row| row.remote = None);
                    self.folder.state.trees.move_synced(&Origin::new(from), to);
                    self.reporter.event(Event::Moved { side: Side::Remote, from, to });
                }
                Err(Failure::Changed) => self.folder.fail(to, Failure::Changed),
                // The next plan has an action for each path, and those report what is refused.
                Err(Failure::Problem(_)) => {
                    self.folder.holds.refused_moves.insert(to.to_owned());
                }
            }
        }
        Ok(true)
    }
}
