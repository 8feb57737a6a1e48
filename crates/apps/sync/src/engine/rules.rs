//! Applies the `.gitignore` files in the ranch before they are downloaded.

use std::collections::BTreeMap;

use super::synced_folder::SyncedFolder;
use super::tenant::Tenant;
use crate::batches::batches;
use crate::error::SyncError;
use crate::local::{Failure, Local};
use crate::names;
use crate::privacy::rule_file::BYTES_MAX;
use crate::remote::Remote;
use crate::trees::Row;

/// Maximum times that a round reads the rules again, because they have changed meanwhile.
const ATTEMPTS_MAX: usize = 5;

/// Reads each `.gitignore` that waits for its download, so that it applies to this round's
/// uploads. The download itself may fail, and a dry run has none.
pub async fn fetch(
    folder: &mut SyncedFolder<impl Local>,
    tenant: &mut Tenant<impl Remote>,
) -> Result<(), SyncError> {
    for _ in 0..ATTEMPTS_MAX {
        if try_to_fetch(folder, &mut tenant.remote).await? {
            break;
        }
        tenant.pull(&mut folder.state).await?;
    }
    Ok(())
}

/// Returns false if a scroll has moved or disappeared since the last pull.
async fn try_to_fetch(
    folder: &mut SyncedFolder<impl Local>,
    remote: &mut impl Remote,
) -> Result<bool, SyncError> {
    // A copy of the folder may lack the synced version too.
    let may_be_new =
        |row: &Row| row.has_remote_change() || row.synced.is_some_and(|it| it.is_copied);
    let changed = folder.state.trees.iter().filter(|(_, row)| may_be_new(row));
    let changed = changed
        .filter(|(path, _)| names::gitignore_folder(path).is_some())
        .filter(|(path, _)| !folder.protection.privacy.ignore.contains(path));
    let changed: Vec<_> =
        changed.filter_map(|(path, row)| Some((path.to_owned(), row.remote?))).collect();
    let revisions: BTreeMap<_, _> =
        changed.iter().map(|(path, scroll)| (folder_of(path), scroll.revision)).collect();
    if folder.protection.privacy.git.retain_incoming(&revisions) {
        folder.invalidate_all();
    }
    let scrolls = changed.iter().map(|(path, it)| (path.as_str(), *it)).filter(|(path, it)| {
        revisions[folder_of(path)] == it.revision
            && !folder.protection.privacy.git.has_incoming(folder_of(path))
    });
    let (small, large): (Vec<_>, Vec<_>) =
        scrolls.partition(|(_, scroll)| scroll.size <= BYTES_MAX);
    let mut found: Vec<_> = large.into_iter().map(|scroll| (scroll, None)).collect();
    let mut is_complete = true;
    for batch in batches(&small, |(_, scroll)| scroll.size) {
        for (scroll, read) in batch.iter().zip(remote.read(batch).await?) {
            match read {
                Err(Failure::Changed) => is_complete = false,
                read => found.push((*scroll, read.ok().map(|it| it.contents.to_vec()))),
            }
        }
    }
    for ((path, scroll), text) in found {
        let file = folder.protection.parse_scroll(&folder.state.trees, folder_of(path), text);
        folder.protection.privacy.git.add_incoming(folder_of(path), scroll.revision, file);
        folder.invalidate_all();
    }
    Ok(is_complete)
}

fn folder_of(gitignore: &str) -> &str {
    names::gitignore_folder(gitignore).unwrap_or_default()
}
