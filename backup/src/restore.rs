//! Restores a backup into an empty ranch, or one tenant into any ranch. All data is verified before
//! anything is changed. An interrupted restore can be repeated: it skips tenants that are complete
//! and restores the others again.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use ranch_api::admin::{ExistingTenants, ExpectedTotals};
use ranch_proto::hex;
use ranch_proto::schema::{KeyRecord, RestoreTenant, RestoredFrom, TenantRecord};

use crate::api::Api;
use crate::error::BackupError;
use crate::manifest::StoredTenant;
use crate::rate_limiter::RateLimiter;
use crate::repository::{Repository, RepositoryOptions, StoredBackup};
use crate::source::{DamagedTenant, Source};
use crate::verify::BackupRecords;

/// Maximum concurrent chunks of one tenant.
const AT_ONCE: usize = 2;
/// Maximum tenants that are restored concurrently. Each keeps one shard busy.
const TENANTS_AT_ONCE: usize = 4;
/// Maximum number of tenants that an error names.
const NAMED: usize = 5;
/// The tenant that is created with a ranch.
const DEMO: &str = "demo";

pub struct RestoreOptions {
    pub repository: RepositoryOptions,
    /// Name of the backup; `None` for the newest.
    pub backup: Option<String>,
    /// The only tenant to restore; `None` for all.
    pub selection: Option<TenantSelection>,
    /// Maximum write rate; 0 for no limit.
    pub rate_mb_s: f64,
}

/// A tenant to restore under a given id.
pub struct TenantSelection {
    /// Its id in the backup.
    pub tenant: String,
    /// Its id in the ranch.
    pub name: String,
}

#[derive(Clone, Copy)]
struct TenantRestore<'a> {
    tenant: &'a StoredTenant,
    name: &'a str,
    /// Whether only this tenant is restored, into a ranch in which its keys may already exist.
    is_single: bool,
}

#[derive(Debug, serde::Serialize)]
pub struct RestoreSummary {
    pub backup: String,
    /// Number of tenants that this run restored.
    pub restored: usize,
    /// Number of tenants that an earlier run had restored.
    pub already: usize,
    /// Number of scrolls that this run restored.
    pub scrolls: u64,
    /// New key of the tenant, if only one was restored; shown only once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_key: Option<String>,
    /// Number of keys that this single tenant had before.
    pub keys: u64,
    /// Tenants that were not restored.
    pub damaged: Vec<DamagedTenant>,
}

pub async fn restore(api: &Api, options: &RestoreOptions) -> Result<RestoreSummary, BackupError> {
    Repository::read_with(&options.repository, async |repository| {
        Box::pin(restore_from(api, repository, options)).await
    })
    .await
}

async fn restore_from(
    api: &Api,
    repository: &Repository,
    options: &RestoreOptions,
) -> Result<RestoreSummary, BackupError> {
    let name = options.backup.as_deref();
    let source = match &options.selection {
        Some(one) => Source::of_tenant(repository, name, &one.tenant).await?,
        None => Source::of_all_tenants(repository, name).await?,
    };
    let limiter = RateLimiter::new(options.rate_mb_s);
    let restore =
        Restore { api, repository, stored: &source.backup, records: &source.records, limiter };
    let done = match &options.selection {
        Some(one) => restore.one(source.tenant(&one.tenant)?, &one.name).await?,
        None => restore.all().await?,
    };
    Ok(RestoreSummary { damaged: source.damaged, ..done })
}

/// Restores the verified tenants of one backup.
struct Restore<'a> {
    api: &'a Api,
    repository: &'a Repository,
    stored: &'a StoredBackup,
    records: &'a BackupRecords,
    limiter: RateLimiter,
}

impl Restore<'_> {
    /// Restores all tenants into an empty ranch.
    async fn all(&self) -> Result<RestoreSummary, BackupError> {
        let tenants = &self.stored.manifest.tenants;
        let there = self.api.tenants().await?;
        let others = self.other_tenants(&there);
        if !others.is_empty() {
            let more = if others.len() > NAMED { " …" } else { "" };
            let tenants = others[..others.len().min(NAMED)].join(", ") + more;
            return Err(BackupError::NotEmpty { tenants });
        }
        let demo = there.untouched_demo && tenants.iter().any(|tenant| tenant.id() == DEMO);
        // The backup has its own tenant `demo`, which replaces the ranch's unused one.
        if demo && !self.api.purge(DEMO).await? {
            return Err(BackupError::StillThere { tenant: DEMO.to_owned() });
        }
        let bytes = tenants.iter().flat_map(|tenant| &tenant.chunks).map(|chunk| chunk.bytes);
        let bar = self.api.console.progress(bytes.sum(), "restore");
        let jobs = tenants.iter().map(|tenant| {
            self.tenant(TenantRestore { tenant, name: tenant.id(), is_single: false }, &bar)
        });
        let done: Vec<RestoreSummary> =
            stream::iter(jobs).buffer_unordered(TENANTS_AT_ONCE).try_collect().await?;
        bar.finish_and_clear();
        let sum = |of: fn(&RestoreSummary) -> usize| done.iter().map(of).sum();
        Ok(RestoreSummary {
            restored: sum(|one| one.restored),
            already: sum(|one| one.already),
            scrolls: done.iter().map(|one| one.scrolls).sum(),
            ..self.empty_summary()
        })
    }

    /// Restores one tenant into a ranch that may have others.
    async fn one(&self, tenant: &StoredTenant, name: &str) -> Result<RestoreSummary, BackupError> {
        let there = self.api.tenants().await?;
        let known = there.tenants.iter().find(|known| known.tenant_id == name);
        let mine = hex::encode(&self.stored.digest);
        if known.is_some_and(|known| known.whole || known.backup.as_ref() != Some(&mine)) {
            return Err(BackupError::TenantExists { tenant: name.to_owned() });
        }
        let bytes = tenant.chunks.iter().map(|chunk| chunk.bytes).sum();
        let bar = self.api.console.progress(bytes, "restore");
        let done = self.tenant(TenantRestore { tenant, name, is_single: true }, &bar).await?;
        bar.finish_and_clear();
        Ok(done)
    }

    fn empty_summary(&self) -> RestoreSummary {
        let backup = self.stored.name.clone();
        RestoreSummary {
            backup,
            restored: 0,
            already: 0,
            scrolls: 0,
            api_key: None,
            keys: 0,
            damaged: Vec::new(),
        }
    }

    /// Tenants of the ranch that were not restored from this backup.
    fn other_tenants(&self, there: &ExistingTenants) -> Vec<String> {
        let mine = hex::encode(&self.stored.digest);
        let others = there.tenants.iter().filter(|known| {
            let untouched = known.tenant_id == DEMO && there.untouched_demo;
            !untouched && known.backup.as_ref() != Some(&mine)
        });
        others.map(|known| known.tenant_id.clone()).collect()
    }

    async fn tenant(
        &self,
        restore: TenantRestore<'_>,
        bar: &ProgressBar,
    ) -> Result<RestoreSummary, BackupError> {
        let TenantRestore { tenant, name, is_single } = restore;
        let begun = self.api.begin(name, &self.begin(restore)?).await?;
        let none = RestoreSummary { keys: begun.keys, ..self.empty_summary() };
        if begun.whole {
            return Ok(RestoreSummary { already: 1, ..none });
        }
        let chunks = stream::iter(&tenant.chunks).map(|chunk| async move {
            let bytes = self.repository.chunk(chunk).await?;
            self.limiter.wait(chunk.bytes).await;
            self.api.put(name, bytes, self.records.shared_paths).await?;
            bar.inc(chunk.bytes);
            Ok::<(), BackupError>(())
        });
        chunks.buffer_unordered(self.limiter.concurrency(AT_ONCE)).try_collect::<Vec<()>>().await?;
        let expected = ExpectedTotals {
            scrolls: tenant.exported.scrolls,
            storage_bytes: tenant.exported.storage_bytes,
            phexts: tenant.exported.phexts,
            revision: tenant.exported.revision,
            last_write_ms: tenant.exported.last_write_ms,
            expiry_clock_ms: tenant.exported.expiry_clock_ms,
            new_key: is_single,
        };
        let finished = self.api.finish(name, &expected).await?;
        if finished.status == "disabled" {
            self.api.console.notice(&format!("tenant {name} is disabled, as in the backup"));
        }
        Ok(RestoreSummary {
            restored: 1,
            scrolls: tenant.exported.scrolls,
            api_key: finished.api_key,
            ..none
        })
    }

    /// Builds the request to restore a tenant with its keys.
    fn begin(
        &self,
        TenantRestore { tenant, name, is_single }: TenantRestore<'_>,
    ) -> Result<RestoreTenant, BackupError> {
        let record = self.records.tenants.get(tenant.id());
        let record = record.ok_or_else(|| BackupError::Tenant {
            tenant: tenant.id().to_owned(),
            fault: "has no record".to_owned(),
        })?;
        let restored = RestoredFrom {
            backup: Bytes::copy_from_slice(&self.stored.digest),
            enabled: record.enabled,
            complete: false,
        };
        let keys = self.records.keys.get(tenant.id()).into_iter().flatten();
        let keys = keys.map(|key| KeyRecord { tenant: name.to_owned(), ..key.clone() });
        Ok(RestoreTenant {
            tenant: Some(TenantRecord {
                id: name.to_owned(),
                restored: Some(restored),
                ..record.clone()
            }),
            keys: keys.collect(),
            salts: self.records.salts.clone(),
            all_keys_or_none: is_single,
            dead_shards: Vec::new(),
        })
    }
}
