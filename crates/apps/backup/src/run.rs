//! One run of `ranch backup`: check stored chunks, take a backup, remove old ones, and report the
//! result to the ranch.

use std::collections::HashSet;
use std::time::Instant;

use ranch_api::admin::BackupResult;
use serde::Serialize;

use crate::api::Api;
use crate::catalog::{self, CatalogEntry};
use crate::destination;
use crate::error::BackupError;
use crate::forgotten;
use crate::index::Index;
use crate::manifest::ChunkRef;
use crate::prune::{PruneResult, prune};
use crate::repository::{ChunkListing, Repository, RepositoryOptions};
use crate::restores::Restores;
use crate::retention::Retention;
use crate::revocations;
use crate::scrub::{self, Loss, Scrubber};
use crate::take::{Base, Taken, take};
use crate::transfer_rate::TransferRate;

/// Maximum attempts if the lock in object storage expires. Each reuses the chunks of the earlier
/// attempts.
const ATTEMPTS_MAX: u32 = 3;

pub struct BackupOptions {
    pub repository: RepositoryOptions,
    pub retention: Retention,
    /// Maximum read rate; 0 for no limit.
    pub rate_mb_s: f64,
    /// Whether the destination may lack the repository that earlier backups have used.
    pub accepts_new_repository: bool,
}

/// A run that stored a backup.
pub struct RunResult {
    pub taken: BackupSummary,
    /// Result of removing old backups; `None` if that was not attempted.
    pub pruned: Result<Option<PruneResult>, BackupError>,
}

#[derive(Debug, Default, Serialize)]
pub struct BackupSummary {
    pub name: String,
    pub tenants: usize,
    /// Number of tenants that were not read, because they are unchanged since the previous backup.
    pub unchanged_tenants: usize,
    /// Tenants that the backup lacks, because they could not be read or stored.
    pub missing_tenants: Vec<String>,
    /// Tenants whose copies are incomplete because of a loss or an unfinished restore in place.
    pub marked_tenants: Vec<String>,
    pub scrolls: u64,
    /// Bytes that count against the quotas of all tenants.
    pub storage_bytes: u64,
    /// Number of chunks.
    pub chunks: u64,
    /// Total bytes of all chunks.
    pub bytes: u64,
    /// Number of chunks that were not stored before.
    pub new_chunks: u64,
    /// Total bytes of the new chunks.
    pub new_bytes: u64,
    pub seconds: f64,
    /// Number of damaged chunks that were fetched again.
    pub repaired_chunks: usize,
    /// Damaged chunks whose data the ranch no longer has.
    pub lost: Vec<Loss>,
    /// Backups whose manifests are damaged or missing.
    pub unreadable_backups: Vec<String>,
    /// Whether this backup could not be read back.
    pub is_damaged: bool,
    /// Whether object storage has this backup in plain.
    pub is_unencrypted: bool,
    #[serde(skip)]
    pub repository_id: Option<String>,
}

impl BackupSummary {
    /// Why the stored backup does not count as a success.
    pub fn failure(&self) -> Option<BackupError> {
        let name = self.name.clone();
        if self.is_damaged {
            return Some(BackupError::NotReadBack { name });
        }
        let tenants = self.missing_tenants.clone();
        (!tenants.is_empty()).then_some(BackupError::Partial { name, tenants })
    }
}

/// Takes a backup, with all steps before and after.
pub async fn back_up(api: &Api, options: &BackupOptions) -> Result<RunResult, BackupError> {
    let mut attempts = 1;
    let result = loop {
        match Box::pin(attempt(api, options)).await {
            Err(error @ BackupError::LockExpired { .. }) if attempts < ATTEMPTS_MAX => {
                api.console.notice(&format!("{error}; starting again"));
                attempts += 1;
            }
            result => break result,
        }
    };
    report(api, &result).await;
    result
}

async fn attempt(api: &Api, options: &BackupOptions) -> Result<RunResult, BackupError> {
    let started = Instant::now();
    let repository = Repository::unlocked(&options.repository)?;
    let known_id = destination::check(api, &repository, options).await?;
    let repository = repository.into_writer().await?;
    let result = match repository.identify(known_id).await {
        Ok(id) => run(api, &repository, options).await.map(|result| (id, result)),
        Err(error) => Err(error),
    };
    repository.close().await;
    let (id, mut result) = result?;
    result.taken.repository_id = id;
    result.taken.seconds = started.elapsed().as_secs_f64();
    Ok(result)
}

async fn run(
    api: &Api,
    repository: &Repository,
    options: &BackupOptions,
) -> Result<RunResult, BackupError> {
    let limiter = TransferRate::new(options.rate_mb_s);
    let (mut index, chunks) = tokio::try_join!(Index::open(repository), repository.list_chunks())?;
    let scrubber = Scrubber::new(repository, &chunks, &limiter, options.retention.only_last());
    let previous_s = index.contents.at_s;
    scrubber.read_part(&mut index).await?;
    let damaged_before = index.damaged_chunks();

    let info = api.info().await?;
    let catalog = index.catalog();
    let previous = match catalog.iter().rfind(|entry| entry.is_of(&info.cluster_id)) {
        Some(entry) => index.read_again(repository, &entry.name).await?,
        None => None,
    };
    if let Some(previous) = &previous {
        Box::pin(revocations::repeat_lost(api, repository, previous)).await?;
    }
    let base = Base {
        previous: previous.as_ref(),
        intact: scrub::intact(&index),
        chunks: &chunks,
        index: &index.contents,
    };
    let mut taken = take(api, repository, &limiter, info, base).await?;
    if let Some(previous) = &previous {
        forgotten::keep_last_copies(repository, &index, previous, &taken.manifest).await?;
    }
    let name = catalog::unused_name(&catalog, &taken.manifest.begun, api.is_extra_run);
    let sequence = catalog::next_sequence(&catalog);
    // If the previous manifest was unreadable, any of its pieces may be the cause.
    let reusable = previous.is_some().then_some(&chunks);
    store_manifest(repository, &index, reusable, &name, sequence, &mut taken).await?;

    scrubber.read_manifests(&mut index, previous_s).await?;
    // Refresh the index to read the new manifest back, and to notice backups that an operator has
    // renamed meanwhile.
    index.refresh(repository).await?;
    index.add_outlines(std::mem::take(&mut taken.outlines));
    scrubber.add(&mut index, &taken.stamps).await?;
    let mut summary = summarize(name, &taken);
    summary.is_unencrypted = repository.is_unencrypted();
    summary.repaired_chunks = damaged_before.difference(&index.damaged_chunks()).count();
    let is_readable = |entry: &CatalogEntry| entry.name == summary.name && entry.origin.is_some();
    summary.is_damaged =
        index.damaged_backups().contains(&summary.name) || !index.catalog().iter().any(is_readable);

    // Also a run that removes nothing stores pins, because another machine may prune.
    let mirrored =
        async { Restores::read(api, repository).await?.mirror(&index, &taken.manifest).await };
    let mut pruned = mirrored.await.map(|()| None);
    if pruned.is_ok() && !options.retention.keeps_all() {
        let cluster_id = &taken.manifest.cluster_id;
        pruned = prune(repository, &mut index, &chunks, cluster_id, options.retention).await;
        if matches!(pruned, Ok(None)) {
            api.console.notice("removed no old backups, because another process is reading them");
        }
    }
    summary.lost = scrub::losses(repository, &index).await?;
    let unreadable = index.catalog().into_iter().filter(|entry| entry.origin.is_none());
    summary.unreadable_backups = unreadable.map(|entry| entry.name).collect();
    let saved = index.save(repository).await;
    Ok(RunResult { taken: summary, pruned: pruned.and_then(|pruned| saved.map(|()| pruned)) })
}

/// Stores a backup's manifest, except its intact pieces among `reusable`. Adds the other pieces to
/// the backup's stamps, so that a repaired piece stops counting as damaged.
pub async fn store_manifest(
    repository: &Repository,
    index: &Index,
    reusable: Option<&ChunkListing>,
    name: &str,
    sequence: u64,
    taken: &mut Taken,
) -> Result<(), BackupError> {
    let is_stored = |piece: &ChunkRef| {
        let listed = reusable.and_then(|it| it.entries.get(&repository.name_of(&piece.digest)));
        listed.is_some_and(|it| it.has_copy && it.bytes == piece.bytes)
            && index.contents.chunks.get(&piece.digest).is_some_and(|it| !it.is_damaged())
    };
    let stamps = repository.add_backup(name, sequence, &taken.manifest, is_stored).await?;
    taken.stamps.extend(stamps);
    Ok(())
}

fn summarize(name: String, taken: &Taken) -> BackupSummary {
    let manifest = &taken.manifest;
    let (scrolls, storage_bytes) = manifest.totals();
    BackupSummary {
        name,
        tenants: manifest.tenants.len(),
        unchanged_tenants: taken.unchanged_tenants,
        missing_tenants: manifest.missing.iter().map(|tenant| tenant.tenant_id.clone()).collect(),
        marked_tenants: manifest.marked.clone(),
        scrolls,
        storage_bytes,
        chunks: manifest.chunks().count() as u64,
        bytes: manifest.chunks().map(|chunk| chunk.bytes).sum(),
        new_chunks: taken.new_chunks,
        new_bytes: taken.new_bytes,
        ..BackupSummary::default()
    }
}

/// Reports the result of a run, for `ranch status` and alerts.
async fn report(api: &Api, run: &Result<RunResult, BackupError>) {
    let RunResult { taken, pruned } = match run {
        Ok(run) => run,
        Err(error) => return report_failure(api, error).await,
    };
    let failure = taken.failure().map(|error| error.to_string());
    let chunks: HashSet<_> = taken.lost.iter().map(|loss| &loss.chunk).collect();
    let report = BackupResult {
        stored: failure.is_none(),
        failure: failure.or_else(|| pruned.as_ref().err().map(ToString::to_string)),
        damaged_chunks: (chunks.len() + taken.unreadable_backups.len()) as u64,
        repository_id: taken.repository_id.clone(),
        unencrypted: taken.is_unencrypted,
        ..BackupResult::default()
    };
    let reported = api.report(&report).await;
    if let (true, Err(error)) = (report.stored, reported) {
        api.console.notice(&format!(
            "cannot report this backup, so `ranch status` and alerts do not show it: {error}"
        ));
    }
}

/// Reports a run that stored no backup, whatever step failed.
pub async fn report_failure(api: &Api, error: &BackupError) {
    // The process that has the lock reports its own result.
    if !matches!(error, BackupError::InUse { .. }) {
        let report = BackupResult { failure: Some(error.to_string()), ..BackupResult::default() };
        // The caller prints the first error, which matters more.
        let _ = api.report(&report).await;
    }
}
