//! Keeps locks and other short-lived scrolls out of the folder (R17).
//!
//! Version 0.4.0 has made files of them. A deletion, rename or edit of such a file must not reach
//! the scroll, because its holder would lose the lock.

use std::collections::BTreeSet;

use super::{Engine, Steps};
use crate::batches::batches;
use crate::error::SyncError;
use crate::local::{Failure, Local};
use crate::names;
use crate::plan::Action;
use crate::remote::Remote;

/// A scroll that expires within this number of seconds is short-lived.
const SHORT_LIFE_S: u64 = 30 * 60;
/// Largest scroll that may be a lock, in bytes.
pub(super) const LOCK_BYTES_MAX: u64 = 256;
/// How `ranch lock` and the client libraries begin to name the holder.
const HOLDERS: [&str; 2] = ["process ", "a web page"];

/// Whether a scroll expires soon, whatever its contents are.
pub(super) fn is_short_lived(ttl_s: Option<u64>) -> bool {
    ttl_s.is_some_and(|seconds| seconds <= SHORT_LIFE_S)
}

/// Whether a scroll is short-lived, or has an expiry and the name or the text of a lock.
pub(super) fn is_lock(path: &str, contents: &[u8], ttl_s: Option<u64>) -> bool {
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

impl<L: Local, R: Remote> Engine<L, R> {
    /// The locks among some scrolls.
    pub(super) async fn find_locks(
        &mut self,
        paths: &[&str],
    ) -> Result<BTreeSet<String>, SyncError> {
        let scrolls = paths.iter().filter_map(|it| Some((*it, self.state.trees.get(it).remote?)));
        let small: Vec<_> = scrolls.filter(|(_, scroll)| scroll.size <= LOCK_BYTES_MAX).collect();
        let mut locks = BTreeSet::new();
        for batch in batches(&small, |(_, scroll)| scroll.size) {
            for ((path, _), scroll) in batch.iter().zip(self.remote.read(batch).await?) {
                if scroll.is_ok_and(|scroll| is_lock(path, &scroll.contents, scroll.ttl_s)) {
                    locks.insert((*path).to_owned());
                }
            }
        }
        Ok(locks)
    }

    /// Separates the files of locks from their scrolls, if the steps would change these. Returns
    /// whether the steps are outdated.
    pub(super) async fn spare_locks(&mut self, steps: &Steps) -> Result<bool, SyncError> {
        let expires = |path: &&str| self.state.trees.get(path).synced.is_some_and(|it| it.expires);
        let paths: Vec<_> = steps.iter().filter_map(changed_scroll).filter(expires).collect();
        let locks = self.find_locks(&paths).await?;
        for path in &locks {
            if self.state.trees.get(path).local.is_none() {
                self.forget(path);
            } else if let Err(problem) = self.protection.check_change(&self.state.trees, path, None)
            {
                self.fail(path, Failure::Problem(problem));
            } else {
                // Under its own name, the file would later be uploaded as a lock that never ends.
                self.set_aside(&[path])?;
            }
        }
        Ok(!locks.is_empty())
    }
}
