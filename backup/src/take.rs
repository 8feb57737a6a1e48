//! Takes a backup. It opens an export of each shard, then reads one chunk of each in turn, so that
//! no export is idle for long. The list of tenants is read last. Chunks that are stored already are
//! not fetched. The manifest is written at the very end and completes the backup.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use ranch_api::admin::{ExportPiece, ShardExport};
use ranch_http_client::ClientError;
use ranch_proto::backup::{self, digest};
use ranch_proto::hex;
use ranch_proto::schema::{Record, record::Entity};

use crate::api::Api;
use crate::catalog::name_of;
use crate::dir::BackupDir;
use crate::error::BackupError;
use crate::manifest::{ChunkRef, Manifest, StoredShard, StoredTenant};
use crate::rate_limiter::RateLimiter;
use crate::scrub::Loss;

/// Maximum shards that are read concurrently, so that requests and disk writes overlap.
const CONCURRENT_SHARDS: usize = 4;
/// How long a failing export is retried before another one is opened.
const RETRY_MAX: Duration = Duration::from_secs(4);
/// Pause between attempts.
const PAUSE: Duration = Duration::from_millis(200);
/// Maximum exports that are opened of one shard.
const EXPORTS_MAX: u32 = 8;

/// Summary of a new backup.
#[derive(Debug, serde::Serialize)]
pub struct BackupSummary {
    pub name: String,
    pub tenants: usize,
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
    /// Whether this backup could not be read back.
    pub is_damaged: bool,
}

/// State of one run.
struct BackupRun<'a> {
    api: &'a Api,
    dir: &'a Arc<BackupDir>,
    limiter: &'a RateLimiter,
    bar: ProgressBar,
    /// Digests of chunks that are stored and intact.
    known: RefCell<HashSet<String>>,
    new_chunks: Cell<u64>,
    new_bytes: Cell<u64>,
}

/// Progress of one shard.
struct ShardProgress {
    export: ShardExport,
    number: u64,
    /// Chunks of the tenant that is being read.
    chunks: Vec<ChunkRef>,
    tenants: Vec<StoredTenant>,
    ended: bool,
    exports_opened: u32,
}

/// Takes one backup. The `known` chunks are stored and intact.
pub async fn take(
    api: &Api,
    dir: &Arc<BackupDir>,
    known: HashSet<String>,
    limiter: &RateLimiter,
) -> Result<(BackupSummary, Manifest), BackupError> {
    let started = Instant::now();
    let info = api.info().await?;
    let bar = api.console.progress(0, "backup");
    let run = BackupRun {
        api,
        dir,
        limiter,
        bar,
        known: RefCell::new(known),
        new_chunks: Cell::new(0),
        new_bytes: Cell::new(0),
    };
    let opening = info.shards.iter().map(|shard| run.open(*shard));
    let mut shards = try_join_all(opening).await?;
    run.bar.set_length(shards.iter().map(|shard| shard.export.stored_bytes).sum());
    let at_once = run.limiter.concurrency(CONCURRENT_SHARDS);
    loop {
        let left = shards.iter_mut().filter(|shard| !shard.ended);
        let steps = stream::iter(left).map(|shard| run.step(shard)).buffer_unordered(at_once);
        if steps.try_fold(0, async |steps, ()| Ok(steps + 1)).await? == 0 {
            break;
        }
    }
    let records = api.records().await?;
    let records_ref = ChunkRef::new(&digest(&records), records.len() as u64);
    run.store_or_repair(&records_ref, async || Ok(records.clone())).await?;
    dir.store_copy(&records_ref, &records)?;
    let records = backup::decode_records(records).map_err(|_| BackupError::Transfer)?;
    run.bar.finish_and_clear();
    let stored_shards = shards.iter().map(|shard| StoredShard {
        shard: shard.export.shard,
        node: shard.export.node,
        applied: shard.export.applied,
    });
    let manifest = Manifest {
        begun: info.now.clone(),
        version: info.version,
        cluster_id: info.cluster_id,
        cluster_name: info.cluster_name,
        records: records_ref,
        shards: stored_shards.collect(),
        tenants: tenants(&records, shards),
    };
    let name = dir.finish(&name_of(&info.now), &manifest)?;
    Ok((run.summary(name, &manifest, started), manifest))
}

/// Combines the current tenants with their exported data. It leaves out data of tenants that were
/// deleted meanwhile, or had the same id earlier.
fn tenants(records: &[Record], shards: Vec<ShardProgress>) -> Vec<StoredTenant> {
    let stored = shards.into_iter().flat_map(|shard| shard.tenants);
    let mut by_generation: BTreeMap<(String, u64), StoredTenant> =
        stored.map(|tenant| ((tenant.tenant_id.clone(), tenant.generation), tenant)).collect();
    let mut tenants = Vec::new();
    for record in records {
        let Some(Entity::Tenant(known)) = &record.entity else { continue };
        let (tenant_id, generation) = (known.id.clone(), known.generation);
        let nothing =
            || StoredTenant { tenant_id: known.id.clone(), generation, ..StoredTenant::default() };
        tenants.push(by_generation.remove(&(tenant_id, generation)).unwrap_or_else(nothing));
    }
    tenants.sort_by(|a, b| a.tenant_id.cmp(&b.tenant_id));
    tenants
}

impl BackupRun<'_> {
    async fn open(&self, shard: u32) -> Result<ShardProgress, BackupError> {
        let export =
            self.api.open(shard).await.map_err(|source| self.unavailable(shard, source))?;
        Ok(ShardProgress {
            export,
            number: 0,
            chunks: Vec::new(),
            tenants: Vec::new(),
            ended: false,
            exports_opened: 1,
        })
    }

    fn unavailable(&self, shard: u32, source: ClientError) -> BackupError {
        if !source.is_transient() {
            return source.into();
        }
        let seconds = self.api.wait_max.as_secs();
        BackupError::ShardUnavailable { shard, seconds, source: Box::new(source) }
    }

    /// Reads the next piece of a shard. If its export is lost, usually with its node, it opens
    /// another one. Stored chunks need not be fetched again.
    async fn step(&self, shard: &mut ShardProgress) -> Result<(), BackupError> {
        let started = Instant::now();
        loop {
            match self.read_piece(shard).await {
                Ok(()) => return Ok(()),
                Err(BackupError::Client(error)) if error.is_conflict() => {
                    return self.restart(shard, error).await;
                }
                Err(BackupError::Client(error)) if error.is_transient() => {
                    if started.elapsed() > RETRY_MAX {
                        return self.restart(shard, error).await;
                    }
                    tokio::time::sleep(PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn restart(
        &self,
        progress: &mut ShardProgress,
        why: ClientError,
    ) -> Result<(), BackupError> {
        let shard = progress.export.shard;
        if progress.exports_opened >= EXPORTS_MAX {
            return Err(self.unavailable(shard, why));
        }
        self.api
            .console
            .notice(&format!("lost the export of shard {shard} ({why}): starting it again"));
        *progress = ShardProgress {
            exports_opened: progress.exports_opened + 1,
            ..self.open(shard).await?
        };
        Ok(())
    }

    async fn read_piece(&self, shard: &mut ShardProgress) -> Result<(), BackupError> {
        let number = shard.number;
        match self.api.read_piece(&shard.export, number).await? {
            ExportPiece::Chunk { digest, bytes } => {
                let chunk = ChunkRef { digest, bytes };
                chunk.bytes_of_digest().ok_or(BackupError::Transfer)?;
                let fetch = async || self.fetch(&shard.export, number, bytes).await;
                if !self.store_or_repair(&chunk, fetch).await? {
                    // The ranch has read the chunk all the same.
                    self.limiter.wait(bytes).await;
                }
                self.bar.inc(bytes);
                shard.chunks.push(chunk);
            }
            ExportPiece::Tenant(tenant) => {
                let chunks = std::mem::take(&mut shard.chunks);
                shard.tenants.push(StoredTenant::new(tenant, chunks));
            }
            ExportPiece::End(ended) => {
                self.api.close(&shard.export).await;
                shard.ended = ended;
            }
        }
        shard.number += 1;
        Ok(())
    }

    /// Fetches a chunk: in one request without a limit, otherwise in parts.
    async fn fetch(
        &self,
        export: &ShardExport,
        number: u64,
        bytes: u64,
    ) -> Result<Bytes, BackupError> {
        let Some(most) = self.limiter.part_bytes() else {
            return Ok(self.api.bytes(export, number, None).await?);
        };
        let mut whole = Vec::new();
        while (whole.len() as u64) < bytes {
            let offset = whole.len() as u64;
            let length = most.min(bytes - offset);
            self.limiter.wait(length).await;
            let part = self.api.bytes(export, number, Some((offset, length))).await?;
            if part.is_empty() {
                return Err(BackupError::Transfer);
            }
            // Routers of earlier versions return the whole chunk.
            whole.extend_from_slice(&part);
        }
        Ok(whole.into())
    }

    /// Makes sure that a chunk is stored. Returns whether it had to be fetched.
    async fn store_or_repair(
        &self,
        chunk: &ChunkRef,
        fetch: impl AsyncFnOnce() -> Result<Bytes, BackupError>,
    ) -> Result<bool, BackupError> {
        // A chunk that is not in a backup may have been damaged by a crash.
        let here = self.dir.has(chunk)
            && (self.known.borrow().contains(&chunk.digest) || self.dir.chunk(chunk).is_ok());
        if !here {
            store(Arc::clone(self.dir), chunk.clone(), fetch().await?).await?;
            self.new_chunks.set(self.new_chunks.get() + 1);
            self.new_bytes.set(self.new_bytes.get() + chunk.bytes);
        }
        self.known.borrow_mut().insert(chunk.digest.clone());
        Ok(!here)
    }

    fn summary(&self, name: String, manifest: &Manifest, started: Instant) -> BackupSummary {
        let (scrolls, storage_bytes) = manifest.totals();
        BackupSummary {
            name,
            tenants: manifest.tenants.len(),
            scrolls,
            storage_bytes,
            chunks: manifest.chunks().count() as u64,
            bytes: manifest.chunks().map(|chunk| chunk.bytes).sum(),
            new_chunks: self.new_chunks.get(),
            new_bytes: self.new_bytes.get(),
            seconds: started.elapsed().as_secs_f64(),
            repaired_chunks: 0,
            lost: Vec::new(),
            is_damaged: false,
        }
    }
}

/// Verifies and stores a chunk on a blocking thread, because that takes longer than fetching it.
async fn store(dir: Arc<BackupDir>, chunk: ChunkRef, bytes: Bytes) -> Result<(), BackupError> {
    let storing = tokio::task::spawn_blocking(move || {
        if hex::encode(&digest(&bytes)) != chunk.digest {
            return Err(BackupError::Transfer);
        }
        dir.store(&chunk, &bytes)
    });
    storing.await.unwrap_or_else(|panicked| std::panic::resume_unwind(panicked.into_panic()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ranch_proto::schema::TenantRecord;

    fn copied(id: &str, generation: u64, scrolls: u64) -> StoredTenant {
        StoredTenant { tenant_id: id.into(), generation, scrolls, ..StoredTenant::default() }
    }

    #[test]
    fn exported_data_is_assigned_by_id_and_generation() {
        let record = |id: &str, generation| Record {
            entity: Some(Entity::Tenant(TenantRecord {
                id: id.into(),
                generation,
                ..Default::default()
            })),
            removed: false,
        };
        let records = [record("new", 9), record("again", 8), record("a", 3)];
        let export =
            ShardExport { name: "x".into(), shard: 1, node: 1, applied: 1, stored_bytes: 0 };
        let tenants_copied = vec![copied("a", 3, 5), copied("again", 4, 7), copied("purged", 2, 1)];
        let shard = ShardProgress {
            export,
            number: 0,
            chunks: Vec::new(),
            tenants: tenants_copied,
            ended: true,
            exports_opened: 1,
        };
        let tenants = tenants(&records, vec![shard]);
        assert_eq!(tenants, [copied("a", 3, 5), copied("again", 8, 0), copied("new", 9, 0)]);
    }
}
