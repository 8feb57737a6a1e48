//! Credentials that the meta group may have ended, although this copy of the directory has them.
//!
//! A node applies an entry only when it knows that the entry is committed. Without a leader, it
//! never learns this, and a revocation in its log may well have been acknowledged. So the
//! credential is *suspended*: neither accepted nor rejected, until the fate of the entry is known.

use std::collections::HashMap;

use bytes::Bytes;

use crate::api_key::KeyHash;
use crate::directory::Directory;
use crate::ids::NodeId;
pub use crate::schema::suspension::Credential;
use crate::schema::{KeyRecord, LogId, Record, Suspension, SuspensionList, record::Entity};

/// The suspended credentials of one process. No state machine may read them, because they differ
/// between replicas.
#[derive(Clone, Debug, Default)]
pub struct Suspensions {
    /// The latest entry that ends each credential.
    entries: HashMap<Credential, LogId>,
    /// The directory includes this entry. Each earlier entry is applied, or will never commit.
    applied: LogId,
}

impl Suspensions {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether the key, grant or access token with this hash is suspended.
    #[must_use]
    pub fn has_key(&self, hash: &Bytes) -> bool {
        self.has(|| Credential::Key(hash.clone()))
    }

    /// The hashes of the suspended keys, grants and access tokens.
    pub fn keys(&self) -> impl Iterator<Item = KeyHash> + '_ {
        self.entries.keys().filter_map(|credential| match credential {
            Credential::Key(hash) => KeyHash::from_slice(hash),
            _ => None,
        })
    }

    #[must_use]
    pub fn has_tenant(&self, id: &str) -> bool {
        self.has(|| Credential::Tenant(id.to_owned()))
    }

    #[must_use]
    pub fn has_certificate(&self, id: &[u8]) -> bool {
        self.has(|| Credential::Certificate(Bytes::copy_from_slice(id)))
    }

    #[must_use]
    pub fn has_node(&self, node: NodeId) -> bool {
        self.has(|| Credential::Node(node.0))
    }

    /// Builds the credential only if any is suspended, because every request asks.
    fn has(&self, credential: impl FnOnce() -> Credential) -> bool {
        !self.is_empty() && self.entries.contains_key(&credential())
    }

    /// Lifts the suspensions up to the entry `applied`, which the directory must include, and adds
    /// the later ones of `added`. Returns whether the set of credentials has changed.
    pub fn update(&mut self, applied: Option<LogId>, added: Vec<Suspension>) -> bool {
        self.applied = self.applied.later(applied.unwrap_or_default());
        let is_open = |entry: &LogId| entry.position() > self.applied.position();
        let before = self.entries.len();
        self.entries.retain(|_, entry| is_open(entry));
        let remaining = self.entries.len();
        for Suspension { entry, credential } in added {
            if let Some((credential, entry)) = credential.zip(entry.filter(is_open)) {
                let known = self.entries.entry(credential).or_default();
                *known = known.later(entry);
            }
        }
        before != remaining || remaining != self.entries.len()
    }

    #[must_use]
    pub fn to_wire(&self) -> SuspensionList {
        let all = self.entries.iter().map(|(credential, entry)| credential.clone().until(*entry));
        SuspensionList { all: all.collect(), applied: Some(self.applied), last: None }
    }
}

impl Credential {
    /// A suspension that lasts until the fate of this entry is known.
    #[must_use]
    pub const fn until(self, entry: LogId) -> Suspension {
        Suspension { entry: Some(entry), credential: Some(self) }
    }
}

impl LogId {
    /// Orders the ids of entries as Raft does.
    #[must_use]
    pub const fn position(self) -> (u64, u64, u64) {
        (self.term, self.leader, self.index)
    }

    fn later(self, other: Self) -> Self {
        std::cmp::max_by_key(self, other, |id| id.position())
    }
}

impl Directory {
    /// The credentials that work with this directory, but not after `record` is applied to it.
    #[must_use]
    pub fn ended_by(&self, record: &Record) -> Vec<Credential> {
        let ended = match &record.entity {
            Some(Entity::Key(key) | Entity::Grant(key)) => {
                return self.ended_by_key(key, record.removed);
            }
            Some(Entity::Tenant(tenant)) => {
                let known = self.tenants.get(&tenant.id).filter(|known| known.enabled);
                let continues = tenant.enabled && !record.removed;
                known
                    .filter(|known| !continues || known.generation != tenant.generation)
                    .map(|known| Credential::Tenant(known.id.clone()))
            }
            Some(Entity::RevokedCertificate(revoked)) => {
                let is_new = !self.revoked_certificates.contains_key(&revoked.id[..]);
                is_new.then(|| Credential::Certificate(revoked.id.clone()))
            }
            Some(Entity::RemovedNode(node)) => {
                let is_new = !self.removed_nodes.contains_key(&NodeId(node.id));
                is_new.then_some(Credential::Node(node.id))
            }
            // The meta group itself checks join tokens, in the order of its log.
            _ => None,
        };
        ended.into_iter().collect()
    }

    fn ended_by_key(&self, key: &KeyRecord, is_removed: bool) -> Vec<Credential> {
        let known = KeyHash::from_slice(&key.hash).and_then(|hash| self.key_by_hash(&hash));
        let Some(known) = known.filter(|known| !known.revoked) else { return Vec::new() };
        if is_removed || key.revoked {
            return vec![Credential::Key(key.hash.clone())];
        }
        let tokens = |key: &KeyRecord| -> Vec<Bytes> {
            let tokens = key.grant.iter().flat_map(|grant| &grant.access_tokens);
            tokens.map(|token| token.hash.clone()).collect()
        };
        let kept = tokens(key);
        tokens(known).into_iter().filter(|hash| !kept.contains(hash)).map(Credential::Key).collect()
    }

    /// The credentials that work with this directory, but not with a later one.
    #[must_use]
    pub fn ended_in(&self, later: &Self) -> Vec<Credential> {
        let is_gone = |record: &Record| match &record.entity {
            Some(Entity::Key(key) | Entity::Grant(key)) => {
                KeyHash::from_slice(&key.hash).is_some_and(|hash| !later.has_key(&hash))
            }
            Some(Entity::Tenant(tenant)) => !later.tenants.contains_key(&tenant.id),
            _ => false,
        };
        let removals = self.records().filter(is_gone).map(|it| Record { removed: true, ..it });
        later.records().chain(removals).flat_map(|record| self.ended_by(&record)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::{AccessToken, Grant};

    fn entry(term: u64, index: u64) -> LogId {
        LogId { term, leader: 1, index }
    }

    #[test]
    fn a_suspension_ends_when_its_entry_is_applied_or_replaced() {
        let ann = |entry| vec![Credential::Tenant("ann".into()).until(entry)];
        for decided in [entry(2, 9), entry(3, 5)] {
            let mut suspensions = Suspensions::default();
            assert!(suspensions.update(None, ann(entry(2, 9))));
            assert!(!suspensions.update(Some(entry(2, 8)), ann(entry(2, 7))));
            assert!(suspensions.has_tenant("ann") && !suspensions.has_tenant("bob"));
            assert!(suspensions.update(Some(decided), Vec::new()));
            // A node that is behind reports the entry again.
            assert!(!suspensions.update(Some(entry(1, 1)), ann(entry(2, 9))));
            assert!(suspensions.is_empty());
        }
    }

    #[test]
    fn a_later_directory_ends_the_keys_and_tokens_that_it_lacks() {
        let hash = |byte: u8| Bytes::from(vec![byte; 32]);
        let directory_of = |grants: &[(u8, [u8; 2])]| {
            let mut directory = Directory::default();
            for (id, tokens) in grants {
                let tokens = tokens.map(|it| AccessToken { hash: hash(it), expires_ms: 1 });
                let grant = Grant { access_tokens: tokens.into(), ..Grant::default() };
                let grant = Some(Box::new(grant));
                let key = KeyRecord { hash: hash(*id), grant, ..KeyRecord::default() };
                directory.apply(Record { entity: Some(Entity::Grant(key)), removed: false });
            }
            directory
        };
        let earlier = directory_of(&[(1, [12, 11]), (2, [22, 21])]);
        let later = directory_of(&[(1, [13, 12]), (3, [32, 31])]);
        assert_eq!(earlier.ended_in(&later), [11, 2].map(|it| Credential::Key(hash(it))));
        assert_eq!(later.ended_in(&later), []);
    }
}
