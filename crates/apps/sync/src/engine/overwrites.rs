//! Finds the planned transfers that would repeat [damage](Damage) on the other side.

use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_64;

use super::background::{Transfers, queued};
use super::synced_folder::SyncedFolder;
use super::tenant::Tenant;
use super::{Steps, lookups, losses};
use crate::contents::Contents;
use crate::damage::Damage;
use crate::error::SyncError;
use crate::holds::{Attempt, attempt};
use crate::local::Local;
use crate::plan::Action;
use crate::remote::Remote;
use crate::report::Side;
use crate::trees::{Digest, Synced, Trees};

/// A search ends after this number of intact files, so that a mass edit costs only a sample.
const SAMPLE_FILES: usize = 32;
/// Number of intact files by which each damaged file extends the search.
const EXTENSION_FILES: usize = 8;
/// Largest scroll that is downloaded only to be examined, in bytes.
pub const EXAMINED_BYTES_MAX: u64 = 1 << 20;

/// The number of intact files after which a search ends.
struct Sample(usize);

impl Sample {
    fn count(&mut self, is_damaged: bool) {
        self.0 = if is_damaged { self.0 + EXTENSION_FILES } else { self.0.saturating_sub(1) };
    }

    fn has_ended(&self) -> bool {
        self.0 == 0
    }
}

/// The positions of the steps that would replace contents on one side.
pub fn find<R: Remote>(
    trees: &Trees,
    tenant: &Tenant<R>,
    transfers: &Transfers,
    side: Side,
    steps: &Steps,
) -> Vec<usize> {
    let overwrites = |(action, path): &(Action, String)| {
        let row = trees.get(path);
        let has_change = match side {
            Side::Local => row.has_remote_change() && !row.is_own_revert(),
            Side::Remote => row.has_local_change(),
        };
        matches!(action, Action::Upload | Action::Download)
            && has_change
            && row.local.is_some()
            && row.remote.is_some()
            && losses::version_at_risk(trees, path).is_some()
            // A step in the queue has passed the guard already.
            && !queued(tenant, trees, action, path).is_some_and(|step| transfers.contains(&step))
    };
    steps.iter().enumerate().filter(|(_, step)| overwrites(step)).map(|(at, _)| at).collect()
}

/// Remembers the damage that it has found, so that held files are not examined in every round.
#[derive(Default)]
pub struct DamageSearch(HashMap<String, (Side, Attempt, Damage)>);

impl DamageSearch {
    /// Examines the new versions of such steps, and returns the damaged ones by their positions.
    pub async fn examine(
        &mut self,
        folder: &mut SyncedFolder<impl Local>,
        remote: &mut impl Remote,
        side: Side,
        steps: &Steps,
        positions: &[usize],
    ) -> Result<Vec<(usize, Damage)>, SyncError> {
        let (mut positions, mut found) = (positions.to_vec(), Vec::new());
        positions.retain(|at| {
            let path = &steps[*at].1;
            let now = (side, attempt(&folder.row(path)));
            let known = self.0.get(path).filter(|(side, seen, _)| (*side, *seen) == now);
            found.extend(known.map(|(.., damage)| (*at, *damage)));
            known.is_none()
        });
        // In this order, the held files are followed by a random sample.
        positions.sort_by_cached_key(|at| {
            let path = &steps[*at].1;
            (!folder.row(path).is_undecided(), xxh3_64(path.as_bytes()))
        });
        let (mut files, mut histories) = (Sample(SAMPLE_FILES), Sample(SAMPLE_FILES));
        for chunk in positions.chunks(SAMPLE_FILES) {
            let paths: Vec<_> = chunk.iter().map(|at| steps[*at].1.as_str()).collect();
            let wanted = if side == Side::Local { &paths[..] } else { &[] };
            let mut scrolls =
                lookups::small_scrolls(&folder.state.trees, remote, wanted, EXAMINED_BYTES_MAX)
                    .await?;
            for (at, path) in chunk.iter().zip(paths) {
                let contents = if side == Side::Local {
                    scrolls.remove(path).map(|scroll| Contents::from(scroll.contents))
                } else {
                    folder.peek(path).ok().map(|(_, contents)| contents)
                };
                // The transfer reports why a file or scroll cannot be read.
                let Some(Contents { digest, held: contents, .. }) = contents else { continue };
                let mut damage = losses::damage(folder, side, path, digest, &contents);
                if damage.is_none() && !histories.has_ended() {
                    damage = damage_by_history(folder, remote, path, digest, &contents).await?;
                    histories.count(damage.is_some());
                }
                files.count(damage.is_some());
                if let Some(damage) = damage {
                    let seen = attempt(&folder.row(path));
                    self.0.insert(path.to_owned(), (side, seen, damage));
                    found.push((*at, damage));
                }
            }
            if files.has_ended() {
                break;
            }
        }
        found.sort_unstable_by_key(|(at, _)| *at);
        Ok(found)
    }
}

/// The history also has versions that this folder has never seen, or has synced with 0.4.0.
async fn damage_by_history(
    folder: &mut SyncedFolder<impl Local>,
    remote: &mut impl Remote,
    path: &str,
    digest: Digest,
    contents: &[u8],
) -> Result<Option<Damage>, SyncError> {
    let synced = folder.row(path).synced.unwrap_or_default();
    let wanted = Synced { digest, size: contents.len() as u64, ..Synced::default() };
    let damage = losses::judge(folder, path, digest, contents, true);
    if damage.is_none() || synced.revision == 0 || wanted.size > EXAMINED_BYTES_MAX {
        return Ok(None);
    }
    let first = lookups::find_version(remote, path, &wanted).await?;
    Ok(damage.filter(|_| first.is_some_and(|revision| revision < synced.revision)))
}
