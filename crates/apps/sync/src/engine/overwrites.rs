//! Finds the planned transfers that would repeat [damage](Damage) on the other side.

use std::collections::HashMap;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::{Engine, Steps};
use crate::batches::batches;
use crate::contents::{Contents, HELD_BYTES};
use crate::damage::{Damage, is_readable};
use crate::error::SyncError;
use crate::holds::attempt;
use crate::local::Local;
use crate::names;
use crate::plan::Action;
use crate::remote::Remote;
use crate::report::Side;
use crate::trees::{Digest, Synced};

/// A search ends after this number of intact files, so that a mass edit costs only a sample.
const SAMPLE_FILES: usize = 32;
/// Number of intact files by which each damaged file extends the search.
const EXTENSION_FILES: usize = 8;
/// Largest scroll that is downloaded only to be examined, in bytes.
pub(super) const EXAMINED_BYTES_MAX: u64 = 1 << 20;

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

impl<L: Local, R: Remote> Engine<L, R> {
    /// The positions of the steps that would replace contents on one side.
    pub(super) fn overwrites(&self, side: Side, steps: &Steps) -> Vec<usize> {
        let overwrites = |(action, path): &(Action, String)| {
            let row = self.state.trees.get(path);
            let has_change = match side {
                Side::Local => row.has_remote_change() && !self.is_own_revert(path),
                Side::Remote => row.has_local_change(),
            };
            matches!(action, Action::Upload | Action::Download)
                && has_change
                && row.local.is_some()
                && row.remote.is_some()
                && self.version_at_risk(path).is_some()
                // A step in the queue has passed the guard already.
                && !self.queued(action, path).is_some_and(|step| self.queue.contains(&step))
        };
        steps.iter().enumerate().filter(|(_, step)| overwrites(step)).map(|(at, _)| at).collect()
    }

    /// Examines the new versions of such steps, and returns the damaged ones by their positions.
    pub(super) async fn find_damage(
        &mut self,
        side: Side,
        steps: &Steps,
        mut positions: Vec<usize>,
    ) -> Result<Vec<(usize, Damage)>, SyncError> {
        let mut found = Vec::new();
        positions.retain(|at| {
            let path = &steps[*at].1;
            let now = (side, attempt(&self.state.trees.get(path)));
            let known =
                self.guard.known_damage.get(path).filter(|(side, seen, _)| (*side, *seen) == now);
            found.extend(known.map(|(.., damage)| (*at, *damage)));
            known.is_none()
        });
        // In this order, the held files are followed by a random sample.
        positions.sort_by_cached_key(|at| {
            let path = &steps[*at].1;
            (!self.is_undecided(path), xxh3_64(path.as_bytes()))
        });
        let (mut files, mut histories) = (Sample(SAMPLE_FILES), Sample(SAMPLE_FILES));
        for chunk in positions.chunks(SAMPLE_FILES) {
            let paths: Vec<_> = chunk.iter().map(|at| steps[*at].1.as_str()).collect();
            let mut scrolls =
                if side == Side::Local { self.read_small(&paths).await? } else { HashMap::new() };
            for (at, path) in chunk.iter().zip(paths) {
                let contents = if side == Side::Local {
                    scrolls.remove(path).map(Contents::from)
                } else {
                    let file = self.local.read(path, self.identity.bytes_max());
                    file.and_then(|(_, pieces)| Contents::read(pieces, HELD_BYTES)).ok()
                };
                // The transfer reports why a file or scroll cannot be read.
                let Some(Contents { digest, held: contents, .. }) = contents else { continue };
                let mut damage = self.damage(side, path, digest, &contents);
                if damage.is_none() && !histories.has_ended() {
                    damage = self.damage_by_history(path, digest, &contents).await?;
                    histories.count(damage.is_some());
                }
                files.count(damage.is_some());
                if let Some(damage) = damage {
                    let seen = attempt(&self.state.trees.get(path));
                    self.guard.known_damage.insert(path.to_owned(), (side, seen, damage));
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

    async fn read_small<'a>(
        &mut self,
        paths: &[&'a str],
    ) -> Result<HashMap<&'a str, Bytes>, SyncError> {
        let scrolls = paths.iter().filter_map(|it| Some((*it, self.state.trees.get(it).remote?)));
        let small: Vec<_> = scrolls.filter(|(_, it)| it.size <= EXAMINED_BYTES_MAX).collect();
        let mut contents = HashMap::new();
        for batch in batches(&small, |(_, scroll)| scroll.size) {
            for ((path, _), scroll) in batch.iter().zip(self.remote.read(batch).await?) {
                contents.extend(scroll.ok().map(|scroll| (*path, scroll.contents)));
            }
        }
        Ok(contents)
    }

    /// The synced version of a path, if its loss counts. A damaged version has counted already.
    fn version_at_risk(&self, path: &str) -> Option<Synced> {
        let synced = self.state.trees.get(path).synced;
        synced.filter(|it| it.size > 0 && !it.is_damaged && !names::is_window_state(path))
    }

    /// Judges the contents that are about to replace the synced version on one side.
    pub(super) fn damage(
        &mut self,
        side: Side,
        path: &str,
        digest: Digest,
        contents: &[u8],
    ) -> Option<Damage> {
        let file = self.state.trees.get(path).local.filter(|_| side == Side::Remote);
        let is_earlier =
            file.is_some_and(|file| file.is_backdated) || self.state.earlier.contains(path, digest);
        self.judge(path, digest, contents, is_earlier)
    }

    /// The history also has versions that this folder has never seen, or has synced with 0.4.0.
    async fn damage_by_history(
        &mut self,
        path: &str,
        digest: Digest,
        contents: &[u8],
    ) -> Result<Option<Damage>, SyncError> {
        let synced = self.state.trees.get(path).synced.unwrap_or_default();
        let wanted = Synced { digest, size: contents.len() as u64, ..Synced::default() };
        let damage = self.judge(path, digest, contents, true);
        if damage.is_none() || synced.revision == 0 || wanted.size > EXAMINED_BYTES_MAX {
            return Ok(None);
        }
        let first = self.find_version(path, &wanted).await?;
        Ok(damage.filter(|_| first.is_some_and(|revision| revision < synced.revision)))
    }

    fn judge(
        &mut self,
        path: &str,
        digest: Digest,
        contents: &[u8],
        is_earlier: bool,
    ) -> Option<Damage> {
        let synced = self.version_at_risk(path).filter(|synced| synced.digest != digest)?;
        // Version 0.4.0 has not stored whether a version is readable.
        let was_readable =
            synced.is_readable || self.local.base(synced.digest).is_some_and(|it| is_readable(&it));
        // After a restore, the synced version is unknown, and may itself be the earlier one.
        Damage::of(contents, was_readable, is_earlier && synced.digest != Digest::default())
    }

    /// Makes the next plan replace the version of one side by that of the other. The new synced
    /// version has no size, so that this repair does not count as damage.
    pub(super) fn overrule(&mut self, side: Side, paths: &[&str]) {
        for path in paths {
            self.state.trees.update(path, |row| {
                let expires = row.synced.is_some_and(|synced| synced.expires);
                let unknown = Synced { expires, ..Synced::default() };
                row.synced = Some(match side {
                    Side::Local => {
                        Synced { digest: row.local.unwrap_or_default().digest, ..unknown }
                    }
                    Side::Remote => Synced { revision: row.remote_revision(), ..unknown },
                });
            });
        }
    }
}
