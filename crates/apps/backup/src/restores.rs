//! Keeps the backups of restores that have begun and not ended.
//!
//! A restore stores a *pin* for its backup before it reads the data, and removes the pin when it
//! has ended. Pruning keeps pinned backups, whichever cluster the restore writes to. A restore that
//! may only read cannot store a pin. But its cluster knows of it, so each backup of that cluster
//! stores *mirrored* pins for the restores that the cluster reports.
//!
//! No pin ends by time, or because its tenant is purged: the operator may be starting over.

use std::collections::{BTreeMap, HashSet};

use ranch_api::admin::{BackupInfo, UnfinishedRestore};
use ranch_proto::backup::{DIGEST_BYTES, digest};
use ranch_proto::hex;

use crate::api::Api;
use crate::error::BackupError;
use crate::index::Index;
use crate::manifest::{Manifest, StoredTenant};
use crate::repository::{Pin, Repository, RepositoryOptions, StoredBackup};
use crate::source::{BackupChoice, parse_time};
use crate::take::Records;

/// Bytes of a backup's digest by which a cluster names the backup of a restore.
pub const NAMING_BYTES: usize = DIGEST_BYTES / 2;
/// Age of a backup beyond which a restore continues with it only on request, in milliseconds. A
/// forgotten attempt must not undo weeks of writes.
const CONTINUED_MAX_MS: u64 = 24 * 3_600_000;

/// The restores from one repository into one cluster. A *target* is the id of the tenant that a
/// restore writes, or `None` for a restore of all tenants.
pub struct Restores<'a> {
    repository: &'a Repository,
    cluster_id: String,
    /// The time of the cluster in RFC 3339 format.
    now: String,
    unfinished: Vec<UnfinishedRestore>,
}

/// The pin of a running restore.
pub struct Begun {
    pin: Pin,
    /// Whether this run has stored the pin.
    is_new: bool,
}

impl<'a> Restores<'a> {
    pub async fn read(api: &Api, repository: &'a Repository) -> Result<Self, BackupError> {
        let BackupInfo { cluster_id, now, unfinished_restores: unfinished, .. } =
            api.restores().await?;
        Ok(Self { repository, cluster_id, now, unfinished })
    }

    /// Reads the backup that a restore uses. Unless the choice names one, an interrupted restore
    /// continues with its own backup, which need not be the newest any more.
    pub async fn choose(
        &self,
        index: &Index,
        choice: &BackupChoice,
        target: Option<&str>,
    ) -> Result<StoredBackup, BackupError> {
        let interrupted = match choice.name {
            Some(_) => Vec::new(),
            None => self.interrupted(index, target).await?,
        };
        let Some(name) = interrupted.first() else {
            return index.choose(self.repository, choice.name.as_deref()).await;
        };
        let backup = index.choose(self.repository, Some(name)).await?;
        let age_ms = parse_time(&self.now).zip(parse_time(&backup.manifest.begun));
        let is_old = age_ms.is_none_or(|(now, begun)| now.saturating_sub(begun) > CONTINUED_MAX_MS);
        let is_newest = index.catalog().last().is_some_and(|newest| newest.name == *name);
        if interrupted.len() > 1 || (is_old && !is_newest) {
            return Err(BackupError::UnfinishedRestore { backups: interrupted });
        }
        let notice = format!("continuing the unfinished restore from backup {name}");
        self.repository.console.notice(&notice);
        Ok(backup)
    }

    /// The backups of earlier attempts. The cluster knows of an attempt only from its first change
    /// on, and until its tenant is purged.
    async fn interrupted(
        &self,
        index: &Index,
        target: Option<&str>,
    ) -> Result<Vec<String>, BackupError> {
        if let Some(name) = self.unfinished_of(target).find_map(|it| backup_of(index, it)) {
            return Ok(vec![name.to_owned()]);
        }
        let (pins, holder) = (self.repository.list_pins().await?.entries, self.own_holder(target));
        let is_pinned =
            |name: &String| pins.iter().any(|pin| pin.holder == holder && pin.backup == *name);
        Ok(index.catalog().into_iter().map(|entry| entry.name).filter(is_pinned).collect())
    }

    /// Pins a backup, or says why it cannot. A restore must work with a repository that is full or
    /// read-only.
    pub async fn begin(&self, backup: &str, target: Option<&str>) -> Result<Begun, BackupError> {
        let pin = Pin { backup: backup.to_owned(), holder: self.own_holder(target) };
        let repository = self.repository;
        if repository.list_pins().await?.entries.contains(&pin) {
            return Ok(Begun { pin, is_new: false });
        }
        let is_new = !repository.is_read_only() && repository.pin(&pin).await.is_ok();
        if !is_new {
            repository.console.notice(&format!(
                "cannot write to {}, so only the backups of this ranch learn that {backup} is \
                 being restored; if another ranch prunes there, stop that until the restore ends",
                repository.path().display()
            ));
        }
        Ok(Begun { pin, is_new })
    }

    /// Removes the pins of a restore that has ended, also those of its earlier attempts from other
    /// backups. A restore that was refused leaves the pins as it has found them.
    pub async fn end<T>(&self, Begun { pin, is_new }: Begun, result: &Result<T, BackupError>) {
        let unpinned = match result {
            Ok(_) => self.unpin(|other| other.holder == pin.holder).await,
            Err(error) if is_new && error.is_refusal() => self.unpin(|other| *other == pin).await,
            Err(_) => return,
        };
        if let Err(error) = unpinned {
            self.repository.console.notice(&format!(
                "{error}; pruning keeps backup {} until you delete {}",
                pin.backup,
                self.repository.path_of_pins(&pin.backup).display()
            ));
        }
    }

    /// Pins the backups of the restores that the cluster reports, and removes these pins for the
    /// tenants that are complete. `taken` is the backup of this run.
    pub async fn mirror(&self, index: &Index, taken: &Manifest) -> Result<(), BackupError> {
        let pins = self.repository.list_pins().await?.entries;
        // One pin for each backup suffices. If its tenant is complete, the next one takes over.
        let needed: BTreeMap<_, _> = (self.unfinished.iter())
            .filter_map(|restore| Some((backup_of(index, restore)?, &restore.tenant_id)))
            .collect();
        for (backup, tenant) in needed {
            let pin = Pin { backup: backup.to_owned(), holder: self.mirrored_holder(tenant) };
            if !pins.contains(&pin) {
                self.repository.pin(&pin).await?;
            }
        }
        if pins.is_empty() {
            return Ok(());
        }
        let unfinished: HashSet<_> = self.unfinished.iter().map(|it| &*it.tenant_id).collect();
        let ids = taken.tenants.iter().map(StoredTenant::id).filter(|id| !unfinished.contains(id));
        let complete: HashSet<_> = ids.map(|id| self.mirrored_holder(id)).collect();
        self.unpin(|pin| complete.contains(&pin.holder)).await.map(drop)
    }

    fn unfinished_of(&self, target: Option<&str>) -> impl Iterator<Item = &UnfinishedRestore> {
        self.unfinished.iter().filter(move |it| target.is_none_or(|id| id == it.tenant_id))
    }

    /// Removes some pins, and returns the names of their backups.
    async fn unpin(&self, is_selected: impl Fn(&Pin) -> bool) -> Result<Vec<String>, BackupError> {
        let mut backups = Vec::new();
        for pin in self.repository.list_pins().await?.entries.into_iter().filter(is_selected) {
            self.repository.unpin(&pin).await?;
            backups.push(pin.backup);
        }
        Ok(backups)
    }

    fn own_holder(&self, target: Option<&str>) -> String {
        self.holder(&format!("restore {}", target.unwrap_or_default()))
    }

    fn mirrored_holder(&self, tenant: &str) -> String {
        self.holder(&format!("mirror {tenant}"))
    }

    /// The first half of a holder stands for the cluster. Neither half reveals a tenant's id.
    fn holder(&self, restore: &str) -> String {
        self.half_name(&self.cluster_id) + &self.half_name(restore)
    }

    fn half_name(&self, text: &str) -> String {
        let mut name = self.repository.name_of(&hex::encode(&digest(text.as_bytes())));
        name.truncate(name.len() / 2);
        name
    }
}

fn backup_of<'a>(index: &'a Index, restore: &UnfinishedRestore) -> Option<&'a str> {
    index.find(restore.backup.get(..2 * NAMING_BYTES)?)
}

/// The result of [`abandon_restore`].
#[derive(Debug, serde::Serialize)]
pub struct Abandoned {
    /// The backups that the restores have kept.
    pub backups: Vec<String>,
    /// The tenants that keep what a restore in place has written.
    pub tenants: Vec<String>,
}

/// Gives up the unfinished restores into one tenant, or into all tenants of a cluster. Changes no
/// scroll, so the operator must first purge the tenants that the restores have created.
pub async fn abandon_restore(
    api: &Api,
    options: &RepositoryOptions,
    target: Option<&str>,
) -> Result<Abandoned, BackupError> {
    Repository::read_with(options, async |repository| {
        let restores = Restores::read(api, repository).await?;
        let tenants: Vec<_> =
            restores.unfinished_of(target).map(|it| it.tenant_id.clone()).collect();
        // The records of a backup lack the tenants that a restore is creating.
        let existing = Records::read(api).await?.tenants;
        let created = tenants.iter().filter(|id| !existing.contains_key(*id));
        let created: Vec<_> = created.cloned().collect();
        if !created.is_empty() {
            return Err(BackupError::PartlyRestored { tenants: created });
        }
        for tenant in &tenants {
            api.record_in_place(tenant, None).await?;
        }
        let prefixes = match target {
            Some(tenant) => vec![restores.own_holder(target), restores.mirrored_holder(tenant)],
            None => vec![restores.half_name(&restores.cluster_id)],
        };
        let is_held = |pin: &Pin| prefixes.iter().any(|prefix| pin.holder.starts_with(prefix));
        let mut backups = restores.unpin(is_held).await?;
        backups.sort();
        backups.dedup();
        Ok(Abandoned { backups, tenants })
    })
    .await
}
