//! Keeps locks and other short-lived scrolls out of the folder (R17).
//!
//! Version 0.4.0 has made files of them. A deletion, rename or edit of such a file must not reach
//! the scroll, because its holder would lose the lock.

use std::collections::BTreeSet;

use super::reporter::Reporter;
use super::synced_folder::{FileActions, SyncedFolder};
use super::{Steps, lookups};
use crate::error::SyncError;
use crate::local::{Failure, Local};
use crate::names;
use crate::plan::Action;
use crate::remote::Remote;
use crate::trees::Trees;

/// A scroll that expires within this number of seconds is short-lived.
const SHORT_LIFE_S: u64 = 30 * 60;
/// Largest scroll that may be a lock, in bytes.
pub const LOCK_BYTES_MAX: u64 = 256;
/// How `ranch lock` and the client libraries begin to name the holder.
const HOLDERS: [&str; 2] = ["process ", "a web page"];

/// Whether a scroll expires soon, whatever its contents are.
pub fn is_short_lived(ttl_s: Option<u64>) -> bool {
    ttl_s.is_some_and(|seconds| seconds <= SHORT_LIFE_S)
}

/// Whether a scroll is short-lived, or has an expiry and the name or the text of a lock.
pub fn is_lock(path: &str, contents: &[u8], ttl_s: Option<u64>) -> bool {
    let looks_like_one = || {
        !names::file_name(path).contains('.')
            || names::has_extension(path, &["lock"])
            || HOLDERS.iter().any(|holder| contents.starts_with(holder.as_bytes()))
    };
    is_short_lived(ttl_s)
        || (ttl_s.is_some() && contents.len() as u64 <= LOCK_BYTES_MAX && looks_like_one())
}

/// The path of the scroll that a step would write, delete or move.
fn changed_scroll((action, path): &(Action, String)) -> Option<&str> {
    match action {
        Action::Upload | Action::DeleteRemote => Some(path),
        Action::MoveRemote { from, .. } => Some(from),
        _ => None,
    }
}

/// The locks among some scrolls.
pub async fn find_locks(
    trees: &Trees,
    remote: &mut impl Remote,
    paths: &[&str],
) -> Result<BTreeSet<String>, SyncError> {
    let small = lookups::small_scrolls(trees, remote, paths, LOCK_BYTES_MAX).await?;
    let locks = small.into_iter().filter(|(path, it)| is_lock(path, &it.contents, it.ttl_s));
    Ok(locks.map(|(path, _)| path.to_owned()).collect())
}

/// Separates the files of locks from their scrolls, if the steps would change these. Returns
/// whether the steps are outdated.
pub async fn spare(
    folder: &mut SyncedFolder<impl Local>,
    remote: &mut impl Remote,
    reporter: &mut Reporter,
    steps: &Steps,
) -> Result<bool, SyncError> {
    let expires = |path: &&str| folder.row(path).synced.is_some_and(|it| it.expires);
    let paths: Vec<_> = steps.iter().filter_map(changed_scroll).filter(expires).collect();
    let locks = find_locks(&folder.state.trees, remote, &paths).await?;
    for path in &locks {
        if folder.row(path).local.is_none() {
            folder.state.trees.forget(path);
        } else if let Err(problem) = folder.protection.check_change(&folder.state.trees, path, None)
        {
            folder.fail(path, Failure::Problem(problem));
        } else {
            // Under its own name, the file would later be uploaded as a lock that never ends.
            FileActions::new(folder, reporter).set_aside(&[path])?;
        }
    }
    Ok(!locks.is_empty())
}
