//! Reads tenants from exports of their shards. It opens many exports at once, and then reads one
//! piece of each in turn, so that none is idle for long.
//!
//! An export lists its tenants with their totals. A tenant with the same totals as in the previous
//! backup has the same scrolls, so the node is told not to read it. Of a changed tenant, the node
//! reads only the chunks that have changed. Many small tenants arrive in one batch of pieces.
//!
//! If an export is lost, another one continues with the tenants that are left. A tenant at which
//! exports keep failing is given up.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use prost::Message as _;
use ranch_api::admin::{ExportPiece, ExportedTenant, ShardExport};
use ranch_proto::hex;
use ranch_proto::schema::{ChunkOutline, TenantRecord};
use tokio::sync::Semaphore;

use super::listing::{self, Listing};
use super::offer::Offer;
use super::uploads::Uploads;
use crate::api::Api;
use crate::error::BackupError;
use crate::index::Contents;
use crate::manifest::{ChunkRef, Manifest, StoredShard, StoredTenant, is_digest};
use crate::transfer_rate::TransferRate;

/// Maximum exports that are open at once. A node accepts 256, also from other runs.
const OPEN_MAX: usize = 64;
/// Maximum shards that are read concurrently.
const CONCURRENT_SHARDS: usize = 4;
/// How long a failing export is retried before another one is opened.
const RETRY_TIMEOUT: Duration = Duration::from_secs(4);
/// Pause between attempts.
const PAUSE: Duration = Duration::from_millis(200);
/// Maximum consecutive exports that may be lost before they complete a tenant.
const EXPORTS_MAX: u32 = 8;
/// After this many of these exports, the tenant is read without a base, which may be the cause.
const EXPORTS_WITH_BASE_MAX: u32 = 2;
/// Maximum consecutive tenants that are given up before their whole shard counts as unavailable.
const GIVEN_UP_MAX: u32 = 8;
/// Maximum concurrent requests that offer earlier chunks to one export.
const CONCURRENT_OFFERS: usize = 8;
/// Number of remaining tenants from which pieces are read in batches. A batch includes small
/// chunks even if the repository has them, which pays off only if it saves many requests.
const BATCH_TENANTS_MIN: usize = 8;

/// The tenants of one shard.
#[derive(Default)]
pub struct ShardData {
    pub position: StoredShard,
    pub tenants: HashMap<String, StoredTenant>,
    /// Ids of the tenants that could not be read.
    pub missing: HashSet<String>,
}

/// The data of a shard, or why it is unavailable.
pub type ShardResult = Result<ShardData, BackupError>;

pub struct ShardReader<'a> {
    api: &'a Api,
    limiter: &'a TransferRate,
    uploads: &'a Uploads<'a>,
    /// The tenants of the previous backup, by id.
    previous: HashMap<&'a str, &'a StoredTenant>,
    index: &'a Contents,
    unchanged_tenants: Cell<usize>,
    /// Of the chunks that the ranch has read, by digest.
    outlines: RefCell<HashMap<String, ChunkOutline>>,
    bar: ProgressBar,
}

/// Progress of one shard.
#[derive(Default)]
struct Shard {
    /// Ids of the tenants that are still to be read.
    wanted: HashSet<String>,
    data: ShardData,
    /// Exports that were lost since the last tenant was completed or given up.
    lost_exports: u32,
    /// Tenants that were given up since the last one was completed.
    given_up: u32,
}

impl Shard {
    fn complete(&mut self, tenant: StoredTenant) {
        self.wanted.remove(tenant.id());
        self.data.tenants.insert(tenant.id().to_owned(), tenant);
    }
}

/// Progress of one export.
struct Export<'a> {
    about: ShardExport,
    /// The ids of the selected tenants that are incomplete, in order, with [`Offer::chunks`].
    selected: VecDeque<(String, Vec<&'a [ChunkRef]>)>,
    /// Chunks of the tenant that is being read.
    chunks: Vec<ChunkRef>,
    /// The pieces of the last batch that are not processed yet.
    received: VecDeque<ExportPiece>,
}

impl<'a> ShardReader<'a> {
    pub fn new(
        api: &'a Api,
        limiter: &'a TransferRate,
        uploads: &'a Uploads<'a>,
        previous: Option<&'a Manifest>,
        index: &'a Contents,
    ) -> Self {
        let tenants = previous.into_iter().flat_map(|previous| &previous.tenants);
        let previous = tenants.map(|tenant| (tenant.id(), tenant)).collect();
        let bar = api.console.progress(0, "backup");
        let (unchanged_tenants, outlines) = (Cell::new(0), RefCell::default());
        Self { api, limiter, uploads, previous, index, unchanged_tenants, outlines, bar }
    }

    /// Returns the number of tenants that were not read, and the outlines of the chunks that were.
    pub fn finish(self) -> (usize, HashMap<String, ChunkOutline>) {
        self.bar.finish_and_clear();
        (self.unchanged_tenants.get(), self.outlines.into_inner())
    }

    /// Reads tenants, which are given by shard. An unavailable shard does not affect the others.
    pub async fn read(
        &self,
        wanted: BTreeMap<u32, Vec<&TenantRecord>>,
    ) -> Result<Vec<(u32, ShardResult)>, BackupError> {
        let turns = Semaphore::new(self.limiter.concurrency(CONCURRENT_SHARDS));
        let shards = stream::iter(wanted).map(|(id, records)| self.read_shard(id, records, &turns));
        shards.buffer_unordered(OPEN_MAX).try_collect().await
    }

    async fn read_shard(
        &self,
        id: u32,
        records: Vec<&TenantRecord>,
        turns: &Semaphore,
    ) -> Result<(u32, ShardResult), BackupError> {
        let wanted = records.into_iter().map(|record| record.id.clone()).collect();
        let mut shard = Shard { wanted, ..Shard::default() };
        let why = loop {
            let about = match self.api.open(id).await {
                Ok(about) => about,
                Err(error) if error.is_transient() => break error,
                Err(error) => return Err(error.into()),
            };
            shard.data.position =
                StoredShard { shard: id, node: about.node, applied: about.applied };
            let (selected, chunks, received) = <_>::default();
            let mut export = Export { about, selected, chunks, received };
            let why = match self.read_export(&mut shard, &mut export, turns).await {
                Ok(()) => return Ok((id, Ok(shard.data))),
                // The export is lost, usually because its node has failed.
                Err(BackupError::Client(why)) if why.is_conflict() || why.is_transient() => why,
                Err(error) => return Err(error),
            };
            shard.lost_exports += 1;
            if shard.lost_exports < EXPORTS_MAX {
                let notice = format!("lost the export of shard {id} ({why}): starting it again");
                self.api.console.notice(&notice);
                continue;
            }
            let current = export.selected.pop_front().filter(|_| shard.given_up < GIVEN_UP_MAX);
            let Some((tenant, _)) = current else { break why };
            self.api.console.notice(&format!(
                "cannot back up tenant {tenant}: {why}; see the logs of the nodes of shard {id}"
            ));
            shard.wanted.remove(&tenant);
            shard.data.missing.insert(tenant);
            (shard.lost_exports, shard.given_up) = (0, shard.given_up + 1);
        };
        self.api.console.notice(&format!("cannot read shard {id}: {why}"));
        if shard.data.tenants.is_empty() {
            let (seconds, source) = (self.api.wait_max.as_secs(), Box::new(why));
            return Ok((id, Err(BackupError::ShardUnavailable { shard: id, seconds, source })));
        }
        shard.data.missing.extend(shard.wanted);
        Ok((id, Ok(shard.data)))
    }

    /// Reads an export to its end.
    async fn read_export(
        &self,
        shard: &mut Shard,
        export: &mut Export<'a>,
        turns: &Semaphore,
    ) -> Result<(), BackupError> {
        in_turn(turns, async || self.select(shard, export).await).await?;
        if !export.selected.is_empty() {
            let mut number = 0;
            while in_turn(turns, async || self.read_piece(shard, export, number).await).await? {
                number += 1;
            }
        }
        self.api.close(&export.about).await;
        Ok(())
    }

    /// Takes unchanged tenants from the previous backup, and limits the export to the others.
    async fn select(&self, shard: &mut Shard, export: &mut Export<'a>) -> Result<(), BackupError> {
        let mut reusable: Vec<_> = shard.wanted.iter().filter_map(|id| self.reusable(id)).collect();
        reusable.sort_unstable_by_key(|tenant| tenant.id());
        let Listing { mut unchanged, mut listed } =
            listing::list(self.api, &export.about, &reusable).await?;
        listed.retain(|(_, tenant)| shard.wanted.contains(&tenant.tenant_id));
        listed.retain(|(_, tenant)| self.unchanged(tenant).map(|it| unchanged.push(it)).is_none());
        self.unchanged_tenants.set(self.unchanged_tenants.get() + unchanged.len());
        for tenant in unchanged {
            shard.complete(tenant);
        }
        let positions: Vec<_> = listed.iter().map(|(position, _)| *position).collect();
        if positions.is_empty() {
            return Ok(());
        }
        self.api.select(&export.about, &positions).await?;
        let (mut selected, mut bases) = (VecDeque::new(), Vec::new());
        for (position, ExportedTenant { tenant_id: id, .. }) in &listed {
            let is_doubtful = selected.is_empty() && shard.lost_exports >= EXPORTS_WITH_BASE_MAX;
            let previous = self.previous.get(id.as_str()).filter(|_| !is_doubtful);
            let is_intact = |chunk: &ChunkRef| self.uploads.is_intact(chunk);
            let offer = previous.and_then(|it| Offer::new(it, *position, self.index, is_intact));
            let (base, chunks) = offer.map(|offer| (offer.base, offer.chunks)).unzip();
            bases.extend(base);
            selected.push_back((id.clone(), chunks.unwrap_or_default()));
        }
        for bases in bases.chunks(CONCURRENT_OFFERS) {
            try_join_all(bases.iter().map(|base| self.api.offer(&export.about, base))).await?;
        }
        self.bar.inc_length(listed.iter().map(|(_, tenant)| tenant.storage_bytes).sum());
        export.selected = selected;
        Ok(())
    }

    /// A tenant's copy in the previous backup, if its chunks are intact.
    fn reusable(&self, id: &str) -> Option<&'a StoredTenant> {
        let previous = self.previous.get(id).copied();
        previous.filter(|it| it.chunks.iter().all(|chunk| self.uploads.is_intact(chunk)))
    }

    /// An unchanged tenant with its chunks of the previous backup, if they are intact.
    fn unchanged(&self, tenant: &ExportedTenant) -> Option<StoredTenant> {
        let previous = self.reusable(&tenant.tenant_id).filter(|it| it.has_same_scrolls(tenant))?;
        Some(StoredTenant { exported: tenant.clone(), chunks: previous.chunks.clone() })
    }

    /// Returns whether more pieces follow.
    async fn read_piece(
        &self,
        shard: &mut Shard,
        export: &mut Export<'a>,
        number: u64,
    ) -> Result<bool, BackupError> {
        if export.received.is_empty() {
            let allows_batch = export.selected.len() >= BATCH_TENANTS_MIN;
            export.received =
                self.api.read_pieces(&export.about, number, allows_batch).await?.into();
        }
        // After a failure, the next attempt requests this piece and the later ones again.
        let mut received = std::mem::take(&mut export.received);
        match received.pop_front().ok_or(BackupError::Transfer)? {
            ExportPiece::Chunk { digest, bytes, outline, base64, .. } => {
                let chunk = ChunkRef { digest, bytes };
                self.store(&export.about, number, &chunk, base64).await?;
                let outline = outline.and_then(|outline| hex::decode(&outline));
                if let Some(Ok(outline)) = outline.map(|bytes| ChunkOutline::decode(&bytes[..])) {
                    self.outlines.borrow_mut().insert(chunk.digest.clone(), outline);
                }
                self.bar.inc(bytes);
                export.chunks.push(chunk);
            }
            ExportPiece::Unchanged { start, end } => {
                let offered = export.selected.front().map(|(_, offered)| offered);
                let unchanged = offered.and_then(|it| it.get(start as usize..end as usize));
                let unchanged = unchanged.ok_or(BackupError::Transfer)?.concat();
                self.bar.inc(unchanged.iter().map(|chunk| chunk.bytes).sum());
                export.chunks.extend(unchanged);
            }
            ExportPiece::Tenant(exported) => {
                if export.selected.front().is_some_and(|(id, _)| *id == exported.tenant_id) {
                    export.selected.pop_front();
                    (shard.lost_exports, shard.given_up) = (0, 0);
                }
                let chunks = std::mem::take(&mut export.chunks);
                shard.complete(StoredTenant { exported, chunks });
            }
            ExportPiece::End(_) => return Ok(false),
        }
        export.received = received;
        Ok(true)
    }

    /// Stores the chunk that is a piece of an export, unless the repository has it.
    async fn store(
        &self,
        export: &ShardExport,
        number: u64,
        chunk: &ChunkRef,
        base64: Option<String>,
    ) -> Result<(), BackupError> {
        if !is_digest(&chunk.digest) {
            return Err(BackupError::Transfer);
        }
        if self.uploads.has(chunk).await? {
            // The chunk is not fetched, but the ranch has read it, so it counts towards the rate
            // limit.
            self.limiter.wait(chunk.bytes).await;
            return Ok(());
        }
        let fetched = match base64 {
            Some(text) => {
                self.limiter.wait(chunk.bytes).await;
                BASE64_STANDARD.decode(text).map_err(|_| BackupError::Transfer)?.into()
            }
            None => self.fetch(export, number, chunk.bytes).await?,
        };
        self.uploads.store(chunk, fetched).await
    }

    /// Fetches a chunk: in parts if there is a rate limit, otherwise in one request.
    async fn fetch(
        &self,
        export: &ShardExport,
        number: u64,
        bytes: u64,
    ) -> Result<Bytes, BackupError> {
        let Some(limit) = self.limiter.part_bytes() else {
            return Ok(self.api.bytes(export, number, None).await?);
        };
        let mut whole = Vec::new();
        while (whole.len() as u64) < bytes {
            let offset = whole.len() as u64;
            let length = limit.min(bytes - offset);
            self.limiter.wait(length).await;
            let part = self.api.bytes(export, number, Some((offset, length))).await?;
            if part.is_empty() {
                return Err(BackupError::Transfer);
            }
            whole.extend_from_slice(&part);
        }
        Ok(whole.into())
    }
}

/// Waits for a turn, and takes one step of an export. Retries it after transient errors.
async fn in_turn<T>(
    turns: &Semaphore,
    mut step: impl AsyncFnMut() -> Result<T, BackupError>,
) -> Result<T, BackupError> {
    // The semaphore is fair, and is never closed.
    let _turn = turns.acquire().await;
    let (started, mut first_error) = (Instant::now(), None);
    loop {
        match step().await {
            Err(BackupError::Client(error)) if error.is_conflict() => {
                return Err(BackupError::Client(first_error.unwrap_or(error)));
            }
            Err(BackupError::Client(error))
                if error.is_transient() && started.elapsed() <= RETRY_TIMEOUT =>
            {
                first_error.get_or_insert(error);
                tokio::time::sleep(PAUSE).await;
            }
            result => return result,
        }
    }
}
