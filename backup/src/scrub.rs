//! Scrubbing: stored chunks are read again, so that damage is found while the ranch still has the
//! data.
//!
//! Each run of `ranch backup` reads a part of all chunks before it takes the backup. The file
//! `checked` records when each chunk was last read. A chunk is read again
//!
//! - if its file has changed since then;
//! - at the latest after as many runs as backups are kept, and after 30 days;
//! - if another chunk was found damaged: a disk that lost one file may have lost more.
//!
//! A damaged chunk no longer counts as stored, so the backup fetches it again if the ranch still
//! has the data.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::console::Console;
use crate::dir::{BackupDir, StoredBackup};
use crate::error::BackupError;
use crate::manifest::{ChunkRef, Manifest};
use crate::rate_limiter::RateLimiter;

/// Maximum seconds between two reads of a chunk.
const AGE_MAX_S: u64 = 30 * 24 * 3600;
/// Interval at which a run saves its progress.
const SAVE_EVERY: Duration = Duration::from_mins(5);

/// Contents of the file `checked`.
#[derive(Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct CheckedChunks {
    /// Number of the last run, from 1.
    run: u64,
    /// When it checked chunks, in seconds since the Unix epoch.
    at_s: u64,
    /// By digest.
    chunks: BTreeMap<String, LastCheck>,
}

/// Result of the last read of a chunk.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
struct LastCheck {
    /// The run that last read it.
    run: u64,
    /// Time of that read, in seconds since the Unix epoch.
    at_s: u64,
    /// Modification time of its file at that time, in nanoseconds since the Unix epoch.
    modified_ns: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    damaged: bool,
}

/// Reads chunks for one run of `ranch backup`.
pub struct Scrubber {
    dir: Arc<BackupDir>,
    log: CheckedChunks,
    /// Number of backups to keep, if there is a limit.
    keep: Option<u64>,
    now_s: u64,
    /// Chunks of all readable backups, with their lengths.
    stored: HashMap<String, u64>,
}

impl CheckedChunks {
    /// Returns the chunks that the next run must read because of their age. It adds others, those
    /// read longest ago first, to spread the work evenly over all runs.
    fn due(&self, stored: &HashMap<String, u64>, keep: Option<u64>, now_s: u64) -> HashSet<String> {
        let run = self.run + 1;
        // Assumes that the next run follows after the same interval.
        let interval_s = now_s.saturating_sub(self.at_s);
        let is_overdue = |digest: &String| {
            self.chunks.get(digest).is_none_or(|entry| {
                entry.damaged
                    || keep.is_some_and(|keep| run - entry.run >= keep)
                    || entry.at_s > now_s
                    || now_s - entry.at_s + interval_s >= AGE_MAX_S
            })
        };
        let (mut due, mut others): (HashSet<&String>, Vec<&String>) = (HashSet::new(), Vec::new());
        for digest in stored.keys() {
            if is_overdue(digest) {
                due.insert(digest);
            } else {
                others.push(digest);
            }
        }
        others.sort_unstable_by_key(|digest| {
            (self.chunks.get(*digest).map_or(0, |entry| entry.run), *digest)
        });
        let all: u64 = stored.values().sum();
        let by_age = (u128::from(all) * u128::from(interval_s) / u128::from(AGE_MAX_S)) as u64;
        let share = by_age.max(keep.map_or(0, |keep| all.div_ceil(keep))).max(1);
        let mut bytes: u64 = due.iter().map(|digest| stored[*digest]).sum();
        for digest in others {
            if bytes >= share {
                break;
            }
            bytes += stored[digest];
            due.insert(digest);
        }
        due.into_iter().cloned().collect()
    }
}

impl Scrubber {
    /// Loads the results of earlier runs. `keep` is the number of backups to keep.
    pub fn open(dir: &Arc<BackupDir>, keep: Option<u32>) -> Result<Self, BackupError> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now_s = now.map_or(0, |now| now.as_secs());
        let stored = dir.known()?;
        // Without this file, all chunks are read again.
        let mut log = dir.read_checked().unwrap_or_default();
        log.chunks.retain(|digest, _| stored.contains_key(digest));
        Ok(Self { dir: Arc::clone(dir), log, keep: keep.map(u64::from), now_s, stored })
    }

    /// Reads the chunks that are due, and then all others if it finds new damage.
    pub async fn read_part(
        &mut self,
        limiter: &RateLimiter,
        console: Console,
    ) -> Result<(), BackupError> {
        let due = self.log.due(&self.stored, self.keep, self.now_s);
        (self.log.run, self.log.at_s) = (self.log.run + 1, self.now_s);
        let stored = self.stored.iter().map(|(digest, bytes)| (digest.clone(), *bytes));
        let (now, later): (Vec<_>, Vec<_>) =
            stored.partition(|(digest, _)| due.contains(digest) || self.has_changed(digest));
        let bar = console.progress(now.iter().map(|(_, bytes)| bytes).sum(), "check");
        let (mut is_new, mut saved) = (false, Instant::now());
        for (digest, bytes) in now {
            is_new |= self.read(ChunkRef { digest, bytes }, limiter).await?;
            bar.inc(bytes);
            // An interrupted run need not start from the beginning.
            if saved.elapsed() >= SAVE_EVERY {
                self.dir.write_checked(&self.log)?;
                saved = Instant::now();
            }
        }
        if is_new {
            bar.inc_length(later.iter().map(|(_, bytes)| bytes).sum());
            for (digest, bytes) in later {
                self.read(ChunkRef { digest, bytes }, limiter).await?;
                bar.inc(bytes);
            }
        }
        bar.finish_and_clear();
        // Saved now, because the results are valid even if the backup fails.
        self.dir.write_checked(&self.log)
    }

    /// Digests of intact chunks, which need not be fetched.
    pub fn intact(&self) -> HashSet<String> {
        let is_intact = |digest: &&String| !self.log.chunks.get(*digest).is_some_and(|c| c.damaged);
        self.stored.keys().filter(is_intact).cloned().collect()
    }

    /// Digests of damaged chunks.
    pub fn damaged(&self) -> HashSet<String> {
        let damaged = self.log.chunks.iter().filter(|(_, entry)| entry.damaged);
        damaged.map(|(digest, _)| digest.clone()).collect()
    }

    /// Adds the chunks of a new backup. It reads damaged ones again, because the backup may have
    /// replaced them. New chunks are read within as many runs as backups are kept, which may be
    /// this run.
    pub async fn add(
        &mut self,
        manifest: &Manifest,
        limiter: &RateLimiter,
    ) -> Result<(), BackupError> {
        let before = self.log.run - 1;
        for ChunkRef { digest, bytes } in manifest.chunks() {
            self.stored.insert(digest.clone(), *bytes);
            let modified_ns = self.dir.modified_ns(digest).unwrap_or(0);
            let entry = LastCheck { run: before, at_s: self.now_s, modified_ns, damaged: false };
            self.log.chunks.entry(digest.clone()).or_insert(entry);
        }
        let is_due =
            |entry: &LastCheck| entry.damaged || self.keep == Some(1) && entry.run == before;
        let due = self.log.chunks.iter().filter(|(_, entry)| is_due(entry));
        let due: Vec<String> = due.map(|(digest, _)| digest.clone()).collect();
        for digest in due {
            if let Some(&bytes) = self.stored.get(&digest) {
                self.read(ChunkRef { digest, bytes }, limiter).await?;
            }
        }
        self.dir.write_checked(&self.log)
    }

    fn has_changed(&self, digest: &str) -> bool {
        let known = self.log.chunks.get(digest).map(|entry| entry.modified_ns);
        known != self.dir.modified_ns(digest)
    }

    /// Reads a chunk on a blocking thread. Returns whether it is damaged and was not known to be.
    async fn read(&mut self, chunk: ChunkRef, limiter: &RateLimiter) -> Result<bool, BackupError> {
        limiter.wait(chunk.bytes).await;
        let (dir, digest) = (Arc::clone(&self.dir), chunk.digest.clone());
        let reading = tokio::task::spawn_blocking(move || dir.check(&chunk));
        let read =
            reading.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()));
        let damaged = match read {
            Ok(()) => false,
            Err(error) if error.is_damage() => true,
            Err(error) => return Err(error),
        };
        let modified_ns = self.dir.modified_ns(&digest).unwrap_or(0);
        let entry = LastCheck { run: self.log.run, at_s: self.now_s, modified_ns, damaged };
        let before = self.log.chunks.insert(digest, entry);
        Ok(damaged && !before.is_some_and(|entry| entry.damaged))
    }
}

/// Data that is damaged in backups and no longer in the ranch.
#[derive(Debug, PartialEq, Serialize)]
pub struct Loss {
    /// File of the damaged chunk.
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
pub fn losses(dir: &BackupDir, damaged: &HashSet<String>) -> Result<Vec<Loss>, BackupError> {
    let mut losses: BTreeMap<(PathBuf, Option<String>), Vec<String>> = BTreeMap::new();
    for name in dir.names()? {
        // `ranch verify` reports unreadable manifests.
        let Ok(StoredBackup { manifest, .. }) = dir.read(&name) else { continue };
        let of_tenants = manifest.tenants.iter().flat_map(|tenant| {
            tenant.chunks.iter().map(|chunk| (chunk, Some(tenant.tenant_id.clone())))
        });
        for (chunk, tenant) in of_tenants.chain([(&manifest.records, None)]) {
            if damaged.contains(&chunk.digest) {
                let backups = losses.entry((dir.path_of(&chunk.digest), tenant)).or_default();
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
        let stored: HashMap<String, u64> =
            (0..chunks).map(|chunk| (format!("{chunk:04}"), 1_000 + chunk)).collect();
        let all: u64 = stored.values().sum();
        let mut log = CheckedChunks { at_s: DAY_S, ..CheckedChunks::default() };
        for digest in stored.keys() {
            let entry = LastCheck { run: 0, at_s: DAY_S, modified_ns: 0, damaged: false };
            log.chunks.insert(digest.clone(), entry);
        }
        let (mut longest, mut most) = (0, 0);
        for run in 1..=runs {
            let now_s = (run + 1) * DAY_S;
            let due = log.due(&stored, keep, now_s);
            let bytes: u64 = due.iter().map(|digest| stored[digest]).sum();
            assert!(bytes > 0, "every run reads something");
            most = most.max(bytes * 100 / all);
            for digest in due {
                let entry = LastCheck { run, at_s: now_s, modified_ns: 0, damaged: false };
                let before = log.chunks.insert(digest, entry).unwrap();
                longest = longest.max(run - before.run);
            }
            (log.run, log.at_s) = (run, now_s);
        }
        let waiting = log.chunks.values().map(|entry| runs - entry.run).max().unwrap();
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
        let entry = LastCheck { run: 5, at_s: 1_000, modified_ns: 0, damaged: false };
        let chunks = [
            ("damaged", LastCheck { damaged: true, ..entry }),
            ("future", LastCheck { at_s: 3_000, ..entry }),
            ("old", LastCheck { run: 4, ..entry }),
            ("recent", entry),
        ];
        let chunks = chunks.map(|(digest, entry)| (digest.to_owned(), entry)).into();
        let log = CheckedChunks { run: 5, at_s: 1_000, chunks };
        let names = ["damaged", "future", "old", "recent", "unknown"];
        let stored = names.map(|digest| (digest.to_owned(), 10)).into();
        let due = log.due(&stored, Some(10), 2_000);
        assert_eq!(due, ["damaged", "future", "unknown"].map(str::to_owned).into());
    }
}
