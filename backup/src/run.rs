//! One run of `ranch backup`, from the check of stored chunks to the report.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use ranch_api::admin::BackupResult;

use crate::api::Api;
use crate::dir::{BackupDir, PruneResult};
use crate::error::BackupError;
use crate::rate_limiter::RateLimiter;
use crate::scrub::{self, Scrubber};
use crate::take::{self, BackupSummary};

pub struct BackupOptions {
    pub dir: PathBuf,
    /// Number of backups to keep; `None` keeps all.
    pub keep: Option<u32>,
    /// Maximum read rate; 0 for no limit.
    pub rate_mb_s: f64,
}

/// A run that stored a backup.
pub struct RunResult {
    pub taken: BackupSummary,
    /// Result of removing old backups, if `--keep` is given.
    pub pruned: Result<Option<PruneResult>, BackupError>,
}

/// Checks stored chunks, takes a backup, removes old ones, and reports the result to the ranch.
pub async fn back_up(api: &Api, options: &BackupOptions) -> Result<RunResult, BackupError> {
    let run = run(api, options).await;
    report(api, &run).await;
    run
}

async fn run(api: &Api, options: &BackupOptions) -> Result<RunResult, BackupError> {
    let started = Instant::now();
    let dir = Arc::new(BackupDir::open_or_create(&options.dir)?);
    let limiter = RateLimiter::new(options.rate_mb_s);
    let mut scrubber = Scrubber::open(&dir, options.keep)?;
    scrubber.read_part(&limiter, api.console).await?;
    let before = scrubber.damaged();
    let (mut taken, manifest) = take::take(api, &dir, scrubber.intact(), &limiter).await?;
    scrubber.add(&manifest, &limiter).await?;
    let damaged = scrubber.damaged();
    taken.repaired_chunks = before.difference(&damaged).count();
    taken.is_damaged = manifest.chunks().any(|chunk| damaged.contains(&chunk.digest));
    let prune = |keep| dir.prune(&manifest.cluster_id, keep as usize, &damaged);
    let pruned = options.keep.map(prune).transpose();
    if !damaged.is_empty() {
        taken.lost = scrub::losses(&dir, &damaged)?;
    }
    taken.seconds = started.elapsed().as_secs_f64();
    Ok(RunResult { taken, pruned })
}

/// Reports the result of a run, for `ranch status` and alerts.
async fn report(api: &Api, run: &Result<RunResult, BackupError>) {
    let report = match run {
        // The other process reports its own result.
        Err(BackupError::InUse { .. }) => return,
        Err(error) => {
            BackupResult { stored: false, failure: Some(error.to_string()), damaged_chunks: 0 }
        }
        Ok(RunResult { taken, pruned }) => {
            let unreadable = || BackupError::NotReadBack { name: taken.name.clone() }.to_string();
            let failure = taken.is_damaged.then(unreadable);
            let chunks: HashSet<_> = taken.lost.iter().map(|loss| &loss.chunk).collect();
            BackupResult {
                stored: !taken.is_damaged,
                failure: failure.or_else(|| pruned.as_ref().err().map(ToString::to_string)),
                damaged_chunks: chunks.len() as u64,
            }
        }
    };
    let reported = api.report(&report).await;
    if let (true, Err(error)) = (report.stored, reported) {
        api.console.notice(&format!(
            "cannot report this backup, so `ranch status` and alerts do not show it: {error}"
        ));
    }
}
