//! The checksums that this router has computed, each with the version of its phext.

use std::sync::Arc;

use ranch_platform::tenant_cache::TenantCache;

use crate::forwarding::Caller;

/// Memory of the checksums of all tenants, in bytes. It suffices for about 6,000 phexts.
const BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Copy, Debug)]
pub struct PhextChecksum {
    pub value: u128,
    /// Number of scrolls that phext text cannot represent.
    pub omitted: u64,
}

#[derive(Debug)]
pub struct ChecksumCache(TenantCache<(Arc<[u8]>, PhextChecksum)>);

impl Default for ChecksumCache {
    fn default() -> Self {
        Self(TenantCache::new(BYTES_MAX))
    }
}

impl ChecksumCache {
    /// The checksum of a phext, if it was computed for this version.
    pub fn get(&self, caller: &Caller, phext: &str, version: &[u8]) -> Option<PhextChecksum> {
        let (known, checksum) = self.0.get(&caller.tenant, &key(caller, phext))?;
        (*known == *version).then_some(checksum)
    }

    pub fn insert(&self, caller: &Caller, phext: &str, version: &[u8], checksum: PhextChecksum) {
        let value = (version.into(), checksum);
        self.0.insert(&caller.tenant, key(caller, phext), value, version.len());
    }
}

/// Each key with a scope has checksums of its own.
fn key(caller: &Caller, phext: &str) -> Vec<u8> {
    let mut key = caller.shard.generation.to_be_bytes().to_vec();
    key.extend(caller.shard.scoped_key().map_or_default(|hash| hash.0));
    key.extend(phext.as_bytes());
    key
}
