//! Verifies backups: the digest of every chunk, the encoding of every scroll, and the totals of
//! every tenant.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use indicatif::ProgressBar;
use ranch_proto::backup;
use ranch_proto::schema::{KeyRecord, Record, TenantRecord, record::Entity};
use ranch_proto::versions::Feature;

use crate::dir::{BackupDir, StoredBackup};
use crate::error::BackupError;
use crate::manifest::{ChunkRef, Manifest, StoredTenant};

/// Totals of a chunk. It is read once, even if several backups need it.
#[derive(Clone, Default)]
struct ChunkTotals {
    scrolls: u64,
    storage_bytes: u64,
    phexts: BTreeSet<String>,
    revision: u64,
}

/// Verifies backups of one directory.
pub struct Verifier<'a> {
    dir: &'a BackupDir,
    bar: &'a ProgressBar,
    /// Totals of the intact chunks that were read, by digest.
    intact: HashMap<String, ChunkTotals>,
}

/// Records of a backup.
pub struct BackupRecords {
    /// Salts of the key hashes. Keys from other ranches keep their salts.
    pub salts: Vec<Bytes>,
    /// Tenants by id.
    pub tenants: HashMap<String, TenantRecord>,
    /// Keys of all tenants.
    pub keys: Vec<KeyRecord>,
    /// Whether the ranch still stored several paths, such as `issue/7` and `issue/07`, in one
    /// scroll.
    pub shared_paths: bool,
}

impl BackupRecords {
    /// Reads the records of a backup.
    pub fn read(dir: &BackupDir, chunk: &ChunkRef) -> Result<Self, BackupError> {
        let contents = |source| BackupError::Contents { path: dir.path_of(&chunk.digest), source };
        let records = backup::decode_records(dir.records(chunk)?.into()).map_err(contents)?;
        Ok(Self::of(records))
    }

    fn of(records: Vec<Record>) -> Self {
        let mut read = Self {
            salts: Vec::new(),
            tenants: HashMap::new(),
            keys: Vec::new(),
            shared_paths: true,
        };
        for record in records {
            match record.entity {
                Some(Entity::Cluster(cluster)) => {
                    read.shared_paths = cluster.version < Feature::ExactPaths.since();
                    read.salts = [vec![cluster.key_salt], cluster.other_salts].concat();
                }
                Some(Entity::Tenant(tenant)) => {
                    read.tenants.insert(tenant.id.clone(), tenant);
                }
                Some(Entity::Key(key)) => read.keys.push(key),
                _ => {}
            }
        }
        read
    }
}

impl<'a> Verifier<'a> {
    /// Creates a verifier that shows its progress on `bar`.
    pub fn new(dir: &'a BackupDir, bar: &'a ProgressBar) -> Self {
        Self { dir, bar, intact: HashMap::new() }
    }

    /// Finds all damage in a backup.
    pub fn faults(&mut self, stored: &StoredBackup) -> Vec<BackupError> {
        let Manifest { records: chunk, tenants, .. } = &stored.manifest;
        let mut faults = Vec::new();
        match BackupRecords::read(self.dir, chunk) {
            Ok(records) => {
                let first = self.dir.chunk(chunk).err().map(Box::new);
                faults.extend(first.map(|source| BackupError::Records { source }));
                for tenant in tenants {
                    faults.extend(self.faults_of(tenant, &records));
                }
            }
            Err(error) => {
                faults.push(error);
                for tenant in tenants {
                    self.scrolls(tenant, &mut faults);
                }
            }
        }
        faults
    }

    /// Finds all damage in one tenant of a backup with these records.
    pub fn faults_of(
        &mut self,
        tenant: &StoredTenant,
        records: &BackupRecords,
    ) -> Vec<BackupError> {
        let mut faults = Vec::new();
        let known = records.tenants.get(&tenant.tenant_id);
        if known.is_none_or(|known| known.generation != tenant.generation) {
            faults.push(fault(tenant, "has no record".to_owned()));
        }
        self.scrolls(tenant, &mut faults);
        faults
    }

    fn scrolls(&mut self, tenant: &StoredTenant, faults: &mut Vec<BackupError>) {
        let before = faults.len();
        let mut found = ChunkTotals::default();
        for chunk in &tenant.chunks {
            match self.chunk(chunk) {
                Ok(contents) => {
                    found.scrolls += contents.scrolls;
                    found.storage_bytes += contents.storage_bytes;
                    found.revision = found.revision.max(contents.revision);
                    found.phexts.extend(contents.phexts);
                }
                Err(source) => faults.push(BackupError::OfTenant {
                    tenant: tenant.tenant_id.clone(),
                    source: Box::new(source),
                }),
            }
        }
        let phexts = found.phexts.len() as u64;
        let counts = (found.scrolls, found.storage_bytes, phexts);
        let promised = (tenant.scrolls, tenant.storage_bytes, tenant.phexts);
        let agrees = counts == promised && found.revision <= tenant.revision;
        if faults.len() == before && !agrees {
            let found = format!("has {counts:?} scrolls, bytes and phexts instead of {promised:?}");
            faults.push(fault(tenant, found));
        }
    }

    /// Returns the totals of a chunk. Intact chunks are read only once, damaged ones each time.
    fn chunk(&mut self, chunk: &ChunkRef) -> Result<ChunkTotals, BackupError> {
        if let Some(intact) = self.intact.get(&chunk.digest) {
            return Ok(intact.clone());
        }
        self.bar.inc(chunk.bytes);
        let contents = self.read(chunk)?;
        self.intact.insert(chunk.digest.clone(), contents.clone());
        Ok(contents)
    }

    fn read(&self, chunk: &ChunkRef) -> Result<ChunkTotals, BackupError> {
        let path = || self.dir.path_of(&chunk.digest);
        let scrolls = backup::decode(self.dir.chunk(chunk)?.into())
            .map_err(|source| BackupError::Contents { path: path(), source })?;
        let mut contents = ChunkTotals::default();
        for scroll in scrolls {
            contents.scrolls += 1;
            contents.storage_bytes += backup::cost(&scroll);
            contents.revision = contents.revision.max(scroll.revision);
            if !contents.phexts.contains(&scroll.phext) {
                contents.phexts.insert(scroll.phext);
            }
        }
        Ok(contents)
    }
}

fn fault(tenant: &StoredTenant, fault: String) -> BackupError {
    BackupError::Tenant { tenant: tenant.tenant_id.clone(), fault }
}
