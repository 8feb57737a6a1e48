//! The tenant as a sync sees it. It keeps the remote tree up to date, by the changes since the last
//! run where that is possible.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;

use super::Options;
use super::hints::Hints;
use crate::batches::batches;
use crate::error::SyncError;
use crate::local::Failure;
use crate::remote::{
    Attributes, Change, ChangeCause, Changes, FolderMove, Identity, Remote, ScrollWrite,
};
use crate::state::{Anchor, State};
use crate::trees::{RemoteFile, Row, Synced, Trees};

/// A restore or recovery continues the revisions at its time in microseconds. A larger step than
/// this one counts as a recovery, if the tenant does not know the changes in between.
const REVISION_STEP_MAX: u64 = 10_000_000;

pub struct Update {
    changes: Changes,
    /// Whether the changes are all scrolls, so that the others do not exist.
    is_listing: bool,
}

impl Update {
    /// Whether the tenant has skipped revisions since it had the revision `latest`.
    pub fn skips_revisions(&self, latest: u64) -> bool {
        latest > 0 && self.changes.revision > latest + REVISION_STEP_MAX
    }

    /// The scrolls of a listing.
    pub fn scrolls(&self) -> HashMap<&str, RemoteFile> {
        let latest: HashMap<_, _> =
            self.changes.changes.iter().map(|it| (it.path.as_str(), it.scroll)).collect();
        latest.into_iter().filter_map(|(path, scroll)| Some((path, scroll?))).collect()
    }

    /// Whether the scroll at a path may have been written or deleted.
    pub fn may_change(&self, path: &str) -> bool {
        self.is_listing || self.changes.changes.iter().any(|change| change.path == path)
    }
}

/// Whether a change has made the synced version.
pub fn is_synced(trees: &Trees, change: &Change) -> bool {
    let synced = trees.get(&change.path).synced;
    change.scroll.zip(synced).is_some_and(|(scroll, synced)| scroll.revision == synced.revision)
}

/// A tenant that has skipped revisions has used all higher ones after the skip.
pub fn last_before_restore(state: &State) -> u64 {
    state.head.latest + REVISION_STEP_MAX
}

pub struct Tenant<R> {
    pub remote: R,
    identity: Identity,
    /// What the changes of this run have said about contents.
    pub hints: Hints,
    is_dry_run: bool,
}

impl<R: Remote> Tenant<R> {
    pub fn new(remote: R, options: &Options) -> Self {
        let (identity, hints) = Default::default();
        Self { remote, identity, hints, is_dry_run: options.dry_run }
    }

    pub fn set_options(&mut self, options: &Options) {
        self.is_dry_run = options.dry_run;
    }

    pub async fn identify(&mut self) -> Result<(), SyncError> {
        self.identity = self.remote.identity().await?;
        Ok(())
    }

    /// As of the beginning of the run.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Whether a file is uploaded in parts.
    pub fn needs_parts(&self, row: &Row) -> bool {
        row.local.is_some_and(|it| it.size > R::SIZES.batched.min(self.identity.scroll_bytes_max))
    }

    pub async fn pull(&mut self, state: &mut State) -> Result<(), SyncError> {
        let update = self.fetch_changes(state, false).await?;
        self.apply(state, update).await
    }

    pub async fn list(&mut self) -> Result<Update, SyncError> {
        let changes = self.remote.changes(0).await?.ok_or(SyncError::Restored)?;
        Ok(Update { changes, is_listing: true })
    }

    /// Asks for the changes, and checks that the tenant has not gone back in time.
    pub async fn fetch_changes(
        &mut self,
        state: &State,
        must_list: bool,
    ) -> Result<Update, SyncError> {
        let (cursor, latest) = (state.head.cursor, state.head.latest);
        let changes = if cursor == 0 { None } else { self.remote.changes(cursor).await? };
        let has_gap = changes.is_none();
        let update = match changes.filter(|_| !must_list) {
            Some(changes) => Update { changes, is_listing: false },
            None => self.list().await?,
        };
        let Changes { changes, revision } = &update.changes;
        let is_recovered = has_gap && update.skips_revisions(latest);
        // A listing can have several versions of a scroll. The last one counts.
        let mut seen = HashSet::new();
        let mut newest = changes.iter().rev().filter(|change| seen.insert(change.path.as_str()));
        let has_older_scroll = update.is_listing
            && newest.any(|change| {
                let known = state.trees.get(&change.path).remote_revision();
                change.scroll.is_some_and(|scroll| scroll.revision < known)
            });
        if *revision < latest || is_recovered || has_older_scroll {
            return Err(SyncError::Restored);
        }
        Ok(update)
    }

    pub async fn apply(&mut self, state: &mut State, update: Update) -> Result<(), SyncError> {
        let Update { changes: Changes { changes, revision }, is_listing } = update;
        let hidden =
            if is_listing { self.find_hidden(&state.trees, &changes).await? } else { Vec::new() };
        let (head, trees) = (&mut state.head, &mut state.trees);
        if is_listing {
            trees.update_all(|_, row| {
                (row.remote, row.is_revert_own) = (None, None);
                row.synced = row.synced.map(|synced| Synced { is_hidden: false, ..synced });
            });
            head.anchor = None;
        }
        for (path, scroll) in hidden {
            trees.update(&path, |row| {
                row.remote = Some(scroll);
                row.synced = row.synced.map(|synced| Synced { is_hidden: true, ..synced });
            });
        }
        for change in changes {
            // In a first sync, the hints of all notes would take much memory.
            let is_large = change.scroll.is_some_and(|it| it.size > R::SIZES.prompt);
            if (head.cursor > 0 || is_large) && !is_synced(trees, &change) {
                self.hints.add(&change);
            }
            let is_own = change.key_id == self.identity.key_id;
            if let Some(moved) = change.folder_move.filter(|_| head.cursor > 0) {
                let moved = FolderMove { is_own, ..*moved };
                // Each scroll of a folder repeats the move.
                if head.folder_moves.values().next_back() == Some(&moved) {
                    head.folder_moves.pop_last();
                }
                head.folder_moves.insert(change.revision, moved);
            }
            trees.update(&change.path, |row| {
                row.remote = change.scroll;
                row.is_revert_own = (change.cause == Some(ChangeCause::Restore)).then_some(is_own);
                // A scroll can get an expiry without a new revision.
                if let Some(synced) = &mut row.synced {
                    synced.expires |= change.cause == Some(ChangeCause::Expiry);
                }
            });
            if let Some(RemoteFile { revision, .. }) = change.scroll {
                let (path, modified) = (change.path, change.modified);
                head.anchor = Some(Anchor { path, revision, modified });
            } else {
                head.anchor.take_if(|anchor| anchor.path == change.path);
            }
        }
        if head.anchor.is_none() {
            // A deletion proves nothing, because the history drops it. The newest scroll stays.
            let visible = trees.iter().filter(|(_, row)| row.synced.is_none_or(|it| !it.is_hidden));
            let newest = visible.filter_map(|(path, row)| Some((row.remote?.revision, path))).max();
            head.anchor = newest.map(|(revision, path)| Anchor {
                path: path.to_owned(),
                revision,
                modified: String::new(),
            });
        }
        (head.cursor, head.latest) = (revision, revision);
        Ok(())
    }

    /// The synced scrolls that a listing lacks only because they are outside the scope of the key.
    /// They count as unchanged, so their files stay.
    async fn find_hidden(
        &mut self,
        trees: &Trees,
        listed: &[Change],
    ) -> Result<Vec<(String, RemoteFile)>, SyncError> {
        let listed: HashSet<_> = listed.iter().map(|it| it.path.as_str()).collect();
        let missing = trees.iter().filter(|(path, _)| !listed.contains(path));
        let missing = missing.filter_map(|(path, row)| {
            row.synced.map(|it| (path, RemoteFile { revision: it.revision, size: it.size }))
        });
        let missing: Vec<_> = missing.collect();
        let mut hidden = Vec::new();
        for batch in batches(&missing, |_| 0) {
            // With the size 0, the scrolls are asked for by their paths alone.
            let asked = batch.iter().map(|(path, it)| (*path, RemoteFile { size: 0, ..*it }));
            let results = self.remote.read(&asked.collect::<Vec<_>>()).await?;
            for ((path, scroll), result) in batch.iter().zip(results) {
                if matches!(result, Err(Failure::Problem(_))) {
                    hidden.push(((*path).to_owned(), *scroll));
                }
            }
        }
        Ok(hidden)
    }

    /// Writes or deletes a scroll that is not in the trees, and so needs no intent.
    pub async fn write_one(
        &mut self,
        path: &str,
        contents: Option<Bytes>,
        if_revision: u64,
    ) -> Result<Result<u64, Failure>, SyncError> {
        if self.is_dry_run {
            return Ok(Ok(0));
        }
        let write = ScrollWrite { path, contents, if_revision, attributes: Attributes::default() };
        let mut results = self.remote.write(&[write]).await?;
        Ok(results.pop().unwrap_or(Err(Failure::Changed)))
    }
}
