//! Finds out which of its actions an interrupted run has carried out.
//!
//! A synced version is one from which both sides descend, also after a crash. So the intent of an
//! action is stored before the action begins, and the version after its file is durable.

use super::Engine;
use crate::batches::batches;
use crate::contents::WHOLE_BYTES_MAX;
use crate::error::SyncError;
use crate::local::Local;
use crate::remote::{Attributes, Remote};
use crate::state::Intent;
use crate::trees::{Digest, RemoteFile, Synced};

/// Maximum earlier versions of a scroll that are read to recognize an upload.
const VERSIONS_READ_MAX: usize = 8;
/// Maximum further scans for files that have changed while they were read.
const RESCANS_MAX: usize = 5;

impl<L: Local, R: Remote> Engine<L, R> {
    /// Stores intents durably. They stay until [`Engine::end_intents`].
    pub(super) fn begin_intents(&mut self, intents: Vec<Intent>) -> Result<(), SyncError> {
        self.state.head.intents = intents;
        // A watching sync continues after an error, and must then know that nothing was begun.
        self.save().inspect_err(|_| self.end_intents())
    }

    pub(super) fn end_intents(&mut self) {
        self.state.head.intents.clear();
    }

    /// Needs current local and remote trees. Returns whether it has updated the remote tree.
    pub(super) async fn resolve_intents(&mut self) -> Result<bool, SyncError> {
        for _ in 0..RESCANS_MAX {
            if self.state.head.intents.is_empty() || self.stale.is_empty() {
                break;
            }
            self.local.wait_for_editors().await;
            self.scan()?;
        }
        let mut uploads = Vec::new();
        for Intent { path, synced, written, moved_from } in self.state.head.intents.clone() {
            let row = self.state.trees.get(&path);
            if moved_from.as_ref() == Some(&path) {
                // A different file may be a new one, which does not descend from the removed one.
                if row.has_local_change() && self.holds.skipped(&path).is_none() {
                    self.forget(&path);
                }
                continue;
            }
            if let Some(from) = moved_from {
                let source = self.state.trees.get(&from);
                let is_done = match written {
                    Some(_) => row.local.is_some() && source.local.is_none(),
                    None => row.remote.is_some() && source.remote.is_none(),
                };
                if is_done {
                    self.move_synced(&from, &path, 0);
                }
                continue;
            }
            let is_done = match (synced, written) {
                (_, Some(written)) => row.local.is_some_and(|file| file.digest == written),
                (None, None) => row.has_remote_change(),
                (Some(sent), None) => {
                    uploads.push((path, sent, row.remote));
                    continue;
                }
            };
            if is_done {
                self.state.trees.update(&path, |row| row.synced = synced);
            }
        }
        // The upload did not arrive if the scroll is still older than it.
        uploads.retain(|(_, sent, scroll)| scroll.is_none_or(|it| it.revision > sent.revision));
        let is_large = |(_, sent, scroll): &mut (String, Synced, Option<RemoteFile>)| {
            sent.size.max(scroll.map_or(0, |it| it.size)) > R::SIZES.batched
        };
        for (path, sent, _) in uploads.extract_if(.., is_large).collect::<Vec<_>>() {
            let open = self.state.head.uploads.iter().find(|it| it.digest == sent.digest);
            let hash = open.map(|upload| upload.checksum.clone());
            let current = self.remote.describe(&path).await?.ok();
            let current = current.filter(|scroll| hash.is_some() && scroll.hash == hash);
            let current = current.map(|scroll| (scroll.revision, scroll.attributes));
            self.resolve_upload(&path, sent, current).await?;
        }
        for batch in batches(&uploads, |(_, _, scroll)| scroll.map_or(0, |it| it.size)) {
            let asked = batch.iter().map(|(path, _, it)| (path.as_str(), it.unwrap_or_default()));
            let scrolls = self.remote.read(&asked.collect::<Vec<_>>()).await?;
            for ((path, sent, _), scroll) in batch.iter().zip(scrolls) {
                let current = scroll.ok().filter(|it| Digest::of(&it.contents) == sent.digest);
                let current = current.map(|scroll| (scroll.revision, scroll.attributes));
                self.resolve_upload(path, *sent, current).await?;
            }
        }
        let was_interrupted = !self.state.head.intents.is_empty();
        if was_interrupted {
            self.end_intents();
            // The reads may have found revisions that the remote tree does not have yet.
            self.pull().await?;
        }
        Ok(was_interrupted)
    }

    /// `current` describes the scroll, if it has the contents that were sent.
    async fn resolve_upload(
        &mut self,
        path: &str,
        sent: Synced,
        current: Option<(u64, Attributes)>,
    ) -> Result<(), SyncError> {
        let synced = match current {
            // Somebody may have changed the bit since the upload.
            Some((revision, Attributes { executable, .. })) => {
                Some(Synced { revision, is_executable: executable == Some(true), ..sent })
            }
            None if sent.size > WHOLE_BYTES_MAX => None,
            None => {
                self.find_version(path, &sent).await?.map(|revision| Synced { revision, ..sent })
            }
        };
        if synced.is_some() {
            self.state.trees.update(path, |row| row.synced = synced);
        }
        Ok(())
    }

    /// The first revision after that of `sent` at which the history has its contents.
    pub(super) async fn find_version(
        &mut self,
        path: &str,
        sent: &Synced,
    ) -> Result<Option<u64>, SyncError> {
        let history = self.remote.history(path).await?.unwrap_or_default();
        let candidates = history.iter().rev().filter(|version| {
            version.revision > sent.revision
                && version.size == Some(sent.size)
                && version.path.as_deref() == Some(path)
        });
        for version in candidates.take(VERSIONS_READ_MAX) {
            let version = RemoteFile { revision: version.revision, size: sent.size };
            let contents = self.remote.read_version(path, version).await?;
            if contents.is_some_and(|contents| Digest::of(&contents) == sent.digest) {
                return Ok(Some(version.revision));
            }
        }
        Ok(None)
    }
}
