//! Keys that were revoked after a backup was taken. A new cluster does not know them, but later
//! backups do.

use std::collections::{HashMap, HashSet};

use ranch_proto::child_key::revoke_forgotten;

use crate::error::BackupError;
use crate::index::{Index, unless_damaged};
use crate::repository::Repository;
use crate::verify::BackupRecords;

/// Applies the revocations of all backups after `name` to the keys in its records. Backups of other
/// clusters count too, because a restored key keeps its hash.
pub async fn apply_later(
    repository: &Repository,
    index: &Index,
    name: &str,
    records: &mut BackupRecords,
) -> Result<(), BackupError> {
    let (mut revoked, mut withdrawn) = (HashSet::new(), HashMap::<Vec<u8>, u64>::new());
    let mut seen = HashSet::new();
    for entry in index.catalog().into_iter().skip_while(|entry| entry.name != name).skip(1) {
        let reading = async {
            let manifest = repository.read(&entry.name).await?.manifest;
            if seen.insert(manifest.records_pieces().cloned().collect::<Vec<_>>()) {
                let later = BackupRecords::read(repository, &manifest).await?;
                let keys = later.keys.into_values().flatten();
                revoked.extend(keys.filter(|key| key.revoked).map(|key| key.hash.to_vec()));
                withdrawn.extend(later.withdrawn_keys.iter().map(|(id, ms)| (id.to_vec(), *ms)));
            }
            Ok(())
        };
        if unless_damaged(reading.await)?.is_none() {
            repository.console.notice(&format!(
                "backup {} is damaged: keys that only it knows as revoked may work again",
                entry.name
            ));
        }
    }
    for keys in records.keys.values_mut() {
        for key in &mut *keys {
            key.revoked |= revoked.contains(&key.hash[..]);
        }
        revoke_forgotten(keys, |mark| withdrawn.get(mark).copied());
        // Omit these keys instead of revoking them, because a tenants file may list them again.
        keys.retain(|key| key.revoked || !withdrawn.contains_key(&key.hash[..]));
    }
    Ok(())
}
