//! Reads scrolls and their earlier versions for decisions. Nothing here changes the state.

use std::collections::HashMap;

use bytes::Bytes;

use crate::batches::batches;
use crate::contents::HELD_BYTES;
use crate::error::SyncError;
use crate::remote::{Remote, Scroll};
use crate::trees::{Digest, RemoteFile, Synced, Trees};

/// Maximum earlier versions of a scroll that are read to recognize an upload.
const VERSIONS_READ_MAX: usize = 8;

/// The readable scrolls at these paths that have at most `bytes_max`.
pub async fn small_scrolls<'a>(
    trees: &Trees,
    remote: &mut impl Remote,
    paths: &[&'a str],
    bytes_max: u64,
) -> Result<HashMap<&'a str, Scroll>, SyncError> {
    let scrolls = paths.iter().filter_map(|it| Some((*it, trees.get(it).remote?)));
    let small: Vec<_> = scrolls.filter(|(_, scroll)| scroll.size <= bytes_max).collect();
    let mut found = HashMap::new();
    for batch in batches(&small, |(_, scroll)| scroll.size) {
        for ((path, _), scroll) in batch.iter().zip(remote.read(batch).await?) {
            found.extend(scroll.ok().map(|scroll| (*path, scroll)));
        }
    }
    Ok(found)
}

/// The versions of a scroll after a revision, oldest first, with their revisions.
pub async fn published(
    remote: &mut impl Remote,
    path: &str,
    after: u64,
) -> Result<Vec<(u64, Bytes)>, SyncError> {
    let (history, mut found) = (remote.history(path).await?, Vec::new());
    for version in history.unwrap_or_default().into_iter().rev() {
        let is_wanted = |size: &u64| version.revision > after && *size <= HELD_BYTES;
        if let Some(size) = version.size.filter(is_wanted) {
            let version = RemoteFile { revision: version.revision, size };
            let contents = remote.read_version(path, version).await?;
            found.extend(contents.map(|contents| (version.revision, contents)));
        }
    }
    Ok(found)
}

/// The first revision after that of `sent` at which the history has its contents.
pub async fn find_version(
    remote: &mut impl Remote,
    path: &str,
    sent: &Synced,
) -> Result<Option<u64>, SyncError> {
    let history = remote.history(path).await?.unwrap_or_default();
    let candidates = history.iter().rev().filter(|version| {
        version.revision > sent.revision
            && version.size == Some(sent.size)
            && version.path.as_deref() == Some(path)
    });
    for version in candidates.take(VERSIONS_READ_MAX) {
        let version = RemoteFile { revision: version.revision, size: sent.size };
        let contents = remote.read_version(path, version).await?;
        if contents.is_some_and(|contents| Digest::of(&contents) == sent.digest) {
            return Ok(Some(version.revision));
        }
    }
    Ok(None)
}
