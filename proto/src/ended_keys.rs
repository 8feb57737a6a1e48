//! The one decision whether a key that has ended may work again.
//!
//! Tenants files, imports, backups and recovered clusters are copies of an earlier state. None of
//! them may undo the end of a key, so every path that adds a key asks [`Directory::check_return`].
//!
//! | the key | [`KeySource::Operator`] | [`KeySource::Backup`] | [`KeySource::Listing`] |
//! |---|---|---|---|
//! | was revoked | no | no | no |
//! | was dropped from a tenants file | yes | no | no |
//! | belonged to a purged tenant | yes | with its tenant | no |

use crate::api_key::KeyHash;
use crate::directory::Directory;
use crate::schema::revocation::Cause;
use crate::schema::{KeyRecord, Revocation};

/// What offers a key to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// An operator adds this very key to an existing tenant.
    Operator,
    /// A restore brings the key with its tenant.
    Backup,
    /// A tenants file, an import, or a request for a new tenant.
    Listing,
}

impl KeySource {
    fn undoes(self, cause: Cause) -> bool {
        match cause {
            Cause::Revoked => false,
            Cause::Dropped => matches!(self, Self::Operator),
            Cause::Purged => !matches!(self, Self::Listing),
        }
    }
}

impl KeyRecord {
    /// Whether a tenants file or an import may have this key, so that its end must outlive its
    /// tenant. A tenant can create any number of other keys.
    #[must_use]
    pub fn may_be_listed(&self) -> bool {
        self.from_file || self.parent_hash().is_none()
    }
}

impl Directory {
    /// A key's hashes under the salts of this cluster, and of those whose backups it has restored.
    #[must_use]
    pub fn hashes_of(&self, key: &str) -> Vec<KeyHash> {
        let clusters = self.cluster.iter();
        let salts = clusters.flat_map(|it| std::iter::once(&it.key_salt).chain(&it.other_salts));
        let salts = salts.filter_map(|salt| <&[u8; 32]>::try_from(&salt[..]).ok());
        salts.map(|salt| KeyHash::of(salt, key)).collect()
    }

    /// Decides whether `source` may give access to the key with these hashes.
    ///
    /// # Errors
    /// Why the key has ended.
    pub fn check_return(&self, hashes: &[KeyHash], source: KeySource) -> Result<(), Cause> {
        let end = |hash: &KeyHash| match self.key_by_hash(hash) {
            Some(key) if key.revoked => Some(Cause::Revoked),
            _ => self.withdrawn_keys.get(&hash.0[..]).map(Revocation::cause),
        };
        // An operator may have added the key again, under another salt.
        let is_back = hashes.iter().any(|hash| self.has_key(hash) && end(hash).is_none());
        let ends = hashes.iter().filter_map(end).filter(|cause| !source.undoes(*cause));
        ends.filter(|cause| *cause == Cause::Revoked || !is_back).max().map_or(Ok(()), Err)
    }

    /// The hashes of a tenant's keys that have ended with its purge, and that a restore has brought
    /// back. Such a tenant is disabled, and only an operator can enable it.
    pub fn purged_keys_of(&self, tenant: &str) -> impl Iterator<Item = KeyHash> {
        let hashes = self.keys_of(tenant).filter_map(|key| KeyHash::from_slice(&key.hash));
        hashes.filter(move |hash| {
            self.check_return(&[*hash], KeySource::Listing) == Err(Cause::Purged)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::{ClusterRecord, Record, record::Entity};

    #[test]
    fn an_end_under_any_salt_counts_until_an_operator_undoes_it() {
        for (cause, expected) in [
            (Cause::Revoked, [false, false, false]),
            (Cause::Dropped, [true, false, false]),
            (Cause::Purged, [true, true, false]),
        ] {
            let mut directory = Directory::default();
            let record = |entity| Record { entity: Some(entity), removed: false };
            let (key_salt, other_salts) = (vec![1; 32].into(), vec![vec![2; 32].into()]);
            let cluster = ClusterRecord { key_salt, other_salts, ..<_>::default() };
            directory.apply(record(Entity::Cluster(cluster)));
            let hashes = directory.hashes_of("hay");
            let id = hashes[1].0.to_vec().into();
            let end = Revocation { id, cause: cause.into(), ..<_>::default() };
            directory.apply(record(Entity::WithdrawnKey(end)));
            let sources = [KeySource::Operator, KeySource::Backup, KeySource::Listing];
            assert_eq!(sources.map(|it| directory.check_return(&hashes, it).is_ok()), expected);

            let key = KeyRecord { hash: hashes[0].0.to_vec().into(), ..<_>::default() };
            directory.apply(record(Entity::Key(key)));
            assert_eq!(directory.check_return(&hashes, KeySource::Listing).is_ok(), expected[0]);
        }
    }
}
