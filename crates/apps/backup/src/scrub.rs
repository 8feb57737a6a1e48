//! Scrubbing: stored chunks are read again, so that damage is found while the ranch still has the
//! data.
//!
//! Each run of `ranch backup` reads a part of all chunks before it takes the backup. The index
//! records when each chunk was last read. A chunk is read again
//!
//! - if its object has changed since then;
//! - at the latest after 30 days, and also after N runs if `--keep N` is the only retention rule;
//! - if another chunk was found damaged: a disk that lost one file may have lost more.
//!
//! A damaged chunk no longer counts as stored, so the backup fetches it again if the ranch still
//! has the data.
//!
//! Manifests take turns, so that each is also read within 30 days.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use serde::Serialize;

use crate::error::BackupError;
use crate::index::{Contents, Index, IndexedChunk, LastCheck, unless_damaged};
use crate::manifest::ChunkRef;
use crate::repository::{CONCURRENT_OBJECTS, ChunkListing, ListedChunk, Repository, StoredBackup};
use crate::transfer_rate::TransferRate;

/// Maximum seconds between two reads of a chunk.
const AGE_MAX_S: u64 = 30 * 24 * 3600;
/// Interval at which a run saves its progress.
const SAVE_INTERVAL: Duration = Duration::from_mins(5);
/// If the checks took longer than this, their results are saved before the backup begins, in case
/// it fails.
const WORTH_SAVING: Duration = Duration::from_secs(3);

/// Reads chunks for one run of `ranch backup`.
pub struct Scrubber<'a> {
    repository: &'a Repository,
    listing: &'a ChunkListing,
    limiter: &'a TransferRate,
    /// Number of runs within which every chunk is read, if there is a limit.
    runs: Option<u64>,
    now_s: u64,
}

/// Returns the chunks that the next run must read because of their age. To spread the work evenly
/// over all runs, it adds further chunks, beginning with those that were read longest ago.
fn due(index: &Contents, runs: Option<u64>, now_s: u64) -> HashSet<&str> {
    // Assumes that the next run follows after the same interval.
    let interval_s = now_s.saturating_sub(index.at_s);
    let is_overdue = |check: LastCheck| {
        check.damaged
            || runs.is_some_and(|runs| index.run + 1 - check.run >= runs)
            || check.at_s > now_s
            || now_s - check.at_s + interval_s >= AGE_MAX_S
    };
    let (due, mut others): (Vec<_>, Vec<_>) =
        index.chunks.iter().partition(|(_, chunk)| chunk.last_check.is_none_or(is_overdue));
    others.sort_unstable_by_key(|&(digest, chunk)| (chunk.last_check.map(|last| last.run), digest));
    let all: u64 = index.chunks.values().map(|chunk| chunk.bytes).sum();
    let by_age = (u128::from(all) * u128::from(interval_s) / u128::from(AGE_MAX_S)) as u64;
    let share = by_age.max(runs.map_or(0, |runs| all.div_ceil(runs))).max(1);
    let mut bytes: u64 = due.iter().map(|(_, chunk)| chunk.bytes).sum();
    let others = others.into_iter().take_while(|(_, chunk)| {
        bytes += chunk.bytes;
        bytes - chunk.bytes < share
    });
    due.into_iter().chain(others).map(|(digest, _)| digest.as_str()).collect()
}

/// Digests of intact chunks, which need not be fetched.
pub fn intact(index: &Index) -> HashSet<String> {
    let intact = index.contents.chunks.iter().filter(|(_, chunk)| !chunk.is_damaged());
    intact.map(|(digest, _)| digest.clone()).collect()
}

fn reference((digest, chunk): (&String, &IndexedChunk)) -> ChunkRef {
    ChunkRef { digest: digest.clone(), bytes: chunk.bytes }
}

impl<'a> Scrubber<'a> {
    pub fn new(
        repository: &'a Repository,
        listing: &'a ChunkListing,
        limiter: &'a TransferRate,
        runs: Option<u32>,
    ) -> Self {
        let now_s = ranch_platform::host::unix_time().as_secs();
        Self { repository, listing, limiter, runs: runs.map(u64::from), now_s }
    }

    /// Reads the chunks that are due, and then all other chunks if one of them is newly damaged.
    pub async fn read_part(&self, index: &mut Index) -> Result<(), BackupError> {
        let started = Instant::now();
        let due = due(&index.contents, self.runs, self.now_s);
        let now = index.contents.chunks.iter().filter(|(digest, chunk)| {
            let stamp = chunk.last_check.map(|check| check.stamp);
            due.contains(digest.as_str()) || stamp != Some(self.listed(digest).stamp)
        });
        let now = now.map(reference).collect();
        let run = index.contents.run + 1;
        (index.contents.run, index.contents.at_s) = (run, self.now_s);
        let bar = self.repository.console.progress(0, "check");
        let is_new = self.read(index, now, &bar).await?;
        if is_new {
            let chunks = index.contents.chunks.iter();
            let later =
                chunks.filter(|(_, chunk)| chunk.last_check.is_none_or(|last| last.run < run));
            let later = later.map(reference).collect();
            self.read(index, later, &bar).await?;
        }
        bar.finish_and_clear();
        if is_new || started.elapsed() > WORTH_SAVING {
            index.save(self.repository).await?;
        }
        Ok(())
    }

    /// Reads this run's share of the manifests, because the index would hide their damage. The
    /// previous run was at `previous_s`, or there was none if that is 0.
    pub async fn read_manifests(
        &self,
        index: &mut Index,
        previous_s: u64,
    ) -> Result<(), BackupError> {
        let interval_s = if previous_s == 0 { 0 } else { self.now_s.saturating_sub(previous_s) };
        let runs = (AGE_MAX_S / interval_s.max(1)).max(1);
        let unread = index.unread_backups();
        for name in &unread[..unread.len().div_ceil(runs as usize)] {
            index.read_again(self.repository, name).await?;
        }
        Ok(())
    }

    /// Records the chunks that a new backup has stored, given by their `stamps`. Reads damaged
    /// chunks again, because the backup may have replaced them. If every chunk must be read in each
    /// run, also reads the new chunks.
    pub async fn add(
        &self,
        index: &mut Index,
        stamps: &HashMap<String, u64>,
    ) -> Result<(), BackupError> {
        let mut again = Vec::new();
        for (digest, &stamp) in stamps {
            let Some(chunk) = index.contents.chunks.get_mut(digest) else { continue };
            if chunk.is_damaged() || self.runs == Some(1) {
                again.push(ChunkRef { digest: digest.clone(), bytes: chunk.bytes });
            }
            let (run, damaged) = (index.contents.run - 1, chunk.is_damaged());
            chunk.last_check = Some(LastCheck { run, at_s: self.now_s, stamp, damaged });
        }
        self.read(index, again, &ProgressBar::hidden()).await.map(drop)
    }

    fn listed(&self, digest: &str) -> ListedChunk {
        self.listing.entries.get(&self.repository.name_of(digest)).copied().unwrap_or_default()
    }

    /// Reads chunks. Returns whether it has found new damage.
    async fn read(
        &self,
        index: &mut Index,
        chunks: Vec<ChunkRef>,
        bar: &ProgressBar,
    ) -> Result<bool, BackupError> {
        bar.inc_length(chunks.iter().map(|chunk| chunk.bytes).sum());
        let reading = stream::iter(chunks).map(|chunk| async move {
            self.limiter.wait(chunk.bytes).await;
            let listed = self.listed(&chunk.digest);
            let read = unless_damaged(self.repository.check(&chunk, listed.has_copy).await)?;
            Ok::<_, BackupError>((chunk, listed.stamp, read.is_none()))
        });
        let mut reading = reading.buffer_unordered(CONCURRENT_OBJECTS);
        let (mut is_new, mut saved) = (false, Instant::now());
        while let Some((chunk, stamp, damaged)) = reading.try_next().await? {
            bar.inc(chunk.bytes);
            let check = LastCheck { run: index.contents.run, at_s: self.now_s, stamp, damaged };
            if let Some(indexed) = index.contents.chunks.get_mut(&chunk.digest) {
                is_new |= damaged && !indexed.is_damaged();
                indexed.last_check = Some(check);
            }
            // Save the progress, so that the next run need not start over after an interruption.
            if saved.elapsed() >= SAVE_INTERVAL {
                index.save(self.repository).await?;
                saved = Instant::now();
            }
        }
        Ok(is_new)
    }
}

/// Data that is damaged in backups and no longer in the ranch.
#[derive(Debug, PartialEq, Serialize)]
pub struct Loss {
    /// Path or URL of the damaged chunk.
    pub chunk: PathBuf,
    /// The tenant; absent for the records, which all tenants need.
    pub tenant: Option<String>,
    /// Backups that need the chunk.
    pub backups: Vec<String>,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tenant = self.tenant.as_ref().map(|tenant| format!("tenant {tenant}"));
        write!(
            f,
            "{} is damaged and the ranch no longer has its data: {} cannot be restored from {}",
            self.chunk.display(),
            tenant.as_deref().unwrap_or("no tenant"),
            self.backups.join(", ")
        )
    }
}

/// Finds the tenants and backups that need damaged chunks.
pub async fn losses(repository: &Repository, index: &Index) -> Result<Vec<Loss>, BackupError> {
    let (damaged, affected) = (index.damaged_chunks(), index.damaged_backups());
    let mut losses: BTreeMap<(PathBuf, Option<String>), Vec<String>> = BTreeMap::new();
    for entry in index.catalog().into_iter().filter(|entry| affected.contains(&entry.name)) {
        // Skip unreadable manifests here; `ranch verify` reports them.
        let stored = unless_damaged(repository.read(&entry.name).await)?;
        let Some(StoredBackup { name, manifest, .. }) = stored else { continue };
        let of_tenants = manifest.tenants.iter().flat_map(|tenant| {
            tenant.chunks.iter().map(|chunk| (chunk, Some(tenant.id().to_owned())))
        });
        for (chunk, tenant) in
            of_tenants.chain(manifest.records_pieces().map(|chunk| (chunk, None)))
        {
            if damaged.contains(&chunk.digest) {
                let backups =
                    losses.entry((repository.path_of(&chunk.digest), tenant)).or_default();
                if backups.last() != Some(&name) {
                    backups.push(name.clone());
                }
            }
        }
    }
    let loss = |((chunk, tenant), backups)| Loss { chunk, tenant, backups };
    Ok(losses.into_iter().map(loss).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_S: u64 = 24 * 3600;

    /// Simulates daily runs. Returns the maximum number of runs between two reads of a chunk, and
    /// the maximum percentage of all bytes that one run reads.
    fn longest_wait(runs: u64, keep: Option<u64>, chunks: u64) -> (u64, u64) {
        let mut index = Contents::default();
        index.at_s = DAY_S;
        for number in 0..chunks {
            let chunk = index.chunks.entry(format!("{number:04}")).or_default();
            chunk.bytes = 1_000 + number;
            chunk.last_check = Some(LastCheck { at_s: DAY_S, ..LastCheck::default() });
        }
        let all: u64 = index.chunks.values().map(|chunk| chunk.bytes).sum();
        let (mut longest, mut most) = (0, 0);
        for run in 1..=runs {
            let now_s = (run + 1) * DAY_S;
            let due: Vec<_> = due(&index, keep, now_s).into_iter().map(str::to_owned).collect();
            let bytes: u64 = due.iter().map(|digest| index.chunks[digest].bytes).sum();
            assert!(bytes > 0, "every run reads something");
            most = most.max(bytes * 100 / all);
            for digest in due {
                let check = LastCheck { run, at_s: now_s, ..LastCheck::default() };
                let before = index.chunks.get_mut(&digest).unwrap().last_check.replace(check);
                longest = longest.max(run - before.unwrap().run);
            }
            (index.run, index.at_s) = (run, now_s);
        }
        let checks = index.chunks.values().filter_map(|chunk| chunk.last_check);
        let waiting = checks.map(|check| runs - check.run).max().unwrap();
        (longest.max(waiting), most)
    }

    #[test]
    fn every_chunk_is_read_in_time_and_the_work_is_spread() {
        for (keep, runs_max, percent_max) in
            [(Some(1), 1, 100), (Some(7), 7, 16), (Some(90), 30, 8), (None, 30, 8)]
        {
            let (longest, most) = longest_wait(200, keep, 500);
            assert!(longest <= runs_max, "{keep:?}: {longest} runs");
            assert!(most <= percent_max, "{keep:?}: {most} % in one run");
        }
    }

    #[test]
    fn unknown_and_damaged_chunks_are_due_at_once() {
        let check = LastCheck { run: 5, at_s: 1_000, stamp: 0, damaged: false };
        let mut index = Contents::default();
        (index.run, index.at_s) = (5, 1_000);
        for (digest, last_check) in [
            ("damaged", Some(LastCheck { damaged: true, ..check })),
            ("future", Some(LastCheck { at_s: 3_000, ..check })),
            ("old", Some(LastCheck { run: 4, ..check })),
            ("recent", Some(check)),
            ("unknown", None),
        ] {
            let chunk = index.chunks.entry(digest.to_owned()).or_default();
            (chunk.bytes, chunk.last_check) = (10, last_check);
        }
        assert_eq!(due(&index, Some(10), 2_000), ["damaged", "future", "unknown"].into());
    }
}
