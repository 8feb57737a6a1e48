//! Takes a backup: reads the tenants from exports of their shards, and stores their chunks.
//!
//! The records of tenants are read before the exports are opened, and again afterwards. A tenant's
//! data counts only if both readings place it on the exported shard. Tenants that were moved or
//! restored in between are read in a further round. The backup stores the last reading of the
//! records. A copy is marked if either reading has the mark of a loss: a recovery or a restore may
//! have happened in between. It is also marked if a restore in place was changing the tenant.
//!
//! A tenant that cannot be read or stored is missing from the backup. The others are not affected.

mod listing;
mod offer;
mod shards;
mod uploads;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use ranch_api::admin::BackupInfo;
use ranch_proto::backup;
use ranch_proto::schema::{ChunkOutline, TenantRecord, record::Entity};

use crate::api::Api;
use crate::error::BackupError;
use crate::index::Contents;
use crate::manifest::{ChunkRef, Manifest, MissingTenant, StoredShard, StoredTenant};
use crate::repository::{CONCURRENT_OBJECTS, ChunkListing, Repository};
use crate::transfer_rate::TransferRate;
use crate::verify::BackupRecords;
use shards::{ShardData, ShardReader};
use uploads::Uploads;

/// Maximum rounds. A tenant that moves during each of them is missing from the backup.
const ROUNDS_MAX: u32 = 8;
/// Pause between two checks whether a recovery has ended.
const RECOVERY_PAUSE: Duration = Duration::from_millis(200);

/// What the repository already has.
pub struct Base<'a> {
    /// The newest backup of the same cluster.
    pub previous: Option<&'a Manifest>,
    /// Digests of chunks that are stored and intact.
    pub intact: HashSet<String>,
    pub chunks: &'a ChunkListing,
    pub index: &'a Contents,
}

/// A backup whose chunks are stored, but not its manifest.
#[derive(Default)]
pub struct Taken {
    pub manifest: Manifest,
    /// Stamps of the chunks that this run stored or verified, by digest.
    pub stamps: HashMap<String, u64>,
    /// Outlines of the chunks that the ranch has read, by digest.
    pub outlines: HashMap<String, ChunkOutline>,
    pub new_chunks: u64,
    pub new_bytes: u64,
    pub unchanged_tenants: usize,
}

/// The records of a ranch at one moment.
pub struct Records {
    bytes: Bytes,
    pub tenants: BTreeMap<String, TenantRecord>,
    is_recovering: bool,
}

impl Records {
    /// Waits until a recovery has ended, and reads the records. During a recovery, they may lack
    /// tenants or their marks.
    pub async fn read(api: &Api) -> Result<Self, BackupError> {
        let started = Instant::now();
        loop {
            let records = Self::decode(crate::records::download(api).await?)?;
            if !records.is_recovering {
                return Ok(records);
            }
            if started.elapsed() >= api.wait_max {
                return Err(BackupError::Recovering);
            }
            tokio::time::sleep(RECOVERY_PAUSE).await;
        }
    }

    fn decode(bytes: Bytes) -> Result<Self, BackupError> {
        let records = backup::decode_records(bytes.clone()).map_err(|_| BackupError::Transfer)?;
        let is_recovering = records.iter().any(|record| {
            matches!(&record.entity, Some(Entity::Cluster(it)) if it.reconciliation.is_some())
        });
        let tenants = records.into_iter().filter_map(|record| match record.entity {
            Some(Entity::Tenant(tenant)) => Some((tenant.id.clone(), tenant)),
            _ => None,
        });
        Ok(Self { bytes, tenants: tenants.collect(), is_recovering })
    }

    pub fn into_backup_records(self) -> Result<BackupRecords, BackupError> {
        backup::decode_records(self.bytes).map(BackupRecords::of).map_err(|_| BackupError::Transfer)
    }

    /// Ids and generations of the tenants that have been incomplete since an earlier reading.
    fn marked_since(&self, earlier: &Self) -> impl Iterator<Item = (String, u64)> {
        let marked = self.tenants.values().filter(|tenant| {
            let in_place = earlier.tenants.get(&tenant.id).and_then(|it| it.in_place.as_ref());
            tenant.loss.is_some()
                || tenant.unfinished_restore().is_some()
                || tenant.in_place.as_ref() != in_place
        });
        marked.map(|tenant| (tenant.id.clone(), tenant.generation))
    }

    /// Whether a tenant is still where its earlier record places it, and has not left in between.
    pub fn confirm(&self, earlier: &TenantRecord) -> bool {
        let place = |tenant: &TenantRecord| (tenant.generation, tenant.shard, tenant.arrived);
        self.tenants.get(&earlier.id).is_some_and(|now| place(now) == place(earlier))
    }
}

/// The tenants that were read so far, by id. Those that could not be read are `None`.
#[derive(Default)]
struct Collected(HashMap<String, (u64, Option<StoredTenant>)>);

impl Collected {
    fn has(&self, record: &TenantRecord) -> bool {
        self.0.get(&record.id).is_some_and(|(generation, _)| *generation == record.generation)
    }

    /// The tenants that are still to be read, by shard.
    fn wanted<'a>(&self, records: &'a Records) -> BTreeMap<u32, Vec<&'a TenantRecord>> {
        let mut wanted: BTreeMap<u32, Vec<_>> = BTreeMap::new();
        for record in records.tenants.values().filter(|record| !self.has(record)) {
            wanted.entry(record.shard).or_default().push(record);
        }
        wanted
    }

    /// Adds the results of a round between two readings of the records.
    fn add(&mut self, before: &Records, after: &Records, mut shards: HashMap<u32, ShardData>) {
        for record in after.tenants.values() {
            if self.has(record) {
                continue;
            }
            let (tenant_id, generation) = (record.id.clone(), record.generation);
            let empty = || StoredTenant::empty(tenant_id, generation);
            let earlier = before.tenants.get(&record.id).filter(|old| old.generation == generation);
            let tenant = match earlier {
                Some(earlier) if after.confirm(earlier) => {
                    let shard = shards.get_mut(&record.shard);
                    shard.filter(|shard| !shard.missing.contains(&record.id)).map(|shard| {
                        // A tenant that never wrote has no rows. Any rows under its id belong to an
                        // earlier tenant with the same id.
                        let exported = shard.tenants.remove(&record.id);
                        exported
                            .filter(|data| data.exported.generation == generation)
                            .unwrap_or_else(empty)
                    })
                }
                // The tenant was created after the backup began, so it is stored as empty.
                None if record.restored.is_none() => Some(empty()),
                _ => continue,
            };
            self.0.insert(record.id.clone(), (generation, tenant));
        }
    }

    /// The stored and the missing tenants of the final records, in the order of their ids.
    fn finish(mut self, records: &Records) -> (Vec<StoredTenant>, Vec<MissingTenant>) {
        let (mut stored, mut missing) = (Vec::new(), Vec::new());
        for TenantRecord { id, generation, .. } in records.tenants.values() {
            match self.0.remove(id) {
                Some((_, Some(tenant))) if tenant.exported.generation == *generation => {
                    stored.push(tenant);
                }
                _ => missing.push(MissingTenant { tenant_id: id.clone(), generation: *generation }),
            }
        }
        (stored, missing)
    }
}

pub async fn take(
    api: &Api,
    repository: &Repository,
    limiter: &TransferRate,
    info: BackupInfo,
    base: Base<'_>,
) -> Result<Taken, BackupError> {
    if let Some(previous) = base.previous {
        crate::records::reuse(api, repository, previous).await?;
    }
    let (uploads, uploading) = Uploads::start(repository, base.chunks, base.intact);
    let reading = async {
        let reader = ShardReader::new(api, limiter, &uploads, base.previous, base.index);
        let manifest = read_tenants(api, &reader, &uploads, info, base.previous).await?;
        let (unchanged_tenants, outlines) = reader.finish();
        let (stamps, new_chunks, new_bytes) = (uploads.finish(), 0, 0);
        let taken = Taken { manifest, stamps, outlines, new_chunks, new_bytes, unchanged_tenants };
        Ok::<_, BackupError>(taken)
    };
    let (mut taken, uploaded) = tokio::try_join!(reading, uploading)?;
    let mut refused = HashMap::new();
    for (chunk, stored) in uploaded {
        match stored {
            Ok(stamp) => {
                taken.new_chunks += 1;
                taken.new_bytes += chunk.bytes;
                taken.stamps.insert(chunk.digest, stamp);
            }
            Err(error) => {
                refused.insert(chunk.digest, error);
            }
        }
    }
    omit_refused(&mut taken.manifest, refused, |notice| api.console.notice(notice))?;
    Ok(taken)
}

/// Turns the tenants that need a refused chunk into missing ones. `refused` has the errors by
/// digest. Fails with one of them if nothing could be restored from the backup.
fn omit_refused(
    manifest: &mut Manifest,
    mut refused: HashMap<String, BackupError>,
    notice: impl Fn(&str),
) -> Result<(), BackupError> {
    let mut cause = None;
    manifest.tenants.retain(|StoredTenant { exported, chunks }| {
        let found = chunks.iter().find_map(|chunk| refused.get_key_value(&chunk.digest));
        let Some((digest, error)) = found else { return true };
        let (tenant_id, generation) = (exported.tenant_id.clone(), exported.generation);
        notice(&format!("cannot back up tenant {tenant_id}: {error}"));
        cause = Some(digest.clone());
        manifest.marked.retain(|id| *id != tenant_id);
        manifest.missing.push(MissingTenant { tenant_id, generation });
        false
    });
    manifest.missing.sort_by(|one, other| one.tenant_id.cmp(&other.tenant_id));
    let records = manifest.records_pieces().map(|piece| &piece.digest);
    let mut fatal = records.chain(cause.iter().filter(|_| manifest.tenants.is_empty()));
    fatal.find_map(|digest| refused.remove(digest)).map_or(Ok(()), Err)
}

async fn read_tenants(
    api: &Api,
    reader: &ShardReader<'_>,
    uploads: &Uploads<'_>,
    info: BackupInfo,
    previous: Option<&Manifest>,
) -> Result<Manifest, BackupError> {
    let earlier = previous.iter().flat_map(|previous| &previous.shards);
    let mut positions: BTreeMap<u32, StoredShard> =
        earlier.map(|shard| (shard.shard, shard.clone())).collect();
    let mut records = Records::read(api).await?;
    let mut marked: BTreeSet<_> = records.marked_since(&records).collect();
    let (mut collected, mut outage) = (Collected::default(), None);
    for _ in 0..ROUNDS_MAX {
        let wanted = collected.wanted(&records);
        if wanted.is_empty() {
            break;
        }
        let mut shards = HashMap::new();
        for (shard, result) in reader.read(wanted).await? {
            match result {
                Ok(data) => {
                    positions.insert(shard, data.position.clone());
                    shards.insert(shard, data);
                }
                Err(error) => outage = Some(error),
            }
        }
        let after = Records::read(api).await?;
        collected.add(&records, &after, shards);
        marked.extend(after.marked_since(&records));
        records = after;
    }
    let (tenants, missing) = collected.finish(&records);
    if let Some(error) = outage.filter(|_| tenants.is_empty() && !missing.is_empty()) {
        return Err(error);
    }
    let stored = tenants.iter().map(|tenant| (tenant.id().to_owned(), tenant.exported.generation));
    let marked = stored.filter(|tenant| marked.contains(tenant)).map(|(id, _)| id).collect();
    let storing = stream::iter(ChunkRef::pieces(&records.bytes)).map(|(piece, bytes)| async move {
        uploads.store_records(&piece, bytes).await.map(|()| piece)
    });
    let pieces: Vec<_> = storing.buffered(CONCURRENT_OBJECTS).try_collect().await?;
    let mut pieces = pieces.into_iter();
    Ok(Manifest {
        begun: info.now,
        version: info.version,
        cluster_id: info.cluster_id,
        cluster_name: info.cluster_name,
        records: pieces.next().ok_or(BackupError::Transfer)?,
        more_records: pieces.collect(),
        shards: positions.into_values().collect(),
        tenants,
        missing,
        marked,
    })
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::{InPlaceRestore, RestoredFrom};

    use super::*;

    fn record(id: &str, generation: u64, shard: u32) -> TenantRecord {
        TenantRecord { id: id.into(), generation, shard, ..TenantRecord::default() }
    }

    fn records(tenants: &[TenantRecord]) -> Records {
        let tenants = tenants.iter().map(|tenant| (tenant.id.clone(), tenant.clone()));
        Records { bytes: Bytes::new(), tenants: tenants.collect(), is_recovering: false }
    }

    fn copied(id: &str, generation: u64, scrolls: u64) -> StoredTenant {
        let mut tenant = StoredTenant::empty(id.into(), generation);
        tenant.exported.scrolls = scrolls;
        tenant
    }

    fn export(shard: u32, tenants: &[StoredTenant]) -> (u32, ShardData) {
        let tenants = tenants.iter().map(|tenant| (tenant.id().to_owned(), tenant.clone()));
        let position = StoredShard { shard, node: 1, applied: 1 };
        (shard, ShardData { position, tenants: tenants.collect(), missing: HashSet::new() })
    }

    #[test]
    fn exported_data_is_assigned_by_id_and_generation() {
        let (a, down, quiet) = (record("a", 3, 1), record("down", 1, 2), record("quiet", 6, 1));
        let gone = [record("again", 4, 1), record("purged", 2, 1)];
        let new = [record("again", 8, 1), record("new", 9, 1)];
        let staying = [a, down, quiet];
        let before = records(&[&staying[..], &gone].concat());
        let after = records(&[&staying[..], &new].concat());
        let data = [("a", 3), ("again", 4), ("purged", 2), ("quiet", 5)];
        let data = data.map(|(id, generation)| copied(id, generation, 7));
        let mut collected = Collected::default();
        collected.add(&before, &after, [export(1, &data)].into());
        assert!(collected.wanted(&after).is_empty());
        let (stored, missing) = collected.finish(&after);
        let empty = [copied("again", 8, 0), copied("new", 9, 0), copied("quiet", 6, 0)];
        assert_eq!(stored, [&data[..1], &empty].concat());
        assert_eq!(missing, [MissingTenant { tenant_id: "down".into(), generation: 1 }]);
    }

    #[test]
    fn a_tenant_that_could_not_be_read_is_missing_and_not_empty() {
        let records = records(&[record("broken", 1, 1), record("will", 2, 1)]);
        let (shard, mut data) = export(1, &[copied("will", 2, 7)]);
        data.missing.insert("broken".into());
        let mut collected = Collected::default();
        collected.add(&records, &records, [(shard, data)].into());
        let broken = MissingTenant { tenant_id: "broken".into(), generation: 1 };
        assert_eq!(collected.finish(&records), (vec![copied("will", 2, 7)], vec![broken]));
    }

    #[test]
    fn a_restore_in_place_between_two_readings_marks_the_copy() {
        let ended_at = |changed_ms| {
            let in_place = Some(InPlaceRestore { changed_ms, ..InPlaceRestore::default() });
            records(&[TenantRecord { in_place, ..record("ann", 1, 1) }])
        };
        assert_eq!(ended_at(5).marked_since(&ended_at(5)).count(), 0);
        assert_eq!(ended_at(6).marked_since(&ended_at(5)).count(), 1);
    }

    #[test]
    fn tenants_that_were_moved_or_restored_meanwhile_are_read_again() {
        let before = records(&[record("back", 1, 1), record("moved", 2, 1)]);
        let after = records(&[
            TenantRecord { arrived: 7, ..record("back", 1, 1) },
            TenantRecord { arrived: 8, ..record("moved", 2, 2) },
            TenantRecord { restored: Some(RestoredFrom::default()), ..record("restored", 3, 1) },
        ]);
        let mut collected = Collected::default();
        collected.add(&before, &after, [export(1, &[copied("restored", 3, 1)])].into());
        let counts: Vec<_> = collected.wanted(&after).values().map(Vec::len).collect();
        assert_eq!(counts, [2, 1]);
        let data = [copied("back", 1, 5), copied("moved", 2, 6), copied("restored", 3, 7)];
        let stale = [data[0].clone(), copied("moved", 2, 1), data[2].clone()];
        collected.add(&after, &after, [export(1, &stale), export(2, &data[1..2])].into());
        assert_eq!(collected.finish(&after), (data.to_vec(), Vec::new()));
    }
}
