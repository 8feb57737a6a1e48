//! Restores a backup into an empty ranch, or one tenant into any ranch. All data is verified before
//! anything is changed. An interrupted restore can be repeated: it skips tenants that are complete
//! and restores the others again.
//!
//! A tenant that is restored under another id is a copy: a new tenant, without the keys of the
//! original.
//!
//! Access that has ended since the backup stays ended, see [`crate::revocations`].

mod pace;
mod sender;

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use ranch_api::admin::{
    BeginRestoreResponse, ExistingTenant, ExistingTenants, ExpectedTotals, MissingSchedule,
};
use ranch_proto::backup::{self, Digest};
use ranch_proto::hex;
use ranch_proto::schema::{
    BackupScroll, RepositoryRecord, RestoreTenant, RestoredFrom, TenantRecord,
};

use crate::api::Api;
use crate::error::BackupError;
use crate::index::Index;
use crate::manifest::StoredTenant;
use crate::repository::{Repository, RepositoryOptions, StoredBackup};
use crate::restores::{NAMING_BYTES, Restores};
use crate::schedule;
use crate::source::{BackupChoice, DamagedTenant, Source, before_purge};
use crate::transfer_rate::TransferRate;
use crate::verify::read_scrolls;
use pace::Pace;
use sender::Sender;

/// Maximum concurrent chunks of one tenant.
const AT_ONCE: usize = 2;
/// Maximum tenants that are restored concurrently. Each keeps one shard busy.
const TENANTS_AT_ONCE: usize = 4;
/// The same for tenants of up to [`SMALL_BYTES`], which mostly wait for commits. Their commands
/// share log entries, so more of them also take less CPU time. Each needs a connection.
const SMALL_TENANTS_AT_ONCE: usize = 64;
const SMALL_BYTES: u64 = 16 << 10;
/// Maximum number of tenants that an error names.
const NAMED: usize = 5;
/// The tenant that is created with a ranch.
const DEMO: &str = "demo";
const UNPROTECTED: &str = "a restore brings back no backup schedules, notifications or heartbeats: \
    unless ranch.toml declares them, set them with `ranch backup DIR --every 1h` and `ranch notify \
    WEBHOOK`";

pub struct RestoreOptions {
    pub repository: RepositoryOptions,
    pub backup: BackupChoice,
    /// Also restore scrolls whose time to live has passed since the backup.
    pub include_expiring: bool,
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
    /// Identifies the data, so that only the same data can resume the restore.
    source_id: Digest,
    /// Whether only this tenant is restored, into a ranch in which its keys may already exist.
    is_single: bool,
    /// Whether an interrupted run may have written some of its scrolls.
    is_resumed: bool,
}

/// What is left of a chunk or tenant without its expired scrolls.
#[derive(Default)]
struct Written {
    expired: u64,
    omitted_scrolls: u64,
    omitted_bytes: u64,
    phexts: HashSet<String>,
}

#[derive(Debug, Default, serde::Serialize)]
pub struct RestoreSummary {
    pub backup: String,
    /// Number of tenants that this run restored.
    pub restored: usize,
    /// Number of tenants that an earlier run had restored.
    pub already: usize,
    /// Number of scrolls that this run restored.
    pub scrolls: u64,
    /// Number of scrolls that were not restored, because they have expired since the backup.
    pub expired: u64,
    /// Tenants that are marked in the backup, and were restored from older, complete copies.
    pub from_before_loss: Vec<String>,
    /// New key of the tenant, if only one was restored; shown only once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_key: Option<String>,
    /// Number of keys that this single tenant had before.
    pub keys: u64,
    /// Tenants that were not restored.
    pub damaged: Vec<DamagedTenant>,
    /// Tenants that are disabled, because they were disabled or purged after the backup.
    pub closed_tenants: Vec<String>,
    /// By tenant, the ids of the keys that have ended after the backup.
    pub closed_keys: BTreeMap<String, Vec<String>>,
}

pub async fn restore(api: &Api, options: &RestoreOptions) -> Result<RestoreSummary, BackupError> {
    Repository::read_with(&options.repository, async |repository| {
        let target = options.selection.as_ref().map(|one| one.name.as_str());
        let index = Index::open(repository).await?;
        let restores = Restores::read(api, repository).await?;
        let mut backup = restores.choose(&index, &options.backup, target).await?;
        if let (Some(one), None) = (&options.selection, &options.backup.name) {
            backup = before_purge(repository, &index, backup, &one.tenant).await?;
        }
        let begun = restores.begin(&backup.name, target).await?;
        let result = Box::pin(restore_from(api, repository, &index, backup, options)).await;
        restores.end(begun, &result).await;
        result
    })
    .await
}

async fn restore_from(
    api: &Api,
    repository: &Repository,
    index: &Index,
    backup: StoredBackup,
    options: &RestoreOptions,
) -> Result<RestoreSummary, BackupError> {
    let source = match &options.selection {
        Some(TenantSelection { tenant, name }) => {
            Source::of_tenant(repository, index, backup, &options.backup, tenant, tenant == name)
                .await?
        }
        None => Source::of_all_tenants(repository, index, backup, &options.backup).await?,
    };
    let restore = Restore {
        api,
        repository,
        source: &source,
        include_expiring: options.include_expiring,
        now_ms: api.now_ms().await?,
        limiter: TransferRate::new(options.rate_mb_s),
        pace: Pace::new(),
    };
    let done = match &options.selection {
        Some(one) => restore.one(source.tenant(&one.tenant)?, &one.name).await?,
        None => restore.all().await?,
    };
    if options.selection.is_none() {
        api.console.notice(UNPROTECTED);
    }
    let mut from_before_loss = source.marked;
    from_before_loss.retain(|id| source.backup.manifest.complete_tenant(id).is_some());
    let keys = source.closed.keys.into_iter();
    let closed_keys = keys
        .filter(|(tenant, _)| source.backup.manifest.tenant(tenant).is_some())
        .map(|(tenant, keys)| (tenant, keys.into_iter().map(|key| key.key_id).collect()))
        .collect();
    Ok(RestoreSummary { damaged: source.damaged, from_before_loss, closed_keys, ..done })
}

/// Whether a restore has created and completed this tenant.
fn is_restored(tenant: &ExistingTenant) -> bool {
    tenant.whole && tenant.backup.is_some()
}

/// Restores the verified tenants of one backup.
struct Restore<'a> {
    api: &'a Api,
    repository: &'a Repository,
    source: &'a Source,
    include_expiring: bool,
    /// The time of the ranch.
    now_ms: u64,
    limiter: TransferRate,
    pace: Pace,
}

impl Restore<'_> {
    /// Restores all tenants into an empty ranch.
    async fn all(&self) -> Result<RestoreSummary, BackupError> {
        let tenants = &self.source.backup.manifest.tenants;
        let there = self.api.tenants().await?;
        let others = self.other_tenants(&there);
        if !others.is_empty() {
            let is_unused = |it: &ExistingTenant| it.tenant_id == DEMO && there.untouched_demo;
            if there.tenants.iter().all(|it| is_restored(it) || is_unused(it)) {
                self.api.console.notice("an earlier restore of the existing tenants has finished");
            }
            let more = if others.len() > NAMED { " …" } else { "" };
            let tenants = others[..others.len().min(NAMED)].join(", ") + more;
            return Err(BackupError::NotEmpty { tenants });
        }
        let demo = there.untouched_demo && tenants.iter().any(|tenant| tenant.id() == DEMO);
        // The backup has its own tenant `demo`, which replaces the ranch's unused one.
        if demo && !self.api.purge(DEMO).await? {
            return Err(BackupError::StillThere { tenant: DEMO.to_owned() });
        }
        if self.source.records.forbids_child_keys {
            self.api.forbid_child_keys().await?;
            self.api.console.notice("as in the backed-up ranch, tenants cannot create keys");
        }
        // Before any tenant, so that no interruption leaves a restored cluster without the report.
        for RepositoryRecord { name, interval_s, .. } in &self.source.records.schedules {
            let missing = MissingSchedule { repository: name.clone(), every_s: *interval_s };
            schedule::note_missing(self.api, &missing).await?;
        }
        let bytes = tenants.iter().map(|tenant| tenant.exported.storage_bytes);
        let bar = self.api.console.progress(bytes.sum(), "restore");
        let begun: HashSet<_> = there.tenants.iter().map(|it| it.tenant_id.as_str()).collect();
        let beginning = tenants.iter().map(|tenant| {
            let (name, source_id) = (tenant.id(), self.source.backup.digest);
            let is_resumed = begun.contains(name) && !(demo && name == DEMO);
            self.begin(TenantRestore { tenant, name, source_id, is_single: false, is_resumed })
        });
        // All tenants begin before any ends, so the ranch knows at each moment that the restore is
        // unfinished.
        let begun: Vec<_> =
            stream::iter(beginning).buffered(SMALL_TENANTS_AT_ONCE).try_collect().await?;
        self.record_ends().await?;
        let (mut small, large): (Vec<_>, Vec<_>) = begun
            .into_iter()
            .partition(|(restore, _)| restore.tenant.exported.storage_bytes <= SMALL_BYTES);
        // Only commands for the same shard can share a log entry.
        small.sort_by_key(|(_, begun)| begun.shard);
        let mut done: Vec<RestoreSummary> = Vec::new();
        for (some, at_once) in [(small, SMALL_TENANTS_AT_ONCE), (large, TENANTS_AT_ONCE)] {
            let jobs = some.into_iter().map(|(restore, begun)| self.fill(restore, begun, &bar));
            let filled: Vec<_> = stream::iter(jobs).buffer_unordered(at_once).try_collect().await?;
            done.extend(filled);
        }
        bar.finish_and_clear();
        let sum = |of: fn(&RestoreSummary) -> usize| done.iter().map(of).sum();
        let mut closed_tenants: Vec<_> =
            done.iter().flat_map(|one| &one.closed_tenants).cloned().collect();
        closed_tenants.sort();
        Ok(RestoreSummary {
            closed_tenants,
            restored: sum(|one| one.restored),
            already: sum(|one| one.already),
            scrolls: done.iter().map(|one| one.scrolls).sum(),
            expired: done.iter().map(|one| one.expired).sum(),
            ..self.empty_summary()
        })
    }

    /// Restores one tenant into a ranch that may have others.
    async fn one(&self, tenant: &StoredTenant, name: &str) -> Result<RestoreSummary, BackupError> {
        let there = self.api.tenants().await?;
        let known = there.tenants.iter().find(|known| known.tenant_id == name);
        let is_usable = |id: &Digest| {
            known.is_none_or(|known| !known.whole && known.backup == Some(hex::encode(id)))
        };
        if known.is_some_and(is_restored) {
            // This is still a refusal, because clients may have changed the tenant since.
            self.api.console.notice(&format!(
                "an earlier restore of tenant {name} has finished; if you need a key, run \
                 `ranch tenant key add {name}`"
            ));
        }
        let source_id = self.source_ids(tenant, name).into_iter().find(is_usable);
        let source_id =
            source_id.ok_or_else(|| BackupError::TenantExists { tenant: name.to_owned() })?;
        let bar = self.api.console.progress(tenant.exported.storage_bytes, "restore");
        let restore =
            TenantRestore { tenant, name, source_id, is_single: true, is_resumed: known.is_some() };
        let (restore, begun) = self.begin(restore).await?;
        self.record_ends().await?;
        let done = self.fill(restore, begun, &bar).await?;
        bar.finish_and_clear();
        Ok(done)
    }

    async fn record_ends(&self) -> Result<(), BackupError> {
        self.source.closed.record(self.api, &self.source.records.salts).await
    }

    fn empty_summary(&self) -> RestoreSummary {
        let backup = self.source.backup.name.clone();
        RestoreSummary { backup, ..RestoreSummary::default() }
    }

    /// Tenants of the ranch that were not restored from this backup.
    fn other_tenants(&self, there: &ExistingTenants) -> Vec<String> {
        let mine = hex::encode(&self.source.backup.digest);
        let others = there.tenants.iter().filter(|known| {
            let untouched = known.tenant_id == DEMO && there.untouched_demo;
            !untouched && known.backup.as_ref() != Some(&mine)
        });
        others.map(|known| known.tenant_id.clone()).collect()
    }

    /// Adds a tenant with its keys, but without scrolls.
    async fn begin<'a>(
        &self,
        restore: TenantRestore<'a>,
    ) -> Result<(TenantRestore<'a>, BeginRestoreResponse), BackupError> {
        Ok((restore, self.api.begin(restore.name, &self.request(restore)?).await?))
    }

    /// Writes the scrolls of a tenant that has begun, and finishes it.
    async fn fill(
        &self,
        restore: TenantRestore<'_>,
        begun: BeginRestoreResponse,
        bar: &ProgressBar,
    ) -> Result<RestoreSummary, BackupError> {
        let TenantRestore { tenant, name, is_single, is_resumed, .. } = restore;
        let none = RestoreSummary { keys: begun.keys, ..self.empty_summary() };
        let is_closed = self.source.closed.tenants.contains(name);
        let closed = |status: &str| {
            Vec::from_iter((is_closed && status == "disabled").then(|| name.to_owned()))
        };
        if begun.whole {
            return Ok(RestoreSummary {
                already: 1,
                closed_tenants: closed(&begun.status),
                ..none
            });
        }
        // An expired lock must not return. A copy under another id keeps such scrolls, because its
        // locks do not affect the clients of the original.
        let omits_expired = tenant.exported.expiry_clock_ms.is_some()
            && name == tenant.id()
            && !self.include_expiring;
        let clock_ms = self.source.expiry_clock_at(tenant, self.now_ms);
        let sender = Sender {
            api: self.api,
            repository: self.repository,
            limiter: &self.limiter,
            pace: &self.pace,
            bar,
            tenant: name,
            shared_paths: self.source.records.shared_paths,
        };
        let chunks = stream::iter(&tenant.chunks).map(|chunk| async move {
            let mut scrolls = read_scrolls(self.repository, chunk).await?;
            let written = if omits_expired {
                omit_expired(&mut scrolls, clock_ms, is_resumed)
            } else {
                Written::default()
            };
            sender.send(scrolls).await?;
            Ok::<_, BackupError>(written)
        });
        let chunks = chunks.buffer_unordered(self.limiter.concurrency(AT_ONCE));
        let written =
            chunks.try_fold(Written::default(), async |sum, one| Ok(sum.plus(one))).await?;
        let expected = ExpectedTotals {
            scrolls: tenant.exported.scrolls - written.omitted_scrolls,
            storage_bytes: tenant.exported.storage_bytes - written.omitted_bytes,
            phexts: if omits_expired {
                written.phexts.len() as u64
            } else {
                tenant.exported.phexts
            },
            revision: tenant.exported.revision,
            last_write_ms: tenant.exported.last_write_ms,
            expiry_clock_ms: tenant.exported.expiry_clock_ms,
            new_key: is_single,
        };
        let finished = self.api.finish(name, &expected).await?;
        if finished.status == "disabled" && !is_closed {
            self.api.console.notice(&format!("tenant {name} is disabled, as in the backup"));
        }
        Ok(RestoreSummary {
            restored: 1,
            scrolls: tenant.exported.scrolls - written.expired,
            expired: written.expired,
            closed_tenants: closed(&finished.status),
            api_key: finished.api_key,
            ..none
        })
    }

    /// The id of the data of a single tenant, and the one that version 0.4.0 gives it. The first
    /// begins like the digest of the backup, so that a backup run can find and pin that backup.
    fn source_ids(&self, tenant: &StoredTenant, name: &str) -> [Digest; 2] {
        let mut id = self.source.backup.digest;
        if name == tenant.id() {
            return [id; 2];
        }
        let hash = backup::digest(&[&id[..], tenant.id().as_bytes()].concat());
        id[NAMING_BYTES..].copy_from_slice(&hash[NAMING_BYTES..]);
        [id, hash]
    }

    /// Builds the request to restore a tenant with its keys.
    fn request(
        &self,
        TenantRestore { tenant, name, source_id, is_single, .. }: TenantRestore<'_>,
    ) -> Result<RestoreTenant, BackupError> {
        let records = &self.source.records;
        let record = records.tenants.get(tenant.id()).ok_or_else(|| BackupError::Tenant {
            tenant: tenant.id().to_owned(),
            fault: "has no record".to_owned(),
        })?;
        let restored = RestoredFrom {
            backup: Bytes::copy_from_slice(&source_id),
            enabled: record.enabled,
            complete: false,
        };
        let keys = records.keys.get(tenant.id()).into_iter().flatten().cloned();
        let (child_keys, keys) = keys.partition(|key| key.parent.is_some());
        let dropped = self.source.closed.dropped.get(name).into_iter().flatten();
        Ok(RestoreTenant {
            tenant: Some(TenantRecord {
                id: name.to_owned(),
                restored: Some(restored),
                // The id and this time identify a tenant across restores and clusters.
                created_ms: if name == record.id { record.created_ms } else { self.now_ms },
                loss: None,
                in_place: None,
                ..record.clone()
            }),
            keys,
            child_keys,
            withdrawn_keys: dropped.cloned().collect(),
            salts: records.salts.clone(),
            all_keys_or_none: is_single,
            ..RestoreTenant::default()
        })
    }
}

impl Written {
    fn plus(mut self, other: Self) -> Self {
        self.expired += other.expired;
        self.omitted_scrolls += other.omitted_scrolls;
        self.omitted_bytes += other.omitted_bytes;
        self.phexts.extend(other.phexts);
        self
    }
}

/// Removes the scrolls that are due at `clock_ms`. An interrupted run may have written them
/// already, so a resumed one writes them with a deadline that has passed.
fn omit_expired(scrolls: &mut Vec<BackupScroll>, clock_ms: u64, is_resumed: bool) -> Written {
    let mut written = Written::default();
    scrolls.retain_mut(|scroll| {
        if has_expired(scroll, clock_ms) {
            written.expired += 1;
            scroll.expires_ms = 1;
            if !is_resumed {
                written.omitted_scrolls += 1;
                written.omitted_bytes += backup::cost(scroll);
                return false;
            }
        }
        written.phexts.insert(scroll.phext.clone());
        true
    });
    written
}

/// Whether a scroll has a deadline that has passed when its tenant's clock shows `clock_ms`.
pub fn has_expired(scroll: &BackupScroll, clock_ms: u64) -> bool {
    (1..clock_ms).contains(&scroll.expires_ms)
}
