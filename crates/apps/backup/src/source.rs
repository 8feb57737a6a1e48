//! Chooses and verifies the data that a restore writes. Tenants that a backup lacks, or has only
//! with the mark of a loss, come from their last complete copies in older backups.

use std::collections::{BTreeMap, HashMap};

use chrono::DateTime;
use indicatif::ProgressBar;
use serde::Serialize;

use crate::catalog::{self, CatalogEntry};
use crate::compat;
use crate::error::BackupError;
use crate::index::{Index, unless_damaged};
use crate::manifest::{MissingTenant, StoredTenant};
use crate::repository::{Repository, StoredBackup};
use crate::revocations::{self, Closed};
use crate::verify::{BackupRecords, Verifier};

/// Which backup to restore.
pub struct BackupChoice {
    /// `None` for that of an unfinished restore, or else the newest.
    pub name: Option<String>,
    /// Whether to use marked copies instead of older, complete ones.
    pub accept_loss: bool,
}

pub struct Source {
    /// The backup, with a manifest that lists exactly the tenants to restore. All of them are
    /// intact, and their lists of chunks omit the slices.
    pub backup: StoredBackup,
    pub records: BackupRecords,
    /// The access that was removed from `records`, because it has ended since the backup.
    pub closed: Closed,
    pub damaged: Vec<DamagedTenant>,
    /// Tenants that are marked in the chosen backup, whichever copy is used. Sorted.
    pub marked: Vec<String>,
    older: OlderCopies,
}

/// For tenants that come from older backups: the name and start time of that backup.
pub type OlderCopies = HashMap<String, (String, String)>;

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
    /// All intact tenants of a backup.
    pub async fn of_all_tenants(
        repository: &Repository,
        index: &Index,
        mut backup: StoredBackup,
        choice: &BackupChoice,
    ) -> Result<Self, BackupError> {
        let marked = backup.manifest.marked.clone();
        let older = add_last_copies(repository, index, &mut backup, choice.accept_loss).await?;
        let (mut source, mut faults) = Self::verified(repository, backup, marked, older).await?;
        for MissingTenant { tenant_id: id, .. } in &source.backup.manifest.missing {
            faults.push((id.clone(), no_copy(&source.backup.name, &source.marked, id, None)));
        }
        if source.backup.manifest.tenants.is_empty() && !faults.is_empty() {
            return Err(faults.remove(0).1);
        }
        source.damaged = find_intact_copies(repository, index, &source, &faults).await?;
        let Self { backup, records, .. } = &mut source;
        source.closed = revocations::apply_later(repository, index, backup, records, false).await?;
        Ok(source)
    }

    /// One tenant of a backup. Fails if it is damaged. If the choice names a backup, no other one
    /// is used. The keys of the tenant may be restored only `with_keys`.
    pub async fn of_tenant(
        repository: &Repository,
        index: &Index,
        mut backup: StoredBackup,
        choice: &BackupChoice,
        id: &str,
        with_keys: bool,
    ) -> Result<Self, BackupError> {
        backup.manifest.tenants.retain(|tenant| tenant.id() == id);
        backup.manifest.missing.retain(|tenant| tenant.tenant_id == id);
        backup.manifest.marked.retain(|tenant| tenant == id);
        let marked = backup.manifest.marked.clone();
        let mut older = OlderCopies::new();
        if choice.name.is_none() {
            older = add_last_copies(repository, index, &mut backup, choice.accept_loss).await?;
        }
        if backup.manifest.tenants.is_empty() {
            let newest = newest_with(repository, index, &backup.manifest.cluster_id, id).await?;
            return Err(no_copy(&backup.name, &marked, id, newest));
        }
        let (mut source, mut faults) = Self::verified(repository, backup, marked, older).await?;
        let damaged = find_intact_copies(repository, index, &source, &faults).await?;
        for other in damaged.into_iter().filter_map(|damaged| damaged.whole_in) {
            repository.console.notice(&format!("tenant {id} is intact in backup {other}"));
        }
        if let Some((_, fault)) = faults.pop() {
            return Err(fault);
        }
        if source.backup.manifest.is_marked(id) {
            repository.console.notice(&format!(
                "tenant {id} is incomplete in backup {}, because of a loss or an unfinished \
                 restore",
                source.backup_of(id)
            ));
        }
        if with_keys {
            let Self { backup, records, .. } = &mut source;
            source.closed =
                revocations::apply_later(repository, index, backup, records, true).await?;
        } else {
            source.records.keys.clear();
        }
        Ok(source)
    }

    /// Whether a tenant had the mark of a loss when the chosen backup was taken, or has it in the
    /// copy that is used.
    pub fn has_loss(&self, id: &str) -> bool {
        self.marked.iter().any(|marked| marked == id)
            || self.backup.manifest.is_marked(id)
            || self.records.tenants.get(id).is_some_and(|record| record.loss.is_some())
    }

    /// Name of the backup from which the scrolls of a tenant come.
    pub fn backup_of(&self, id: &str) -> &str {
        self.older.get(id).map_or(&self.backup.name, |(name, _)| name)
    }

    /// What the expiry clock of a tenant would show at the time `now_ms`, had it kept running since
    /// the backup.
    pub fn expiry_clock_at(&self, tenant: &StoredTenant, now_ms: u64) -> u64 {
        let older = self.older.get(tenant.id());
        let begun = older.map_or(&self.backup.manifest.begun, |(_, begun)| begun);
        // In a long backup, a tenant is read well after the backup began.
        let taken_ms = parse_time(begun).unwrap_or(now_ms).max(tenant.exported.last_write_ms);
        tenant.exported.expiry_clock_ms.unwrap_or(0) + now_ms.saturating_sub(taken_ms)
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
        marked: Vec<String>,
        older: OlderCopies,
    ) -> Result<(Self, Vec<Fault>), BackupError> {
        let records = BackupRecords::read(repository, &backup.manifest).await?;
        compat::complete_marks(&mut backup.manifest, &records, &older);
        let bar = repository.console.progress(0, "verify");
        let mut verifier = Verifier::new(repository, &bar);
        verifier.read_ahead(&backup.manifest.tenants).await?;
        let mut faults = Vec::new();
        for mut tenant in std::mem::take(&mut backup.manifest.tenants) {
            match verifier.faults_of(&tenant, Some(&records)).await?.into_iter().next() {
                None => {
                    tenant.chunks.retain(|chunk| verifier.has_scrolls(chunk));
                    backup.manifest.tenants.push(tenant);
                }
                Some(fault) => faults.push((tenant.exported.tenant_id, fault)),
            }
        }
        bar.finish_and_clear();
        Ok((
            Self { backup, records, closed: Closed::default(), damaged: Vec::new(), marked, older },
            faults,
        ))
    }
}

/// The id of a tenant, and why it cannot be restored.
type Fault = (String, BackupError);

/// Converts RFC 3339 to milliseconds since the Unix epoch.
pub fn parse_time(text: &str) -> Option<u64> {
    DateTime::parse_from_rfc3339(text).ok()?.timestamp_millis().try_into().ok()
}

fn no_copy(backup: &str, marked: &[String], id: &str, newest: Option<String>) -> BackupError {
    let (name, tenant) = (backup.to_owned(), id.to_owned());
    if marked.binary_search(&tenant).is_ok() {
        return BackupError::OnlyMarked { name, tenant };
    }
    BackupError::NoTenant { name, tenant, newest }
}

fn newest_first(index: &Index, cluster_id: &str) -> impl Iterator<Item = CatalogEntry> {
    index.catalog().into_iter().rev().filter(move |entry| entry.is_of(cluster_id))
}

/// Replaces missing tenants, and marked ones unless `accept_loss` is set, by their copies in the
/// newest older backups that have them. Those without a copy are missing afterwards.
async fn add_last_copies(
    repository: &Repository,
    index: &Index,
    backup: &mut StoredBackup,
    accept_loss: bool,
) -> Result<OlderCopies, BackupError> {
    let (manifest, name) = (&mut backup.manifest, &backup.name);
    let marked = if accept_loss { Vec::new() } else { std::mem::take(&mut manifest.marked) };
    let is_marked = |id: &String| marked.binary_search(id).is_ok();
    let incomplete = manifest.tenants.extract_if(.., |it| is_marked(&it.exported.tenant_id));
    manifest.missing.extend(incomplete.map(|StoredTenant { exported, .. }| MissingTenant {
        tenant_id: exported.tenant_id,
        generation: exported.generation,
    }));
    let mut copies = OlderCopies::new();
    for entry in index.catalog().iter().rev().skip_while(|entry| entry.name != *name).skip(1) {
        let may_have = |id: &String| accept_loss || entry.incomplete().binary_search(id).is_err();
        if !entry.is_of(&manifest.cluster_id)
            || !manifest.missing.iter().any(|missing| may_have(&missing.tenant_id))
        {
            continue;
        }
        let Some(older) = unless_damaged(repository.read(&entry.name).await)? else { continue };
        let mut found = Vec::new();
        manifest.missing.retain(|MissingTenant { tenant_id: id, generation }| {
            let copy = older.manifest.tenant(id).filter(|_| may_have(id));
            let copy = copy.filter(|copy| copy.exported.generation == *generation);
            found.extend(copy.cloned());
            copy.is_none()
        });
        let ids = found.iter().map(|tenant| tenant.exported.tenant_id.clone());
        let (lossy, missing): (Vec<_>, Vec<_>) = ids.partition(is_marked);
        for (ids, why) in [(&missing, "is partial"), (&lossy, "has incomplete copies")] {
            if !ids.is_empty() {
                repository.console.notice(&format!(
                    "backup {name} {why}; using the scrolls in the older backup {} for: {}",
                    older.name,
                    ids.join(", ")
                ));
            }
        }
        for id in missing.into_iter().chain(lossy) {
            manifest.marked.extend(older.manifest.is_marked(&id).then(|| id.clone()));
            copies.insert(id, (older.name.clone(), older.manifest.begun.clone()));
        }
        manifest.tenants.extend(found);
    }
    manifest.tenants.sort_by(|one, other| one.id().cmp(other.id()));
    manifest.marked.sort();
    Ok(copies)
}

/// Replaces an extra backup that lacks a tenant, because the tenant's purge may have caused it.
pub async fn before_purge(
    repository: &Repository,
    index: &Index,
    backup: StoredBackup,
    id: &str,
) -> Result<StoredBackup, BackupError> {
    let manifest = &backup.manifest;
    if catalog::is_extra(&backup.name)
        && manifest.tenant(id).is_none()
        && !manifest.missing.iter().any(|it| it.tenant_id == id)
        && let Some(name) = newest_with(repository, index, &manifest.cluster_id, id).await?
    {
        return repository.read(&name).await;
    }
    Ok(backup)
}

/// The newest backup of a cluster that has a complete copy of a tenant, or else any copy.
pub async fn newest_with(
    repository: &Repository,
    index: &Index,
    cluster_id: &str,
    id: &str,
) -> Result<Option<String>, BackupError> {
    let mut marked = None;
    for entry in newest_first(index, cluster_id) {
        let Some(other) = unless_damaged(repository.read(&entry.name).await)? else { continue };
        if other.manifest.complete_tenant(id).is_some() {
            return Ok(Some(entry.name));
        }
        marked = marked.or(other.manifest.is_marked(id).then_some(entry.name));
    }
    Ok(marked)
}

/// Finds the newest backup in which each damaged tenant is intact and complete.
async fn find_intact_copies(
    repository: &Repository,
    index: &Index,
    source: &Source,
    faults: &[Fault],
) -> Result<Vec<DamagedTenant>, BackupError> {
    let bar = ProgressBar::hidden();
    let mut verifier = Verifier::new(repository, &bar);
    let mut found: BTreeMap<&str, String> = BTreeMap::new();
    let entries = newest_first(index, &source.backup.manifest.cluster_id);
    for entry in entries.filter(|entry| entry.name != source.backup.name) {
        if found.len() == faults.len() {
            break;
        }
        let Some(other) = unless_damaged(repository.read(&entry.name).await)? else { continue };
        let records = BackupRecords::read(repository, &other.manifest).await;
        let Some(records) = unless_damaged(records)? else { continue };
        for (id, _) in faults {
            // Compare the times of creation, because another tenant may have had the id in the
            // older backup.
            let created = |of: &BackupRecords| of.tenants.get(id).map(|it| it.created_ms);
            if !found.contains_key(id.as_str())
                && created(&records) == created(&source.records)
                && let Some(copy) = other.manifest.complete_tenant(id)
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
