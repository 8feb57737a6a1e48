//! Restores a tenant that still exists: compares its scrolls with those of a backup, and writes the
//! differences as ordinary changes. So keys, settings, history and watchers stay.
//!
//! The backup is verified and compared before the first change. Changes that free space come first,
//! so that the quota rejects no change if the final state fits.

mod plan;

use ranch_api::admin::{ExportPiece, ExportedTenant, ShardExport};
use ranch_proto::backup;
use ranch_proto::schema::{BackupScroll, TenantRecord};
use serde::Serialize;

use crate::api::{Api, BatchOp};
use crate::error::BackupError;
use crate::manifest::StoredTenant;
use crate::rate_limiter::RateLimiter;
use crate::repository::{Repository, RepositoryOptions};
use crate::restore::TenantSelection;
use crate::source::Source;
use crate::take::Records;
use crate::verify::read_scrolls;
use plan::{Address, Plan, Planner, WriteKind};

/// Maximum operations in one batch.
const BATCH_OPS_MAX: usize = 1_000;
/// Maximum bytes of texts and addresses in one batch. A larger scroll is written by itself.
const BATCH_BYTES_MAX: usize = 1 << 20;

pub struct InPlaceOptions {
    pub repository: RepositoryOptions,
    /// Name of the backup; `None` for the newest.
    pub backup: Option<String>,
    pub selection: TenantSelection,
    /// Count the changes without making them.
    pub dry_run: bool,
    /// Maximum write rate; 0 for no limit.
    pub rate_mb_s: f64,
}

/// Numbers of scrolls by what happened to them.
#[derive(Debug, Serialize)]
pub struct InPlaceSummary {
    pub backup: String,
    pub tenant: String,
    pub dry_run: bool,
    pub created: usize,
    /// Scrolls whose text or expiry was different.
    pub replaced: usize,
    pub deleted: usize,
    pub unchanged: u64,
    /// The tenant's revision before the restore.
    pub undo_at: u64,
}

pub async fn restore_in_place(
    api: &Api,
    options: &InPlaceOptions,
) -> Result<InPlaceSummary, BackupError> {
    Repository::read_with(&options.repository, async |repository| {
        Box::pin(restore(api, repository, options)).await
    })
    .await
}

async fn restore(
    api: &Api,
    repository: &Repository,
    options: &InPlaceOptions,
) -> Result<InPlaceSummary, BackupError> {
    let TenantSelection { tenant: id, name } = &options.selection;
    let source = Source::of_tenant(repository, options.backup.as_deref(), id).await?;
    let stored = source.tenant(id)?;
    let (record, export) = open_export(api, name).await?;
    let compared = compare(api, repository, &record, &export, stored).await;
    api.close(&export).await;
    let (plan, undo_at) = compared?;
    let count = |kind| plan.writes.iter().filter(|write| write.kind == kind).count();
    let created = count(WriteKind::Create);
    let needs_space = created + count(WriteKind::Grow) > 0;
    if let Some(quota) = record.quota_bytes.filter(|quota| *quota < stored.exported.storage_bytes)
        && needs_space
    {
        return Err(BackupError::Quota {
            tenant: name.clone(),
            bytes: stored.exported.storage_bytes,
            quota,
        });
    }
    if !options.dry_run {
        if !record.enabled {
            return Err(BackupError::TenantDisabled { tenant: name.clone() });
        }
        let limiter = RateLimiter::new(options.rate_mb_s);
        let mut writer = Writer { api, tenant: name, limiter, ops: Vec::new(), bytes: 0 };
        writer.apply(repository, stored, &plan).await.map_err(|error| BackupError::InPlace {
            tenant: name.clone(),
            undo_at,
            source: Box::new(error),
        })?;
    }
    Ok(InPlaceSummary {
        backup: source.backup.name.clone(),
        tenant: name.clone(),
        dry_run: options.dry_run,
        created,
        replaced: plan.writes.len() - created,
        deleted: plan.deletions.len(),
        unchanged: plan.unchanged,
        undo_at,
    })
}

/// Opens an export of the shard that has the tenant.
async fn open_export(api: &Api, id: &str) -> Result<(TenantRecord, ShardExport), BackupError> {
    let tenant = id.to_owned();
    let Some(record) = Records::decode(api.records().await?)?.tenants.remove(id) else {
        return Err(BackupError::NotInRanch { tenant });
    };
    let export = api.open(record.shard).await?;
    if !Records::decode(api.records().await?)?.confirm(&record) {
        api.close(&export).await;
        return Err(BackupError::TenantMoved { tenant });
    }
    Ok((record, export))
}

/// Returns the changes that make a tenant equal to its backup, and its current revision.
async fn compare(
    api: &Api,
    repository: &Repository,
    record: &TenantRecord,
    export: &ShardExport,
    stored: &StoredTenant,
) -> Result<(Plan, u64), BackupError> {
    let listed = api.exported_tenants(export).await?.ok_or(BackupError::OldRanch)?;
    let is_it = |(_, tenant): &(usize, &ExportedTenant)| {
        tenant.tenant_id == record.id && tenant.generation == record.generation
    };
    let mut planner = Planner::new(stored.chunks.len(), async |number: usize| {
        read_scrolls(repository, &stored.chunks[number]).await
    });
    // A tenant that never wrote is not listed.
    let Some((position, current)) = listed.iter().enumerate().find(is_it) else {
        return Ok((planner.finish().await?, 0));
    };
    if !api.select(export, &[position]).await? {
        return Err(BackupError::OldRanch);
    }
    let bar = api.console.progress(current.storage_bytes, "compare");
    let mut number = 0;
    while let (ExportPiece::Chunk { .. }, bytes) = api.piece_with_bytes(export, number).await? {
        bar.inc(bytes.len() as u64);
        for scroll in backup::decode(bytes).map_err(|_| BackupError::Transfer)? {
            planner.add_current(&scroll).await?;
        }
        number += 1;
    }
    bar.finish_and_clear();
    Ok((planner.finish().await?, current.revision))
}

/// Sends changes in batches.
struct Writer<'a> {
    api: &'a Api,
    tenant: &'a str,
    limiter: RateLimiter,
    ops: Vec<BatchOp>,
    /// Size of `ops`.
    bytes: usize,
}

impl Writer<'_> {
    async fn apply(
        &mut self,
        repository: &Repository,
        stored: &StoredTenant,
        plan: &Plan,
    ) -> Result<(), BackupError> {
        let total = plan.writes.iter().map(|write| write.bytes).sum();
        let bar = self.api.console.progress(total, "restore");
        for Address { phext, coordinate } in &plan.deletions {
            let (p, c) = (phext.clone(), coordinate.clone());
            self.push(BatchOp { op: "delete", p, c, text: None, ttl_s: None }).await?;
        }
        for needs_space in [false, true] {
            // The operations of a batch may be applied in any order.
            self.flush().await?;
            let writes = plan.writes.iter().filter(|write| write.kind.needs_space() == needs_space);
            let writes: Vec<_> = writes.collect();
            for writes in writes.chunk_by(|one, next| one.chunk == next.chunk) {
                let scrolls = read_scrolls(repository, &stored.chunks[writes[0].chunk]).await?;
                for write in writes {
                    let clock_ms = stored.exported.expiry_clock_ms.unwrap_or(0);
                    self.push(op_of(&scrolls[write.position], clock_ms)?).await?;
                    bar.inc(write.bytes);
                }
            }
        }
        bar.finish_and_clear();
        self.flush().await
    }

    async fn push(&mut self, op: BatchOp) -> Result<(), BackupError> {
        let bytes = op.p.len() + op.c.len() + op.text.as_ref().map_or(0, String::len);
        if self.ops.len() >= BATCH_OPS_MAX || self.bytes + bytes > BATCH_BYTES_MAX {
            self.flush().await?;
        }
        if bytes > BATCH_BYTES_MAX {
            self.limiter.wait(bytes as u64).await;
            return Ok(self.api.write(self.tenant, op).await?);
        }
        self.ops.push(op);
        self.bytes += bytes;
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), BackupError> {
        if self.ops.is_empty() {
            return Ok(());
        }
        self.limiter.wait(std::mem::take(&mut self.bytes) as u64).await;
        Ok(self.api.batch(self.tenant, &std::mem::take(&mut self.ops)).await?)
    }
}

/// The write that restores a scroll. The scroll gets the time to live that it had left when the
/// backup was taken, at `clock_ms` on the tenant's clock.
fn op_of(scroll: &BackupScroll, clock_ms: u64) -> Result<BatchOp, BackupError> {
    let Address { phext: p, coordinate: c } = Address::of(scroll)?;
    let ttl_s = (scroll.expires_ms > 0)
        .then(|| scroll.expires_ms.saturating_sub(clock_ms).div_ceil(1_000).max(1));
    let text = Some(String::from_utf8_lossy(&scroll.text).into_owned());
    Ok(BatchOp { op: "write", p, c, text, ttl_s })
}
