//! Opens the folders that earlier releases have synced.
//!
//! A release drops the stored fields that it does not know, and a folder may return to it at any
//! time. So a missing value, not a version number, shows what must be made up for.

use std::collections::BTreeMap;

use crate::damage::is_readable;
use crate::local::Local;
use crate::names;
use crate::privacy::{Facts, Privacy, Reason};
use crate::state::{Head, State};
use crate::trees::{Digest, Synced, Trees};

/// Whether all git-ignored files are left out. A folder that began with release 0.5.0 or earlier
/// keeps syncing those that are not private.
pub fn follows_gitignore(head: &mut Head) -> bool {
    head.follows_gitignore |= head.location.is_none();
    head.follows_gitignore
}

/// Lets the files that an earlier release was syncing continue, so that an upgrade stops none.
pub fn exempt_synced_files(state: &mut State, privacy: &mut Privacy, local: &impl Local) {
    let State { head, trees, .. } = state;
    let knew_rules = std::mem::replace(&mut head.knows_exemptions, true);
    if std::mem::replace(&mut head.knows_git_config, true) && knew_rules {
        return;
    }
    // The state does not have a file's mode.
    let facts = Facts { is_synced: true, is_owner_only: true, ..Facts::default() };
    trees.update_all(|path, row| {
        if row.local.is_some() && row.synced.is_some_and(|it| !it.is_suspended) {
            privacy.git.load(local, path);
            row.is_exempt |= match privacy.decide(path, facts).map(|verdict| verdict.reason) {
                // Release 0.7.0 missed only rules of `core.excludesFile`.
                Some(Reason::OuterRule(_)) => true,
                // Earlier releases, too, stop a hidden file.
                Some(Reason::Gitignore(_)) => !knew_rules && !names::is_hidden(path),
                _ => false,
            };
        }
    });
}

/// An empty head that still says which folder it belongs to, and which releases have synced that.
pub fn reset(head: &Head) -> Head {
    let Head { follows_gitignore, knows_exemptions, knows_git_config, home, .. } = *head;
    Head { follows_gitignore, knows_exemptions, knows_git_config, home, ..Head::default() }
}

/// The folders with files whose ids the state lacks. Releases up to 0.8.0 store none.
pub fn folders_without_ids<'a>(
    trees: &'a Trees,
    ids: &BTreeMap<String, u64>,
) -> impl Iterator<Item = &'a str> {
    let files = trees.iter().filter(|(_, row)| row.local.is_some());
    files.flat_map(|(path, _)| names::folders_of(path)).filter(|it| !ids.contains_key(*it))
}

/// [`Synced::is_readable`], which release 0.4.0 does not store. `base` reads the merge base.
pub fn was_readable(synced: &Synced, base: impl FnOnce(Digest) -> Option<Vec<u8>>) -> bool {
    synced.is_readable || base(synced.digest).is_some_and(|it| is_readable(&it))
}

/// Whether a file descends from a scroll that was uploaded after a restore without a claim, as
/// release 0.4.0 does.
pub fn descends_from_unclaimed(state: &State, path: &str, scroll: Digest) -> bool {
    let synced = state.trees.get(path).synced.unwrap_or_default();
    scroll == synced.digest || state.earlier.contains(path, scroll)
}
