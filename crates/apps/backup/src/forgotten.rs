//! Keeps the last copies of tenants that the directory may have lost.
//!
//! A recovery of the meta group can lose the creation of a tenant. If no shard has its rows either,
//! no record is left that could carry the mark of the loss, and the tenant looks as if it had been
//! purged. So its last backup is stored again, under a name that pruning does not remove.

use std::collections::BTreeSet;

use crate::error::BackupError;
use crate::index::{Index, unless_damaged};
use crate::manifest::Manifest;
use crate::repository::Repository;
use crate::source::newest_with;
use crate::verify::BackupRecords;

const PREFIX: &str = "before-recovery-";

/// Handles the tenants that have disappeared between two backups, if nodes were declared lost in
/// between. Call this before `next` is stored: later runs compare with `next`, and would not notice
/// the disappearance.
pub async fn keep_last_copies(
    repository: &Repository,
    index: &Index,
    previous: &Manifest,
    next: &Manifest,
) -> Result<(), BackupError> {
    let remaining = ids(next);
    let gone: Vec<_> = ids(previous).difference(&remaining).copied().collect();
    if gone.is_empty() || !has_lost_nodes(repository, previous, next).await? {
        return Ok(());
    }
    let catalog = index.catalog();
    let mut names = BTreeSet::new();
    for id in &gone {
        let name = match previous.complete_tenant(id) {
            Some(_) => {
                catalog.iter().rfind(|it| it.is_of(&next.cluster_id)).map(|it| it.name.clone())
            }
            None => newest_with(repository, index, &next.cluster_id, id).await?,
        };
        names.extend(name.filter(|name| !name.starts_with(PREFIX)));
    }
    for entry in catalog.iter().filter(|entry| names.contains(&entry.name)) {
        let name = format!("{PREFIX}{}", entry.name);
        if !catalog.iter().any(|other| other.name == name) {
            let kept = repository.read(&entry.name).await?;
            // Other backups share these pieces, so a crash must not find them half rewritten.
            let is_stored = |piece: &_| kept.pieces.contains(piece);
            let sequence = entry.sequence.unwrap_or(0);
            repository.add_backup(&name, sequence, &kept.manifest, is_stored).await?;
        }
        repository.console.notice(&format!(
            "keeping backup {name} until you delete it, because these tenants are gone after a \
             recovery: {}",
            gone.join(", ")
        ));
    }
    Ok(())
}

fn ids(manifest: &Manifest) -> BTreeSet<&str> {
    let missing = manifest.missing.iter().map(|tenant| tenant.tenant_id.as_str());
    manifest
        .tenants
        .iter()
        .map(|tenant| tenant.exported.tenant_id.as_str())
        .chain(missing)
        .collect()
}

/// Whether a recovery has removed nodes between two backups. If that is unknown, it may have.
async fn has_lost_nodes(
    repository: &Repository,
    previous: &Manifest,
    next: &Manifest,
) -> Result<bool, BackupError> {
    let before = unless_damaged(BackupRecords::read(repository, previous).await)?;
    let after = unless_damaged(BackupRecords::read(repository, next).await)?;
    let before = before.map_or_default(|records| records.lost_nodes);
    Ok(after.is_none_or(|after| !after.lost_nodes.is_subset(&before)))
}
