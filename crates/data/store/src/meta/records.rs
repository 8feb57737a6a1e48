//! Rows of the directory: one for each record, under its type and id, and one for the epoch.
//!
//! Values begin with a version byte. Then follows the message `Record`, or the epoch as u64
//! big-endian.

use prost::Message;
use ranch_proto::directory::Directory;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{Record, record::Entity};

use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::keys::{self, Kind};

const VERSION: u8 = 1;

/// Loads the directory from its rows.
pub(super) fn load(store: &StateStore) -> Result<Directory, StateError> {
    let mut directory = Directory::default();
    store.for_each(keys::kind_bounds(GroupId::META, Kind::MetaRecord), |_, row| {
        let malformed = StateError::Row { what: "directory" };
        let Some((&VERSION, message)) = row.split_first() else { return Err(malformed) };
        directory.apply(Record::decode(message).map_err(|_| malformed)?);
        Ok(true)
    })?;
    if let Some(row) = store.get(&keys::meta_epoch())? {
        directory.epoch = decode_epoch(&row).ok_or(StateError::Row { what: "epoch" })?;
    }
    Ok(directory)
}

/// Adds a record's row to the batch, or its deletion.
pub(super) fn store(record: &Record, batch: &mut ApplyBatch) {
    let key = match &record.entity {
        Some(Entity::Cluster(_)) => keys::meta_record(1, &[]),
        Some(Entity::Node(node)) => keys::meta_record(2, &node.id.to_be_bytes()),
        Some(Entity::Shard(shard)) => keys::meta_record(3, &shard.id.to_be_bytes()),
        Some(Entity::Tenant(tenant)) => keys::meta_record(4, tenant.id.as_bytes()),
        Some(Entity::Key(key) | Entity::Grant(key)) => keys::meta_record(5, &key.hash),
        Some(Entity::RemovedNode(node)) => keys::meta_record(6, &node.id.to_be_bytes()),
        Some(Entity::Token(token)) => keys::meta_record(7, &token.hash),
        Some(Entity::FileEntry(entry)) => keys::meta_record(8, entry.id.as_bytes()),
        Some(Entity::Backup(_)) => keys::meta_record(9, &[]),
        Some(Entity::RevokedCertificate(revoked)) => keys::meta_record(10, &revoked.id),
        Some(Entity::WithdrawnKey(revoked)) => keys::meta_record(11, &revoked.id),
        Some(Entity::TenantMove(moving)) => keys::meta_record(20, moving.tenant.as_bytes()),
        Some(Entity::Loads(_)) => keys::meta_record(21, &[]),
        Some(Entity::Secret(secret)) => keys::meta_record(30, secret.name.as_bytes()),
        None => return,
    };
    if record.removed {
        batch.delete(key);
        return;
    }
    let mut row = Vec::with_capacity(1 + record.encoded_len());
    row.push(VERSION);
    row.extend_from_slice(&record.encode_to_vec());
    batch.put(key, row);
}

pub(super) fn encode_epoch(epoch: u64) -> Vec<u8> {
    [&[VERSION][..], &epoch.to_be_bytes()].concat()
}

fn decode_epoch(row: &[u8]) -> Option<u64> {
    let (&VERSION, epoch) = row.split_first()? else { return None };
    epoch.try_into().ok().map(u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_epoch_matches_the_golden_bytes() {
        assert_eq!(encode_epoch(258), [1, 0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(decode_epoch(&encode_epoch(258)), Some(258));
        for bad in [&[][..], &[1, 2], &[2, 0, 0, 0, 0, 0, 0, 0, 0]] {
            assert_eq!(decode_epoch(bad), None);
        }
    }
}
