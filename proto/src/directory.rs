//! The directory: the state of the meta group as maps. The state machine of the meta group, every
//! node and every router have a copy, which they change only by applying [`Record`]s in order.
//!
//! Clones share the records of tenants and keys, so a clone costs a few words for each of them.

mod keys;
mod layout;
mod order;
mod receiver;
mod tenants;

use std::collections::BTreeMap;
use std::sync::Arc;

use self::keys::Keys;
pub use self::layout::{SIZE_UNIT_BYTES, WORK_UNIT_US, available_nodes};
pub use self::receiver::{Update, WatchReceiver};
pub use self::tenants::{TenantKind, Tenants};
use crate::api_key::KeyHash;
use crate::hex;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::schema::{
    BackupRecord, ClusterRecord, FileEntry, JoinToken, KeyRecord, Loads, NodeRecord,
    Reconciliation, Record, RemovedNode, Revocation, SecretSetting, ShardRecord, TenantMove,
    record::Entity,
};
use crate::suspensions::Suspensions;
use crate::versions::{FORMATS, Feature, SERVED_MIN};

/// A directory that one task updates and many read. Do not hold the lock across an await.
pub type SharedDirectory = Arc<parking_lot::RwLock<Directory>>;

/// What a process knows about the age of its copy of the directory. It only rises.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Freshness {
    /// The node has started, and has not caught up with the meta group yet.
    Behind,
    /// The copy may lack changes, but the meta group has no leader to ask.
    Unconfirmed,
    /// The copy has every change that was acknowledged before this process started.
    #[default]
    Current,
}

#[derive(Clone, Debug, Default)]
pub struct Directory {
    /// A property of this copy, which no record contains.
    pub freshness: Freshness,
    /// Likewise a property of this copy.
    pub suspensions: Suspensions,
    /// Why this copy may lack revocations, although the cluster is within reach. Likewise a
    /// property of this copy.
    pub outdated: Option<String>,
    /// Number of changes applied so far.
    pub epoch: u64,
    /// `None` until the ranch is bootstrapped.
    pub cluster: Option<ClusterRecord>,
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    pub shards: BTreeMap<GroupId, ShardRecord>,
    pub tenants: Tenants,
    /// Moves in progress, by tenant id.
    pub tenant_moves: BTreeMap<String, TenantMove>,
    /// `None` until a shard is large or busy enough to matter for placement.
    pub loads: Option<Loads>,
    pub removed_nodes: BTreeMap<NodeId, RemovedNode>,
    /// Join tokens by hash.
    pub tokens: BTreeMap<Vec<u8>, JoinToken>,
    /// Entries of tenants files, by tenant id.
    pub file_entries: BTreeMap<String, FileEntry>,
    /// Results of the last backups; `None` until one has been reported.
    pub backup: Option<BackupRecord>,
    /// Revoked certificates by id.
    pub revoked_certificates: BTreeMap<Vec<u8>, Revocation>,
    /// Keys that were removed from a tenants file, by hash.
    pub withdrawn_keys: BTreeMap<Vec<u8>, Revocation>,
    /// Secret settings by name.
    pub secrets: BTreeMap<String, SecretSetting>,
    keys: Keys,
}

impl Directory {
    /// Whether a router may act on this copy.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        self.cluster.is_some() && self.freshness != Freshness::Behind && self.outdated.is_none()
    }

    /// Whether a router may serve tenants with this copy.
    #[must_use]
    pub fn is_served(&self) -> bool {
        self.is_usable() && !self.awaits_upgrade()
    }

    /// Adds or replaces a record, or deletes it if it is marked as removed.
    pub fn apply(&mut self, record: Record) {
        self.apply_sharing(record, None);
    }

    /// Replaces all records and the epoch, and keeps the properties of this copy. Returns the
    /// earlier records, which the caller should drop after it has released its lock.
    #[must_use]
    pub fn replace(&mut self, mut newer: Self) -> Self {
        newer.freshness = self.freshness;
        newer.suspensions = std::mem::take(&mut self.suspensions);
        newer.outdated = self.outdated.take();
        std::mem::replace(self, newer)
    }

    /// As [`Self::apply`], but shares the memory of an equal record in `other`.
    fn apply_sharing(&mut self, record: Record, other: Option<&Self>) {
        let removed = record.removed;
        match record.entity {
            Some(Entity::Cluster(cluster)) => self.cluster = (!removed).then_some(cluster),
            Some(Entity::Node(node)) => put(&mut self.nodes, NodeId(node.id), node, removed),
            Some(Entity::Shard(shard)) => put(&mut self.shards, GroupId(shard.id), shard, removed),
            Some(Entity::Tenant(tenant)) if removed => self.tenants.remove(&tenant.id),
            Some(Entity::Tenant(tenant)) => self.tenants.put(tenant, other.map(|it| &it.tenants)),
            Some(Entity::TenantMove(moving)) => {
                put(&mut self.tenant_moves, moving.tenant.clone(), moving, removed);
            }
            Some(Entity::Loads(loads)) => self.loads = (!removed).then_some(loads),
            Some(Entity::Key(key) | Entity::Grant(key)) if removed => self.keys.remove(&key.hash),
            Some(Entity::Key(key) | Entity::Grant(key)) => {
                self.keys.put(key, other.map(|it| &it.keys));
            }
            Some(Entity::RemovedNode(node)) => {
                put(&mut self.removed_nodes, NodeId(node.id), node, removed);
            }
            Some(Entity::Token(token)) => {
                put(&mut self.tokens, token.hash.to_vec(), token, removed);
            }
            Some(Entity::FileEntry(entry)) => {
                put(&mut self.file_entries, entry.id.clone(), entry, removed);
            }
            Some(Entity::Backup(backup)) => self.backup = (!removed).then_some(backup),
            Some(Entity::RevokedCertificate(revoked)) => {
                put(&mut self.revoked_certificates, revoked.id.to_vec(), revoked, removed);
            }
            Some(Entity::WithdrawnKey(revoked)) => {
                put(&mut self.withdrawn_keys, revoked.id.to_vec(), revoked, removed);
            }
            Some(Entity::Secret(secret)) => {
                put(&mut self.secrets, secret.name.clone(), detach(secret), removed);
            }
            // A kind of record that this version does not know. Nodes never get one, because the
            // cluster version is raised only when all nodes know it. Routers do not need it.
            None => {}
        }
    }

    /// The record of an API key, unless it is revoked. The caller must check the state of its
    /// tenant.
    #[must_use]
    pub fn find_key(&self, key: &str) -> Option<&KeyRecord> {
        self.key_by_hash(&self.hash_key(key)?).filter(|record| !record.revoked)
    }

    /// The record of the key with this hash, even if it is revoked.
    #[must_use]
    pub fn key_by_hash(&self, hash: &KeyHash) -> Option<&KeyRecord> {
        self.keys.get(hash)
    }

    /// The hash under which the ranch stores an API key; `None` before bootstrap. The keys of a
    /// tenant that was restored from another ranch keep their hashes under the salt of that ranch.
    /// If a key is stored under several salts, a revoked record takes precedence.
    #[must_use]
    pub fn hash_key(&self, key: &str) -> Option<KeyHash> {
        let cluster = self.cluster.as_ref()?;
        let hash = |salt: &[u8]| salt.try_into().ok().map(|salt| KeyHash::of(salt, key));
        let own_hash = hash(&cluster.key_salt)?;
        if cluster.other_salts.is_empty() {
            return Some(own_hash);
        }
        let other_hashes = cluster.other_salts.iter().filter_map(|salt| hash(salt));
        let hashes = std::iter::once(own_hash).chain(other_hashes);
        let stored = hashes.filter_map(|hash| Some((hash, self.keys.get(&hash)?.revoked)));
        Some(stored.min_by_key(|(_, revoked)| !revoked).map_or(own_hash, |(hash, _)| hash))
    }

    /// Whether there is a key with this hash, revoked or not.
    #[must_use]
    pub fn has_key(&self, hash: &KeyHash) -> bool {
        self.keys.get(hash).is_some()
    }

    /// The keys of a tenant that are not revoked. Admin keys have the tenant "".
    pub fn keys_of<'a>(&'a self, tenant: &str) -> impl Iterator<Item = &'a KeyRecord> {
        self.all_keys_of(tenant).filter(|key| !key.revoked)
    }

    /// The unrevoked keys with a rule that [changes its meaning](crate::schema::ScopeRule).
    pub fn keys_with_changed_scopes(&self) -> impl Iterator<Item = &KeyRecord> {
        self.keys.with_changed_scopes()
    }

    /// All keys of a tenant, including revoked ones.
    pub fn all_keys_of<'a>(&'a self, tenant: &str) -> impl Iterator<Item = &'a KeyRecord> {
        self.keys.of_tenant(tenant)
    }

    /// Whether `key_id` is the only admin key that is valid at `now_ms`.
    #[must_use]
    pub fn is_last_admin_key(&self, key_id: &str, now_ms: u64) -> bool {
        let mut others = self.keys_of("").filter(|key| key.key_id != key_id);
        others.all(|key| key.expires_ms.is_some_and(|expires| expires <= now_ms))
    }

    /// The replica id of a node's current incarnation. This is its replica of the meta group.
    #[must_use]
    pub fn replica_on(&self, node: NodeId) -> Option<ReplicaId> {
        let record = self.nodes.get(&node)?;
        Some(ReplicaId::new(node, record.incarnation))
    }

    /// The cluster version; the oldest supported one before bootstrap.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.cluster.as_ref().map_or(FORMATS.min, |cluster| cluster.version.max(1))
    }

    /// Whether the cluster exists, and its version must rise before this binary serves clients.
    #[must_use]
    pub fn awaits_upgrade(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.version < SERVED_MIN)
    }

    /// The notification settings, unless this copy is from the middle of a replay.
    #[must_use]
    pub fn notification_settings(&self) -> Option<&SecretSetting> {
        let settings = self.secrets.get(crate::secret_setting::NOTIFICATIONS);
        settings.filter(|_| self.freshness != Freshness::Behind)
    }

    /// Whether the cluster version includes a feature.
    #[must_use]
    pub fn allows(&self, feature: Feature) -> bool {
        self.version() >= feature.since()
    }

    /// Present while a recovery compares the directory with the shards.
    #[must_use]
    pub fn reconciliation(&self) -> Option<&Reconciliation> {
        self.cluster.as_ref()?.reconciliation.as_ref()
    }

    /// The node with this name or id, even if it has been removed.
    #[must_use]
    pub fn find_any_node(&self, name_or_id: &str) -> Option<NodeId> {
        let present = self.nodes.iter().map(|(id, node)| (*id, &node.name));
        let removed = self.removed_nodes.iter().map(|(id, node)| (*id, &node.name));
        let mut all = present.chain(removed);
        all.find(|(id, name)| *name == name_or_id || id.to_string() == name_or_id).map(|(id, _)| id)
    }

    /// The node with this machine key, even if it has been removed.
    #[must_use]
    pub fn owner_of_machine_key(&self, key: &str) -> Option<NodeId> {
        let present = self.nodes.iter().map(|(id, node)| (*id, &node.machine_key));
        let removed = self.removed_nodes.iter().map(|(id, node)| (*id, &node.machine_key));
        present.chain(removed).find(|(_, own)| !key.is_empty() && *own == key).map(|(id, _)| id)
    }

    /// Whether this machine key is revoked. No key or token may then go to its machine.
    #[must_use]
    pub fn is_revoked_machine(&self, key: &str) -> bool {
        hex::decode(key).is_some_and(|id| self.revoked_certificates.contains_key(&id))
    }

    /// Whether a node must not lead groups.
    #[must_use]
    pub fn is_draining(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.draining || node.leaving)
    }

    /// The number of nodes needed to place the replicas of each shard on different nodes.
    #[must_use]
    pub fn nodes_needed(&self) -> usize {
        let replicas = self.shards.values().map(|shard| shard.replicas.len().max(shard.goal.len()));
        let configured = self.cluster.as_ref().map_or(0, |cluster| cluster.replicas as usize);
        replicas.max().unwrap_or(1).max(configured.min(self.nodes.len()))
    }

    /// The highest number of replicas that can be configured. A lost node counts, because it may
    /// return: otherwise, a lower number could not be undone.
    #[must_use]
    pub fn nodes_for_replicas(&self) -> usize {
        let counts_lost = self.has_healing();
        self.nodes.values().filter(|node| !node.leaving && (counts_lost || !node.lost)).count()
    }

    /// The nodes that have a replica of a group or are getting one. For the meta group, all nodes.
    #[must_use]
    pub fn nodes_of(&self, group: GroupId) -> Vec<NodeId> {
        if group == GroupId::META {
            return self.nodes.keys().copied().collect();
        }
        let Some(shard) = self.shards.get(&group) else { return Vec::new() };
        let replicas = shard.replicas.iter().chain(Some(&shard.adding).filter(|id| **id != 0));
        replicas.map(|&replica| ReplicaId(replica).node()).collect()
    }

    /// The replica of a shard that a node has or is getting.
    #[must_use]
    pub fn replica_of(&self, group: GroupId, node: NodeId) -> Option<ReplicaId> {
        let shard = self.shards.get(&group)?;
        let all = shard.replicas.iter().copied().map(ReplicaId);
        all.chain([ReplicaId(shard.adding)]).find(|replica| replica.node() == node)
    }
}

/// Gives a record its own allocations. A decoded record refers to the buffer in which it arrived,
/// and would keep all of that in memory.
fn detach<M: prost::Message + Default>(record: M) -> M {
    M::decode(&record.encode_to_vec()[..]).unwrap_or(record)
}

fn put<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: V, removed: bool) {
    if removed {
        map.remove(&key);
    } else {
        map.insert(key, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::TenantRecord;

    fn key(hash: u8, tenant: &str) -> KeyRecord {
        KeyRecord { hash: vec![hash; 32].into(), tenant: tenant.into(), ..KeyRecord::default() }
    }

    fn put_record(entity: Entity) -> Record {
        Record { entity: Some(entity), removed: false }
    }

    #[test]
    fn a_machine_is_revoked_by_its_key() {
        let mut directory = Directory::default();
        directory.revoked_certificates.insert(vec![0xab], Revocation::default());
        assert!(directory.is_revoked_machine("ab"));
        for key in ["cd", "", "not hex"] {
            assert!(!directory.is_revoked_machine(key), "{key}");
        }
    }

    #[test]
    fn applying_all_records_copies_the_directory() {
        let mut directory = Directory::default();
        let cluster = ClusterRecord { key_salt: vec![7; 32].into(), ..Default::default() };
        directory.apply(put_record(Entity::Cluster(cluster)));
        directory.apply(put_record(Entity::Node(NodeRecord {
            id: 2,
            incarnation: 3,
            ..Default::default()
        })));
        directory.apply(put_record(Entity::Shard(ShardRecord {
            id: 1,
            replicas: vec![2 << 32 | 3],
            ..Default::default()
        })));
        directory.apply(put_record(Entity::Tenant(TenantRecord {
            id: "will".into(),
            shard: 1,
            ..Default::default()
        })));
        directory.apply(put_record(Entity::Key(key(1, "will"))));
        let backup = BackupRecord { stored_ms: 5, ..Default::default() };
        directory.apply(put_record(Entity::Backup(backup)));
        let mut copy = Directory::default();
        directory.records().for_each(|record| copy.apply(record));
        assert_eq!(copy.nodes, directory.nodes);
        assert!(copy.tenants.values().eq(directory.tenants.values()));
        assert_eq!((&copy.backup, copy.backup.is_some()), (&directory.backup, true));
        assert_eq!(copy.keys_of("will").count(), 1);
        assert_eq!(copy.replica_on(NodeId(2)), Some(ReplicaId::new(NodeId(2), 3)));
        assert_eq!(copy.nodes_of(GroupId(1)), [NodeId(2)]);
        assert_eq!(copy.nodes_of(GroupId::META), [NodeId(2)]);
    }

    #[test]
    fn finds_keys_that_are_hashed_under_the_salt_of_another_ranch() {
        let mut directory = Directory::default();
        let other_salts = vec![vec![8; 32].into(), vec![9; 32].into()];
        let cluster =
            ClusterRecord { key_salt: vec![7; 32].into(), other_salts, ..Default::default() };
        directory.apply(put_record(Entity::Cluster(cluster)));
        let (here, there) = (KeyHash::of(&[7; 32], "one"), KeyHash::of(&[9; 32], "two"));
        assert_eq!(directory.hash_key("two"), Some(KeyHash::of(&[7; 32], "two")));
        for hash in [here, there] {
            directory.apply(put_record(Entity::Key(KeyRecord {
                hash: hash.0.to_vec().into(),
                tenant: "a".into(),
                ..Default::default()
            })));
        }
        assert_eq!(directory.hash_key("one"), Some(here));
        assert_eq!(directory.hash_key("two"), Some(there));
        assert!(directory.find_key("two").is_some() && directory.find_key("three").is_none());
        let hash = KeyHash::of(&[8; 32], "one").0.to_vec().into();
        let revoked = KeyRecord { hash, revoked: true, ..key(0, "b") };
        directory.apply(put_record(Entity::Key(revoked)));
        assert!(directory.find_key("one").is_none(), "it is revoked under another salt");
    }

    #[test]
    fn finds_keys_until_they_are_revoked_or_removed() {
        let mut directory = Directory::default();
        assert!(directory.find_key("pmb-v1-x").is_none(), "no salt yet");
        let cluster = ClusterRecord { key_salt: vec![7; 32].into(), ..Default::default() };
        directory.apply(put_record(Entity::Cluster(cluster)));
        let hash = directory.hash_key("pmb-v1-x").unwrap();
        let record =
            KeyRecord { hash: hash.0.to_vec().into(), tenant: "a".into(), ..Default::default() };
        directory.apply(put_record(Entity::Key(record.clone())));
        assert_eq!(directory.find_key("pmb-v1-x").unwrap().tenant, "a");
        assert!(directory.find_key("pmb-v1-y").is_none());
        let revoked = KeyRecord { revoked: true, ..record.clone() };
        directory.apply(put_record(Entity::Key(revoked)));
        assert!(directory.find_key("pmb-v1-x").is_none() && directory.has_key(&hash));
        assert_eq!((directory.keys_of("a").count(), directory.all_keys_of("a").count()), (0, 1));
        directory.apply(Record { entity: Some(Entity::Key(record)), removed: true });
        assert!(!directory.has_key(&hash));
    }
}
