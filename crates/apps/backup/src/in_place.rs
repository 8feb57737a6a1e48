//! Restores a tenant that still exists: compares its scrolls with those of a backup, and writes the
//! differences as ordinary changes. So keys, settings, history and watchers stay.
//!
//! The backup is verified and compared, and the plan is [checked](preflight), before the first
//! change. Changes that free space come first, so that the quota rejects no change if the final
//! state fits. Each change requires the revision that was compared, so it overwrites no later write
//! and no lock that was just acquired.
//! From the first change to the last, the tenant's record says that the restore is unfinished.

mod plan;
mod preflight;
mod rules;

use chrono::{DateTime, SecondsFormat};
use futures_util::future::LocalBoxFuture;
use ranch_api::admin::{ExportPiece, ExportedTenant, ShardExport};
use ranch_http_client::ClientError;
use ranch_http_client::api::{
    self, Action, Attributes, Contents, Op, Precondition, SMALL_BYTES, TransferError, Transfers,
    Upload, batches,
};
use ranch_proto::backup;
use ranch_proto::schema::{BackupScroll, TenantRecord};
use serde::Serialize;

use crate::api::Api;
use crate::error::BackupError;
use crate::index::Index;
use crate::manifest::StoredTenant;
use crate::repository::{Repository, RepositoryOptions, StoredBackup};
use crate::restore::TenantSelection;
use crate::restores::Restores;
use crate::slices;
use crate::source::{BackupChoice, Source};
use crate::take::Records;
use crate::transfer_rate::TransferRate;
use crate::verify::read_scrolls;
use plan::{Address, Plan, Planner, WriteKind};
use rules::{Rules, attributes_of};

/// Maximum operations in one batch.
const BATCH_OPS_MAX: usize = 1_000;
/// Bytes of contents from which the writes that were read so far are sent.
const PENDING_BYTES_MAX: usize = 4 << 20;

/// Archives the tenant, which is at the given revision. Returns the file, or why that has failed.
pub type Archiver = Box<dyn Fn(u64) -> LocalBoxFuture<'static, Result<String, String>>>;

pub struct InPlaceOptions {
    pub repository: RepositoryOptions,
    pub backup: BackupChoice,
    pub selection: TenantSelection,
    /// Also write and delete scrolls that expire, although they may be locks.
    pub include_expiring: bool,
    /// Write into a tenant that has the same id as the one in the backup, but was created
    /// separately.
    pub allow_other_origin: bool,
    /// Count the changes without making them.
    pub dry_run: bool,
    /// Maximum write rate; 0 for no limit.
    pub rate_mb_s: f64,
    /// Runs before the first change, unless the history can undo the restore.
    pub archiver: Option<Archiver>,
}

/// Numbers of scrolls by what happened to them.
#[derive(Debug, Serialize)]
pub struct InPlaceSummary {
    pub backup: String,
    pub tenant: String,
    pub dry_run: bool,
    pub created: usize,
    /// Scrolls whose contents, attributes or expiry were different.
    pub replaced: usize,
    pub deleted: usize,
    pub unchanged: u64,
    /// Scrolls that differ, but were left as they are because they may be locks.
    pub skipped_expiring: u64,
    /// Scrolls that were left as they are because clients changed them during the restore, or
    /// because they are newer than the backup of a tenant with a loss.
    pub skipped_newer: u64,
    /// The skipped scrolls that clients have recreated after a loss. Only the backup has their
    /// earlier texts.
    pub conflicts: Vec<Address>,
    /// Whether the mark of a loss was cleared.
    pub cleared_loss: bool,
    /// The tenant's revision before the restore.
    pub undo_at: u64,
    /// Whether the history still has all versions of that revision, as far as the ranch tells.
    pub can_undo: bool,
    /// The file with the tenant as it was, if its history might not have kept that.
    pub archive: Option<String>,
}

pub async fn restore_in_place(
    api: &Api,
    options: &InPlaceOptions,
) -> Result<InPlaceSummary, BackupError> {
    Repository::read_with(&options.repository, async |repository| {
        let target = Some(options.selection.name.as_str());
        let index = Index::open(repository).await?;
        let restores = Restores::read(api, repository).await?;
        let backup = restores.choose(&index, &options.backup, target).await?;
        if options.dry_run {
            return Box::pin(restore(api, repository, &index, backup, options)).await;
        }
        let begun = restores.begin(&backup.name, target).await?;
        let result = Box::pin(restore(api, repository, &index, backup, options)).await;
        restores.end(begun, &result).await;
        result
    })
    .await
}

async fn restore(
    api: &Api,
    repository: &Repository,
    index: &Index,
    backup: StoredBackup,
    options: &InPlaceOptions,
) -> Result<InPlaceSummary, BackupError> {
    let TenantSelection { tenant: id, name } = &options.selection;
    let source = Source::of_tenant(repository, index, backup, &options.backup, id, false).await?;
    let stored = source.tenant(id)?;
    let (record, export) = open_export(api, name).await?;
    let comparing = async {
        // Restoring under another id implies that the tenants differ, so their origins are not
        // compared.
        if id == name && !options.allow_other_origin {
            check_origin(api, &source, &record).await?;
        }
        let rules = Rules {
            include_expiring: options.include_expiring,
            only_adds: record.loss.is_some() || source.has_loss(id),
            clock_ms: source.expiry_clock_at(stored, api.now_ms().await?),
        };
        compare(api, repository, &record, &export, stored, rules).await
    };
    let compared = comparing.await;
    api.close(&export).await;
    let (mut plan, undo_at) = compared?;
    confirm(api, &record).await?;
    Box::pin(preflight::check(api, &record, &plan, options.dry_run)).await?;
    let created = plan.writes.iter().filter(|write| write.kind == WriteKind::Create).count();
    let mut summary = InPlaceSummary {
        backup: source.backup_of(id).to_owned(),
        tenant: name.clone(),
        dry_run: options.dry_run,
        created,
        replaced: plan.writes.len() - created,
        deleted: plan.deletions.len(),
        unchanged: plan.unchanged,
        skipped_expiring: plan.expiring,
        skipped_newer: plan.newer,
        conflicts: std::mem::take(&mut plan.conflicts),
        cleared_loss: false,
        undo_at,
        can_undo: record.history_s != Some(0),
        archive: None,
    };
    if options.dry_run {
        return Ok(summary);
    }
    if !record.enabled {
        return Err(BackupError::TenantDisabled { tenant: name.clone() });
    }
    // The archive follows the comparison, so it has every version that the plan can replace.
    if let Some(archiver) = &options.archiver
        && !preflight::is_undoable(api, &record, &plan).await?
    {
        let failed = |reason| BackupError::NotArchived { tenant: name.clone(), reason };
        summary.archive = Some(archiver(undo_at).await.map_err(failed)?);
    }
    let transfers = Transfers::new(&api.scrolls(name)).await?;
    api.record_in_place(name, Some(&source.backup.digest)).await?;
    let limiter = TransferRate::new(options.rate_mb_s);
    let mut writer = Writer { api, tenant: name, transfers, limiter, summary: &mut summary };
    writer.apply(repository, stored, &plan).await.map_err(|error| BackupError::InPlace {
        tenant: name.clone(),
        undo_at,
        source: Box::new(error),
    })?;
    api.record_in_place(name, None).await?;
    if let Ok(usage) = api.scrolls(name).usage().await {
        summary.can_undo &= usage.history_complete_from <= undo_at;
    }
    // The mark protects the backup from pruning, so it stays while only the backup has some texts.
    let is_complete =
        id == name && !source.backup.manifest.is_marked(id) && summary.conflicts.is_empty();
    if let Some(loss) = record.loss.filter(|_| is_complete || options.backup.accept_loss) {
        api.clear_loss(name, loss.recovered_ms).await?;
        summary.cleared_loss = true;
    }
    Ok(summary)
}

/// Opens an export of the shard that has the tenant.
async fn open_export(api: &Api, id: &str) -> Result<(TenantRecord, ShardExport), BackupError> {
    let tenant = id.to_owned();
    let Some(record) = Records::read(api).await?.tenants.remove(id) else {
        return Err(BackupError::NotInRanch { tenant });
    };
    let export = api.open(record.shard).await?;
    Ok((record, export))
}

/// Checks that the export was of this tenant, and that the id still leads to it.
async fn confirm(api: &Api, record: &TenantRecord) -> Result<(), BackupError> {
    let records = Records::read(api).await?;
    let loss = records.tenants.get(&record.id).and_then(|now| now.loss);
    if records.confirm(record) && loss.is_none_or(|loss| Some(loss) == record.loss) {
        return Ok(());
    }
    Err(BackupError::TenantMoved { tenant: record.id.clone() })
}

/// Checks that a tenant of the ranch is the one with its id in the backup. A restore keeps the time
/// of its creation. A recovery that finds the rows of a lost tenant keeps only its generation.
async fn check_origin(
    api: &Api,
    source: &Source,
    current: &TenantRecord,
) -> Result<(), BackupError> {
    let stored = source.records.tenants.get(&current.id).cloned().unwrap_or_default();
    if stored.created_ms == current.created_ms
        || stored.generation == current.generation
            && api.info().await?.cluster_id == source.backup.manifest.cluster_id
    {
        return Ok(());
    }
    let created = |tenant: &TenantRecord| {
        let time = DateTime::from_timestamp_millis(tenant.created_ms.cast_signed());
        time.unwrap_or_default().to_rfc3339_opts(SecondsFormat::Millis, true)
    };
    let tenant = current.id.clone();
    Err(BackupError::OtherOrigin { tenant, current: created(current), stored: created(&stored) })
}

/// Returns the changes that make a tenant equal to its backup, and its current revision.
async fn compare(
    api: &Api,
    repository: &Repository,
    record: &TenantRecord,
    export: &ShardExport,
    stored: &StoredTenant,
    rules: Rules,
) -> Result<(Plan, u64), BackupError> {
    let listed =
        api.with_retries(async || api.exported_tenants(export, 0..usize::MAX).await).await?;
    let is_it = |(_, tenant): &(usize, &ExportedTenant)| {
        tenant.tenant_id == record.id && tenant.generation == record.generation
    };
    let mut planner = Planner::new(rules, stored.chunks.len(), async |number: usize| {
        read_scrolls(repository, &stored.chunks[number]).await
    });
    // A tenant that never wrote is not listed.
    let Some((position, current)) = listed.iter().enumerate().find(is_it) else {
        return Ok((planner.finish().await?, 0));
    };
    api.with_retries(async || api.select(export, &[position]).await).await?;
    let bar = api.console.progress(current.storage_bytes, "compare");
    let mut number = 0;
    while let (ExportPiece::Chunk { is_slice, .. }, bytes) =
        api.piece_with_bytes(export, number).await?
    {
        number += 1;
        if is_slice {
            continue;
        }
        for scroll in backup::decode(bytes).map_err(|_| BackupError::Transfer)? {
            bar.inc(backup::cost(&scroll));
            planner.add_current(&scroll).await?;
        }
    }
    bar.finish_and_clear();
    Ok((planner.finish().await?, current.revision))
}

/// Sends changes in batches.
struct Writer<'a> {
    api: &'a Api,
    tenant: &'a str,
    transfers: Transfers,
    limiter: TransferRate,
    summary: &'a mut InPlaceSummary,
}

impl InPlaceSummary {
    /// Corrects the planned numbers for a change whose scroll had another revision.
    fn count_skipped(&mut self, op: &Op) {
        match (&op.action, op.if_rev) {
            (Action::Delete, _) => self.deleted -= 1,
            (_, Some(0)) => self.created -= 1,
            _ => self.replaced -= 1,
        }
        self.skipped_newer += 1;
    }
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
        let deletions = plan.deletions.iter();
        let deletions = deletions.map(|(at, revision)| op_at(Action::Delete, at, *revision));
        for ops in batches(deletions, BATCH_OPS_MAX, size_of_op) {
            self.send(&ops).await?;
        }
        let clock_ms = stored.exported.expiry_clock_ms.unwrap_or(0);
        // The operations of a batch may be applied in any order, so no batch has both kinds.
        for needs_space in [false, true] {
            let writes = plan.writes.iter().filter(|write| write.kind.needs_space() == needs_space);
            let writes: Vec<_> = writes.collect();
            for writes in writes.chunk_by(|one, next| one.chunk == next.chunk) {
                let scrolls = read_scrolls(repository, &stored.chunks[writes[0].chunk]).await?;
                let scrolls = writes.iter().map(|it| (&scrolls[it.position], it.replaces));
                self.write(repository, scrolls.collect(), clock_ms).await?;
                bar.inc(writes.iter().map(|write| write.bytes).sum());
            }
        }
        bar.finish_and_clear();
        Ok(())
    }

    /// Writes scrolls, each of which replaces the given revision.
    async fn write(
        &mut self,
        repository: &Repository,
        scrolls: Vec<(&BackupScroll, u64)>,
        clock_ms: u64,
    ) -> Result<(), BackupError> {
        let (mut ops, mut bytes) = (Vec::new(), 0);
        let last = scrolls.len().saturating_sub(1);
        for (position, (scroll, replaces)) in scrolls.into_iter().enumerate() {
            if !scroll.slices.is_empty() && scroll.length() > SMALL_BYTES {
                let op = op_of(scroll, clock_ms, replaces)?;
                self.upload(repository, scroll, &op).await?;
            } else {
                let scroll = slices::inlined(repository, scroll.clone()).await?;
                bytes += scroll.text.len();
                ops.push(op_of(&scroll, clock_ms, replaces)?);
            }
            if bytes >= PENDING_BYTES_MAX || position == last {
                bytes = 0;
                for ops in batches(std::mem::take(&mut ops), BATCH_OPS_MAX, size_of_op) {
                    self.send(&ops).await?;
                }
            }
        }
        Ok(())
    }

    /// Executes the write of a large scroll, which lacks the contents.
    async fn upload(
        &mut self,
        repository: &Repository,
        scroll: &BackupScroll,
        op: &Op,
    ) -> Result<(), BackupError> {
        let failed = || BackupError::file("read a temporary file in", &std::env::temp_dir());
        let file = slices::in_file(repository, scroll, &self.limiter).await?;
        let source = api::Source::file(file).map_err(failed())?;
        let ttl_s = op.ttl_s.map(|seconds| seconds.to_string());
        let pairs: Vec<_> = ttl_s.iter().map(|seconds| ("ttl_s", seconds.as_str())).collect();
        let upload = Upload {
            media_type: scroll.scroll_type().media_type(),
            attributes: Attributes { mtime_ms: op.mtime_ms, executable: op.executable },
            only_if: op.if_rev.map(Precondition::of_revision),
            pairs: &pairs,
            ..Upload::new(&op.c, &source)
        };
        let client = self.transfers.client.in_phext(op.p.as_deref());
        let transfers = Transfers { client, ..self.transfers.clone() };
        match transfers.upload(upload, |_| {}).await {
            Err(TransferError::Client(error)) if error.is_precondition() => {
                self.summary.count_skipped(op);
                Ok(())
            }
            Err(TransferError::Client(error)) => Err(error.into()),
            Err(TransferError::Local(error)) => Err(failed()(error)),
            Ok(_) => Ok(()),
        }
    }

    async fn send(&mut self, ops: &[Op]) -> Result<(), ClientError> {
        self.limiter.wait(ops.iter().map(size_of_op).sum::<usize>() as u64).await;
        let what = format!("changing scrolls of tenant {}", self.tenant);
        let results = self.api.scrolls(self.tenant).change_many(ops, &what).await;
        for (op, result) in ops.iter().zip(results) {
            match result {
                Err(error) if error.is_precondition() => self.summary.count_skipped(op),
                // The scroll may have expired or been deleted since the comparison.
                Err(error) if error.is_not_found() && op.action == Action::Delete => {}
                Err(ClientError::Refused { status, detail, .. }) => {
                    let what = format!(
                        "changing {} in phext {}",
                        op.c,
                        op.p.as_deref().unwrap_or_default()
                    );
                    return Err(ClientError::refused(what, status, detail));
                }
                Err(error) => return Err(error),
                Ok(_) => {}
            }
        }
        Ok(())
    }
}

/// The write that restores a scroll. The scroll gets the time to live that it had left when the
/// backup was taken, at `clock_ms` on the tenant's clock.
fn op_of(scroll: &BackupScroll, clock_ms: u64, if_rev: u64) -> Result<Op, BackupError> {
    let ttl_s = (scroll.expires_ms > 0)
        .then(|| scroll.expires_ms.saturating_sub(clock_ms).div_ceil(1_000).max(1));
    let media_type = scroll.is_file().then(|| scroll.media_type.clone());
    let write = Action::Write(Contents { bytes: scroll.text.clone(), media_type });
    let op = Op { ttl_s, ..op_at(write, &Address::of(scroll)?, if_rev) };
    let (mtime_ms, executable) = attributes_of(scroll);
    Ok(Op { mtime_ms, executable: Some(executable), ..op })
}

fn op_at(action: Action, at: &Address, if_rev: u64) -> Op {
    let op = Op::new(action, at.coordinate.clone());
    Op { p: Some(at.phext.clone()), if_rev: Some(if_rev), ..op }
}

/// Bytes of the address and the contents.
fn size_of_op(op: &Op) -> usize {
    let contents = if let Action::Write(contents) = &op.action { contents.bytes.len() } else { 0 };
    op.p.as_ref().map_or(0, String::len) + op.c.len() + contents
}
