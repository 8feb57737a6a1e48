//! Chooses and verifies the data that a restore writes. Tenants that a partial backup lacks come
//! from their last copies in older backups.

use std::collections::BTreeMap;

use indicatif::ProgressBar;
use serde::Serialize;

use crate::catalog::CatalogEntry;
use crate::error::BackupError;
use crate::index::{Index, unless_damaged};
use crate::manifest::StoredTenant;
use crate::repository::{Repository, StoredBackup};
use crate::verify::{BackupRecords, Verifier};

pub struct Source {
    /// The backup, with a manifest that lists exactly the tenants to restore. All of them are
    /// intact.
    pub backup: StoredBackup,
    pub records: BackupRecords,
    pub damaged: Vec<DamagedTenant>,
}

/// A tenant that cannot be restored from this backup.
#[derive(Debug, Serialize)]
pub struct DamagedTenant {
    pub tenant: String,
    /// The first damage that was found.
    pub fault: String,
    /// The newest backup in which the tenant is intact.
    pub whole_in: Option<String>,
}

impl Source {
    /// All intact tenants of the backup `name`, or of the newest one.
    pub async fn of_all_tenants(
        repository: &Repository,
        name: Option<&str>,
    ) -> Result<Self, BackupError> {
        let index = Index::open(repository).await?;
        let mut backup = index.choose(repository, name).await?;
        add_last_copies(repository, &index, &mut backup).await?;
        let (mut source, mut faults) = Self::verified(repository, backup).await?;
        for missing in &source.backup.manifest.missing {
            let (name, tenant) = (source.backup.name.clone(), missing.tenant_id.clone());
            faults.push((tenant.clone(), BackupError::NoTenant { name, tenant, newest: None }));
        }
        if source.backup.manifest.tenants.is_empty() && !faults.is_empty() {
            return Err(faults.remove(0).1);
        }
        source.damaged = find_intact_copies(repository, &index, &source.backup, &faults).await?;
        Ok(source)
    }

    /// One tenant of the backup `name`, or of the newest one. Fails if it is damaged.
    pub async fn of_tenant(
        repository: &Repository,
        name: Option<&str>,
        id: &str,
    ) -> Result<Self, BackupError> {
        let index = Index::open(repository).await?;
        let mut backup = index.choose(repository, name).await?;
        backup.manifest.tenants.retain(|tenant| tenant.id() == id);
        backup.manifest.missing.retain(|tenant| tenant.tenant_id == id);
        if name.is_none() {
            add_last_copies(repository, &index, &mut backup).await?;
        }
        if backup.manifest.tenants.is_empty() {
            let newest = newest_with(repository, &index, &backup, id).await?;
            return Err(BackupError::NoTenant { name: backup.name, tenant: id.to_owned(), newest });
        }
        let (source, mut faults) = Self::verified(repository, backup).await?;
        let damaged = find_intact_copies(repository, &index, &source.backup, &faults).await?;
        for other in damaged.into_iter().filter_map(|damaged| damaged.whole_in) {
            repository.console.notice(&format!("tenant {id} is intact in backup {other}"));
        }
        faults.pop().map_or(Ok(source), |(_, fault)| Err(fault))
    }

    pub fn tenant(&self, id: &str) -> Result<&StoredTenant, BackupError> {
        self.backup.manifest.tenant(id).ok_or_else(|| BackupError::NoTenant {
            name: self.backup.name.clone(),
            tenant: id.to_owned(),
            newest: None,
        })
    }

    /// Verifies all tenants, and removes the damaged ones from the manifest. Returns the first
    /// damage of each.
    async fn verified(
        repository: &Repository,
        mut backup: StoredBackup,
    ) -> Result<(Self, Vec<Fault>), BackupError> {
        let records = BackupRecords::read(repository, &backup.manifest.records).await?;
        let bar = repository.console.progress(0, "verify");
        let mut verifier = Verifier::new(repository, &bar);
        verifier.read_ahead(&backup.manifest.tenants).await?;
        let mut faults = Vec::new();
        for tenant in std::mem::take(&mut backup.manifest.tenants) {
            match verifier.faults_of(&tenant, Some(&records)).await?.into_iter().next() {
                None => backup.manifest.tenants.push(tenant),
                Some(fault) => faults.push((tenant.exported.tenant_id, fault)),
            }
        }
        bar.finish_and_clear();
        Ok((Self { backup, records, damaged: Vec::new() }, faults))
    }
}

/// The id of a tenant, and why it cannot be restored.
type Fault = (String, BackupError);

/// The other backups of the same cluster, newest first.
fn others(index: &Index, backup: &StoredBackup) -> Vec<CatalogEntry> {
    let entries = index.catalog().into_iter().rev();
    let cluster_id = &backup.manifest.cluster_id;
    entries.filter(|entry| entry.is_of(cluster_id) && entry.name != backup.name).collect()
}

/// Adds the data of missing tenants to a manifest, from the newest older backups that have it.
async fn add_last_copies(
    repository: &Repository,
    index: &Index,
    backup: &mut StoredBackup,
) -> Result<(), BackupError> {
    let manifest = &mut backup.manifest;
    let catalog = index.catalog();
    for entry in catalog.iter().rev().skip_while(|entry| entry.name != backup.name).skip(1) {
        // Both lists are sorted.
        let may_have = |id: &String| entry.missing().binary_search(id).is_err();
        if !entry.is_of(&manifest.cluster_id)
            || !manifest.missing.iter().any(|missing| may_have(&missing.tenant_id))
        {
            continue;
        }
        let Some(older) = unless_damaged(repository.read(&entry.name).await)? else { continue };
        let mut found = Vec::new();
        manifest.missing.retain(|missing| {
            let copy = older.manifest.tenant(&missing.tenant_id);
            let copy = copy.filter(|copy| copy.exported.generation == missing.generation);
            found.extend(copy.cloned());
            copy.is_none()
        });
        if !found.is_empty() {
            let ids: Vec<_> = found.iter().map(StoredTenant::id).collect();
            repository.console.notice(&format!(
                "backup {} is partial; using the scrolls in the older backup {} for: {}",
                backup.name,
                older.name,
                ids.join(", ")
            ));
        }
        manifest.tenants.extend(found);
    }
    manifest.tenants.sort_by(|one, other| one.id().cmp(other.id()));
    Ok(())
}

/// The newest other backup of the same cluster that has a tenant.
async fn newest_with(
    repository: &Repository,
    index: &Index,
    backup: &StoredBackup,
    id: &str,
) -> Result<Option<String>, BackupError> {
    for entry in others(index, backup) {
        let other = unless_damaged(repository.read(&entry.name).await)?;
        if other.is_some_and(|other| other.manifest.tenant(id).is_some()) {
            return Ok(Some(entry.name));
        }
    }
    Ok(None)
}

/// Finds the newest backup in which each damaged tenant is intact.
async fn find_intact_copies(
    repository: &Repository,
    index: &Index,
    backup: &StoredBackup,
    faults: &[Fault],
) -> Result<Vec<DamagedTenant>, BackupError> {
    let bar = ProgressBar::hidden();
    let mut verifier = Verifier::new(repository, &bar);
    let mut found: BTreeMap<&str, String> = BTreeMap::new();
    for entry in others(index, backup) {
        if found.len() == faults.len() {
            break;
        }
        let Some(other) = unless_damaged(repository.read(&entry.name).await)? else { continue };
        let records = BackupRecords::read(repository, &other.manifest.records).await;
        let Some(records) = unless_damaged(records)? else { continue };
        for (id, _) in faults {
            if !found.contains_key(id.as_str())
                && let Some(copy) = other.manifest.tenant(id)
                && verifier.faults_of(copy, Some(&records)).await?.is_empty()
            {
                found.insert(id, entry.name.clone());
            }
        }
    }
    let describe = |(id, fault): &Fault| DamagedTenant {
        tenant: id.clone(),
        fault: fault.to_string(),
        whole_in: found.get(id.as_str()).cloned(),
    };
    Ok(faults.iter().map(describe).collect())
}
