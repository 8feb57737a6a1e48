//! Finds out which of its actions an interrupted run has carried out.
//!
//! A synced version is one from which both sides descend, also after a crash. So the intent of an
//! action is stored before the action begins, and the version after its file is durable. Since
//! then, another note may have taken the file's path.

use std::collections::{BTreeMap, HashSet};

use super::lineage::departures;
use super::lookups;
use super::synced_folder::SyncedFolder;
use super::tenant::Tenant;
use crate::batches::batches;
use crate::contents::WHOLE_BYTES_MAX;
use crate::error::SyncError;
use crate::local::Local;
use crate::plan::Origin;
use crate::remote::{Attributes, Remote};
use crate::state::{Intent, State};
use crate::trees::{Digest, RemoteFile, Row, Synced, Trees};

/// Maximum further scans for files that have changed while they were read.
const RESCANS_MAX: usize = 5;

/// Needs current local and remote trees. Returns whether it has updated the remote tree.
pub async fn resolve<R: Remote>(
    folder: &mut SyncedFolder<impl Local>,
    tenant: &mut Tenant<R>,
) -> Result<bool, SyncError> {
    for _ in 0..RESCANS_MAX {
        if folder.state.head.intents.is_empty() || folder.is_scanned() {
            break;
        }
        folder.wait_for_editors().await;
        folder.scan()?;
    }
    if folder.state.head.intents.is_empty() {
        return Ok(false);
    }
    let changed = folder.state.trees.iter().filter(|(_, row)| row.has_local_change());
    let arrived: HashSet<_> = changed.filter_map(|(_, row)| Some(row.local?.digest)).collect();
    let mut uploads = Vec::new();
    for Intent { path, synced, written, moved_from, .. } in folder.state.head.intents.clone() {
        let row = folder.row(&path);
        if moved_from.as_ref() == Some(&path) {
            // A different file may be a new one, which does not descend from the removed one.
            if row.has_local_change() && folder.holds.skipped(&path).is_none() {
                folder.state.trees.forget(&path);
            }
            continue;
        }
        if let Some(from) = moved_from {
            let source = folder.row(&from);
            let is_done = match written {
                Some(moved) => row.local.is_some_and(|it| {
                    it.digest == moved || (source.local.is_none() && !arrived.contains(&moved))
                }),
                None => row.remote.is_some() && source.remote.is_none(),
            };
            if is_done {
                folder.state.trees.move_synced(&Origin::new(&from), &path);
            }
            continue;
        }
        let is_done = match (synced, written) {
            (_, Some(written)) => row.local.is_some_and(|file| file.digest == written),
            (None, None) => is_deleted(&mut tenant.remote, &path, &row).await?,
            (Some(sent), None) => {
                uploads.push((path, sent, row.remote));
                continue;
            }
        };
        if is_done {
            folder.state.trees.update(&path, |row| row.synced = synced);
        } else if row.local.is_some()
            && row.has_local_change()
            && written.is_some_and(|it| arrived.contains(&it))
        {
            // The written file may have moved on, so this one may be another note.
            folder.state.trees.forget(&path);
        }
    }
    // The upload did not arrive if the scroll is still older than it.
    uploads.retain(|(_, sent, scroll)| scroll.is_none_or(|it| it.revision > sent.revision));
    let is_large = |(_, sent, scroll): &mut (String, Synced, Option<RemoteFile>)| {
        sent.size.max(scroll.map_or(0, |it| it.size)) > R::SIZES.batched
    };
    for (path, sent, _) in uploads.extract_if(.., is_large).collect::<Vec<_>>() {
        let open = folder.state.head.uploads.iter().find(|it| it.digest == sent.digest);
        let hash = open.map(|upload| upload.checksum.clone());
        let current = tenant.remote.describe(&path).await?.ok();
        let current = current.filter(|scroll| hash.is_some() && scroll.hash == hash);
        let current = current.map(|scroll| (scroll.revision, scroll.attributes));
        resolve_upload(&mut folder.state.trees, &mut tenant.remote, &path, sent, current).await?;
    }
    for batch in batches(&uploads, |(_, _, scroll)| scroll.map_or(0, |it| it.size)) {
        let asked = batch.iter().map(|(path, _, it)| (path.as_str(), it.unwrap_or_default()));
        let scrolls = tenant.remote.read(&asked.collect::<Vec<_>>()).await?;
        for ((path, sent, _), scroll) in batch.iter().zip(scrolls) {
            let current = scroll.ok().filter(|it| Digest::of(&it.contents) == sent.digest);
            let current = current.map(|scroll| (scroll.revision, scroll.attributes));
            resolve_upload(&mut folder.state.trees, &mut tenant.remote, path, *sent, current)
                .await?;
        }
    }
    mark_displaced(&mut folder.state);
    folder.end_intents();
    // The reads may have found revisions that the remote tree does not have yet.
    tenant.pull(&mut folder.state).await?;
    Ok(true)
}

/// Whether a scroll's deletion may have arrived. If somebody has moved the scroll instead, the
/// deletion must still follow it.
async fn is_deleted(remote: &mut impl Remote, path: &str, row: &Row) -> Result<bool, SyncError> {
    let Some(synced) = row.synced.filter(|_| row.has_remote_change()) else { return Ok(false) };
    let history = remote.history(path).await?.unwrap_or_default();
    Ok(departures(&history, path, synced.revision).last().flatten().is_none())
}

/// Finds the uploaded and moved files that have given their paths to other notes. The scan could
/// not, because their synced versions were still unknown.
fn mark_displaced(State { head, trees, .. }: &mut State) {
    let is_replaced = |intent: &&Intent| {
        let Row { local, synced, file_id, .. } = trees.get(&intent.path);
        let is_download = intent.written.is_some() && intent.moved_from.is_none();
        !is_download && local.and(synced).is_some() && (file_id == 0 || file_id != intent.file_id)
    };
    let files = head.intents.iter().filter(is_replaced).map(|it| (it.path.clone(), it.file_id));
    // Such a file may have moved to the path of one that the scan has found to be displaced.
    let known = trees.iter().filter_map(|(path, row)| Some((path.to_owned(), row.displaced_id()?)));
    let replaced: BTreeMap<_, _> = known.chain(files).collect();
    trees.mark_displaced(&replaced, &BTreeMap::new());
}

/// `current` describes the scroll, if it has the contents that were sent.
async fn resolve_upload(
    trees: &mut Trees,
    remote: &mut impl Remote,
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
        None => lookups::find_version(remote, path, &sent)
            .await?
            .map(|revision| Synced { revision, ..sent }),
    };
    if synced.is_some() {
        trees.update(path, |row| row.synced = synced);
    }
    Ok(())
}
