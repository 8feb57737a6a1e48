//! The order in which the directory's records are sent: by kind, and then by id.
//!
//! A cursor is a record's kind as one byte, followed by its id. Any node can continue after a
//! cursor from another node, so the numbers of the kinds never change.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::{Directory, keys};
use crate::schema::{KeyRecord, Record, record::Entity};

pub(super) const SHARD: u8 = 3;
/// The kinds whose number grows with the tenants. They follow all others.
const TENANT: u8 = 100;
const KEY: u8 = 101;
const FILE_ENTRY: u8 = 102;
const WITHDRAWN_KEY: u8 = 103;

impl Record {
    /// This record's place in the order.
    #[must_use]
    pub fn cursor(&self) -> Vec<u8> {
        let cursor = |kind: u8, id: &[u8]| [&[kind][..], id].concat();
        match &self.entity {
            None => Vec::new(),
            Some(Entity::Cluster(_)) => cursor(1, &[]),
            Some(Entity::Node(node)) => cursor(2, &node.id.to_be_bytes()),
            Some(Entity::Shard(shard)) => cursor(SHARD, &shard.id.to_be_bytes()),
            Some(Entity::RemovedNode(node)) => cursor(4, &node.id.to_be_bytes()),
            Some(Entity::Token(token)) => cursor(5, &token.hash),
            Some(Entity::Backup(_)) => cursor(6, &[]),
            Some(Entity::TenantMove(moving)) => cursor(7, moving.tenant.as_bytes()),
            Some(Entity::Loads(_)) => cursor(8, &[]),
            Some(Entity::RevokedCertificate(revoked)) => cursor(9, &revoked.id),
            Some(Entity::Secret(secret)) => cursor(18, secret.name.as_bytes()),
            Some(Entity::Tenant(tenant)) => cursor(TENANT, tenant.id.as_bytes()),
            Some(Entity::Key(key) | Entity::Grant(key)) => cursor(KEY, &keys::position(key)),
            Some(Entity::FileEntry(entry)) => cursor(FILE_ENTRY, entry.id.as_bytes()),
            Some(Entity::WithdrawnKey(revoked)) => cursor(WITHDRAWN_KEY, &revoked.id),
        }
    }
}

impl Directory {
    /// All records. Applying them to an empty directory reproduces this directory.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        self.records_after(&[])
    }

    /// The records after a cursor, in order.
    pub fn records_after<'a>(&'a self, cursor: &'a [u8]) -> impl Iterator<Item = Record> + 'a {
        let (kind, id) = cursor.split_first().map_or((0, cursor), |(kind, id)| (*kind, id));
        let text = || String::from_utf8_lossy(id).into_owned();
        let record = |entity| Record { entity: Some(entity), removed: false };

        let few = (kind < TENANT).then(|| self.cluster_entities().map(record));
        let few = few.into_iter().flatten().filter(move |record| record.cursor()[..] > *cursor);
        let tenants = (kind <= TENANT).then(|| {
            let last = if kind == TENANT { text() } else { String::new() };
            // The empty id precedes all others, and no tenant has it.
            self.tenants.after(&last).cloned().map(Entity::Tenant)
        });
        let keys = (kind <= KEY).then(|| {
            let keys = self.keys.after(if kind == KEY { id } else { &[] }).cloned();
            keys.map(KeyRecord::into_entity)
        });
        let file_entries = (kind <= FILE_ENTRY).then(|| {
            values_after(&self.file_entries, (kind == FILE_ENTRY).then(text)).map(Entity::FileEntry)
        });
        let withdrawn_keys = (kind <= WITHDRAWN_KEY).then(|| {
            let last = (kind == WITHDRAWN_KEY).then(|| id.to_vec());
            values_after(&self.withdrawn_keys, last).map(Entity::WithdrawnKey)
        });
        let many = tenants.into_iter().flatten().chain(keys.into_iter().flatten());
        let many = many.chain(file_entries.into_iter().flatten());
        few.chain(many.chain(withdrawn_keys.into_iter().flatten()).map(record))
    }

    fn cluster_entities(&self) -> impl Iterator<Item = Entity> + '_ {
        (self.cluster.iter().cloned().map(Entity::Cluster))
            .chain(self.nodes.values().cloned().map(Entity::Node))
            .chain(self.shards.values().cloned().map(Entity::Shard))
            .chain(self.removed_nodes.values().cloned().map(Entity::RemovedNode))
            .chain(self.tokens.values().cloned().map(Entity::Token))
            .chain(self.backup.iter().cloned().map(Entity::Backup))
            .chain(self.tenant_moves.values().cloned().map(Entity::TenantMove))
            .chain(self.loads.iter().cloned().map(Entity::Loads))
            .chain(self.revoked_certificates.values().cloned().map(Entity::RevokedCertificate))
            .chain(self.secrets.values().cloned().map(Entity::Secret))
    }
}

fn values_after<K: Ord, V: Clone>(
    map: &BTreeMap<K, V>,
    last: Option<K>,
) -> impl Iterator<Item = V> + '_ {
    let start = last.map_or(Bound::Unbounded, Bound::Excluded);
    map.range((start, Bound::Unbounded)).map(|(_, value)| value.clone())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::schema::{
        BackupRecord, ClusterRecord, FileEntry, JoinToken, Loads, NodeRecord, RemovedNode,
        Revocation, SecretSetting, ShardRecord, TenantMove, TenantRecord,
    };

    #[test]
    fn every_cursor_continues_with_the_next_record() {
        let mut directory = Directory::default();
        for (id, name) in [(256, "ab"), (1, "b"), (2, "a")] {
            let hash = || Bytes::from(vec![id as u8; 32]);
            for entity in [
                Entity::Cluster(ClusterRecord::default()),
                Entity::Node(NodeRecord { id, ..<_>::default() }),
                Entity::Shard(ShardRecord { id, ..<_>::default() }),
                Entity::RemovedNode(RemovedNode { id, ..<_>::default() }),
                Entity::Token(JoinToken { hash: hash(), ..<_>::default() }),
                Entity::Backup(BackupRecord::default()),
                Entity::TenantMove(TenantMove { tenant: name.into(), ..<_>::default() }),
                Entity::Loads(Loads::default()),
                Entity::RevokedCertificate(Revocation { id: hash(), ..<_>::default() }),
                Entity::Secret(SecretSetting { name: name.into(), ..<_>::default() }),
                Entity::Tenant(TenantRecord { id: name.into(), ..<_>::default() }),
                Entity::Key(KeyRecord {
                    hash: hash(),
                    tenant: name.replace('b', ""),
                    ..<_>::default()
                }),
                // The admin key's entry has the empty id.
                Entity::FileEntry(FileEntry { id: name.replace("ab", ""), ..<_>::default() }),
                Entity::WithdrawnKey(Revocation { id: hash(), ..<_>::default() }),
            ] {
                directory.apply(Record { entity: Some(entity), removed: false });
            }
        }
        let all: Vec<_> = directory.records().collect();
        assert_eq!(all.len(), 3 + 11 * 3);
        assert!(all.is_sorted_by_key(Record::cursor));
        for (at, record) in all.iter().enumerate() {
            let rest: Vec<_> = directory.records_after(&record.cursor()).collect();
            assert_eq!(rest, all[at + 1..], "{record:?}");
        }
    }
}
