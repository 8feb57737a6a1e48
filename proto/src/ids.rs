//! Identifiers. Each has its own type, so that they cannot be confused.

use bytes::Bytes;

/// Length of the id by which a certificate is revoked.
pub const CERTIFICATE_ID_BYTES: usize = 16;

/// A Raft group: 0 is the meta group, all others are shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub struct GroupId(pub u32);

impl GroupId {
    /// The group to which all nodes belong.
    pub const META: Self = Self(0);
}

/// A node, by its id in `ranch.toml`. Never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub struct NodeId(pub u32);

/// A replica of a group: `node << 32 | incarnation`. A node that lost its data returns with the
/// next incarnation, so a replica id never has two histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{}.{}", self.node(), self.incarnation())]
pub struct ReplicaId(pub u64);

impl ReplicaId {
    /// The replica of `node` with this incarnation, counted from 1.
    #[must_use]
    pub fn new(node: NodeId, incarnation: u32) -> Self {
        Self(u64::from(node.0) << 32 | u64::from(incarnation))
    }

    #[must_use]
    pub fn node(self) -> NodeId {
        NodeId((self.0 >> 32) as u32)
    }

    /// The incarnation, counted from 1.
    #[must_use]
    pub fn incarnation(self) -> u32 {
        self.0 as u32
    }
}

/// Identifies a client request and all its retries: 128 random bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub [u8; 16]);

impl RequestId {
    /// A new random id. It only has to be unique, so the generator need not be secure.
    #[must_use]
    pub fn random() -> Self {
        Self(fastrand::u128(..).to_be_bytes())
    }

    /// A new random id, as messages carry it.
    #[must_use]
    pub fn random_bytes() -> Bytes {
        Bytes::from_owner(Self::random().0)
    }

    /// Converts bytes to an id; `None` unless there are 16.
    #[must_use]
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }
}

/// Whether `id` is a valid tenant id: `[a-z0-9][a-z0-9_-]{0,62}`.
#[must_use]
pub fn is_tenant_id(id: &str) -> bool {
    let word = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let bytes = id.as_bytes();
    (1..=63).contains(&bytes.len())
        && word(bytes[0])
        && bytes.iter().all(|&b| word(b) || b == b'_' || b == b'-')
}

/// The id that no new tenant gets, because `admin/tenants/add` is a route. Earlier releases
/// allowed it.
pub const RESERVED_TENANT_ID: &str = "add";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_id_holds_node_and_incarnation() {
        let replica = ReplicaId::new(NodeId(3), 2);
        assert_eq!(replica.0, 0x0000_0003_0000_0002);
        assert_eq!((replica.node(), replica.incarnation()), (NodeId(3), 2));
        assert_eq!(replica.to_string(), "3.2");
    }

    #[test]
    fn tenant_ids_have_a_limited_length_and_alphabet() {
        let longest = "a".repeat(63);
        for good in ["a", "0", "will", "a-b_c9", &longest] {
            assert!(is_tenant_id(good), "{good}");
        }
        let too_long = "a".repeat(64);
        for bad in ["", "-a", "_a", "A", "a.b", "a/b", "ä", &too_long] {
            assert!(!is_tenant_id(bad), "{bad}");
        }
    }
}
