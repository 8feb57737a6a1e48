//! Counts the deletions and the [damage](Damage) that a sync has recently repeated. The counts are
//! part of the state, because a mass change can arrive in many parts.

use super::synced_folder::SyncedFolder;
use crate::compat;
use crate::damage::Damage;
use crate::local::Local;
use crate::names;
use crate::report::Side;
use crate::state::{Losses, State};
use crate::trees::{Digest, Synced, Trees};

/// Losses count together until there has been none for this number of seconds.
const PAUSE_S: u64 = 3_600;

/// The deletions that the sync has recently repeated on one side, without and with the damage.
pub fn recent(folder: &mut SyncedFolder<impl Local>, side: Side) -> (usize, usize) {
    let deletions = recent_deletions(folder, side) as usize;
    let synced = folder.state.trees.iter().filter_map(|(_, row)| row.synced);
    (deletions, deletions + synced.filter(|it| it.is_damaged).count())
}

fn of_side(state: &mut State, side: Side) -> &mut Losses {
    let head = &mut state.head;
    if side == Side::Local { &mut head.lost_files } else { &mut head.lost_scrolls }
}

fn recent_deletions(folder: &mut SyncedFolder<impl Local>, side: Side) -> u64 {
    let Losses { count, last_s } = *of_side(&mut folder.state, side);
    if folder.local().now().as_secs().abs_diff(last_s) < PAUSE_S { count } else { 0 }
}

pub fn count_deletion(folder: &mut SyncedFolder<impl Local>, side: Side) {
    let (count, last_s) = (recent_deletions(folder, side) + 1, folder.local().now().as_secs());
    *of_side(&mut folder.state, side) = Losses { count, last_s };
}

/// Files that come and go, such as the drafts of an agent, are no mass deletion.
pub fn count_creation(folder: &mut SyncedFolder<impl Local>, side: Side) {
    let losses = of_side(&mut folder.state, side);
    losses.count = losses.count.saturating_sub(1);
}

/// Returns whether contents that replace the synced version on one side are damaged.
pub fn count_damage(
    folder: &mut SyncedFolder<impl Local>,
    side: Side,
    path: &str,
    digest: Digest,
    contents: &[u8],
) -> bool {
    let is_wanted = side == Side::Local && folder.row(path).is_own_revert();
    let is_damaged = !is_wanted && damage(folder, side, path, digest, contents).is_some();
    if is_damaged {
        folder.state.head.last_damage_s = Some(folder.local().now().as_secs());
    }
    is_damaged
}

/// Forgets the damage after a pause.
pub fn expire_damage(folder: &mut SyncedFolder<impl Local>) {
    let now_s = folder.local().now().as_secs();
    if folder.state.head.last_damage_s.is_some_and(|last_s| now_s.abs_diff(last_s) >= PAUSE_S) {
        forget_damage(&mut folder.state);
    }
}

pub fn forget_all(state: &mut State) {
    (state.head.lost_files, state.head.lost_scrolls) = Default::default();
    forget_damage(state);
}

fn forget_damage(state: &mut State) {
    if state.head.last_damage_s.take().is_some() {
        state.trees.update_all(|_, row| {
            row.synced = row.synced.map(|synced| Synced { is_damaged: false, ..synced });
        });
    }
}

/// The synced version of a path, if its loss counts. A damaged version has counted already.
pub fn version_at_risk(trees: &Trees, path: &str) -> Option<Synced> {
    let synced = trees.get(path).synced;
    synced.filter(|it| it.size > 0 && !it.is_damaged && !names::is_window_state(path))
}

/// Judges the contents that are about to replace the synced version on one side.
pub fn damage(
    folder: &mut SyncedFolder<impl Local>,
    side: Side,
    path: &str,
    digest: Digest,
    contents: &[u8],
) -> Option<Damage> {
    let file = folder.row(path).local.filter(|_| side == Side::Remote);
    let is_earlier =
        file.is_some_and(|file| file.is_backdated) || folder.state.earlier.contains(path, digest);
    judge(folder, path, digest, contents, is_earlier)
}

pub fn judge(
    folder: &mut SyncedFolder<impl Local>,
    path: &str,
    digest: Digest,
    contents: &[u8],
    is_earlier: bool,
) -> Option<Damage> {
    let synced =
        version_at_risk(&folder.state.trees, path).filter(|synced| synced.digest != digest)?;
    let was_readable = compat::was_readable(&synced, |digest| folder.base(digest));
    // After a restore, the synced version is unknown, and may itself be the earlier one.
    Damage::of(contents, was_readable, is_earlier && synced.digest != Digest::default())
}
