//! Access that ended after a backup was taken. A new cluster does not know of it, but later backups
//! do. So does the last backup of a cluster that a recovery has set back.
//!
//! Every backup has all its cluster's revocations and the state of each tenant. So pruning loses no
//! end: it always keeps each cluster's newest backup. Backups have no admin keys or OAuth grants.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use ranch_proto::backup::purge_mark;
use ranch_proto::child_key::revoke_forgotten;
use ranch_proto::schema::revocation::Cause;
use ranch_proto::schema::{KeyRecord, RestoreTenant, Revocation};

use crate::api::Api;
use crate::error::BackupError;
use crate::index::{Index, unless_damaged};
use crate::manifest::Manifest;
use crate::names;
use crate::repository::{Repository, StoredBackup};
use crate::source::parse_time;
use crate::take::Records;
use crate::verify::BackupRecords;

/// Maximum ended keys in one request, so that it fits into a log entry.
const ENDS_AT_ONCE: usize = 2_000;

/// The access that some records allow, and later ones do not.
#[derive(Default)]
pub struct Closed {
    pub tenants: HashSet<String>,
    /// By tenant. Those that are not revoked were dropped from a tenants file.
    pub keys: BTreeMap<String, Vec<KeyRecord>>,
    /// By tenant, the hashes of the keys that a tenants file has dropped and not listed again,
    /// even before the earlier records.
    pub dropped: HashMap<String, BTreeSet<Bytes>>,
    /// The ended keys that a tenants file or an import may still have, whatever their tenants.
    ends: BTreeMap<Bytes, Revocation>,
}

impl Closed {
    fn add_end(&mut self, hash: &Bytes, cause: Cause, tenant: &str) {
        let (id, tenant) = (hash.clone(), tenant.to_owned());
        let end = Revocation { id, tenant, cause: cause.into(), ..<_>::default() };
        self.ends.insert(hash.clone(), end);
    }

    /// Tells the cluster of the ended keys, so that no tenants file or import adds them.
    pub async fn record(&self, api: &Api, salts: &[Bytes]) -> Result<(), BackupError> {
        let ends: Vec<_> = self.ends.values().cloned().collect();
        for some in ends.chunks(ENDS_AT_ONCE) {
            let (ended_keys, salts) = (some.to_vec(), salts.to_vec());
            match api.record_ends(&RestoreTenant { ended_keys, salts, ..<_>::default() }).await {
                // Neither an older cluster version nor a full disk may prevent a restore or backup.
                Err(error)
                    if error.status().is_some_and(|it| matches!(it.as_u16(), 400 | 409 | 507)) =>
                {
                    api.console.notice(&format!(
                        "{error}; an outdated tenants file or an import may add ended keys again"
                    ));
                    break;
                }
                recorded => recorded?,
            }
        }
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    Enabled,
    Disabled,
    Purged,
}

/// What later backups say about the tenants and keys in earlier records.
#[derive(Default)]
struct Ends {
    /// By hash, and whether a tenants file or an import may have the key.
    revoked: HashMap<Bytes, bool>,
    /// For each cluster, the keys of its purged tenants.
    purged: HashMap<String, Vec<Bytes>>,
    withdrawn: HashMap<Bytes, u64>,
    /// For each cluster, its last [`BackupRecords::withdrawn_from`].
    dropped: HashMap<String, HashMap<Bytes, String>>,
    /// For each cluster, the last state of the tenants that it has had.
    states: HashMap<String, HashMap<String, State>>,
}

impl Ends {
    /// Adds the next backup of a cluster. `is_own` says that `earlier` is from the same cluster.
    fn add(&mut self, earlier: &BackupRecords, later: BackupRecords, cluster: &str, is_own: bool) {
        let states = self.states.entry(cluster.to_owned()).or_default();
        for (id, tenant) in &earlier.tenants {
            let is_marked = || later.withdrawn_keys.contains_key(&purge_mark(tenant));
            // Another tenant may have taken over the id.
            let state = match later.tenants.get(id).filter(|it| it.created_ms == tenant.created_ms)
            {
                Some(same) if same.enabled => State::Enabled,
                Some(_) => State::Disabled,
                None if is_own || states.contains_key(id) || is_marked() => State::Purged,
                None => continue,
            };
            states.insert(id.clone(), state);
        }
        self.add_keys(&later, cluster);
        let withdrawn = later.withdrawn_keys.into_iter();
        self.withdrawn.extend(withdrawn.map(|(id, ms)| (Bytes::copy_from_slice(&id), ms)));
    }

    /// Adds the ended keys in a cluster's backup.
    fn add_keys(&mut self, records: &BackupRecords, cluster: &str) {
        // A copy of the hash does not keep the whole backup's records in memory.
        let copy = |hash: &Bytes| Bytes::copy_from_slice(hash);
        let revoked = records.keys.values().flatten().filter(|key| key.revoked);
        self.revoked.extend(revoked.map(|key| (copy(&key.hash), key.may_be_listed())));
        let ended = |cause: Cause| {
            let ends = records.ended_keys.iter().filter(move |end| end.cause() == cause);
            ends.map(|end| Bytes::copy_from_slice(&end.id))
        };
        self.revoked.extend(ended(Cause::Revoked).map(|hash| (hash, true)));
        self.purged.insert(cluster.to_owned(), ended(Cause::Purged).collect());
        self.dropped.insert(cluster.to_owned(), records.withdrawn_from.clone());
    }

    /// Lists the ended keys that `records` do not restore as revoked. The gravest end counts.
    fn list_ends(&self, records: &BackupRecords, closed: &mut Closed) {
        let is_purged =
            |id: &&String| self.states.values().any(|it| it.get(*id) == Some(&State::Purged));
        let keys = |id: &String| records.keys.get(id).map_or(&[][..], Vec::as_slice);
        // Below cluster version 11, a backup shows a purge only by the absence of its tenant.
        let purged = records.tenants.keys().filter(is_purged).flat_map(keys);
        let purged = purged.filter(|key| key.may_be_listed()).map(|key| &key.hash);
        for hash in purged.chain(self.purged.values().flatten()) {
            closed.add_end(hash, Cause::Purged, "");
        }
        for (hash, tenant) in self.dropped.values().flatten().filter(|(_, id)| !id.is_empty()) {
            closed.add_end(hash, Cause::Dropped, tenant);
        }
        for (hash, _) in self.revoked.iter().filter(|(_, may_be_listed)| **may_be_listed) {
            closed.add_end(hash, Cause::Revoked, "");
        }
        for key in records.tenants.keys().flat_map(keys).filter(|key| key.revoked) {
            closed.ends.remove(&key.hash);
        }
    }

    /// Ends the access in `records`. One cluster suffices to close a tenant, so that a forgotten
    /// test cluster cannot reopen it.
    fn apply(&self, records: &mut BackupRecords, reopens_purged: bool) -> Closed {
        let mut closed = Closed::default();
        let is_end = |it: &State| *it == State::Disabled || *it == State::Purged && !reopens_purged;
        for (id, tenant) in records.tenants.iter_mut().filter(|(_, tenant)| tenant.enabled) {
            if self.states.values().filter_map(|states| states.get(id)).any(is_end) {
                (tenant.enabled, tenant.disabled_by_file) = (false, false);
                closed.tenants.insert(id.clone());
            }
        }
        for (hash, tenant) in self.dropped.values().flatten().filter(|(_, id)| !id.is_empty()) {
            closed.dropped.entry(tenant.clone()).or_default().insert(hash.clone());
        }
        for (tenant, keys) in &mut records.keys {
            let were_revoked: Vec<_> = keys.iter().map(|key| key.revoked).collect();
            for key in &mut *keys {
                key.revoked |= self.revoked.contains_key(&key.hash);
            }
            revoke_forgotten(keys, |mark| self.withdrawn.get(mark).copied());
            let is_withdrawn = |key: &KeyRecord| self.withdrawn.contains_key(&key.hash);
            for (key, was_revoked) in keys.iter().zip(were_revoked) {
                if !was_revoked && (key.revoked || is_withdrawn(key)) {
                    closed.keys.entry(tenant.clone()).or_default().push(key.clone());
                }
                // A key that was dropped below cluster version 10 names no tenant.
                if !key.revoked && self.dropped.values().any(|it| it.contains_key(&key.hash)) {
                    closed.dropped.entry(tenant.clone()).or_default().insert(key.hash.clone());
                }
            }
            // Omit these keys instead of revoking them, because an operator may add them again.
            keys.retain(|key| key.revoked || !is_withdrawn(key));
        }
        self.list_ends(records, &mut closed);
        closed
    }
}

/// Ends the access in a backup's records that later backups show as ended. Backups of other
/// clusters count too, because a restore keeps a key's hash and a tenant's creation time.
pub async fn apply_later(
    repository: &Repository,
    index: &Index,
    backup: &StoredBackup,
    records: &mut BackupRecords,
    reopens_purged: bool,
) -> Result<Closed, BackupError> {
    let (mut ends, mut last) = (Ends::default(), Vec::new());
    ends.add_keys(records, &backup.manifest.cluster_id);
    for entry in index.catalog().into_iter().skip_while(|entry| entry.name != backup.name).skip(1) {
        let reading = async {
            let manifest = repository.read(&entry.name).await?.manifest;
            if !manifest.records_pieces().eq(&last) {
                let later = BackupRecords::read(repository, &manifest).await?;
                let cluster = &manifest.cluster_id;
                ends.add(records, later, cluster, *cluster == backup.manifest.cluster_id);
                last = manifest.records_pieces().cloned().collect();
            }
            Ok(())
        };
        if unless_damaged(reading.await)?.is_none() {
            repository.console.notice(&format!(
                "backup {} is damaged: keys that only it knows as revoked may work again, and so \
                 may tenants that only it knows as closed",
                entry.name
            ));
        }
    }
    Ok(ends.apply(records, reopens_purged))
}

/// Repeats the ends of access that a cluster's `last` backup has, and that a recovery has lost.
/// Call this before the next backup, which would take the place of that evidence.
pub async fn repeat_lost(
    api: &Api,
    repository: &Repository,
    last: &Manifest,
) -> Result<(), BackupError> {
    let Some((name, _)) = api.subject.clone() else { return Ok(()) };
    let (known, begun_ms) = (api.repositories().await?, parse_time(&last.begun));
    let name = names::among(&known, name).await;
    // A disk may be mounted at another path than last time.
    let id = repository.id().await?;
    let same = known.iter().filter(|it| it.name == name || id.is_some() && it.id == id);
    // A cluster that remembers the backup's result also has every change that the backup saw.
    if same.filter_map(|it| it.stored_at.as_deref().and_then(parse_time)).max() >= begun_ms {
        return Ok(());
    }
    let Some(saved) = unless_damaged(BackupRecords::read(repository, last).await)? else {
        return Ok(());
    };
    crate::records::reuse(api, repository, last).await?;
    let mut live = Records::read(api).await?.into_backup_records()?;
    if live.lost_nodes.is_subset(&saved.lost_nodes) {
        return Ok(());
    }
    // The backup also lacks the tenants that were added or restored after it.
    live.tenants.retain(|id, it| {
        let is_saved = saved.tenants.get(id).is_some_and(|old| old.generation == it.generation);
        is_saved || it.restored.is_none() && Some(it.created_ms) < begun_ms
    });
    let mut ends = Ends::default();
    ends.add(&live, saved, &last.cluster_id, true);
    let closed = ends.apply(&mut live, false);
    // This includes the keys that a tenants file has dropped, because the file may be outdated too.
    for KeyRecord { tenant, key_id, .. } in closed.keys.values().flatten() {
        api.revoke(tenant, key_id).await?;
        api.console.notice(&format!("revoked key {key_id} of {tenant} again after a recovery"));
    }
    for id in &closed.tenants {
        api.disable(id).await?;
        api.console.notice(&format!("disabled tenant {id} again after a recovery"));
    }
    closed.record(api, &live.salts).await
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::TenantRecord;

    use super::*;

    fn ann_is(state: &str) -> BackupRecords {
        let (enabled, created_ms) = (state != "disabled", u64::from(state == "namesake"));
        let ann = TenantRecord { id: "ann".into(), enabled, created_ms, ..<_>::default() };
        let mut records = BackupRecords::default();
        records.withdrawn_keys.extend((state == "marked").then(|| (purge_mark(&ann), 1)));
        records
            .tenants
            .extend((!["absent", "marked"].contains(&state)).then(|| ("ann".into(), ann)));
        records
    }

    #[test]
    fn a_key_counts_as_dropped_until_its_cluster_lists_it_again() {
        let hash = Bytes::from_static(b"hash");
        // The tenant that the record names, and whether the earlier backup has the key.
        for (owner, has_key) in [("ann", false), ("", true)] {
            let (mut ends, mut earlier, mut later) =
                (Ends::default(), ann_is("enabled"), ann_is("enabled"));
            let key = KeyRecord { hash: hash.clone(), ..<_>::default() };
            earlier.keys.extend(has_key.then(|| ("ann".to_owned(), vec![key])));
            later.withdrawn_from.insert(hash.clone(), owner.to_owned());
            ends.add(&earlier, later, "own", true);
            ends.add(&earlier, ann_is("enabled"), "other", false);
            assert!(ends.apply(&mut earlier, false).dropped["ann"].contains(&hash));
            ends.add(&earlier, ann_is("enabled"), "own", true);
            assert!(ends.apply(&mut earlier, false).dropped.is_empty());
        }
    }

    #[test]
    fn ended_keys_are_listed_even_if_their_tenants_are_not_restored() {
        let key = |hash: &'static str, revoked| KeyRecord {
            hash: hash.into(),
            revoked,
            ..<_>::default()
        };
        let (mut ends, mut earlier, mut later) =
            (Ends::default(), ann_is("enabled"), ann_is("absent"));
        earlier.keys.insert("ann".into(), vec![key("a", false), key("restored", true)]);
        later.keys.insert("bob".into(), vec![key("b", true)]);
        later.withdrawn_from.insert("c".into(), "bob".into());
        let purged = Revocation { id: "d".into(), cause: Cause::Purged.into(), ..<_>::default() };
        later.ended_keys.push(purged);
        ends.add_keys(&earlier, "own");
        ends.add(&earlier, later, "own", true);
        let closed = ends.apply(&mut earlier, false);
        let causes: Vec<_> = closed.ends.values().map(Revocation::cause).collect();
        assert_eq!(causes, [Cause::Purged, Cause::Revoked, Cause::Dropped, Cause::Purged]);
    }

    #[test]
    fn a_tenant_stays_closed_if_any_cluster_has_left_it_closed() {
        // Later backups, and whether ann is closed in a full restore and if she is named.
        for (history, expected) in [
            ("own:disabled", [true, true]),
            ("own:disabled own:enabled", [false, false]),
            ("own:disabled own:absent", [true, false]),
            ("own:absent own:enabled", [false, false]),
            ("own:namesake", [true, false]),
            ("own:disabled other:enabled", [true, true]),
            ("other:absent other:namesake", [false, false]),
            ("other:enabled other:absent", [true, false]),
            ("other:marked", [true, false]),
            ("other:marked other:enabled", [false, false]),
        ] {
            let mut ends = Ends::default();
            for (cluster, state) in history.split(' ').map(|it| it.split_once(':').unwrap()) {
                ends.add(&ann_is("enabled"), ann_is(state), cluster, cluster == "own");
            }
            let is_closed = |named| !ends.apply(&mut ann_is("enabled"), named).tenants.is_empty();
            assert_eq!([false, true].map(is_closed), expected, "{history}");
        }
    }
}
