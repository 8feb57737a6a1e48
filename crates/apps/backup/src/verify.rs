//! Verifies backups: the digest of every chunk, the encoding and the slices of every scroll, and
//! the totals of every tenant.

use std::collections::{BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use ranch_proto::backup;
use ranch_proto::schema::revocation::Cause;
use ranch_proto::schema::{
    BackupScroll, KeyRecord, Record, RepositoryRecord, Revocation, TenantRecord, record::Entity,
};

use crate::compat;
use crate::error::BackupError;
use crate::index::{Index, unless_damaged};
use crate::manifest::{ChunkRef, Manifest, StoredTenant};
use crate::repository::{CONCURRENT_OBJECTS, Repository, RepositoryOptions, StoredBackup};

pub struct VerifiedBackup {
    pub name: String,
    pub scrolls: u64,
    pub storage_bytes: u64,
    /// Tenants that it lacks, because they could not be read or stored. This is no damage.
    pub missing_tenants: Vec<String>,
    /// Tenants whose copies are incomplete because of a loss in the cluster.
    pub marked_tenants: Vec<String>,
    pub faults: Vec<BackupError>,
}

/// Verifies one backup or all, and calls `report` after each until it returns false. Fails if
/// anything is damaged.
pub async fn verify(
    options: &RepositoryOptions,
    only: Option<&str>,
    mut report: impl FnMut(VerifiedBackup) -> bool,
) -> Result<(), BackupError> {
    Repository::read_with(options, async |repository| {
        let catalog = Index::open(repository).await?.catalog();
        let mut names: Vec<_> = catalog.into_iter().map(|entry| entry.name).collect();
        names.retain(|name| only.is_none_or(|only| only == name));
        if names.is_empty() {
            let path = repository.path();
            return Err(match only {
                Some(name) => BackupError::NoBackup { name: name.to_owned(), path },
                None => BackupError::NoCompleteBackup { path },
            });
        }
        let bar = repository.console.progress(0, "verify");
        let mut verifier = Verifier::new(repository, &bar);
        let mut damaged = 0;
        for name in &names {
            let result = Box::pin(verifier.backup(name)).await?;
            damaged += usize::from(!result.faults.is_empty());
            if !bar.suspend(|| report(result)) {
                return Ok(());
            }
        }
        bar.finish_and_clear();
        if damaged > 0 {
            return Err(BackupError::Damaged { found: damaged, checked: names.len() });
        }
        // A damaged cache is harmless, but in an encrypted repository it may indicate tampering.
        if options.key.is_some() {
            Index::load(repository).await?;
        }
        Ok(())
    })
    .await
}

/// Totals of a chunk. It is read once, even if several backups need it.
#[derive(Default)]
struct ChunkTotals {
    scrolls: u64,
    storage_bytes: u64,
    phexts: BTreeSet<String>,
    revision: u64,
    /// Those that its scrolls need.
    slices: Vec<ChunkRef>,
}

/// Verifies backups of one repository.
pub struct Verifier<'a> {
    repository: &'a Repository,
    bar: &'a ProgressBar,
    /// Totals of the intact chunks that were read, by digest.
    intact: HashMap<String, ChunkTotals>,
}

#[derive(Default)]
pub struct BackupRecords {
    /// Salts of the key hashes. Keys from other ranches keep their salts.
    pub salts: Vec<Bytes>,
    /// Tenants by id.
    pub tenants: HashMap<String, TenantRecord>,
    /// Keys by the id of their tenant.
    pub keys: HashMap<String, Vec<KeyRecord>>,
    /// When keys were removed from a tenants file, by hash.
    pub withdrawn_keys: HashMap<Bytes, u64>,
    /// The tenants of these keys, by hash. Empty for keys removed below cluster version 10.
    pub withdrawn_from: HashMap<Bytes, String>,
    /// The keys that have ended in another way, and have no record in `keys` to say so.
    pub ended_keys: Vec<Revocation>,
    /// Whether the operator had kept tenants from creating keys.
    pub forbids_child_keys: bool,
    /// Ids of the nodes that recoveries have removed.
    pub lost_nodes: HashSet<u32>,
    /// Whether the ranch still stored several paths, such as `issue/7` and `issue/07`, in one
    /// scroll.
    pub shared_paths: bool,
    /// The backup schedules, each with only its name and interval.
    pub schedules: Vec<RepositoryRecord>,
}

impl BackupRecords {
    pub async fn read(repository: &Repository, manifest: &Manifest) -> Result<Self, BackupError> {
        let mut bytes = Vec::new();
        let pieces: Vec<_> = manifest.records_pieces().collect();
        for batch in pieces.chunks(CONCURRENT_OBJECTS) {
            let reads = batch.iter().map(|piece| repository.records(piece));
            for piece in try_join_all(reads).await? {
                bytes.extend_from_slice(&piece);
            }
        }
        let records = backup::decode_records(bytes.into());
        let records = records.map_err(|source| malformed(repository, &manifest.records, source))?;
        Ok(Self::of(records))
    }

    pub fn of(records: Vec<Record>) -> Self {
        let mut read = Self { shared_paths: true, ..Self::default() };
        for record in records {
            match record.entity {
                Some(Entity::Cluster(cluster)) => {
                    read.shared_paths = compat::has_shared_paths(cluster.version);
                    read.forbids_child_keys = cluster.forbids_child_keys;
                    read.salts = [vec![cluster.key_salt], cluster.other_salts].concat();
                }
                Some(Entity::Tenant(tenant)) => {
                    read.tenants.insert(tenant.id.clone(), tenant);
                }
                Some(Entity::Key(key) | Entity::Grant(key)) => {
                    read.keys.entry(key.tenant.clone()).or_default().push(key);
                }
                Some(Entity::WithdrawnKey(key)) if key.cause() != Cause::Dropped => {
                    read.ended_keys.push(key);
                }
                Some(Entity::WithdrawnKey(key)) => {
                    read.withdrawn_from.insert(key.id.clone(), key.tenant);
                    read.withdrawn_keys.insert(key.id, key.revoked_ms);
                }
                Some(Entity::Backup(backup)) => read.schedules = backup.repositories,
                Some(Entity::RemovedNode(node)) => {
                    read.lost_nodes.insert(node.id);
                }
                _ => {}
            }
        }
        read
    }
}

impl<'a> Verifier<'a> {
    /// Creates a verifier that shows its progress on `bar`.
    pub fn new(repository: &'a Repository, bar: &'a ProgressBar) -> Self {
        Self { repository, bar, intact: HashMap::new() }
    }

    async fn backup(&mut self, name: &str) -> Result<VerifiedBackup, BackupError> {
        let mut faults = Vec::new();
        let stored = note_damage(self.repository.read(name).await, &mut faults)?;
        note_damage(self.repository.sequence(name).await, &mut faults)?;
        let (mut totals, mut missing_tenants, mut marked_tenants) =
            ((0, 0), Vec::new(), Vec::new());
        if let Some(StoredBackup { manifest, .. }) = stored {
            self.contents(&manifest, &mut faults).await?;
            totals = manifest.totals();
            missing_tenants.extend(manifest.missing.into_iter().map(|tenant| tenant.tenant_id));
            marked_tenants = manifest.marked;
        }
        let (name, (scrolls, storage_bytes)) = (name.to_owned(), totals);
        Ok(VerifiedBackup { name, scrolls, storage_bytes, missing_tenants, marked_tenants, faults })
    }

    async fn contents(
        &mut self,
        manifest: &Manifest,
        faults: &mut Vec<BackupError>,
    ) -> Result<(), BackupError> {
        let repository = self.repository;
        let records = note_damage(BackupRecords::read(repository, manifest).await, faults)?;
        for chunk in manifest.records_pieces().filter(|_| records.is_some()) {
            let mut damage = Vec::new();
            note_damage(repository.chunk(chunk).await, &mut damage)?;
            faults.extend(damage.pop().map(|first| BackupError::Records { source: first.into() }));
            note_damage(repository.copy(chunk).await, &mut damage)?;
            let copy = damage.pop().filter(|error| !compat::lacks_second_copy(error));
            faults.extend(copy.map(|copy| BackupError::RecordsCopy { source: copy.into() }));
        }
        self.read_ahead(&manifest.tenants).await?;
        for tenant in &manifest.tenants {
            faults.extend(self.faults_of(tenant, records.as_ref()).await?);
        }
        Ok(())
    }

    /// Reads the chunks of tenants concurrently, so that [`Verifier::faults_of`] finds their totals
    /// cached.
    pub async fn read_ahead(&mut self, tenants: &[StoredTenant]) -> Result<(), BackupError> {
        let mut seen = HashSet::new();
        let chunks = tenants.iter().flat_map(|tenant| &tenant.chunks);
        let unknown = chunks.filter(|chunk| !self.intact.contains_key(&chunk.digest));
        let unknown: Vec<_> = unknown.filter(|&chunk| seen.insert(&chunk.digest)).collect();
        self.bar.inc_length(unknown.iter().map(|chunk| chunk.bytes).sum());
        let repository = self.repository;
        let reading = stream::iter(unknown).map(|chunk| async move {
            unless_damaged(read_totals(repository, chunk).await).map(|totals| (chunk, totals))
        });
        let mut reading = reading.buffer_unordered(CONCURRENT_OBJECTS);
        while let Some((chunk, totals)) = reading.try_next().await? {
            self.bar.inc(chunk.bytes);
            self.intact.extend(totals.map(|totals| (chunk.digest.clone(), totals)));
        }
        Ok(())
    }

    /// Whether a chunk that was found intact has scrolls, unlike a slice.
    pub fn has_scrolls(&self, chunk: &ChunkRef) -> bool {
        self.intact.get(&chunk.digest).is_some_and(|totals| totals.scrolls > 0)
    }

    /// Finds all damage in one tenant of a backup with these records, if they are readable. Intact
    /// chunks are read only once, damaged ones each time.
    pub async fn faults_of(
        &mut self,
        tenant: &StoredTenant,
        records: Option<&BackupRecords>,
    ) -> Result<Vec<BackupError>, BackupError> {
        let mut damage = Vec::new();
        let mut found = ChunkTotals::default();
        let listed: HashSet<_> = tenant.chunks.iter().collect();
        for chunk in &tenant.chunks {
            if !self.intact.contains_key(&chunk.digest) {
                let totals = note_damage(read_totals(self.repository, chunk).await, &mut damage)?;
                self.intact.extend(totals.map(|totals| (chunk.digest.clone(), totals)));
            }
            if let Some(totals) = self.intact.get(&chunk.digest) {
                found.scrolls += totals.scrolls;
                found.storage_bytes += totals.storage_bytes;
                found.revision = found.revision.max(totals.revision);
                found.phexts.extend(totals.phexts.iter().cloned());
                found
                    .slices
                    .extend(totals.slices.iter().filter(|it| !listed.contains(it)).cloned());
            }
        }
        let of_tenant = |source| BackupError::OfTenant {
            tenant: tenant.id().to_owned(),
            source: Box::new(source),
        };
        let mut faults: Vec<_> = damage.into_iter().map(of_tenant).collect();
        let phexts = found.phexts.len() as u64;
        let counts = (found.scrolls, found.storage_bytes, phexts);
        let exported = &tenant.exported;
        let promised = (exported.scrolls, exported.storage_bytes, exported.phexts);
        let agrees = counts == promised && found.revision <= exported.revision;
        if faults.is_empty() && !agrees {
            let found = format!("has {counts:?} scrolls, bytes and phexts instead of {promised:?}");
            faults.push(fault(tenant, found));
        }
        // Pruning keeps only the chunks that manifests list.
        if let Some(slice) = found.slices.first() {
            faults.push(fault(tenant, format!("does not list its chunk {}", slice.digest)));
        }
        let known = records.map(|records| records.tenants.get(tenant.id()));
        if known.is_some_and(|known| {
            known.map(|known| known.generation) != Some(tenant.exported.generation)
        }) {
            faults.insert(0, fault(tenant, "has no record".to_owned()));
        }
        Ok(faults)
    }
}

async fn read_totals(
    repository: &Repository,
    chunk: &ChunkRef,
) -> Result<ChunkTotals, BackupError> {
    let mut totals = ChunkTotals::default();
    for scroll in read_scrolls(repository, chunk).await? {
        totals.scrolls += 1;
        totals.storage_bytes += backup::cost(&scroll);
        totals.revision = totals.revision.max(scroll.revision);
        totals.slices.extend(scroll.slices.iter().map(ChunkRef::from));
        totals.phexts.insert(scroll.phext);
    }
    Ok(totals)
}

pub async fn read_scrolls(
    repository: &Repository,
    chunk: &ChunkRef,
) -> Result<Vec<BackupScroll>, BackupError> {
    backup::decode(repository.chunk(chunk).await?)
        .map_err(|source| malformed(repository, chunk, source))
}

fn malformed(
    repository: &Repository,
    chunk: &ChunkRef,
    source: backup::BackupError,
) -> BackupError {
    BackupError::Contents { path: repository.path_of(&chunk.digest), source }
}

/// Adds damage to `faults`. Other errors end the verification.
fn note_damage<T>(
    result: Result<T, BackupError>,
    faults: &mut Vec<BackupError>,
) -> Result<Option<T>, BackupError> {
    match result {
        Err(error) if error.is_damage() => {
            faults.push(error);
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn fault(tenant: &StoredTenant, fault: String) -> BackupError {
    BackupError::Tenant { tenant: tenant.id().to_owned(), fault }
}
