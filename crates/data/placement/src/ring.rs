//! Consistent hashing of tenants over shards. The hashed bytes and the hash function must never
//! change, because all versions must choose the same shard.

use std::hash::{BuildHasher, Hash, Hasher};

use hashring::HashRing;
use ranch_proto::ids::GroupId;
use xxhash_rust::xxh3::xxh3_64;

/// Number of points of each shard on the ring. With this many, the shards get nearly equal shares.
pub const SHARD_VNODES: u32 = 256;

#[derive(Clone, Debug)]
pub struct ShardRing {
    ring: HashRing<VNode, StableHash>,
}

impl ShardRing {
    /// A ring with these shards. Their order does not matter.
    pub fn new(shards: impl Iterator<Item = GroupId>) -> Self {
        let mut shards: Vec<_> = shards.collect();
        shards.sort_unstable();
        shards.dedup();
        let vnodes = |shard| (0..SHARD_VNODES).map(move |number| VNode { shard, number });
        let mut ring = HashRing::with_hasher(StableHash);
        ring.batch_add(shards.into_iter().flat_map(vnodes).collect());
        Self { ring }
    }

    /// The shard for a new tenant. The directory stores it, and only a move changes it. A
    /// ring without shards returns [`GroupId::META`], which stores no tenants.
    #[must_use]
    pub fn shard_for_new_tenant(&self, tenant: &str) -> GroupId {
        self.ring.get(&TenantKey(tenant)).map_or(GroupId::META, |vnode| vnode.shard)
    }
}

/// A point on the ring. It is hashed as shard and number, both u32 big-endian.
#[derive(Clone, Copy, Debug)]
struct VNode {
    shard: GroupId,
    number: u32,
}

impl Hash for VNode {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let bytes = u64::from(self.shard.0) << 32 | u64::from(self.number);
        state.write(&bytes.to_be_bytes());
    }
}

/// A tenant on the ring. Only the bytes of its id are hashed; the `Hash` of `str` would add one
/// byte.
struct TenantKey<'a>(&'a str);

impl Hash for TenantKey<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(self.0.as_bytes());
    }
}

/// XXH3-64 of the written bytes. `VNode` and `TenantKey` write all their bytes in one call.
#[derive(Clone, Copy, Debug, PartialEq)]
struct StableHash;

#[derive(Default)]
struct StableHasher {
    hash: u64,
    written: bool,
}

impl BuildHasher for StableHash {
    type Hasher = StableHasher;

    fn build_hasher(&self) -> StableHasher {
        StableHasher::default()
    }
}

impl Hasher for StableHasher {
    fn write(&mut self, bytes: &[u8]) {
        debug_assert!(!self.written, "keys on the ring write their bytes at once");
        self.written = true;
        self.hash = xxh3_64(bytes);
    }

    fn finish(&self) -> u64 {
        self.hash
    }
}
