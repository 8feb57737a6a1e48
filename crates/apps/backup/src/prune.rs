//! Removes the backups that the retention rules do not keep, and then the chunks that no backup
//! needs any more.

use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;

use crate::catalog::{self, CatalogEntry};
use crate::error::BackupError;
use crate::index::Index;
use crate::repository::{CONCURRENT_OBJECTS, ChunkListing, Repository};
use crate::retention::{Candidate, Decision, Retention};
use crate::run::BackupOptions;
use crate::scrub::Scrubber;
use crate::transfer_rate::TransferRate;

#[derive(Debug, Default, PartialEq, Serialize)]
pub struct PruneResult {
    /// Number of removed backups.
    pub backups: usize,
    pub chunks: usize,
    /// An old backup that was kept, because no newer one is intact.
    pub spared: Option<String>,
    /// Old backups that were kept, because they have the last copies of tenants that are missing or
    /// marked in a newer backup.
    pub last_copies: Vec<String>,
    /// Backups that unfinished restores need, each with the folder of its pins.
    pub being_restored: BTreeMap<String, PathBuf>,
    /// Number of backups that were kept because they belong to other clusters.
    pub of_other_clusters: usize,
}

/// Prunes the backups of the cluster that has the newest one, without taking a backup.
pub async fn prune_only(options: &BackupOptions) -> Result<PruneResult, BackupError> {
    let repository = Repository::open_for_writing(&options.repository).await?;
    let result = check_and_prune(&repository, options).await;
    repository.close().await;
    result
}

async fn check_and_prune(
    repository: &Repository,
    options: &BackupOptions,
) -> Result<PruneResult, BackupError> {
    let limiter = TransferRate::new(options.rate_mb_s);
    let (mut index, chunks) = tokio::try_join!(Index::open(repository), repository.list_chunks())?;
    let scrubber = Scrubber::new(repository, &chunks, &limiter, options.retention.only_last());
    scrubber.read_part(&mut index).await?;
    // Read the manifests themselves: the index would hide their damage, and this run stores no new
    // backup that could replace a damaged one.
    index.check_manifests(repository).await?;
    let path = repository.path();
    let Some(newest) = index.catalog().pop() else {
        return Err(BackupError::NoCompleteBackup { path });
    };
    let cluster_id = newest.origin.map_or_default(|origin| origin.cluster_id);
    let pruned = prune(repository, &mut index, &chunks, &cluster_id, options.retention).await?;
    index.save(repository).await?;
    pruned.ok_or(BackupError::BeingRead { path })
}

/// Prunes the backups of one cluster; backups that an operator has renamed are kept. Returns `None`
/// if another process is reading the repository. `index` must be up to date.
pub async fn prune(
    repository: &Repository,
    index: &mut Index,
    chunks: &ChunkListing,
    cluster_id: &str,
    retention: Retention,
) -> Result<Option<PruneResult>, BackupError> {
    let catalog = index.catalog();
    if let Some(unreadable) = catalog.iter().find(|entry| entry.origin.is_none()) {
        return Err(BackupError::NotPruned { path: repository.path_of_backup(&unreadable.name) });
    }
    let (mut own, others): (Vec<_>, Vec<_>) =
        catalog.into_iter().partition(|entry| entry.is_of(cluster_id));
    // The backup just taken stays, even if one without a sequence number seems to be newer.
    let last = own.iter().filter_map(|entry| entry.sequence).max();
    own.sort_by_key(|entry| entry.sequence == last);

    let lock = match repository.lock_for_pruning().await {
        Err(BackupError::InUse { .. }) => return Ok(None),
        lock => lock?,
    };
    let pruned = prune_locked(repository, index, chunks, &own, retention).await;
    lock.release().await;
    repository.expire_removed().await;
    Ok(Some(PruneResult { of_other_clusters: others.len(), ..pruned? }))
}

/// Prunes the backups `own`, which are sorted oldest first.
async fn prune_locked(
    repository: &Repository,
    index: &mut Index,
    chunks: &ChunkListing,
    own: &[CatalogEntry],
    retention: Retention,
) -> Result<PruneResult, BackupError> {
    // No restore can store a pin while this process has the lock.
    let pins = repository.list_pins().await?;
    let pinned = pins.entries.into_iter().map(|pin| pin.backup);
    let being_restored: BTreeMap<_, _> = pinned
        .filter(|name| own.iter().any(|entry| entry.name == *name))
        .map(|name| (name.clone(), repository.path_of_pins(&name)))
        .collect();
    let damaged = index.damaged_backups();
    let generated = own.iter().rev().filter(|entry| catalog::is_generated(&entry.name));
    let candidates = generated.map(|entry| Candidate {
        name: &entry.name,
        is_intact: !damaged.contains(&entry.name),
        is_pinned: being_restored.contains_key(&entry.name),
        incomplete: entry.incomplete(),
        marked: entry.marked(),
    });
    let Decision { remove, spared, last_copies } =
        retention.decide(&candidates.collect::<Vec<_>>());
    for_each(&pins.leftovers, |key| repository.remove_leftover(key)).await?;
    let chunks = remove_objects(repository, index, chunks, &remove).await?;
    let backups = remove.len();
    Ok(PruneResult { backups, chunks, spared, last_copies, being_restored, of_other_clusters: 0 })
}

/// Returns the number of removed chunks.
async fn remove_objects(
    repository: &Repository,
    index: &mut Index,
    chunks: &ChunkListing,
    backups: &[String],
) -> Result<usize, BackupError> {
    // Chunks are removed last, so that an interruption leaves no backup without its chunks.
    for_each(backups, |name| repository.remove_backup(name)).await?;
    index.remove(backups);
    let leftovers = index.leftovers.iter().chain(&chunks.leftovers);
    for_each(leftovers, |key| repository.remove_leftover(key)).await?;
    let needed = index.contents.chunks.keys().map(|digest| repository.name_of(digest));
    let needed: HashSet<String> = needed.collect();
    let unneeded = chunks.entries.iter().filter(|(name, _)| !needed.contains(*name));
    let count = unneeded.clone().count();
    for_each(unneeded, |(name, chunk)| repository.remove_chunk(name, chunk.has_copy)).await?;
    Ok(count)
}

async fn for_each<T, F: Future<Output = Result<(), BackupError>>>(
    items: impl IntoIterator<Item = T>,
    action: impl FnMut(T) -> F,
) -> Result<(), BackupError> {
    stream::iter(items).map(action).buffer_unordered(CONCURRENT_OBJECTS).try_collect().await
}
