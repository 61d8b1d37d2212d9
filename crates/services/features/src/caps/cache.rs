//! XEP-0115 §8.2: cache of verified capabilities, shared by all clients that announce the same hash.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_telemetry::{Counter, CounterFamily, Gauge, MetricRegistry, label};

use super::announcement::CapsKey;
use super::capabilities::ClientCapabilities;

/// Approximate memory overhead of an entry, excluding its strings.
const ENTRY_BYTES: usize = 256;

/// Node-wide LRU cache of verified capabilities. After an eviction, the next client that announces the hash is
/// queried again.
#[derive(Debug)]
pub(super) struct CapsCache {
    max_bytes: usize,
    recent: Mutex<CapsLruEntries>,
    lookups: CounterFamily<CapsLookupResult>,
    entries: Gauge,
    bytes: Gauge,
    evictions: Counter,
}

label! {
    /// Result of a cache lookup.
    enum CapsLookupResult("result") {
        /// The hash is cached.
        Hit = "hit",
        /// The hash is not cached, so the client is queried.
        Miss = "miss",
    }
}

/// Cache entries in least-recently-used order.
#[derive(Debug, Default)]
struct CapsLruEntries {
    entries: HashMap<CapsKey, CapsCacheEntry>,
    /// The cache keys, ordered from least to most recently used.
    order: BTreeMap<u64, CapsKey>,
    uses: u64,
    bytes: usize,
}

#[derive(Debug)]
struct CapsCacheEntry {
    capabilities: Arc<ClientCapabilities>,
    used: u64,
    bytes: usize,
}

// === impl CapsCache ===

impl CapsCache {
    pub(super) fn new(max_bytes: usize, metrics: &MetricRegistry) -> Self {
        Self {
            max_bytes,
            recent: Mutex::default(),
            lookups: metrics.counters(
                "capabilities_lookups_total",
                "Lookups in the entity capabilities cache, by result.",
            ),
            entries: metrics.gauge(
                "capabilities_cached",
                "Entries in the entity capabilities cache.",
            ),
            bytes: metrics.gauge(
                "capabilities_cached_bytes",
                "Approximate memory used by the entity capabilities cache.",
            ),
            evictions: metrics.counter(
                "capabilities_evicted_total",
                "Entries evicted from the entity capabilities cache because it was full.",
            ),
        }
    }

    /// Looks up the capabilities for a hash.
    pub(super) fn get(&self, key: &CapsKey) -> Option<Arc<ClientCapabilities>> {
        let found = self.recent.lock().get(key);
        let result = found
            .as_ref()
            .map_or(CapsLookupResult::Miss, |_| CapsLookupResult::Hit);
        self.lookups.of(result).increment();
        found
    }

    /// Caches verified capabilities and returns the shared entry, which may already exist.
    pub(super) fn insert(
        &self,
        key: CapsKey,
        verified: ClientCapabilities,
    ) -> Arc<ClientCapabilities> {
        let mut recent = self.recent.lock();
        if let Some(known) = recent.get(&key) {
            return known;
        }
        let verified = Arc::new(verified);
        recent.add(key, verified.clone());
        let evicted = recent.shrink(self.max_bytes);
        self.evictions.add(evicted);
        self.entries
            .set(recent.entries.len().try_into().unwrap_or(i64::MAX));
        self.bytes.set(recent.bytes.try_into().unwrap_or(i64::MAX));
        verified
    }
}

// === impl CapsLruEntries ===

impl CapsLruEntries {
    fn get(&mut self, key: &CapsKey) -> Option<Arc<ClientCapabilities>> {
        let entry = self.entries.get_mut(key)?;
        self.uses += 1;
        if let Some(key) = self.order.remove(&entry.used) {
            self.order.insert(self.uses, key);
        }
        entry.used = self.uses;
        Some(entry.capabilities.clone())
    }

    /// Inserts an entry that is not yet cached.
    fn add(&mut self, key: CapsKey, capabilities: Arc<ClientCapabilities>) {
        self.uses += 1;
        let used = self.uses;
        let bytes = ENTRY_BYTES + 2 * key.ver.len() + capabilities.size();
        self.bytes += bytes;
        self.order.insert(used, key.clone());
        let entry = CapsCacheEntry {
            capabilities,
            used,
            bytes,
        };
        self.entries.insert(key, entry);
    }

    /// Evicts entries until the cache fits in `max_bytes`, and returns how many.
    fn shrink(&mut self, max_bytes: usize) -> u64 {
        let mut forgotten = 0;
        while self.bytes > max_bytes
            && let Some((_, key)) = self.order.pop_first()
        {
            let entry = self.entries.remove(&key);
            self.bytes -= entry.map_or(0, |entry| entry.bytes);
            forgotten += 1;
        }
        forgotten
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::super::verification::CapsHashAlgorithm;
    use super::*;

    fn key(name: u8) -> CapsKey {
        CapsKey {
            algorithm: CapsHashAlgorithm::Sha1,
            ver: name.to_string().into(),
        }
    }

    /// Test capabilities whose size varies with `name`.
    fn capabilities(name: u8) -> ClientCapabilities {
        let feature = name.to_string().repeat(1 + usize::from(name % 4) * 50);
        [feature.as_str()].into_iter().collect()
    }

    fn size(name: u8) -> usize {
        ENTRY_BYTES + 2 * name.to_string().len() + capabilities(name).size()
    }

    proptest! {
        /// Checks the cache against a model: a list of keys in order of use, from which the least
        /// recently used are removed.
        #[test]
        fn the_least_recently_used_entry_is_evicted(
            steps in prop::collection::vec((any::<bool>(), 0_u8..12), 0..200),
            max_bytes in 0_usize..4000,
        ) {
            let cache = CapsCache::new(max_bytes, &MetricRegistry::new());
            let (mut list, mut evicted) = (VecDeque::new(), 0);
            for (keep, name) in steps {
                let was_there = list.contains(&name);
                list.retain(|other| *other != name);
                if was_there || keep {
                    list.push_back(name);
                }
                while list.iter().copied().map(size).sum::<usize>() > max_bytes {
                    list.pop_front();
                    evicted += 1;
                }
                if keep {
                    prop_assert_eq!(&*cache.insert(key(name), capabilities(name)), &capabilities(name));
                } else {
                    prop_assert_eq!(cache.get(&key(name)).is_some(), was_there);
                }
                let recent = cache.recent.lock();
                let order: Vec<&CapsKey> = recent.order.values().collect();
                let expected: Vec<CapsKey> = list.iter().copied().map(key).collect();
                prop_assert_eq!(order, expected.iter().collect::<Vec<_>>());
                prop_assert_eq!(recent.entries.len(), list.len());
                prop_assert!(recent.bytes <= max_bytes);
                prop_assert_eq!(cache.evictions.get(), evicted);
            }
        }
    }
}
