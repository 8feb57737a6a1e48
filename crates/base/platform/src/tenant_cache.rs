//! A cache with a memory limit that tenants share.
//!
//! When the cache is full, the tenant that uses the most memory loses its least recently used
//! value. So a tenant never displaces the values of a tenant that uses less.

use std::collections::HashMap;

use parking_lot::Mutex;

/// Memory of an entry besides its key and the heap memory of its value, in bytes.
const ENTRY_BYTES: usize = 512;

/// Values by tenant and key.
#[derive(Debug)]
pub struct TenantCache<V> {
    bytes_max: usize,
    state: Mutex<State<V>>,
}

#[derive(Debug)]
struct State<V> {
    tenants: HashMap<String, Tenant<V>>,
    bytes: usize,
    /// Counts lookups and insertions.
    uses: u64,
}

#[derive(Debug)]
struct Tenant<V> {
    entries: HashMap<Vec<u8>, Entry<V>>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry<V> {
    value: V,
    bytes: usize,
    last_use: u64,
}

impl<V: Clone> TenantCache<V> {
    pub fn new(bytes_max: usize) -> Self {
        let state = State { tenants: HashMap::new(), bytes: 0, uses: 0 };
        Self { bytes_max, state: Mutex::new(state) }
    }

    pub fn get(&self, tenant: &str, key: &[u8]) -> Option<V> {
        let state = &mut *self.state.lock();
        let entry = state.tenants.get_mut(tenant)?.entries.get_mut(key)?;
        state.uses += 1;
        entry.last_use = state.uses;
        Some(entry.value.clone())
    }

    /// Adds or replaces a value that has `heap_bytes` on the heap.
    pub fn insert(&self, tenant: &str, key: Vec<u8>, value: V, heap_bytes: usize) {
        let state = &mut *self.state.lock();
        state.remove(tenant, &key);
        let bytes = ENTRY_BYTES + key.len() + heap_bytes;
        if bytes > self.bytes_max {
            return;
        }
        state.uses += 1;
        state.bytes += bytes;
        let owner = state.tenants.entry(tenant.to_owned());
        let owner = owner.or_insert_with(|| Tenant { entries: HashMap::new(), bytes: 0 });
        owner.bytes += bytes;
        owner.entries.insert(key, Entry { value, bytes, last_use: state.uses });
        while state.bytes > self.bytes_max
            && let Some((tenant, key)) = state.next_to_evict()
        {
            state.remove(&tenant, &key);
        }
    }

    pub fn clear(&self) {
        let mut state = self.state.lock();
        state.tenants.clear();
        state.bytes = 0;
    }
}

impl<V> State<V> {
    fn next_to_evict(&self) -> Option<(String, Vec<u8>)> {
        let bytes = self.tenants.values().map(|tenant| tenant.bytes).max()?;
        let largest = self.tenants.iter().filter(|(_, tenant)| tenant.bytes == bytes);
        let entries = largest.flat_map(|(id, tenant)| {
            tenant.entries.iter().map(move |(key, entry)| (entry.last_use, id, key))
        });
        entries.min().map(|(_, id, key)| (id.clone(), key.clone()))
    }

    fn remove(&mut self, id: &str, key: &[u8]) {
        let Some(tenant) = self.tenants.get_mut(id) else { return };
        let Some(entry) = tenant.entries.remove(key) else { return };
        tenant.bytes -= entry.bytes;
        self.bytes -= entry.bytes;
        if tenant.entries.is_empty() {
            self.tenants.remove(id);
        } else {
            tenant.entries.shrink_to(2 * tenant.entries.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache_for(entries: usize) -> TenantCache<u8> {
        TenantCache::new(entries * (ENTRY_BYTES + 1))
    }

    fn keys(cache: &TenantCache<u8>, tenant: &str) -> Vec<u8> {
        (0..100).filter_map(|key| cache.get(tenant, &[key])).collect()
    }

    #[test]
    fn a_tenant_displaces_only_larger_tenants_and_itself() {
        let cache = cache_for(4);
        cache.insert("quiet", vec![0], 0, 0);
        for key in 0..100 {
            cache.insert("loud", vec![key], key, 0);
        }
        assert_eq!((keys(&cache, "quiet"), keys(&cache, "loud")), (vec![0], vec![97, 98, 99]));
        cache.get("loud", &[97]);
        cache.insert("new", vec![1], 1, 0);
        assert_eq!((keys(&cache, "new"), keys(&cache, "loud")), (vec![1], vec![97, 99]));
    }

    #[test]
    fn a_replaced_value_counts_once_and_an_oversized_one_is_not_kept() {
        let cache = cache_for(2);
        cache.insert("will", vec![0], 0, 0);
        for value in 1..=5 {
            cache.insert("will", vec![1], value, 0);
        }
        assert_eq!(keys(&cache, "will"), [0, 5]);
        cache.insert("will", vec![1], 6, 2 * ENTRY_BYTES);
        assert_eq!(keys(&cache, "will"), [0]);
    }
}
